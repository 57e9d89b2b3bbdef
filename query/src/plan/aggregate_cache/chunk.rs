//! Cuts the objects of a scan into chunks, the unit of both caching and parallelism.
//!
//! A chunk never spans two days, and each day is cut from its oldest object on. New objects therefore change only the
//! last chunk, and a sliding time range only the chunks of its first day.
use datafusion::datasource::listing::PartitionedFile;
use datafusion::datasource::physical_plan::FileGroup;
use sha2::{Digest, Sha256};
use std::ops::RangeInclusive;

/// Fewer objects are scanned faster as DataFusion splits them, by byte range. More would make the plan too large.
const SCAN_OBJECTS: RangeInclusive<usize> = 8..=50_000;
/// Each chunk has operators of its own.
const CHUNKS_MAX: usize = 1_024;
/// A chunk ends once it has this many compressed bytes.
const CHUNK_BYTES_MAX: u64 = 64 << 20;
/// Opening an object costs about as much as reading this many bytes.
const OPEN_BYTES: u64 = 64 << 10;

/// Whole objects, in path order.
pub(super) struct Chunk {
    pub(super) files: Vec<PartitionedFile>,
    bytes: u64,
}

impl Chunk {
    /// Identifies the objects and their versions: a retried or recovered segment overwrites its objects.
    pub(super) fn digest(&self) -> [u8; 32] {
        let mut digest = Sha256::new();
        for meta in self.files.iter().map(|file| &file.object_meta) {
            for text in [meta.location.as_ref(), meta.e_tag.as_deref().unwrap_or_default()] {
                digest.update(text.len().to_le_bytes());
                digest.update(text);
            }
            digest.update(meta.size.to_le_bytes());
            digest.update(meta.last_modified.timestamp_micros().to_le_bytes());
        }
        digest.finalize().into()
    }
}

/// The chunks of a scan, small enough to keep `threads` busy; `None` if the scan is too small or too large to cache.
pub(super) fn split(groups: &[FileGroup], threads: usize) -> Option<Vec<Chunk>> {
    let mut files: Vec<&PartitionedFile> = groups.iter().flat_map(FileGroup::iter).collect();
    files.sort_by(|a, b| a.path().cmp(b.path()));
    // The optimiser may have split an object into byte ranges.
    files.dedup_by(|a, b| a.path() == b.path());
    if !SCAN_OBJECTS.contains(&files.len()) {
        return None;
    }
    let bytes = |file: &PartitionedFile| file.object_meta.size + OPEN_BYTES;
    let share = files.iter().map(|file| bytes(file)).sum::<u64>() / (4 * threads as u64);
    // A power of two, so that it rarely changes as the scan grows.
    let bytes_max = share.next_power_of_two().min(CHUNK_BYTES_MAX);
    let mut chunks: Vec<Chunk> = Vec::new();
    for file in files {
        let mut whole = file.clone();
        whole.range = None;
        let is_same_day = |chunk: &Chunk| chunk.files[0].partition_values.first() == file.partition_values.first();
        match chunks.last_mut() {
            Some(chunk) if chunk.bytes < bytes_max && is_same_day(chunk) => {
                chunk.bytes += bytes(file);
                chunk.files.push(whole);
            }
            _ => chunks.push(Chunk { bytes: bytes(file), files: vec![whole] }),
        }
    }
    (chunks.len() <= CHUNKS_MAX).then_some(chunks)
}
