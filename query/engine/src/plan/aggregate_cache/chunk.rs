//! Cuts a scan of objects into *chunks*, each of which is aggregated and cached separately. A chunk is a run of
//! [extents](super::extent).
//!
//! A cache entry is found again only if the next query forms the same chunk. So each day is cut separately, starting
//! from its oldest object. New objects then usually change only the last chunk, and a sliding time range changes only
//! the chunks of its first day. A chunk spans several days only if it consists of *daily* objects, which each hold a
//! whole day. Up to `DAILY_DAYS` of these can share a chunk.
//!
//! The chunks that do change are the last one, and any in which the time range begins or ends. These are cut further
//! into [`blocks`], so that most of their work can still be reused.
use super::extent::Extent;
use super::time_range::Overlap;
use crate::scan::objects::OPEN_BYTES;
use std::ops::Range;

/// A scan of fewer objects is too cheap to be worth a cache entry, unless it reaches `SCAN_BYTES_MIN`.
const SCAN_OBJECTS_MIN: usize = 8;
/// A scan of this many bytes is worth caching, however few objects it has.
const SCAN_BYTES_MIN: u64 = 256 << 10;
/// A daily object counts as this many objects towards `SCAN_OBJECTS_MIN`.
const DAILY_WEIGHT: usize = 4;
/// Daily objects within a period of this many days can share a chunk, and so be fetched together.
const DAILY_DAYS: i64 = 32;
/// The number of chunks is limited, because each chunk gets its own copy of the operators.
const CHUNKS_MAX: usize = 1_024;
/// A chunk ends when it reaches a target size, in compressed bytes. This is the largest target, unless a scan would
/// then have more than `CHUNKS_MAX` chunks.
const CHUNK_BYTES_MAX: u64 = 64 << 20;
/// The smallest target size. A thread reads one chunk at a time, so with smaller chunks too few requests to the store
/// would run in parallel.
const CHUNK_BYTES_MIN: u64 = 2 << 20;

/// Groups a scan's extents into chunks that are small enough to keep `threads` busy. Returns `None` if the scan is too
/// small or too large to cache.
pub(super) fn split(extents: &[Extent], threads: usize) -> Option<Vec<Range<usize>>> {
    let size = |extent: &Extent| extent.bytes().end - extent.bytes().start;
    let count: usize = extents.iter().map(|extent| if extent.object.is_daily() { DAILY_WEIGHT } else { 1 }).sum();
    if count < SCAN_OBJECTS_MIN && extents.iter().map(size).sum::<u64>() < SCAN_BYTES_MIN {
        return None;
    }
    // `OPEN_BYTES` expresses the cost of opening an object as a number of bytes.
    let bytes = |extent: &Extent| size(extent) + OPEN_BYTES;
    // Only extents of the same period can share a chunk.
    let period = |Extent { object, .. }: &Extent| {
        let days = if object.is_daily() { DAILY_DAYS } else { 1 };
        object.path.partition.hour().map(|hour| (days, hour.days().div_euclid(days)))
    };
    let total: u64 = extents.iter().map(bytes).sum();
    // Aim for about four chunks per thread.
    let share = total / (4 * threads as u64);
    // Round the target size to a power of two. It then rarely changes as the scan grows, so the next query forms the
    // same chunks.
    let bytes_max = share.next_power_of_two().clamp(CHUNK_BYTES_MIN, CHUNK_BYTES_MAX);
    // A very large scan gets larger chunks than `CHUNK_BYTES_MAX`, so that it stays within `CHUNKS_MAX`.
    let bytes_max = bytes_max.max((2 * total / CHUNKS_MAX as u64).next_power_of_two());
    let mut chunks = Vec::<Range<usize>>::new();
    let mut chunk_bytes = 0;
    for (at, extent) in extents.iter().enumerate() {
        match chunks.last_mut() {
            Some(chunk) if chunk_bytes < bytes_max && period(&extents[chunk.start]) == period(extent) => chunk.end += 1,
            _ => {
                chunks.push(at..at + 1);
                chunk_bytes = 0;
            }
        }
        chunk_bytes += bytes(extent);
    }
    (chunks.len() <= CHUNKS_MAX).then_some(chunks)
}

/// A run of neighbouring extents that are all within the query's time range, all outside it, or all possibly cut by one
/// of its ends.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Block {
    pub(super) extents: Range<usize>,
    pub(super) overlap: Overlap,
}

/// Cuts a chunk into blocks, which are cached separately. `overlaps` has an entry for every extent of the scan.
///
/// A chunk that is likely to gain or lose extents by the next query is cut into blocks of 1, 2, 4… extents. Each block
/// begins at a multiple of its length. For example, 6 extents are cut into 4 and 2. When a seventh arrives, the blocks
/// are 4, 2 and 1, so only the new extent is read. Most blocks thus survive a change, and there are still only a few. A
/// chunk of daily objects is not cut in this way, because it rarely changes, and its objects are better fetched
/// together.
pub(super) fn blocks(chunk: Range<usize>, overlaps: &[Overlap], is_daily: bool) -> Vec<Block> {
    let mut blocks = Vec::new();
    let mut start = chunk.start;
    for run in overlaps[chunk.clone()].chunk_by(|a, b| a == b) {
        let overlap = run[0];
        let end = start + run.len();
        // A chunk that is wholly within the range, and is not the scan's last, will be the same in the next query.
        let is_settled = is_daily || (run.len() == chunk.len() && chunk.end < overlaps.len());
        while start < end {
            let length = match overlap == Overlap::All && !is_settled {
                true => 1 << (start - chunk.start).trailing_zeros().min((end - start).ilog2()),
                false => end - start,
            };
            blocks.push(Block { extents: start..start + length, overlap });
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
        let cut = |chunk| Vec::from_iter(blocks(chunk, &overlaps, false).into_iter().map(|block| block.extents));
        assert_eq!(cut(0..17), [0..2, 2..3, 3..4, 4..8, 8..16, 16..17]);
        assert_eq!(cut(17..34).len(), 1);
        assert_eq!(cut(34..41), [34..38, 38..40, 40..41]);
        assert_eq!(blocks(34..41, &overlaps, true).len(), 1);
    }
}
