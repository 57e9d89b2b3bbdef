//! Writes merged objects that leave out the rows that have expired or are being erased.
//!
//! No object is overwritten, because other engines cache objects by path. Instead, the remaining rows get a new name,
//! and replace their inputs as any merged object does.
//!
//! An input may be an original. A listener may store its newest original again, as after a crash. Other query engines
//! would then count the remaining rows twice. Until the original is settled, the copy is therefore *held back*: it does
//! not replace the original. For example:
//!
//! ```text
//! web-8 has the rows a and b, and a expires    the copy gets only b
//! web-8 is its listener's last segment         queries and the Iceberg export use the copy, but web-8 stays
//! the listener stores web-9                    web-8 is settled, and the copy replaces it
//! ```
//!
//! Only retention holds copies back. An erasure, which a user has asked for, cannot wait so long, and replaces the
//! original at once.
use super::Replacer;
use crate::catalog::{Cover, HourState, Merged};
use crate::codec::RowFilter;
use crate::compact::merge::UncommittedCopy;
use crate::compact::work::{Job, JobResult, Worker};
use crate::error::Result;
use crate::storage::Listed;
use metlog_model::time::Hour;
use std::collections::{BTreeSet, VecDeque};

/// An object with rows to remove.
#[derive(Debug)]
pub(in crate::compact) struct Matching {
    pub(in crate::compact) key: String,
    pub(in crate::compact) size: u64,
    /// For a merged object, the set of objects that were merged into it.
    pub(in crate::compact) cover: Option<Cover>,
    /// The number of rows that must be removed.
    pub(in crate::compact) rows: u64,
}

impl Replacer<'_> {
    /// Writes the remaining rows of `inputs` as copies, and records the copies in `state`. `version` is the version of
    /// the manifest that will name them. If the disk is nearly full, some inputs are left for a later call.
    pub(in crate::compact) async fn remove_rows(
        &mut self,
        state: &mut HourState,
        (hour, version): (Hour, u64),
        listing: &[Listed],
        mut inputs: Vec<Matching>,
    ) -> Result<Vec<UncommittedCopy>> {
        let filter: &dyn RowFilter = self.task.erase.unwrap_or(&self.task.cutoffs);
        let worker = Worker::for_task(self.context, self.task, self.table);
        let unsettled = listing.iter().filter(|it| self.task.erase.is_none() && !self.planner.is_settled(it));
        let unsettled: BTreeSet<String> = unsettled.map(|original| original.path.key()).collect();
        // A merged object is filtered alone. So is an unsettled original, which would otherwise hold back the
        // replacement of the other inputs.
        let goes_alone = |input: &Matching| input.cover.is_some() || unsettled.contains(&input.key);
        inputs.sort_by_key(goes_alone);
        let mut pending = VecDeque::from(inputs);
        let mut copies = Vec::new();
        while !pending.is_empty() {
            // A disk that is nearly full may have room for only one more object. So stop after one copy that can
            // replace its inputs, and let the caller delete these inputs first. If that deletion need not wait for
            // running queries, the copy is also kept small, by making it from a single input.
            let is_low = worker.stores && self.context.is_low_on_disk();
            let is_cramped = is_low && self.planner.wait() == 0;
            if is_low && state.merged.iter().any(|it| it.id.version() == version && it.is_filtered && !it.is_held) {
                break;
            }
            self.runner.lease.renew(&self.context.storage, self.context.now()).await?;
            let job_bytes = if is_cramped { 0 } else { self.context.limits.job_bytes };
            let taken = take_inputs(&mut pending, job_bytes, goes_alone);
            let job = Job {
                inputs: taken.iter().map(|input| (input.key.clone(), input.size)).collect(),
                covers: taken.iter().enumerate().filter_map(|(at, it)| Some((at, it.cover.clone()?))).collect(),
                ..Job::new(hour, version)
            };
            let done = if self.task.builds_objects(&self.context.settings) {
                worker.run_filtered(&job, Some(filter), self.context.random(), &drop).await?
            } else {
                JobResult::pretended(&job, self.context.random())
            };
            self.note_unreadable(&job, &done);
            let added: BTreeSet<usize> = job.added(&done).collect();
            let erased_rows = added.iter().map(|at| taken[*at].rows).sum();
            for (at, input) in taken.into_iter().enumerate().rev() {
                if !added.contains(&at) && !done.unreadable.contains_key(&at) {
                    pending.push_front(input);
                }
            }
            if !added.is_empty() {
                // If the copy has no rows, an input that is stored again duplicates nothing, so there is no need to
                // hold the copy back.
                let may_double_rows = done.keeps_rows && self.task.erase.is_none();
                let mut merged = Merged { is_filtered: true, ..self.read_back(&job, done, listing).await? };
                merged.is_held = may_double_rows && !self.planner.has_settled(&merged, listing);
                copies.push(UncommittedCopy::Filtered { id: merged.id, erased_rows });
                self.start(state, hour, merged);
            }
        }
        Ok(copies)
    }
}

/// Takes the inputs of the next job: either one input that must go alone, or as many other inputs as fit in
/// `job_bytes`, but at least one.
fn take_inputs(
    pending: &mut VecDeque<Matching>,
    job_bytes: u64,
    goes_alone: impl Fn(&Matching) -> bool,
) -> Vec<Matching> {
    let mut bytes = 0;
    let fitting = pending.iter().take_while(|input| {
        bytes += input.size;
        !goes_alone(input) && bytes <= job_bytes
    });
    let count = fitting.count().max(1);
    pending.drain(..count).collect()
}
