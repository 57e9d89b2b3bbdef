//! Runs the reports that have a `[schedule]`, and keeps or sends the result of each period.
//!
//! A finished period becomes *owed* in the schedule's `progress`, which all servers share through the warehouse. It
//! stays so until it is kept and each receiver has it, or until it is given up because its rows have expired:
//!
//! ```text
//! server A                                   server B
//! owes December, and takes the lease         finds the lease, and waits
//! computes and keeps December; commits
//! sends to `finance`; commits
//! is killed before it sends to `chat`        takes over when the lease has run out
//!                                            computes December, and sends to `chat`
//! ```
//!
//! # Invariants
//!
//! - No result is kept or sent that lacks rows, whether they are unreadable or have expired.
//! - No period is left out in silence. A period that fails, or a receiver that does, holds up no other.
//! - A receiver gets a result twice only if it has accepted it, and the server could not commit that. Both mails then
//!   have the same `Message-ID`.
mod failure;
mod host;
mod job;
mod pass;
mod progress;
pub(crate) mod request;
#[cfg(test)]
mod simulation;
mod watch;

use crate::route::check_receivers;
use crate::rule::RuleError;
use crate::runner::{Alerts, POLL_INTERVAL, now};
use failure::{Failure, Remedy};
use host::Server;
use metlog_engine::{Permissions, Pool};
use metlog_kept::{Kept, table_name};
use metlog_reports::range::Micros;
use metlog_reports::report::schedule;
use metlog_runtime::boxed;
use metlog_store::Store;
use parking_lot::Mutex;
use pass::Warehouse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use watch::Watch;

/// A lease lasts for this long, and for the time limit of a query.
const LEASE_MARGIN: Duration = Duration::from_mins(2);
/// The alert about a schedule's failure has the report's name, followed by this.
const ALERT_SUFFIX: &str = ":schedule";

/// Runs one server's passes.
pub(crate) struct Scheduler {
    pool: Arc<Pool>,
    warehouse: Warehouse,
    /// Held while results are computed, so that an older result cannot overwrite one that a user has asked for.
    turn: tokio::sync::Mutex<()>,
    watches: Mutex<BTreeMap<String, Watch>>,
    /// True once `watches` has the saved reports too.
    has_all: AtomicBool,
}

/// How far a report's schedule has got, for its page.
#[derive(Debug, Default)]
pub struct ScheduleStatus {
    /// The name of the kept table in SQL, if the schedule keeps its results.
    pub table: Option<String>,
    /// The latest period that was computed.
    pub last: Option<LastRun>,
    /// When the next period is due. `None` if no server has begun the schedule.
    pub next: Option<Micros>,
    /// The number of finished periods that have yet to be kept or sent.
    pub owed: usize,
    /// What fails now.
    pub failure: Option<String>,
    /// The latest period that was given up, with the reason.
    pub missed: Option<String>,
}

/// A period that was computed.
#[derive(Debug)]
pub struct LastRun {
    /// The period's name.
    pub period: String,
    /// When it was computed.
    pub at: Micros,
    /// The number of rows in the result.
    pub rows: u64,
}

