//! A scan below an aggregate, and the cache keys of the scan's partial aggregates.
//!
//! A key covers a run of [extents](super::extent). If the key always included the query's time range, a range that
//! slides would never find an entry again. So a key includes an end of the range only if that end cuts through the
//! key's extents. For example, extents with rows from 10:00 to 11:00 have the same key for a range from 09:00 as for a
//! range from 09:05. The same holds for any other comparison with the time column.
//!
//! An extent's own time range is learned from the object's footer when the extent is first read.
use super::entries::{Key, Session};
use super::extent::Extent;
use super::recipe::{Recipe, Times};
use super::time_range::{Overlap, TimeRange};
use crate::scan::objects::ObjectScan;
use datafusion::error::Result;
use std::ops::Range;
use std::slice;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

/// One scan, divided into extents, with the computation that is applied to its rows.
#[derive(Debug)]
pub(super) struct Source {
    pub(super) scan: ObjectScan,
    pub(super) extents: Vec<Extent>,
    pub(super) session: Session,
    /// What is computed, apart from the conditions in `times`.
    recipe: Arc<Recipe>,
    times: Times,
    /// The name of the time column.
    time: &'static str,
    /// The digest of `recipe`, which only a scan with a cache miss needs.
    digest: OnceLock<[u8; 32]>,
    /// True once some states were too large to be [shared](super::shared). The others probably are too.
    is_too_large: AtomicBool,
}

impl Source {
    pub(super) fn new(session: &Session, scan: &ObjectScan, recipe: &Recipe) -> Result<Source> {
        let time = scan.objects().first().map_or("", |object| object.path.table.definition().time);
        let (recipe, times) = recipe.without_times(time)?;
        let extents = Extent::all(scan, !times.is_empty());
        Ok(Source {
            scan: scan.clone(),
            extents,
            session: session.clone(),
            recipe: session.intern(recipe),
            times,
            time,
            digest: OnceLock::new(),
            is_too_large: AtomicBool::new(false),
        })
    }

    pub(super) fn digest(&self) -> [u8; 32] {
        *self.digest.get_or_init(|| self.recipe.digest())
    }

    pub(super) fn is_worth_sharing(&self) -> bool {
        !self.is_too_large.load(Ordering::Relaxed)
    }

    pub(super) fn stop_sharing(&self) {
        self.is_too_large.store(true, Ordering::Relaxed);
    }

    /// Returns how the query's time range overlaps each extent.
    ///
    /// An extent that was never read is assumed to lie within the range, as most do. A wrong guess only affects how the
    /// extents are grouped. It cannot give a wrong result, because the key of an extent with unknown times includes
    /// both ends of the query's range.
    pub(super) fn overlaps(&self) -> Vec<Overlap> {
        let overlap =
            |extent| self.known_times(extent).map_or(Overlap::All, |times| self.times.time_range.overlap(times));
        self.extents.iter().map(overlap).collect()
    }

    fn known_times(&self, extent: &Extent) -> Option<TimeRange> {
        // Without a comparison, the times of the rows do not matter.
        if self.times.is_empty() {
            return Some(TimeRange::ALWAYS);
        }
        self.session.times(&Extent::digest(slice::from_ref(extent))).or_else(|| self.learn_times(extent))
    }

    /// Takes an extent's time range from the object's footer, and remembers it. Returns `None` unless the footer is in
    /// memory.
    fn learn_times(&self, extent: &Extent) -> Option<TimeRange> {
        let footer = self.scan.known_footer(&extent.object)?;
        let times = TimeRange::of_footer(&footer, &extent.bytes(), self.time).unwrap_or(TimeRange::ALWAYS);
        self.session.put_times(Extent::digest(slice::from_ref(extent)), times);
        Some(times)
    }

    /// Remembers the time range of the extent `at`, if another worker has learned it.
    pub(super) fn adopt_times(&self, at: usize, times: TimeRange) {
        if times != TimeRange::ALWAYS {
            self.session.put_times(Extent::digest(&self.extents[at..=at]), times);
        }
    }

    /// Returns the time range of each extent, or all time if that is unknown.
    pub(super) fn times_of(&self, extents: Range<usize>) -> Vec<TimeRange> {
        self.extents[extents].iter().map(|extent| self.known_times(extent).unwrap_or(TimeRange::ALWAYS)).collect()
    }

    pub(super) fn key(&self, extents: Range<usize>) -> Key {
        let of_extents = self.times_of(extents.clone());
        let extents = &self.extents[extents];
        let time_range =
            of_extents.iter().map(|times| self.times.time_range.cuts(*times)).fold(TimeRange::ALWAYS, TimeRange::and);
        let comparisons =
            self.times.comparisons.iter().map(|time_range| time_range.simplified_for(&of_extents)).collect();
        Key { recipe: Arc::clone(&self.recipe), time_range, comparisons, objects: Extent::digest(extents) }
    }

    /// Returns the key for what was just computed from `extents`, whose times are now known from the footers.
    ///
    /// Returns `None` if the next query would not ask for this key, so that nothing is cached. That query will know the
    /// extents' times. It skips the extents outside its time range, and groups extents only if the range overlaps them
    /// all in the same way.
    pub(super) fn key_after_reading(&self, extents: Range<usize>) -> Option<Key> {
        let overlap = |extent| self.times.time_range.overlap(self.known_times(extent).unwrap_or(TimeRange::ALWAYS));
        let overlaps: Vec<Overlap> = self.extents[extents.clone()].iter().map(overlap).collect();
        let is_one_block = overlaps.iter().all(|overlap| *overlap == overlaps[0] && *overlap != Overlap::Nothing);
        is_one_block.then(|| self.key(extents))
    }
}
