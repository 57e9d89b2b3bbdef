//! Gives plans access to hot rows.
//!
//! A plan reads through a [`HotSnapshot`], which hides where the rows are. Either the listener is in this process, or
//! the query runs in a separate worker process and fetches the rows from the server that started the worker.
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
    /// Takes a snapshot, so that all scans of one query see the same rows.
    fn take(&self) -> BoxFuture<'_, Result<Arc<dyn HotSnapshot>, ArrowError>>;
    /// Returns the rows of the `senders` table, one for each client that sends datagrams to the listener.
    fn senders(&self) -> BoxFuture<'_, Result<RecordBatch, ArrowError>>;
}

/// A snapshot of the hot rows, to be read piece by piece.
pub(crate) trait HotSnapshot: Send + Sync {
    /// The listener that these rows belong to.
    fn listener(&self) -> &str;
    /// The number of the oldest segment in the snapshot. The snapshot has all of the listener's rows from this segment
    /// on, so a query must skip any stored objects of these segments, or it would read their rows twice.
    fn first_segment(&self) -> u64;
    /// Describes the input that the listener had yet to read just before the snapshot was taken, such as the rest of a
    /// log file. If there is any, the query's result is partial.
    fn backlog(&self) -> Option<&str>;
    /// The number of batches that a table has in memory.
    fn batches(&self, table: Table) -> usize;
    /// The number of cold segments. A cold segment's rows are no longer in memory, and must be decoded from the
    /// journal.
    fn cold(&self) -> usize;
    /// Returns the next in-memory rows that match `request`.
    fn rows(&self, request: Request) -> BoxFuture<'_, Result<HotReply, ArrowError>>;
    /// Decodes all rows of the cold segment with index `cold`. The batches may be in the compact form.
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
            // Decoding blocks, so keep the work off the threads that serve requests.
            let decoded = tokio::task::spawn_blocking(move || decode_cold(&*segment, &decoder));
            decoded.await.map_err(|error| ArrowError::ExternalError(Box::new(error)))?
        }
        .boxed()
    }
}

pub(crate) fn missing(what: &str) -> ArrowError {
    ArrowError::InvalidArgumentError(format!("no such {what} among the hot rows"))
}
