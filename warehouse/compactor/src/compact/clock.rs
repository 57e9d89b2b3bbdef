//! Checks the compactor's clock against a second source of time.
//!
//! A clock that is ahead is dangerous. The compactor would expire rows early, and declare hours complete that still get
//! rows. It would also replace a recent object with a merged one while the object's listener may still store it a
//! second time, which duplicates rows. A clock that is behind only delays this work.
//!
//! The clock's *lead* is how far it is ahead of the store's clock.
//!
//! | warehouse | second source | if the clock is ahead |
//! |---|---|---|
//! | remote store | the modification time of an object | merging and retention go by the store's time |
//! | directory | the machine's uptime (see `metlog_store::clock`) | retention ignores the leap for a week |
//!
//! For example, with a retention of 30 days, a clock that leaps 40 days ahead would expire every row at once. But the
//! uptime has grown by only a minute, so retention moves on by only a minute, and the operator has a week to correct
//! the clock.
use super::report::{STATUS_KEY, read_status};
use super::settings::{Mode, Settings};
use crate::error::Result;
use crate::storage::Storage;
use bytes::Bytes;
use metlog_model::time::{HOUR, SECOND};
use metlog_store::checksum::{decode_json, encode_json};
use metlog_store::clock::{self, Record, SLACK_MICROS, Uptime};
use metlog_store::late::COMPACTOR_KEY;

/// A forward leap of the clock is logged if it is at least this many µs. A reboot also looks like a leap, since uptime
/// does not count the time that the machine was off, but is usually shorter than this.
const LOGGED_MICROS: i64 = HOUR;
/// A leap appears in the warehouse's status if it is at least this many µs.
const REPORTED_MICROS: i64 = 24 * HOUR;
/// The interval, in µs, between writes of the [`Record`]: a stored file with the time and uptime of the last check.
const RECORD_MICROS: i64 = 60 * SECOND;
/// The name prefix of an empty object in `catalog`, which is written when the volume has no room for the record.
///
/// Only the growth of the uptime between two checks in the same boot proves that time has passed. If the volume is full
/// after a reboot, the first check cannot be recorded, and later checks have nothing to compare with. No time would
/// ever count as passed, and retention could not free any space. That check is therefore kept in this object's name,
/// since an empty object needs no room.
///
/// After the prefix come the checksum of the stored record, the ID of the boot, and the uptime and time of the check.
const UNRECORDED: &str = "clock_";

/// A source of time, with what is known about its errors. Times are in µs.
pub(crate) struct Clock {
    /// Returns the time before any correction.
    pub(super) read: Box<dyn Fn() -> i64>,
    /// True if the caller supplied the clock, in which case all checks are skipped.
    pub(crate) is_skipped: bool,
    /// True if the operator has declared the machine's clock right, so that a leap counts as time that has passed.
    pub(super) is_trusted: bool,
    /// How far this clock is ahead of the store's.
    lead: i64,
    /// True while merging uses the uncorrected time, even if that is ahead of the store's.
    merges_ahead: bool,
    /// A time that the store's clock is known to have reached.
    pub(super) reached: i64,
    /// For a directory only: how far the clock has leapt.
    leap: i64,
    /// For a directory only: the time at the last check, without the leap.
    proven: Option<i64>,
    /// When this process last stored the [`Record`].
    recorded_at: i64,
    /// The name that this process has given to an [`UNRECORDED`] object. The name is also kept in memory, because the
    /// volume may have been too full even for an empty object.
    unrecorded: Option<String>,
}

impl Clock {
    /// Returns the machine's clock, which has not been checked yet.
    pub(super) fn system() -> Clock {
        Clock {
            read: Box::new(|| chrono::Utc::now().timestamp_micros()),
            is_skipped: false,
            is_trusted: false,
            lead: 0,
            merges_ahead: false,
            reached: 0,
            leap: 0,
            proven: None,
            recorded_at: 0,
            unrecorded: None,
        }
    }

    /// Returns the uncorrected time, which may be ahead of the store's.
    pub(super) fn unchecked(&self) -> i64 {
        (self.read)()
    }

    /// Returns the time on which merging decisions are based.
    pub(super) fn now(&self) -> i64 {
        if self.merges_ahead { self.unchecked() } else { self.store_time() }
    }

