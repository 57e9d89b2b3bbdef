//! One partition of a task on its way to another worker: batches become chunks, each of which answers one call.
use super::Rows;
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

/// Batches that are ready at once share a chunk, until it has this many bytes.
const CHUNK_BYTES: usize = 1 << 20;

/// A chunk leaves this much of a message for the message's head.
const HEAD_BYTES: usize = 64 << 10;

/// A call is answered after this long even without rows, so that the caller can tell a busy worker from a frozen one.
const ANSWER_WITHIN: Duration = Duration::from_millis(500);

/// Some batches, each as an Arrow stream of its own: those of a union may differ in which columns are nullable.
#[derive(Default)]
pub(super) struct Chunk {
    pub(super) bytes: Vec<u8>,
    pub(super) is_last: bool,
}

pub(super) struct Outlet {
    chunks: mpsc::Receiver<Result<Chunk>>,
    calls: u64,
}

impl Outlet {
    /// The outlet of some rows, and the work that fills it. That work stays at most two chunks ahead of the calls.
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

    /// The answer to the call with this number.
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
        if bytes.len() > MESSAGE_BYTES_MAX - HEAD_BYTES {
            return exec_err!("a batch of {} bytes is too large to send to another server", bytes.len());
        }
        match (bytes.len() < CHUNK_BYTES).then(|| rows.next().now_or_never()).flatten() {
            Some(ready) => next = ready,
            None => return Ok(Chunk { bytes, is_last: false }),
        }
    }
    Ok(Chunk { bytes, is_last: true })
}

/// The batches in a chunk's bytes.
pub(super) fn read_chunk(mut bytes: &[u8]) -> Result<Vec<RecordBatch>> {
    let mut batches = Vec::new();
    while !bytes.is_empty() {
        for batch in StreamReader::try_new(&mut bytes, None)? {
            batches.push(batch?);
        }
    }
    Ok(batches)
}
