//! Decides what one hour needs, by comparing its listing with its manifest.
//!
//! Nothing here writes to the store or reads an object. The decisions only change the hour's state in memory, which the
//! caller commits. The decisions about whether an object survives are plain functions in `rules`.
//!
//! The planner moves each merged object through these states:
//!
//! | state | entered when |
//! |---|---|
//! | `Copy` | a merge has stored the object |
//! | `Replacing` | the hour is old enough, and no listener will store an input again |
//! | `Replaced` | a listing shows the object in the table, and none of its inputs |
//!
//! A listener may store its newest original again, as after a crash.
pub(super) mod rules;

use super::context::{Context, is_guard};
use super::crashes::Crashes;
use super::garbage::GRACE_MICROS;
use super::one_copy::REPLACE_AFTER;
use super::outlines::Outlines;
use super::settings::{Mode, Task, micros};
use crate::catalog::{self, CLOCK_LEAD_MICROS, CLOSED_AFTER_MICROS, Cover, HourState, Merged, Outline, State};
use crate::layout::{self, Kind, MergedId, Side};
use crate::storage::Listed;
use metlog_model::object_path::ObjectPath;
use metlog_model::table::Table;
use metlog_model::time::Hour;
use object_store::ObjectMeta;
use object_store::path::Path;
use std::collections::BTreeMap;

/// The result of listing one hour: its objects, and the trace summaries of its originals.
#[derive(Debug, Default)]
pub(super) struct Listing {
    pub(super) started_at: i64,
    /// In a local warehouse, when the hour's directory had last changed, in µs.
    pub(super) modified_at: Option<i64>,
    pub(super) objects: Vec<Listed>,
    pub(super) summaries: Vec<ObjectMeta>,
}

/// Makes the decisions about the hours of one table.
pub(super) struct Planner<'a> {
    pub(super) context: &'a Context,
    pub(super) task: &'a Task<'a>,
    pub(super) table: Table,
    pub(super) outlines: &'a Outlines,
    pub(super) crashes: &'a Crashes,
    /// The originals in the first listing of each hour, since the work on this day began.
    pub(super) first_listed: &'a BTreeMap<Hour, Cover>,
}

