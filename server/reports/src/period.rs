//! Finds the previous period, with which a time range is compared.
//!
//! A calendar range goes back by whole days, weeks or months, so that this morning is compared with yesterday morning.
//! Any other range goes back by its own length. For example, on a Tuesday at 10:00:
//!
//! | range | previous period |
//! |---|---|
//! | today | Monday from 00:00 to 10:00 |
//! | this week | last week from Monday 00:00 to Tuesday 10:00 |
//! | the last 3 hours | today from 04:00 to 07:00 |
use crate::calendar::{Calendar, DAY_SECONDS, MONTH_SECONDS, is_whole_days};
use crate::range::{Micros, Range, is_relative, named};
use chrono::NaiveDate;
use metlog_model::time::{HOUR, SECOND};

/// How far back the previous period lies: a fixed length of time, or calendar days or months, whose length varies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Distance {
    Micros(i64),
    Days(i64),
    Months(i64),
}

impl Distance {
    /// Rounds a `length` in µs up to a whole number of buckets of `seconds` each.
    fn from_buckets(seconds: i64, length: Micros) -> Distance {
        let bucket = seconds * SECOND;
        // The slack keeps a slightly longer unit from being rounded up to two: a day of 25 hours is still one day, and
        // 31 days are one month.
        let slack = if seconds == MONTH_SECONDS { 60 * HOUR } else { (bucket / 20).min(HOUR) };
        let count = ((length - slack + bucket - 1) / bucket).max(1);
        match seconds {
            MONTH_SECONDS => Distance::Months(count),
            _ if is_whole_days(seconds) => Distance::Days(count * seconds / DAY_SECONDS),
            _ => Distance::Micros(count * bucket),
        }
    }
}

/// The offset from a time range back to its previous period.
#[derive(Debug, Clone, Copy)]
pub struct Shift {
    calendar: Calendar,
    distance: Distance,
    /// The distance at the start of the range, in µs.
    length: Micros,
    now: Micros,
}

impl Shift {
    /// Computes the shift for a range that is read at `now`, in the reader's calendar.
    pub fn new(range: &Range, calendar: Calendar, now: Micros) -> Shift {
        let distance = match unit_of(range, calendar) {
            Some(seconds) => {
                let end_of_last = calendar.end(seconds, calendar.start(seconds, range.end - 1));
                Distance::from_buckets(seconds, end_of_last - range.start)
            }
            None => Distance::Micros(range.end - range.start),
        };
        let shift = Shift { calendar, distance, length: 0, now };
        Shift { length: range.start - shift.earlier(range.start), ..shift }
    }

    /// Returns the shift to the same local time, `days` days earlier.
    pub(crate) fn from_days(days: i64, calendar: Calendar, now: Micros) -> Shift {
        Shift { calendar, distance: Distance::Days(days), length: days * DAY_SECONDS * SECOND, now }
    }

    /// Rounds the shift up to whole buckets, so that each bucket of the range lines up with one of the previous period.
    /// For example, a shift of 90 minutes becomes 2 hours for buckets of an hour.
    #[must_use]
    pub fn in_buckets(self, seconds: i64) -> Shift {
        let keeps_buckets = match self.distance {
            Distance::Micros(_) => false,
            Distance::Days(_) => DAY_SECONDS % seconds == 0,
            Distance::Months(_) => DAY_SECONDS % seconds == 0 || seconds == MONTH_SECONDS,
        };
        if keeps_buckets { self } else { Shift { distance: Distance::from_buckets(seconds, self.length), ..self } }
    }

    fn earlier(self, at: Micros) -> Micros {
        let found = match self.distance {
            Distance::Micros(length) => at.checked_sub(length),
            Distance::Days(days) => self.calendar.days_before(at, days),
            Distance::Months(months) => self.calendar.months_before(at, months),
        };
        // Stop at 1970, since SQL cannot represent times long before that.
        found.unwrap_or(at).max(at.min(0))
    }

    /// Returns the previous period of `range`. A day that is not over is compared with the same part of the earlier
    /// day.
    pub fn period(self, range: &Range) -> Range {
        let is_running = !matches!(self.distance, Distance::Micros(_)) && range.start < self.now;
        let end = if is_running { range.end.min(self.now) } else { range.end };
        Range::from_instants(self.earlier(range.start), self.earlier(end))
    }

