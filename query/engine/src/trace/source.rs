//! The interface through which trace search reads spans.
use super::KnownCalls;
use crate::error::Error;
use crate::memory::results::ResultMemory;
use crate::output::Batches;
use crate::permissions::Permissions;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};

/// Runs the queries that read spans. This is a [`crate::Pool`], or in tests an [`crate::Engine`].
pub trait SpanSource: Send + Sync {
    /// Runs a query with these permissions.
    fn rows(&self, sql: String, permissions: Permissions) -> BoxFuture<'_, Result<Batches, Error>>;

    /// Runs a scan with these permissions. By default the scan is run as SQL, but an implementation may skip the query
    /// planner to save time.
    fn scan(&self, scan: SpanScan, permissions: Permissions) -> BoxFuture<'_, Result<Batches, Error>> {
        self.rows(scan.sql(), permissions)
    }

    /// Returns a reservation of the server's memory, to which a result is charged while a response is built from it. By
    /// default there is no limit.
    fn memory(&self) -> ResultMemory {
        ResultMemory::default()
    }

    /// Returns the cache for counts of calls between services. By default there is no cache, and calls are counted each
    /// time.
    fn known_calls(&self) -> Option<&KnownCalls> {
        None
    }
}

/// A simple read of `spans`: the `union all` of the spans that meet each condition, unordered and up to a limit.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SpanScan {
    /// The columns to return, or `None` for all.
    pub columns: Option<Vec<String>>,
    /// SQL conditions that trace search has written. A condition has no subquery, and nothing that can fail.
    pub conditions: Vec<String>,
    /// The most spans to return.
    pub limit: usize,
}

impl SpanScan {
    /// Returns a SQL query with the same result as the scan.
    pub(crate) fn sql(&self) -> String {
        let columns = self.columns.as_ref().map_or_else(|| "*".to_owned(), |names| names.join(", "));
        let parts = self.conditions.iter().map(|condition| format!("select {columns} from spans where {condition}"));
        format!("{} limit {}", Vec::from_iter(parts).join(" union all "), self.limit)
    }
}