impl Planner<'_> {
    /// True if an hour must be listed in this pass. `is_wanted` means that the caller has a reason of its own, such as
    /// a listener's report of a late object. An hour is also listed if its last listing is older than `age_max` µs.
    pub(super) fn needs_planning(&self, hour: Hour, outline: &Outline, is_wanted: bool, age_max: i64) -> bool {
        let state = outline.head.hour(hour);
        let now = self.context.now();
        let cutoffs = &self.task.cutoffs;
        let sums = outline.hour(hour);
        // An earlier pass has taken this hour out of the export, in order to delete it for the size cap, `max_bytes`.
        // Leave the hour alone until this pass has applied the cap. The hour is then either deleted, or planned as
        // usual, which exports it again.
        let is_up_to_cap = self.context.is_withheld(state) && !cutoffs.expires_all(hour);
        if is_up_to_cap && self.task.awaits_cap {
            return false;
        }
        let is_expiring = if cutoffs.expires_all(hour) {
            !self.is_waiting(state)
        } else {
            cutoffs.rules(hour).is_some_and(|rules| state.checked_rules != Some(rules))
                && sums.replacing_bytes == 0
                && !self.context.refusals.has_any_in(self.table, hour)
        };
        if !self.crashes.allows(self.table, hour, self.task.mode, cutoffs.expires_all(hour)) {
            return false;
        }
        // The reasons to list the hour, in the order of the conditions:
        // - a command such as `metlog compact` lists all hours, or the caller wants this one;
        // - the size cap has spared the hour, so it must be exported again;
        // - a copy was waiting until no listener could store its inputs again and now may go on, or work is unfinished;
        // - the last listing is too old or dated in the future;
        // - objects are lost, or the hour may still get objects;
        // - a copy can start or finish replacing its inputs;
        // - rows have expired, or the hour's local directory has changed.
        self.task.mode != Mode::Background
            || is_wanted
            || is_up_to_cap
            || self.outlines.ended_holds(self.table).any(|ended| ended == hour)
            || state.pending_since.is_some()
            || !(state.listed_at - CLOCK_LEAD_MICROS..state.listed_at + age_max).contains(&now)
            || !state.losses.is_empty()
            || (hour.start() <= now && state.listed_at < layout::end(hour) + CLOSED_AFTER_MICROS)
            || (self.is_replace_due(hour) && sums.ready_bytes.is_some())
            || (sums.replacing_bytes > 0 && sums.merged_at + self.wait() <= now)
            || (state.listed.objects > 0 && is_expiring)
            || outline.is_modified(&self.context.storage, self.table, hour)
    }

    /// Returns how long objects are kept after a commit has told readers to stop using them, in µs. Queries that began
    /// before the commit may still be reading these objects.
    pub(super) fn wait(&self) -> i64 {
        let wait = micros(self.context.settings.replace_after.unwrap_or(REPLACE_AFTER)).min(GRACE_MICROS);
        if self.task.waits && !self.context.is_disk_full() { wait } else { 0 }
    }

    /// True for an hour that has left the export so recently that running queries may still read its objects.
    fn is_waiting(&self, state: &HourState) -> bool {
        let now = self.context.now();
        state.released_at.is_some_and(|at| self.wait() > 0 && (at - CLOCK_LEAD_MICROS..at + self.wait()).contains(&now))
    }

    /// True if retention or the size cap expires an hour, but deleting must wait because queries on the export may
    /// still be reading the hour's objects.
    pub(super) fn waits_to_expire(&self, hour: Hour, state: &HourState, listing: &[Listed]) -> bool {
        let was_exported = self.context.export_url.is_some() && state.listed.objects > 0 && !state.is_expired;
        was_exported
            && self.task.cutoffs.expires_all(hour)
            && self.wait() > 0
            && (state.released_at.is_none() || self.is_waiting(state))
            && !listing.iter().any(is_guard)
    }

    /// Returns the merged objects that are `Replacing`, and whose inputs may be deleted now.
    pub(super) fn due_swaps(&self, state: &HourState, hour: Hour, listing: &[Listed]) -> Vec<MergedId> {
        let is_due = |merged: &&Merged| {
            let is_own = |kind| matches!(kind, Kind::Guard(id) | Kind::Replacement(id) if id == merged.id);
            let is_earlier_attempt = |kind| matches!(kind, Kind::Guard(id) if merged.holds(id));
            // If the task does not wait for running queries, `created_at` is not compared at all. That time may come
            // from a clock that is ahead, and would then make an erasure skip the swap.
            let has_waited = !self.task.waits || merged.created_at + self.wait() <= self.context.now();
            (!merged.is_held && (has_waited || self.task.cutoffs.expires_all(hour)))
                // A swap (see `replace::swap`) that has begun is always due, because other engines fail until the swap
                // is finished.
                || listing.iter().map(|it| Kind::from(&it.path)).any(|kind| is_own(kind) || is_earlier_attempt(kind))
        };
        state.merged.iter().filter(|it| it.state == State::Replacing).filter(is_due).map(|merged| merged.id).collect()
    }

    /// Records a listing in the hour's state. Until the caller has finished the hour, the manifest no longer claims to
    /// name all the hour's objects, so readers list the hour themselves. The listing must have been checked for missing
    /// and damaged objects already.
    ///
    /// The merged objects are brought up to date too. Copies and their summaries and rollups are dropped if they no
    /// longer exist, and finished swaps become `Replaced`. A copy that was written to remove expired rows may have been
    /// held back from its swap (see `replace::filter`). That hold ends once no listener will store the copy's inputs
    /// again.
    pub(super) fn reconcile(&self, state: &mut HourState, hour: Hour, listing: &Listing, copies: &BTreeMap<Path, u64>) {
        let objects = &listing.objects;
        state.merged.retain_mut(|merged| {
            self.drop_lost_sides(merged, hour, copies);
            let copy_size = copies.get(&self.context.storage.path(&merged.id.copy_key(self.table, hour))).copied();
            let Some(next) = rules::state_after_listing(merged, objects, copy_size) else { return false };
            merged.state = next;
            if merged.is_held_back() && self.has_settled(merged, objects) {
                merged.is_held = false;
            }
            true
        });
        let listed = catalog::fingerprint(objects);
        // `checked_rules` says that some retention rules match none of the hour's rows. That holds only while the hour
        // has the same objects.
        state.checked_rules = state.checked_rules.filter(|_| listed == state.listed);
        // Another compactor, with a shorter retention, may have marked the hour as expired. If no object has gone
        // since, and this compactor would keep the hour, remove the mark. Should the other compactor resume deleting,
        // it sets the mark again.
        let is_spared = listed == state.listed && self.task.erase.is_none() && !self.task.cutoffs.expires_all(hour);
        state.is_expired &= !objects.is_empty() && !is_spared;
        state.listed = listed;
        // `released_at` is when the hour left the export in order to be deleted. The hour is now either deleted or
        // kept, so clear the time. An erasure decides neither, and keeps the time. Otherwise an expired hour would wait
        // for running queries a second time.
        state.released_at = state.released_at.filter(|_| self.task.erase.is_some() && !objects.is_empty());
        state.first_stored_at = objects.iter().map(|it| it.meta.last_modified.timestamp_micros()).min();
        state.listed_at = listing.started_at;
        state.summary_bytes = listing.summaries.iter().map(|meta| meta.size).sum();
        state.modified_at = listing.modified_at;
        state.unmerged = objects.iter().map(|it| &it.path).filter(|it| Kind::from(*it) == Kind::Original).collect();
        state.pending_since = None;
        state.unseal();
    }

    /// Forgets the side objects, such as summaries and rollups, that are not among `existing` with the right size, so
    /// that they are built again.
    fn drop_lost_sides(&self, merged: &mut Merged, hour: Hour, existing: &BTreeMap<Path, u64>) {
        merged.sides.retain(|name, stored| {
            let path = |side: Side| self.context.storage.path(&side.key(self.table, hour, stored.id));
            let size = Side::of(self.table).find(|side| side.name() == name).and_then(|side| existing.get(&path(side)));
            size.copied() == Some(stored.size) || stored.size == 0
        });
    }

    /// True for an original that appeared after its hour's first listing, and is left to the next pass. Always false in
    /// an erasure, which has no next pass.
    pub(super) fn is_newcomer(&self, hour: Hour, path: &ObjectPath) -> bool {
        self.task.erase.is_none()
            && Kind::from(path) == Kind::Original
            && self.first_listed.get(&hour).is_some_and(|first| !first.contains(path))
    }

    /// True if an original is settled.
    pub(super) fn is_settled(&self, original: &Listed) -> bool {
        let last_segment = self.outlines.last_segments.get(&original.path.listener).copied();
        rules::is_settled(original, last_segment, self.context.now())
    }

    /// True if no listener will store an input of a merged object again.
    pub(super) fn has_settled(&self, merged: &Merged, objects: &[Listed]) -> bool {
        merged.inputs_in(objects).all(|input| self.is_settled(input))
    }

    /// True if a copy has at least two settled inputs, which are enough for a separate copy.
    pub(super) fn is_worth_splitting(&self, merged: &Merged, listing: &[Listed]) -> bool {
        merged.inputs_in(listing).filter(|input| self.is_settled(input)).nth(1).is_some()
    }

    /// True if the hour's originals may be replaced now. An erasure starts no ordinary replacements.
    pub(super) fn is_replace_due(&self, hour: Hour) -> bool {
        self.task.erase.is_none() && self.context.is_replace_due(hour)
    }

    /// Sets the copies that are ready to replace their inputs to `Replacing`, and returns their IDs. Once committed,
    /// this change cannot be undone.
    ///
    /// A copy with unsettled inputs stays a `Copy`. If it has too few settled inputs for a separate copy, it is also
    /// marked with `is_held`, so that passes do not list the hour again for its sake.
    pub(super) fn start_replacing(&self, state: &mut HourState, hour: Hour, objects: &[Listed]) -> Vec<MergedId> {
        // Queries that began before a copy was made may still be reading its inputs, so a young copy has to wait.
        let created_before = self.context.now() - self.wait();
        let is_due = self.is_replace_due(hour);
        let mut started = Vec::new();
        for merged in &mut state.merged {
            if !is_due || merged.state != State::Copy {
                continue;
            }
            // The hour may have become due since its merges were planned, so a copy can still have both settled and
            // unsettled inputs.
            let is_settled = self.has_settled(merged, objects);
            merged.is_held = !is_settled && !self.is_worth_splitting(merged, objects);
            if !is_settled || merged.created_at > created_before {
                continue;
            }
            merged.state = State::Replacing;
            started.push(merged.id);
        }
        state.epoch += u64::from(!started.is_empty());
        started
    }
}
