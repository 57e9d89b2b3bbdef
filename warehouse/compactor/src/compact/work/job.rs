//! One merge [`Job`], and the [`Worker`] that reads the job's inputs and uploads the copy.
//!
//! A job is plain data, so any thread or machine can run it. A job decides and commits nothing. Each attempt gives its
//! copy a new name, so no attempt can overwrite a committed copy.
//!
//! A copy need not hold all of the job's inputs. The [`JobResult`] says what became of each:
//!
//! ```text
//! inputs    web-7     web-8         web-9     web-10
//! result    merged    unreadable    merged    left for a later job, because the copy was full
//! ```
use super::memory::{Memory, Share};
use crate::catalog::{Cover, Fingerprint, Merged, State, StoredSide};
use crate::codec::{Codec, Fit, Output, Reading, RowFilter};
use crate::compact::context::{Context, download_each};
use crate::compact::crashes::Step;
use crate::compact::report::Report;
use crate::compact::settings::{Mode, Task};
use crate::error::{Error, Result};
use crate::layout::{COPIES, MergedId, Side};
use crate::storage::Storage;
use bytes::Bytes;
use futures::StreamExt;
use metlog_model::object_path::ObjectPath;
use metlog_model::table::Table;
use metlog_model::time::Hour;
use metlog_store::checksum::Integrity;
use object_store::ObjectMeta;
use parquet::errors::ParquetError;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// An object without rows is never larger than this, so only smaller objects are checked for being empty.
const ROWLESS_BYTES_MAX: usize = 16 << 10;

/// An order to merge some objects of one hour into one copy.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Job {
    pub(crate) hour: i64,
    /// The version of the day's manifest that the job was planned for. The version becomes part of the copy's name.
    /// Only the commit of that version may add the copy to the manifest.
    pub(crate) version: u64,
    /// The key and size of each input.
    pub(crate) inputs: Vec<(String, u64)>,
    /// For each input that is a merged object, its cover. The key is the position in `inputs`.
    pub(crate) covers: BTreeMap<usize, Cover>,
    /// The job takes no further input once its inputs add up to this many bytes. There is a limit only if a larger
    /// merge of this hour has crashed.
    pub(crate) piece_bytes: Option<u64>,
    /// True if the job must merge all inputs, however large the copy gets.
    pub(crate) takes_all: bool,
}

impl Job {
    /// Creates a job without inputs.
    pub(crate) fn new(hour: Hour, version: u64) -> Job {
        Job { hour: hour.0, version, inputs: Vec::new(), covers: BTreeMap::new(), piece_bytes: None, takes_all: false }
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.inputs.iter().map(|(_, size)| size).sum()
    }

    /// Returns the positions of the inputs whose rows are in the job's copy.
    pub(crate) fn added(&self, done: &JobResult) -> impl Iterator<Item = usize> {
        let taken = if done.copy.is_some() { self.inputs.len().saturating_sub(done.left) } else { 0 };
        (0..taken).filter(|at| !done.unreadable.contains_key(at))
    }

    /// Returns the cover of the job's copy: the objects of the table that the copy replaces.
    pub(crate) fn cover(&self, done: &JobResult) -> Cover {
        let paths: Vec<ObjectPath> = self.added(done).filter_map(|at| ObjectPath::parse(&self.inputs[at].0)).collect();
        self.added(done)
            .filter_map(|at| self.covers.get(&at))
            .fold(paths.iter().collect(), |all: Cover, it| all.union(it))
    }

    /// Returns the fewest inputs that the job must take, even if the copy gets too large. If the first input is a
    /// merged object, the minimum is two, because merging that object alone gains nothing.
    fn inputs_min(&self) -> usize {
        if self.takes_all { self.inputs.len() } else { 1 + usize::from(self.covers.contains_key(&0)) }
    }
}

