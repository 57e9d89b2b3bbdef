//! The results of planning one hour: merges to run before the day's manifest is committed, or an action to carry out
//! after that commit.
//!
//! An action deletes objects from the table's directory. So an action runs only after a commit has told metlog's
//! readers not to use these objects, and after they have left the Iceberg metadata. Every action is safe to repeat
//! after a crash.
use super::merge::Merges;
use crate::layout::MergedId;
use crate::storage::Listed;
use object_store::path::Path;

/// A change to an hour's objects, together with the listing on which the decision was based.
#[derive(Debug)]
pub(super) enum Action {
    /// Puts these merged objects, which are in the state `Replacing`, into the table and deletes their inputs.
    Replace(Vec<Listed>, Vec<MergedId>),
    /// Deletes objects that no reader uses.
    Delete(Vec<Path>),
    /// Deletes all objects of an hour that has expired.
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

/// The result of planning one hour.
pub(super) enum HourOutcome {
    /// The hour needs no more work in this run of the compactor.
    Finished,
    /// These merges must run before the commit. The second field is the hour's listing, which contains their inputs.
    Merge(Merges, Vec<Listed>),
    /// The hour must be planned again after the commit, because inputs are still unmerged or merged objects may lack
    /// their summaries or rollups.
    MoreToMerge,
    /// This action must run after the commit.
    Act(Action),
}
