//! What one server remembers of a schedule between its passes: when the next is due, and what is wrong.
use super::failure::{Failure, Remedy};
use super::job::Job;
use super::pass::{Host, MISSED_TOLD, Outcome, Warehouse};
use super::progress::Missed;
use metlog_model::time::{MINUTE, SECOND};
use metlog_reports::range::Micros;
use metlog_runtime::backoff::Backoff;
use std::time::Duration;

/// The longest wait is longer than a lease, so that another server gets to try too.
const RETRIES: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_mins(10));
/// How often a server looks whether another has finished its pass.
const LEASE_POLL_INTERVAL: Micros = 10 * SECOND;
/// A failure that may pass by itself raises an alert once it has lasted this long.
const PATIENCE: Micros = MINUTE;

/// One server's view of a schedule.
#[derive(Debug, Clone)]
pub(super) struct Watch {
    /// The job of the last pass.
    job: Option<Job>,
    /// True once the kept table has the terms of `job`.
    is_declared: bool,
    pub next_pass: Micros,
    retries: Backoff,
    /// False until this process has learnt whether the schedule fails.
    pub is_known: bool,
    /// The last pass's failure, and since when passes have failed.
    pub failure: Option<(Failure, Micros)>,
    missed: Option<Missed>,
}

impl Default for Watch {
    fn default() -> Watch {
        Watch {
            job: None,
            is_declared: false,
            next_pass: 0,
            retries: RETRIES,
            is_known: false,
            failure: None,
            missed: None,
        }
    }
}

impl Watch {
    /// Creates the view of a report that cannot run.
    pub(super) fn from_mistake(mistake: Failure) -> Watch {
        Watch { is_known: true, failure: Some((mistake, 0)), ..Watch::default() }
    }

    /// An edited report gets a pass at once.
    pub(super) fn is_due(&self, job: &Job, now: Micros) -> bool {
        self.next_pass <= now || self.job.as_ref() != Some(job)
    }

    pub(super) fn receivers(&self) -> &[String] {
        self.job.as_ref().map_or(&[], |job| job.schedule.receivers.as_slice())
    }

    /// Returns the last pass's failure, unless the job has changed since.
    pub(super) fn failure_of(&self, job: &Job) -> Option<&Failure> {
        self.failure.as_ref().filter(|_| self.job.as_ref() == Some(job)).map(|(failure, _)| failure)
    }

    /// Runs a pass, and plans the next.
    pub(super) async fn pass(&mut self, warehouse: &Warehouse, host: &dyn Host, job: &Job) {
        if self.job.as_ref() != Some(job) {
            self.job = Some(job.clone());
            self.is_declared = false;
            self.failure = None;
            self.is_known = false;
            self.retries.reset();
        }
        let declared = match job.terms.as_ref().filter(|_| !self.is_declared) {
            Some(terms) => warehouse.kept.declare(&job.report.name, terms).await.map_err(Failure::from),
            None => Ok(()),
        };
        self.is_declared = declared.is_ok();

        let (next, failure) = match warehouse.pass(host, job).await {
            Ok(Outcome::Elsewhere) => {
                self.next_pass = host.now() + LEASE_POLL_INTERVAL;
                return;
            }
            Ok(Outcome::Ended { next, failure, missed }) => {
                self.missed = missed;
                (next, failure.or(declared.err()))
            }
            Err(failure) => (None, Some(failure)),
        };

        let now = host.now();
        self.is_known = true;
        self.next_pass = next.unwrap_or(Micros::MAX);
        let since = self.failure.take().map_or(now, |(_, since)| since);
        match failure {
            Some(failure) => {
                // An error's message may quote a stored value, so it stays out of the log.
                tracing::info!(report = job.report.name, "a scheduled run has failed; the report's page has the error");
                let wait = self.retries.next_wait().max(failure.wait.unwrap_or_default());
                self.next_pass = self.next_pass.min(now + wait.as_micros() as Micros);
                self.failure = Some((failure, since));
            }
            None => self.retries.reset(),
        }
    }

    /// Returns the text of the schedule's alert, if it should have one. `has_alert` is true if it has one now.
    pub(super) fn alert(&self, has_alert: bool, now: Micros) -> Option<String> {
        let lasts = |(failure, since): &&(Failure, Micros)| {
            has_alert || failure.remedy != Remedy::Time || now - since >= PATIENCE
        };
        let failure = self.failure.as_ref().filter(lasts).map(|(failure, _)| failure.to_string());
        let missed = self.missed.as_ref().filter(|missed| now - missed.at < MISSED_TOLD);
        failure.or(missed.map(|missed| missed.describe(&missed.why.to_string())))
    }
}

impl Missed {
    /// Adds to `why` that nothing more will be tried.
    pub(super) fn describe(&self, why: &str) -> String {
        match self.others {
            0 => format!("{why} (given up)"),
            others => format!("{why} (given up, like {others} more)"),
        }
    }
}