    /// Returns the start of the bucket with which the bucket at `start` is compared. Returns `None` for a day that the
    /// earlier month lacks.
    pub fn bucket(self, seconds: i64, start: Micros) -> Option<Micros> {
        let earlier = self.earlier(start);
        let day_of_month = |at: Micros| self.calendar.date(at).rsplit('-').next().map(str::to_owned);
        if matches!(self.distance, Distance::Months(_)) && day_of_month(earlier) != day_of_month(start) {
            return None;
        }
        // After a change of clocks, going back by a fixed number of µs can land an hour before the wanted bucket's
        // start. So aim at the bucket's middle.
        let is_exact = matches!(self.distance, Distance::Micros(_));
        Some(self.calendar.start(seconds, earlier + if is_exact { seconds * SECOND / 2 } else { 0 }))
    }
}

/// Returns the length in seconds of the calendar unit in which a range is counted, or `None` for any other range.
fn unit_of(range: &Range, calendar: Calendar) -> Option<i64> {
    if let Some((seconds, _)) = named(&range.from) {
        return Some(seconds);
    }
    let is_whole = |seconds: &i64| [range.start, range.end].iter().all(|at| calendar.start(*seconds, *at) == *at);
    let is_date = range.from.trim().parse::<NaiveDate>().is_ok();
    let begins_day = !is_relative(&range.from) && calendar.start(DAY_SECONDS, range.start) == range.start;
    let is_of_days = is_date || (begins_day && range.to == "now");
    [MONTH_SECONDS, DAY_SECONDS].into_iter().find(is_whole).or(is_of_days.then_some(DAY_SECONDS))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::range::moment_in;

    fn read(now: &str, from: &str, to: &str) -> (Calendar, Range, Shift) {
        let calendar = Calendar::from_name("Europe/Berlin").unwrap();
        let now = moment_in(calendar, now, 0).unwrap();
        let range = Range::read_in(calendar, from, to, now).unwrap();
        let shift = Shift::new(&range, calendar, now);
        (calendar, range, shift)
    }

    #[test]
    fn a_range_of_the_calendar_goes_back_by_its_units() {
        // The clocks went forward on Sunday, 30 March.
        for (from, to, expected) in [
            ("today", "now", ["03-30 00:00", "03-30 10:00"]),
            ("2025-03-31 00:00", "now", ["03-30 00:00", "03-30 10:00"]),
            ("yesterday", "today", ["03-29 00:00", "03-30 00:00"]),
            ("yesterday", "now", ["03-28 00:00", "03-29 10:00"]),
            ("this week", "now", ["03-24 00:00", "03-24 10:00"]),
            ("last week", "this week", ["03-17 00:00", "03-24 00:00"]),
            ("this month", "now", ["02-01 00:00", "03-01 00:00"]),
            ("last month", "this month", ["01-01 00:00", "02-01 00:00"]),
            ("2025-03-31", "2025-04-01", ["03-30 00:00", "03-30 10:00"]),
            ("2025-02-01", "2025-03-01", ["01-01 00:00", "02-01 00:00"]),
            ("2025-03-29", "now", ["03-26 00:00", "03-28 10:00"]),
            ("-3h", "now", ["03-31 04:00", "03-31 07:00"]),
        ] {
            let (calendar, range, shift) = read("2025-03-31 10:00", from, to);
            let period = shift.period(&range);
            assert_eq!(
                [period.start, period.end].map(|at| calendar.readable(at)[5..16].to_owned()),
                expected,
                "{from}"
            );
        }
    }

    #[test]
    fn buckets_meet_their_like() {
        for (from, seconds, bucket, expected) in [
            ("today", 3_600, "2025-03-31 09:00", Some("2025-03-30 09:00:00")),
            ("this month", DAY_SECONDS, "2025-03-28", Some("2025-02-28 00:00:00")),
            ("this month", DAY_SECONDS, "2025-03-29", None),
            ("-7d", DAY_SECONDS, "2025-03-31", Some("2025-03-24 00:00:00")),
            ("-7d", 21_600, "2025-03-31 06:00", Some("2025-03-24 06:00:00")),
            ("-100m", 3_600, "2025-03-31 09:00", Some("2025-03-31 07:00:00")),
            ("-90d", MONTH_SECONDS, "2025-03-01", Some("2024-12-01 00:00:00")),
        ] {
            let (calendar, _, shift) = read("2025-03-31 10:00", from, "now");
            let earlier = shift.in_buckets(seconds).bucket(seconds, moment_in(calendar, bucket, 0).unwrap());
            assert_eq!(earlier.map(|at| calendar.readable(at)).as_deref(), expected, "{from}");
        }
    }

    #[test]
    fn previous_period_starts_in_1970_at_the_earliest() {
        let previous = |start, end| {
            let range = Range::from_instants(start, end);
            let period = Shift::new(&range, Calendar::default(), 0).period(&range);
            (period.start, period.end)
        };
        assert_eq!([previous(100, 130), previous(10, 130), previous(-5, 130)], [(70, 100), (0, 10), (-5, 0)]);
    }
}
