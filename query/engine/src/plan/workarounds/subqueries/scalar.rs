//! Corrects scalar subqueries, which give one value for each outer row, or null if the subquery has no row.
//!
//! DataFusion runs a correlated subquery as a join with the outer rows, which works only for some forms of subquery.
//! Other forms are rewritten here, or refused.
use super::reads_only_keys;
use crate::plan::workarounds::{any_expression, map_expressions, refused};
use crate::walk::Walk;
use datafusion::common::tree_node::Transformed;
use datafusion::error::Result;
use datafusion::functions_aggregate::expr_fn::first_value;
use datafusion::logical_expr::{
    Aggregate, Distinct, Expr, FetchType, JoinType, LogicalPlan, LogicalPlanBuilder, Operator, Projection, SkipType,
    SortExpr, Subquery, ident, lit, scalar_subquery, try_cast, when,
};
use std::sync::Arc;

/// Corrects a scalar subquery before type coercion, and returns true if anything changed.
pub(in crate::plan::workarounds) fn correct(subquery: &mut Subquery) -> Result<bool> {
    let plan = &subquery.subquery;
    let [field] = &plan.schema().fields()[..] else { return Ok(false) };
    let value = Expr::from(plan.schema().qualified_field(0));
    // Under its own name, the value would be confused with a column that the join needs.
    let name = format!("value of {}", field.name());
    let is_correlated = !subquery.outer_ref_columns.is_empty();
    let corrected = if let Some((rows, order)) = first_row(plan).filter(|_| is_correlated) {
        if !reads_only_keys(rows, &[], is_other_correlation) {
            let what = "LIMIT in a subquery that refers to the outer query other than with =";
            return Err(refused(what, "use a join or a window such as lag(x)").into());
        }
        // DataFusion can turn an aggregate into a join, but not a limit, so `LIMIT 1` becomes `first_value`.
        let first =
            LogicalPlanBuilder::from(Arc::clone(rows)).aggregate(Vec::<Expr>::new(), [first_value(value, order)])?;
        let value = Expr::from(first.schema().qualified_field(0));
        first.project([value.alias(name)])?
    } else if field.is_nullable() || always_has_a_row(plan) {
        return Ok(false);
    } else if is_correlated {
        // The value is null if the subquery has no row, but DataFusion declares it not nullable (datafusion#24516). A
        // `try_cast` to the same type makes it nullable.
        let nullable = try_cast(value, field.data_type().clone()).alias(name);
        LogicalPlanBuilder::from(Arc::clone(plan)).project([nullable])?
    } else {
        // An uncorrelated subquery is made nullable by an outer join instead. Its value may be a constant, and the
        // `try_cast` of a constant would be simplified away.
        LogicalPlanBuilder::empty(true).join_on(LogicalPlan::clone(plan), JoinType::Left, [lit(true)])?
    };
    subquery.subquery = Arc::new(corrected.build()?);
    Ok(true)
}

/// Computes an aggregate's correlated subqueries as columns of its input, where DataFusion can turn them into joins.
pub(in crate::plan::workarounds) fn before_aggregate(node: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    if !matches!(node, LogicalPlan::Aggregate(_)) || !any_expression(&node, is_correlated) {
        return Ok(Transformed::no(node));
    }
    let mut values = Vec::new();
    let rewritten = map_expressions(node, |expr, _| {
        expr.rewrite_up(|part| {
            if !is_correlated(&part) {
                return Ok(Transformed::no(part));
            }
            let at = values.iter().position(|value: &Expr| *value == part).unwrap_or(values.len());
            if at == values.len() {
                values.push(part);
            }
            Ok(Transformed::yes(ident(format!("subquery {at}"))))
        })
    })?;
    rewritten.map_data(|node| {
        let LogicalPlan::Aggregate(Aggregate { input, group_expr, aggr_expr, .. }) = node else { return Ok(node) };
        let values = values.into_iter().enumerate().map(|(at, value)| value.alias(format!("subquery {at}")));
        let columns = input.schema().iter().map(Expr::from).chain(values).collect();
        let input = Arc::new(LogicalPlan::Projection(Projection::try_new(columns, input)?));
        Aggregate::try_new(input, group_expr, aggr_expr).map(LogicalPlan::Aggregate)
    })
}

