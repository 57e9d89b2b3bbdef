//! Which segments the trace index must cover. A lookup that finds less searches all spans instead.
//!
//! Listeners write and merge the index without the catalog, so a missing object would otherwise look just like segments
//! without spans. Passes record here what they see of it, in the manifest of the unknown partition of `spans`.
use super::Cover;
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
    /// The segments whose index objects were deleted on purpose, or have been rebuilt under other names.
    retired: Cover,
    /// True once a pass has compared `expected` with the stored spans. Until then it may be from an incomplete index.
    pub is_compared: bool,
}

/// The segments that objects of the index cover, by their names.
pub fn covered_segments<'p>(objects: impl IntoIterator<Item = &'p IndexPath>) -> Cover {
    Cover::from_ranges(objects.into_iter().map(|path| (path.listener.as_str(), path.first..=path.last)))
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
