//! Gets the definitions of the reports that one query reads as tables.
//!
//! The engine opens no file, so a [`ReportSource`] supplies them. Each is asked for once, and all attempts at the query
//! thus have the same columns, even if a file changes in between.
use super::Engine;
use super::evaluator::{Evaluator, Task};
use crate::error::{Error, ErrorKind};
use crate::output::MaybePartial;
use crate::permissions::Permissions;
use crate::plan::reports::{Body, Found, Lookup, ReportCall, TimeFrame};
use crate::scan::csv_table;
use crate::scan::store::Gaps;
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Instant;

/// Knows the reports and CSV files that SQL reads as `reports.NAME`.
pub trait ReportSource: Send + Sync {
    /// Returns what a call stands for, if `reader` may read that. A report's own range is counted back from `now`, in µs.
    fn define<'a>(
        &'a self,
        call: ReportCall,
        now: i64,
        reader: &'a Permissions,
    ) -> BoxFuture<'a, Result<ReportTable, Error>>;

    /// Returns the names that `reader` may read.
    fn names<'a>(&'a self, reader: &'a Permissions) -> BoxFuture<'a, Result<Vec<String>, Error>>;
}

/// The definition of a table in the schema `reports`.
#[derive(Debug, Serialize, Deserialize)]
pub struct ReportTable {
    /// What errors call the report: its file, or its name if it has none.
    pub origin: String,
    /// Where the rows come from.
    pub rows: ReportRows,
}

/// Where the rows of a [`ReportTable`] come from.
#[derive(Debug, Serialize, Deserialize)]
pub enum ReportRows {
    /// SQL without parameters, and the frame for the reports that it reads in turn.
    Sql(String, TimeFrame),
    /// The request for the evaluator of PromQL.
    Evaluated(String),
    /// The content of a CSV file, which a worker gets beside the JSON.
    Csv(#[serde(skip)] Vec<u8>),
}

impl Engine {
    /// Makes the reports of `source` tables. `promql` evaluates those that are not SQL.
    pub fn with_reports(mut self, source: Arc<dyn ReportSource>, promql: Option<Evaluator>) -> Engine {
        self.reports = Some((source, promql));
        self
    }

    /// Sets the time range and zone that queries pass on to the reports that they read.
    pub fn with_frame(mut self, frame: TimeFrame) -> Engine {
        self.frame = frame;
        self
    }
}

/// The definitions that a query has got so far.
pub(super) struct Definitions {
    now: i64,
    found: Mutex<Vec<(ReportCall, Arc<Found>)>>,
}

impl Definitions {
    pub(super) fn new(engine: &Engine) -> Definitions {
        let now = engine.as_of.map_or_else(|| chrono::Utc::now().timestamp_micros(), |as_of| as_of.now);
        Definitions { now, found: Mutex::default() }
    }
}

/// The reports, as one query sees them.
pub(super) struct QueryReports<'q> {
    pub(super) engine: &'q Engine,
    pub(super) permissions: &'q Permissions,
    pub(super) gaps: &'q Gaps,
    pub(super) deadline: Instant,
    pub(super) definitions: &'q Definitions,
}

impl QueryReports<'_> {
    async fn load(&self, call: ReportCall) -> Result<Found, Error> {
        let Some((source, promql)) = &self.engine.reports else {
            return Err(Error::new(ErrorKind::Sql, format!("no report `{}`: there are none here", call.name)));
        };
        let ReportTable { origin, rows } = source.define(call, self.definitions.now, self.permissions).await?;

        let body = match rows {
            ReportRows::Sql(sql, frame) => Ok(Body::Sql(sql, frame)),
            ReportRows::Evaluated(request) => self.evaluate(*promql, request).await,
            ReportRows::Csv(bytes) => match csv_table::read(&bytes) {
                Ok(table) => Ok(Body::Rows(table.schema, table.batches)),
                Err(error) => Err(Error::new(ErrorKind::Sql, error.to_string())),
            },
        };
        let body = body.map_err(|error| Error::new(error.kind, format!("{origin}: {}", error.message)))?;
        Ok(Found { origin, body })
    }

    async fn evaluate(&self, promql: Option<Evaluator>, request: String) -> Result<Body, Error> {
        let task = Task { request, permissions: self.permissions.clone(), deadline: self.deadline };
        let rows = MaybePartial::from_marked(self.engine.evaluate(promql, task).await?);
        let rows = if self.gaps.is_strict() { rows.complete()? } else { rows.report(|why| self.gaps.adopt(why)) };
        Ok(Body::Rows(rows.schema(), vec![rows]))
    }
}

impl Lookup for QueryReports<'_> {
    fn frame(&self) -> &TimeFrame {
        &self.engine.frame
    }

    fn find(&self, call: ReportCall) -> BoxFuture<'_, Result<Arc<Found>, Error>> {
        async move {
            let known = self.definitions.found.lock().iter().find(|it| it.0 == call).map(|it| Arc::clone(&it.1));
            if let Some(found) = known {
                return Ok(found);
            }
            let found = Arc::new(self.load(call.clone()).await?);
            self.definitions.found.lock().push((call, Arc::clone(&found)));
            Ok(found)
        }
        .boxed()
    }
}
