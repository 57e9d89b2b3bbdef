//! Makes jobs of the merges that the module `policy` chooses for an hour, and records the results in the hour's state.
//! A job merges originals into a copy. Earlier copies can be inputs too:
//!
//! ```text
//! before    copy A of web-7 and web-8; web-9 and web-10 are unmerged
//! job       merge A, web-9 and web-10
//! after     copy B of web-7 to web-10; A has left the hour's state
//! ```
//!
//! A cycle uses the [`HourMerger`] in three steps: `plan_merges` for each hour, `run_jobs` for the jobs of all hours
//! together, and `enter` for each hour again. Readers see a copy only once the cycle has committed.
pub(super) mod sides;

use super::backlog::Pace;
use super::context::{Context, SkippedObjects};
use super::plan::Planner;
use super::policy::{self, Candidate, Situation, Work};
use super::report::Report;
use super::settings::{Mode, Task};
use super::soundness::CopyChecker;
use super::work::{Job, JobResult, JobRunner, Worker};
use crate::catalog::{self, Checked, Cover, HourState, Merged, State};
use crate::error::Result;
use crate::layout::{self, Kind, MergedId};
use crate::storage::Listed;
use metlog_model::table::Table;
use metlog_model::time::Hour;
use metlog_store::late::LATE_AFTER_MICROS;
use std::collections::BTreeMap;

#[derive(Debug, Clone, Copy)]
enum Input {
    /// An original, by its position in the hour's listing.
    Original(usize),
    Copy(MergedId),
}

/// The merges that an hour needs next. No two merges share an input.
#[derive(Debug, Default)]
pub(super) struct Merges {
    pub(super) jobs: Vec<Job>,
    /// The inputs of each job.
    inputs: Vec<Vec<Input>>,
    /// When the oldest original that still needs merging was stored. That original may be an input of these merges, or
    /// of later ones.
    pending_since: Option<i64>,
    /// When the oldest original that waits for a later merge was stored.
    waiting_since: Option<i64>,
}

/// Objects that may be merged with each other.
#[derive(Default)]
struct Candidates<'s> {
    /// The originals, by their positions in the listing.
    originals: Vec<usize>,
    copies: Vec<&'s Merged>,
    /// True if the hour already has a merged object. Even a single original is then merged, so that the manifest can
    /// name all the hour's objects and readers need no listing.
    is_worth_sealing: bool,
}

/// A copy that is stored, and not yet in a committed manifest.
pub(super) enum UncommittedCopy {
    /// An ordinary copy. `new_originals` counts the inputs that no earlier copy held.
    Merged { id: MergedId, new_originals: u64 },
    /// A copy that leaves out `erased_rows` rows of its inputs.
    Filtered { id: MergedId, erased_rows: u64 },
}

/// Merges the objects of one table's hours into copies.
pub(super) struct HourMerger<'a> {
    pub(super) context: &'a Context,
    pub(super) task: &'a Task<'a>,
    pub(super) table: Table,
    pub(super) planner: Planner<'a>,
    pub(super) runner: JobRunner<'a>,
    pub(super) skipped: &'a mut SkippedObjects,
    /// Reduced job sizes, for the tables whose copies turned out much larger than their originals.
    pub(super) table_job_bytes: &'a mut BTreeMap<Table, u64>,
    pub(super) pace: &'a mut Pace,
    /// The copies written in this cycle.
    pub(super) uncommitted: &'a mut Vec<UncommittedCopy>,
    pub(super) report: &'a mut Report,
}

