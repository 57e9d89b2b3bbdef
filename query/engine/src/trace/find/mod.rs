//! Reads traces from the `spans` table: lookup by id, search, and aggregates.
//!
//! All queries run in the server's pool of worker processes, with the caller's permissions. Spans are read in pages of
//! [`SPANS_A_PAGE`], up to [`SPANS_MAX`] spans in total. The loaded spans are returned in a [`Found`]. Until the caller
//! drops that value, it keeps enough of the server's memory reserved to build a response from the spans.
mod known_calls;
mod load;
mod outline;
mod over_time;
mod passes;
mod red;
mod search;
mod services;
mod sql;
mod summary;
mod tags;

pub use known_calls::KnownCalls;
pub use load::Found;
pub use outline::{OUTLINE_MAX, Outline};
pub use over_time::{Bucket, OverTime};
pub use red::{Point, Red, RedQuery, Series, span_weight};
pub use search::{Order, Search};
pub use services::shown_service;
pub use services::{Dependency, Operation};
pub use sql::{literal, within};
pub use summary::{ServiceCount, Summary};

use crate::error::{Error, ErrorKind};
use crate::memory::results::ResultMemory;
use crate::output::{Batches, MaybePartial};
use crate::permissions::Permissions;
use arrow::array::{Array, AsArray, RecordBatch, StringArray};
use arrow::datatypes::{DataType, Float64Type, Int64Type, TimeUnit, TimestampMicrosecondType};
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use std::sync::{Arc, OnceLock};

/// The approximate number of spans that one query reads while loading large traces.
pub const SPANS_A_PAGE: usize = 20_000;

/// Maximum number of spans in a result, across all its traces.
pub const SPANS_MAX: usize = 200_000;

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
    pub(crate) columns: Option<Vec<String>>,
    /// SQL conditions that this module has written. A condition has no subquery, and nothing that can fail.
    pub(crate) conditions: Vec<String>,
    pub(crate) limit: usize,
}

impl SpanScan {
    /// Returns a SQL query with the same result as the scan.
    pub(crate) fn sql(&self) -> String {
        let columns = self.columns.as_ref().map_or_else(|| "*".to_owned(), |names| names.join(", "));
        let parts = self.conditions.iter().map(|condition| format!("select {columns} from spans where {condition}"));
        format!("{} limit {}", Vec::from_iter(parts).join(" union all "), self.limit)
    }
}

/// Receives the reason why a read is partial.
type Reporter = Arc<dyn Fn(&str) + Send + Sync>;

/// Reads the traces that one user may see.
///
/// A partial read is an error, unless the caller has chosen to accept such reads, for example with
/// [`Traces::reporting`]. Every read passes through `Traces::accept`, which enforces that.
#[derive(Clone)]
pub struct Traces {
    rows: Arc<dyn SpanSource>,
    permissions: Permissions,
    reporter: Option<Reporter>,
}

impl Traces {
    /// Reads the traces that `permissions` allow. A partial read fails with [`ErrorKind::Storage`].
    pub fn complete(rows: Arc<dyn SpanSource>, permissions: Permissions) -> Traces {
        Traces { rows, permissions, reporter: None }
    }

    /// Accepts partial reads, and passes the reason for each to `tell_reader`.
    #[must_use]
    pub fn reporting(self, tell_reader: impl Fn(&str) + Send + Sync + 'static) -> Traces {
        Traces { reporter: Some(Arc::new(tell_reader)), ..self }
    }

    /// Accepts partial reads silently. The caller may not notice, because only some kinds of results have a field that
    /// marks them as partial.
    #[deprecated(note = "use `Traces::complete`, and `Traces::reporting` to accept partial reads")]
    pub fn new(rows: Arc<dyn SpanSource>, permissions: Permissions) -> Traces {
        Traces::complete(rows, permissions).reporting(|_| ())
    }

    /// Runs `read` with partial reads allowed. The result is marked as partial if any read was partial.
    pub async fn allow_partial<T, F: Future<Output = Result<T, Error>>>(
        self,
        read: impl FnOnce(Traces) -> F,
    ) -> Result<MaybePartial<T>, Error> {
        let first = Arc::new(OnceLock::new());
        let shared = Arc::clone(&first);
        let traces = self.reporting(move |reason| {
            shared.get_or_init(|| reason.to_owned());
        });
        let value = read(traces).await?;
        Ok(MaybePartial::new(value, first.get().cloned()))
    }

    /// Runs a SQL query with the user's permissions.
    ///
    /// # Errors
    /// If the query fails.
    pub async fn sql(&self, sql: String) -> Result<Batches, Error> {
        self.accept(self.rows.rows(sql, self.permissions.clone()).await?)
    }

    async fn scan(&self, scan: SpanScan) -> Result<Batches, Error> {
        self.accept(self.rows.scan(scan, self.permissions.clone()).await?)
    }

    fn accept(&self, rows: Batches) -> Result<Batches, Error> {
        let reason = rows.partial.clone();
        let rows = MaybePartial::new(rows, reason);
        match &self.reporter {
            Some(reporter) => Ok(rows.report(|reason| reporter(reason))),
            None => rows.complete_unless_allowed(),
        }
    }
}

/// Reads the columns of a query result by name.
pub struct Columns<'b>(pub &'b RecordBatch);

impl Columns<'_> {
    fn column(&self, name: &str, as_type: &DataType) -> Result<Arc<dyn Array>, Error> {
        let missing = || Error::new(ErrorKind::Internal, format!("a result without `{name}`"));
        let column = self.0.column_by_name(name).ok_or_else(missing)?;
        arrow::compute::cast(column, as_type)
            .map_err(|error| Error::new(ErrorKind::Internal, format!("`{name}`: {error}")))
    }

    pub fn texts(&self, name: &str) -> Result<StringArray, Error> {
        Ok(self.column(name, &DataType::Utf8)?.as_string::<i32>().clone())
    }

    /// Returns a column as integers. Nulls become zero.
    pub fn numbers(&self, name: &str) -> Result<Vec<i64>, Error> {
        let column = self.column(name, &DataType::Int64)?;
        Ok(column.as_primitive::<Int64Type>().iter().map(Option::unwrap_or_default).collect())
    }

    /// Returns a timestamp column, in µs since 1970.
    fn times(&self, name: &str) -> Result<Vec<Option<i64>>, Error> {
        let column = self.column(name, &DataType::Timestamp(TimeUnit::Microsecond, None))?;
        Ok(column.as_primitive::<TimestampMicrosecondType>().iter().collect())
    }

    /// Returns a column as doubles. Nulls become `None`.
    pub fn doubles(&self, name: &str) -> Result<Vec<Option<f64>>, Error> {
        let column = self.column(name, &DataType::Float64)?;
        Ok(column.as_primitive::<Float64Type>().iter().collect())
    }
}

/// Returns the text in a row, or an empty text for a null.
pub fn text(column: &StringArray, row: usize) -> &str {
    if column.is_valid(row) { column.value(row) } else { "" }
}
