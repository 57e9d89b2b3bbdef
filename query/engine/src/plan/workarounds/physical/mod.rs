//! Hides what DataFusion wrongly believes about the order of rows and about constant columns. Acting on these beliefs,
//! the optimiser would skip sorts, or move them to a place where they change which rows are returned.
//!
//! For example, `flag` in `t LEFT JOIN (SELECT id, 1 AS flag FROM u)` is believed to be constant, although the join
//! makes it null in some rows. A [fence], which is a node that hides such beliefs, goes above the join. It makes a
//! later sort by `flag` really happen.
mod fence;
pub(crate) mod joins;
pub(crate) mod namesakes;
pub(crate) mod null_ranges;

use crate::walk::Walk;
use datafusion::common::JoinType;
use datafusion::common::tree_node::Transformed;
use datafusion::error::Result;
use datafusion::logical_expr::{ReversedUDAF, SetMonotonicity};
use datafusion::physical_expr::AcrossPartitions;
use datafusion::physical_expr::aggregate::AggregateFunctionExpr;
use datafusion::physical_expr::window::{PlainAggregateWindowExpr, SlidingAggregateWindowExpr};
use datafusion::physical_expr_common::physical_expr::is_volatile;
use datafusion::physical_plan::aggregates::{AggregateExec, AggregateMode};
use datafusion::physical_plan::execution_plan::replace_children_if_necessary;
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::joins::{HashJoinExec, NestedLoopJoinExec, SortMergeJoinExec};
use datafusion::physical_plan::limit::GlobalLimitExec;
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::sorts::sort::SortExec;
use datafusion::physical_plan::union::UnionExec;
use datafusion::physical_plan::unnest::UnnestExec;
use datafusion::physical_plan::windows::{BoundedWindowAggExec, WindowAggExec};
use datafusion::physical_plan::{ExecutionPlan, ExecutionPlanProperties, InputOrderMode, WindowExpr};
use fence::Fence;
use std::collections::HashSet;
use std::sync::Arc;

type Plan = Arc<dyn ExecutionPlan>;

/// Inserts the fences. This rule must run before all other physical rules.
pub(crate) fn with_fences(plan: Plan) -> Result<Plan> {
    Ok(add_fences(plan.rewrite_down(offset_above_its_sort)?.data, None)?.data)
}

/// Moves an `OFFSET` down past any projections, to sit directly above its sort. If a projection between the two dropped
/// the sort keys, the sort would seem unnecessary, and be removed (datafusion#26763).
fn offset_above_its_sort(plan: Plan) -> Result<Transformed<Plan>> {
    let Some(limit) = plan.downcast_ref::<GlobalLimitExec>() else { return Ok(Transformed::no(plan)) };
    let Some(projection) = limit.input().downcast_ref::<ProjectionExec>().filter(|it| is_above_whole_sort(it)) else {
        return Ok(Transformed::no(plan));
    };
    let below: Plan = Arc::new(GlobalLimitExec::new(Arc::clone(projection.input()), limit.skip(), limit.fetch()));
    replace_children_if_necessary(Arc::clone(limit.input()), vec![below]).map(Transformed::yes)
}

fn is_above_whole_sort(projection: &ProjectionExec) -> bool {
    let input = projection.input();
    (input.is::<SortExec>() && input.fetch().is_none())
        || input.downcast_ref::<ProjectionExec>().is_some_and(is_above_whole_sort)
}

/// A node that acts on what is known about the order of its input.
#[derive(Clone, Copy, PartialEq)]
enum Consumer {
    Grouping,
    Sorting,
}

/// Adds fences throughout `plan`. `consumer` is the nearest node above that acts on the order of its input. Recursion
/// is bounded by the limit on the depth of plans.
fn add_fences(plan: Plan, consumer: Option<Consumer>) -> Result<Transformed<Plan>> {
    let nearest = if plan.is::<AggregateExec>() {
        Some(Consumer::Grouping)
    } else if plan.is::<SortExec>() || !windows(&plan).is_empty() || plan.is::<SortMergeJoinExec>() {
        Some(Consumer::Sorting)
    } else if plan.is::<GlobalLimitExec>() {
        // A limit must see the sort below it. The fence above the limit hides the order from consumers further up.
        None
    } else {
        consumer
    };
    let hides_input = misuses_order(&plan) || tests_random_column(&plan);
    let fenced = |plan| Ok(Transformed::yes(Fence::Opaque.above(plan)));
    let rebuilt = plan.rewrite_children(|input| {
        let input = add_fences(input, nearest)?;
        if hides_input { fenced(input.data) } else { Ok(input) }
    })?;
    match rebuilt.data.downcast_ref::<SortMergeJoinExec>() {
        // This join loses the order that it claims (datafusion#24573). A projection that is pushed into the join also
        // gives the join's filter the wrong columns (datafusion#24593).
        Some(join) => fenced(joins::with_sound_filter(join)?),
        None if consumer.is_some_and(|consumer| misleads(&rebuilt.data, consumer)) => fenced(rebuilt.data),
        None => Ok(rebuilt),
    }
}

