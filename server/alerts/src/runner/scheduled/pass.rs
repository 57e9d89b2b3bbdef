//! A *pass*: one server's turn at a schedule, in which it computes, keeps and sends the periods that are owed.
use super::failure::{Failure, Remedy};
use super::job::Job;
use super::progress::{Computed, DIRECTORY, Lease, Missed, Progress, Versioned};
use futures::future::BoxFuture;
use metlog_engine::Batches;
use metlog_kept::{Kept, Period, Writer};
use metlog_model::time::DAY;
use metlog_reports::range::Micros;
use object_store::ObjectStore;
use object_store::path::Path;
use std::collections::BTreeSet;
use std::sync::Arc;

/// A pass ends after this many periods, so that other schedules get their turn.
const PERIODS_MAX: usize = 64;
/// A pass ends once this many periods could not be computed or kept, since the others would probably fail too.
const FAILURES_MAX: usize = 3;
/// How long a missed period is reported.
pub(super) const MISSED_TOLD: Micros = DAY;

/// What a pass needs from its server.
pub(super) trait Host: Sync {
    fn now(&self) -> Micros;

    /// Returns the receivers that a schedule's names stand for. An unknown name stands for itself.
    fn receivers(&self, job: &Job) -> Vec<String>;

    fn has_receiver(&self, name: &str) -> bool;

    /// Computes a period from all of its rows, or fails.
    fn rows<'a>(&'a self, job: &'a Job, period: Period) -> BoxFuture<'a, Result<Batches, Failure>>;

    /// Sends a result. After a failure, it may have arrived all the same.
    fn send<'a>(&'a self, receiver: &'a str, result: Sending<'a>) -> BoxFuture<'a, Result<(), Failure>>;
}

/// A result on its way to the receivers.
#[derive(Clone, Copy)]
pub(super) struct Sending<'s> {
    pub job: &'s Job,
    pub period: Period,
    pub rows: &'s Batches,
    /// When a user asked for it. `None` if the schedule sends it.
    pub requested: Option<Micros>,
}

/// One server's access to the schedules' progress and tables.
pub(super) struct Warehouse {
    pub store: Arc<dyn ObjectStore>,
    pub prefix: Path,
    pub kept: Kept,
    /// A name that no other server has, and that a restart keeps.
    pub server: String,
    /// How long a lease lasts. That is longer than any query, or any request to a receiver.
    pub lease: Micros,
}

/// How a pass has ended.
pub(super) enum Outcome {
    /// Another server is at work.
    Elsewhere,
    Ended {
        /// When there is more to do, apart from trying again.
        next: Option<Micros>,
        /// The first failure that calls for another attempt.
        failure: Option<Failure>,
        missed: Option<Missed>,
    },
}

/// Why a pass cannot go on.
enum Stop {
    /// Another server has taken over.
    Overtaken,
    Failed(Failure),
}

impl Warehouse {
    pub(super) async fn progress(&self, report: &str) -> Result<Versioned<'_>, Failure> {
        Ok(Versioned::read(&*self.store, self.prefix.clone().join(DIRECTORY).join(report)).await?)
    }

    /// Runs a pass.
    pub(super) async fn pass(&self, host: &dyn Host, job: &Job) -> Result<Outcome, Failure> {
        let shared = self.progress(&job.report.name).await?;
        let now = host.now();
        if shared.progress.until > now + DAY {
            return Err(Failure::new(
                Remedy::Person,
                format!(
                    "periods in the future have run: correct the clocks, or delete `{DIRECTORY}/{}`",
                    job.report.name
                ),
            ));
        }
        // A lease that ends much later comes from a clock that is ahead.
        let is_foreign = |lease: &Lease| lease.server != self.server && (now..now + DAY).contains(&lease.until);
        if shared.progress.lease.as_ref().is_some_and(is_foreign) {
            return Ok(Outcome::Elsewhere);
        }

        let receivers = host.receivers(job);
        let failed_receivers = BTreeSet::from_iter(receivers.iter().filter(|name| !host.has_receiver(name)).cloned());
        let pass =
            Pass { warehouse: self, host, job, shared, receivers, failed_receivers, writer: None, failure: None };
        match pass.run(now).await {
            Ok(outcome) => Ok(outcome),
            Err(Stop::Overtaken) => Ok(Outcome::Elsewhere),
            Err(Stop::Failed(failure)) => Err(failure),
        }
    }

    /// Computes a period, and keeps it if `keeps` is set. `writer` is opened at the first such call. Returns the result,
    /// and how keeping it went.
    pub(super) async fn compute<'j>(
        &self,
        host: &dyn Host,
        job: &'j Job,
        period: Period,
        keeps: bool,
        writer: &mut Option<Writer>,
    ) -> Result<(Computation<'j>, Result<(), Failure>), Failure> {
        if let Some(terms) = job.terms.as_ref().filter(|_| keeps && writer.is_none()) {
            *writer = Some(self.kept.writer(&job.report.name, terms.clone()).await?);
        }
        let rows = host.rows(job, period).await?;

        let kept = match writer.as_mut().filter(|_| keeps) {
            Some(writer) => writer.put(period, &rows.schema, &rows.batches).await,
            None => Ok(rows.rows() as u64),
        };
        let has_erased_rows = kept.as_ref().is_ok_and(|kept| *kept < rows.rows() as u64);
        writer.take_if(|_| matches!(kept, Err(metlog_kept::Error::Erased)));
        match kept {
            // The rows may be among those that were erased, so they must not be sent either.
            Err(error @ metlog_kept::Error::Erased) => Err(error.into()),
            kept => Ok((Computation { job, period, rows, has_erased_rows }, kept.map(drop).map_err(Failure::from))),
        }
    }
}