    /// Estimates the store's time, by subtracting this clock's lead.
    pub(super) fn store_time(&self) -> i64 {
        self.unchecked() - self.lead
    }

    /// Returns the time from which retention counts back. A leap that is still in doubt is not counted.
    pub(super) fn retention_time(&self) -> i64 {
        self.store_time().min(self.proven.unwrap_or(i64::MAX))
    }

    /// Returns a warning for the status if retention lags far behind the clock because of a leap.
    pub(super) fn leap_warning(&self, settings: &Settings) -> Option<String> {
        self.describe_leap(settings, REPORTED_MICROS)
    }

    fn describe_leap(&self, settings: &Settings, micros_min: i64) -> Option<String> {
        (self.leap >= micros_min && settings.has_retention()).then(|| {
            format!(
                "the clock has leapt or the machine was off, so rows are kept {} h beyond their retention for a week; \
                 if the clock is right, run `metlog compact --trust-clock`",
                self.leap / HOUR
            )
        })
    }

    /// Measures the clock's errors. With a remote store, no request is made if the store's time was read in the last
    /// few minutes.
    pub(super) async fn check(&mut self, storage: &Storage, settings: &Settings, mode: Mode) -> Result<()> {
        self.compare_with_store(storage, mode).await?;
        if storage.directory.is_some() && !self.is_skipped {
            // Merging by a clock that is ahead may declare an hour complete too early. In a directory that is harmless,
            // because readers notice new files in such an hour anyway. So a command such as `metlog compact` merges by
            // the uncorrected time.
            self.merges_ahead = mode != Mode::Background;
            self.advance_record(storage, settings, mode).await?;
        }
        Ok(())
    }

    /// Updates `lead`, from up to three times that the store's clock has reached. They are tried from the cheapest on,
    /// until one shows that there is no lead: the last known time, the modification time of the warehouse's status
    /// file, and that of a newly written object.
    async fn compare_with_store(&mut self, storage: &Storage, mode: Mode) -> Result<()> {
        if self.possible_lead() > 0 {
            self.reached = stored_at(storage, STATUS_KEY).await?.unwrap_or(self.reached);
            if self.possible_lead() > 0 {
                let Some(reached) = probe_clock(storage, mode).await? else { return Ok(()) };
                self.reached = reached;
            }
        }
        let lead = self.possible_lead();
        if std::mem::replace(&mut self.lead, lead) == 0 && lead > 0 {
            let minutes = lead / SECOND / 60;
            tracing::warn!("warehouse: this clock is {minutes} min ahead of the store's, so rows expire by that");
        }
        Ok(())
    }

    /// Returns how far the clock may be ahead of the store's, or 0 if the difference is at most `SLACK_MICROS`. A stall
    /// of this process overstates the lead, which only delays work.
    fn possible_lead(&self) -> i64 {
        let lead = self.unchecked() - self.reached;
        if self.is_skipped || lead <= SLACK_MICROS { 0 } else { lead }
    }

