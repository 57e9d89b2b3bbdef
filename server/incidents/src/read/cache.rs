//! Keeps the results of queries from one judgement to the next, within a limit on memory.
use arrow::array::RecordBatch;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

const BYTES_MAX: usize = 16 << 20;
/// This frees the results that nobody asks for any more.
const AGE_MAX: Duration = Duration::from_mins(10);

/// Recent results, for readers who all see the same rows.
#[derive(Debug, Default)]
pub struct Cache(Mutex<Vec<Entry>>);

#[derive(Debug)]
struct Entry {
    sql: String,
    /// Identifies the rows that the query read.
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

    pub(super) fn get(&self, sql: &str, digest: u64) -> Option<Vec<RecordBatch>> {
        self.entries().iter().find(|entry| entry.digest == digest && entry.sql == sql).map(|it| it.batches.clone())
    }

    /// A full cache takes nothing more. If it made room instead, a judgement with more results than fit would evict
    /// each one before the next judgement asks for it.
    pub(super) fn put(&self, sql: String, digest: u64, batches: Vec<RecordBatch>) {
        let bytes = sql.len() + batches.iter().map(RecordBatch::get_array_memory_size).sum::<usize>();
        let mut entries = self.entries();
        entries.retain(|entry| entry.sql != sql);
        if entries.iter().map(|entry| entry.bytes).sum::<usize>() + bytes <= BYTES_MAX {
            entries.push(Entry { sql, digest, batches, bytes, added: Instant::now() });
        }
    }
}