/// The result of a job. The default value stands for a job that was not carried out.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct JobResult {
    /// The copy, which holds all inputs except the `unreadable` ones and the ones that are `left`.
    pub(crate) copy: Option<Uploaded>,
    /// The inputs that cannot be read, by position, with the reason.
    pub(crate) unreadable: BTreeMap<usize, String>,
    /// The positions of the inputs that are unreadable because the store refuses to deliver them.
    #[serde(default)]
    pub(crate) refused: BTreeSet<usize>,
    /// The positions of the inputs that have no rows.
    #[serde(default)]
    pub(crate) rowless: BTreeSet<usize>,
    /// True if the job had a filter that removes rows, and at least one row was left.
    #[serde(skip)]
    pub(crate) keeps_rows: bool,
    /// How many inputs at the end of the list did not fit in the copy.
    pub(crate) left: usize,
}

impl JobResult {
    /// Returns the result that a dry run assumes when it builds no objects. `random` names the copy.
    pub(in crate::compact) fn pretended(job: &Job, random: u32) -> JobResult {
        let copy = Uploaded { id: MergedId::new(job.version, random), size: 0, sides: BTreeMap::new() };
        JobResult { copy: Some(copy), ..JobResult::default() }
    }

    /// Reports the input at the position `at`, whose key is `key`, if that input could not be read.
    pub(in crate::compact) fn report_input(&self, at: usize, key: &str, context: &Context, report: &mut Report) {
        match self.unreadable.get(&at) {
            Some(reason) if self.refused.contains(&at) => context.refusals.note(key, reason),
            Some(reason) => report.note_unreadable(key, reason),
            None => (),
        }
    }
}

/// A job's copy that is stored, but that no manifest names yet. `sides` has the copy's side objects.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Uploaded {
    pub(crate) id: MergedId,
    pub(crate) size: u64,
    pub(crate) sides: BTreeMap<String, StoredSide>,
}

impl Uploaded {
    /// Returns the copy's entry for the manifest.
    pub(crate) fn entry(self, created_at: i64, inputs: Fingerprint, cover: Cover) -> Merged {
        let Uploaded { id, size, sides } = self;
        Merged {
            id,
            state: State::Copy,
            created_at,
            size,
            sides,
            summary_size: None,
            is_held: false,
            is_filtered: false,
            inputs,
            cover,
        }
    }
}

/// The result of one attempt at a job.
enum AttemptOutcome {
    /// No further attempt is needed. `output` is `None` if an unreadable input has left nothing to upload, so that the
    /// job must be planned again without that input. `share` keeps the job's memory reserved until the upload is done.
    Ended { done: JobResult, output: Option<Output>, share: Share },
    /// The copy grew too large. The value is the number of inputs that should fit.
    TooLarge(usize),
}

/// Carries out the jobs of one table.
#[derive(Clone)]
pub(crate) struct Worker {
    pub(crate) storage: Storage,
    pub(crate) codec: Arc<dyn Codec>,
    pub(crate) table: Table,
    /// False in a dry run, which builds copies without uploading them.
    pub(crate) stores: bool,
    /// The memory budget that this worker shares with concurrent jobs.
    pub(crate) memory: Memory,
    /// A copy is abandoned and made from fewer inputs if it exceeds both this size and 1.5 times the size of its
    /// inputs.
    pub(crate) copy_bytes_max: u64,
}

impl Worker {
    pub(in crate::compact) fn new(context: &Context, table: Table) -> Worker {
        Worker {
            storage: context.storage.clone(),
            codec: context.codec.clone(),
            table,
            stores: true,
            memory: Memory::default(),
            copy_bytes_max: context.limits.copy_bytes_max,
        }
    }

    /// Creates a worker that stores nothing if `task` is a dry run.
    pub(in crate::compact) fn for_task(context: &Context, task: &Task<'_>, table: Table) -> Worker {
        Worker { stores: task.mode != Mode::DryRun, ..Worker::new(context, table) }
    }

