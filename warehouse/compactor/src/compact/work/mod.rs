//! Runs the merge jobs that were planned for one commit, several at a time, and shares the jobs with other servers.
//!
//! `job` carries out one merge, `threads` and `memory` let several jobs run side by side, and `offer` is the protocol
//! between the server that has planned the jobs and the servers that help.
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

/// Returns the default number of workers: one for each core, as far as the workers fit in `memory_bytes`, but at least
/// one.
pub fn default_workers(memory_bytes: u64) -> usize {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    cores.min((memory_bytes / WORKER_BYTES) as usize).max(1)
}

/// Runs merge jobs, on local threads and on other servers.
pub(super) struct JobRunner<'a> {
    pub(super) context: &'a Context,
    pub(super) crashes: &'a Crashes,
    pub(super) lease: &'a mut Lease,
    /// How many jobs may run at once.
    pub(super) workers: usize,
    pub(super) patience: Patience,
}

impl JobRunner<'_> {
    pub(super) fn workers(&self) -> usize {
        // An earlier crash may have come from several jobs that together needed too much memory.
        if self.crashes.has_any() { 1 } else { self.workers }
    }

    /// Runs the jobs, and returns the result of each, or `None` for a job that was not run. After `deadline`, in µs, a
    /// worker starts a job only if that job is the worker's first.
    pub(super) async fn run_jobs(
        &mut self,
        worker: &Worker,
        jobs: &[Job],
        deadline: i64,
    ) -> Result<Vec<Option<JobResult>>> {
        // Post an *offer*, a file that lets other servers claim jobs, if there are more jobs than local workers. An
        // hour that has crashed this server is not offered, because it could crash the other servers too.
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

    /// Adds the results of other servers to `results`.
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

    /// Runs jobs in this process, and claims each one first if there is an `offer`. The result is `None` for a job that
    /// there was no time for, or that another server has claimed.
    pub(super) async fn run_claimed(
        &mut self,
        worker: &Worker,
        jobs: &[Job],
        deadline: i64,
        offer: Option<&Offer>,
    ) -> Result<Vec<Option<JobResult>>> {
        // The random part of each copy's name.
        let names: Vec<u32> = jobs.iter().map(|_| self.context.random()).collect();
        let largest = jobs.iter().map(Job::bytes).max().unwrap_or_default();
        let fitting = self.context.limits.memory_bytes / largest.saturating_mul(MEMORY_FACTOR).max(1);
        // The number of jobs that run at once, as far as the memory allows for the largest job.
        let width = self.workers().min(fitting as usize).min(jobs.len()).max(1);
        let mut worker = worker.clone();
        if width > 1 {
            worker.memory = Memory::shared(self.context.limits.memory_bytes, largest * width as u64);
        }
        let worker = &worker;
        let lease = Mutex::new(std::mem::take(&mut *self.lease));
        let this = &*self;
        let threads = (width > 1).then(Threads::default);
        let started = &Cell::new(0);
        let has_failed = &Cell::new(false);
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
                // Deliver a result even after a failure, so that the server that offered the job does not wait for this
                // job.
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
