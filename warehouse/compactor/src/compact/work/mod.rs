//! Runs a batch of merge jobs, several at a time, and shares the batch with other servers.
//!
//! A *job* merges some objects of one hour into a new object, and uploads the result. The caller plans the jobs, and
//! afterwards records all their results in one commit of the day's manifest.
//!
//! A server that has more jobs than it can run at once posts an offer: a file in the store that lists the jobs. Any
//! server, including the one that posted the offer, may then *claim* a job by creating a file for it, which only one
//! server can do. For example, if server A has three jobs and runs one at a time:
//!
//! 1. A posts the offer, then claims and runs job 0.
//! 2. Meanwhile the idle server B finds the offer, claims and runs job 1, and stores the job's result.
//! 3. A cannot claim job 1, so A claims and runs job 2.
//! 4. A collects B's result, deletes the offer, and returns all three results.
//!
//! The module `job` carries out one merge, `threads` and `memory` let several jobs run side by side, and `offer` reads
//! and writes the files of an offer.
mod job;
mod memory;
mod offer;
mod threads;

pub(super) use job::{Job, JobResult, Worker};
pub(super) use offer::{PATIENCE, Patience, remove_expired};

use super::context::Context;
use super::crashes::{Crashes, Step};
use super::lease::{Lease, Role};
use super::policy::MEMORY_FACTOR;
use crate::error::Result;
use futures::lock::Mutex;
use futures::{StreamExt, stream};
use memory::Memory;
use metlog_model::time::Hour;
use offer::Offer;
use std::cell::Cell;
use threads::Threads;

/// The memory that a worker needs for a job of the usual size.
const WORKER_BYTES: u64 = 256 << 20;

/// Returns the default number of *workers*, which is how many jobs run at once.
///
/// There is one worker for each core, as far as the workers fit in `memory_bytes`, but at least one.
pub fn default_workers(memory_bytes: u64) -> usize {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    cores.min((memory_bytes / WORKER_BYTES) as usize).max(1)
}

/// Runs merge jobs, on local threads and on other servers.
pub(super) struct JobRunner<'a> {
    pub(super) context: &'a Context,
    /// Knows where earlier compactor processes crashed, and tells the supervising process what this one is doing.
    pub(super) crashes: &'a Crashes,
    /// This compactor's right to work on the table. The lease is limited in time, so it is renewed before each job.
    pub(super) lease: &'a mut Lease,
    /// How many jobs may run at once.
    pub(super) workers: usize,
    /// How long to wait for the results of the jobs that other servers have claimed.
    pub(super) patience: Patience,
}