    /// Carries out a job. `random` names the copy. `on_step` is called before each step that may run out of memory.
    pub(crate) async fn run(&self, job: &Job, random: u32, on_step: &dyn Fn(Step)) -> Result<JobResult> {
        self.run_filtered(job, None, random, on_step).await
    }

    /// Like [`Worker::run`], but leaves out the rows that match `filter`.
    pub(crate) async fn run_filtered(
        &self,
        job: &Job,
        filter: Option<&dyn RowFilter>,
        random: u32,
        on_step: &dyn Fn(Step),
    ) -> Result<JobResult> {
        // Decoding the inputs lazily, while the copy is written, needs less memory. But only decoding them eagerly, one
        // by one, shows which input causes an error or a crash. So read eagerly once this job has met an error, or if
        // `piece_bytes` shows that merging this hour has crashed before.
        let mut reading = if job.piece_bytes.is_some() { Reading::Eager } else { Reading::Lazy };
        let mut taken = job.inputs.len();
        let (mut done, output, _share) = loop {
            match self.build(job, filter, taken, reading, on_step).await {
                Ok(AttemptOutcome::Ended { done, output, share }) => break (done, output, share),
                Ok(AttemptOutcome::TooLarge(inputs)) => taken = inputs,
                Err(Error::Parquet(_)) if reading == Reading::Lazy => reading = Reading::Eager,
                Err(error) => return Err(error),
            }
        };
        let Some(Output { object, sides }) = output else { return Ok(done) };
        let hour = Hour(job.hour);
        let id = MergedId::new(job.version, random);
        done.copy = Some(Uploaded { id, size: 0, sides: BTreeMap::new() });
        let object = self.codec.with_cover(object, &job.cover(&done))?;
        let size = object.len() as u64;
        self.store(&id.copy_key(self.table, hour), object).await?;
        done.copy = Some(Uploaded { id, size, sides: self.store_sides(hour, id, sides).await? });
        Ok(done)
    }

    /// Merges at most the first `taken` inputs.
    async fn build(
        &self,
        job: &Job,
        filter: Option<&dyn RowFilter>,
        taken: usize,
        reading: Reading,
        on_step: &dyn Fn(Step),
    ) -> Result<AttemptOutcome> {
        let hour = Hour(job.hour);
        // `step` tells the supervising process what to blame if this process runs out of memory (see `crashes`). A
        // crash is normally blamed on the input that is being decoded, or else on the size of the job. A job with one
        // input cannot be made smaller, so its input is blamed throughout.
        let blamed = job.inputs.first().filter(|_| job.inputs.len() == 1);
        let step = |input: Option<&(String, u64)>, bytes| on_step(Step::new(self.table, hour).merging(input, bytes));
        step(blamed, 0);
        let meta = |(key, size): &(String, u64)| ObjectMeta {
            location: self.storage.path(key),
            size: *size,
            last_modified: Default::default(),
            e_tag: None,
            version: None,
        };
        let mut downloads =
            std::pin::pin!(download_each(&self.storage, job.inputs.iter().take(taken).map(meta).collect()));
        let mut objects: Vec<Result<Bytes>> = Vec::new();
        while let Some((_, bytes)) = downloads.next().await {
            match bytes {
                Err(error) if !error.is_unreadable() => return Err(error),
                bytes => objects.push(bytes),
            }
        }
        let unpacked =
            || objects.iter().flatten().map(|object| self.codec.unpacked_bytes(object)).fold(0, u64::saturating_add);
        let share = self.memory.wait_for_share(job.bytes(), unpacked).await;

        let mut merger = self.codec.merger(self.table, reading)?;
        let mut done = JobResult { left: job.inputs.len(), ..JobResult::default() };
        let mut added = 0;
        let mut input_bytes = 0;
        for (at, (input, bytes)) in job.inputs.iter().zip(objects).enumerate() {
            let is_full = merger.is_full() || job.piece_bytes.is_some_and(|bytes| input_bytes >= bytes);
            // A full merger still takes a second input, so that the merge reduces the number of objects. A *spoiled*
            // merger has part of the rows of an unreadable input, so its result is useless.
            if merger.is_spoiled() || (added >= 2 && is_full && !job.takes_all) {
                break;
            }
            done.left -= 1;
            input_bytes += input.1;
            step(Some(input), input_bytes);
            if bytes.as_ref().is_ok_and(is_rowless) {
                done.rowless.insert(at);
            }
            match bytes.and_then(|bytes| merger.add(self.rows_to_merge(&input.0, bytes, filter, &mut done)?)) {
                Ok(()) => added += 1,
                Err(Error::Refused { cause, .. }) => {
                    done.unreadable.insert(at, cause.to_string());
                    done.refused.insert(at);
                }
                Err(Error::Parquet(error)) => drop(done.unreadable.insert(at, error.to_string())),
                Err(error) => return Err(error),
            }
            step(blamed, input_bytes);
        }
        if added == 0 || merger.is_spoiled() {
            return Ok(AttemptOutcome::Ended { done, output: None, share });
        }
        let taken = job.inputs.len() - done.left;
        let may_leave = taken > job.inputs_min();
        let bytes_max = if may_leave { self.copy_bytes_max.max(input_bytes + input_bytes / 2) } else { u64::MAX };
        Ok(match merger.finish_within(bytes_max)? {
            Fit::Within(output) => AttemptOutcome::Ended { done, output: Some(output), share },
            Fit::Beyond(forecast) => {
                // Scale the number of inputs so that the next copy has about two thirds of the size limit.
                let fitting = taken as u64 * (self.copy_bytes_max / 3 * 2) / forecast.max(1);
                AttemptOutcome::TooLarge((fitting as usize).min(taken - 1).max(job.inputs_min()))
            }
        })
    }

