//! Runs parts of another server's distributed query.
//!
//! The server that coordinates a query borrows workers from other servers.
use super::run::Run;
use super::{Engine, Statement};
use crate::error::{Error, ErrorKind};
use crate::permissions::Permissions;
use crate::plan::distribution::{Attempt, Cluster, Terms};
use crate::scan::store::Gaps;
use std::sync::Arc;
use tokio::time::Instant;

impl Engine {
    /// Lets queries run on the several servers of `cluster`, if there is one.
    pub fn with_cluster(mut self, cluster: Option<Arc<dyn Cluster>>) -> Engine {
        self.cluster = cluster;
        self
    }

    /// Works on another server's query until that server ends the loan of this engine. `terms` has the query's SQL, and
    /// the settings on which all servers must agree.
    ///
    /// # Errors
    /// If the engine has no cluster.
    pub async fn assist(&self, loan: String, terms: Terms) -> Result<(), Error> {
        let alone = || Error::new(ErrorKind::Request, "this server takes no part in distributed queries");
        self.cluster.as_ref().ok_or_else(alone)?.assist(loan, self.lent_attempt(terms)?).await;
        Ok(())
    }

    /// Returns the [`Attempt`], which is the state that this process needs to run parts of the borrower's plan.
    ///
    /// No access check is needed, because only queries that may read everything are distributed. No deadline is needed
    /// either, because the borrower enforces the time limit.
    fn lent_attempt(&self, terms: Terms) -> Result<Attempt, Error> {
        let engine = Engine { prefers_spilling: terms.prefers_spilling, ..self.clone() };
        // Be strict: fail on unreadable data instead of skipping it. The borrower may be able to read what this server
        // cannot.
        let gaps = Gaps::new(true);
        let run = Run::new(engine, Statement::Sql(terms.sql), Permissions::everything(), gaps, Instant::now());
        run.into_lent_attempt(terms.batch_rows)
    }
}