impl JobRunner<'_> {
    /// Returns how many jobs may run at once, which is only one if an earlier compactor process has crashed.
    pub(super) fn workers(&self) -> usize {
        // The crash may have come from several jobs that together needed too much memory.
        if self.crashes.has_any() { 1 } else { self.workers }
    }

    /// Runs the jobs, here or on other servers, and returns the result of each, or `None` for a job that was not run.
    ///
    /// After `deadline`, in µs, no further job starts. But this process always starts as many jobs as it runs at once,
    /// so that a call makes progress even if the deadline has already passed.
    pub(super) async fn run_jobs(
        &mut self,
        worker: &Worker,
        jobs: &[Job],
        deadline: i64,
    ) -> Result<Vec<Option<JobResult>>> {
        // A compactor shares jobs only if it runs on a machine that is dedicated to metlog, not on an application's
        // host, and only if it cannot start all jobs at once. While the compactor retries an hour whose merge has
        // crashed an earlier process, it shares nothing: the same jobs could crash the other servers too.
        let shares = self.lease.role == Role::Server && jobs.len() > self.workers() && !self.crashes.is_retrying();
        let name = shares.then(|| Offer::name(deadline, self.context.random()));
        let Some(name) = name else { return self.run_claimed(worker, jobs, deadline, None).await };
        let offer = Offer::post(&self.context.storage, name, worker.table, jobs).await?;
        let outcome = self.run_claimed(worker, jobs, deadline, Some(&offer)).await;
        let outcome = match outcome {
            Ok(results) => self.collect(worker, jobs, &offer, results).await,
            failed => failed,
        };
        offer.remove().await;
        outcome
    }

    /// Waits for the jobs that other servers have claimed, and fills their results into the gaps of `results`.
    ///
    /// If another server could not read an input, the job is run again here. That server may run an older release, so
    /// its failure does not prove that the input is damaged.
    async fn collect(
        &mut self,
        worker: &Worker,
        jobs: &[Job],
        offer: &Offer,
        mut results: Vec<Option<JobResult>>,
    ) -> Result<Vec<Option<JobResult>>> {
        // The positions of the jobs that did not run here. Once the results are in, this list is narrowed to the jobs
        // in which another server could not read an input.
        let mut foreign: Vec<usize> = (0..jobs.len()).filter(|at| results[*at].is_none()).collect();
        if let Err(error) = offer.collect(&mut results, self.patience).await {
            tracing::warn!("warehouse: cannot collect what other servers have merged: {error}");
        }
        foreign.retain(|at| results[*at].as_ref().is_some_and(|done| !done.unreadable.is_empty()));
        let again: Vec<Job> = foreign.iter().map(|at| jobs[*at].clone()).collect();
        for (at, done) in foreign.into_iter().zip(self.run_claimed(worker, &again, offer.deadline(), None).await?) {
            results[at] = done;
        }
        Ok(results)
    }

    /// Runs jobs that other servers have offered, and returns the number of jobs taken.
    pub(super) async fn help(&mut self) -> Result<usize> {
        if !self.lease.may_have_busy_peers() || self.context.is_low_on_disk() {
            return Ok(0);
        }
        let mut taken = 0;
        for (offer, table, jobs) in Offer::open(&self.context.storage, self.context.now()).await? {
            let results =
                self.run_claimed(&Worker::new(self.context, table), &jobs, offer.deadline(), Some(&offer)).await;
            self.crashes.step(None);
            taken += results?.iter().flatten().count();
        }
        Ok(taken)
    }

    /// Runs jobs in this process, and claims each one first if there is an `offer`. The offer is either this server's
    /// own, or *foreign*: posted by another server, which this one is helping.
    ///
    /// A job's result is `None` if the deadline had passed, if another server has claimed the job, or if the job is
    /// foreign and too large for this server's memory.
    pub(super) async fn run_claimed(
        &mut self,
        worker: &Worker,
        jobs: &[Job],
        deadline: i64,
        offer: Option<&Offer>,
    ) -> Result<Vec<Option<JobResult>>> {
        // For each job, the random part of the name of the merged object that it will upload.
        let names: Vec<u32> = jobs.iter().map(|_| self.context.random()).collect();
        let largest = jobs.iter().map(Job::bytes).max().unwrap_or_default();
        // A job needs up to `MEMORY_FACTOR` times the size of its inputs. `width`, the number of jobs that run at once,
        // is chosen so that the memory would suffice even if all of them were as large as the largest.
        let fitting = self.context.limits.memory_bytes / largest.saturating_mul(MEMORY_FACTOR).max(1);
        let width = self.workers().min(fitting as usize).min(jobs.len()).max(1);
        let mut worker = worker.clone();
        if width > 1 {
            worker.memory = Memory::shared(self.context.limits.memory_bytes, largest * width as u64);
        }
        let worker = &worker;
        // Each of the concurrent jobs renews the lease, which needs mutable access. So the lease moves into a mutex
        // until all jobs have ended, and the jobs share the rest of `self`.
        let lease = Mutex::new(std::mem::take(&mut *self.lease));
        let this = &*self;
        let threads = (width > 1).then(Threads::default);
        let started = &Cell::new(0);
        let has_failed = &Cell::new(false);
        // Runs the job at the position `at`, unless it is too late, an earlier job has failed, or the claim fails.
        let attempt = async |at: usize| {
            let is_late = started.get() >= width && this.context.now() >= deadline;
            if is_late || has_failed.get() || (offer.is_some_and(Offer::is_foreign) && !this.has_room_for(&jobs[at])) {
                return Ok(None);
            }
            lease.lock().await.renew(&this.context.storage, this.context.now()).await?;
            if let Some(offer) = offer
                && !offer.claim(at).await?
            {
                return Ok(None);
            }
            started.set(started.get() + 1);
            let done = this.run_job(worker, &jobs[at], names[at], threads.as_ref()).await;
            if let Some(offer) = offer.filter(|offer| offer.is_foreign()) {
                // The server that posted the offer waits for a result of each claimed job. So if the job has failed,
                // store an empty result, which means "not carried out".
                offer.deliver(at, done.as_ref().unwrap_or(&JobResult::default())).await?;
            }
            done.map(Some)
        };
        let attempt = async |at| (at, attempt(at).await.inspect_err(|_| has_failed.set(true)));
        // Wait for all jobs even after an error. Otherwise their threads would keep running, and hold memory that the
        // next jobs need.
        let mut results: Vec<_> = stream::iter(0..jobs.len()).map(&attempt).buffer_unordered(width).collect().await;
        *self.lease = lease.into_inner();
        results.sort_by_key(|(at, _)| *at);
        results.into_iter().map(|(_, result)| result).collect()
    }

    fn has_room_for(&self, job: &Job) -> bool {
        job.bytes().saturating_mul(MEMORY_FACTOR) <= self.context.limits.memory_bytes
    }

    /// Runs one job on one of `threads`, or on the current thread if there are none. Also tells the supervising process
    /// what is being merged, so that the next compactor process knows what to blame if this one runs out of memory.
    async fn run_job(&self, worker: &Worker, job: &Job, name: u32, threads: Option<&Threads>) -> Result<JobResult> {
        let Some((threads, runtime)) = threads.zip(tokio::runtime::Handle::try_current().ok()) else {
            return worker.run(job, name, &|step| self.crashes.step(Some(step))).await;
        };
        // With concurrent jobs, a crash cannot be blamed on one input, so only the hour is reported. After a crash, the
        // next process runs one job at a time.
        self.crashes.step(Some(Step::new(worker.table, Hour(job.hour))));
        let worker = worker.clone();
        let job = job.clone();
        threads.run(move || runtime.block_on(worker.run(&job, name, &drop))).await
    }
}
