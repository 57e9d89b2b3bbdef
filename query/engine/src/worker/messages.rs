//! The messages between the server and a worker. Both sides are the same program, so there is no versioning.
//!
//! The object store's options hold secrets. They are therefore sent in a message, and never on the worker's command
//! line, which other users can read.
use super::StoreOptions;
use super::shared_basis::SharedBasis;
use crate::engine::Config;
use crate::engine::as_of::AsOf;
use crate::error::{Error, ErrorKind};
use crate::memory::spill::Spill;
use crate::output::Format;
use crate::permissions::Permissions;
use crate::plan::distribution::Terms;
use crate::plan::reports::TimeFrame;
use crate::plan::statistics::Scanned;
use crate::scan::hot::HotReply;
use crate::service::{self, Rules};
use crate::trace::SpanScan;
use arrow::array::RecordBatch;
use arrow::error::ArrowError;
use arrow::ipc::reader::StreamReader;
use arrow::ipc::writer::StreamWriter;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::ffi::OsString;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// The first message to a worker, with everything needed to create an engine.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Setup {
    /// The limits for the worker's engine.
    #[serde(with = "Limits")]
    pub(crate) config: Config,
    /// The store's location and options. Only the function `open` that is passed to [`super::run_worker`] interprets
    /// them. May contain secrets.
    pub(crate) store: Value,
    /// True if the server is a listener. The worker can then ask for hot rows.
    pub(crate) has_hot: bool,
    /// True if the server queries other listeners.
    pub(crate) has_peers: bool,
    /// True if the server has an object cache.
    pub(crate) has_cache: bool,
    /// The directory of the stored tables, if they are on a local disk.
    pub(crate) directory: Option<OsString>,
    pub(crate) spill: Option<Spill>,
    /// The server's rules that assign rows to services.
    pub(crate) services: Rules,
    /// The cluster settings, if queries may be distributed. The worker's standard output is then the link to other
    /// servers.
    pub(crate) cluster: Option<Value>,
}

/// Serialises [`Config`], which is public and should not promise a serialised form.
#[derive(Serialize, Deserialize)]
#[serde(remote = "Config")]
struct Limits {
    memory_bytes: usize,
    cache_bytes: usize,
    rows_max: usize,
    time_max: Duration,
    store_wait: Duration,
    concurrency: usize,
    idle_after: Duration,
}

impl Setup {
    pub(crate) fn new(config: &Config, store: Value, has_hot: bool, options: &StoreOptions) -> Setup {
        Setup {
            config: Config { concurrency: 1, ..config.clone() },
            store,
            has_hot,
            has_peers: options.peers.is_some(),
            has_cache: options.cache.is_some(),
            directory: options.directory.clone().map(Into::into),
            spill: options.spill.clone(),
            services: service::rules().clone(),
            cluster: options.cluster.as_ref().map(|links| links.settings()),
        }
    }
}

/// A query for a worker, with the options for delivering the result.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Query {
    pub(crate) sql: String,
    /// The name of the result format.
    format: String,
    /// True if a partial result is not acceptable.
    pub is_strict: bool,
    /// True if the result must be complete before its first byte is sent.
    pub(crate) is_whole: bool,
    /// True if the first rows are sent immediately, and progress is reported while the query runs.
    pub is_live: bool,
    /// True if only the columns are needed: the query is planned but not run.
    pub is_only_planned: bool,
    /// True if the query comes from a client for the InfluxDB database, and is to be planned as such clients expect.
    pub is_for_influxdb: bool,
    /// True if the plan should spill to disk from the start. Set for the second attempt, after a worker has died for
    /// lack of memory.
    pub(crate) prefers_spilling: bool,
    /// True if the query must not use other servers.
    pub(crate) is_alone: bool,
    /// True if the server logs what each query has read.
    pub(crate) is_logged: bool,
    /// If set, `sql` is not SQL, but a request for the worker's [`crate::Evaluator`] of this name.
    pub(crate) evaluator: Option<String>,
    /// If set, this scan runs instead of `sql`. Both have the same result, but the scan needs no planning.
    pub(crate) spans: Option<SpanScan>,
    /// If set, the worker runs no query of its own, but helps with a query of another server. The pair is the loan's ID
    /// and the settings on which all processes of that query must agree.
    pub(crate) loan: Option<(String, Terms)>,
    pub(crate) as_of: Option<AsOf>,
    /// If set, the query fails if rows from this time on have expired that it would read.
    pub(crate) period_start: Option<i64>,
    pub(crate) frame: TimeFrame,
    /// Set if the query is in a [`super::Round`]. The basis stays in the server, and the worker gets only
    /// `basis_number`.
    #[serde(skip)]
    pub(crate) basis: Option<Arc<SharedBasis>>,
    #[serde(rename = "view_number")]
    pub(crate) basis_number: Option<u64>,
    /// The user's permissions.
    pub permissions: Permissions,
    /// The time left until the query's deadline, set when the query is sent to a worker.
    pub(crate) time: Duration,
}

