//! The operator that replaces a partial aggregate whose results are cached.
//!
//! The scan below the aggregate has been cut into [chunks](super::chunk) of neighbouring objects. The operator replays
//! the states of the chunks that are in the cache, and computes and records the states of the others.
use super::Plan;
use super::entries::Session;
use super::extent::Extent;
use super::shared;
use super::source::Source;
use crate::output::batch_bytes;
use crate::scan::started::Started;
use crate::scan::store::Gaps;
use arrow::array::RecordBatch;
use arrow::compute::concat_batches;
use arrow::datatypes::SchemaRef;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::error::Result;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, ExecutionPlanProperties, PlanProperties};
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The work for one cache entry. An entry covers a whole chunk, or a portion of a chunk that is likely to change
/// between queries.
#[derive(Debug, Clone)]
pub(super) enum Task {
    /// The cache has the partial aggregate, which covers this many objects.
    Hit { states: RecordBatch, objects: usize },
    /// The cache lacks the partial aggregate, which `plan` computes in a single partition. `source` is the whole scan,
    /// and `extents` selects the objects, or stretches of large objects, that this task covers.
    Miss { source: Arc<Source>, extents: Range<usize>, plan: Plan },
}

/// Produces the same states as a partial aggregate. Each partition (parallel stream) first aggregates its share of the
/// input that cannot be cached, and then takes tasks from a shared list until none are left.
#[derive(Debug, Clone)]
pub(crate) struct CachedAggregateExec {
    properties: Arc<PlanProperties>,
    /// The original aggregate, over only the input that is not cached, such as small scans and rows that are not stored
    /// yet. This plan has no more partitions than the operator.
    rest: Option<Plan>,
    tasks: Arc<[Task]>,
    /// The index of the first task that no partition has taken.
    next_task: Arc<AtomicUsize>,
    /// Detects a second execution of a partition, which would silently lack rows because the tasks have been used up.
    started: Arc<Started>,
    /// The number of objects whose states came from another worker.
    shared_objects: Arc<AtomicUsize>,
    session: Session,
    gaps: Gaps,
}

impl CachedAggregateExec {
    pub(super) fn new(original: &Plan, rest: Option<Plan>, tasks: Vec<Task>, session: Session, gaps: Gaps) -> Self {
        let properties = Arc::clone(original.properties());
        CachedAggregateExec {
            properties,
            rest,
            tasks: tasks.into(),
            next_task: Arc::default(),
            started: Arc::default(),
            shared_objects: Arc::default(),
            session,
            gaps,
        }
    }

    /// Returns the number of objects that need not be read.
    pub(crate) fn cached_objects(&self) -> usize {
        self.tasks.iter().map(|task| if let Task::Hit { objects, .. } = task { *objects } else { 0 }).sum()
    }

    /// Returns the number of objects that were planned to be read, but whose states came from another worker.
    pub(crate) fn shared_objects(&self) -> usize {
        self.shared_objects.load(Ordering::Relaxed)
    }

    /// Gets the states that this worker lacks, from another worker or else from `plan`.
    async fn record(
        self,
        source: Arc<Source>,
        extents: Range<usize>,
        plan: Plan,
        context: Arc<TaskContext>,
    ) -> Result<Recorder> {
        let (input, copy) = match shared::get(&source, extents.clone()).await {
            Some(states) => {
                self.shared_objects
                    .fetch_add(Extent::count_objects(&source.extents[extents.clone()]), Ordering::Relaxed);
                (states, None)
            }
            None => (plan.execute(0, context)?, shared::Writer::new(&source, &self.schema())),
        };
        let input = with_schema(input, self.schema());
        let CachedAggregateExec { session, gaps, .. } = self;
        Ok(Recorder { input, source, extents, session, gaps, batches: Vec::new(), bytes: 0, copy })
    }

    fn start_next_task(&self, context: &Arc<TaskContext>) -> Option<BoxStream<'static, Result<RecordBatch>>> {
        Some(match self.tasks.get(self.next_task.fetch_add(1, Ordering::Relaxed))?.clone() {
            Task::Hit { states, .. } => {
                let rows = states.num_rows();
                let step = context.session_config().batch_size();
                stream::iter((0..rows).step_by(step)).map(move |at| Ok(states.slice(at, step.min(rows - at)))).boxed()
            }
            Task::Miss { source, extents, plan } => {
                let recorder = stream::once(self.clone().record(source, extents, plan, Arc::clone(context)));
                recorder.map_ok(|recorder| stream::try_unfold(recorder, Recorder::advance)).try_flatten().boxed()
            }
        })
    }
}

