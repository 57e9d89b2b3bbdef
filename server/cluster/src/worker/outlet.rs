//! Buffers rows that this worker computes for another server's worker in a distributed query.
//!
//! An [`Outlet`] holds one partition of the output of a task. Batches are packed into chunks, and each call from the
//! other worker takes one chunk.
use super::Rows;
use crate::packet::HEAD_BYTES_MAX;
use arrow::array::RecordBatch;
use arrow::ipc::reader::StreamReader;
use arrow::ipc::writer::StreamWriter;
use datafusion::common::{exec_err, internal_err};
use datafusion::error::Result;
use futures::{FutureExt, StreamExt};
use metlog_fleet::servers::MESSAGE_BYTES_MAX;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::timeout;

/// Batches that are ready together share a chunk, until the chunk has this many bytes.
const CHUNK_BYTES: usize = 1 << 20;

/// A call is answered after this long even without rows, so that the caller can tell a busy worker from a frozen one.
const ANSWER_WITHIN: Duration = Duration::from_millis(500);

/// Encoded batches. Each batch is a separate Arrow stream, because a stream has only one schema, and the batches of a
/// SQL `UNION` may differ in which columns are nullable.
#[derive(Default)]
pub(super) struct Chunk {
    pub(super) bytes: Vec<u8>,
    pub(super) is_last: bool,
}

pub(super) struct Outlet {
    chunks: mpsc::Receiver<Result<Chunk>>,
    /// The number of calls so far, which is the `sequence` that the next call must have.
    calls: u64,
}

impl Outlet {
    /// Returns an outlet for `rows`, and a future that fills the outlet. The future stays at most two chunks ahead of
    /// the calls.
    pub(super) fn new(mut rows: Rows) -> (Outlet, impl Future<Output = ()> + Send) {
        let (sender, chunks) = mpsc::channel(1);
        let fill = async move {
            loop {
                let chunk = next_chunk(&mut rows).await;
                let has_more = chunk.as_ref().is_ok_and(|chunk| !chunk.is_last);
                if sender.send(chunk).await.is_err() || !has_more {
                    return;
                }
            }
        };
        (Outlet { chunks, calls: 0 }, fill)
    }

    /// Returns the next chunk, or an empty chunk if no rows are ready in time. Fails if `sequence` is out of order.
    pub(super) async fn next(&mut self, sequence: u64) -> Result<Chunk> {
        if sequence != self.calls {
            return exec_err!("call {sequence} for some rows came in place of call {}", self.calls);
        }
        self.calls += 1;
        match timeout(ANSWER_WITHIN, self.chunks.recv()).await {
            Ok(Some(chunk)) => chunk,
            Ok(None) => internal_err!("a task ended before its last rows"),
            Err(_) => Ok(Chunk::default()),
        }
    }
}

async fn next_chunk(rows: &mut Rows) -> Result<Chunk> {
    let mut bytes = Vec::new();
    let mut next = rows.next().await;
    while let Some(batch) = next {
        let batch = batch?;
        let mut writer = StreamWriter::try_new(&mut bytes, &batch.schema())?;
        writer.write(&batch)?;
        writer.finish()?;
        if bytes.len() > MESSAGE_BYTES_MAX - HEAD_BYTES_MAX {
            return exec_err!("a batch of {} bytes is too large to send to another server", bytes.len());
        }
        let ready = if bytes.len() < CHUNK_BYTES { rows.next().now_or_never() } else { None };
        match ready {
            Some(ready) => next = ready,
            None => return Ok(Chunk { bytes, is_last: false }),
        }
    }
    Ok(Chunk { bytes, is_last: true })
}

/// Decodes the batches of a chunk.
pub(super) fn read_chunk(mut bytes: &[u8]) -> Result<Vec<RecordBatch>> {
    let mut batches = Vec::new();
    while !bytes.is_empty() {
        for batch in StreamReader::try_new(&mut bytes, None)? {
            batches.push(batch?);
        }
    }
    Ok(batches)
}

#[cfg(test)]
mod tests {
    use super::*;
    use arrow::array::{ArrayRef, Int64Array};
    use futures::stream;
    use rand::prelude::*;
    use std::sync::Arc;

    fn batch(values: std::ops::Range<i64>, is_nullable: bool) -> RecordBatch {
        let column: ArrayRef = Arc::new(Int64Array::from_iter_values(values));
        RecordBatch::try_from_iter_with_nullable([("n", column, is_nullable)]).unwrap()
    }

    fn start(rows: Rows) -> Outlet {
        let (outlet, fill) = Outlet::new(rows);
        tokio::spawn(fill);
        outlet
    }

    #[tokio::test]
    async fn chunks_give_back_the_same_batches() {
        let mut random = StdRng::seed_from_u64(0);
        let mut sent = Vec::new();
        for first in 0..40 {
            let rows = [0, 1, 1_000, 70_000][random.random_range(0..4)];
            sent.push(batch(first..first + rows, random.random()));
        }
        let mut outlet = start(stream::iter(sent.clone()).map(Ok).boxed());
        let mut received = Vec::new();
        for sequence in 0.. {
            let chunk = outlet.next(sequence).await.unwrap();
            assert!(chunk.bytes.len() < 2 * CHUNK_BYTES);
            received.extend(read_chunk(&chunk.bytes).unwrap());
            if chunk.is_last {
                break;
            }
        }
        assert_eq!(received, sent);
    }

    #[tokio::test]
    async fn a_repeated_or_skipped_call_fails() {
        let mut outlet = start(stream::repeat(batch(0..70_000, false)).map(Ok).boxed());
        outlet.next(0).await.unwrap();
        for sequence in [0, 2] {
            let error = outlet.next(sequence).await.err().unwrap().to_string();
            assert!(error.contains("in place of call 1"), "{error}");
        }
    }

    #[tokio::test]
    async fn a_call_gets_an_answer_while_there_are_no_rows() {
        let chunk = start(stream::pending().boxed()).next(0).await.unwrap();
        assert!(chunk.bytes.is_empty() && !chunk.is_last);
    }

    #[tokio::test]
    async fn a_task_that_is_dropped_does_not_look_finished() {
        let (mut outlet, fill) = Outlet::new(stream::empty().boxed());
        drop(fill);
        assert!(outlet.next(0).await.is_err());
    }
}
