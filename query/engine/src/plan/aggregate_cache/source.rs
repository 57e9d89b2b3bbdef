//! A scan below an aggregate, and the keys of its partial aggregates.
//!
//! A key has only those ends of the query's time range that cut through its parts, so a later query with another
//! range finds the others. The times of a part are learned from its object's footer, when it is first read.
use super::entries::{Key, Session};
use super::part::Part;
use super::recipe::Recipe;
use super::window::{Overlap, Window};
use crate::scan::objects::ObjectScan;
use std::ops::Range;
use std::slice;
use std::sync::Arc;

#[derive(Debug)]
pub(super) struct Source {
    pub(super) scan: ObjectScan,
    pub(super) parts: Vec<Part>,
    session: Session,
    /// What is computed from the rows within `window`.
    recipe: Arc<Recipe>,
    window: Window,
    /// The name of the time column.
    time: &'static str,
}

impl Source {
    pub(super) fn new(session: &Session, scan: &ObjectScan, recipe: &Recipe) -> Source {
        let time = scan.objects().first().map_or("", |object| object.path.table.definition().time);
        let (recipe, window) = recipe.without_times(time);
        let parts = Part::all(scan, window != Window::ALWAYS);
        Source { scan: scan.clone(), parts, session: session.clone(), recipe: session.intern(recipe), window, time }
    }

    /// What the time range keeps of each part. One that was never read is expected to be within it, as most are.
    /// That only decides how chunks are cut: its key has the whole range.
    pub(super) fn overlaps(&self) -> Vec<Overlap> {
        let overlap = |part| self.known_times(part).map_or(Overlap::All, |times| self.window.overlap(times));
        self.parts.iter().map(overlap).collect()
    }

    fn known_times(&self, part: &Part) -> Option<Window> {
        // Without a range, the times do not matter.
        if self.window == Window::ALWAYS {
            return Some(Window::ALWAYS);
        }
        self.session.times(&Part::digest(slice::from_ref(part))).or_else(|| self.learn_times(part))
    }

    /// `None` unless the footer is in memory.
    fn learn_times(&self, part: &Part) -> Option<Window> {
        let footer = self.scan.known_footer(&part.object)?;
        let times = Window::of_footer(&footer, &part.bytes(), self.time).unwrap_or(Window::ALWAYS);
        self.session.put_times(Part::digest(slice::from_ref(part)), times);
        Some(times)
    }

    pub(super) fn key(&self, parts: Range<usize>) -> Key {
        let parts = &self.parts[parts];
        let cuts = parts.iter().map(|part| self.window.cuts(self.known_times(part).unwrap_or(Window::ALWAYS)));
        let window = cuts.fold(Window::ALWAYS, Window::and);
        Key { recipe: Arc::clone(&self.recipe), window, objects: Part::digest(parts) }
    }

    /// The key for what was just computed from some parts; `None` if the next query will not ask for it.
    pub(super) fn key_after_reading(&self, parts: Range<usize>) -> Option<Key> {
        let overlap = |part| self.window.overlap(self.known_times(part).unwrap_or(Window::ALWAYS));
        let overlaps: Vec<Overlap> = self.parts[parts.clone()].iter().map(overlap).collect();
        let is_one_block = overlaps.iter().all(|overlap| *overlap == overlaps[0] && *overlap != Overlap::Nothing);
        is_one_block.then(|| self.key(parts))
    }
}
