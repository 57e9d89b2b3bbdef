//! Keeps the results of queries, within a limit on memory. An alert rule searches for incidents periodically, and each
//! search repeats most queries of the one before.
//!
//! Most results are stored with a digest, a number that the caller changes when the underlying rows may have changed.
//! Such a result is returned only for the same digest.
use super::error::Error;
use crate::judge::figures::Micros;
use arrow::array::{AsArray, RecordBatch, UInt32Array};
use arrow::compute::take_record_batch;
use arrow::datatypes::TimestampMicrosecondType;
use arrow::error::ArrowError;
use parking_lot::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

const BYTES_MAX: usize = 24 << 20;
/// How long a result about recent spans is kept. Expiry frees the results that nobody asks for any more.
const AGE_MAX: Duration = Duration::from_mins(10);
/// How long a result about the past is kept if it has a digest. Callers change that digest at least once an hour, so
/// the result would be of no use for longer.
const PAST_AGE_MAX: Duration = Duration::from_hours(1);
/// How long a result without a digest is kept. Such a result covers one hour of an earlier day. Each search reads
/// several hours around the same time of day, so successive searches keep asking for that hour for about this long.
const HOUR_AGE_MAX: Duration = Duration::from_hours(6);

/// The results of recent queries.
#[derive(Debug, Default)]
pub struct Cache(Mutex<Vec<Entry>>);

#[derive(Debug)]
struct Entry {
    sql: String,
    /// A digest of the rows that the query read, or `None` if the rows are assumed not to change.
    digest: Option<u64>,
    batches: Vec<RecordBatch>,
    bytes: usize,
    expires: Instant,
}

impl Cache {
    fn entries(&self) -> MutexGuard<'_, Vec<Entry>> {
        let mut entries = self.0.lock();
        let now = Instant::now();
        entries.retain(|entry| now < entry.expires);
        entries
    }

    pub(super) fn get(&self, sql: &str, digest: u64) -> Option<Vec<RecordBatch>> {
        let is_wanted = |entry: &&Entry| entry.digest.is_none_or(|own| own == digest) && entry.sql == sql;
        self.entries().iter().find(is_wanted).map(|entry| entry.batches.clone())
    }

    pub(super) fn put(&self, sql: String, digest: u64, batches: Vec<RecordBatch>) {
        self.insert(sql, Some(digest), batches, AGE_MAX);
    }

    /// Keeps a result about earlier days. A result without a digest stays valid even if more rows arrive.
    pub(super) fn put_past(&self, sql: String, digest: Option<u64>, batches: Vec<RecordBatch>) {
        self.insert(sql, digest, batches, if digest.is_some() { PAST_AGE_MAX } else { HOUR_AGE_MAX });
    }

    /// Adds a result, unless the cache is full. Nothing is evicted to make room: a search with more results than fit
    /// would otherwise evict each result before the next search could use it.
    fn insert(&self, sql: String, digest: Option<u64>, batches: Vec<RecordBatch>, age_max: Duration) {
        let bytes = sql.len() + batches.iter().map(RecordBatch::get_array_memory_size).sum::<usize>();
        let mut entries = self.entries();
        entries.retain(|entry| entry.sql != sql);
        if entries.iter().map(|entry| entry.bytes).sum::<usize>() + bytes <= BYTES_MAX {
            entries.push(Entry { sql, digest, batches, bytes, expires: Instant::now() + age_max });
        }
    }
}

/// Returns the values of a column of times. The column must be in microseconds, as `warehouse::normalised` leaves it.
pub(super) fn times_in<'b>(batch: &'b RecordBatch, name: &str) -> Result<&'b [Micros], Error> {
    let column = batch.column_by_name(name).and_then(|column| column.as_primitive_opt::<TimestampMicrosecondType>());
    Ok(column.ok_or_else(|| Error::from_column(name))?.values())
}

/// Copies the wanted rows of a batch. A query result's columns share the whole buffer in which the result arrived,
/// while a copy holds only the memory that it needs.
pub(super) fn copy(batch: &RecordBatch, is_wanted: impl Fn(usize) -> bool) -> Result<RecordBatch, ArrowError> {
    let rows = (0..batch.num_rows()).filter(|row| is_wanted(*row)).map(|row| row as u32);
    take_record_batch(batch, &UInt32Array::from_iter_values(rows))
}
