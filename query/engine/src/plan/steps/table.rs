//! Presents a step as a table, so that it runs once however often it is used.
//!
//! The columns and conditions that the table's scans ask for are pushed into the step's own plan. For example, if one
//! use has `where dt = 'a'` and another has `where dt = 'b'`, the step computes only the rows with `dt = 'a' or dt =
//! 'b'`.
use super::rows::{Rows, StepExec};
use crate::functions::short_circuit::fallible::can_fail;
use crate::scan::forward::forward_scan;
use crate::walk::{WalkPlan, any_expression};
use arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use datafusion::catalog::{Session, TableProvider};
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::common::{Column, DFSchema, TableReference, internal_datafusion_err};
use datafusion::datasource::provider_as_source;
use datafusion::error::Result;
use datafusion::execution::session_state::SessionState;
use datafusion::logical_expr::utils::{conjunction, disjunction};
use datafusion::logical_expr::{
    BinaryExpr, Distinct, Expr, Filter, LogicalPlan, LogicalPlanBuilder, Operator, Projection,
    TableProviderFilterPushDown, TableScan, TableType,
};
use datafusion::physical_plan::ExecutionPlan;
use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

#[derive(Debug)]
pub(crate) struct Step {
    pub(super) name: TableReference,
    /// The step's unoptimised plan, whose columns are qualified by `name`.
    plan: LogicalPlan,
    /// The plan's columns, followed by one with each row's position.
    schema: SchemaRef,
    rows: OnceLock<Arc<Rows>>,
}

impl Step {
    pub(super) fn new(name: TableReference, plan: LogicalPlan, state: &SessionState) -> Result<Step> {
        let coerced = state.analyzer().execute_and_check(plan.clone(), state.config_options(), |_, _| ())?;
        let columns = coerced.schema().fields().iter().map(|it| Field::new(it.name(), it.data_type().clone(), true));
        let position = Field::new(format!("position in {}", name.table()), DataType::Int64, false);
        let schema = Arc::new(Schema::new(Vec::from_iter(columns.chain([position]))));
        Ok(Step { name, plan, schema, rows: OnceLock::new() })
    }

    /// Returns the plan for one use of the step. If the step sorts its rows, the use keeps that order, as a subquery
    /// would.
    pub(super) fn reader(self: &Arc<Self>) -> Result<LogicalPlan> {
        let mut rows = LogicalPlanBuilder::scan(self.name.clone(), provider_as_source(Arc::clone(self) as _), None)?;
        let mut columns: Vec<Expr> = rows.schema().iter().map(Expr::from).collect();
        if let Some(position) = columns.pop().filter(|_| ends_with_sort(&self.plan)) {
            rows = rows.sort([position.sort(true, false)])?;
        }
        rows.project(columns)?.build()
    }

    /// Returns the step's plan, narrowed to the columns and rows that the optimised `readers` need. Returns `None` if
    /// no reader uses the step.
    ///
    /// # Errors
    /// Only if DataFusion rejects a new node, which would be a defect.
    pub(crate) fn plan_for(&self, readers: &[LogicalPlan]) -> Result<Option<LogicalPlan>> {
        let scans = self.scans_in(readers)?;
        if scans.is_empty() {
            return Ok(None);
        }
        let mut rows = Arc::new(self.plan.clone());
        let conditions: Option<Vec<Expr>> = scans.iter().map(|scan| conjunction(scan.filters.clone())).collect();
        if let Some(is_wanted) = conditions.and_then(disjunction) {
            // The optimiser cannot push a condition below an aggregate if the condition mentions a result of that
            // aggregate. So add the part that concerns only the grouping keys as a separate condition, which can be
            // pushed.
            let is_wanted = match on_scanned_columns(&is_wanted, &self.plan) {
                Some(on_keys) if on_keys != is_wanted => on_keys.and(is_wanted),
                _ => is_wanted,
            };
            rows = Arc::new(LogicalPlan::Filter(Filter::try_new(is_wanted, rows)?));
        }
        let read: BTreeSet<Column> = scans.iter().flat_map(|scan| scan.projected_schema.columns()).collect();
        let columns = rows.schema().columns().into_iter().filter(|column| read.contains(column)).map(Expr::Column);
        Ok(Some(LogicalPlan::Projection(Projection::try_new(columns.collect(), rows)?)))
    }

    fn scans_in(&self, readers: &[LogicalPlan]) -> Result<Vec<TableScan>> {
        let mut scans = Vec::new();
        for reader in readers {
            reader.walk_with_subqueries(|node| {
                if let LogicalPlan::TableScan(scan) = node
                    && scan.table_name == self.name
                {
                    scans.push(scan.clone());
                }
                Ok(TreeNodeRecursion::Continue)
            })?;
        }
        Ok(scans)
    }