/// A complete result, which can be sent even if it could not be kept.
pub(super) struct Computation<'j> {
    job: &'j Job,
    period: Period,
    pub rows: Batches,
    /// True if some of the rows were erased from the kept table, but not from its source.
    has_erased_rows: bool,
}

impl Computation<'_> {
    /// Sends the result, unless that would disclose erased rows. `requested` is as in [`Sending`].
    pub(super) async fn send(&self, host: &dyn Host, receiver: &str, requested: Option<Micros>) -> Result<(), Failure> {
        if self.has_erased_rows {
            let why = "the result is not sent: erase from its source too the rows that were erased from the kept table";
            return Err(Failure::new(Remedy::Nothing, why));
        }
        host.send(receiver, Sending { job: self.job, period: self.period, rows: &self.rows, requested }).await
    }
}

/// Settles a table after its results were stored. They are kept even if that fails.
pub(super) async fn finish(writer: Option<Writer>) {
    if let Some(writer) = writer
        && let Err(error) = writer.finish().await
    {
        tracing::warn!(%error, "a kept table is slower to read until the next compaction");
    }
}

struct Pass<'p> {
    warehouse: &'p Warehouse,
    host: &'p dyn Host,
    job: &'p Job,
    shared: Versioned<'p>,
    receivers: Vec<String>,
    /// The receivers that this server lacks, or that have failed in this pass. They hold up nothing else.
    failed_receivers: BTreeSet<String>,
    writer: Option<Writer>,
    failure: Option<Failure>,
}

