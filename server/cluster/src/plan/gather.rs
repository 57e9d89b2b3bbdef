//! The plan nodes that move rows between servers in a distributed query.
//!
//! A stage ends at one of two boundaries. A *shuffle* redistributes the rows between the servers by a hash of their
//! keys. A *gather* brings all rows to the coordinator. Both are built from the nodes of `datafusion-distributed` ("the
//! library").
use crate::nodes::{Plan, with_inputs};
use crate::worker::{Member, Rows};
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::common::{internal_datafusion_err, internal_err};
use datafusion::error::Result;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::expressions::UnKnownColumn;
use datafusion::physical_plan::coalesce_partitions::CoalescePartitionsExec;
use datafusion::physical_plan::limit::LocalLimitExec;
use datafusion::physical_plan::repartition::RepartitionExec;
use datafusion::physical_plan::sorts::sort::SortExec;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{
    DisplayAs, DisplayFormatType, ExecutionPlan, ExecutionPlanProperties, Partitioning, PlanProperties, execute_stream,
};
use datafusion_distributed::{DistributedExec, NetworkBoundary, NetworkCoalesceExec, NetworkShuffleExec, Stage};
use futures::{StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;
use std::fmt;
use std::sync::Arc;

/// Replaces a hash repartition with a shuffle. Every server runs `source`, and then receives one range of hash
/// partitions from all servers.
pub(super) fn shuffle(member: &Member, repartition: &Plan, source: Plan, servers: usize) -> Result<Plan> {
    let Partitioning::Hash(keys, partitions) = repartition.output_partitioning().clone() else {
        return internal_err!("only a repartition by hash can be shuffled");
    };
    let for_all = RepartitionExec::try_new(Arc::clone(&source), Partitioning::Hash(keys, partitions * servers))?;
    let boundary = NetworkShuffleExec::try_new(with_inputs(repartition, vec![source])?, servers)?;
    with_stage(member, &boundary, Arc::new(for_all))
}

/// Sets the plan of a boundary's input stage, and gives the stage a number that is unique in this run of the query.
fn with_stage(member: &Member, boundary: &dyn NetworkBoundary, plan: Plan) -> Result<Plan> {
    let Stage::Local(mut stage) = boundary.input_stage().clone() else {
        return internal_err!("a stage was sent early");
    };
    stage.num = member.next_stage();
    stage.plan = plan;
    Ok(boundary.with_input_stage(Stage::Local(stage))?)
}

/// Returns a plan that runs `task` on all servers and collects the rows on the coordinator. The result has the same
/// partitioning and order as the node `like`.
pub(super) fn gather(member: &Arc<Member>, task: Plan, servers: usize, like: &Plan) -> Result<Plan> {
    let task: Plan = Arc::new(CoalescePartitionsExec::new(task));
    let boundary = with_stage(member, &NetworkCoalesceExec::try_new(Arc::clone(&task), servers, 1)?, task)?;
    let distributed = DistributedExec::new(Arc::new(CoalescePartitionsExec::new(boundary)));
    let mut equivalences = like.equivalence_properties().clone();
    equivalences.clear_orderings();
    equivalences.clear_per_partition_constants();
    let properties = PlanProperties::clone(like.properties())
        .with_eq_properties(equivalences)
        .with_partitioning(Partitioning::UnknownPartitioning(1));
    let mut plan: Plan = Arc::new(GatherExec {
        rows: Mutex::new(Some(rows_of(Arc::clone(member), Arc::new(distributed)))),
        properties: Arc::new(properties),
    });
    // Apply the limit here, below the repartition that is added next. A repartition holds rows back until a batch is
    // full, so a limit above it would wait for the slowest server even when enough rows have arrived.
    if let Some(limit) = like.fetch().filter(|_| like.output_ordering().is_none()) {
        plan = Arc::new(LocalLimitExec::new(plan, limit));
    }
    // The operators above may rely on the partitioning and the order, so restore both.
    let partitioning = match like.output_partitioning() {
        by_hash @ Partitioning::Hash(keys, _) if !keys.iter().any(is_unknown) => by_hash.clone(),
        other => Partitioning::RoundRobinBatch(other.partition_count()),
    };
    if partitioning.partition_count() > 1 {
        plan = Arc::new(RepartitionExec::try_new(plan, partitioning)?);
    }
    if let Some(order) = like.output_ordering() {
        plan = Arc::new(SortExec::new(order.clone(), plan).with_preserve_partitioning(true));
    }
    Ok(plan)
}

/// Returns true if a partitioning key uses a column that has been projected away.
fn is_unknown(key: &Arc<dyn PhysicalExpr>) -> bool {
    key.is::<UnKnownColumn>() || key.children().into_iter().any(is_unknown)
}

/// Returns the rows of a distributed plan. The tasks are sent only when the first row is requested. By then, a join
/// above has read its other input, and the tasks can carry a filter that skips the rows without a matching key.
fn rows_of(member: Arc<Member>, distributed: Plan) -> Rows {
    let started = async move {
        let rows = execute_stream(distributed, member.coordinator_context()?)?;
        // If a task cannot be sent, the library reports that only after the last row, which then never comes. `member`,
        // this worker's state in the query, records such a failure at once. So wait for either the next batch or a
        // failure.
        let next = |(mut rows, member): (SendableRecordBatchStream, Arc<Member>)| async move {
            let batch = tokio::select! {
                batch = rows.try_next() => batch?,
                error = member.until_failure() => return Err(error),
            };
            Ok(batch.map(|batch| (batch, (rows, member))))
        };
        Result::<_>::Ok(stream::try_unfold((rows, member), next))
    };
    stream::once(started).try_flatten().boxed()
}

/// Returns the rows of all servers in one partition. The node has no children, so later rewrites of the plan leave the
/// distributed part alone.
struct GatherExec {
    rows: Mutex<Option<Rows>>,
    properties: Arc<PlanProperties>,
}

impl fmt::Debug for GatherExec {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl DisplayAs for GatherExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl ExecutionPlan for GatherExec {
    fn name(&self) -> &str {
        "GatherExec"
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

    fn execute(&self, _: usize, _: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let rows = self.rows.lock().take().ok_or_else(|| internal_datafusion_err!("a gather was executed twice"))?;
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), rows)))
    }
}
