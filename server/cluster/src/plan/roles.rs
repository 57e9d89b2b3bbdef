//! Decides which operators of a query's plan can run on several servers.
//!
//! Each server runs such an operator on its own share of the rows, and the results are then gathered on the
//! coordinator. An operator that needs all rows with the same key can run after a shuffle.
//!
//! The functions here accept only operators that are known to be safe. An operator that DataFusion or metlog adds later
//! therefore stays on the coordinator.
use crate::nodes::{Plan, with_inputs};
use datafusion::error::Result;
use datafusion::physical_expr::AcrossPartitions;
use datafusion::physical_plan::aggregates::{AggregateExec, AggregateMode};
use datafusion::physical_plan::coalesce_partitions::CoalescePartitionsExec;
use datafusion::physical_plan::coop::CooperativeExec;
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::joins::SortMergeJoinExec;
use datafusion::physical_plan::limit::LocalLimitExec;
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::repartition::RepartitionExec;
use datafusion::physical_plan::sorts::sort::SortExec;
use datafusion::physical_plan::union::UnionExec;
use datafusion::physical_plan::unnest::UnnestExec;
use datafusion::physical_plan::{ExecutionPlanProperties, Partitioning};
use std::sync::Arc;

/// Returns true for an operator that handles each row independently, and moves no row to another partition.
fn is_row_by_row(node: &Plan) -> bool {
    node.is::<FilterExec>() || node.is::<ProjectionExec>() || node.is::<UnnestExec>() || node.is::<CooperativeExec>()
}

fn aggregate_mode(node: &Plan) -> Option<AggregateMode> {
    node.downcast_ref::<AggregateExec>().map(|aggregate| *aggregate.mode())
}

/// Returns true if each server can run the operator on a share of the rows. An operator with a limit must then be
/// applied again to the gathered rows.
pub(super) fn works_on_shares(node: &Plan) -> bool {
    if let Some(aggregate) = node.downcast_ref::<AggregateExec>() {
        let needs_order = aggregate.aggr_expr().iter().any(|function| !function.order_bys().is_empty());
        return *aggregate.mode() == AggregateMode::Partial && !needs_order;
    }
    // An operator above may skip sorting by a column that is constant within each partition. Gathering mixes the
    // partitions, so the column would no longer be constant.
    let mut constants = node.equivalence_properties().constants().into_iter();
    if constants.any(|constant| constant.across_partitions == AcrossPartitions::Heterogeneous) {
        return false;
    }
    if node.is::<SortExec>() {
        return node.fetch().is_some();
    }
    // A limit on sorted rows selects the first rows overall, which only a merge of all servers' rows can find.
    if node.fetch().is_some() && node.output_ordering().is_some() {
        return false;
    }
    if let Some(repartition) = node.downcast_ref::<RepartitionExec>() {
        return matches!(repartition.partitioning(), Partitioning::RoundRobinBatch(_));
    }
    is_row_by_row(node) || node.is::<UnionExec>() || node.is::<LocalLimitExec>() || node.is::<CoalescePartitionsExec>()
}

/// Returns the hash repartition below each input of a final aggregate or a sort-merge join. These two operators process
/// each hash partition independently, so the partitions can be on different servers. Returns `None` for other
/// operators, and if an input cannot be shuffled.
pub(super) fn repartitions_below(node: &Plan) -> Option<Vec<Plan>> {
    let works_by_key = aggregate_mode(node) == Some(AggregateMode::FinalPartitioned) || node.is::<SortMergeJoinExec>();
    if !works_by_key {
        return None;
    }
    node.children().into_iter().map(|input| way_to_repartition(input)?.pop()).collect()
}

/// Returns `node` and the operators between `node` and the repartitions below. All of these run after a shuffle.
pub(super) fn above_repartitions(node: &Plan) -> Vec<Plan> {
    let mut operators = vec![Arc::clone(node)];
    for mut way in node.children().into_iter().filter_map(way_to_repartition) {
        way.pop();
        operators.extend(way);
    }
    operators
}

/// Returns the path from `node` down to a hash repartition. Returns `None` if a node on the path has a limit or may mix
/// partitions.
fn way_to_repartition(node: &Plan) -> Option<Vec<Plan>> {
    let mut way = vec![Arc::clone(node)];
    if let Some(repartition) = node.downcast_ref::<RepartitionExec>() {
        // A shuffle interleaves the rows of the servers, and so keeps no order.
        let can_shuffle =
            matches!(repartition.partitioning(), Partitioning::Hash(..)) && node.output_ordering().is_none();
        return can_shuffle.then_some(way);
    }
    let sorts_partitions = node.downcast_ref::<SortExec>().is_some_and(SortExec::preserve_partitioning);
    if node.fetch().is_some() || !(sorts_partitions || is_row_by_row(node)) {
        return None;
    }
    way.extend(way_to_repartition(node.children()[0])?);
    Some(way)
}

/// Returns `input` with `replacement` in place of the repartition that [`repartitions_below`] found there.
pub(super) fn replace_repartition(input: &Plan, replacement: Plan) -> Result<Plan> {
    if input.is::<RepartitionExec>() {
        return Ok(replacement);
    }
    with_inputs(input, vec![replace_repartition(input.children()[0], replacement)?])
}

/// Returns EXPLAIN's name for an operator, or `None` if the operator is not worth a line.
pub(super) fn describe(node: &Plan) -> Option<&'static str> {
    match aggregate_mode(node) {
        Some(AggregateMode::Partial) => Some("a partial aggregate"),
        Some(_) => Some("a final aggregate"),
        None if node.is::<SortExec>() => Some("a sort with a limit"),
        None if node.is::<SortMergeJoinExec>() => Some("a join"),
        None => None,
    }
}
