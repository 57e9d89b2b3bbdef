//! Keeps the results of queries from one judgement to the next, within a limit on memory.
use arrow::array::{RecordBatch, UInt32Array};
use arrow::compute::take_record_batch;
use arrow::error::ArrowError;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

const BYTES_MAX: usize = 16 << 20;
/// This frees the results that nobody asks for any more.
const AGE_MAX: Duration = Duration::from_mins(10);
/// The queries about earlier days change each hour.
const PAST_AGE_MAX: Duration = Duration::from_mins(60);

/// The results of recent queries.
#[derive(Debug, Default)]
pub struct Cache(Mutex<Vec<Entry>>);

#[derive(Debug)]
struct Entry {
    sql: String,
    /// Identifies the rows that the query read.
    digest: u64,
    batches: Vec<RecordBatch>,
    bytes: usize,
    expires: Instant,
}

impl Cache {
    fn entries(&self) -> MutexGuard<'_, Vec<Entry>> {
        let mut entries = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        entries.retain(|entry| Instant::now() < entry.expires);
        entries
    }

    pub(super) fn get(&self, sql: &str, digest: u64) -> Option<Vec<RecordBatch>> {
        self.entries().iter().find(|entry| entry.digest == digest && entry.sql == sql).map(|it| it.batches.clone())
    }

    pub(super) fn put(&self, sql: String, digest: u64, batches: Vec<RecordBatch>) {
        self.insert(sql, digest, batches, AGE_MAX);
    }

    /// Keeps a copy of a result about earlier days.
    pub(super) fn put_past(&self, sql: String, digest: u64, batches: &[RecordBatch]) -> Result<(), ArrowError> {
        let copies = batches.iter().map(|batch| copy(batch, |_| true)).collect::<Result<_, _>>()?;
        self.insert(sql, digest, copies, PAST_AGE_MAX);
        Ok(())
    }

    /// A full cache takes nothing more. If it made room instead, a judgement with more results than fit would evict
    /// each one before the next judgement asks for it.
    fn insert(&self, sql: String, digest: u64, batches: Vec<RecordBatch>, age_max: Duration) {
        let bytes = sql.len() + batches.iter().map(RecordBatch::get_array_memory_size).sum::<usize>();
        let mut entries = self.entries();
        entries.retain(|entry| entry.sql != sql);
        if entries.iter().map(|entry| entry.bytes).sum::<usize>() + bytes <= BYTES_MAX {
            entries.push(Entry { sql, digest, batches, bytes, expires: Instant::now() + age_max });
        }
    }
}

/// A result's columns share the buffer in which it arrived. Those of a copy take only their own memory.
pub(super) fn copy(batch: &RecordBatch, is_wanted: impl Fn(usize) -> bool) -> Result<RecordBatch, ArrowError> {
    let rows = (0..batch.num_rows()).filter(|row| is_wanted(*row)).map(|row| row as u32);
    take_record_batch(batch, &UInt32Array::from_iter_values(rows))
}
