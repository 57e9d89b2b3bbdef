//! Runs the periods that a user asks for with `metlog keep`. That leaves the schedule's progress as it is.
use super::failure::{Failure, Remedy};
use super::host::Server;
use super::job::Job;
use super::pass::{Host, finish};
use crate::runner::Alerts;
use metlog_engine::Permissions;
use metlog_kept::{Period, Writer, table_name};
use metlog_reports::number::iso;
use metlog_reports::range::{InvalidRange, Micros, moment_in};
use metlog_runtime::boxed;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A request begins no further period after this time, so that no proxy cuts it off.
const REQUEST_TIME: Duration = Duration::from_secs(5);

/// Which periods of a scheduled report to run now.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct KeepRequest {
    /// A time in the first period. Without it, only the last period runs.
    pub from: Option<String>,
    /// No period that begins at or after this time runs, and none that is unfinished.
    pub to: Option<String>,
    /// True if the results also go to the schedule's receivers.
    pub send: bool,
}

/// What a [`KeepRequest`] has done.
#[derive(Debug, Serialize, Deserialize)]
pub struct KeepResponse {
    /// The periods that were tried, in order.
    pub periods: Vec<PeriodRun>,
    /// The `from` of a request for the remaining periods, if there are any.
    pub next: Option<String>,
    /// True if the last period failed in a way in which the others probably would too.
    pub stopped: bool,
}

/// What became of one period.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct PeriodRun {
    /// The period's name, such as `2026-12`.
    pub period: String,
    /// The period's start, in RFC 3339.
    pub from: String,
    /// The number of rows in the result, or `None` if there is no result.
    pub rows: Option<u64>,
    /// The table that the result was kept in.
    pub table: Option<String>,
    /// The receivers that have accepted the result.
    pub sent: Vec<String>,
    /// What has failed.
    pub errors: Vec<String>,
}