impl Query {
    /// Creates a query for [`super::Pool::submit`], whose result is written in `format`.
    pub fn new(sql: String, permissions: Permissions, format: Format, is_strict: bool, is_whole: bool) -> Query {
        let format = format.name().to_owned();
        Query {
            sql,
            permissions,
            format,
            is_strict,
            is_whole,
            is_live: false,
            is_only_planned: false,
            is_for_influxdb: false,
            prefers_spilling: false,
            is_alone: false,
            is_logged: tracing::enabled!(tracing::Level::INFO),
            evaluator: None,
            spans: None,
            loan: None,
            as_of: None,
            period_start: None,
            frame: TimeFrame::default(),
            basis: None,
            basis_number: None,
            time: Duration::ZERO,
        }
    }

    /// Creates a query for [`super::Pool::query_stream`]. The first rows are sent immediately, and progress is reported
    /// while the query runs.
    pub fn streamed(sql: impl Into<String>, permissions: &Permissions) -> Query {
        Query { is_live: true, ..Query::new(sql.into(), permissions.clone(), Format::Arrow, false, false) }
    }

    /// Creates a query for [`super::Pool::query`] that returns only the columns. The SQL is planned but not run.
    pub fn schema_of(sql: impl Into<String>, permissions: &Permissions) -> Query {
        Query { is_only_planned: true, ..Query::batches(sql, permissions) }
    }

    /// Creates a query for [`super::Pool::query`]. Unreadable parts of the store are skipped, and the result is then
    /// marked as partial.
    pub fn batches(sql: impl Into<String>, permissions: &Permissions) -> Query {
        Query::new(sql.into(), permissions.clone(), Format::Arrow, false, true)
    }

    /// Marks the query's text as a request for the workers' [`crate::Evaluator`] rather than SQL.
    pub fn for_evaluator(self) -> Query {
        self.for_named_evaluator(crate::DEFAULT_EVALUATOR)
    }

    /// Marks the query's text as a request for the evaluator with this name.
    pub fn for_named_evaluator(self, name: &str) -> Query {
        Query { evaluator: Some(name.to_owned()), ..self }
    }

    /// Keeps the query on this server, even if the server distributes queries.
    pub fn alone(self) -> Query {
        Query { is_alone: true, ..self }
    }

    /// Makes the query run as of an earlier moment, if `as_of` is given.
    pub fn with_moment(self, as_of: Option<AsOf>) -> Query {
        Query { as_of, ..self }
    }

    /// Sets the time range and zone that the query passes on to the reports that it reads.
    pub fn with_frame(self, frame: TimeFrame) -> Query {
        Query { frame, ..self }
    }

    /// Makes a query in SQL [fail](crate::is_expired) if retention or the size cap may have deleted rows of this period,
    /// in µs, that it would read.
    pub fn of_period(self, period: Range<i64>) -> Query {
        Query { period_start: Some(period.start), ..self }
    }

