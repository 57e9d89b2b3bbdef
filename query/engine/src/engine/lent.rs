//! Runs parts of another server's distributed query.
//!
//! The server that coordinates a query *borrows* workers, and their engines, from other servers. One such borrowing is
//! a *loan*, and has an ID.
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

    /// Works on another server's query until that server ends the loan of this engine.
    ///
    /// # Errors
    /// If the engine has no cluster.
    pub async fn assist(&self, loan: String, terms: Terms) -> Result<(), Error> {
        let alone = || Error::new(ErrorKind::Request, "this server takes no part in distributed queries");
        self.cluster.as_ref().ok_or_else(alone)?.assist(loan, self.lent_attempt(terms)?).await;
        Ok(())
    }

    /// Prepares to run parts of the borrower's plan. The attempt needs no access check, because only queries that may
    /// read everything are distributed. It needs no deadline either, because the borrower enforces the time limit.
    fn lent_attempt(&self, terms: Terms) -> Result<Attempt, Error> {
        let engine = Engine { prefers_spilling: terms.prefers_spilling, ..self.clone() };
        // A lent worker skips nothing, because the borrower may be able to read what this server cannot.
        let gaps = Gaps::new(true);
        let run = Run::new(engine, Statement::Sql(terms.sql), Permissions::everything(), gaps, Instant::now());
        run.into_lent_attempt(terms.batch_rows)
    }
}
