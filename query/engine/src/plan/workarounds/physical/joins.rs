//! Keeps the results of joins correct when memory is short.
//!
//! A join without an equality holds its left side in memory. If that side does not fit, DataFusion executes the side
//! again in order to spill, and loses rows (datafusion#24675, datafusion#24677, datafusion#24746). Here the join fails
//! instead, and the query restarts with the other side in memory.
use super::Plan;
use super::fence::Fence;
use crate::walk::Walk;
use arrow::datatypes::{Field, Schema};
use datafusion::common::config::ConfigOptions;
use datafusion::common::{JoinSide, JoinType};
use datafusion::error::Result;
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::execution_plan::replace_children_if_necessary;
use datafusion::physical_plan::joins::utils::{ColumnIndex, JoinFilter};
use datafusion::physical_plan::joins::{CrossJoinExec, NestedLoopJoinExec, SortMergeJoinExec};
use datafusion::physical_plan::statistics::{StatisticsArgs, StatisticsContext};
use std::sync::Arc;

/// Keeps the joins of an optimised plan from executing their left side twice.
///
/// # Errors
/// Only if DataFusion rejects a rebuilt node, which would be a defect.
pub(crate) fn without_second_execution(plan: Plan) -> Result<Plan> {
    plan.replace_up(|plan| {
        let Some(join) = plan.downcast_ref::<NestedLoopJoinExec>() else { return Ok(None) };
        let inputs = vec![Fence::Once.above(Arc::clone(join.left())), Arc::clone(join.right())];
        replace_children_if_necessary(Arc::clone(plan), inputs).map(Some)
    })
}

/// Which side each join without an equality holds in memory on a retry. At first, DataFusion holds the side that seems
/// smaller.
#[derive(Clone, Copy, Debug)]
pub(crate) enum HeldSides {
    /// The side that seems larger, unless the size of the smaller side is known exactly.
    Others,
    /// The subquery of each `EXISTS`, `ANY` and `ALL`.
    Subqueries,
    /// The outer rows that each `EXISTS`, `ANY` and `ALL` tests.
    TestedRows,
}

impl HeldSides {
    /// Returns the choice to try after `plan` has run out of memory, or `None` if every choice has failed. `tried` is
    /// the choice that `plan` was made with, or `None` for DataFusion's own.
    ///
    /// The first retry swaps the sides of all joins whose size was estimated. That may not help with `ANY`, which
    /// becomes several joins. The estimate of the tested rows shrinks from each join to the next, so some of these
    /// joins hold the subquery and others the tested rows. Swapping all of them leaves some wrong. The later retries
    /// therefore make all of them hold the subquery, and then all the tested rows.
    pub(crate) fn after(tried: Option<HeldSides>, plan: &Plan) -> Option<HeldSides> {
        let has_test = || plan.has_node(|node| Ok(holds_subquery(node).is_some())).unwrap_or(false);
        match tried {
            None => Some(HeldSides::Others),
            Some(HeldSides::Others) => has_test().then_some(HeldSides::Subqueries),
            Some(HeldSides::Subqueries) => Some(HeldSides::TestedRows),
            Some(HeldSides::TestedRows) => None,
        }
    }

    fn swaps(self, join: &Plan) -> bool {
        match self {
            HeldSides::Others => is_estimated(join.children()[0]),
            HeldSides::Subqueries => holds_subquery(join) == Some(false),
            HeldSides::TestedRows => holds_subquery(join) == Some(true),
        }
    }
}

fn is_estimated(side: &Plan) -> bool {
    let statistics = StatisticsContext::new().compute(side.as_ref(), &StatisticsArgs::new());
    !statistics.is_ok_and(|it| it.num_rows.is_exact() == Some(true))
}

/// For a join without an equality that tests rows against a subquery, returns whether the subquery is the held side.
/// Returns `None` for any other node.
fn holds_subquery(node: &Plan) -> Option<bool> {
    match node.downcast_ref::<NestedLoopJoinExec>()?.join_type() {
        JoinType::RightMark | JoinType::RightSemi | JoinType::RightAnti => Some(true),
        JoinType::LeftMark | JoinType::LeftSemi | JoinType::LeftAnti => Some(false),
        _ => None,
    }
}

impl PhysicalOptimizerRule for HeldSides {
    fn optimize(&self, plan: Plan, _: &ConfigOptions) -> Result<Plan> {
        plan.replace_up(|plan| {
            if let Some(join) = plan.downcast_ref::<NestedLoopJoinExec>().filter(|_| self.swaps(plan)) {
                return join.swap_inputs().map(Some);
            }
            let join = plan.downcast_ref::<CrossJoinExec>().filter(|_| self.swaps(plan));
            join.map(CrossJoinExec::swap_inputs).transpose()
        })
    }

    fn name(&self) -> &str {
        "HeldSides"
    }

    fn schema_check(&self) -> bool {
        true
    }
}

/// Gives a column to the filter of a sort-merge join, which ignores a filter without columns (datafusion#26010).
pub(super) fn with_sound_filter(join: &SortMergeJoinExec) -> Result<Plan> {
    let mut corrected = join.clone();
    if let Some(filter) = join.filter.as_ref().filter(|filter| filter.column_indices().is_empty())
        && let Some(first) = join.left.schema().fields().first()
    {
        let columns = vec![ColumnIndex { index: 0, side: JoinSide::Left }];
        let schema = Schema::new(vec![Field::clone(first).with_nullable(true)]);
        corrected.filter = Some(JoinFilter::new(Arc::clone(filter.expression()), columns, Arc::new(schema)));
    }
    Ok(Arc::new(corrected))
}
