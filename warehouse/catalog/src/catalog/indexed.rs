//! Records what the trace index must cover, so that a lookup notices when part of the index is missing.
//!
//! Each index object is named for a listener and a range of its segments. A lookup that finds a gap in the index
//! searches all spans instead.
//!
//! Listeners write and merge the index without the catalog, so a missing index object would otherwise look just like
//! segments without spans. The compactor therefore records the segments that it has seen in the index, and *expects*
//! them from then on. A segment whose index object is deleted on purpose is *retired*, and is never expected again. The
//! catalog has a manifest for each day, but this record belongs to no day. So it is kept in the extra manifest that
//! `spans` has for rows outside the hourly directories.
//!
//! For example, if segments 1 to 9 of `web` are expected, and the index objects cover only 1 to 4 and 7 to 9, then
//! segments 5 and 6 are a gap.
//!
//! A compactor can merge the listeners' index objects into [shards](Shard). A shard is recorded like a listener, with
//! one segment for each of its objects.
use super::Cover;
use super::shard::{IndexScope, Shard, needs_sharding};
use crate::error::{Error, Result};
use metlog_model::trace_index::IndexPath;
use serde::{Deserialize, Serialize};

/// The segments that the trace index is expected to cover.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct IndexedSegments {
    /// The segments for which the index must have an object.
    expected: Cover,
    /// The segments whose entries the compactor has found missing. A listing cannot be relied on to show the gap again:
    /// if 5 is lost and the listener merges 4 and 6, the result is named 4 to 6. So only a repair removes segments from
    /// this set.
    lost: Cover,
    /// The segments whose index objects were deleted on purpose, for example after being merged into shards.
    retired: Cover,
    /// True once the compactor has compared `expected` with the stored spans. Until then, `expected` may have been
    /// taken from an incomplete index.
    pub is_compared: bool,
}

/// Returns the segments that these index objects cover, according to their file names.
pub fn covered_segments<'p>(objects: impl IntoIterator<Item = &'p IndexPath>) -> Cover {
    Cover::from_ranges(objects.into_iter().map(|path| (path.listener.as_str(), path.first..=path.last)))
}

fn is_shard(name: &str) -> bool {
    Shard::from_name(name).is_some()
}

impl IndexedSegments {
    /// Starts expecting segments whose spans have been stored. Retired segments are ignored.
    pub fn expect(&mut self, segments: &Cover) {
        self.expected = self.expected.union(&segments.without(&self.retired));
    }

    /// Returns the segments whose entries may be gone. `covered` has the segments in the names of the index's objects,
    /// and must come from a listing that began after this record was read.
    pub fn gaps(&self, covered: &Cover) -> Cover {
        self.expected.without(covered).union(&self.lost)
    }

    /// True if `listed` lacks an object that a lookup in `scope` needs. The listing must be newer than this record.
    pub fn misses_object(&self, listed: &[IndexPath], scope: &IndexScope) -> bool {
        self.gaps(&covered_segments(listed)).listeners().any(|(name, _)| scope.includes(name))
    }

    /// True if a compactor may have moved entries into shards while `listed` was being listed. The listing could then
    /// have missed the entries in both places, so a lookup must read the catalog again, and ask
    /// [`IndexedSegments::misses_shard`].
    pub fn may_be_sharding(&self, listed: &[IndexPath]) -> bool {
        self.has_shards() || listed.iter().any(|path| is_shard(&path.listener)) || needs_sharding(listed)
    }

    /// True if `listed` lacks an object of a shard that a lookup in `scope` needs. The listing may be older than this
    /// record.
    pub fn misses_shard(&self, listed: &[IndexPath], scope: &IndexScope) -> bool {
        self.gaps(&covered_segments(listed)).listeners().any(|(name, _)| is_shard(name) && scope.includes(name))
    }

    /// True if any object of a shard is expected.
    pub fn has_shards(&self) -> bool {
        self.expected.listeners().any(|(name, _)| is_shard(name))
    }

    /// Returns the path for a new object of a shard. The object's number is above all expected and retired numbers, and
    /// `random` keeps concurrent writers from choosing the same one.
    pub fn new_path(&self, shard: Shard, random: u32) -> IndexPath {
        let listener = shard.name();
        let highest = self.expected.last(&listener).max(self.retired.last(&listener)).unwrap_or_default();
        let number = (((highest >> 32) + 1) << 32) | u64::from(random);
        IndexPath { listener, level: 0, first: number, last: number }
    }

    /// Expects the outputs of a merge instead of the inputs. Inputs that were lost stay recorded as lost.
    ///
    /// # Errors
    /// [`Error::Conflict`] if another compactor has retired an output, or the catalog has been lost meanwhile.
    pub fn replace(&mut self, inputs: &Cover, outputs: &Cover) -> Result<()> {
        if !self.is_compared || outputs.overlaps(&self.retired) {
            return Err(Error::Conflict);
        }
        self.expect(outputs);
        self.retire(&inputs.without(&self.lost));
        Ok(())
    }

    /// Takes over the expected and retired segments of `record`, a backup that has survived the loss of the catalog.
    /// The backup must have no gaps.
    pub fn adopt(&mut self, record: &IndexedSegments) {
        self.expect(&record.expected);
        self.retire(&record.retired);
    }

    /// Returns the given segments that are neither expected nor retired.
    pub fn unknown(&self, segments: &Cover) -> Cover {
        segments.without(&self.expected).without(&self.retired)
    }

    /// Records gaps as lost. A gap stays lost until its segments are retired.
    pub fn note_lost(&mut self, gaps: &Cover) {
        self.lost = self.lost.union(gaps).without(&self.retired);
    }

    /// Stops expecting these segments. The caller must commit this change before deleting their index object.
    pub fn retire(&mut self, segments: &Cover) {
        self.expected = self.expected.without(segments);
        self.lost = self.lost.without(segments);
        // Also retire all lower segments that are not expected, such as segments without spans. That keeps the set
        // small: retiring 3 and 7 stores the one range from 0 to 7.
        self.retired = self.retired.union(segments).filled().without(&self.expected);
    }
}
