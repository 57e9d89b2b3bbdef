//! Runs a step once, and keeps its rows for all its readers.
//!
//! Rows stay in the query's memory while there is room, and the rest go to a spill file.
//!
//! The plan runs only as far as the fastest reader has asked, so a limit still ends an endless step.
use crate::output::batch_bytes;
use arrow::array::{ArrayRef, Int64Array, RecordBatch, RecordBatchOptions};
use arrow::compute::cast;
use arrow::datatypes::{FieldRef, SchemaRef};
use datafusion::common::Statistics;
use datafusion::common::stats::Precision;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::error::{DataFusionError, Result};
use datafusion::execution::memory_pool::{MemoryConsumer, MemoryReservation};
use datafusion::execution::{SendableRecordBatchStream, SpillFile, TaskContext};
use datafusion::physical_expr::{EquivalenceProperties, Partitioning, PhysicalExpr};
use datafusion::physical_plan::display::DisplayableExecutionPlan;
use datafusion::physical_plan::execution_plan::{Boundedness, EmissionType};
use datafusion::physical_plan::metrics::{ExecutionPlanMetricsSet, MetricsSet, SpillMetrics};
use datafusion::physical_plan::statistics::{StatisticsArgs, StatisticsContext};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{
    DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties, SpillManager, execute_stream,
};
use futures::future::{BoxFuture, Shared};
use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt, TryStreamExt};
use parking_lot::Mutex;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

type Plan = Arc<dyn ExecutionPlan>;

/// The name under which a step reserves memory and disk.
const CONSUMER: &str = "WITH step";

/// The memory overhead of a batch that is kept in memory, counted once for the batch and once for each column.
const STRETCH_BYTES: usize = 512;

/// The number of rows that is assumed for a step of unknown size, when DataFusion chooses the sides of a join.
const USUAL_ROWS: usize = 1_000;

/// A stretch of a step's rows.
#[derive(Clone)]
enum Stretch {
    /// One batch that is kept in memory.
    Held(RecordBatch),
    /// All remaining rows, in a spill file.
    Spilled(SpillManager, Arc<dyn SpillFile>),
}

/// A future for the next stretch, which gives `None` after the last. Any reader that waits for a stretch also drives
/// the plan, so no reader depends on another being polled.
type NextStretch = Shared<BoxFuture<'static, Result<Option<Stretch>, Arc<DataFusionError>>>>;

/// The rows of one step.
pub(super) struct Rows {
    plan: Plan,
    metrics: ExecutionPlanMetricsSet,
    /// The stretches so far, in order. A stretch is added only once the previous one is complete, so only one future at
    /// a time uses `producer`.
    stretches: Mutex<Vec<NextStretch>>,
    producer: Arc<tokio::sync::Mutex<Option<Producer>>>,
    /// Set by the first [`StepExec`] that is created for these rows.
    has_reader: AtomicBool,
}

impl Rows {
    pub(super) fn new(plan: Plan) -> Rows {
        Rows {
            plan,
            metrics: ExecutionPlanMetricsSet::new(),
            stretches: Mutex::default(),
            producer: Arc::default(),
            has_reader: AtomicBool::new(false),
        }
    }

    fn stretch(&self, at: usize, context: &Arc<TaskContext>) -> NextStretch {
        let mut stretches = self.stretches.lock();
        if at == stretches.len() {
            let next =
                produce(Arc::clone(&self.producer), Arc::clone(&self.plan), self.metrics.clone(), Arc::clone(context));
            stretches.push(next.map(|stretch| stretch.map_err(Arc::new)).boxed().shared());
        }
        stretches[at].clone()
    }

    fn batches(self: Arc<Self>, context: Arc<TaskContext>) -> BoxStream<'static, Result<RecordBatch>> {
        let stretches = stream::try_unfold(0, move |at| {
            let next = self.stretch(at, &context);
            async move {
                let batches = match next.await.map_err(DataFusionError::Shared)? {
                    Some(Stretch::Held(batch)) => stream::iter([Ok(batch)]).boxed(),
                    Some(Stretch::Spilled(files, file)) => files.read_spill_as_stream(file, None)?.boxed(),
                    None => return Ok(None),
                };
                Ok::<_, DataFusionError>(Some((batches, at + 1)))
            }
        });
        stretches.try_flatten().boxed()
    }
}

impl fmt::Debug for Rows {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        f.debug_struct("Rows").field("plan", &self.plan).finish_non_exhaustive()
    }
}

/// The running plan.
struct Producer {
    /// `None` once the plan has ended or failed, so that the operators release their memory.
    rows: Option<SendableRecordBatchStream>,
    reserved: MemoryReservation,
}

