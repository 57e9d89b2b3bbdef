//! Connects the incident analysis to reports and alerts.
//!
//! - [`Reader`] runs a judgement with one user's permissions.
//! - [`Baselines`] keeps the baselines of open incidents in a file.
//! - The parameter `:incidents` offers the incidents to SQL as a table.
//! - [`RULE_SQL`] is the query of the built-in alert rule.
use crate::exceptions;
use crate::parameter;
use crate::range::{Micros, Range, timestamp};
use crate::state_file;
use crate::statement::Prepared;
use arrow::array::RecordBatch;
use futures::future::{BoxFuture, FutureExt, TryFutureExt};
use metlog_engine::{Error, ErrorKind, Permissions};
use metlog_incidents::{Cache, Incident, Memory, NewException, Reply, Report, Rows, Severity, Trouble, Warehouse};
use metlog_model::sql::string;
use metlog_model::time::MINUTE;
use metlog_promql::Timing;
use metlog_runtime::boxed;
use parking_lot::Mutex;
use std::path::PathBuf;
use std::sync::Arc;

/// The parameter that stands for a table of the incidents in the time range.
pub const PARAMETER: &str = "incidents";
/// The name of the built-in alert rule, which the setting `alert.incidents` turns on.
pub const RULE: &str = "metlog-incidents";
/// The query of the built-in rule. The text columns become the labels of alerts, so the query leaves out the columns
/// that change during an incident.
pub const RULE_SQL: &str = "select cause, environment, affected\nfrom :incidents\nwhere state != 'recovered'";

/// Returns true if a query reads the table [`PARAMETER`].
pub fn is_read_by(sql: &str) -> bool {
    parameter::names(sql).contains(&PARAMETER)
}

/// The baselines of this server's incidents, which are stored in a file to survive a restart.
#[derive(Debug)]
pub struct Baselines {
    latest: Mutex<Latest>,
    file: Arc<tokio::sync::Mutex<File>>,
    /// The results of recent queries, which later judgements reuse.
    cache: Cache,
}

#[derive(Debug)]
struct Latest {
    /// The baselines that the last judgement passes on to the next.
    memory: Arc<Memory>,
    /// The end of the time range that the last judgement analysed.
    detected_at: Micros,
}

#[derive(Debug)]
struct File {
    path: PathBuf,
    content: Vec<u8>,
}

impl File {
    fn save(&mut self, memory: &Memory) -> std::io::Result<()> {
        let content = serde_json::to_vec(memory)?;
        if content != self.content {
            state_file::write_bytes(&self.path, &content)?;
            self.content = content;
        }
        Ok(())
    }
}

impl Baselines {
    /// Reads the baselines from their file, or begins without any.
    pub fn from_file(path: PathBuf) -> Baselines {
        let memory: Memory = state_file::read(&path).unwrap_or_default();
        let content = serde_json::to_vec(&memory).unwrap_or_default();
        Baselines {
            latest: Mutex::new(Latest { memory: Arc::new(memory), detected_at: 0 }),
            file: Arc::new(tokio::sync::Mutex::new(File { path, content })),
            cache: Cache::default(),
        }
    }

    /// Returns the end of the time range that the last judgement analysed. Judgements of past ranges do not count.
    pub fn detected_at(&self) -> Micros {
        self.latest.lock().detected_at
    }

    fn replace(&self, memory: Memory, detected_at: Micros) {
        let mut latest = self.latest.lock();
        // Keep the result of a later judgement that finished sooner. A time in the future does not count, since it
        // comes from a clock that has since been set back.
        if detected_at < latest.detected_at && latest.detected_at <= chrono::Utc::now().timestamp_micros() {
            return;
        }
        *latest = Latest { memory: Arc::new(memory), detected_at };
    }

    /// Writes the file, unless another write is still running. Judgements must not queue up behind a slow disk, and the
    /// next judgement will write the file anyway.
    async fn save(&self) {
        let Ok(mut file) = Arc::clone(&self.file).try_lock_owned() else { return };
        let memory = Arc::clone(&self.latest.lock().memory);
        let written = tokio::task::spawn_blocking(move || {
            if let Err(error) = file.save(&memory) {
                tracing::error!(%error, file = %file.path.display(), "cannot write the incidents' baselines");
            }
        });
        _ = written.await;
    }
}

/// Runs SQL or PromQL.
pub type RunPrepared<'r> =
    Box<dyn Fn(Prepared) -> BoxFuture<'static, Result<Vec<RecordBatch>, Error>> + Send + Sync + 'r>;

/// Gives the analysis access to the stored data that one user may read.
pub struct Reader<'r> {
    /// Runs queries with the user's permissions.
    pub run: RunPrepared<'r>,
    /// The user's permissions, which decide the visible services and the usable caches.
    pub user: &'r Permissions,
    /// Tells whether any result so far lacked rows.
    pub is_partial: &'r (dyn Fn() -> bool + Sync),
    /// The server's baselines and cache, or `None` on a server that evaluates no alerts.
    pub baselines: Option<&'r Baselines>,
}

fn from_engine(error: Error) -> metlog_incidents::Error {
    let is_temporary = matches!(error.kind, ErrorKind::Timeout | ErrorKind::Storage | ErrorKind::Limit);
    metlog_incidents::Error { message: error.message, is_temporary }
}