pub(in crate::plan::workarounds) fn is_correlated(expr: &Expr) -> bool {
    matches!(expr, Expr::ScalarSubquery(subquery) if !subquery.outer_ref_columns.is_empty())
}

/// Rewrites a correlated subquery with `HAVING` but no `GROUP BY` in the form `CASE WHEN (SELECT count(*) …) < 3 THEN
/// (SELECT max(x) …) END`.
///
/// In DataFusion's join, an outer row finds no match in two cases: the subquery has no rows for it, or its aggregate
/// fails the `HAVING`. The cases need different results, but DataFusion cannot tell them apart.
pub(in crate::plan::workarounds) fn without_having(subquery: &Subquery) -> Result<Option<Expr>> {
    let plan = match subquery.subquery.as_ref() {
        LogicalPlan::Distinct(Distinct::All(input)) => input.as_ref(),
        other => other,
    };
    let LogicalPlan::Projection(projection) = plan else { return Ok(None) };
    let ([value], LogicalPlan::Filter(having)) = (&projection.expr[..], projection.input.as_ref()) else {
        return Ok(None);
    };
    if subquery.outer_ref_columns.is_empty() || !always_has_a_row(&having.input) {
        return Ok(None);
    }
    let from_outside = |expr: &Expr| {
        expr.clone().unalias_nested().data.rewrite_up(|part| match part {
            Expr::Column(_) => {
                let total =
                    LogicalPlanBuilder::from(Arc::clone(&having.input)).project([part.alias("value of total")])?;
                Ok(Transformed::yes(scalar_subquery(Arc::new(total.build()?))))
            }
            Expr::OuterReferenceColumn(_, column) => Ok(Transformed::yes(Expr::Column(column))),
            other => Ok(Transformed::no(other)),
        })
    };
    when(from_outside(&having.predicate)?.data, from_outside(value)?.data).end().map(Some)
}

/// Returns the input rows and the sort order of a query that ends with `LIMIT 1`.
fn first_row(plan: &LogicalPlan) -> Option<(&Arc<LogicalPlan>, Vec<SortExpr>)> {
    let LogicalPlan::Limit(limit) = plan else { return None };
    let (Ok(SkipType::Literal(0)), Ok(FetchType::Literal(Some(1)))) = (limit.get_skip_type(), limit.get_fetch_type())
    else {
        return None;
    };
    // Look through the projection that drops the columns that were needed only for sorting.
    let sorted = match limit.input.as_ref() {
        LogicalPlan::Projection(kept) if matches!(kept.expr[..], [Expr::Column(_)]) => kept.input.as_ref(),
        other => other,
    };
    Some(match sorted {
        LogicalPlan::Sort(sort) => (&sort.input, sort.expr.clone()),
        _ => (&limit.input, Vec::new()),
    })
}

/// True for a condition that compares rows with the outer query in any other way than by equal keys.
pub(super) fn is_other_correlation(condition: &Expr) -> bool {
    let reads_both = |expr: &Expr| expr.contains_outer() && expr.any_column_refs();
    match condition {
        Expr::BinaryExpr(it) if matches!(it.op, Operator::Eq | Operator::IsNotDistinctFrom) => {
            reads_both(&it.left) || reads_both(&it.right)
        }
        other => reads_both(other),
    }
}

pub(super) fn always_has_a_row(plan: &LogicalPlan) -> bool {
    match plan {
        LogicalPlan::Projection(projection) => always_has_a_row(&projection.input),
        LogicalPlan::Aggregate(aggregate) => aggregate.group_expr.is_empty(),
        LogicalPlan::EmptyRelation(empty) => empty.produce_one_row,
        _ => false,
    }
}