impl Alerts {
    /// Runs the scheduled reports until the alerts are dropped. `server` must be unique to this server, and stay the same
    /// after a restart. Needs a Tokio runtime.
    pub fn run_schedules(self: &Arc<Alerts>, pool: Arc<Pool>, store: Store, server: String) {
        let lease = (pool.config().query.time_max + LEASE_MARGIN).as_micros() as Micros;
        let kept = Kept::from(store.clone());
        let warehouse = Warehouse { store: store.objects, prefix: store.prefix, kept, server, lease };
        self.scheduler.get_or_init(|| Scheduler {
            pool,
            warehouse,
            turn: tokio::sync::Mutex::default(),
            watches: Mutex::default(),
            has_all: AtomicBool::new(false),
        });

        let alerts = Arc::downgrade(self);
        tokio::spawn(async move {
            while let Some(alerts) = alerts.upgrade() {
                alerts.run_due_passes().await;
                drop(alerts);
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        });
    }

    async fn run_due_passes(&self) {
        let Some(scheduler) = self.scheduler.get() else { return };
        let has_saved = self.saved_rules.items_with(schedule::KEY).is_some();
        let all = self.scheduled();

        let mut due = Vec::new();
        {
            let mut watches = scheduler.watches.lock();
            watches.retain(|name, _| all.contains_key(name));
            for (name, listed) in all {
                let watch = watches.entry(name).or_default();
                match listed.job {
                    Ok(job) if watch.is_due(&job, now()) => due.push((job, watch.clone())),
                    Ok(_) => (),
                    Err(mistake) => *watch = Watch::from_mistake(mistake),
                }
            }
        }
        scheduler.has_all.store(has_saved, Ordering::Release);

        due.sort_by_key(|(job, _)| (job.schedule.every, job.awaited.len()));
        for (job, mut watch) in due {
            let _turn = scheduler.turn.lock().await;
            watch.pass(&scheduler.warehouse, &Server { alerts: self, scheduler }, &job).await;
            scheduler.watches.lock().insert(job.report.name, watch);
        }
    }

    /// Returns the schedules that fail, as rules that cannot be evaluated.
    pub(crate) fn schedule_errors(&self) -> Vec<RuleError> {
        let mut errors: BTreeMap<String, String> = BTreeMap::new();
        for (name, state) in &self.state.lock().rules {
            errors.extend(name.strip_suffix(ALERT_SUFFIX).map(str::to_owned).zip(state.error.clone()));
        }

        // After a restart, an alert stays until the schedule is known to be well or gone.
        if let Some(scheduler) = self.scheduler.get() {
            let has_all = scheduler.has_all.load(Ordering::Acquire);
            let watches = scheduler.watches.lock();
            errors.retain(|name, _| !has_all || watches.contains_key(name));
            for (name, watch) in watches.iter().filter(|(_, watch)| watch.is_known) {
                let has_alert = errors.remove(name).is_some();
                let misrouted = || Some(self.misrouting(watch.receivers())?.to_string());
                errors.extend(watch.alert(has_alert, now()).or_else(misrouted).map(|why| (name.clone(), why)));
            }
        }
        errors.into_iter().map(|(name, message)| RuleError { name: format!("{name}{ALERT_SUFFIX}"), message }).collect()
    }

    /// Finds a mistake in a schedule's receivers now, and not only at the end of the month.
    fn misrouting(&self, receivers: &[String]) -> Option<Failure> {
        let error = check_receivers(receivers, &self.receiver_names()).err().filter(|_| !receivers.is_empty())?;
        Some(Failure::new(Remedy::Person, format!("schedule.receiver: {error}")))
    }

    /// Returns the state of a report's schedule, if this server runs it and the user may read all that it reads.
    #[boxed]
    pub async fn schedule_status<'a>(&'a self, name: &'a str, user: &'a Permissions) -> Option<ScheduleStatus> {
        let scheduler = self.scheduler.get()?;
        let listed = self.scheduled().remove(name)?;
        let loggers = listed.origin.and_then(|origin| self.library().loggers(&origin));
        if !user.covers(loggers.as_ref()) {
            return None;
        }

        let failed =
            |failure: Failure| ScheduleStatus { failure: Some(failure.shown_to(user)), ..ScheduleStatus::default() };
        let job = match listed.job {
            Ok(job) => job,
            Err(mistake) => return Some(failed(mistake)),
        };
        let progress = match scheduler.warehouse.progress(name).await {
            Ok(shared) => shared.progress,
            Err(failure) => return Some(failed(failure)),
        };

        // An error may quote rows, and may stem from before the report lost a logger.
        let failure = scheduler.watches.lock().get(name).and_then(|watch| watch.failure_of(&job).cloned());
        let failure = failure.or_else(|| self.misrouting(&job.schedule.receivers));
        Some(ScheduleStatus {
            table: job.terms.as_ref().map(|_| format!("kept.{}", table_name(name))),
            next: (progress.until > 0).then(|| progress.next_due(&job)),
            owed: progress.owed.iter().filter(|owed| !owed.is_extra).count(),
            failure: failure.map(|failure| failure.shown_to(user)),
            missed: progress.missed.as_ref().map(|missed| missed.describe(&missed.why.shown_to(user))),
            last: progress.last.map(|last| LastRun {
                period: job.schedule.label(last.start),
                at: last.at,
                rows: last.rows,
            }),
        })
    }
}