/// Why a [`KeepRequest`] is refused.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum KeepError {
    #[error("this server runs no schedules; ask one that has a listener, or turn on the fleet")]
    Unavailable,
    #[error("running a schedule requires the role `editor` or `admin` for all of the report's loggers")]
    Forbidden,
    #[error("there is no report `{0}` with a [schedule]")]
    Unknown(String),
    #[error("the report is invalid: {0}")]
    Invalid(String),
    #[error(transparent)]
    Range(#[from] InvalidRange),
    #[error("no finished {0} lies in this time range")]
    NoPeriod(&'static str),
    #[error("periods before {0} are older than the schedule's `keep`; begin there, or raise `keep`")]
    TooOld(String),
    #[error("the schedule has no `keep`; add --send to send its result")]
    KeepsNothing,
    #[error("the schedule has no `receiver` to send to")]
    SendsNothing,
}

impl KeepRequest {
    /// Returns the start of the first period, and the end of the last.
    fn times(&self, job: &Job, now: Micros) -> Result<Period, KeepError> {
        let schedule = &job.schedule;
        let moment = |typed: &String, invalid: fn(String) -> InvalidRange| {
            moment_in(schedule.calendar, typed, now).ok_or_else(|| invalid(typed.clone()))
        };
        let from = self.from.as_ref().map(|typed| moment(typed, InvalidRange::From)).transpose()?;
        let to = self.to.as_ref().map(|typed| moment(typed, InvalidRange::To)).transpose()?.unwrap_or(now);

        let end = job.period(to.min(now) - 1).end.min(schedule.start(now));
        let first = job.period(from.unwrap_or(end - 1));
        match schedule.keep {
            _ if self.send && schedule.receivers.is_empty() => Err(KeepError::SendsNothing),
            None if !self.send => Err(KeepError::KeepsNothing),
            _ if first.start >= end || from.is_some_and(|from| from >= to) => {
                Err(KeepError::NoPeriod(schedule.every.noun()))
            }
            Some(keep) if !self.send && !job.keeps(first.end, now) => {
                Err(KeepError::TooOld(schedule.calendar.readable(schedule.start(now - keep))))
            }
            _ => Ok(Period { start: first.start, end }),
        }
    }
}

impl Alerts {
    /// Computes finished periods of a scheduled report, keeps them in place of earlier results, and perhaps sends them.
    ///
    /// # Errors
    /// If nothing can be tried. A period's failure is in the response.
    #[boxed]
    pub async fn keep<'a>(
        &'a self,
        name: &'a str,
        request: &'a KeepRequest,
        by: &'a Permissions,
    ) -> Result<KeepResponse, KeepError> {
        let scheduler = self.scheduler.get().ok_or(KeepError::Unavailable)?;
        let server = Server { alerts: self, scheduler };
        let job = self.job_for(name, by).await?;
        let times = request.times(&job, server.now())?;

        let _turn = scheduler.turn.lock().await;
        let began = Instant::now();
        let mut response = KeepResponse { periods: Vec::new(), next: None, stopped: false };
        let mut writer = None;
        let mut start = times.start;
        while start < times.end && !response.stopped && began.elapsed() < REQUEST_TIME {
            let period = job.period(start);
            let (mut run, failures) = server.run(&job, period, request.send, &mut writer).await;
            run.errors = failures.iter().map(|failure| failure.shown_to(by)).collect();
            response.stopped = failures.iter().any(|failure| failure.remedy != Remedy::Nothing);
            response.periods.push(run);
            start = period.end;
        }
        finish(writer).await;

        // Whatever made the schedule fail may have been mended.
        if let Some(watch) = scheduler.watches.lock().get_mut(name).filter(|watch| watch.failure.is_some()) {
            watch.next_pass = 0;
        }
        response.next = (start < times.end).then(|| iso(start));
        Ok(response)
    }

    /// Reads the report afresh, since the user may have just written it.
    async fn job_for(&self, name: &str, by: &Permissions) -> Result<Job, KeepError> {
        if !by.can_edit() {
            return Err(KeepError::Forbidden);
        }
        let files = Arc::clone(&self.files);
        let folder = self.config.rules.clone();
        let rules = tokio::task::spawn_blocking(move || files.read(&folder)).await.ok().and_then(Result::ok);
        self.saved_rules.refresh().await;

        let Some(listed) = self.scheduled().remove(name) else {
            let mut errors = rules.into_iter().flat_map(|rules| rules.errors).filter(|_| !by.is_restricted());
            let unreadable = errors.find(|error| error.name == name).map(|error| KeepError::Invalid(error.message));
            return Err(unreadable.unwrap_or_else(|| KeepError::Unknown(name.to_owned())));
        };
        let loggers = listed.origin.and_then(|origin| self.library().loggers(&origin));
        if !by.for_editing().covers(loggers.as_ref()) {
            return Err(KeepError::Forbidden);
        }
        listed.job.map_err(|mistake| KeepError::Invalid(mistake.shown_to(by)))
    }
}

impl Server<'_> {
    async fn run(
        &self,
        job: &Job,
        period: Period,
        sends: bool,
        writer: &mut Option<Writer>,
    ) -> (PeriodRun, Vec<Failure>) {
        let mut run =
            PeriodRun { period: job.schedule.label(period.start), from: iso(period.start), ..PeriodRun::default() };
        let now = self.now();
        let keeps = job.keeps(period.end, now);
        let (result, kept) = match self.scheduler.warehouse.compute(self, job, period, keeps, writer).await {
            Ok(computed) => computed,
            Err(failure) => return (run, vec![failure]),
        };
        run.rows = Some(result.rows.rows() as u64);
        run.table = (keeps && kept.is_ok()).then(|| format!("kept.{}", table_name(&job.report.name)));

        let mut failures = Vec::from_iter(kept.err());
        for name in if sends { self.receivers(job) } else { Vec::new() } {
            match result.send(self, &name, Some(now)).await {
                Ok(()) => run.sent.push(name),
                Err(failure) => failures.push(failure),
            }
        }
        (run, failures)
    }
}
