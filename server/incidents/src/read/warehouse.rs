//! What the analysis needs from its caller, and the rows that it gets.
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
    /// The ID of its group.
    pub id: String,
    /// Its type and place.
    pub name: String,
}

/// Writes a query about the rows of a time.
pub type SqlForTime<'s> = &'s (dyn Fn(&Range<Micros>) -> String + Sync);

/// The rows that one reader may see.
pub trait Warehouse: Sync {
    /// Runs SQL.
    fn query(&self, sql: String) -> BoxFuture<'_, Result<Vec<RecordBatch>, Error>>;

    /// Runs a query for each of some times. Its rows are grouped by a bucket `at` that divides an hour.
    fn query_buckets<'q>(
        &'q self,
        times: &'q [Range<Micros>],
        sql: SqlForTime<'q>,
    ) -> BoxFuture<'q, Result<Vec<RecordBatch>, Error>> {
        self.query(union(times, sql))
    }

    /// Evaluates PromQL at each minute from `first` to `last`, which gives the columns `time`, `series` and `value`.
    fn promql(&self, expression: String, first: Micros, last: Micros)
    -> BoxFuture<'_, Result<Vec<RecordBatch>, Error>>;

    /// Where the results of a reader who sees all rows may be kept.
    fn cache(&self) -> Option<&Cache>;

    /// Where any reader's results about earlier days may be kept, and a text that only readers of the same rows have.
    fn cache_of_past(&self) -> Option<(&Cache, String)>;

    /// True if any result so far lacked rows.
    fn is_partial(&self) -> bool;

    /// True if the reader may know of this service.
    fn may_see(&self, service: &str) -> bool;

    /// A service's most frequent exception in a time, of those that it did not have between `start` and that time.
    fn new_exception(
        &self,
        service: String,
        time: Range<Micros>,
        start: Micros,
    ) -> BoxFuture<'_, Result<Option<NewException>, Error>>;
}

/// A row of a result. Asking for a column that it lacks, or has with another type, is an error.
pub(super) struct Row<'r> {
    columns: &'r [(&'r str, ArrayRef)],
    at: usize,
}

impl Row<'_> {
    /// The column, unless it has a null in this row.
    fn column<A>(&self, name: &str, downcast: fn(&ArrayRef) -> Option<&A>) -> Result<Option<&A>, Error> {
        let found = self.columns.iter().find(|(own, _)| *own == name);
        let typed = found.and_then(|(_, column)| Some(column.is_valid(self.at).then_some(downcast(column)?)));
        typed.ok_or_else(|| Error::from_column(name))
    }

    /// Empty for a null.
    pub(super) fn text(&self, name: &str) -> Result<String, Error> {
        let column = self.column(name, |column| column.as_string_opt::<i32>())?;
        Ok(column.map_or("", |column| column.value(self.at)).to_owned())
    }

    pub(super) fn optional_number(&self, name: &str) -> Result<Option<f64>, Error> {
        Ok(self.column(name, |column| column.as_primitive_opt::<Float64Type>())?.map(|column| column.value(self.at)))
    }

    /// 0 for a null, which is the sum of no rows.
    pub(super) fn number(&self, name: &str) -> Result<f64, Error> {
        Ok(self.optional_number(name)?.unwrap_or_default())
    }

    pub(super) fn optional_flag(&self, name: &str) -> Result<Option<bool>, Error> {
        Ok(self.column(name, |column| column.as_boolean_opt())?.map(|column| column.value(self.at)))
    }

    /// False for a null.
    pub(super) fn flag(&self, name: &str) -> Result<bool, Error> {
        Ok(self.optional_flag(name)?.unwrap_or_default())
    }

    pub(super) fn optional_time(&self, name: &str) -> Result<Option<Micros>, Error> {
        let column = self.column(name, |column| column.as_primitive_opt::<TimestampMicrosecondType>())?;
        Ok(column.map(|column| column.value(self.at)))
    }

    pub(super) fn time(&self, name: &str) -> Result<Micros, Error> {
        self.optional_time(name)?.ok_or_else(|| Error::new(format!("the column `{name}` has a null")))
    }
}

/// Runs a query, and makes a value of each row.
pub(super) async fn select<T>(
    warehouse: &dyn Warehouse,
    sql: String,
    read: impl Fn(&Row<'_>) -> Result<T, Error>,
) -> Result<Vec<T>, Error> {
    rows(&warehouse.query(sql).await?, read)
}

/// Makes a value of each row.
pub(super) fn rows<T>(batches: &[RecordBatch], read: impl Fn(&Row<'_>) -> Result<T, Error>) -> Result<Vec<T>, Error> {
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

/// The batch with only the types that a [`Row`] reads.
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

/// A time in RFC 3339.
pub(crate) fn iso(at: Micros) -> String {
    DateTime::from_timestamp_micros(at).unwrap_or_default().to_rfc3339_opts(SecondsFormat::AutoSi, true)
}

/// A time as an SQL literal.
pub(super) fn timestamp(at: Micros) -> String {
    format!("timestamp '{}'", iso(at))
}

/// The SQL condition for the rows of a time.
pub(super) fn within(time: &Range<Micros>) -> String {
    format!("timestamp >= {} and timestamp < {}", timestamp(time.start), timestamp(time.end))
}

/// The rows of a query for each of some times. One condition for all times would make the engine list and read all that
/// lies between them.
pub(super) fn union(times: &[Range<Micros>], sql: SqlForTime<'_>) -> String {
    match times {
        [only] => sql(only),
        _ => Vec::from_iter(times.iter().map(|time| format!("select * from ({})", sql(time)))).join(" union all "),
    }
}

/// A filter as an SQL condition.
pub(super) fn condition(table: Table, filter: &str) -> Result<String, Error> {
    Ok(format!("({})", Filter::parse(table, filter).map_err(Error::new)?.to_sql()))
}

/// The SQL condition that an expression is one of some texts.
pub(super) fn one_of(expression: &str, texts: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    let texts = Vec::from_iter(texts.into_iter().map(|text| metlog_model::sql::string(text.as_ref())));
    if texts.is_empty() { "false".to_owned() } else { format!("{expression} in ({})", texts.join(", ")) }
}

/// The SQL condition for at most about `wanted` of so many spans, in whole traces. The share is a power of two, so that
/// the query rarely changes and stays cached.
pub(super) fn some_traces(trace_id: &str, wanted: f64, spans: f64) -> String {
    match (spans / wanted).log2().ceil().clamp(0.0, 16.0) as u32 {
        0 => "true".to_owned(),
        halvings => format!("right({trace_id}, 4) < '{:04x}'", 0x1_0000 >> halvings),
    }
}
