//! Finds the dates of a log whose lines have only a time of day.
//!
//! The last line was written at the file's last change, and a day begins wherever the clock wraps:
//!
//! ```text
//! 23:59:58 saved      4 March
//! 00:00:03 refused    5 March, because the file was last changed on 5 March at 00:00:04
//! ```
//!
//! The date of a line thus depends on the rest of its file, so the file is read a second time to make its [`Calendar`].
use super::grammar::{self, WrittenZone};
use super::{DISORDER_MICROSECONDS, Moment, Stamp, TimeReader, fields, storable};
use chrono::{DateTime, Timelike};
use metlog_formats::syslog::zones;
use metlog_model::time::{DAY, HOUR, SECOND};
use std::fmt;
use std::sync::{Arc, LazyLock};

/// A time of day without a date.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Clock {
    /// µs since midnight.
    micros: i64,
    /// Seconds east of UTC, if the line states its zone.
    east: Option<i32>,
}

/// The days of the messages in a part of a file. Offsets are those at which messages end.
#[derive(Debug, Default)]
pub(crate) struct Days {
    /// For each change of day, the offset of the last message before the change, and the number of the new day. The
    /// first day has the number 0.
    changes: Vec<(u64, i64)>,
    /// The offset and the clock of the last message.
    last: Option<(u64, Clock)>,
    /// The time of the first message with a date that follows the last clock.
    next_time: Option<i64>,
    /// The first day's date, in days since 1970.
    first_date: i64,
}

impl Days {
    /// Adds the next message.
    pub(crate) fn push(&mut self, offset: u64, clock: Clock) {
        self.next_time = None;
        let Some((previous_offset, previous)) = self.last.replace((offset, clock)) else { return };
        let step = clock.micros - previous.micros;
        let day = self.last_number();
        // A clock that goes back has passed midnight, unless it goes back by an hour, or by the few minutes
        // (`DISORDER_MICROSECONDS`) by which lines may be out of order.
        let is_end_of_summer_time = (step + HOUR).abs() <= DISORDER_MICROSECONDS;
        if step < -DISORDER_MICROSECONDS && !is_end_of_summer_time {
            self.changes.push((previous_offset, day + 1));
        } else if step > DAY - DISORDER_MICROSECONDS {
            // A line from just before midnight was written after a line of the new day.
            self.changes.push((previous_offset, day - 1));
        }
    }

    /// Adds the time of a message that has a date.
    pub(crate) fn push_dated(&mut self, time: i64) {
        self.next_time.get_or_insert(time);
    }

    /// Computes the first day's date. The last clock is placed just before the next message with a date or, if there is
    /// none, just before the file's last change.
    pub(crate) fn finish(mut self, times: &TimeReader, now: i64) -> Days {
        if let Some((_, clock)) = self.last {
            let written_by = times.last_written(now).min(self.next_time.unwrap_or(i64::MAX));
            self.first_date = times.latest_date(clock, written_by) - self.last_number();
        }
        self
    }

    /// The number of the day of the last message.
    fn last_number(&self) -> i64 {
        self.number_at(u64::MAX)
    }

    /// The number of the day of the message that ends at `offset`.
    fn number_at(&self, offset: u64) -> i64 {
        let earlier = self.changes.partition_point(|(before, _)| *before < offset);
        self.changes[..earlier].last().map_or(0, |(_, day)| *day)
    }
}

/// The [`Days`] of a file, which are found only if a line needs them.
#[derive(Clone)]
pub(crate) struct Calendar(Arc<LazyLock<Days, Box<dyn FnOnce() -> Days + Send>>>);

impl Calendar {
    pub(crate) fn new(find_days: impl FnOnce() -> Days + Send + 'static) -> Calendar {
        Calendar(Arc::new(LazyLock::new(Box::new(find_days))))
    }

    /// The date of the message that ends at `offset`, in days since 1970. `None` if the message was appended later.
    pub(crate) fn date_at(&self, offset: u64) -> Option<i64> {
        let days: &Days = &self.0;
        let (last_offset, _) = days.last?;
        (offset <= last_offset).then(|| days.first_date + days.number_at(offset))
    }
}

impl PartialEq for Calendar {
    fn eq(&self, other: &Calendar) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl fmt::Debug for Calendar {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Calendar")
    }
}

impl TimeReader {
    /// Parses a text that consists only of a time of day, in the user's format if the reader has one.
    pub(in crate::parse) fn clock(&self, text: &str) -> Option<Clock> {
        let text = text.trim();
        if let Some(format) = &self.format {
            let (parsed, zone_name, rest) = fields(format, text)?;
            let has_date = parsed.day().or(parsed.ordinal()).is_some() || parsed.timestamp().is_some();
            if has_date || !rest.is_empty() {
                return None;
            }
            let time = parsed.to_naive_time().ok()?;
            let micros = i64::from(time.num_seconds_from_midnight()) * SECOND + i64::from(time.nanosecond() / 1_000);
            return Clock::new(micros, parsed.offset().map(WrittenZone::Offset).or(zone_name.map(WrittenZone::Name)));
        }
        let written = grammar::scan(text).filter(|written| written.date.is_none() && written.length == text.len())?;
        Clock::new(written.clock?, written.zone)
    }

    /// Combines a clock with its `date` from a [`Calendar`], or else with the latest date that is possible.
    pub(in crate::parse) fn date_clock(&self, clock: Clock, date: Option<i64>, moment: Moment) -> Option<Stamp> {
        let date = date.unwrap_or_else(|| self.latest_date(clock, self.last_written(moment.now)));
        let local = DateTime::from_timestamp_micros(date * DAY + clock.micros)?.naive_utc();
        let stamp = self.resolve(local, clock.east.map(WrittenZone::Offset), moment)?;
        Some(Stamp { micros: storable(stamp.micros)?, lacks_date: true, ..stamp })
    }

    /// The last date, in days since 1970, on which the clock is not after the time `written_by`.
    fn latest_date(&self, clock: Clock, written_by: i64) -> i64 {
        let latest = written_by + DISORDER_MICROSECONDS;
        let east = clock.east.unwrap_or_else(|| self.zone().east_at(latest));
        (latest + i64::from(east) * SECOND - clock.micros).div_euclid(DAY)
    }
}

impl Clock {
    /// Returns `None` if the zone has an unknown or ambiguous name.
    fn new(micros: i64, zone: Option<WrittenZone<'_>>) -> Option<Clock> {
        let east = match zone {
            None => None,
            Some(WrittenZone::Offset(east)) => Some(east),
            Some(WrittenZone::Name(name)) => Some(zones::offset_of(name)?),
        };
        Some(Clock { micros, east })
    }
}