    /// For a directory, measures the leap since the stored [`Record`] of time and uptime, and stores the new record.
    async fn advance_record(&mut self, storage: &Storage, settings: &Settings, mode: Mode) -> Result<()> {
        let stored = storage.get(&storage.path(clock::KEY)).await?;
        let checksum = crc32c::crc32c(stored.as_deref().unwrap_or_default());
        let stored: Option<Record> = stored.and_then(|content| decode_json(&content).ok());
        let now = self.store_time();
        let uptime = Uptime::now();
        let mut record = match stored {
            _ if self.is_trusted => Record::trusting(now, &uptime),
            Some(record) => record,
            // Earlier releases write no record, so start from the time at which their compactor last ran.
            None => Record::since(read_status(storage).await?.map_or(now, |status| status.updated_at.min(now))),
        };
        // If an earlier check could not store the record, first replay that check from the name of its `UNRECORDED`
        // object. The uptime since that check then counts as elapsed time.
        let mut notes = storage.store.list_with_delimiter(Some(&storage.path("catalog"))).await?.objects;
        notes.retain(|meta| meta.location.filename().is_some_and(|name| name.starts_with(UNRECORDED)));
        let prefix = format!("{UNRECORDED}{checksum:08x}_{}_", uptime.start);
        let names = notes.iter().filter_map(|meta| meta.location.filename());
        let first_seen = names.chain(self.unrecorded.as_deref()).find_map(|name| {
            let (micros, time) = name.strip_prefix(&prefix)?.split_once('_')?;
            Some((micros.parse::<i64>().ok()?, time.parse::<i64>().ok()?))
        });
        if let Some((micros, time)) = first_seen.filter(|_| !self.is_trusted) {
            record.advance(time, &Uptime { micros, ..uptime.clone() });
        }
        let was_logged = self.leap >= LOGGED_MICROS;
        self.leap = record.advance(now, &uptime);
        self.proven = Some(now - self.leap);
        if let Some(warning) = self.describe_leap(settings, LOGGED_MICROS).filter(|_| !was_logged) {
            tracing::warn!("warehouse: {warning}");
        }
        if mode == Mode::DryRun || (now - self.recorded_at).abs() < RECORD_MICROS {
            return Ok(());
        }
        // Failures are ignored here, because retention must still be able to make room on a full volume.
        if storage.put(clock::KEY, encode_json(&record)).await.is_ok() {
            self.recorded_at = now;
            let _ = storage.delete(notes.into_iter().map(|meta| meta.location).collect()).await;
        } else if first_seen.is_none() {
            let name = format!("{prefix}{}_{now}", uptime.micros);
            let _ = storage.put(&format!("catalog/{name}"), Bytes::new()).await;
            self.unrecorded = Some(name);
        }
        Ok(())
    }
}

/// Reads the store's time by writing an object. Returns `None` in a dry run, or if a directory takes no writes.
async fn probe_clock(storage: &Storage, mode: Mode) -> Result<Option<i64>> {
    if mode == Mode::DryRun {
        return Ok(None);
    }
    // The object at `COMPACTOR_KEY` tells listeners that a compactor runs. They only check that it exists, so
    // overwriting it is harmless. An empty file also fits on a full disk.
    match storage.put(COMPACTOR_KEY, Bytes::new()).await {
        Ok(()) => stored_at(storage, COMPACTOR_KEY).await,
        // The disk may be full, and retention must still be able to make room.
        Err(_) if storage.directory.is_some() => Ok(None),
        Err(error) => Err(error),
    }
}

async fn stored_at(storage: &Storage, key: &str) -> Result<Option<i64>> {
    Ok(storage.head(key).await?.map(|meta| meta.last_modified.timestamp_micros()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Compactor;
    use metlog_model::warehouse_status::WarehouseStatus;
    use std::time::Duration;

    #[tokio::test]
    async fn retention_advances_after_a_restart_although_the_record_cannot_be_written() {
        let directory = tempfile::TempDir::new().unwrap();
        let store = metlog_store::open_store(&format!("file://{}", directory.path().display()), &[], []).unwrap();
        // A non-empty directory at the record's path makes every write of the record fail.
        std::fs::create_dir_all(directory.path().join(clock::KEY).join("obstacle")).unwrap();
        let last_pass = chrono::Utc::now().timestamp_micros() - 40 * 24 * HOUR;
        let status = WarehouseStatus { updated_at: last_pass, ..WarehouseStatus::default() };
        std::fs::write(directory.path().join(STATUS_KEY), encode_json(&status)).unwrap();
        let mut first = Compactor::new(store.clone(), Settings::default());
        first.context.check_clock(Mode::Background).await.unwrap();
        assert_eq!(first.context.clock.retention_time(), last_pass);

        let checked_at = Uptime::now().micros;
        while Uptime::now().micros == checked_at {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        for mut compactor in [Compactor::new(store, Settings::default()), first] {
            compactor.context.check_clock(Mode::Background).await.unwrap();
            assert!((last_pass + 1..last_pass + HOUR).contains(&compactor.context.clock.retention_time()));
            // Delete the empty object, so that the compactor `first` has to rely on the name that it keeps in memory.
            for file in std::fs::read_dir(directory.path().join("catalog")).unwrap().flatten() {
                if file.file_name().to_string_lossy().starts_with(UNRECORDED) {
                    std::fs::remove_file(file.path()).unwrap();
                }
            }
        }
    }
}