    pub(super) fn on_basis(self, basis: Arc<SharedBasis>) -> Query {
        Query { basis_number: Some(basis.number), basis: Some(basis), ..self }
    }

    pub(crate) fn format(&self) -> Format {
        self.format.parse().unwrap_or(Format::Json)
    }
}

/// Describes a snapshot of the hot rows, which stay in the server.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Taken {
    pub(crate) listener: String,
    /// The number of the snapshot's oldest segment.
    pub(crate) first_segment: u64,
    /// Describes any input that the listener has yet to read, such as the rest of a log file.
    pub(crate) backlog: Option<String>,
    /// The number of in-memory batches, by table name.
    pub(crate) tables: Vec<(String, usize)>,
    pub(crate) cold: Vec<Cold>,
}

/// A cold segment.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Cold {
    pub(crate) description: String,
    /// The segment's size, or 0 if the size is unknown.
    pub(crate) bytes: u64,
}

/// A request for bytes of a cold segment.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct BytesOf {
    pub(crate) segment: usize,
    pub(crate) offset: u64,
}

/// Announces that a result begins.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Begin {
    /// Total size in bytes, if known.
    pub length: Option<u64>,
    /// Why the result is partial, or `None` if everything could be read so far.
    pub partial: Option<String>,
}

/// Announces that a result is complete.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Done {
    /// True if the worker can take another query, because no work is left running and enough memory is free.
    pub(crate) is_clean: bool,
    /// What a query in SQL has read, if [`Query::is_logged`].
    pub(crate) scanned: Option<Scanned>,
}

/// Reports that the query failed, before or during the result.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Failed {
    kind: String,
    message: String,
    position: Option<(u64, u64)>,
    /// True if the worker can take another query, as in [`Done`].
    pub(crate) is_clean: bool,
}

impl Failed {
    pub(crate) fn new(error: Error, is_clean: bool) -> Failed {
        Failed { kind: error.kind.name().to_owned(), message: error.message, position: error.position, is_clean }
    }

    pub(crate) fn error(self) -> Error {
        Error { position: self.position, ..Error::new(ErrorKind::from_name(&self.kind), self.message) }
    }
}

/// Encodes a batch as an Arrow stream.
///
/// # Errors
/// If Arrow cannot write the batch.
pub(crate) fn to_ipc(batch: &RecordBatch) -> Result<Vec<u8>, ArrowError> {
    let mut writer = StreamWriter::try_new(Vec::new(), &batch.schema())?;
    writer.write(batch)?;
    writer.into_inner()
}

/// Decodes an Arrow stream with one batch.
///
/// # Errors
/// If the bytes are not such a stream.
pub(crate) fn from_ipc(bytes: &[u8]) -> Result<RecordBatch, ArrowError> {
    let none = || ArrowError::IpcError("a stream without rows".to_owned());
    StreamReader::try_new(bytes, None)?.next().ok_or_else(none)?
}

/// Encodes hot rows as one line of JSON that says where the next request continues, followed by an Arrow stream.
///
/// # Errors
/// If Arrow cannot write the rows.
pub(crate) fn write_hot_reply(found: &HotReply) -> Result<Vec<u8>, ArrowError> {
    let mut line = serde_json::to_vec(&found.next).map_err(std::io::Error::from)?;
    line.push(b'\n');
    let mut writer = StreamWriter::try_new(line, &found.rows.schema())?;
    writer.write(&found.rows)?;
    writer.into_inner()
}

/// Decodes the output of [`write_hot_reply`].
///
/// # Errors
/// If the bytes are not in that format.
pub(crate) fn read_hot_reply(bytes: &[u8]) -> Result<HotReply, ArrowError> {
    let (line, rows) = bytes.split_at(memchr::memchr(b'\n', bytes).map_or(0, |at| at + 1));
    Ok(HotReply { next: serde_json::from_slice(line).map_err(std::io::Error::from)?, rows: from_ipc(rows)? })
}
