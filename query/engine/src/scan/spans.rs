//! Builds the plan for a [`SpanScan`] without the query planner. For recent spans, planning a query takes several times
//! as long as running the query.
//!
//! A `SpanScan` has some columns, a limit, and conditions in SQL. Each condition gets a scan of its own, and the
//! results are concatenated. The scans see the same rows as an SQL query by the same user.
use crate::scan::objects::ObjectScan;
use crate::scan::snapshot::Sources;
use crate::scan::time_range::Times;
use crate::trace::SpanScan;
use crate::walk::Walk;
use datafusion::catalog::{Session, TableProvider};
use datafusion::common::{DFSchema, plan_datafusion_err};
use datafusion::error::Result;
use datafusion::execution::session_state::SessionState;
use datafusion::logical_expr::Expr;
use datafusion::logical_expr::simplify::SimplifyContext;
use datafusion::logical_expr::utils::split_conjunction_owned;
use datafusion::optimizer::simplify_expressions::ExprSimplifier;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::coalesce_partitions::CoalescePartitionsExec;
use datafusion::physical_plan::empty::EmptyExec;
use datafusion::physical_plan::filter::FilterExecBuilder;
use datafusion::physical_plan::limit::GlobalLimitExec;
use datafusion::physical_plan::union::UnionExec;
use metlog_model::table::Table;
use std::sync::Arc;

type Plan = Arc<dyn ExecutionPlan>;

pub(crate) async fn plan(scan: &SpanScan, state: &SessionState, sources: &Arc<Sources>) -> Result<Plan> {
    let schema = Table::Spans.schema();
    let spans = sources.table(Table::Spans).ok_or_else(|| plan_datafusion_err!("the spans are not visible"))?;
    let columns: Vec<usize> = match &scan.columns {
        Some(names) => names.iter().map(|name| schema.index_of(name)).collect::<Result<_, _>>()?,
        None => (0..schema.fields().len()).collect(),
    };
    let named = Arc::new(DFSchema::try_from(Arc::clone(&schema))?);
    let options = Arc::clone(state.config_options());
    let context = SimplifyContext::builder().with_schema(Arc::clone(&named)).with_config_options(options);
    // One pass folds the constants. Further passes would find nothing in these simple conditions.
    let simplifier = ExprSimplifier::new(context.build()).with_max_cycles(1);
    let parse = |sql: &String| simplifier.simplify(simplifier.coerce(state.create_logical_expr(sql, &named)?, &named)?);
    let conditions = scan.conditions.iter().map(parse).collect::<Result<Vec<_>>>()?;
    // Other servers need not be asked for their unstored spans if these are all newer than any condition allows.
    let last_time = |condition: &Expr| {
        let times = Times::from_filters(Table::Spans.definition().time, &split_conjunction_owned(condition.clone()));
        times.range().map_or(i64::MAX, |(_, last)| last)
    };
    sources.end_at(conditions.iter().map(last_time).max().unwrap_or(i64::MIN));
    let mut parts = Vec::new();
    for condition in conditions {
        parts.extend(matches(state, spans.as_ref(), &columns, condition).await?);
    }
    if parts.is_empty() {
        return Ok(Arc::new(EmptyExec::new(Arc::new(schema.project(&columns)?))));
    }
    let all = Arc::new(CoalescePartitionsExec::new(UnionExec::try_new(parts)?));
    let plan: Plan = Arc::new(GlobalLimitExec::new(all, 0, Some(scan.limit)));
    // A scan of objects skips rows only by conditions that the optimiser pushes down. Other plans need no optimising.
    if !plan.has_node(|node| Ok(ObjectScan::from_plan(node).is_some()))? {
        return Ok(plan);
    }
    state.physical_optimizers().iter().try_fold(plan, |plan, rule| rule.optimize(plan, state.config_options()))
}

/// Returns a plan for `columns` of the spans that meet `condition`, or `None` if no source has such spans.
async fn matches(
    state: &dyn Session,
    spans: &dyn TableProvider,
    columns: &[usize],
    condition: Expr,
) -> Result<Option<Plan>> {
    let mut read = columns.to_vec();
    for column in condition.column_refs() {
        let at = spans.schema().index_of(&column.name)?;
        read.extend((!read.contains(&at)).then_some(at));
    }
    let rows = spans.scan(state, Some(&read), &split_conjunction_owned(condition.clone()), None).await?;
    if rows.is::<EmptyExec>() {
        return Ok(None);
    }
    let predicate = state.create_physical_expr(condition, &DFSchema::try_from(rows.schema())?)?;
    let filter = FilterExecBuilder::new(predicate, rows).apply_projection(Some((0..columns.len()).collect()))?;
    Ok(Some(Arc::new(filter.build()?)))
}