impl Pass<'_> {
    async fn run(mut self, now: Micros) -> Result<Outcome, Stop> {
        let before = self.shared.progress.clone();
        self.shared.progress.advance(self.job, now);
        self.shared.progress.tidy(self.job, &self.receivers, now);
        // Periods that keep failing come last, and take turns.
        self.shared.progress.owed.sort_by_key(|owed| (owed.failures, owed.start));
        let starts = Vec::from_iter(self.shared.progress.owed.iter().map(|owed| owed.start));

        let mut periods = 0;
        let mut failures = 0;
        if self.shared.progress != before || starts.iter().any(|start| self.workable(*start).is_some()) {
            self.commit(true).await?;
            for start in starts {
                if let Some(place) = self.workable(start).filter(|_| periods < PERIODS_MAX && failures < FAILURES_MAX) {
                    periods += 1;
                    failures += usize::from(!self.work(place).await?);
                }
            }
            finish(self.writer.take()).await;
            // After a failure, only this server knows which recipients have a mail. It has the first right to retry.
            self.commit(self.failure.is_some()).await?;
        }

        let Progress { owed, missed, .. } = &self.shared.progress;
        let mut unknown = self.receivers.iter().filter(|name| !self.host.has_receiver(name));
        let awaited = unknown.find(|name| owed.iter().any(|owed| owed.sends && !owed.sent.contains(*name)));
        let unsent = awaited.map(|name| Failure::new(Remedy::Time, format!("the receiver `{name}` is not configured")));
        let due = if periods == PERIODS_MAX { now } else { self.shared.progress.next_due(self.job) };
        let next = Some(due).filter(|due| *due > now || failures == 0);
        Ok(Outcome::Ended { next, failure: self.failure.or(unsent), missed: missed.clone() })
    }

    /// Returns the place of a period among the owed ones, if this pass can do anything for it.
    fn workable(&self, start: Micros) -> Option<usize> {
        let place = self.shared.progress.owed.iter().position(|owed| owed.start == start)?;
        (self.shared.progress.owed[place].keeps || !self.waiting_receivers(place).is_empty()).then_some(place)
    }

    fn waiting_receivers(&self, place: usize) -> Vec<String> {
        let owed = &self.shared.progress.owed[place];
        let waits = |name: &&String| owed.sends && !owed.sent.contains(*name) && !self.failed_receivers.contains(*name);
        self.receivers.iter().filter(waits).cloned().collect()
    }

    /// Works on one owed period. Returns false if it could not be computed or kept, and will be tried again.
    async fn work(&mut self, place: usize) -> Result<bool, Stop> {
        let Pass { warehouse, host, job, .. } = *self;
        let owed = &self.shared.progress.owed[place];
        let period = owed.period();
        let keeps = owed.keeps;

        let computed = match self.await_sources(period).await {
            Ok(()) => warehouse.compute(host, job, period, keeps, &mut self.writer).await,
            Err(failure) => Err(failure),
        };
        let (result, outcome) = match computed {
            Ok((result, kept)) => (Some(result), kept),
            Err(failure) => (None, Err(failure)),
        };
        let is_over = outcome.err().is_none_or(|failure| self.note(place, failure));

        let progress = &mut self.shared.progress;
        let owed = &mut progress.owed[place];
        owed.keeps &= !is_over;
        owed.sends &= !is_over || result.is_some();
        owed.failures = owed.failures.saturating_add(u32::from(!is_over));
        if let Some(Computation { rows, .. }) =
            result.as_ref().filter(|_| is_over && progress.last.as_ref().is_none_or(|last| last.start <= period.start))
        {
            progress.last = Some(Computed { start: period.start, at: host.now(), rows: rows.rows() as u64 });
        }
        // This also proves that the lease has outlasted the query, before anything is sent.
        self.commit(true).await?;

        if let Some(result) = &result {
            self.send(place, result).await?;
        }
        self.shared.progress.tidy(job, &self.receivers, host.now());
        Ok(is_over)
    }

    async fn await_sources(&self, period: Period) -> Result<(), Failure> {
        for name in &self.job.awaited {
            if !self.warehouse.progress(name).await?.progress.has_kept(period) {
                return Err(Failure::new(
                    Remedy::Time,
                    format!("the report `{name}` has yet to keep all of this time"),
                ));
            }
        }
        Ok(())
    }

    async fn send(&mut self, place: usize, result: &Computation<'_>) -> Result<(), Stop> {
        for name in self.waiting_receivers(place) {
            let outcome = result.send(self.host, &name, None).await;
            if outcome.err().is_none_or(|failure| self.note(place, failure)) {
                self.shared.progress.owed[place].sent.insert(name);
                self.commit(true).await?;
            } else {
                self.failed_receivers.insert(name);
            }
        }
        Ok(())
    }

    /// Records a failure. Returns true if no further attempt follows.
    fn note(&mut self, place: usize, failure: Failure) -> bool {
        let progress = &mut self.shared.progress;
        let owed = &progress.owed[place];
        let why = failure.in_period(&self.job.schedule.label(owed.start));
        if why.remedy != Remedy::Nothing {
            self.failure.get_or_insert(why);
            return false;
        }

        if !owed.is_extra {
            tracing::warn!(report = self.job.report.name, "a period is given up: {why}");
            let at = self.host.now();
            let recent = progress.missed.as_ref().filter(|missed| at - missed.at < MISSED_TOLD);
            progress.missed = Some(Missed { at, why, others: recent.map_or(0, |missed| missed.others + 1) });
        }
        true
    }

    /// Stores the progress, and takes, renews or returns the lease.
    async fn commit(&mut self, holds_lease: bool) -> Result<(), Stop> {
        let Warehouse { server, lease, .. } = self.warehouse;
        self.shared.progress.lease =
            holds_lease.then(|| Lease { server: server.clone(), until: self.host.now() + lease });
        match self.shared.commit().await {
            Ok(true) => Ok(()),
            Ok(false) => Err(Stop::Overtaken),
            Err(error) => Err(Stop::Failed(error.into())),
        }
    }
}
