//! Decides when a distributed query starts over on its *coordinator* alone, the server that received the query. This
//! second run is the query's *fallback*.
//!
//! For example, two servers share a search. The coordinator has produced 1 MB of rows, which are still held back, when
//! the other server is killed. The rows are discarded, and the search runs as on a single server. The client thus gets
//! a single server's result, whether that is complete, partial or an error.
//!
//! A query keeps its fallback until a row has been sent to the client. From then on, a failure ends the query, and a
//! server that only lags is waited for. A server *lags* if the coordinator has finished its own share of the work, and
//! would by now have finished that server's share too.
use super::result::{CurrentPlan, ResultRows};
use crate::error::{Error, ErrorKind};
use futures::future::BoxFuture;
use std::convert::Infallible;
use std::time::Duration;

/// How often a query that waits for rows checks whether another server lags.
const LAG_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// A second run of a query, without other servers.
pub(super) struct Fallback {
    /// Starts the second run when awaited.
    pub(super) rows: BoxFuture<'static, Result<ResultRows, Error>>,
    /// The plan of the first run.
    pub(super) plan: CurrentPlan,
    /// How much time the query may lose by waiting for a server that lags.
    pub(super) patience: Duration,
}

impl Fallback {
    /// Makes the first run fail if another server lags while the returned future is awaited.
    pub(super) fn watch_for_lag(&self) -> impl Future<Output = Infallible> + use<> {
        let plan = self.plan.clone();
        let patience = self.patience;
        async move {
            loop {
                tokio::time::sleep(LAG_CHECK_INTERVAL).await;
                if let Some(coordinator) = plan.coordinator() {
                    coordinator.fail_if_lagging(patience);
                }
            }
        }
    }

    /// Returns true if a single server might not have met `error`, which has just ended the first run.
    pub(super) fn may_avoid(&self, error: &Error) -> bool {
        let Some(coordinator) = self.plan.coordinator() else { return false };
        if error.kind != ErrorKind::Timeout {
            return coordinator.has_lenders();
        }
        // After a timeout, a second run helps only if another server was to blame, so check for any lag at all. A
        // coordinator that could not even finish its own share in time would not finish the whole query.
        coordinator.fail_if_lagging(Duration::ZERO);
        coordinator.has_failed()
    }
}
