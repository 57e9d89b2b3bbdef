//! Implements the query engine's `Cluster` trait, through which a worker shares a query with the workers of other
//! servers. A worker can have either of two roles.
//!
//! The worker that receives a query is the coordinator of each attempt. At the first large scan it borrows workers from
//! other servers, and it returns them when the attempt ends. All workers in the attempt know that loan by the same
//! random ID. A *lent* worker runs the pieces of the plan that the coordinator sends, until the loan ends.
use crate::link::{Peer, Request};
use crate::nodes::Plan;
use crate::plan::{Planner, Thresholds, has_large_scan};
use crate::worker::{Member, Process};
use datafusion::error::Result;
use futures::future::BoxFuture;
use metlog_engine::Scanned;
use metlog_engine::distribution::{Attempt, Cluster, Coordinator};
use parking_lot::Mutex;
use serde_json::Value;
use std::io;
use std::os::unix::net::UnixStream;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// Sets a worker up for distributed queries. This is a [`metlog_engine::distribution::JoinCluster`].
///
/// # Errors
/// If the settings are not a [`crate::Relay`]'s, or the system lacks the resources for a thread.
pub fn join(settings: Value, socket: UnixStream) -> io::Result<Arc<dyn Cluster>> {
    Ok(Arc::new(Joined { thresholds: serde_json::from_value(settings)?, process: Process::start(socket)? }))
}

/// A worker that is set up for distributed queries.
struct Joined {
    process: Arc<Process>,
    thresholds: Thresholds,
}

impl Cluster for Joined {
    fn coordinate(&self, attempt: Attempt) -> Arc<dyn Coordinator> {
        Arc::new(Coordination {
            process: Arc::clone(&self.process),
            thresholds: self.thresholds,
            attempt: Arc::new(attempt),
            member: OnceLock::new(),
            notes: Mutex::default(),
        })
    }

    fn assist(&self, loan: String, attempt: Attempt) -> BoxFuture<'static, ()> {
        let member = Member::new(Arc::clone(&self.process), loan.clone(), Arc::new(attempt));
        let ended = self.process.link.request(Request::Join { loan }, &[]);
        Box::pin(async move {
            // An error means that the socket to this worker's server has closed, which also ends the loan.
            let _ = ended.await;
            member.leave();
        })
    }
}

/// The coordinator's state for one attempt. Dropping it ends the loan.
struct Coordination {
    process: Arc<Process>,
    thresholds: Thresholds,
    attempt: Arc<Attempt>,
    /// This worker's tasks and calls in the loan. Created on first use, because small queries never need other servers.
    member: OnceLock<Arc<Member>>,
    /// The lines that EXPLAIN shows, collected from all plans of the attempt so far.
    notes: Mutex<Vec<String>>,
}

impl Coordination {
    fn member(&self) -> &Arc<Member> {
        self.member.get_or_init(|| {
            let loan = format!("{:032x}", rand::random::<u128>());
            Member::new(Arc::clone(&self.process), loan, Arc::clone(&self.attempt))
        })
    }

    async fn ask_for_servers(&self, request: Request, body: &[u8]) -> io::Result<Vec<Peer>> {
        Ok(serde_json::from_slice(&self.process.link.request(request, body).await?)?)
    }

    async fn borrow(&self) -> io::Result<Vec<Peer>> {
        // The terms are the query's settings, which all workers must share.
        let terms = serde_json::to_vec(self.attempt.terms())?;
        let request = Request::Borrow { loan: self.member().loan.clone(), wait: self.attempt.peer_wait_max() };
        self.ask_for_servers(request, &terms).await
    }

    /// Returns the plan with its large scans distributed over the borrowed workers.
    ///
    /// The plan stays on this server if the store could not be listed and the query uses an earlier listing. Erasing
    /// rows rewrites the stored files, so that listing may name old versions of them. Another server could still have
    /// such a version in its cache, and would return the erased rows.
    async fn spread_plan(&self, plan: Plan) -> Result<Plan> {
        if !has_large_scan(&plan, self.thresholds) || !self.attempt.has_current_listings() {
            return Ok(plan);
        }
        let member = self.member();
        let servers = member.servers.get_or_try_init(|| self.borrow()).await?;
        Ok(Planner::new(member, servers, self.thresholds).spread(&plan))
    }

    async fn explain_plan(&self, plan: Plan) -> Result<String> {
        if !self.attempt.has_current_listings() {
            return Ok("on this server: the warehouse cannot be listed".to_owned());
        }
        let servers = self.ask_for_servers(Request::Peers, &[]).await?;
        let mut planner = Planner::new(self.member(), &servers, self.thresholds);
        planner.spread(&plan);
        let mut notes = self.notes.lock();
        notes.append(&mut planner.notes);
        if notes.is_empty() {
            return Ok("on this server: the query scans no stored objects".to_owned());
        }
        Ok(notes.join("\n"))
    }
}

impl Coordinator for Coordination {
    fn spread(&self, plan: Plan) -> BoxFuture<'_, Result<Plan>> {
        Box::pin(self.spread_plan(plan))
    }

    fn explain(&self, plan: Plan) -> BoxFuture<'_, Result<String>> {
        Box::pin(self.explain_plan(plan))
    }

    fn has_lenders(&self) -> bool {
        self.member.get().and_then(|member| member.servers.get()).is_some_and(|servers| servers.len() > 1)
    }

    fn has_failed(&self) -> bool {
        self.member.get().is_some_and(|member| member.failure().is_some())
    }

    fn fail_if_lagging(&self, peer_wait_max: Duration) {
        if let Some(member) = self.member.get() {
            member.fail_if_lagging(peer_wait_max);
        }
    }

    fn scanned(&self) -> Scanned {
        self.member.get().map(|member| member.scanned_everywhere()).unwrap_or_default()
    }
}

impl Drop for Coordination {
    fn drop(&mut self) {
        if let Some(member) = self.member.get() {
            member.leave();
        }
    }
}
