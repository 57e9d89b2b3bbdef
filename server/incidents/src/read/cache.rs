//! Keeps the results of queries about spans from one judgement to the next.
//!
//! The engine's cache saves reading rows, but it would still merge the figures of every operation and minute each time.
//! A judgement begins by counting the spans of each operation and hour anyway. A result is used again only while its
//! hours have the same counts and times, so late and erased spans show at once.
use super::warehouse::{Error, Warehouse, normalised, within};
use crate::judge::figures::Micros;
use arrow::array::{AsArray, RecordBatch, UInt32Array};
use arrow::compute::take_record_batch;
use arrow::datatypes::TimestampMicrosecondType;
use metlog_model::time::HOUR;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

const BYTES_MAX: usize = 16 << 20;
/// This frees the results that nobody asks for any more.
const AGE_MAX: Duration = Duration::from_mins(10);

/// For each hour with spans, a hash of their counts and times.
pub(super) type Digests = BTreeMap<Micros, u64>;

/// Recent results, for readers who all see the same rows.
#[derive(Debug, Default)]
pub struct Cache(Mutex<Vec<Entry>>);

#[derive(Debug)]
struct Entry {
    sql: String,
    /// The sum of the [`Digests`] of the hours that the query reads.
    digest: u64,
    batches: Vec<RecordBatch>,
    bytes: usize,
    added: Instant,
}

impl Cache {
    fn entries(&self) -> MutexGuard<'_, Vec<Entry>> {
        let mut entries = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        entries.retain(|entry| entry.added.elapsed() < AGE_MAX);
        entries
    }

    fn get(&self, sql: &str, digest: u64) -> Option<Vec<RecordBatch>> {
        self.entries().iter().find(|entry| entry.digest == digest && entry.sql == sql).map(|it| it.batches.clone())
    }

    /// A full cache takes nothing more. If it made room instead, a judgement with more results than fit would evict
    /// each one before the next judgement asks for it.
    fn put(&self, sql: String, digest: u64, batches: Vec<RecordBatch>) {
        let bytes = sql.len() + batches.iter().map(RecordBatch::get_array_memory_size).sum::<usize>();
        let mut entries = self.entries();
        entries.retain(|entry| entry.sql != sql);
        if entries.iter().map(|entry| entry.bytes).sum::<usize>() + bytes <= BYTES_MAX {
            entries.push(Entry { sql, digest, batches, bytes, added: Instant::now() });
        }
    }
}

/// The spans of a time, as one judgement reads them.
pub(crate) struct Spans<'w> {
    pub(super) warehouse: &'w dyn Warehouse,
    pub(super) time: Range<Micros>,
    /// `None` unless all spans of that time were counted. It then begins with an hour.
    pub(super) digests: Option<Digests>,
}

impl Spans<'_> {
    fn cache(&self) -> Option<(&Cache, &Digests)> {
        self.warehouse.cache().zip(self.digests.as_ref())
    }

    /// Runs a query that reads nothing but the spans of this `time`.
    pub(super) async fn query(&self, time: &Range<Micros>, sql: String) -> Result<Vec<RecordBatch>, Error> {
        let is_counted = self.time.start <= time.start && time.end <= self.time.end;
        let Some((cache, digests)) = self.cache().filter(|_| is_counted) else {
            return self.warehouse.query(sql).await;
        };
        let hours = digests.range(..time.end).filter(|(hour, _)| **hour + HOUR > time.start);
        let digest = hours.map(|(_, digest)| *digest).fold(0, u64::wrapping_add);
        if let Some(batches) = cache.get(&sql, digest) {
            return Ok(batches);
        }
        let batches = self.read(sql.clone()).await?;
        if !self.warehouse.is_partial() {
            let copies = batches.iter().map(|batch| copy(batch, |_| true)).collect::<Result<_, _>>()?;
            cache.put(sql, digest, copies);
        }
        Ok(batches)
    }

    /// The rows of a query that is grouped by the minute `at`. `sql` writes it, given a condition on the time. It runs
    /// only from the first hour that has changed, which is usually the last.
    pub(super) async fn by_minute(
        &self,
        sql: impl Fn(&str) -> Result<String, Error>,
    ) -> Result<Vec<RecordBatch>, Error> {
        let end = self.time.end;
        let Some((cache, digests)) = self.cache() else { return self.warehouse.query(sql(&within(&self.time))?).await };
        let of_hour = |hour: Micros| sql(&within(&(hour..end.min(hour + HOUR))));
        let mut all = Vec::new();
        for (&start, &digest) in digests {
            if let Some(batches) = cache.get(&of_hour(start)?, digest) {
                all.extend(batches);
                continue;
            }
            let rest = self.read(sql(&within(&(start..end)))?).await?;
            if !self.warehouse.is_partial() {
                for (&hour, &digest) in digests.range(start..) {
                    let batches = rest.iter().map(|batch| in_hour(batch, hour)).collect::<Result<_, _>>()?;
                    cache.put(of_hour(hour)?, digest, batches);
                }
            }
            all.extend(rest);
            break;
        }
        Ok(all)
    }

    async fn read(&self, sql: String) -> Result<Vec<RecordBatch>, Error> {
        self.warehouse.query(sql).await?.iter().map(normalised).collect()
    }
}

fn in_hour(batch: &RecordBatch, hour: Micros) -> Result<RecordBatch, Error> {
    let minutes = batch.column_by_name("at").and_then(|column| column.as_primitive_opt::<TimestampMicrosecondType>());
    let minutes = minutes.ok_or_else(|| Error::from_column("at"))?;
    copy(batch, |row| (hour..hour + HOUR).contains(&minutes.value(row)))
}

/// A result's columns share the buffer in which it arrived. Those of a copy take only their own memory.
fn copy(batch: &RecordBatch, is_wanted: impl Fn(usize) -> bool) -> Result<RecordBatch, Error> {
    let rows = (0..batch.num_rows()).filter(|row| is_wanted(*row)).map(|row| row as u32);
    take_record_batch(batch, &UInt32Array::from_iter_values(rows)).map_err(Error::new)
}