    /// Returns an input without the rows that match `filter`, and records in `done` whether any rows are left.
    fn rows_to_merge(
        &self,
        key: &str,
        object: Bytes,
        filter: Option<&dyn RowFilter>,
        done: &mut JobResult,
    ) -> Result<Bytes> {
        let key_in_table = key.strip_prefix(COPIES).map(|rest| rest.trim_start_matches('/'));
        // Reject an input that is itself a copy and, being from an earlier release, has no checksums. Damage in that
        // copy could not be detected, and the merge would store the damaged rows with valid checksums. Nothing is lost
        // by rejecting it, because the copy can be made again from the objects that were merged into it.
        if key_in_table.is_some() && self.codec.check(&object)? == Integrity::NoChecksum {
            return Err(ParquetError::General("it has no checksums".to_owned()).into());
        }
        let Some(filter) = filter else { return Ok(object) };
        let path = ObjectPath::parse(key_in_table.unwrap_or(key)).ok_or(Error::Conflict)?;
        let rest = self.codec.erase(&path, object, filter)?;
        done.keeps_rows |= rest.rows > 0;
        Ok(rest.object)
    }

    /// Stores a merged object's summaries and rollups, and returns their entries for the manifest.
    pub(crate) async fn store_sides(
        &self,
        hour: Hour,
        id: MergedId,
        sides: Vec<(Side, Bytes)>,
    ) -> Result<BTreeMap<String, StoredSide>> {
        let mut stored = BTreeMap::new();
        for (side, bytes) in sides {
            stored.insert(side.name().to_owned(), StoredSide { id, size: bytes.len() as u64 });
            if !bytes.is_empty() {
                self.store(&side.key(self.table, hour, id), bytes).await?;
            }
        }
        Ok(stored)
    }

    async fn store(&self, key: &str, bytes: Bytes) -> Result<()> {
        if self.stores { self.storage.put(key, bytes).await } else { Ok(()) }
    }
}

fn is_rowless(object: &Bytes) -> bool {
    object.len() <= ROWLESS_BYTES_MAX
        && metlog_writer::footer(object).is_ok_and(|it| it.file_metadata().num_rows() == 0)
}
