//! Finds the keys that a query reads from the map column `fields`.
//!
//! Rows that are not stored yet are fetched from the processes that received them. Given the keys, such a process can
//! leave out all other entries of the map. For example, `select fields['app'] from messages` reads only the key `app`,
//! whereas `select fields from messages` needs all keys.
use crate::scan::predicate::Subject;
use crate::walk::{Walk, WalkPlan};
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::logical_expr::{Expr, LogicalPlan, TableScan};
use std::collections::BTreeSet;

const FIELDS: &str = "fields";

/// Returns the keys that an optimised plan reads, or `None` if the plan uses `fields` other than as `fields['key']`.
pub(crate) fn of_plan(plan: &LogicalPlan) -> Option<BTreeSet<String>> {
    let mut keys = BTreeSet::new();
    (!passes_on_maps(plan, &mut keys)?).then_some(keys)
}

/// Adds the keys that `node` and the nodes below read to `keys`. Returns whether the node's output has the `fields`
/// column under that name, or `None` if the whole map may be needed.
fn passes_on_maps(node: &LogicalPlan, keys: &mut BTreeSet<String>) -> Option<bool> {
    // `is_known` stays true while every use of `fields` names a key, or only passes the column on to the node above.
    let mut is_known = true;
    node.walk_subqueries(|subquery| {
        is_known &= passes_on_maps(subquery, keys) == Some(false);
        Ok(TreeNodeRecursion::Continue)
    })
    .ok()?;
    let mut gets_maps = false;
    for input in node.inputs() {
        gets_maps |= passes_on_maps(input, keys)?;
    }
    let mut is_projected = false;
    for expr in node.expressions() {
        match (node, &expr) {
            (LogicalPlan::Projection(_), Expr::Column(column)) => is_projected |= column.name == FIELDS,
            _ => is_known &= only_takes_entries(&expr, keys),
        }
    }
    is_known.then_some(())?;
    match node {
        LogicalPlan::TableScan(TableScan { projected_schema, .. }) => {
            Some(projected_schema.has_column_with_unqualified_name(FIELDS))
        }
        _ if !gets_maps => Some(false),
        LogicalPlan::Projection(_) => Some(is_projected),
        LogicalPlan::Aggregate(_) => Some(false),
        LogicalPlan::Filter(_) | LogicalPlan::Sort(_) | LogicalPlan::Limit(_) => Some(true),
        // If two columns have the same name, an alias renames the second. Uses of a renamed map would not be
        // recognised, so all keys are needed unless the output still has a column `fields`.
        LogicalPlan::SubqueryAlias(_) => node.schema().has_column_with_unqualified_name(FIELDS).then_some(true),
        _ => None,
    }
}

/// Returns true if `expr` uses `fields` only as `fields['key']`, or not at all. Adds the keys that it finds to `keys`.
fn only_takes_entries(expr: &Expr, keys: &mut BTreeSet<String>) -> bool {
    let outcome = expr.walk(|part| {
        if let Some(Subject::Entry { map, key }) = Subject::from_expr(part)
            && map == FIELDS
        {
            keys.insert(key);
            return Ok(TreeNodeRecursion::Jump);
        }
        Ok(match part {
            Expr::Column(column) | Expr::OuterReferenceColumn(_, column) if column.name == FIELDS => {
                TreeNodeRecursion::Stop
            }
            _ => TreeNodeRecursion::Continue,
        })
    });
    outcome.is_ok_and(|outcome| outcome != TreeNodeRecursion::Stop)
}