impl Warehouse for Reader<'_> {
    fn query(&self, sql: String) -> Rows<'_> {
        (self.run)(Prepared::from_text(&sql, None)).map_err(from_engine).boxed()
    }

    fn promql(&self, expression: String, first: Micros, last: Micros, step: Micros) -> Rows<'_> {
        let timing = Timing::range(first / 1_000, last / 1_000, step / 1_000);
        (self.run)(Prepared::from_text(&expression, Some(timing))).map_err(from_engine).boxed()
    }

    fn cache(&self) -> Option<&Cache> {
        self.baselines.filter(|_| !self.user.is_restricted()).map(|baselines| &baselines.cache)
    }

    fn cache_of_past(&self) -> Option<(&Cache, String)> {
        self.baselines.map(|baselines| (&baselines.cache, format!("{:?}", self.user.loggers())))
    }

    fn is_partial(&self) -> bool {
        (self.is_partial)()
    }

    fn may_see(&self, service: &str) -> bool {
        self.user.sees_logger(service)
    }

    fn new_exception(
        &self,
        trouble: Trouble,
        time: std::ops::Range<Micros>,
        start: Micros,
    ) -> Reply<'_, Option<NewException>> {
        Box::pin(async move {
            let run = |sql: String| (self.run)(Prepared::from_text(&sql, None));
            let new = exceptions::new_in(&run, &trouble, time, start).await.map_err(from_engine)?;
            Ok(new.map(|exception| NewException { id: exception.id, name: exception.name }))
        })
    }
}

impl Reader<'_> {
    /// Looks for incidents in a time range. If the range reaches the present and the user may read everything, also
    /// stores the baselines of the open incidents.
    ///
    /// # Errors
    /// If the services' statistics cannot be read.
    #[boxed]
    pub async fn report(&self, range: &Range, now: Micros) -> Result<Report, metlog_incidents::Error> {
        let memory = self.baselines.map(|baselines| Arc::clone(&baselines.latest.lock().memory)).unwrap_or_default();
        let uncached = Reader { run: Box::new(|query| (self.run)(query)), baselines: None, ..*self };
        let mut report = Report::read(self, &uncached, range.start..range.end, now, &memory).await?;
        // The judgement of a user who may read only some services lacks the others, and must not replace the shared
        // baselines.
        if let Some((baselines, next)) = self.baselines.zip(report.memory.take())
            && !self.user.is_restricted()
        {
            baselines.replace(next, report.system.observed.end);
            baselines.save().await;
        }
        Ok(report)
    }

    /// Returns the incidents that are open at the end of a range, or that ended during the range.
    ///
    /// # Errors
    /// If the services' statistics or traces cannot be read. Traces show which services call each other, so without
    /// them one fault would be reported as a separate incident for each service that it affects.
    #[boxed]
    pub async fn incidents(&self, range: &Range) -> Result<Vec<Incident>, Error> {
        let now = chrono::Utc::now().timestamp_micros();
        // An alert rule's range ends a moment before this code runs. Treat that end as the present, because only the
        // queries about the present can use the cache.
        let now = if (now - MINUTE..now).contains(&range.end) { range.end } else { now };
        let report = self.report(range, now).await;
        let incidents = report.and_then(|report| {
            let histogram_error = report.histogram_error.filter(|_| report.may_lack_known_incident);
            report.trace_error.or(histogram_error).map_or(Ok(report.incidents), Err)
        });
        incidents.map_err(|error| {
            Error::new(if error.is_temporary { ErrorKind::Storage } else { ErrorKind::Request }, error.message)
        })
    }
}

impl Prepared {
    /// Returns the SQL with `:incidents` and `:new_exceptions` as tables without rows, so that it can be planned.
    pub fn sql_with_empty_tables(&self) -> String {
        let empty = |name: &str| match name {
            PARAMETER => Some(table(&[])),
            exceptions::PARAMETER => Some(exceptions::table_with("")),
            _ => None,
        };
        parameter::fill_with(&self.filled.sql, empty).sql
    }

    /// Fills in the table `:incidents` if the query uses it. Returns the query and the incidents in the table.
    ///
    /// # Errors
    /// If the incidents cannot be read.
    pub async fn with_incidents(&self, reader: &Reader<'_>) -> Result<(Prepared, Vec<Incident>), Error> {
        let sql = &self.filled.sql;
        if self.timing.is_some() || !is_read_by(sql) {
            return Ok((self.clone(), Vec::new()));
        }
        let found = Vec::from_iter(reader.incidents(&self.range).await?.into_iter().flat_map(Incident::by_environment));
        let filled = parameter::fill_with(sql, |name| (name == PARAMETER).then(|| table(&found)));
        Ok((Prepared { filled, ..self.clone() }, found))
    }
}

/// Returns the SQL that [`PARAMETER`] stands for.
fn table(incidents: &[Incident]) -> String {
    let row = |incident: &Incident| {
        let texts = [&*incident.cause, &incident.environment, incident.state(), &incident.text()].map(string);
        let until = incident.until.map_or_else(|| "null".to_owned(), timestamp);
        let severity = string(incident.severity().map_or("", Severity::name));
        format!(
            ", ({}, {}, {until}, {}, {severity})",
            texts.join(", "),
            timestamp(incident.since),
            incident.members.len()
        )
    };
    // A `values` list cannot be empty, so a dummy row is added and filtered out again.
    let never = timestamp(0);
    format!(
        "(select * from (values ('', '', '', '', {never}, {never}, 0, ''){}) \
         as found (cause, environment, state, sentence, since, until, affected, severity) where affected > 0)",
        incidents.iter().map(row).collect::<String>()
    )
}
