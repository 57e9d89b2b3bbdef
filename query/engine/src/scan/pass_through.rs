//! A general-purpose plan node that passes its input's batches through a function.
use arrow::datatypes::SchemaRef;
use datafusion::common::Statistics;
use datafusion::common::stats::Precision;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::error::Result;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::{EquivalenceProperties, Partitioning, PhysicalExpr};
use datafusion::physical_plan::statistics::StatisticsArgs;
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties};
use std::fmt;
use std::sync::Arc;

/// The function that a node applies to the input stream of each partition. The function must preserve schema and order,
/// unless the node was made by `reshaping` or `replacing`.
pub(crate) type Through =
    Arc<dyn Fn(SendableRecordBatchStream, &TaskContext) -> SendableRecordBatchStream + Send + Sync>;

pub(crate) struct PassThrough {
    name: &'static str,
    input: Arc<dyn ExecutionPlan>,
    through: Through,
    /// The properties of the output, if they differ from the input's.
    reshaped: Option<Arc<PlanProperties>>,
    /// The number of rows in all partitions together, which the node reports as a statistic.
    rows: Precision<usize>,
}

impl PassThrough {
    /// Wraps `input` in a node that applies `through`, and that `explain` shows as `name`.
    pub(crate) fn over(name: &'static str, input: Arc<dyn ExecutionPlan>, through: Through) -> Arc<dyn ExecutionPlan> {
        Arc::new(PassThrough { name, input, through, reshaped: None, rows: Precision::Absent })
    }

    /// Wraps `input` in a node that changes no batch, but tells the optimiser to expect about `rows` rows.
    pub(crate) fn estimating(name: &'static str, input: Arc<dyn ExecutionPlan>, rows: usize) -> Arc<dyn ExecutionPlan> {
        let through: Through = Arc::new(|rows, _| rows);
        Arc::new(PassThrough { name, input, through, reshaped: None, rows: Precision::Inexact(rows) })
    }

    /// Replaces `node`, which must have one input, in a plan that is already optimised. `through` must return the same
    /// rows as `node` would.
    pub(crate) fn replacing(
        name: &'static str,
        node: &Arc<dyn ExecutionPlan>,
        through: Through,
    ) -> Arc<dyn ExecutionPlan> {
        let input = Arc::clone(node.children()[0]);
        let reshaped = Some(Arc::clone(node.properties()));
        Arc::new(PassThrough { name, input, through, reshaped, rows: Precision::Absent })
    }

    /// Wraps `input` in a node whose function produces different rows, with the given `schema` and in no particular
    /// order.
    pub(crate) fn reshaping(
        name: &'static str,
        input: Arc<dyn ExecutionPlan>,
        schema: SchemaRef,
        through: Through,
    ) -> Arc<dyn ExecutionPlan> {
        let below = input.properties();
        let partitions = Partitioning::UnknownPartitioning(below.partitioning.partition_count());
        let own =
            PlanProperties::new(EquivalenceProperties::new(schema), partitions, below.emission_type, below.boundedness);
        Arc::new(PassThrough { name, input, through, reshaped: Some(Arc::new(own)), rows: Precision::Absent })
    }
}

impl fmt::Debug for PassThrough {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        f.debug_struct(self.name).field("input", &self.input).finish_non_exhaustive()
    }
}

impl DisplayAs for PassThrough {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter) -> fmt::Result {
        f.write_str(self.name)
    }
}

impl ExecutionPlan for PassThrough {
    fn name(&self) -> &str {
        self.name
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        self.reshaped.as_ref().unwrap_or_else(|| self.input.properties())
    }

    fn maintains_input_order(&self) -> Vec<bool> {
        vec![self.reshaped.is_none()]
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        vec![&self.input]
    }

    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn with_new_children(self: Arc<Self>, mut children: Vec<Arc<dyn ExecutionPlan>>) -> Result<Arc<dyn ExecutionPlan>> {
        let input = children.swap_remove(0);
        let through = Arc::clone(&self.through);
        let partitions = input.properties().partitioning.partition_count();
        Ok(match self.reshaped.clone() {
            Some(own) if own.partitioning.partition_count() != partitions => {
                PassThrough::reshaping(self.name, input, self.schema(), through)
            }
            reshaped => Arc::new(PassThrough { name: self.name, input, through, reshaped, rows: self.rows }),
        })
    }

    fn statistics_from_inputs(&self, _: &[Arc<Statistics>], args: &StatisticsArgs) -> Result<Arc<Statistics>> {
        let rows = if args.partition().is_none() { self.rows } else { Precision::Absent };
        Ok(Arc::new(Statistics::new_unknown(&self.schema()).with_num_rows(rows)))
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let input = self.input.execute(partition, Arc::clone(&context))?;
        Ok((self.through)(input, &context))
    }
}
