//! Writes merged objects that replace other merged objects. A new object is needed for:
//!
//! - the small replacements that late rows leave in an hour, which are joined into one;
//! - a replacement that is damaged;
//! - a replacement that has been overwritten, so that its size differs from the manifest's;
//! - a replacement that an earlier release of metlog has left without a search index.
//!
//! The commit that introduces the new object removes the entries of its inputs from the manifest. The new object's
//! cover includes the inputs' covers, and the inputs themselves:
//!
//! ```text
//! A covers web-7, web-8
//! B covers web-9
//! C, joined from A and B, covers web-7, web-8, web-9, A, B
//! ```
use super::Replacer;
use crate::catalog::{Cover, HourState, Merged, State};
use crate::compact::policy::{self, Candidate};
use crate::compact::work::{Job, JobResult, Worker};
use crate::error::Result;
use crate::layout::{self, MergedId, Side};
use crate::storage::Listed;
use metlog_model::time::Hour;

impl Replacer<'_> {
    /// Joins the hour's small replacements, and rewrites those that have changed their size or lack a search index.
    /// `version` is the version of the manifest that will name the new objects.
    pub(in crate::compact) async fn join(
        &mut self,
        state: &mut HourState,
        hour: Hour,
        listing: &[Listed],
        version: u64,
    ) -> Result<()> {
        // A limit on the size of merges means that merging this hour has crashed an earlier process.
        let has_crashed = self.runner.crashes.piece_bytes(self.table, hour).is_some();
        if self.task.erase.is_some() || has_crashed || self.context.is_low_on_disk() {
            return Ok(());
        }
        let is_skipped = |listed: &Listed| self.skipped.contains(&(listed.path.key(), listed.meta.size));
        // An object that was joined in this run of the compactor is not joined again before the next run, which bounds
        // the work on one hour.
        let is_new = |merged: &Merged| merged.created_at >= self.started_at && merged.joined().next().is_some();
        let replaced = state.merged.iter().filter(|merged| merged.state == State::Replaced && !is_new(merged));
        let found = replaced.filter_map(|merged| Some((merged, merged.replacement_in(listing)?)));
        let mut found: Vec<(&Merged, &Listed)> = found.filter(|(_, listed)| !is_skipped(listed)).collect();
        // A replacement from an earlier release may not record which objects were merged into it, and is then not
        // joined with others. The trace index names the unmerged objects that have a trace's spans. A lookup cannot
        // tell whether these went into such a replacement, and so must always read it. Joining would make it larger,
        // and the lookups slower.
        found.sort_by_key(|(merged, _)| !merged.knows_originals());
        let joinable =
            found.iter().take_while(|(merged, _)| merged.knows_originals() && self.planner.is_replace_due(hour));
        let candidate =
            |(merged, listed): &(&Merged, &Listed)| Candidate { size: listed.meta.size, stored_at: merged.created_at };
        let candidates: Vec<Candidate> = joinable.map(candidate).collect();
        let job = |chosen: Vec<usize>| Job {
            inputs: chosen.iter().map(|at| (found[*at].1.path.key(), found[*at].1.meta.size)).collect(),
            covers: chosen.iter().map(|at| found[*at].0.cover.clone()).enumerate().collect(),
            ..Job::new(hour, version)
        };
        let joins = policy::joins(&candidates, self.context.limits.job_bytes);
        let has_index = layout::has_search_index(self.table);
        let is_outdated = |(merged, listed): &(&Merged, &Listed)| {
            listed.meta.size != merged.size || (has_index && !merged.sides.contains_key(Side::Search.name()))
        };
        let outdated = (0..found.len()).filter(|at| is_outdated(&found[*at]));
        let alone = outdated.filter(|at| joins.iter().all(|inputs| !inputs.contains(at))).map(|at| vec![at]);
        let jobs: Vec<Job> = joins.iter().cloned().chain(alone).map(job).collect();
        for (job, done) in jobs.iter().zip(self.run_here(&jobs).await?) {
            if job.added(&done).count() < job.inputs.len().min(2) {
                continue;
            }
            let joined = self.read_back(job, done, listing).await?;
            self.start(state, hour, joined);
        }
        Ok(())
    }

    /// Merges the inputs of a damaged replacement again, into an object that also replaces the damaged one. Returns
    /// `None` if an input is gone or unreadable.
    pub(super) async fn merge_again(
        &mut self,
        state: &mut HourState,
        hour: Hour,
        bad: &Merged,
        listing: &[Listed],
        version: u64,
    ) -> Result<Option<MergedId>> {
        if !bad.is_intact(listing) {
            return Ok(None);
        }
        let own: Cover = [&bad.id.path(self.table, hour)].into_iter().collect();
        let job = Job {
            inputs: bad.inputs_in(listing).map(|input| (input.path.key(), input.meta.size)).collect(),
            covers: [(0, bad.cover.union(&own))].into(),
            takes_all: true,
            ..Job::new(hour, version)
        };
        let done = self.run_here(std::slice::from_ref(&job)).await?.pop().unwrap_or_default();
        if job.added(&done).count() < job.inputs.len() {
            return Ok(None);
        }
        let merged = self.read_back(&job, done, listing).await?;
        let id = merged.id;
        self.start(state, hour, merged);
        Ok(Some(id))
    }

    /// Runs all jobs in this process, without offering any to other servers, and reports the unreadable inputs.
    async fn run_here(&mut self, jobs: &[Job]) -> Result<Vec<JobResult>> {
        let worker = Worker::for_task(self.context, self.task, self.table);
        let results = self.runner.run_claimed(&worker, jobs, i64::MAX, None).await?;
        let results: Vec<JobResult> = results.into_iter().map(Option::unwrap_or_default).collect();
        for (job, done) in jobs.iter().zip(&results) {
            self.note_unreadable(job, done);
        }
        Ok(results)
    }
}
