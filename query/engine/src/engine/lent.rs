//! Running parts of another server's query.
use super::run::Run;
use super::{Engine, Statement};
use crate::error::{Error, ErrorKind};
use crate::permissions::Permissions;
use crate::plan::distribution::{Attempt, Cluster, Terms};
use crate::scan::store::Gaps;
use std::sync::Arc;
use tokio::time::Instant;

impl Engine {
    /// Lets queries run on several servers.
    pub fn with_cluster(mut self, cluster: Option<Arc<dyn Cluster>>) -> Engine {
        self.cluster = cluster;
        self
    }

    /// Works for another server until its loan of this engine ends.
    ///
    /// # Errors
    /// If the engine has no cluster.
    pub async fn assist(&self, loan: String, terms: Terms) -> Result<(), Error> {
        let alone = || Error::new(ErrorKind::Request, "this server takes no part in distributed queries");
        self.cluster.as_ref().ok_or_else(alone)?.assist(loan, self.lent_attempt(terms)?).await;
        Ok(())
    }

    /// Only queries that may read everything are distributed, and the borrower watches their time.
    fn lent_attempt(&self, terms: Terms) -> Result<Attempt, Error> {
        let engine = Engine { prefers_spilling: terms.prefers_spilling, ..self.clone() };
        let gaps = Gaps::new(terms.is_strict);
        let run = Run::new(engine, Statement::Sql(terms.sql), Permissions::everything(), gaps, Instant::now());
        run.into_lent_attempt(terms.batch_rows)
    }
}
