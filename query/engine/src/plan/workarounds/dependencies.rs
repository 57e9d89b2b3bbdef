//! Hides DataFusion's functional dependencies: the belief that the keys of a grouped subquery determine its other
//! columns.
//!
//! For example, in `select host, count(*) as n … group by host`, each `host` has one row, and so determines `n`.
//! DataFusion wrongly keeps that belief after a join and another `GROUP BY`, after `unnest` (datafusion#25892), and for
//! a cast of a key. Relying on the false belief, it then adds keys to `GROUP BY`, or drops keys, joins and `DISTINCT`,
//! which changes the result. No stored table declares keys, so hiding the dependencies loses little.
use super::any_node;
use crate::walk::{Walk, WalkPlan};
use datafusion::common::tree_node::Transformed;
use datafusion::common::{DFSchema, FunctionalDependencies};
use datafusion::error::Result;
use datafusion::logical_expr::planner::{PlannedRelation, RelationPlanner, RelationPlannerContext, RelationPlanning};
use datafusion::logical_expr::{Expr, LogicalPlan};
use datafusion::sql::sqlparser::ast::{TableFactor, TableSample, TableSampleKind, TableSampleModifier};
use std::sync::Arc;

/// Hides the dependencies of each table and subquery in `FROM` while SQL is planned.
#[derive(Debug)]
pub(crate) struct WithoutKeys;

impl RelationPlanner for WithoutKeys {
    fn plan_relation(
        &self,
        mut table: TableFactor,
        context: &mut dyn RelationPlannerContext,
    ) -> Result<RelationPlanning> {
        let (TableFactor::Table { sample: mark @ None, .. } | TableFactor::Derived { sample: mark @ None, .. }) =
            &mut table
        else {
            return Ok(RelationPlanning::Original(Box::new(table)));
        };
        // Planning the table calls this planner again, so mark the table as visited. A sample clause serves as the
        // mark, because DataFusion ignores samples and no query may have one.
        *mark = Some(TableSampleKind::AfterTableAlias(Box::new(TableSample {
            modifier: TableSampleModifier::Sample,
            name: None,
            quantity: None,
            seed: None,
            bucket: None,
            offset: None,
        })));
        let plan = hide(context.plan(table)?)?.data;
        Ok(RelationPlanning::Planned(Box::new(PlannedRelation::new(plan, None))))
    }
}

/// Hides the dependencies of the inputs of each node for which `is_chosen` holds. The dependencies come back whenever a
/// schema is recomputed.
pub(super) fn hide_from(plan: LogicalPlan, is_chosen: fn(&LogicalPlan) -> bool) -> Result<LogicalPlan> {
    if !any_node(&plan, |node| is_chosen(node) && sees_any(node)) {
        return Ok(plan);
    }
    let hide_inputs =
        |node: LogicalPlan| if is_chosen(&node) { node.rewrite_children(hide) } else { Ok(Transformed::no(node)) };
    Ok(plan.rewrite_up_with_subqueries(hide_inputs)?.data)
}

/// Checks a plan that was made without hiding the dependencies. True if the plan has relied on no dependency that may
/// be false.
///
/// Aggregates and windows rely on dependencies. A dependency may be false if a grouping key is a cast or a grouping
/// set, or if the dependency has passed through another aggregate or an `unnest`.
pub(super) fn are_sound(plan: &LogicalPlan) -> bool {
    let distorts =
        |node: &LogicalPlan| matches!(node, LogicalPlan::Aggregate(_) | LogicalPlan::Unnest(_)) && sees_any(node);
    let is_cast = |key: &Expr| matches!(key, Expr::Cast(_) | Expr::TryCast(_) | Expr::GroupingSet(_));
    !any_node(plan, |node| match node {
        _ if !sees_any(node) => false,
        LogicalPlan::Aggregate(groups) => groups.group_expr.iter().any(is_cast) || any_node(&groups.input, distorts),
        LogicalPlan::Window(window) => any_node(&window.input, distorts),
        _ => false,
    })
}

/// True if one of the node's inputs declares a functional dependency.
fn sees_any(node: &LogicalPlan) -> bool {
    node.inputs().iter().any(|input| !input.schema().functional_dependencies().is_empty())
}

/// Removes the dependencies from the schema of a plan's output.
fn hide(mut plan: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    if plan.schema().functional_dependencies().is_empty() {
        return Ok(Transformed::no(plan));
    }
    let schema = match &mut plan {
        LogicalPlan::Aggregate(node) => &mut node.schema,
        LogicalPlan::Join(node) => &mut node.schema,
        LogicalPlan::Projection(node) => &mut node.schema,
        LogicalPlan::RecursiveQuery(node) => &mut node.schema,
        LogicalPlan::SubqueryAlias(node) => &mut node.schema,
        LogicalPlan::Union(node) => &mut node.schema,
        LogicalPlan::Unnest(node) => &mut node.schema,
        LogicalPlan::Window(node) => &mut node.schema,
        // The other nodes have the schema of their input.
        _ => return plan.rewrite_children(hide),
    };
    *schema = Arc::new(DFSchema::clone(schema).with_functional_dependencies(FunctionalDependencies::empty())?);
    Ok(Transformed::yes(plan))
}
