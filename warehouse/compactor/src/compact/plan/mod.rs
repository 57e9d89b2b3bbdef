//! Decides what one hour needs, by comparing its listing with its manifest.
//!
//! Nothing here writes to the store or reads an object: the decisions only change the hour's state in memory, which the
//! caller commits. Those that decide whether an object survives are the plain functions of `rules`.
pub(super) mod rules;

use super::context::Context;
use super::crashes::Crashes;
use super::garbage::GRACE_MICROS;
use super::outlines::Outlines;
use super::settings::{Mode, Task, micros};
use crate::catalog::{self, CLOCK_LEAD_MICROS, CLOSED_AFTER_MICROS, HourState, Merged, Outline, State};
use crate::layout::{self, Kind, Side};
use crate::storage::Listed;
use metlog_model::table::Table;
use metlog_model::time::Hour;
use object_store::ObjectMeta;
use object_store::path::Path;
use std::collections::BTreeMap;

/// What an hour holds.
#[derive(Debug, Default)]
pub(super) struct Listing {
    pub(super) started_at: i64,
    /// When its local directory had last changed.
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
}

impl Planner<'_> {
    /// True if an hour must be listed in this pass. `is_wanted` tells whether the caller has a reason of its own,
    /// and no listing may be older than `age_max` µs.
    pub(super) fn needs_planning(&self, hour: Hour, outline: &Outline, is_wanted: bool, age_max: i64) -> bool {
        let state = outline.head.hour(hour);
        let now = self.context.now();
        let cutoffs = &self.task.cutoffs;
        let is_expiring =
            cutoffs.expires_all(hour) || cutoffs.rules(hour).is_some_and(|it| state.checked_rules != Some(it));
        if !self.crashes.allows(self.table, hour, self.task.mode, cutoffs.expires_all(hour)) {
            return false;
        }
        self.task.mode != Mode::Background
            || is_wanted
            || state.pending_since.is_some()
            || !(state.listed_at - CLOCK_LEAD_MICROS..state.listed_at + age_max).contains(&now)
            || !state.losses.is_empty()
            || (hour.start() <= now && state.listed_at < layout::end(hour) + CLOSED_AFTER_MICROS)
            || (self.is_replace_due(hour) && outline.hour(hour).ready_bytes.is_some())
            || (state.listed.objects > 0 && is_expiring)
            || outline.is_modified(&self.context.storage, self.table, hour)
    }

    /// Records a listing that has been surveyed, and drops the copies that are gone.
    pub(super) fn reconcile(&self, state: &mut HourState, hour: Hour, listing: &Listing, copies: &BTreeMap<Path, u64>) {
        let objects = &listing.objects;
        state.merged.retain_mut(|merged| {
            self.drop_lost_sides(merged, hour, objects, copies);
            let copy_size = copies.get(&self.context.storage.path(&merged.id.copy_key(self.table, hour))).copied();
            let Some(next) = rules::state_after_listing(merged, objects, copy_size) else { return false };
            merged.state = next;
            true
        });
        let listed = catalog::fingerprint(objects);
        state.checked_rules = state.checked_rules.filter(|_| listed == state.listed);
        // Nobody is deleting this hour any more. If a stalled compactor still does, it marks the hour as expired again.
        let is_spared = listed == state.listed && self.task.erase.is_none() && !self.task.cutoffs.expires_all(hour);
        state.is_expired &= !objects.is_empty() && !is_spared;
        state.listed = listed;
        state.listed_at = listing.started_at;
        state.summary_bytes = listing.summaries.iter().map(|meta| meta.size).sum();
        state.modified_at = listing.modified_at;
        state.unmerged = objects.iter().map(|it| &it.path).filter(|it| Kind::from(*it) == Kind::Original).collect();
        state.pending_since = None;
        state.unseal();
    }

    /// Forgets the side objects that are not among `existing`, or whose object has been rewritten.
    fn drop_lost_sides(&self, merged: &mut Merged, hour: Hour, listing: &[Listed], existing: &BTreeMap<Path, u64>) {
        let replacement = merged.replacement_in(listing);
        merged.sides.retain(|name, stored| {
            let path = |side: Side| self.context.storage.path(&side.key(self.table, hour, stored.id));
            let size = Side::of(self.table).find(|side| side.name() == name).and_then(|side| existing.get(&path(side)));
            let exists = size.copied() == Some(stored.size);
            (exists || stored.size == 0) && replacement.is_none_or(|listed| stored.describes(&listed.meta))
        });
    }

    /// True if an original's listener will not store it again.
    pub(super) fn is_settled(&self, original: &Listed) -> bool {
        let last_segment = self.outlines.last_segments.get(&original.path.listener).copied();
        rules::is_settled(original, last_segment, self.context.now())
    }

    fn has_settled(&self, merged: &Merged, objects: &[Listed]) -> bool {
        merged.inputs_in(objects).all(|input| self.is_settled(input))
    }

    /// True if a copy has enough settled inputs to make one of their own.
    pub(super) fn is_worth_splitting(&self, merged: &Merged, listing: &[Listed]) -> bool {
        merged.inputs_in(listing).filter(|input| self.is_settled(input)).nth(1).is_some()
    }

    /// True if the hour's originals may be replaced now. An erasure replaces none.
    pub(super) fn is_replace_due(&self, hour: Hour) -> bool {
        self.task.erase.is_none() && self.context.is_replace_due(hour)
    }

    /// Marks the copies that are ready to replace their inputs. Once committed, this cannot be undone.
    pub(super) fn start_replacing(&self, state: &mut HourState, hour: Hour, objects: &[Listed]) -> bool {
        // Queries that started before the copy existed are still reading its inputs.
        let wait = self.context.settings.replace_after.filter(|_| self.task.mode == Mode::Background);
        let created_before = self.context.now() - wait.map_or(0, micros).min(GRACE_MICROS);
        let is_due = self.is_replace_due(hour);
        let mut has_started = false;
        for merged in &mut state.merged {
            if !is_due || merged.state != State::Copy {
                continue;
            }
            // The hour may have become due during this round, so its copies can still have both kinds of inputs.
            let is_settled = self.has_settled(merged, objects);
            merged.is_held = !is_settled && !self.is_worth_splitting(merged, objects);
            if !is_settled || merged.created_at > created_before {
                continue;
            }
            merged.state = State::Replacing;
            has_started = true;
        }
        if has_started {
            state.epoch += 1;
            state.pending_since = Some(state.listed_at);
        }
        has_started
    }
}
