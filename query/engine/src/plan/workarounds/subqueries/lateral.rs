//! Corrects or refuses the `LATERAL` subqueries that DataFusion turns into the wrong joins.
//!
//! A lateral subquery is meant to run once for each row of the tables to its left, the *outer rows*. DataFusion runs it
//! once for all of them, and moves the conditions that refer to the outer row into a join. Groups and aggregates in the
//! subquery may then cover the wrong rows. More cases go wrong than with `EXISTS`, because every row of a lateral
//! subquery appears in the result.
use super::scalar::{always_has_a_row, is_other_correlation};
use super::{has_total, is_correlated, is_ungrouped, reads_only_keys, refuse_over_correlation};
use crate::plan::workarounds::{any_node, refused};
use crate::walk::Walk;
use datafusion::common::tree_node::Transformed;
use datafusion::common::{Column, TableReference};
use datafusion::error::Result;
use datafusion::logical_expr::{Distinct, Expr, Join, JoinType, LogicalPlan, LogicalPlanBuilder, Subquery};
use std::sync::Arc;

/// Corrects a join with a lateral subquery, before type coercion.
pub(in crate::plan::workarounds) fn correct(node: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    let LogicalPlan::Join(join) = &node else { return Ok(Transformed::no(node)) };
    let (right, table) = match join.right.as_ref() {
        LogicalPlan::SubqueryAlias(alias) => (alias.input.as_ref(), Some(&alias.alias)),
        other => (other, None),
    };
    let LogicalPlan::Subquery(lateral) = right else { return Ok(Transformed::no(node)) };
    // DataFusion would ignore these keys.
    if !join.on.is_empty() {
        return Err(refused("LATERAL with USING or NATURAL", "join with ON").into());
    }
    if let Some(rewritten) = having_as_condition(join, lateral, table)? {
        return Ok(Transformed::yes(rewritten));
    }
    check(&lateral.subquery, join)?;
    Ok(Transformed::no(node))
}

/// Moves a `HAVING` without `GROUP BY` into the join's `ON`, if DataFusion would get it wrong. For example,
/// `JOIN LATERAL (SELECT count(*) … HAVING count(*) > 1) s` selects the count once more, as a column `total 1`, and
/// joins on `s."total 1" > 1`.
fn having_as_condition(join: &Join, lateral: &Subquery, table: Option<&TableReference>) -> Result<Option<LogicalPlan>> {
    let LogicalPlan::Projection(selected) = lateral.subquery.as_ref() else { return Ok(None) };
    let LogicalPlan::Filter(having) = selected.input.as_ref() else { return Ok(None) };
    if !always_has_a_row(&having.input) || !mistakes_having(join, &having.predicate) || !has_total(&having.input) {
        return Ok(None);
    }
    check(&having.input, join)?;
    let mut columns = selected.expr.clone();
    let condition = having.predicate.clone().unalias_nested().data.rewrite_up(|part| match part {
        Expr::Column(_) => {
            let name = format!("total {}", columns.len());
            columns.push(part.alias(&name));
            Ok(Transformed::yes(Expr::Column(Column::new(table.cloned(), name))))
        }
        Expr::OuterReferenceColumn(_, column) => Ok(Transformed::yes(Expr::Column(column))),
        other => Ok(Transformed::no(other)),
    })?;
    let totals = LogicalPlanBuilder::from(Arc::clone(&having.input)).project(columns)?.build()?;
    let outer_ref_columns = totals.all_out_ref_exprs();
    let subquery = Subquery { subquery: Arc::new(totals), outer_ref_columns, spans: lateral.spans.clone() };
    let mut right = LogicalPlanBuilder::from(LogicalPlan::Subquery(subquery));
    if let Some(table) = table {
        right = right.alias(table.clone())?;
    }
    LogicalPlanBuilder::from(Arc::clone(&join.left))
        .join_on(right.build()?, join.join_type, [condition.data].into_iter().chain(join.filter.clone()))?
        .project(join.schema.iter().map(Expr::from))?
        .build()
        .map(Some)
}

/// True if DataFusion would get this `HAVING` wrong. In DataFusion's join, an outer row finds no match in two cases:
/// the subquery has no rows for it, or its aggregate fails the `HAVING`. The cases need different results, but
/// DataFusion cannot tell them apart.
fn mistakes_having(join: &Join, condition: &Expr) -> bool {
    join.join_type == JoinType::Inner || condition.contains_outer()
}

/// Refuses a lateral subquery whose groups or aggregates DataFusion would compute over the wrong rows.
fn check(subquery: &LogicalPlan, join: &Join) -> Result<()> {
    // DataFusion adds the columns that are compared with the outer query to the grouping keys. With `=` that is
    // harmless, since each outer row matches one value. With `s.time < outer.time`, a group is split into one for each
    // time.
    let splits_groups = |rows: &LogicalPlan, keys: &[Expr]| !reads_only_keys(rows, keys, is_other_correlation);
    let columns = |rows: &LogicalPlan| Vec::from_iter(rows.schema().iter().map(Expr::from));
    refuse_over_correlation(subquery, &|node| match node {
        LogicalPlan::Distinct(Distinct::All(rows)) if splits_groups(rows, &columns(rows)) => Some("DISTINCT"),
        LogicalPlan::Aggregate(it) if it.aggr_expr.is_empty() && splits_groups(&it.input, &it.group_expr) => {
            Some("GROUP BY")
        }
        LogicalPlan::Filter(it) if mistakes_having(join, &it.predicate) && has_total(node) => {
            Some("HAVING without GROUP BY")
        }
        LogicalPlan::Join(it) if is_correlated(&it.left) && any_node(&it.right, is_ungrouped) => {
            Some("a join of an aggregate")
        }
        _ => None,
    })
}
