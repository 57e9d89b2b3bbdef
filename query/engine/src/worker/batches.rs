//! Decodes a worker process's query result into Arrow batches in the server process. This is for interfaces that build
//! their own responses, such as the web UI and the APIs for traces (Jaeger) and metrics (Graphite).
//!
//! **Invariant.** A result that is buffered in full is bounded by the pool's row limit and by [`BYTES_MAX`]. Callers
//! that need more must request less at a time.
use super::{Pool, Query, Reply};
use crate::engine::Config;
use crate::error::{Error, ErrorKind};
use crate::memory::results::ResultMemory;
use crate::output::{Batches, MaybePartial};
use crate::permissions::Permissions;
use crate::plan::statistics::Scanned;
use crate::trace::{KnownCalls, SpanScan, SpanSource};
use arrow::array::RecordBatch;
use arrow::buffer::Buffer;
use arrow::datatypes::SchemaRef;
use arrow::error::ArrowError;
use arrow::ipc::reader::StreamDecoder;
use futures::FutureExt;
use futures::future::BoxFuture;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::sync::watch;

/// Maximum result size in Arrow's stream format.
pub(super) const BYTES_MAX: usize = 64 << 20;

/// The most rows in a buffered result if the pool has no row limit. [`BYTES_MAX`] alone is not enough, because callers
/// convert each row into a value that takes more memory than it does in Arrow.
const ROWS_MAX: usize = 1_000_000;

/// A result that is read batch by batch. Dropping the result cancels the query.
pub struct Streamed {
    reply: Reply,
    decoder: StreamDecoder,
    buffer: Buffer,
    /// The result's columns, which are known before the first row.
    pub schema: SchemaRef,
    /// Why the result is partial, or `None` if everything could be read.
    pub partial: Option<String>,
    /// A batch that was decoded together with the schema, and that `next` has yet to return.
    first: Option<RecordBatch>,
    /// The bytes received from the worker so far.
    bytes: usize,
    /// The most rows that `collect` accepts.
    rows_max: usize,
}

impl Streamed {
    /// Reads as far as the schema, which precedes all rows.
    async fn new(reply: Reply, config: &Config) -> Result<Streamed, Error> {
        let partial = reply.begin.partial.clone();
        let schema = SchemaRef::new(arrow::datatypes::Schema::empty());
        let decoder = StreamDecoder::new();
        let buffer = Buffer::default();
        // A configured row limit is enforced by the worker.
        let rows_max = if config.rows_max == usize::MAX { ROWS_MAX } else { usize::MAX };
        let mut streamed = Streamed { reply, decoder, buffer, schema, partial, first: None, bytes: 0, rows_max };
        streamed.first = streamed.read_until(|decoder| decoder.schema().is_some()).await?;
        let schema = streamed.decoder.schema();
        streamed.schema = schema.ok_or_else(|| Error::new(ErrorKind::Internal, "the result has no columns"))?;
        Ok(streamed)
    }

    /// Returns the next batch, or `None` at the end of the result.
    ///
    /// # Errors
    /// The reason why the result was cut off.
    pub async fn next(&mut self) -> Result<Option<RecordBatch>, Error> {
        match self.first.take() {
            Some(first) => Ok(Some(first)),
            None => self.read_until(|_| false).await,
        }
    }

    /// Reads all remaining rows into memory.
    ///
    /// # Errors
    /// The reason why the result was cut off, or [`ErrorKind::Limit`] if the result exceeds [`BYTES_MAX`] or has too
    /// many rows.
    pub async fn collect(mut self) -> Result<Batches, Error> {
        let mut batches = Vec::new();
        let mut rows = 0;
        while let Some(batch) = self.next().await? {
            rows += batch.num_rows();
            batches.push(batch);
            if self.bytes > BYTES_MAX || rows > self.rows_max {
                let size =
                    if rows > self.rows_max { format!("{ROWS_MAX} rows") } else { format!("{} MiB", BYTES_MAX >> 20) };
                let message = format!("the result exceeds {size}; fetch it in smaller parts, or export it with SQL");
                return Err(Error::new(ErrorKind::Limit, message));
            }
        }
        Ok(Batches { schema: self.schema, batches, partial: self.partial })
    }

    /// Returns the next batch. Returns `None` at the end of the result, or if `is_enough` becomes true before a batch
    /// is complete.
    async fn read_until(&mut self, is_enough: impl Fn(&StreamDecoder) -> bool) -> Result<Option<RecordBatch>, Error> {
        loop {
            if let Some(batch) = self.decoder.decode(&mut self.buffer).map_err(|error| unreadable(&error))? {
                return Ok(Some(batch));
            }
            if is_enough(&self.decoder) {
                return Ok(None);
            }
            match self.reply.chunks.recv().await {
                Some(chunk) => {
                    self.bytes += chunk.len();
                    self.buffer = Buffer::from_vec(chunk);
                }
                None if self.reply.is_complete.load(Ordering::Acquire) => {
                    self.decoder.finish().map_err(|error| unreadable(&error))?;
                    return Ok(None);
                }
                None => return Err(self.reply.failure()),
            }
        }
    }
}

impl Pool {
    /// Runs a [`Query::batches`] query and waits for the whole result. Dropping this future cancels the query.
    ///
    /// # Errors
    /// Any error of the query, or [`ErrorKind::Limit`] if the result exceeds [`BYTES_MAX`].
    pub async fn query(self: &Arc<Pool>, query: Query) -> Result<MaybePartial<Batches>, Error> {
        let batches = Streamed::new(self.submit(query).await?, &self.config.query).await?.collect().await?;
        let partial = batches.partial.clone();
        Ok(MaybePartial::new(batches, partial))
    }

    /// Runs a [`Query::streamed`] query. Scan statistics are reported to `progress`, even before there are rows.
    /// Dropping this future or the result cancels the query.
    ///
    /// # Errors
    /// Any error of the query that occurs before the result begins.
    pub async fn query_stream(
        self: &Arc<Pool>,
        query: Query,
        progress: watch::Sender<Scanned>,
    ) -> Result<MaybePartial<Streamed>, Error> {
        let streamed = Streamed::new(self.submit_watched(query, progress).await?, &self.config.query).await?;
        let partial = streamed.partial.clone();
        Ok(MaybePartial::new(streamed, partial))
    }
}

fn unreadable(error: &ArrowError) -> Error {
    Error::new(ErrorKind::Internal, format!("a worker's result: {error}"))
}

impl SpanSource for Arc<Pool> {
    fn rows(&self, sql: String, permissions: Permissions) -> BoxFuture<'_, Result<Batches, Error>> {
        // `report` says why a result is partial. Ignoring that here is safe: `Batches::partial` has the same reason,
        // and the caller, `Traces`, checks that field.
        async move { Ok(self.query(Query::batches(sql, &permissions)).await?.report(|_| ())) }.boxed()
    }

    fn memory(&self) -> ResultMemory {
        self.results().result()
    }

    fn known_calls(&self) -> Option<&KnownCalls> {
        (self.config.query.cache_bytes > 0).then_some(&self.known_calls)
    }

    fn scan(&self, scan: SpanScan, permissions: Permissions) -> BoxFuture<'_, Result<Batches, Error>> {
        let mut query = Query::batches(scan.sql(), &permissions);
        query.spans = Some(scan);
        async move { Ok(self.query(query).await?.report(|_| ())) }.boxed()
    }
}
