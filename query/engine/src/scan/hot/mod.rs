//! Rows that are not stored yet: the view that a plan reads them through ([`HotSnapshot`]),
//! which is the same whether they are in this process or fetched from the server.
pub(crate) mod external;
pub(crate) mod keys;
pub(crate) mod plan;
mod request;

pub(crate) use metlog_read::hot::{Hot, chunk, decode_cold};
pub(crate) use request::{HotReply, Place, Request};

use arrow::array::RecordBatch;
use arrow::error::ArrowError;
use futures::FutureExt;
use futures::future::BoxFuture;
use metlog_model::hot::{Decoder, HotRows};
use metlog_model::table::{Table, TableMap};
use std::sync::Arc;

/// Rows of all tables.
pub(crate) type TableRows = TableMap<Vec<RecordBatch>>;

/// Where an engine gets hot rows from.
pub(crate) trait Source: Send + Sync {
    /// Takes a snapshot of the hot rows.
    fn take(&self) -> BoxFuture<'_, Result<Arc<dyn HotSnapshot>, ArrowError>>;
    /// One row per sender.
    fn senders(&self) -> BoxFuture<'_, Result<RecordBatch, ArrowError>>;
}

/// A snapshot of the hot rows, to be read piece by piece.
pub(crate) trait HotSnapshot: Send + Sync {
    /// The listener that these rows belong to.
    fn listener(&self) -> &str;
    /// The segment from which on the snapshot has all of the listener's rows. A query must skip the listener's objects
    /// from that segment on, or it would read their rows twice.
    fn first_segment(&self) -> u64;
    /// What [`Hot::backlog`] said before the rows were taken.
    fn backlog(&self) -> Option<&str>;
    /// The number of a table's batches.
    fn batches(&self, table: Table) -> usize;
    /// How many segments are cold: their rows are no longer in memory, and must be decoded from the journal.
    fn cold(&self) -> usize;
    /// The next rows in memory that a request asks for.
    fn rows(&self, request: Request) -> BoxFuture<'_, Result<HotReply, ArrowError>>;
    /// All rows of a cold segment, in batches that may be compact.
    fn decode(&self, cold: usize) -> BoxFuture<'_, Result<TableRows, ArrowError>>;
}

/// Hot rows in this process.
pub(crate) struct LocalSource {
    pub(crate) hot: Arc<dyn Hot>,
    pub(crate) decoder: Decoder,
}

impl Source for LocalSource {
    fn take(&self) -> BoxFuture<'_, Result<Arc<dyn HotSnapshot>, ArrowError>> {
        async move {
            let backlog = self.hot.backlog();
            let snapshot = LocalSnapshot { rows: self.hot.rows().await?, backlog, decoder: Arc::clone(&self.decoder) };
            Ok(Arc::new(snapshot) as Arc<dyn HotSnapshot>)
        }
        .boxed()
    }

    fn senders(&self) -> BoxFuture<'_, Result<RecordBatch, ArrowError>> {
        futures::future::ready(self.hot.senders()).boxed()
    }
}

struct LocalSnapshot {
    rows: HotRows,
    backlog: Option<String>,
    decoder: Decoder,
}

impl HotSnapshot for LocalSnapshot {
    fn listener(&self) -> &str {
        &self.rows.listener
    }

    fn first_segment(&self) -> u64 {
        self.rows.first_segment
    }

    fn backlog(&self) -> Option<&str> {
        self.backlog.as_deref()
    }

    fn batches(&self, table: Table) -> usize {
        self.rows.batches[table].len()
    }

    fn cold(&self) -> usize {
        self.rows.cold.len()
    }

    fn rows(&self, request: Request) -> BoxFuture<'_, Result<HotReply, ArrowError>> {
        futures::future::ready(request.answer(&self.rows)).boxed()
    }

    fn decode(&self, cold: usize) -> BoxFuture<'_, Result<TableRows, ArrowError>> {
        let segment = self.rows.cold.get(cold).cloned();
        let decoder = Arc::clone(&self.decoder);
        async move {
            let segment = segment.ok_or_else(|| missing("segment"))?;
            // Keep this off the threads that serve requests.
            let decoded = tokio::task::spawn_blocking(move || decode_cold(&*segment, &decoder));
            decoded.await.map_err(|error| ArrowError::ExternalError(Box::new(error)))?
        }
        .boxed()
    }
}

pub(crate) fn missing(what: &str) -> ArrowError {
    ArrowError::InvalidArgumentError(format!("no such {what} among the hot rows"))
}
