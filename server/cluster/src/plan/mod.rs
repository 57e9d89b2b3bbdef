//! Decides which parts of a physical plan run on several servers, and cuts the plan into stages there.
//!
//! A distributed part begins at a large scan. The part grows upwards through every operator that gives correct rows
//! when each server sees only a share of the input. The rows of all servers are then [gathered](gather), and the rest
//! runs as planned:
//!
//! ```text
//! final count                       final count             on the coordinator
//!   partial count                     gather
//!     filter                 =>         partial count       on every server
//!       union                             filter
//!         hot rows                          union
//!         scan                                hot rows      empty, except on the coordinator
//!                                             scan          of the server's own share
//! ```
//!
//! A large final aggregate or sort-merge join is distributed too. Its inputs are then *shuffled*: redistributed between
//! the servers by a hash of the key.
//!
//! Only the coordinator has the hot rows.
mod gather;
mod roles;
mod shares;

pub use shares::Thresholds;

use crate::link::Peer;
use crate::nodes::{Plan, empty_like, with_inputs};
use crate::worker::Member;
use datafusion::error::Result;
use datafusion::physical_plan::joins::HashJoinExec;
use datafusion::physical_plan::limit::LocalLimitExec;
use datafusion::physical_plan::recursive_query::RecursiveQueryExec;
use datafusion::physical_plan::sorts::sort::SortExec;
use datafusion_distributed::DistributedLeafExec;
use metlog_engine::distribution::StoredScan;
use std::sync::Arc;

/// Returns true if the plan has a scan that is worth borrowing workers for.
pub(crate) fn has_large_scan(plan: &Plan, thresholds: Thresholds) -> bool {
    match StoredScan::from_plan(plan) {
        Some(scan) => thresholds.why_local(scan, plan.fetch()).is_none(),
        None => plan.children().into_iter().any(|input| has_large_scan(input, thresholds)),
    }
}

/// Where a node and its inputs run.
enum Placed {
    /// This plan gives the node's rows on the coordinator. It may gather rows from other servers.
    Here(Plan),
    /// The node's rows are the union of what this plan gives on each server.
    Everywhere(Plan),
}

/// Decides where each node of one plan runs.
pub(crate) struct Planner<'p> {
    /// The coordinator's state in this run of the query.
    member: &'p Arc<Member>,
    /// The coordinator's server comes first.
    servers: &'p [Peer],
    thresholds: Thresholds,
    /// What runs where, and why, for EXPLAIN.
    pub(crate) notes: Vec<String>,
}

