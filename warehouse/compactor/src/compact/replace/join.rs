//! Merged objects that replace other merged objects: the small ones that late rows leave in an hour, a damaged one,
//! or one of an earlier release that has lost its search index.
//!
//! Such an object is never a waiting copy. The commit that introduces it starts its replacement, and takes the entries
//! of its inputs out of the manifest. Its cover has all that theirs had, and their own paths.
use super::Replacer;
use crate::catalog::{self, Cover, HourState, Merged, State};
use crate::compact::policy::{self, Candidate};
use crate::compact::work::{Job, JobResult, Worker};
use crate::error::{Error, Result};
use crate::layout::{self, Side};
use crate::storage::Listed;
use metlog_model::time::Hour;

impl Replacer<'_> {
    /// Merges the hour's small replacements for the manifest `version`. Returns true if that starts a replacement.
    pub(in crate::compact) async fn join(
        &mut self,
        state: &mut HourState,
        hour: Hour,
        listing: &[Listed],
        version: u64,
    ) -> Result<bool> {
        let has_crashed = self.runner.crashes.piece_bytes(self.table, hour).is_some();
        if self.task.erase.is_some() || has_crashed || self.context.is_low_on_disk() {
            return Ok(false);
        }
        let is_skipped = |listed: &Listed| self.skipped.contains(&(listed.path.key(), listed.meta.size));
        // What this pass has joined waits for the next, which bounds the work on one hour.
        let is_new = |merged: &Merged| merged.created_at >= self.started_at && merged.joined().next().is_some();
        let replaced = state.merged.iter().filter(|merged| merged.state == State::Replaced && !is_new(merged));
        let found = replaced.filter_map(|merged| Some((merged, merged.replacement_in(listing)?)));
        let mut found: Vec<(&Merged, &Listed)> = found.filter(|(_, listed)| !is_skipped(listed)).collect();
        // Traces are looked up in all objects whose originals are unknown, but in only some of the others.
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
        let unindexed =
            (0..found.len()).filter(|at| has_index && !found[*at].0.sides.contains_key(Side::Search.name()));
        let alone = unindexed.filter(|at| joins.iter().all(|inputs| !inputs.contains(at))).map(|at| vec![at]);
        let jobs: Vec<Job> = joins.iter().cloned().chain(alone).map(job).collect();
        let mut has_started = false;
        for (job, done) in jobs.iter().zip(self.run_here(&jobs).await?) {
            if job.added(&done).count() < job.inputs.len().min(2) {
                continue;
            }
            let joined = self.read_back(job, done, listing).await?;
            // A stalled server could put an input back from its copy, and so would an earlier release.
            self.delete_joined_copies(hour, &joined).await?;
            self.start(state, hour, joined);
            has_started = true;
        }
        Ok(has_started)
    }

    /// Merges the inputs of a bad replacement into one that replaces it too. Returns false if one is unreadable.
    pub(super) async fn merge_again(
        &mut self,
        state: &mut HourState,
        hour: Hour,
        bad: &Merged,
        listing: &[Listed],
        version: u64,
    ) -> Result<bool> {
        let own: Cover = [&bad.id.path(self.table, hour)].into_iter().collect();
        let job = Job {
            inputs: bad.inputs_in(listing).map(|input| (input.path.key(), input.meta.size)).collect(),
            covers: [(0, bad.cover.union(&own))].into(),
            takes_all: true,
            ..Job::new(hour, version)
        };
        let done = self.run_here(std::slice::from_ref(&job)).await?.pop().unwrap_or_default();
        if job.added(&done).count() < job.inputs.len() {
            return Ok(false);
        }
        let merged = self.read_back(&job, done, listing).await?;
        self.start(state, hour, merged);
        Ok(true)
    }

    /// Carries out all jobs without other servers, and notes the inputs that cannot be decoded.
    async fn run_here(&mut self, jobs: &[Job]) -> Result<Vec<JobResult>> {
        let worker = Worker::for_task(self.context, self.task, self.table);
        let results = self.runner.run_claimed(&worker, jobs, i64::MAX, None).await?;
        let results: Vec<JobResult> = results.into_iter().map(Option::unwrap_or_default).collect();
        for (job, done) in jobs.iter().zip(&results) {
            for (at, reason) in &done.unreadable {
                self.report.note_unreadable(&job.inputs[*at].0, reason);
                self.skipped.insert(job.inputs[*at].clone());
            }
        }
        Ok(results)
    }

    /// Reads a job's copy back to check that it is sound, and returns its entry for the manifest.
    async fn read_back(&self, job: &Job, mut done: JobResult, listing: &[Listed]) -> Result<Merged> {
        let hour = Hour(job.hour);
        let cover = job.cover(&done);
        let inputs = catalog::fingerprint(listing.iter().filter(|object| cover.contains(&object.path)));
        let copy = done.copy.take().ok_or(Error::Conflict)?;
        let merged = Merged { state: State::Replacing, ..copy.entry(self.context.now(), inputs, cover) };
        if !self.checker().is_sound(self.checker().copy_of(hour, &merged), &merged, listing).await? {
            return Err(Error::BadWrite(merged.id.copy_key(self.table, hour)));
        }
        Ok(merged)
    }

    fn start(&self, state: &mut HourState, hour: Hour, merged: Merged) {
        state.merged.retain(|other| !merged.cover.contains(&other.id.path(self.table, hour)));
        state.merged.push(merged);
        state.epoch += 1;
        state.pending_since = Some(state.listed_at);
    }

    /// Deletes the copies that are left of the merged objects that this one replaces.
    pub(super) async fn delete_joined_copies(&self, hour: Hour, merged: &Merged) -> Result<()> {
        let storage = &self.context.storage;
        let copies = merged.joined().map(|id| storage.path(&id.copy_key(self.table, hour)));
        storage.delete(copies.collect()).await
    }
}