/// Gives a stream the original aggregate's schema. The aggregate of a task may have been [rewritten](super::weighted).
/// It then has the same types, but may declare more columns nullable.
fn with_schema(states: SendableRecordBatchStream, schema: SchemaRef) -> SendableRecordBatchStream {
    let wanted = Arc::clone(&schema);
    let states = states.map(move |batch| Ok(RecordBatch::try_new(Arc::clone(&wanted), batch?.columns().to_vec())?));
    Box::pin(RecordBatchStreamAdapter::new(schema, states))
}

/// Passes a chunk's partial aggregate on, and caches the states at the end if they are complete and small enough.
struct Recorder {
    input: SendableRecordBatchStream,
    source: Arc<Source>,
    extents: Range<usize>,
    session: Session,
    gaps: Gaps,
    batches: Vec<RecordBatch>,
    bytes: usize,
    copy: Option<shared::Writer>,
}

impl Recorder {
    async fn advance(mut self) -> Result<Option<(RecordBatch, Recorder)>> {
        let bytes_max = self.session.entry_bytes_max();
        let Some(batch) = self.input.try_next().await? else {
            // A query that accepts a partial result skips unreadable objects. Such incomplete states must not be
            // cached.
            if self.gaps.has_skipped_objects() {
                return Ok(None);
            }
            if let Some(copy) = self.copy {
                copy.finish(&self.source, self.extents.clone()).await;
            }
            if let Some(key) = self.source.key_after_reading(self.extents)
                && self.bytes <= bytes_max
                && let Ok(states) = concat_batches(&self.input.schema(), &self.batches)
            {
                self.session.put(key, states);
            }
            return Ok(None);
        };
        self.copy = self.copy.and_then(|copy| copy.with(&self.source, &batch));
        self.bytes += batch_bytes(&batch);
        match self.bytes <= bytes_max {
            true => self.batches.push(batch.clone()),
            false => self.batches.clear(),
        }
        Ok(Some((batch, self)))
    }
}

impl DisplayAs for CachedAggregateExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter) -> fmt::Result {
        write!(f, "{}: chunks={}, cached_objects={}", self.name(), self.tasks.len(), self.cached_objects())
    }
}

impl ExecutionPlan for CachedAggregateExec {
    fn name(&self) -> &str {
        "CachedAggregateExec"
    }

    fn children(&self) -> Vec<&Plan> {
        let misses =
            self.tasks.iter().filter_map(|task| if let Task::Miss { plan, .. } = task { Some(plan) } else { None });
        self.rest.iter().chain(misses).collect()
    }

    fn with_new_children(self: Arc<Self>, children: Vec<Plan>) -> Result<Plan> {
        let mut rest = self.rest.clone();
        let mut tasks = self.tasks.to_vec();
        let misses =
            tasks.iter_mut().filter_map(|task| if let Task::Miss { plan, .. } = task { Some(plan) } else { None });
        rest.iter_mut().chain(misses).zip(children).for_each(|(old, new)| *old = new);
        Ok(Arc::new(Self {
            rest,
            tasks: tasks.into(),
            next_task: Arc::default(),
            started: Arc::default(),
            shared_objects: Arc::default(),
            ..Self::clone(&self)
        }))
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        self.started.enter(partition)?;
        let rest = self.rest.as_ref().filter(|rest| partition < rest.output_partitioning().partition_count());
        let rest = rest.map(|rest| rest.execute(partition, Arc::clone(&context))).transpose()?;
        // If the input is a union, this operator has more partitions than there are threads. Running a task in each
        // would only cost memory, so the extra partitions take none.
        let takes_tasks = partition < context.session_config().target_partitions();
        let this = self.clone();
        let tasks = std::iter::from_fn(move || takes_tasks.then(|| this.start_next_task(&context))?);
        let states = stream::iter(rest).flatten().chain(stream::iter(tasks).flatten());
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), states)))
    }
}
