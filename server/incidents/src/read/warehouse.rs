//! The interface through which the caller runs this crate's queries, and helpers for writing SQL and reading results.
use super::cache::Cache;
pub use super::error::Error;
use crate::judge::figures::Micros;
use arrow::array::{Array, ArrayRef, AsArray, RecordBatch};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Float64Type, TimeUnit, TimestampMicrosecondType};
use chrono::{DateTime, SecondsFormat};
use futures::future::BoxFuture;
use metlog_filter::Filter;
use metlog_model::table::Table;
use std::ops::Range;

/// An exception that a service did not have before.
#[derive(Debug, Clone)]
pub struct NewException {
    /// The ID that all occurrences of this exception share.
    pub id: String,
    /// The exception's type and its place in the code.
    pub name: String,
}

/// The rows in which a service's fault shows. Only their exceptions can explain it.
#[derive(Debug, Clone)]
pub struct Trouble {
    /// The service's name.
    pub service: String,
    /// Which of its rows.
    pub rows: TroubledRows,
}

/// Selects the rows of a [`Trouble`].
#[derive(Debug, Clone)]
pub enum TroubledRows {
    /// The messages and spans in the traces of the spans that meet this SQL condition.
    TracesOf(String),
    /// The messages that meet this SQL condition.
    Messages(String),
}

/// What a [`Warehouse`] will answer.
pub type Reply<'r, T> = BoxFuture<'r, Result<T, Error>>;
/// The whole result of a query.
pub type Rows<'r> = Reply<'r, Vec<RecordBatch>>;

/// A function that writes a query for the rows in a time range.
pub type SqlForTime<'s> = &'s (dyn Fn(&Range<Micros>) -> String + Sync);

/// Runs queries for one *reader*, the user or alert rule that asks for incidents. The queries cover only the rows that
/// this reader may see.
pub trait Warehouse: Sync {
    /// Runs an SQL query and returns the whole result.
    fn query(&self, sql: String) -> Rows<'_>;

    /// False if `table` is known to have no rows in `times`, so that a query would be in vain.
    fn may_have_rows(&self, _table: Table, _times: &[Range<Micros>]) -> bool {
        true
    }

    /// Runs a query of `table` for each of `times`. The query must group rows by a time bucket `at` whose length
    /// divides an hour, so that an implementation can cache the result hour by hour, or read further hours with it.
    fn query_buckets<'q>(&'q self, table: Table, times: &'q [Range<Micros>], sql: SqlForTime<'q>) -> Rows<'q> {
        self.query_or_buckets(union(times, sql), table, times, sql)
    }

    /// Runs `exact`, the cheapest query about only `times`. An implementation may instead return the rows of
    /// [`Warehouse::query_buckets`], which must serve the caller as well.
    fn query_or_buckets<'q>(
        &'q self,
        exact: String,
        _table: Table,
        _times: &'q [Range<Micros>],
        _sql: SqlForTime<'q>,
    ) -> Rows<'q> {
        self.query(exact)
    }

    /// Evaluates PromQL at each step from `first` to `last`, which gives the columns `time`, `series` and `value`.
    fn promql(&self, expression: String, first: Micros, last: Micros, step: Micros) -> Rows<'_>;

    /// Returns the cache for results about recent spans. Only a reader who sees all rows gets that cache.
    fn cache(&self) -> Option<&Cache>;

    /// Returns the cache for results about earlier days, and a key that is equal only for readers who see the same
    /// rows.
    fn cache_of_past(&self) -> Option<(&Cache, String)>;

    /// True if any result so far may have lacked rows, for example because a host with unstored rows did not respond.
    fn is_partial(&self) -> bool;

    /// True if the reader may know of this service.
    fn may_see(&self, service: &str) -> bool;

    /// Returns the most frequent new exception of a trouble's rows in `time`. Earlier occurrences are looked for from
    /// `start` on first, and only then in all that is stored.
    fn new_exception(&self, trouble: Trouble, time: Range<Micros>, start: Micros) -> Reply<'_, Option<NewException>>;
}

/// A row of a result. Asking for a missing column, or for a column with the wrong type, is an error.
pub struct Row<'r> {
    columns: &'r [(&'r str, ArrayRef)],
    at: usize,
}