async fn produce(
    producer: Arc<tokio::sync::Mutex<Option<Producer>>>,
    plan: Plan,
    metrics: ExecutionPlanMetricsSet,
    context: Arc<TaskContext>,
) -> Result<Option<Stretch>> {
    let mut producer = producer.lock().await;
    let producer = match &mut *producer {
        Some(running) => running,
        unstarted => unstarted.insert(Producer {
            rows: Some(execute_stream(plan, Arc::clone(&context))?),
            reserved: MemoryConsumer::new(CONSUMER).with_can_spill(true).register(context.memory_pool()),
        }),
    };
    let Some(mut rows) = producer.rows.take() else { return Ok(None) };
    let Some(batch) = rows.try_next().await? else { return Ok(None) };
    match producer.reserved.try_grow(batch_bytes(&batch) + STRETCH_BYTES * (1 + batch.num_columns())) {
        Ok(()) => {
            producer.rows = Some(rows);
            Ok(Some(Stretch::Held(batch)))
        }
        Err(refusal) if !context.runtime_env().disk_manager.tmp_files_enabled() => Err(refusal),
        Err(_) => {
            let files = SpillManager::new(context.runtime_env(), SpillMetrics::new(&metrics, 0), batch.schema());
            let mut file = files.create_in_progress_file(CONSUMER)?;
            file.append_batch(&batch)?;
            while let Some(batch) = rows.try_next().await? {
                file.append_batch(&batch)?;
            }
            Ok(file.finish()?.map(|file| Stretch::Spilled(files, file)))
        }
    }
}

/// The operator that reads a step's rows at one place of use.
#[derive(Debug)]
pub(crate) struct StepExec {
    name: String,
    rows: Arc<Rows>,
    /// True for the step's first use. Only that use shows the step's own plan in `EXPLAIN` and in statistics, so that
    /// the plan is not counted twice.
    is_first: bool,
    properties: Arc<PlanProperties>,
}

impl StepExec {
    /// Creates a reader with the columns in `schema`. `schema` may have one column that the step's plan lacks. That
    /// column is filled with each row's position, so that the reader can sort by it and keep the step's order.
    pub(super) fn new(name: &str, rows: Arc<Rows>, schema: SchemaRef) -> StepExec {
        let properties = Arc::new(PlanProperties::new(
            EquivalenceProperties::new(schema),
            Partitioning::UnknownPartitioning(1),
            EmissionType::Incremental,
            Boundedness::Bounded,
        ));
        let is_first = !rows.has_reader.swap(true, Ordering::Relaxed);
        StepExec { name: name.to_owned(), rows, is_first, properties }
    }

    /// Returns the step's own plan, but only for the first use. The plan is not a child of this operator, because no
    /// optimisation of a reader may change it.
    pub(crate) fn plan(&self) -> Option<&Plan> {
        self.is_first.then_some(&self.rows.plan)
    }
}

/// Selects the columns that one use reads from a batch. `first` is the position of the batch's first row.
fn projected(batch: &RecordBatch, first: i64, schema: &SchemaRef) -> Result<RecordBatch> {
    let column = |field: &FieldRef| match batch.column_by_name(field.name()) {
        // The optimiser may have changed which parts of a nested type can be null.
        Some(values) => cast(values, field.data_type()),
        None => Ok(Arc::new(Int64Array::from_iter_values(first..first + batch.num_rows() as i64)) as ArrayRef),
    };
    let columns = schema.fields().iter().map(column).collect::<Result<_, _>>()?;
    let options = RecordBatchOptions::new().with_row_count(Some(batch.num_rows()));
    Ok(RecordBatch::try_new_with_options(Arc::clone(schema), columns, &options)?)
}

impl DisplayAs for StepExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter) -> fmt::Result {
        write!(f, "StepExec: {}", self.name)?;
        if let Some(plan) = self.plan() {
            let has_run = !self.rows.stretches.lock().is_empty();
            let shown = if has_run { DisplayableExecutionPlan::with_metrics } else { DisplayableExecutionPlan::new };
            for line in shown(plan.as_ref()).indent(false).to_string().lines() {
                write!(f, "\n| {line}")?;
            }
        }
        Ok(())
    }
}

impl ExecutionPlan for StepExec {
    fn name(&self) -> &str {
        "StepExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&Plan> {
        Vec::new()
    }

    fn with_new_children(self: Arc<Self>, _: Vec<Plan>) -> Result<Plan> {
        Ok(self)
    }

    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn metrics(&self) -> Option<MetricsSet> {
        self.is_first.then(|| self.rows.metrics.clone_inner())
    }

    fn statistics_from_inputs(&self, _: &[Arc<Statistics>], _: &StatisticsArgs) -> Result<Arc<Statistics>> {
        let known = StatisticsContext::new().compute(self.rows.plan.as_ref(), &StatisticsArgs::new())?;
        let rows = known.num_rows.get_value().copied().unwrap_or(USUAL_ROWS);
        Ok(Arc::new(Statistics::new_unknown(&self.schema()).with_num_rows(Precision::Inexact(rows))))
    }

    fn execute(&self, _: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let schema = self.schema();
        let mut position = 0;
        let batches = Arc::clone(&self.rows).batches(context).map(move |batch| {
            let batch = projected(&batch?, position, &schema)?;
            position += batch.num_rows() as i64;
            Ok(batch)
        });
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), batches)))
    }
}