impl<'p> Planner<'p> {
    pub(crate) fn new(member: &'p Arc<Member>, servers: &'p [Peer], thresholds: Thresholds) -> Planner<'p> {
        Planner { member, servers, thresholds, notes: Vec::new() }
    }

    /// Returns an equivalent plan that runs on the coordinator and distributes the large scans. If DataFusion or the
    /// library refuses to cut the plan into stages, returns the plan unchanged.
    pub(crate) fn spread(&mut self, plan: &Plan) -> Plan {
        match self.place(plan).and_then(|placed| self.gathered(placed, plan)) {
            Ok(spread) => spread,
            Err(error) => {
                tracing::warn!("a query runs on one server, because its plan cannot be cut into stages: {error}");
                self.notes = vec![format!("on this server: the plan cannot be cut into stages: {error}")];
                Arc::clone(plan)
            }
        }
    }

    /// Returns a plan that gives all rows on the coordinator, partitioned and sorted as the node `like` is.
    fn gathered(&self, placed: Placed, like: &Plan) -> Result<Plan> {
        match placed {
            Placed::Here(plan) => Ok(plan),
            Placed::Everywhere(task) => gather::gather(self.member, task, self.servers.len(), like),
        }
    }

    /// Returns the plan that every server runs. A plan that was placed on the coordinator is empty on the other
    /// servers.
    fn on_each_server(&self, placed: Placed) -> Result<Plan> {
        match placed {
            Placed::Everywhere(task) => Ok(task),
            Placed::Here(plan) => {
                let others = self.servers.iter().skip(1).map(|_| empty_like(&plan));
                let variants: Vec<Plan> = [Arc::clone(&plan)].into_iter().chain(others).collect();
                // `DistributedLeafExec` takes an original plan and one variant for each server, but runs only the
                // variants. Pass an empty node as the original: the library treats the original as a leaf, and would
                // panic when it asks a node with inputs for statistics.
                Ok(Arc::new(DistributedLeafExec::try_new(empty_like(&plan), variants)?))
            }
        }
    }

    fn place(&mut self, node: &Plan) -> Result<Placed> {
        if let Some(scan) = StoredScan::from_plan(node) {
            return self.place_scan(node, scan);
        }
        if node.is::<RecursiveQueryExec>() {
            self.notes.push("on this server: a recursive query, which runs its plan again and again".to_owned());
            return Ok(Placed::Here(Arc::clone(node)));
        }
        if let Some(repartitions) = roles::repartitions_below(node)
            && self.thresholds.is_worth_shuffling(node)
            && roles::above_repartitions(node).iter().all(|operator| self.member.codec.can_send(operator))
            && repartitions.iter().all(|repartition| self.member.codec.can_send(repartition))
        {
            return self.place_shuffle(node, &repartitions);
        }
        let inputs = node.children().into_iter().map(|input| self.place(input)).collect::<Result<Vec<_>>>()?;
        if has_spread_part(&inputs) && roles::works_on_shares(node) {
            if self.member.codec.can_send(node) {
                return self.place_on_shares(node, inputs);
            }
            self.notes.push(format!("on this server: {}, which cannot be encoded", node.name()));
        }
        if has_spread_part(&inputs) && node.is::<HashJoinExec>() {
            self.notes.push("on this server: a join, unless it turns out not to fit into memory".to_owned());
        }
        let inputs = inputs.into_iter().zip(node.children()).map(|(placed, input)| self.gathered(placed, input));
        Ok(Placed::Here(with_inputs(node, inputs.collect::<Result<_>>()?)?))
    }

    fn place_scan(&mut self, node: &Plan, scan: StoredScan<'_>) -> Result<Placed> {
        let what = shares::describe(scan);
        let why_local = match self.thresholds.why_local(scan, node.fetch()) {
            None if self.servers.len() < 2 => Some("no other server is available".to_owned()),
            None if !self.member.codec.can_send(node) => Some("its columns or filters cannot be encoded".to_owned()),
            other => other,
        };
        if let Some(why) = why_local {
            self.notes.push(format!("on this server: {what}, because {why}"));
            return Ok(Placed::Here(Arc::clone(node)));
        }
        let shares = self.thresholds.shares(scan, self.servers);
        let sizes = self.servers.iter().zip(&shares).map(|(server, share)| format!("{} {}", server.name, share.len()));
        let sizes = sizes.collect::<Vec<_>>().join(", ");
        self.notes.push(format!("on {} servers: {what} ({sizes})", self.servers.len()));
        let variants = shares.iter().map(|share| scan.share(share));
        self.limit_again(node, Arc::new(DistributedLeafExec::try_new(Arc::clone(node), variants)?))
    }

    fn place_on_shares(&mut self, node: &Plan, inputs: Vec<Placed>) -> Result<Placed> {
        let inputs = inputs.into_iter().map(|input| self.on_each_server(input)).collect::<Result<_>>()?;
        let task = with_inputs(node, inputs)?;
        if let Some(what) = roles::describe(node) {
            self.notes.push(format!("on {} servers: {what}", self.servers.len()));
        }
        let Some(sort) = node.downcast_ref::<SortExec>() else { return self.limit_again(node, task) };
        // Each server sends its top rows, and a second sort picks the overall top rows. A sort with a limit updates a
        // dynamic filter, by which the scans below skip rows that cannot make the top. The second sort must not share
        // that filter with the servers' scans, so it is a new node and not a copy of the original.
        let candidates = self.gathered(Placed::Everywhere(task), sort.input())?;
        let again =
            SortExec::new(sort.expr().clone(), candidates).with_preserve_partitioning(sort.preserve_partitioning());
        Ok(Placed::Here(Arc::new(again.with_fetch(sort.fetch()))))
    }

    /// Applies a node's limit again after gathering. The plan above may rely on the limit holding for each partition,
    /// and gathering puts the rows of all servers into the same partitions.
    fn limit_again(&self, node: &Plan, task: Plan) -> Result<Placed> {
        let Some(limit) = node.fetch() else { return Ok(Placed::Everywhere(task)) };
        Ok(Placed::Here(Arc::new(LocalLimitExec::new(self.gathered(Placed::Everywhere(task), node)?, limit))))
    }

    /// Places a node whose inputs are hash-partitioned by `repartitions`. If any input is distributed, the repartitions
    /// become shuffles.
    fn place_shuffle(&mut self, node: &Plan, repartitions: &[Plan]) -> Result<Placed> {
        let sources = repartitions.iter().map(|it| self.place(it.children()[0])).collect::<Result<Vec<_>>>()?;
        let is_spread = has_spread_part(&sources);
        let mut inputs = Vec::new();
        for ((input, repartition), source) in node.children().into_iter().zip(repartitions).zip(sources) {
            let replacement = match is_spread {
                true => gather::shuffle(self.member, repartition, self.on_each_server(source)?, self.servers.len())?,
                false => with_inputs(repartition, vec![self.gathered(source, repartition.children()[0])?])?,
            };
            inputs.push(roles::replace_repartition(input, replacement)?);
        }
        let node = with_inputs(node, inputs)?;
        if !is_spread {
            return Ok(Placed::Here(node));
        }
        let what = roles::describe(&node).unwrap_or_default();
        self.notes.push(format!("on {} servers, after a shuffle: {what}", self.servers.len()));
        Ok(Placed::Everywhere(node))
    }
}

fn has_spread_part(inputs: &[Placed]) -> bool {
    inputs.iter().any(|input| matches!(input, Placed::Everywhere(_)))
}
