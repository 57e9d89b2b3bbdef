//! Corrects the subqueries that compare a computed value with the outer query, as in
//! `where s.fields['user'] = outer.name`.
//!
//! DataFusion can run such a subquery only by turning it into a join. If the subquery aggregates, that works only if
//! the compared value is a plain column. If the subquery does not aggregate, DataFusion makes the join. But it then
//! moves `fields['user']` down towards the scan, and loses track of the join's result. Both problems are avoided by
//! first computing the value as a column.
use crate::plan::operands::is_comparison;
use datafusion::common::tree_node::Transformed;
use datafusion::error::Result;
use datafusion::logical_expr::utils::{conjunction, split_conjunction_owned};
use datafusion::logical_expr::{BinaryExpr, Expr, Filter, LogicalPlan, Projection, ident};
use std::sync::Arc;

/// Computes the compared values of a correlated filter in a projection below it. The output columns stay the same.
pub(in crate::plan::workarounds) fn compute_keys(node: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    let LogicalPlan::Filter(filter) = &node else { return Ok(Transformed::no(node)) };
    if !filter.predicate.contains_outer() {
        return Ok(Transformed::no(node));
    }
    let conditions = split_conjunction_owned(filter.predicate.clone());
    let (mut correlated, local): (Vec<Expr>, Vec<Expr>) = conditions.into_iter().partition(Expr::contains_outer);
    let mut keys = Vec::new();
    for value in correlated.iter_mut().filter_map(computed_side) {
        let name = format!("key {value}");
        let key = std::mem::replace(value, ident(&name)).alias(name);
        if !keys.contains(&key) {
            keys.push(key);
        }
    }
    if keys.is_empty() {
        return Ok(Transformed::no(node));
    }
    let columns: Vec<Expr> = filter.input.schema().iter().map(Expr::from).collect();
    // Apply the uncorrelated conditions first, since they may remove the rows on which a cast in a key would fail.
    let rows = filtered(Arc::clone(&filter.input), local)?;
    let with_keys = Projection::try_new([columns.clone(), keys].concat(), rows)?;
    let matching = filtered(Arc::new(LogicalPlan::Projection(with_keys)), correlated)?;
    Ok(Transformed::yes(LogicalPlan::Projection(Projection::try_new(columns, matching)?)))
}

/// Returns the side of a comparison that is computed from the subquery's rows, if the other side uses only the outer
/// query's.
fn computed_side(condition: &mut Expr) -> Option<&mut Expr> {
    let Expr::BinaryExpr(BinaryExpr { left, op, right }) = condition else { return None };
    let (inner, outer) = if left.contains_outer() { (right, left) } else { (left, right) };
    let is_computed = inner.any_column_refs() && inner.try_as_col().is_none() && !inner.contains_outer();
    (is_comparison(*op) && is_computed && !outer.any_column_refs()).then_some(inner.as_mut())
}

fn filtered(input: Arc<LogicalPlan>, conditions: Vec<Expr>) -> Result<Arc<LogicalPlan>> {
    let Some(predicate) = conjunction(conditions) else { return Ok(input) };
    Ok(Arc::new(LogicalPlan::Filter(Filter::try_new(predicate, input)?)))
}
