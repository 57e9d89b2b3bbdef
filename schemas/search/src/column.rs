//! A column of the search index: a dictionary of texts, and for each row a *code*, the position of the row's text in
//! the dictionary. A search tests its condition only once for each distinct text.
//!
//! ```text
//! rows     "GET", null, "PUT", "GET"
//! values   null, "GET", "PUT"
//! codes    1, 0, 2, 1
//! ```
//!
//! A stored column is its decompressed size followed by a zstd frame. The frame has the number of values, their
//! lengths, their bytes, and the codes, which are split into *planes*: first the lowest byte of every code, then the
//! next byte of every code, and so on.
use arrow::array::{ArrayRef, StringArray};
use arrow::buffer::{NullBuffer, OffsetBuffer};
use std::sync::Arc;

/// A low compression level, because codes are nearly random, and higher levels gain nothing.
const ZSTD_LEVEL: i32 = 1;

/// A decoded column of the search index, for consecutive rows.
#[derive(Debug)]
pub struct Column {
    /// The values that the codes refer to. In a column of texts, the first value is null.
    pub values: ArrayRef,
    /// For each row, an index into `values`.
    pub codes: Vec<u32>,
}

/// The number of bytes per code, given the number of values besides null.
fn code_bytes(values: usize) -> usize {
    (values.max(1).ilog2() / 8 + 1) as usize
}

/// Compresses a column's content, to be stored.
pub(super) fn compress(content: &[u8]) -> std::io::Result<Vec<u8>> {
    let frame = zstd::bulk::compress(content, ZSTD_LEVEL)?;
    Ok([&(content.len() as u32).to_le_bytes()[..], &frame].concat())
}

pub(super) fn decompress(bytes: &[u8]) -> Option<Vec<u8>> {
    let (size, frame) = bytes.split_first_chunk()?;
    crate::frame::decompress(frame, u32::from_le_bytes(*size) as usize).ok()
}

/// Serializes a column, without compressing it.
pub(super) fn encode(values: &[&[u8]], codes: &[u32]) -> Vec<u8> {
    let mut content = (values.len() as u32).to_le_bytes().to_vec();
    content.extend(values.iter().flat_map(|value| (value.len() as u32).to_le_bytes()));
    values.iter().for_each(|value| content.extend_from_slice(value));
    for byte in 0..code_bytes(values.len()) {
        content.extend(codes.iter().map(|code| (code >> (8 * byte)) as u8));
    }
    content
}

impl Column {
    pub(super) fn decode(bytes: &[u8], rows: usize) -> Option<Column> {
        let number = |bytes: &[u8; 4]| u32::from_le_bytes(*bytes) as usize;
        let content = decompress(bytes)?;
        let (count, rest) = content.split_first_chunk()?;
        let count = number(count);
        let (lengths, rest) = rest.split_at_checked(count * 4)?;
        let lengths = || lengths.as_chunks().0.iter().map(number);
        let (texts, planes) = rest.split_at_checked(lengths().sum())?;
        if rows == 0 || planes.len() != rows * code_bytes(count) {
            return None;
        }
        let (lowest, higher) = planes.split_at(rows);
        let mut codes: Vec<u32> = lowest.iter().map(|byte| u32::from(*byte)).collect();
        for (at, plane) in (1..).zip(higher.chunks_exact(rows)) {
            codes.iter_mut().zip(plane).for_each(|(code, byte)| *code |= u32::from(*byte) << (8 * at));
        }
        // `fold` is used instead of `any`, whose early exit would keep the compiler from testing several codes at once.
        let is_damaged = codes.iter().fold(false, |found, code| found | (*code > count as u32));
        let offsets = OffsetBuffer::from_lengths([0].into_iter().chain(lengths()));
        let nulls = NullBuffer::from_iter((0..=count).map(|at| at > 0));
        let values = Arc::new(StringArray::try_new(offsets, texts.into(), Some(nulls)).ok()?);
        (!is_damaged).then_some(Column { values, codes })
    }
}
