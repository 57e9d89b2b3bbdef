//! What planning an hour leads to. An action changes the table, so it follows a commit that allows it and
//! an export that releases the hour, and can be repeated.
use super::merge::Merges;
use crate::layout::MergedId;
use crate::storage::Listed;
use object_store::path::Path;

/// A change to an hour's objects, with the listing that it was decided on.
#[derive(Debug)]
pub(super) enum Action {
    /// Swaps the inputs of these merged objects, which are `Replacing`.
    Replace(Vec<Listed>, Vec<MergedId>),
    /// Deletes objects that no reader uses.
    Delete(Vec<Path>),
    /// Deletes all objects.
    Expire(Vec<Listed>),
}

impl Action {
    pub(super) fn objects(&self) -> usize {
        match self {
            Action::Replace(listing, _) | Action::Expire(listing) => listing.len(),
            Action::Delete(paths) => paths.len(),
        }
    }
}

/// What came of planning one hour.
pub(super) enum HourOutcome {
    /// The hour needs no more work in this pass.
    Finished,
    /// These merges, of objects in this listing, are carried out before the commit.
    Merge(Merges, Vec<Listed>),
    /// Inputs are left, or merged objects may lack side objects.
    MoreToMerge,
    /// This is done after the commit.
    Act(Action),
}