impl HourMerger<'_> {
    fn checker(&self) -> CopyChecker<'_> {
        CopyChecker { context: self.context, table: self.table, cutoffs: &self.task.cutoffs, skipped: self.skipped }
    }

    /// Plans an hour's next merges. `version` is the version of the manifest that will name the copies.
    pub(super) async fn plan_merges(
        &mut self,
        state: &mut HourState,
        hour: Hour,
        listing: &[Listed],
        version: u64,
    ) -> Result<Merges> {
        let is_replace_due = self.planner.is_replace_due(hour);
        // An original may be replaced only once it is settled. So once the hour is due to be replaced, the unsettled
        // originals, called held here, are merged separately. Otherwise they would delay the replacement of the settled
        // ones.
        let is_held = |original: &Listed| is_replace_due && !self.planner.is_settled(original);
        let has_held = |merged: &Merged| merged.inputs_in(listing).any(is_held);
        // A copy with held inputs and at least two settled ones is dropped, so that the two kinds are merged again
        // separately. The copy stays if an input is unreadable, because only the copy then has that input's rows.
        let mut split = Vec::new();
        for copy in state.merged.iter().filter(|it| it.state == State::Copy && has_held(it)) {
            if self.planner.is_worth_splitting(copy, listing)
                && self.context.unreadable_input(self.table, copy.inputs_in(listing)).await?.is_none()
            {
                split.push(copy.id);
            }
        }
        state.merged.retain(|merged| !split.contains(&merged.id));
        let mut settled = Candidates { is_worth_sealing: !state.merged.is_empty(), ..Candidates::default() };
        let mut held = Candidates::default();
        let covered = state.covered();
        let pending = (0..listing.len()).filter(|at| self.is_pending(state, &covered, &listing[*at]));
        let (newcomers, pending): (Vec<usize>, Vec<usize>) =
            pending.partition(|at| self.planner.is_newcomer(hour, &listing[*at].path));
        for at in pending {
            if is_held(&listing[at]) { &mut held } else { &mut settled }.originals.push(at);
        }
        // A single settled original is not worth a copy of its own, so merge it together with the held ones.
        if settled.originals.len() == 1 && !held.originals.is_empty() && state.merged.is_empty() {
            held.originals.append(&mut settled.originals);
            held.originals.sort_unstable();
        }
        // If merging this hour has crashed an earlier process, `piece_bytes` limits the size of each job. Existing
        // copies are then not merged again.
        let piece_bytes = self.runner.crashes.piece_bytes(self.table, hour);
        // A copy whose ID has the uncommitted `version` occurs here only in a dry run. A dry run does not store its
        // copies, so they cannot be inputs.
        let is_stored = |merged: &&Merged| merged.state == State::Copy && merged.id.version() != version;
        let is_skipped = |it: &Merged| self.skipped.contains(&(it.id.copy_key(self.table, hour), it.size));
        let is_wanted = |it: &&Merged| piece_bytes.is_none() && !has_held(it) && !is_skipped(it);
        settled.copies.extend(state.merged.iter().filter(is_stored).filter(is_wanted));

        // The *newcomers*, originals that have appeared since the hour's first listing, are not merged now. Recording
        // that they are waiting makes the compactor's next run plan the hour again.
        let waiting_since = newcomers.iter().map(|at| listing[*at].meta.last_modified.timestamp_micros()).min();
        let mut merges = Merges { pending_since: waiting_since, waiting_since, ..Merges::default() };
        for candidates in [settled, held] {
            let plan = policy::plan(&self.situation(hour, listing, &candidates));
            let original = |at: usize| &listing[candidates.originals[at]];
            plan.too_large.iter().for_each(|at| self.skip_for_memory(original(*at)));
            merges.pending_since = merges.pending_since.into_iter().chain(plan.pending_since).min();
            merges.waiting_since = merges.waiting_since.into_iter().chain(plan.waiting_since).min();
            for work in plan.work {
                let (copies, originals) = match work {
                    Work::CopyIfIndexed(at) if !self.would_get_index(original(at)).await? => continue,
                    Work::CopyIfIndexed(at) => (Vec::new(), vec![at]),
                    Work::Merge { copies, originals } => (copies, originals),
                };
                if copies.is_empty()
                    && matches!(originals[..], [at] if self.context.can_stay(state, &covered, original(at)))
                {
                    continue;
                }
                let copies = copies.iter().map(|at| candidates.copies[*at]);
                // The new copy inherits the covers of the copies among its inputs.
                let covers = copies.clone().map(|it| it.cover.clone()).enumerate().collect();
                let copies = copies.map(|it| (Input::Copy(it.id), (it.id.copy_key(self.table, hour), it.size)));
                let originals = originals.iter().map(|at| candidates.originals[*at]);
                let originals =
                    originals.map(|at| (Input::Original(at), (listing[at].path.key(), listing[at].meta.size)));
                let (inputs, named) = copies.chain(originals).unzip();
                merges.inputs.push(inputs);
                merges.jobs.push(Job { inputs: named, covers, piece_bytes, ..Job::new(hour, version) });
            }
        }
        state.pending_since = merges.waiting_since;
        // Nothing is merged while rows are being erased, or on a nearly full disk. The work stays pending for a later
        // pass.
        if !merges.jobs.is_empty() && (self.task.erase.is_some() || self.context.is_low_on_disk()) {
            self.report.is_low_on_disk |= self.task.erase.is_none();
            state.pending_since = merges.pending_since;
            return Ok(Merges::default());
        }
        Ok(merges)
    }

    /// Runs the jobs. A job that has not started by `deadline`, in µs, is left to the next cycle, and its result is
    /// `None`.
    pub(super) async fn run_jobs(&mut self, jobs: &[Job], deadline: i64) -> Result<Vec<Option<JobResult>>> {
        if self.task.builds_objects(&self.context.settings) {
            let worker = Worker::for_task(self.context, self.task, self.table);
            return self.runner.run_jobs(&worker, jobs, deadline).await;
        }
        Ok(jobs.iter().map(|job| Some(JobResult::pretended(job, self.context.random()))).collect())
    }

    /// Records in `state` the copies that an hour's jobs have made, taking one item of `results` for each job. Returns
    /// true if inputs are left to merge.
    pub(super) async fn enter(
        &mut self,
        state: &mut HourState,
        listing: &[Listed],
        merges: &Merges,
        results: &mut impl Iterator<Item = Option<JobResult>>,
    ) -> Result<bool> {
        let mut has_more = false;
        for (job, inputs) in merges.jobs.iter().zip(&merges.inputs) {
            let mut done = results.next().flatten().unwrap_or_default();
            for (at, (input, named)) in inputs.iter().zip(&job.inputs).enumerate() {
                if done.rowless.contains(&at) {
                    let checked = Checked { size: named.1, rows: 0, is_indexed: false, times: None, tag: None };
                    state.checked.insert(named.0.clone(), checked);
                }
                if !done.unreadable.contains_key(&at) {
                    continue;
                }
                // A damaged copy is dropped, so that its originals are merged again. Any other unreadable input is
                // reported, and skipped from now on.
                if let Input::Copy(id) = input
                    && self.checker().drop_if_unsound(state, Hour(job.hour), *id, listing).await?
                {
                    has_more = true;
                    continue;
                }
                done.report_input(at, &named.0, self.context, self.report);
                self.skipped.insert(named.clone());
            }
            has_more |= done.left > 0 || done.copy.is_none();
            let added: Vec<Input> = job.added(&done).map(|at| inputs[at]).collect();
            let cover = job.cover(&done);
            let Some(copy) = done.copy.take() else { continue };
            let mut originals = Vec::new();
            let mut new = 0;
            for input in added {
                match input {
                    Input::Original(at) => {
                        originals.push(&listing[at]);
                        self.pace.merged_bytes += listing[at].meta.size;
                        new += 1;
                    }
                    Input::Copy(old) => {
                        let superseded = state.merged.extract_if(.., |merged| merged.id == old);
                        superseded.for_each(|merged| originals.extend(merged.inputs_in(listing)));
                    }
                }
            }
            let inputs = catalog::fingerprint(originals);
            if let Some(bytes) = policy::job_bytes_after(inputs.bytes, copy.size) {
                self.table_job_bytes.insert(self.table, bytes.max(1));
            }
            let hour = layout::directory(self.table.name(), Hour(job.hour));
            tracing::info!(hour, new_objects = new, bytes_in = inputs.bytes, bytes_out = copy.size, "merged");
            self.uncommitted.push(UncommittedCopy::Merged { id: copy.id, new_originals: new });
            state.merged.push(copy.entry(self.context.now(), inputs, cover));
        }
        if has_more {
            state.pending_since = merges.pending_since.or(Some(self.context.now()));
        }
        Ok(has_more)
    }

    /// Gathers what `policy` needs to know in order to choose merges among `candidates`.
    fn situation(&self, hour: Hour, listing: &[Listed], candidates: &Candidates<'_>) -> Situation {
        let now = self.context.now();
        let original = |at: &usize| {
            let meta = &listing[*at].meta;
            Candidate { size: meta.size, stored_at: meta.last_modified.timestamp_micros() }
        };
        let learnt = self.table_job_bytes.get(&self.table).filter(|_| !candidates.originals.is_empty());
        Situation {
            now,
            is_over: self.task.mode != Mode::Background || now >= layout::end(hour) + LATE_AFTER_MICROS,
            has_index: layout::has_search_index(self.table),
            originals: candidates.originals.iter().map(original).collect(),
            copies: candidates.copies.iter().map(|it| Candidate { size: it.size, stored_at: it.created_at }).collect(),
            is_worth_sealing: candidates.is_worth_sealing,
            original_bytes_max: self.context.limits.original_bytes_max,
            job_bytes: self.context.limits.job_bytes.min(learnt.copied().unwrap_or(u64::MAX)),
            // An erasure runs no merges, so it must not report originals as too large for the memory.
            memory_bytes: if self.task.erase.is_some() { u64::MAX } else { self.context.limits.memory_bytes },
        }
    }

    /// Warns about an original that is too large to copy within the memory budget, and skips the original from now on.
    fn skip_for_memory(&mut self, original: &Listed) {
        let key = original.path.key();
        let size = original.meta.size;
        let mib = size.saturating_mul(policy::MEMORY_FACTOR).div_ceil(1 << 20);
        tracing::warn!("warehouse: skipping {key}: to index it, raise `warehouse.memory` to {mib}MiB");
        self.skipped.insert((key, size));
        self.report.is_low_on_memory = true;
    }

    async fn would_get_index(&self, original: &Listed) -> Result<bool> {
        let footer = self.context.skip_refused(self.context.storage.footer(&original.meta).await)?.flatten();
        Ok(footer.map_or(0, |footer| footer.file_metadata().num_rows()) >= self.context.limits.indexed_rows_min)
    }

    /// True for an original that should be merged, and is in no merged object yet.
    fn is_pending(&self, state: &HourState, covered: &Cover, object: &Listed) -> bool {
        let skipped = &self.skipped;
        // An original with a search index may *stay* unmerged. A large one always stays. A smaller one, unless it is
        // very small, stays while its listener may store it again. That can last a week, and a copy could not replace
        // the original meanwhile, so the rows would be stored twice for all that time.
        let is_held = self.context.settings.replace_after.is_some() && !self.planner.is_settled(object);
        let is_large = object.meta.size >= self.context.limits.staying_bytes_min;
        let stays = (is_large || is_held) && self.context.can_stay(state, covered, object);
        !stays
            && Kind::from(&object.path) == Kind::Original
            && !covered.contains(&object.path)
            && (skipped.is_empty() || !skipped.contains(&(object.path.key(), object.meta.size)))
    }
}
