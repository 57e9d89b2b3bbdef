//! Keeps filters from moving to a *namesake*: another column of the same name, such as `b.pid` for `a.pid`.
//!
//! When DataFusion pushes a filter down, it finds the filter's columns in a node's input by name (datafusion#25259). A
//! sort or a join pushes such filters down by itself, to let scans skip rows that cannot be in the result. If that
//! filter is on `a.pid` and ends up on `b.pid`, it drops rows of the wrong table.
use super::fence::Fence;
use super::{Plan, repeats_a_name};
use crate::walk::Walk;
use datafusion::common::JoinType;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::Transformed;
use datafusion::error::Result;
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::expressions::Column;
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::aggregates::AggregateExec;
use datafusion::physical_plan::joins::HashJoinExec;
use std::sync::Arc;

/// Runs a rule that pushes filters down. Each node that has namesakes temporarily gets a fence above it.
#[derive(Debug)]
pub(crate) struct StopAtNamesakes(pub(crate) Arc<dyn PhysicalOptimizerRule + Send + Sync>);

impl PhysicalOptimizerRule for StopAtNamesakes {
    fn optimize(&self, plan: Plan, config: &ConfigOptions) -> Result<Plan> {
        let fenced = plan.rewrite_up(|node| match has_namesakes(&node) {
            true => Ok(Transformed::yes(Fence::Filters.above(node))),
            false => Ok(Transformed::no(node)),
        })?;
        let optimized = self.0.optimize(fenced.data, config)?;
        if fenced.transformed { Fence::Filters.remove_all(optimized) } else { Ok(optimized) }
    }

    fn name(&self) -> &str {
        self.0.name()
    }

    fn schema_check(&self) -> bool {
        self.0.schema_check()
    }
}

fn has_namesakes(node: &Plan) -> bool {
    if repeats_a_name(node) {
        return true;
    }
    if let Some(aggregate) = node.downcast_ref::<AggregateExec>() {
        // A grouping key that is a cast has the same name as the column that is cast.
        return aggregate.group_expr().expr().iter().any(|(key, name)| names_another(name, key, aggregate.input()));
    }
    let Some(join) = node.downcast_ref::<HashJoinExec>() else { return false };
    // A semi join also passes the filters on its keys to its other side.
    join.on().iter().any(|(left, right)| match join.join_type() {
        JoinType::LeftSemi => column_name(left).is_some_and(|name| names_another(name, right, join.right())),
        JoinType::RightSemi => column_name(right).is_some_and(|name| names_another(name, left, join.left())),
        _ => false,
    })
}

/// True if `input` has a column called `name`, but `key` is something other than that column.
fn names_another(name: &str, key: &Arc<dyn PhysicalExpr>, input: &Plan) -> bool {
    column_name(key) != Some(name) && input.schema().column_with_name(name).is_some()
}

fn column_name(key: &Arc<dyn PhysicalExpr>) -> Option<&str> {
    key.downcast_ref::<Column>().map(Column::name)
}
