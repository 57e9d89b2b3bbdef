//! Which operators may run on several servers. These are allow-lists, so an operator that is new to DataFusion or to
//! the engine stays on the coordinator.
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

/// True for an operator that treats each row by itself, and leaves it in its partition.
fn is_row_by_row(node: &Plan) -> bool {
    node.is::<FilterExec>() || node.is::<ProjectionExec>() || node.is::<UnnestExec>() || node.is::<CooperativeExec>()
}

fn aggregate_mode(node: &Plan) -> Option<AggregateMode> {
    node.downcast_ref::<AggregateExec>().map(|aggregate| *aggregate.mode())
}

/// True if each server can run an operator on its own rows. An operator with a limit must then be applied once more.
pub(super) fn works_on_shares(node: &Plan) -> bool {
    if let Some(aggregate) = node.downcast_ref::<AggregateExec>() {
        let needs_order = aggregate.aggr_expr().iter().any(|function| !function.order_bys().is_empty());
        return *aggregate.mode() == AggregateMode::Partial && !needs_order;
    }
    // An operator above may skip a sort by a column that is constant in each partition, and gathering mixes those.
    let mut constants = node.equivalence_properties().constants().into_iter();
    if constants.any(|constant| constant.across_partitions == AcrossPartitions::Heterogeneous) {
        return false;
    }
    if node.is::<SortExec>() {
        return node.fetch().is_some();
    }
    // A limit on sorted rows means their first ones, which only a merge of all servers' rows can tell.
    if node.fetch().is_some() && node.output_ordering().is_some() {
        return false;
    }
    if let Some(repartition) = node.downcast_ref::<RepartitionExec>() {
        return matches!(repartition.partitioning(), Partitioning::RoundRobinBatch(_));
    }
    is_row_by_row(node) || node.is::<UnionExec>() || node.is::<LocalLimitExec>() || node.is::<CoalescePartitionsExec>()
}

/// For an operator that works on each hash partition by itself, the repartition below each of its inputs.
pub(super) fn repartitions_below(node: &Plan) -> Option<Vec<Plan>> {
    let works_by_key = aggregate_mode(node) == Some(AggregateMode::FinalPartitioned) || node.is::<SortMergeJoinExec>();
    if !works_by_key {
        return None;
    }
    node.children().into_iter().map(|input| way_to_repartition(input)?.pop()).collect()
}

/// Such an operator, and those between it and its repartitions.
pub(super) fn above_repartitions(node: &Plan) -> Vec<Plan> {
    let mut operators = vec![Arc::clone(node)];
    for mut way in node.children().into_iter().filter_map(way_to_repartition) {
        way.pop();
        operators.extend(way);
    }
    operators
}

/// The nodes from this one down to a repartition by hash, if they all keep their partitions apart.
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

/// An input of an operator that has [`repartitions_below`], with another node in place of its repartition.
pub(super) fn replace_repartition(input: &Plan, replacement: Plan) -> Result<Plan> {
    if input.is::<RepartitionExec>() {
        return Ok(replacement);
    }
    with_inputs(input, vec![replace_repartition(input.children()[0], replacement)?])
}

/// What EXPLAIN calls an operator; `None` for those that are not worth a line.
pub(super) fn describe(node: &Plan) -> Option<&'static str> {
    match aggregate_mode(node) {
        Some(AggregateMode::Partial) => Some("a partial aggregate"),
        Some(_) => Some("a final aggregate"),
        None if node.is::<SortExec>() => Some("a sort with a limit"),
        None if node.is::<SortMergeJoinExec>() => Some("a join"),
        None => None,
    }
}
