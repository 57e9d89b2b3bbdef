//! A scan below an aggregate, and the cache keys of the scan's partial aggregates.
//!
//! A key covers a run of [parts](super::part), which are small objects (stored Parquet files) or stretches of large
//! ones. If the key always included the query's time range, a range that slides would never find an entry again. So a
//! key includes an end of the range only if that end cuts through the key's parts. For example, parts with rows from
//! 10:00 to 11:00 have the same key for a range from 09:00 as for a range from 09:05. The same holds for any other
//! comparison with the time column.
//!
//! A part's own time range is learned from the object's footer when the part is first read.
use super::entries::{Key, Session};
use super::part::Part;
use super::recipe::{Recipe, Times};
use super::window::{Overlap, Window};
use crate::scan::objects::ObjectScan;
use datafusion::error::Result;
use std::ops::Range;
use std::slice;
use std::sync::Arc;

/// One scan, divided into parts, with the computation that is applied to its rows.
#[derive(Debug)]
pub(super) struct Source {
    pub(super) scan: ObjectScan,
    pub(super) parts: Vec<Part>,
    session: Session,
    /// What is computed, apart from the conditions in `times`.
    recipe: Arc<Recipe>,
    times: Times,
    /// The name of the time column.
    time: &'static str,
}

impl Source {
    pub(super) fn new(session: &Session, scan: &ObjectScan, recipe: &Recipe) -> Result<Source> {
        let time = scan.objects().first().map_or("", |object| object.path.table.definition().time);
        let (recipe, times) = recipe.without_times(time)?;
        let parts = Part::all(scan, !times.is_empty());
        Ok(Source { scan: scan.clone(), parts, session: session.clone(), recipe: session.intern(recipe), times, time })
    }

    /// Returns how the query's time range overlaps each part.
    ///
    /// A part that was never read is assumed to lie within the range, as most do. A wrong guess only affects how the
    /// parts are grouped. It cannot give a wrong result, because the key of a part with unknown times includes both
    /// ends of the query's range.
    pub(super) fn overlaps(&self) -> Vec<Overlap> {
        let overlap = |part| self.known_times(part).map_or(Overlap::All, |times| self.times.window.overlap(times));
        self.parts.iter().map(overlap).collect()
    }

    fn known_times(&self, part: &Part) -> Option<Window> {
        // Without a comparison, the times of the rows do not matter.
        if self.times.is_empty() {
            return Some(Window::ALWAYS);
        }
        self.session.times(&Part::digest(slice::from_ref(part))).or_else(|| self.learn_times(part))
    }

    /// Takes a part's time range from the object's footer, and remembers it. Returns `None` unless the footer is in
    /// memory.
    fn learn_times(&self, part: &Part) -> Option<Window> {
        let footer = self.scan.known_footer(&part.object)?;
        let times = Window::of_footer(&footer, &part.bytes(), self.time).unwrap_or(Window::ALWAYS);
        self.session.put_times(Part::digest(slice::from_ref(part)), times);
        Some(times)
    }

    pub(super) fn key(&self, parts: Range<usize>) -> Key {
        let parts = &self.parts[parts];
        let of_parts = Vec::from_iter(parts.iter().map(|part| self.known_times(part).unwrap_or(Window::ALWAYS)));
        let window = of_parts.iter().map(|times| self.times.window.cuts(*times)).fold(Window::ALWAYS, Window::and);
        let comparisons = self.times.comparisons.iter().map(|window| window.simplified_for(&of_parts)).collect();
        Key { recipe: Arc::clone(&self.recipe), window, comparisons, objects: Part::digest(parts) }
    }

    /// Returns the key for what was just computed from `parts`, whose times are now known from the footers.
    ///
    /// Returns `None` if the next query would not ask for this key, so that nothing is cached. That query will know the
    /// parts' times. It skips the parts outside its time range, and groups parts only if the range overlaps them all in
    /// the same way.
    pub(super) fn key_after_reading(&self, parts: Range<usize>) -> Option<Key> {
        let overlap = |part| self.times.window.overlap(self.known_times(part).unwrap_or(Window::ALWAYS));
        let overlaps: Vec<Overlap> = self.parts[parts.clone()].iter().map(overlap).collect();
        let is_one_block = overlaps.iter().all(|overlap| *overlap == overlaps[0] && *overlap != Overlap::Nothing);
        is_one_block.then(|| self.key(parts))
    }
}