impl Row<'_> {
    /// Returns the named column, or `None` if the column is null in this row.
    fn column<A>(&self, name: &str, downcast: fn(&ArrayRef) -> Option<&A>) -> Result<Option<&A>, Error> {
        let found = self.columns.iter().find(|(own, _)| *own == name);
        let typed = found.and_then(|(_, column)| Some(column.is_valid(self.at).then_some(downcast(column)?)));
        typed.ok_or_else(|| Error::from_column(name))
    }

    /// Returns a text value, or the empty string for a null.
    pub fn text(&self, name: &str) -> Result<String, Error> {
        let column = self.column(name, |column| column.as_string_opt::<i32>())?;
        Ok(column.map_or("", |column| column.value(self.at)).to_owned())
    }

    pub(super) fn optional_number(&self, name: &str) -> Result<Option<f64>, Error> {
        Ok(self.column(name, |column| column.as_primitive_opt::<Float64Type>())?.map(|column| column.value(self.at)))
    }

    /// Returns a number, or 0 for a null, since SQL gives null for the sum of no rows.
    pub fn number(&self, name: &str) -> Result<f64, Error> {
        Ok(self.optional_number(name)?.unwrap_or_default())
    }

    pub(super) fn optional_flag(&self, name: &str) -> Result<Option<bool>, Error> {
        Ok(self.column(name, |column| column.as_boolean_opt())?.map(|column| column.value(self.at)))
    }

    /// Returns a boolean, or false for a null.
    pub(super) fn flag(&self, name: &str) -> Result<bool, Error> {
        Ok(self.optional_flag(name)?.unwrap_or_default())
    }

    pub(super) fn optional_time(&self, name: &str) -> Result<Option<Micros>, Error> {
        let column = self.column(name, |column| column.as_primitive_opt::<TimestampMicrosecondType>())?;
        Ok(column.map(|column| column.value(self.at)))
    }

    /// Returns a time. A null is an error.
    pub fn time(&self, name: &str) -> Result<Micros, Error> {
        self.optional_time(name)?.ok_or_else(|| Error::new(format!("the column `{name}` has a null")))
    }
}

/// Runs a query, and converts each row with `read`.
pub(super) async fn select<T>(
    warehouse: &dyn Warehouse,
    sql: String,
    read: impl Fn(&Row<'_>) -> Result<T, Error>,
) -> Result<Vec<T>, Error> {
    rows(&warehouse.query(sql).await?, read)
}

/// Converts each row of a result with `read`.
pub fn rows<T>(batches: &[RecordBatch], read: impl Fn(&Row<'_>) -> Result<T, Error>) -> Result<Vec<T>, Error> {
    let mut values = Vec::new();
    for batch in batches {
        let batch = normalised(batch)?;
        let names = batch.schema_ref().fields().iter().map(|field| field.name().as_str());
        let columns = Vec::from_iter(names.zip(batch.columns().iter().cloned()));
        for at in 0..batch.num_rows() {
            values.push(read(&Row { columns: &columns, at })?);
        }
    }
    Ok(values)
}

/// Casts a batch's columns to the few types that a [`Row`] reads.
pub(super) fn normalised(batch: &RecordBatch) -> Result<RecordBatch, Error> {
    let mut columns = Vec::new();
    for (field, column) in batch.schema_ref().fields().iter().zip(batch.columns()) {
        let wanted = match column.data_type() {
            DataType::Timestamp(_, zone) => DataType::Timestamp(TimeUnit::Microsecond, zone.clone()),
            DataType::Boolean => DataType::Boolean,
            other if other.is_numeric() => DataType::Float64,
            _ => DataType::Utf8,
        };
        columns.push((field.name(), cast(column, &wanted).map_err(Error::new)?));
    }
    RecordBatch::try_from_iter(columns).map_err(Error::new)
}

/// Formats a time in RFC 3339.
pub(crate) fn iso(at: Micros) -> String {
    DateTime::from_timestamp_micros(at).unwrap_or_default().to_rfc3339_opts(SecondsFormat::AutoSi, true)
}

/// Formats a time as an SQL literal.
pub(super) fn timestamp(at: Micros) -> String {
    format!("timestamp '{}'", iso(at))
}

/// Returns the SQL condition for the rows in a time range.
pub(super) fn within(time: &Range<Micros>) -> String {
    format!("timestamp >= {} and timestamp < {}", timestamp(time.start), timestamp(time.end))
}

/// Returns the union of one query for each of `times`. A single condition for all times would make the engine list and
/// read everything in between.
pub(super) fn union(times: &[Range<Micros>], sql: SqlForTime<'_>) -> String {
    match times {
        [only] => sql(only),
        _ => Vec::from_iter(times.iter().map(|time| format!("select * from ({})", sql(time)))).join(" union all "),
    }
}

/// Compiles a filter to an SQL condition.
pub(super) fn condition(table: Table, filter: &str) -> Result<String, Error> {
    Ok(format!("({})", Filter::parse(table, filter).map_err(Error::new)?.to_sql()))
}

/// Returns the SQL condition that `expression` equals one of `texts`.
pub(super) fn one_of(expression: &str, texts: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    let texts = Vec::from_iter(texts.into_iter().map(|text| metlog_model::sql::string(text.as_ref())));
    if texts.is_empty() { "false".to_owned() } else { format!("{expression} in ({})", texts.join(", ")) }
}

/// Returns an SQL condition that samples whole traces, so that at most about `wanted` of `spans` spans remain. The
/// sampled share is a power of two, so that the query rarely changes and stays cached. For example, to keep 100 of 300
/// spans, a quarter of the traces is sampled.
pub(super) fn some_traces(trace_id: &str, wanted: f64, spans: f64) -> String {
    match (spans / wanted).log2().ceil().clamp(0.0, 16.0) as u32 {
        0 => "true".to_owned(),
        halvings => format!("right({trace_id}, 4) < '{:04x}'", 0x1_0000 >> halvings),
    }
}
