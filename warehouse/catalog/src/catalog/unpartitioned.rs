//! The manifest of a table's *unknown partition*, the directory for rows that have no hour's directory yet.
//!
//! A manifest normally records the objects of one day. This one is stored as if for the day
//! [`crate::layout::Day::UNPARTITIONED`].
//!
//! The partition has no hours, so the manifest uses only its first [`HourState`]. That state's `unmerged` has all the
//! objects that should exist.
use super::{Cover, HourState, Losses, Manifest};
use crate::layout::Kind;
use crate::storage::Listed;
use metlog_model::object_path::ObjectPath;

impl Manifest {
    /// The state of the unknown partition. Call this only on that partition's manifest.
    pub fn unpartitioned(&self) -> &HourState {
        &self.hours[0]
    }

    /// Like [`Manifest::unpartitioned`], but mutable.
    pub fn unpartitioned_mut(&mut self) -> &mut HourState {
        &mut self.hours[0]
    }

    /// True if `path` is a guard of a move that this manifest cannot know of.
    ///
    /// The manifest cannot know of the move if the guard's ID names a later version of the manifest, or if the manifest
    /// has never recorded a move (`epoch` is 0), as after the loss of the catalog.
    pub(crate) fn is_unknown_guard(&self, path: &ObjectPath) -> bool {
        matches!(Kind::from(path), Kind::Guard(id) if id.version() > self.version || self.moves.epoch == 0)
    }
}

impl HourState {
    /// Returns the missing and the damaged objects of the unknown partition. The listing must include empty objects,
    /// and have begun after the manifest was read.
    pub fn unpartitioned_losses(&self, listing: &[Listed]) -> Losses {
        let missing = self.unmerged.without(&listing.iter().map(|object| &object.path).collect());
        let mut losses = Losses { missing: missing.without(&self.rowless()), ..Losses::default() };
        let damaged = listing.iter().filter(|object| object.meta.size == 0 || self.losses.is_damaged(object));
        damaged.for_each(|object| losses.note_damaged(object));
        losses
    }

    /// Stops expecting these objects, so that their absence is no loss. The caller must commit this change before
    /// deleting the objects.
    pub fn release(&mut self, objects: &Cover) {
        self.unmerged = self.unmerged.without(objects);
        // Each writer numbers its batches of rows, and an object has the number of its batch. Also release all lower
        // numbers that are not expected, such as those of batches that left no object in this partition. That keeps the
        // set small: releasing 3 and 7 stores the one range from 0 to 7.
        self.released = self.released.union(objects).filled().without(&self.unmerged);
    }
}
