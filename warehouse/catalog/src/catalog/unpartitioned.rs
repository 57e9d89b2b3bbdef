//! The manifest of the unknown partition, under [`crate::layout::Day::UNPARTITIONED`]. It has one state, whose `unmerged`
//! are all objects that should be there.
use super::{Cover, HourState, Losses, Manifest};
use crate::layout::Kind;
use crate::storage::Listed;
use metlog_model::object_path::ObjectPath;

impl Manifest {
    /// The state of the unknown partition, in the manifest of that partition.
    pub fn unpartitioned(&self) -> &HourState {
        &self.hours[0]
    }

    /// The state of the unknown partition, for changing it.
    pub fn unpartitioned_mut(&mut self) -> &mut HourState {
        &mut self.hours[0]
    }

    /// True for the guard of a move that this manifest of the unknown partition cannot know of, because it is too old
    /// or was started afresh.
    pub(crate) fn is_unknown_guard(&self, path: &ObjectPath) -> bool {
        matches!(Kind::from(path), Kind::Guard(id) if id.version() > self.version || self.moves.epoch == 0)
    }
}

impl HourState {
    /// The losses of the unknown partition. The listing must include empty objects, and have begun after the manifest
    /// was read.
    pub fn unpartitioned_losses(&self, listing: &[Listed]) -> Losses {
        let missing = self.unmerged.without(&listing.iter().map(|object| &object.path).collect());
        let mut losses = Losses { missing: missing.without(&self.rowless()), ..Losses::default() };
        let damaged = listing.iter().filter(|object| object.meta.size == 0 || self.losses.is_damaged(object));
        damaged.for_each(|object| losses.note_damaged(object));
        losses
    }

    /// Stops expecting these objects. That is committed before they are deleted.
    pub fn release(&mut self, objects: &Cover) {
        self.unmerged = self.unmerged.without(objects);
        // The segments in between had no object here, and leaving them out would take a range for each that had.
        self.released = self.released.union(objects).filled().without(&self.unmerged);
    }
}
