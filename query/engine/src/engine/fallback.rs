//! Decides when a query starts over although it has returned rows, which its caller still holds. This second run, on one
//! server alone, is the query's *fallback*. Any query falls back if an object is removed under it, as by a merge, and a
//! distributed query if another server fails.
//!
//! For example, two servers share a search. When the other server is killed, the coordinator has 1 MB of rows that it
//! has not yet sent to the client. The rows are discarded, and the search runs as on a single server. The client thus
//! gets a single server's result, whether that is complete, partial or an error.
//!
//! The query also starts over if another server *lags* for too long. A server lags if the coordinator has finished its
//! own share of the work, and would by now have finished that server's share too.
//!
//! The fallback is possible only until a row has been sent to the client. From then on, a failure ends the query, and a
//! server that lags is waited for.
use super::result::{CurrentPlan, ResultRows};
use crate::error::{Error, ErrorKind};
use futures::future::BoxFuture;
use std::convert::Infallible;
use std::time::Duration;
use tokio::time::Instant;

/// How often a query that waits for rows checks whether another server lags.
const LAG_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Starts a run that must end by the given time.
type Start = Box<dyn FnOnce(Instant) -> BoxFuture<'static, Result<ResultRows, Error>> + Send>;

/// A second run of a query, without other servers.
pub(super) struct Fallback {
    pub(super) start: Start,
    /// True if the first run may use other servers. The second then has a time limit of its own.
    pub(super) is_distributed: bool,
    /// The plan of the first run.
    pub(super) plan: CurrentPlan,
    /// How much time the query may lose by waiting for a server that lags.
    pub(super) peer_wait_max: Duration,
}

impl Fallback {
    /// Makes the first run fail if another server lags while the returned future is awaited.
    pub(super) fn watch_for_lag(&self) -> impl Future<Output = Infallible> + use<> {
        let plan = self.plan.clone();
        let peer_wait_max = self.peer_wait_max;
        async move {
            loop {
                tokio::time::sleep(LAG_CHECK_INTERVAL).await;
                if let Some(coordinator) = plan.coordinator() {
                    coordinator.fail_if_lagging(peer_wait_max);
                }
            }
        }
    }

    /// Returns true if the second run might avoid `error`, which has just ended the first.
    pub(super) fn may_avoid(&self, error: &Error, has_returned_batch: bool) -> bool {
        // Before its first batch, the run has restarted by itself as often as it may.
        if has_returned_batch && error.is_of_removed_object() {
            return true;
        }

        let Some(coordinator) = self.plan.coordinator() else { return false };
        if error.kind != ErrorKind::Timeout {
            // Any other server that took part in the run may have caused the error.
            return coordinator.has_lenders();
        }
        // After a timeout, a second run helps only if another server was to blame, so check for any lag at all. A
        // coordinator that could not even finish its own share in time would not finish the whole query.
        coordinator.fail_if_lagging(Duration::ZERO);
        coordinator.has_failed()
    }
}
