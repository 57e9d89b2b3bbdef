//! The interface between the engine and the crate that runs one query on several servers.
//!
//! The engine plans every query as if it ran in one worker. Each attempt lets a [`Coordinator`] replace parts of the
//! physical plan with nodes that run elsewhere.
//!
//! For that, the other servers each lend the query one of their workers. Each such loan has an ID. A lent worker gets
//! its own [`Attempt`], in which it runs the parts that it is sent.
mod attempt;
mod expressions;
mod local;

pub use crate::functions::short_circuit::sealed::{SealedOutline, SealedParts};
pub use crate::scan::objects::share::{ScanOutline, ScanParts, StoredScan};
pub use attempt::{Attempt, Terms};
pub use expressions::{OwnExpression, is_same_function, sound_groups, unlisted_functions, without_sound_groups};
pub(crate) use local::LocalPasses;

use crate::plan::statistics::Scanned;
use datafusion::error::Result;
use datafusion::execution::session_state::SessionState;
use datafusion::physical_plan::ExecutionPlan;
use futures::future::BoxFuture;
use metlog_model::fleet::ServersStatus;
use serde_json::Value;
use std::io;
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Weak};
use std::time::Duration;

type Plan = Arc<dyn ExecutionPlan>;

/// A server's connections to its workers, over which the workers reach other servers.
pub trait WorkerLinks: Send + Sync {
    /// Returns the settings that each new worker passes to its [`JoinCluster`].
    fn settings(&self) -> Value;
    /// Serves a new worker's link until the worker closes it.
    fn attach(&self, link: tokio::net::UnixStream);
    /// Asks every server for its state and counters.
    fn status(&self) -> BoxFuture<'_, ServersStatus>;
}

/// Sets a worker up for distributed queries, given the settings and the worker's end of the link. Called inside the
/// async runtime.
pub type JoinCluster = fn(Value, UnixStream) -> io::Result<Arc<dyn Cluster>>;

/// The other servers, as a worker sees them.
pub trait Cluster: Send + Sync {
    /// Returns a coordinator for one attempt at this worker's own query. No server is contacted yet.
    fn coordinate(&self, attempt: Attempt) -> Arc<dyn Coordinator>;
    /// Runs parts of another server's query until the loan with this ID ends.
    fn assist(&self, loan: String, attempt: Attempt) -> BoxFuture<'static, ()>;
}

/// Spreads one attempt at a query over the cluster. All remote work ends once the coordinator is dropped.
pub trait Coordinator: Send + Sync {
    /// Returns a plan with the same rows and properties as `plan`, but whose large scans run on several servers.
    fn spread(&self, plan: Plan) -> BoxFuture<'_, Result<Plan>>;
    /// Describes where `plan` would run, and why, in lines of text. The coordinator keeps the lines, and repeats them
    /// before those of the next plan that it explains.
    fn explain(&self, plan: Plan) -> BoxFuture<'_, Result<String>>;
    /// True if another server has lent a worker to the attempt.
    fn has_lenders(&self) -> bool;
    /// True if the attempt has failed on another server, or on the way to one.
    fn has_failed(&self) -> bool;
    /// Fails the attempt if another server lags so far behind that this server would do better alone.
    ///
    /// Each server computes a share of a stage of the plan. Say this server has finished its share, and still waits for
    /// another's. From its own speed, this server estimates how long it would have needed for all shares. The other
    /// server lags once the stage has taken `peer_wait_max` longer than that estimate.
    ///
    /// The estimate is too low if this server's share was small or cached. So the other server does not count as
    /// lagging if it has read at least as many bytes as this one has fetched from the store. With a
    /// `peer_wait_max` of zero, that exception does not apply.
    fn fail_if_lagging(&self, peer_wait_max: Duration);
    /// Returns what the distributed parts of the plans have read so far, on all servers.
    fn scanned(&self) -> Scanned;
}

/// The coordinator of an attempt, among the extensions of the attempt's session. The reference is weak because the
/// coordinator holds plans, and some of those hold the session.
pub(crate) struct Distribution(pub(crate) Weak<dyn Coordinator>);

/// Returns the coordinator of a session's attempt, or `None` if the attempt must run on this server.
pub(crate) fn coordinator(state: &SessionState) -> Option<Arc<dyn Coordinator>> {
    state.config().get_extension::<Distribution>()?.0.upgrade()
}

/// Spreads a plan, if its session has a coordinator.
pub(crate) async fn spread(plan: Plan, state: &SessionState) -> Result<Plan> {
    match coordinator(state) {
        Some(coordinator) => coordinator.spread(plan).await,
        None => Ok(plan),
    }
}
