//! *Hot* rows, which are not in the warehouse yet: their source, how they are searched, and the decoding of segments
//! that are only in the journal.
pub mod pushdown;
mod search;
mod text_set;
mod values;

pub use search::CompiledPushdown;
pub use text_set::TextSet;

use arrow::array::RecordBatch;
use arrow::error::ArrowError;
use futures::future::BoxFuture;
use metlog_model::hot::{ColdSegment, Decoder, HotRows};
use metlog_model::table::TableMap;
use std::io;

/// A source of hot rows: a running listener.
pub trait Hot: Send + Sync + 'static {
    /// The rows of all tables that are not stored, as of now. Messages may be [compact](metlog_model::streams).
    fn rows(&self) -> BoxFuture<'_, Result<HotRows, ArrowError>>;
    /// One row per sender: see `senders_schema` in the listener.
    fn senders(&self) -> Result<RecordBatch, ArrowError>;
    /// If queries are meant to see the whole of an input, and the listener has not finished reading that input,
    /// describes what is left. Results are partial until this method returns `None`.
    fn backlog(&self) -> Option<String> {
        None
    }
}

/// How many bytes of a segment are read at a time.
const CHUNK_BYTES: usize = 1 << 20;

/// Decodes all rows of a segment that is only in the journal. This function blocks, and is CPU-bound.
///
/// # Errors
/// If the segment cannot be read or decoded.
pub fn decode_cold(segment: &dyn ColdSegment, decoder: &Decoder) -> Result<TableMap<Vec<RecordBatch>>, ArrowError> {
    let mut bytes = Vec::new();
    while read_more(segment, &mut bytes)? {}
    decoder(&segment.description(), &bytes)
}

/// Reads the next chunk; false at the end.
fn read_more(segment: &dyn ColdSegment, bytes: &mut Vec<u8>) -> io::Result<bool> {
    let chunk = chunk(segment, bytes.len() as u64)?;
    bytes.extend_from_slice(&chunk);
    Ok(!chunk.is_empty())
}

/// One chunk of a segment, starting at `offset`; empty at the end.
pub fn chunk(segment: &dyn ColdSegment, offset: u64) -> io::Result<Vec<u8>> {
    let left = segment.bytes()?.saturating_sub(offset);
    let mut bytes = vec![0; left.min(CHUNK_BYTES as u64) as usize];
    let read = segment.read_at(&mut bytes, offset)?;
    bytes.truncate(read);
    Ok(bytes)
}