    /// Sets the physical plan that produces the step's rows. It must be made from the result of [`Step::plan_for`].
    pub(crate) fn set_rows(&self, plan: Arc<dyn ExecutionPlan>) {
        _ = self.rows.set(Arc::new(Rows::new(plan)));
    }

    async fn plan_scan(
        &self,
        _: &dyn Session,
        projection: Option<&Vec<usize>>,
        _: &[Expr],
        _: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let rows = self.rows.get().ok_or_else(|| internal_datafusion_err!("{} has no plan yet", self.name))?;
        let schema = match projection {
            Some(columns) => Arc::new(self.schema.project(columns)?),
            None => Arc::clone(&self.schema),
        };
        Ok(Arc::new(StepExec::new(self.name.table(), Arc::clone(rows), schema)))
    }
}

/// Returns the strongest condition that follows from `condition`, and that can be pushed down to the scans of `plan`.
/// For `(dt = 'a' and mean < 5) or (dt = 'b' and mean > 5)`, that is `dt = 'a' or dt = 'b'`.
fn on_scanned_columns(condition: &Expr, plan: &LogicalPlan) -> Option<Expr> {
    match condition {
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::And, right }) => {
            conjunction([left, right].into_iter().filter_map(|side| on_scanned_columns(side, plan)))
        }
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Or, right }) => {
            Some(on_scanned_columns(left, plan)?.or(on_scanned_columns(right, plan)?))
        }
        test => reaches_scans(test, plan).then(|| test.clone()),
    }
}

/// True if a condition on `value`, which refers to the columns of `plan`, can be pushed down to the scans. A wrong
/// answer costs only time.
fn reaches_scans(value: &Expr, plan: &LogicalPlan) -> bool {
    value.column_refs().into_iter().all(|column| {
        let Some(at) = plan.schema().maybe_index_of_column(column) else { return false };
        let passed_on = Expr::Column(column.clone());
        match plan {
            LogicalPlan::Projection(it) => reaches_scans(&it.expr[at], &it.input),
            LogicalPlan::Aggregate(it) => it.group_expr.get(at).is_some_and(|key| reaches_scans(key, &it.input)),
            LogicalPlan::Window(it) => {
                let lacks_key = |part: &Expr| match part {
                    Expr::WindowFunction(call) => !call.params.partition_by.contains(&passed_on),
                    _ => false,
                };
                !any_expression(plan, lacks_key) && reaches_scans(&passed_on, &it.input)
            }
            LogicalPlan::SubqueryAlias(_) | LogicalPlan::Union(_) | LogicalPlan::Distinct(Distinct::All(_)) => {
                let at_same_place = |input: &LogicalPlan| Expr::from(input.schema().qualified_field(at));
                plan.inputs().into_iter().any(|input| reaches_scans(&at_same_place(input), input))
            }
            LogicalPlan::Limit(_) => false,
            LogicalPlan::TableScan(_) => true,
            _ => plan.inputs().into_iter().any(|input| reaches_scans(&passed_on, input)),
        }
    })
}

/// True if a plan returns its rows in the order of an `ORDER BY`.
fn ends_with_sort(plan: &LogicalPlan) -> bool {
    use LogicalPlan::{Filter, Limit, Projection, Sort, SubqueryAlias};
    match plan {
        Sort(_) => true,
        LogicalPlan::Distinct(Distinct::On(distinct)) => distinct.sort_expr.is_some(),
        Filter(_) | Limit(_) | Projection(_) | SubqueryAlias(_) => plan.inputs().into_iter().all(ends_with_sort),
        _ => false,
    }
}

impl TableProvider for Step {
    fn schema(&self) -> SchemaRef {
        Arc::clone(&self.schema)
    }

    fn table_type(&self) -> TableType {
        TableType::Temporary
    }

    /// Pushdown is inexact: the step keeps the rows that any use wants, so each use must filter again. A condition that
    /// can fail, such as a cast, is not pushed. In the step it would also see the rows that this use's other conditions
    /// exclude.
    fn supports_filters_pushdown(&self, filters: &[&Expr]) -> Result<Vec<TableProviderFilterPushDown>> {
        let schema = DFSchema::try_from_qualified_schema(self.name.clone(), &self.schema)?;
        let support = |filter: &&Expr| match can_fail(filter, &schema) || filter.contains_outer() {
            true => TableProviderFilterPushDown::Unsupported,
            false => TableProviderFilterPushDown::Inexact,
        };
        Ok(filters.iter().map(support).collect())
    }

    forward_scan!(Step::plan_scan);
}
