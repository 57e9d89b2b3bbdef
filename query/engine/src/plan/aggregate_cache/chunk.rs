//! Cuts the [parts](super::part) of a scan into chunks, the unit of both caching and parallelism.
//!
//! A chunk never spans two days, and each day is cut from its oldest object on. New objects therefore change only the
//! last chunk, and a sliding time range only the chunks of its first day. Daily objects are cut by longer periods.
//!
//! The last chunk, and one in which the time range begins or ends, are cut further into [`blocks`].
use super::part::Part;
use super::window::Overlap;
use crate::scan::objects::OPEN_BYTES;
use std::ops::Range;

/// A scan with fewer objects and fewer bytes than these costs too little to be worth an entry.
const SCAN_OBJECTS_MIN: usize = 8;
const SCAN_BYTES_MIN: u64 = 256 << 10;
/// A daily object counts as this many.
const DAILY_WEIGHT: usize = 4;
/// The days of daily objects that can share a chunk, and so be fetched together.
const DAILY_DAYS: i64 = 32;
/// Each chunk has operators of its own.
const CHUNKS_MAX: usize = 1_024;
/// A chunk ends once it has this many compressed bytes.
const CHUNK_BYTES_MAX: u64 = 64 << 20;
/// A thread reads one chunk at a time, so smaller ones would leave few requests in flight.
const CHUNK_BYTES_MIN: u64 = 2 << 20;

/// The chunks of a scan's parts, small enough to keep `threads` busy; `None` if the scan is too small or too large to
/// cache.
pub(super) fn split(parts: &[Part], threads: usize) -> Option<Vec<Range<usize>>> {
    let size = |part: &Part| part.bytes().end - part.bytes().start;
    let count: usize = parts.iter().map(|part| if part.object.is_daily() { DAILY_WEIGHT } else { 1 }).sum();
    if count < SCAN_OBJECTS_MIN && parts.iter().map(size).sum::<u64>() < SCAN_BYTES_MIN {
        return None;
    }
    let bytes = |part: &Part| size(part) + OPEN_BYTES;
    let period = |Part { object, .. }: &Part| {
        let days = if object.is_daily() { DAILY_DAYS } else { 1 };
        object.path.partition.hour().map(|hour| (days, hour.days().div_euclid(days)))
    };
    let total: u64 = parts.iter().map(bytes).sum();
    let share = total / (4 * threads as u64);
    // A power of two, so that it rarely changes as the scan grows.
    let bytes_max = share.next_power_of_two().clamp(CHUNK_BYTES_MIN, CHUNK_BYTES_MAX);
    // The hours of a large fleet would otherwise have too many chunks.
    let bytes_max = bytes_max.max((2 * total / CHUNKS_MAX as u64).next_power_of_two());
    let mut chunks = Vec::<Range<usize>>::new();
    let mut chunk_bytes = 0;
    for (at, part) in parts.iter().enumerate() {
        match chunks.last_mut() {
            Some(chunk) if chunk_bytes < bytes_max && period(&parts[chunk.start]) == period(part) => chunk.end += 1,
            _ => {
                chunks.push(at..at + 1);
                chunk_bytes = 0;
            }
        }
        chunk_bytes += bytes(part);
    }
    (chunks.len() <= CHUNKS_MAX).then_some(chunks)
}

/// Neighbouring parts that a time range treats alike.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Block {
    pub(super) parts: Range<usize>,
    pub(super) overlap: Overlap,
}

/// The blocks of a chunk, which are cached separately. `overlaps` are those of all parts of the scan.
///
/// Where a chunk gains or loses parts from one query to the next, its blocks have 1, 2, 4… parts, and begin at
/// multiples of their lengths. Most of them then outlast a change, and there are still only a few. Daily objects
/// change too rarely for that, and are better fetched together.
pub(super) fn blocks(chunk: Range<usize>, overlaps: &[Overlap], is_daily: bool) -> Vec<Block> {
    let mut blocks = Vec::new();
    let mut start = chunk.start;
    for run in overlaps[chunk.clone()].chunk_by(|a, b| a == b) {
        let overlap = run[0];
        let end = start + run.len();
        let is_settled = is_daily || (run.len() == chunk.len() && chunk.end < overlaps.len());
        while start < end {
            let length = match overlap == Overlap::All && !is_settled {
                true => 1 << (start - chunk.start).trailing_zeros().min((end - start).ilog2()),
                false => end - start,
            };
            blocks.push(Block { parts: start..start + length, overlap });
            start += length;
        }
    }
    blocks
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_chunks_that_change_are_cut_into_blocks() {
        let mut overlaps = [Overlap::All; 41];
        overlaps[..2].fill(Overlap::Nothing);
        overlaps[2] = Overlap::Unknown;
        let cut = |chunk| Vec::from_iter(blocks(chunk, &overlaps, false).into_iter().map(|block| block.parts));
        assert_eq!(cut(0..17), [0..2, 2..3, 3..4, 4..8, 8..16, 16..17]);
        assert_eq!(cut(17..34).len(), 1);
        assert_eq!(cut(34..41), [34..38, 38..40, 40..41]);
        assert_eq!(blocks(34..41, &overlaps, true).len(), 1);
    }
}
