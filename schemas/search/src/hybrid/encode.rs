//! Writes the small numbers in a Parquet page: dictionary indices, and the levels that describe lists. The parent
//! module shows how the numbers are stored.
//!
//! Each item of a list, and each empty list, has two levels. The repetition level is 0 at the start of a row, and the
//! definition level tells an item from an empty list:
//!
//! ```text
//! rows          ["a",      "b"]       []       ["c"]
//! repetition    0          1          0        0
//! definition    present    present    empty    present
//! ```
use metlog_model::wire::varint;

/// The lengths of a page's lists, as pairs of a length and the number of consecutive rows with that length. For
/// example, the lengths 2, 2, 2, 0 are kept as `(2, 3), (0, 1)`.
#[derive(Default)]
pub struct Lengths(Vec<(usize, usize)>);

impl Lengths {
    /// Adds consecutive rows whose lists all have this length.
    #[inline(always)]
    pub fn push(&mut self, length: usize, rows: usize) {
        match self.0.last_mut() {
            Some((last, count)) if *last == length => *count += rows,
            _ => self.0.push((length, rows)),
        }
    }

    /// Writes the lengths into a page as repetition and definition levels, clears them, and returns the number of
    /// levels. An empty list gets the definition level `empty`, and each item of a list gets `present`.
    pub fn write(&mut self, empty: u8, present: u8, page: &mut Vec<u8>) -> usize {
        with_length(page, |page| self.write_repetition(page));
        with_length(page, |page| {
            for alike in self.0.chunk_by(|a, b| (a.0 == 0) == (b.0 == 0)) {
                repeated(levels(alike), &[if alike[0].0 == 0 { empty } else { present }], page);
            }
        });
        levels(&std::mem::take(&mut self.0))
    }

    /// Writes one bit for each level: 0 starts a row, and 1 continues the row's list.
    fn write_repetition(&self, page: &mut Vec<u8>) {
        if self.0.iter().all(|(length, _)| *length <= 1) {
            return repeated(levels(&self.0), &[0], page);
        }
        let bits = packed(levels(&self.0), 1, page);
        bits.fill(u8::MAX);
        let mut at = 0;
        for (length, rows) in &self.0 {
            for _ in 0..*rows {
                bits[at / 8] &= !(1 << (at % 8));
                at += length.max(&1);
            }
        }
    }
}

/// Counts the levels of one kind: one for each item, and one for each empty list.
fn levels(lengths: &[(usize, usize)]) -> usize {
    lengths.iter().map(|(length, rows)| length.max(&1) * rows).sum()
}

/// Appends dictionary indices, preceded by their width. The width is rounded up to 1, 2 or 4 bits or to whole bytes, so
/// that repeated indices give repeated bytes, which zstd can compress.
pub fn write_indices(indices: &[u32], page: &mut Vec<u8>) {
    // The bits that are set in any index, and those set in all. The two are equal if all indices are the same.
    let (any, all) = indices.iter().fold((0, u32::MAX), |(any, all), index| (any | index, all & index));
    let bits = (u32::BITS - any.leading_zeros()) as usize;
    let width = if bits <= 8 { bits.next_power_of_two() } else { bits.next_multiple_of(8) };
    page.push(width as u8);
    if any == all {
        return repeated(indices.len(), &any.to_le_bytes()[..width.div_ceil(8)], page);
    }
    if indices.is_empty() {
        return;
    }
    let bytes = packed(indices.len(), width, page);
    match width {
        1 => pack_narrow::<8>(indices, bytes),
        2 => pack_narrow::<4>(indices, bytes),
        4 => pack_narrow::<2>(indices, bytes),
        8 => pack_wide::<1>(indices, bytes),
        16 => pack_wide::<2>(indices, bytes),
        24 => pack_wide::<3>(indices, bytes),
        _ => pack_wide::<4>(indices, bytes),
    }
}

fn pack_narrow<const PER_BYTE: usize>(indices: &[u32], bytes: &mut [u8]) {
    let join = |indices: &[u32]| indices.iter().rfold(0, |byte, index| byte << (8 / PER_BYTE) | index) as u8;
    let (whole, rest) = indices.as_chunks::<PER_BYTE>();
    bytes.iter_mut().zip(whole).for_each(|(byte, indices)| *byte = join(indices));
    if !rest.is_empty() {
        bytes[whole.len()] = join(rest);
    }
}

fn pack_wide<const BYTES: usize>(indices: &[u32], bytes: &mut [u8]) {
    for (bytes, index) in bytes.as_chunks_mut::<BYTES>().0.iter_mut().zip(indices) {
        bytes.copy_from_slice(&index.to_le_bytes()[..BYTES]);
    }
}

/// Appends a run of one value.
fn repeated(count: usize, value: &[u8], page: &mut Vec<u8>) {
    varint::put((count as u64) << 1, page);
    page.extend_from_slice(value);
}

/// Appends a bit-packed run of zeros, padded to a multiple of eight values, and returns its bytes.
fn packed(count: usize, width: usize, page: &mut Vec<u8>) -> &mut [u8] {
    let groups = count.div_ceil(8);
    varint::put((groups as u64) << 1 | 1, page);
    let start = page.len();
    page.resize(start + groups * width, 0);
    &mut page[start..]
}

fn with_length(page: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    page.extend_from_slice(&[0; 4]);
    let start = page.len();
    write(page);
    let length = (page.len() - start) as u32;
    page[start - 4..start].copy_from_slice(&length.to_le_bytes());
}
