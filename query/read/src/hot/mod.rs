//! Reads hot rows.
//!
//! Most hot rows are in the listener's memory as well as in its journal, and `search` filters them there. A *cold*
//! segment is one that is only in the journal, so a query has to decode it first.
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
    /// The rows of all tables that are not stored, as of now. Messages may be [compact](metlog_model::streams), which
    /// means that the fields that many rows share are held only once.
    fn rows(&self) -> BoxFuture<'_, Result<HotRows, ArrowError>>;
    /// The `senders` table: one row for each program that sends to the listener, with how much of its data was lost.
    /// `senders_schema` in the listener defines the columns.
    fn senders(&self) -> Result<RecordBatch, ArrowError>;
    /// Queries are meant to see some inputs in full, such as the files given to `metlog open`. While the listener is
    /// still reading such an input, this returns a message that says so, and results are marked as partial.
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
