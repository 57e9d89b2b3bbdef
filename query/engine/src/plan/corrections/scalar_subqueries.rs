//! Subqueries that give one value: the first row for each outer row, and null if there is none.
use super::refused;
use datafusion::common::tree_node::TreeNode;
use datafusion::error::Result;
use datafusion::functions_aggregate::expr_fn::first_value;
use datafusion::logical_expr::utils::split_conjunction;
use datafusion::logical_expr::{
    Expr, FetchType, JoinType, LogicalPlan, LogicalPlanBuilder, Operator, SkipType, SortExpr, Subquery, lit, try_cast,
};
use std::sync::Arc;

/// Corrects a subquery as it was written, and returns whether that has changed anything.
pub(super) fn correct(subquery: &mut Subquery) -> Result<bool> {
    let plan = &subquery.subquery;
    let [field] = &plan.schema().fields()[..] else { return Ok(false) };
    let value = Expr::from(plan.schema().qualified_field(0));
    // Under its own name, the value would be confused with a column that the join needs.
    let name = format!("value of {}", field.name());
    let is_correlated = !subquery.outer_ref_columns.is_empty();
    let corrected = if let Some((rows, order)) = first_row(plan).filter(|_| is_correlated) {
        if rows.as_ref().exists(|node| Ok(has_other_correlation(node)))? {
            let what = "LIMIT in a subquery that refers to the outer query other than with =";
            return Err(refused(what, "use a join or a window such as lag(x)").into());
        }
        // DataFusion can make a join of an aggregate, but not of a limit.
        let first =
            LogicalPlanBuilder::from(Arc::clone(rows)).aggregate(Vec::<Expr>::new(), [first_value(value, order)])?;
        let value = Expr::from(first.schema().qualified_field(0));
        first.project([value.alias(name)])?
    } else if field.is_nullable() || always_has_a_row(plan) {
        return Ok(false);
    } else if is_correlated {
        // DataFusion forgets that it can be null (datafusion#24516). It knows that of any `try_cast`.
        let nullable = try_cast(value, field.data_type().clone()).alias(name);
        LogicalPlanBuilder::from(Arc::clone(plan)).project([nullable])?
    } else {
        // This one becomes no outer join by itself, and the `try_cast` of a constant would be simplified away.
        LogicalPlanBuilder::empty(true).join_on(LogicalPlan::clone(plan), JoinType::Left, [lit(true)])?
    };
    subquery.subquery = Arc::new(corrected.build()?);
    Ok(true)
}

/// The rows and the order of a query that ends with `LIMIT 1`.
fn first_row(plan: &LogicalPlan) -> Option<(&Arc<LogicalPlan>, Vec<SortExpr>)> {
    let LogicalPlan::Limit(limit) = plan else { return None };
    let (Ok(SkipType::Literal(0)), Ok(FetchType::Literal(Some(1)))) = (limit.get_skip_type(), limit.get_fetch_type())
    else {
        return None;
    };
    // A projection drops the columns that were needed only for sorting.
    let sorted = match limit.input.as_ref() {
        LogicalPlan::Projection(kept) if matches!(kept.expr[..], [Expr::Column(_)]) => kept.input.as_ref(),
        other => other,
    };
    Some(match sorted {
        LogicalPlan::Sort(sort) => (&sort.input, sort.expr.clone()),
        _ => (&limit.input, Vec::new()),
    })
}

/// True for a filter that refers to the outer query in anything but an equality.
fn has_other_correlation(node: &LogicalPlan) -> bool {
    let LogicalPlan::Filter(filter) = node else { return false };
    let is_equality = |condition: &Expr| matches!(condition, Expr::BinaryExpr(it) if it.op == Operator::Eq);
    split_conjunction(&filter.predicate).into_iter().any(|it| it.contains_outer() && !is_equality(it))
}

fn always_has_a_row(plan: &LogicalPlan) -> bool {
    match plan {
        LogicalPlan::Projection(projection) => always_has_a_row(&projection.input),
        LogicalPlan::Aggregate(aggregate) => aggregate.group_expr.is_empty(),
        LogicalPlan::EmptyRelation(empty) => empty.produce_one_row,
        _ => false,
    }
}
