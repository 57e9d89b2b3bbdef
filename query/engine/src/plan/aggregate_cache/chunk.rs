//! Cuts the objects of a scan into chunks, the unit of both caching and parallelism.
//!
//! A chunk never spans two days, and each day is cut from its oldest object on. New objects therefore change only the
//! last chunk, and a sliding time range only the chunks of its first day. Daily objects are cut by longer periods.
use crate::scan::objects::Object;
use crate::scan::store::cache::digest_version;
use sha2::{Digest, Sha256};
use std::ops::Range;

/// Fewer objects are scanned faster in pieces, on all threads.
const SCAN_OBJECTS_MIN: usize = 8;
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
/// Opening an object costs about as much as reading this many bytes.
const OPEN_BYTES: u64 = 64 << 10;

/// Identifies objects and their versions.
pub(super) fn digest(objects: &[Object]) -> [u8; 32] {
    let mut digest = Sha256::new();
    objects.iter().for_each(|object| digest_version(&mut digest, &object.meta));
    digest.finalize().into()
}

/// The chunks of a scan's objects, small enough to keep `threads` busy; `None` if the scan is too small or too large to
/// cache.
pub(super) fn split(objects: &[Object], threads: usize) -> Option<Vec<Range<usize>>> {
    if objects.iter().map(|object| if object.is_daily() { DAILY_WEIGHT } else { 1 }).sum::<usize>() < SCAN_OBJECTS_MIN {
        return None;
    }
    let bytes = |object: &Object| object.meta.size + OPEN_BYTES;
    let period = |object: &Object| {
        let days = if object.is_daily() { DAILY_DAYS } else { 1 };
        object.path.partition.hour().map(|hour| (days, hour.days().div_euclid(days)))
    };
    let share = objects.iter().map(bytes).sum::<u64>() / (4 * threads as u64);
    // A power of two, so that it rarely changes as the scan grows.
    let bytes_max = share.next_power_of_two().clamp(CHUNK_BYTES_MIN, CHUNK_BYTES_MAX);
    let mut chunks = Vec::<Range<usize>>::new();
    let mut chunk_bytes = 0;
    for (at, object) in objects.iter().enumerate() {
        match chunks.last_mut() {
            Some(chunk) if chunk_bytes < bytes_max && period(&objects[chunk.start]) == period(object) => chunk.end += 1,
            _ => {
                chunks.push(at..at + 1);
                chunk_bytes = 0;
            }
        }
        chunk_bytes += bytes(object);
    }
    (chunks.len() <= CHUNKS_MAX).then_some(chunks)
}
