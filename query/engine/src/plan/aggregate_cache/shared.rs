//! Keeps compressed copies of partial aggregates in the server's cache, which all its workers share.
//!
//! A worker's own cache is small, and ends with the worker. Without the copies, a dashboard would be read again if its
//! states are large, if its next viewer gets other workers, or if that viewer comes minutes later.
//!
//! A worker that has not read an extent does not know its times, and so cannot tell which ends of the query's range
//! belong in the key. A copy is therefore found by its recipe and extents alone, and ends with the rest:
//!
//! ```text
//! the states, as a compressed Arrow stream | each extent's times | the key's time range | the key's comparisons
//! ```
use super::entries::Key;
use super::source::Source;
use super::time_range::TimeRange;
use crate::output::batch_bytes;
use crate::scan::store::cache::{self, ENTRY_BYTES_MAX, RangeCache};
use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use arrow::ipc::reader::StreamReader;
use arrow::ipc::writer::StreamWriter;
use datafusion::error::DataFusionError;
use datafusion::execution::SendableRecordBatchStream;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use futures::stream;
use sha2::{Digest, Sha256};
use std::io::Cursor;
use std::ops::Range;
use std::sync::Arc;

/// zstd's quickest ordinary level, since most queries are never repeated.
const LEVEL: i32 = 1;

fn name(source: &Source, key: &Key) -> cache::Key {
    Sha256::new().chain_update("states").chain_update(source.digest()).chain_update(key.objects).finalize().into()
}

fn conditions(key: &Key) -> impl Iterator<Item = TimeRange> {
    std::iter::once(key.time_range).chain(key.comparisons.iter().copied())
}

/// Returns the states of `extents`, if some worker has computed them for the same conditions on time.
pub(super) async fn get(source: &Source, extents: Range<usize>) -> Option<SendableRecordBatchStream> {
    let key = source.key(extents.clone());
    let mut states = source.session.shared()?.get(name(source, &key)).await?;
    let count = extents.len() + conditions(&key).count();
    let end = states.split_off(states.len().checked_sub(count * TimeRange::BYTES)?);
    let mut ranges = end.as_chunks().0.iter().map(TimeRange::from_bytes);

    for (at, times) in extents.clone().zip(&mut ranges) {
        source.adopt_times(at, times);
    }
    ranges.eq(conditions(&source.key(extents))).then_some(())?;

    let reader = StreamReader::try_new(zstd::Decoder::with_buffer(Cursor::new(states)).ok()?, None).ok()?;
    let schema = reader.schema();
    let batches = reader.map(|batch| batch.map_err(DataFusionError::from));
    Some(Box::pin(RecordBatchStreamAdapter::new(schema, stream::iter(batches))))
}

/// A copy that is being written.
pub(super) struct Writer {
    cache: Arc<dyn RangeCache>,
    stream: StreamWriter<zstd::Encoder<'static, Vec<u8>>>,
}

impl Writer {
    /// Begins a copy, unless there is no shared cache, or another of the scan's copies was too large.
    pub(super) fn new(source: &Source, schema: &SchemaRef) -> Option<Writer> {
        let cache = Arc::clone(source.session.shared().filter(|_| source.is_worth_sharing())?);
        let stream = StreamWriter::try_new(zstd::Encoder::new(Vec::new(), LEVEL).ok()?, schema).ok()?;
        Some(Writer { cache, stream })
    }

    /// Adds states. Returns `None` once the copy is too large.
    pub(super) fn with(mut self, source: &Source, states: &RecordBatch) -> Option<Writer> {
        let bytes_max = source.session.bytes_max().min(ENTRY_BYTES_MAX);
        // A batch can have hundreds of megabytes, which would be compressed in vain.
        let is_written = batch_bytes(states) <= 4 * bytes_max && self.stream.write(states).is_ok();
        if !is_written || self.stream.get_ref().get_ref().len() > bytes_max {
            source.stop_sharing();
            return None;
        }
        Some(self)
    }

    /// Hands over the copy, which must have all states of `extents`.
    pub(super) async fn finish(self, source: &Source, extents: Range<usize>) {
        let Some(mut bytes) = self.stream.into_inner().ok().and_then(|encoder| encoder.finish().ok()) else { return };
        let key = source.key(extents.clone());
        bytes.extend(source.times_of(extents).into_iter().chain(conditions(&key)).flat_map(TimeRange::to_bytes));
        if bytes.len() <= ENTRY_BYTES_MAX {
            self.cache.put(name(source, &key), bytes.into()).await;
        }
    }
}
