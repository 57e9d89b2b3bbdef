//! Checks a compactor's clock against the store's. One that is ahead would expire rows early, seal open hours and replace
//! segments that may be stored again. One that is behind only delays all that.
use crate::compact::{Compactor, Mode, STATUS_KEY};
use crate::error::Result;
use bytes::Bytes;
use metlog_model::time::{HOUR, SECOND, rfc3339};
use metlog_store::late::COMPACTOR_KEY;
use std::ops::Range;

/// A lead of more µs than this is corrected.
const LEAD_MICROS_MAX: i64 = 10 * 60 * SECOND;
/// A directory has the same clock as its compactor. If that has leapt this many µs since the last pass, retention waits …
const LEAP_MICROS: i64 = 365 * 24 * HOUR;
/// … for this many, in which the machine may learn the right time.
const WAIT_MICROS: i64 = HOUR;

/// What is known about a clock. Times are in µs.
#[derive(Debug, Default)]
pub(crate) struct ClockCheck {
    /// True for a clock that the caller chose.
    pub(crate) is_skipped: bool,
    /// How far it is ahead of the store's.
    lead: i64,
    /// A time that the store's clock has reached.
    reached: i64,
    /// While it shows these times, retention goes by that of the last pass.
    leap: Option<(Range<i64>, i64)>,
}

impl Compactor {
    pub(in crate::compact) fn now(&self) -> i64 {
        (self.clock)() - self.clock_check.lead
    }

    /// The time that retention counts back from.
    pub(in crate::compact) fn retention_time(&self) -> i64 {
        let leap = self.clock_check.leap.as_ref().filter(|(waiting, _)| waiting.contains(&(self.clock)()));
        leap.map_or(self.now(), |(_, last_pass)| self.now().min(*last_pass))
    }

    /// Costs no request if it was called in the last minutes.
    pub(in crate::compact) async fn check_clock(&mut self, mode: Mode) -> Result<()> {
        if self.possible_lead() > 0 {
            if let Some(last_pass) = self.stored_at(STATUS_KEY).await? {
                self.clock_check.reached = last_pass;
                self.note_leap(last_pass);
            }
            if self.possible_lead() > 0 {
                let Some(reached) = self.probe_clock(mode).await? else { return Ok(()) };
                self.clock_check.reached = reached;
            }
        }
        let lead = self.possible_lead();
        if std::mem::replace(&mut self.clock_check.lead, lead) == 0 && lead > 0 {
            let minutes = lead / SECOND / 60;
            tracing::warn!("warehouse: this clock is {minutes} min ahead of the store's, so the store's time is used");
        }
        Ok(())
    }

    /// 0 if it is small. A stall makes it too large, which is safe.
    fn possible_lead(&self) -> i64 {
        let lead = (self.clock)() - self.clock_check.reached;
        if self.clock_check.is_skipped || lead <= LEAD_MICROS_MAX { 0 } else { lead }
    }

    /// The store's time, unless nothing can be written.
    async fn probe_clock(&self, mode: Mode) -> Result<Option<i64>> {
        if mode == Mode::DryRun {
            return Ok(None);
        }
        // Only its existence has a meaning, and an empty file fits on a full disk.
        match self.storage.put(COMPACTOR_KEY, Bytes::new()).await {
            Ok(()) => self.stored_at(COMPACTOR_KEY).await,
            // Retention must still be able to make room.
            Err(_) if self.storage.directory.is_some() => Ok(None),
            Err(error) => Err(error),
        }
    }

    async fn stored_at(&self, key: &str) -> Result<Option<i64>> {
        Ok(self.storage.head(key).await?.map(|meta| meta.last_modified.timestamp_micros()))
    }

    fn note_leap(&mut self, last_pass: i64) {
        let own = (self.clock)();
        let has_leapt = self.storage.directory.is_some() && own > last_pass + LEAP_MICROS;
        if has_leapt && self.clock_check.leap.is_none() && !self.settings.retention.is_empty() {
            self.clock_check.leap = Some((own..own + WAIT_MICROS, last_pass));
            tracing::warn!(
                "warehouse: the last pass was at {}, so check this machine's clock; retention waits for an hour, or \
                 for the next `metlog compact`",
                rfc3339(last_pass)
            );
        }
    }
}