/// True if a node goes wrong once it knows the order of its input.
fn misuses_order(plan: &Plan) -> bool {
    if let Some(aggregate) = grouping_sets(plan) {
        // An aggregate with grouping sets would finish groups too early (datafusion#24422).
        return *aggregate.input_order_mode() != InputOrderMode::Linear || may_be_ordered(aggregate.input());
    }
    if plan.is::<SortExec>() && plan.fetch().is_some() {
        // If a window has already sorted the rows, DataFusion would move this sort's limit down towards that window.
        // The limit could then pass another window that needs all rows, such as `sum(n) OVER ()`.
        return plan.has_node(|node| Ok(!windows(node).is_empty())).unwrap_or(true);
    }
    // To save a sort, DataFusion may run a window backwards. `array_agg` then collects its values backwards too.
    let mut ordered = windows(plan).iter().filter(|window| !window.order_by().is_empty()).filter_map(aggregate_in);
    ordered.any(|function| matches!(function.fun().reverse_udf(), ReversedUDAF::Reversed(_)))
}

/// True for a filter or a sort directly above `random() AS r`. The filter would move below the projection, and draw
/// random numbers of its own. So would the sort's dynamic filter.
fn tests_random_column(plan: &Plan) -> bool {
    let draws = |projection: &ProjectionExec| projection.expr().iter().any(|column| is_volatile(&column.expr));
    (plan.is::<FilterExec>() || plan.is::<SortExec>())
        && plan.children()[0].downcast_ref::<ProjectionExec>().is_some_and(draws)
}

/// True if what a node claims about its output may be false in a way that affects `consumer`.
fn misleads(plan: &Plan, consumer: Consumer) -> bool {
    if let Some(kind) = join_type(plan) {
        // An outer join pads rows with nulls, so a constant column is no longer constant. And if both sides are sorted,
        // DataFusion wrongly claims that rows which tie in one side's order are sorted by the other side's.
        let adds_nulls = matches!(kind, JoinType::Left | JoinType::Right | JoinType::Full);
        return adds_nulls || plan.children().into_iter().all(may_be_ordered);
    }
    if plan.is::<GlobalLimitExec>() {
        // A sort would move below the offset (datafusion#24958).
        return true;
    }
    if plan.is::<UnionExec>() {
        // In `SELECT 1 AS k … UNION ALL SELECT 2 …`, `k` is constant within each input, so the sort of each input
        // leaves `k` out of its keys. But those sorts share one dynamic filter, which drops the rows that cannot be
        // within the limit. That filter would then ignore `k` too (datafusion#26455).
        let constants = plan.equivalence_properties().constants();
        let varies = constants.iter().any(|it| it.across_partitions == AcrossPartitions::Heterogeneous);
        return varies && consumer == Consumer::Sorting;
    }
    if plan.is::<SortExec>() {
        // For some functions `f`, DataFusion wrongly assumes that rows sorted by `x` are also sorted by `f(x)`. It
        // would then skip a later sort by `f(x)` (datafusion#24206, datafusion#25409). A subquery's sort without a
        // limit is hidden from every consumer. Its order is of no use here, and once it is below a fence, DataFusion
        // removes it.
        return plan.fetch().is_none() || consumer == Consumer::Sorting;
    }
    if plan.is::<UnnestExec>() {
        // An unnest confuses the columns of two tables that have the same name.
        return repeats_a_name(plan);
    }
    // Like an outer join, grouping sets put nulls into columns that seem constant.
    grouping_sets(plan).is_some() || windows(plan).iter().any(claims_to_rise_or_fall)
}

fn repeats_a_name(plan: &Plan) -> bool {
    let schema = plan.schema();
    let names: HashSet<&String> = schema.fields().iter().map(|field| field.name()).collect();
    names.len() < schema.fields().len()
}

/// True for a running `min`, `max` or `count`. DataFusion assumes that the result is sorted, even if it begins with
/// nulls or the frame slides.
fn claims_to_rise_or_fall(window: &Arc<dyn WindowExpr>) -> bool {
    let frame = window.get_window_frame();
    let is_whole = frame.start_bound.is_unbounded() && frame.end_bound.is_unbounded();
    !is_whole && aggregate_in(window).is_some_and(|it| it.set_monotonicity() != SetMonotonicity::NotMonotonic)
}

/// True if a plan has an order or will get one. Windows count, because the sorts that they need are not in the plan
/// yet.
fn may_be_ordered(plan: &Plan) -> bool {
    plan.has_node(|node| Ok(node.output_ordering().is_some() || !windows(node).is_empty())).unwrap_or(true)
}

fn grouping_sets(plan: &Plan) -> Option<&AggregateExec> {
    let aggregate = plan.downcast_ref::<AggregateExec>()?;
    (*aggregate.mode() == AggregateMode::Partial && aggregate.group_expr().has_grouping_set()).then_some(aggregate)
}

fn join_type(plan: &Plan) -> Option<&JoinType> {
    let hashed = plan.downcast_ref::<HashJoinExec>().map(HashJoinExec::join_type);
    hashed.or_else(|| plan.downcast_ref::<NestedLoopJoinExec>().map(NestedLoopJoinExec::join_type))
}

fn windows(plan: &Plan) -> &[Arc<dyn WindowExpr>] {
    let bounded = plan.downcast_ref::<BoundedWindowAggExec>().map(BoundedWindowAggExec::window_expr);
    bounded.or_else(|| plan.downcast_ref::<WindowAggExec>().map(WindowAggExec::window_expr)).unwrap_or_default()
}

fn aggregate_in(window: &Arc<dyn WindowExpr>) -> Option<&AggregateFunctionExpr> {
    let plain = window.as_any().downcast_ref().map(PlainAggregateWindowExpr::get_aggregate_expr);
    plain.or_else(|| window.as_any().downcast_ref().map(SlidingAggregateWindowExpr::get_aggregate_expr))
}
