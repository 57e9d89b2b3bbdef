//! How far a schedule has got, and its versions in the warehouse, through which servers take turns.
//!
//! Each change creates the next version of `schedules/NAME/`, which only one server can do. A version has times and
//! receivers' names, and never a row or a query's error.
use super::failure::{Failure, Remedy};
use super::job::Job;
use futures::TryStreamExt;
use metlog_kept::Period;
use metlog_reports::number::iso;
use metlog_reports::range::Micros;
use metlog_store::checksum::{decode_json, encode_json};
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

pub(super) const DIRECTORY: &str = "schedules";
/// The earlier versions stand in for a damaged one.
const VERSIONS_KEPT: usize = 4;
/// The most periods that become [`Owed`] at a time, which keeps the versions small after a long downtime.
const NEW_PERIODS_MAX: usize = 32;

/// How far a schedule has got.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Progress {
    /// The length and zone of the periods, as in `month Europe/Berlin`.
    calendar: String,
    /// True if the schedule has `keep`.
    keeps: bool,
    /// Every period up to this time is done, given up, or in `owed`.
    pub until: Micros,
    pub owed: Vec<Owed>,
    pub lease: Option<Lease>,
    /// The latest period that was computed.
    pub last: Option<Computed>,
    pub missed: Option<Missed>,
}

/// What remains to be done for a finished period.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Owed {
    pub start: Micros,
    pub end: Micros,
    pub keeps: bool,
    pub sends: bool,
    /// The receivers that have accepted the result, or refused it for good.
    pub sent: BTreeSet<String>,
    /// True if the period only runs for its late rows, or to begin the table. Nobody is told if it is given up.
    pub is_extra: bool,
    /// How often it could not be computed or kept.
    pub failures: u32,
}

/// The sole right of one server to work on a schedule.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Lease {
    pub server: String,
    pub until: Micros,
}

/// A period's run.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Computed {
    pub start: Micros,
    pub at: Micros,
    pub rows: u64,
}

/// The latest period that was given up, or that did not reach a recipient.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Missed {
    pub at: Micros,
    pub why: Failure,
    /// How many more were missed shortly before.
    pub others: u64,
}

impl Owed {
    pub(super) fn period(&self) -> Period {
        Period { start: self.start, end: self.end }
    }

    fn extra(Period { start, end }: Period) -> Owed {
        Owed { start, end, keeps: true, is_extra: true, ..Owed::default() }
    }
}

impl Progress {
    /// Adds the periods that have become due, and adapts to a schedule that is new or was edited.
    pub(super) fn advance(&mut self, job: &Job, now: Micros) {
        let schedule = &job.schedule;
        let calendar = format!("{} {}", schedule.every.noun(), schedule.calendar.name());
        if self.calendar != calendar {
            let until = schedule.start(now - schedule.query_offset);
            let missed = self.abandoned(now).or(self.missed.take());
            *self = Progress { calendar, until, lease: self.lease.take(), missed, ..Progress::default() };
        }

        // A new table gets the last finished period, so that it can be tried at once.
        let has_new_table = schedule.keep.is_some() && !self.keeps;
        self.keeps = schedule.keep.is_some();
        let before = job.period(self.until - 1);
        if self.keeps && (has_new_table || self.next_due(job) <= now) {
            match self.owed.iter_mut().find(|owed| owed.start == before.start) {
                Some(owed) => owed.keeps = true,
                None => self.owed.push(Owed::extra(before)),
            }
        }

        for _ in 0..NEW_PERIODS_MAX {
            if self.next_due(job) > now {
                break;
            }
            let end = schedule.end(self.until);
            self.owed.push(Owed { start: self.until, end, keeps: true, sends: true, ..Owed::default() });
            self.until = end;
        }
    }

    /// Describes the periods that are owed when the calendar changes. The new calendar has no such periods.
    fn abandoned(&self, now: Micros) -> Option<Missed> {
        let starts = Vec::from_iter(self.owed.iter().filter(|owed| !owed.is_extra).map(|owed| owed.start));
        let first = iso(*starts.iter().min()?);
        let why = format!("`every` or `zone` has changed before the period from {first} was done; run `metlog keep`");
        Some(Missed { at: now, why: Failure::new(Remedy::Nothing, why), others: starts.len() as u64 - 1 })
    }

    /// Drops what is done, or is no longer wanted. `receivers` are those that get each result.
    pub(super) fn tidy(&mut self, job: &Job, receivers: &[String], now: Micros) {
        self.owed.retain_mut(|owed| {
            owed.keeps &= job.keeps(owed.end, now);
            owed.sends &= receivers.iter().any(|name| !owed.sent.contains(name));
            owed.keeps || owed.sends
        });
    }

    /// Returns when the first period after `until` is due.
    pub(super) fn next_due(&self, job: &Job) -> Micros {
        job.schedule.end(self.until) + job.schedule.query_offset
    }

    /// True if the kept table has all that it will get of a period.
    pub(super) fn has_kept(&self, period: Period) -> bool {
        let is_lacking = |owed: &Owed| owed.keeps && owed.start < period.end && owed.end > period.start;
        self.until >= period.end && !self.owed.iter().any(is_lacking)
    }
}

/// A schedule's progress, and the version that it was read from.
pub(super) struct Versioned<'s> {
    store: &'s dyn ObjectStore,
    directory: Path,
    version: u64,
    pub progress: Progress,
}

impl<'s> Versioned<'s> {
    /// Reads the newest version in `directory` that is intact.
    pub(super) async fn read(store: &'s dyn ObjectStore, directory: Path) -> object_store::Result<Versioned<'s>> {
        let mut found = Versioned { store, directory, version: 0, progress: Progress::default() };
        let versions = found.newest_first().await?;
        found.version = versions.first().copied().unwrap_or_default();

        for path in Vec::from_iter(versions.into_iter().map(|version| found.path(version))) {
            match decode_json(&store.get(&path).await?.bytes().await?) {
                Ok(progress) => return Ok(Versioned { progress, ..found }),
                Err(error) => {
                    tracing::warn!(%error, %path, "a schedule's progress is damaged, so a period may run again")
                }
            }
        }
        Ok(found)
    }

    /// Stores `progress` as the next version. Returns false if another server has stored one since it was read.
    pub(super) async fn commit(&mut self) -> object_store::Result<bool> {
        self.version = self.version.saturating_add(1);
        if !metlog_store::create(self.store, &self.path(self.version), encode_json(&self.progress)).await? {
            return Ok(false);
        }

        // A server that has stalled can create a version again that others have long since deleted.
        let versions = self.newest_first().await?;
        for version in versions.iter().skip(VERSIONS_KEPT) {
            // A server need not have the permission to delete.
            let _ = self.store.delete(&self.path(*version)).await;
        }
        Ok(versions.first() == Some(&self.version))
    }

    async fn newest_first(&self) -> object_store::Result<Vec<u64>> {
        let objects: Vec<_> = self.store.list(Some(&self.directory)).try_collect().await?;
        let names = objects.iter().filter_map(|object| object.location.filename()?.strip_suffix(".json"));
        let mut versions: Vec<u64> = names.filter_map(|name| name.parse().ok()).collect();
        versions.sort_unstable_by(|one, two| two.cmp(one));
        Ok(versions)
    }

    fn path(&self, version: u64) -> Path {
        self.directory.clone().join(format!("{version:010}.json"))
    }
}
