//! Which segments the trace index must cover. A lookup that finds less searches all spans instead.
//!
//! Listeners write and merge the index without the catalog, so a missing object would otherwise look just like segments
//! without spans. Passes record here what they see of it, in the manifest of the unknown partition of `spans`.
//!
//! The objects of shards are recorded in the same way, each as one segment.
use super::Cover;
use super::shard::{IndexScope, Shard, needs_sharding};
use crate::error::{Error, Result};
use metlog_model::trace_index::IndexPath;
use serde::{Deserialize, Serialize};

/// The segments that the trace index is expected to cover.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct IndexedSegments {
    expected: Cover,
    /// The segments whose entries a pass has found missing. A listener may since have merged their neighbours into an
    /// object whose name spans them, so only a repair takes them out of this.
    lost: Cover,
    /// The segments whose index objects were deleted on purpose, or whose entries are now under other names.
    retired: Cover,
    /// True once a pass has compared `expected` with the stored spans. Until then it may be from an incomplete index.
    pub is_compared: bool,
}

/// The segments that objects of the index cover, by their names.
pub fn covered_segments<'p>(objects: impl IntoIterator<Item = &'p IndexPath>) -> Cover {
    Cover::from_ranges(objects.into_iter().map(|path| (path.listener.as_str(), path.first..=path.last)))
}

fn is_shard(name: &str) -> bool {
    Shard::from_name(name).is_some()
}

impl IndexedSegments {
    /// Adds segments whose objects have been stored.
    pub fn expect(&mut self, segments: &Cover) {
        self.expected = self.expected.union(&segments.without(&self.retired));
    }

    /// The segments whose entries may be gone, given those that a later listing of the index covers.
    pub fn gaps(&self, covered: &Cover) -> Cover {
        self.expected.without(covered).union(&self.lost)
    }

    /// True if a later listing of the index lacks something that a lookup needs.
    pub fn misses_object(&self, listed: &[IndexPath], scope: &IndexScope) -> bool {
        self.gaps(&covered_segments(listed)).listeners().any(|(name, _)| scope.includes(name))
    }

    /// True if a compactor may have merged entries during this later listing. That could then have missed them in both
    /// places, so a lookup must read the catalog again, and ask [`IndexedSegments::misses_shard`].
    pub fn may_be_sharding(&self, listed: &[IndexPath]) -> bool {
        self.has_shards() || listed.iter().any(|path| is_shard(&path.listener)) || needs_sharding(listed)
    }

    /// True if an earlier listing of the index lacks an object of a shard that a lookup needs.
    pub fn misses_shard(&self, listed: &[IndexPath], scope: &IndexScope) -> bool {
        self.gaps(&covered_segments(listed)).listeners().any(|(name, _)| is_shard(name) && scope.includes(name))
    }

    /// True if it expects an object of a shard.
    pub fn has_shards(&self) -> bool {
        self.expected.listeners().any(|(name, _)| is_shard(name))
    }

    /// The path for a new object of a shard. Its number is above all that are retired, and `random` keeps it apart from
    /// the others that are being written.
    pub fn new_path(&self, shard: Shard, random: u32) -> IndexPath {
        let listener = shard.name();
        let highest = self.expected.last(&listener).max(self.retired.last(&listener)).unwrap_or_default();
        let number = (((highest >> 32) + 1) << 32) | u64::from(random);
        IndexPath { listener, level: 0, first: number, last: number }
    }

    /// Expects the outputs of a merge instead of its inputs. What was lost among those stays lost.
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

    /// Learns from a record that has outlasted the catalog, and that has no gaps.
    pub fn adopt(&mut self, record: &IndexedSegments) {
        self.expect(&record.expected);
        self.retire(&record.retired);
    }

    /// Those of these segments that are neither expected nor retired.
    pub fn unknown(&self, segments: &Cover) -> Cover {
        segments.without(&self.expected).without(&self.retired)
    }

    /// Remembers gaps until they are retired.
    pub fn note_lost(&mut self, gaps: &Cover) {
        self.lost = self.lost.union(gaps).without(&self.retired);
    }

    /// Stops expecting these segments. That is committed before their object is deleted.
    pub fn retire(&mut self, segments: &Cover) {
        self.expected = self.expected.without(segments);
        self.lost = self.lost.without(segments);
        // The segments in between had no spans, and leaving them out would take a range for each that had.
        self.retired = self.retired.union(segments).filled().without(&self.expected);
    }
}
