//! Parses the time range of a page or a report from the URL. Each end is either relative, such as `-1h`, or absolute.
use crate::calendar::{Calendar, DAY_SECONDS, MONTH_SECONDS, WEEK_SECONDS};
use chrono::{DateTime, Datelike, NaiveDate, NaiveDateTime, NaiveTime};
use metlog_model::duration::millis;
use metlog_model::time::SECOND;

/// The presets for ranges that end now, as `(start, label)`.
pub const QUICK: [(&str, &str); 8] = [
    ("-5m", "5 minutes"),
    ("-15m", "15 minutes"),
    ("-1h", "1 hour"),
    ("-3h", "3 hours"),
    ("-12h", "12 hours"),
    ("-24h", "24 hours"),
    ("-7d", "7 days"),
    ("-30d", "30 days"),
];

/// The presets that follow the calendar: start, end and label.
pub const CALENDAR: [(&str, &str, &str); 6] = [
    ("today", "now", "Today"),
    ("yesterday", "today", "Yesterday"),
    ("this week", "now", "This week"),
    ("last week", "this week", "Last week"),
    ("this month", "now", "This month"),
    ("last month", "this month", "Last month"),
];

/// The words for the start of a calendar unit, as `(word, the unit's seconds, how many units ago)`.
const NAMED: [(&str, i64, i64); 6] = [
    ("today", DAY_SECONDS, 0),
    ("yesterday", DAY_SECONDS, 1),
    ("this week", WEEK_SECONDS, 0),
    ("last week", WEEK_SECONDS, 1),
    ("this month", MONTH_SECONDS, 0),
    ("last month", MONTH_SECONDS, 1),
];

/// The default start of a range.
pub const FROM: &str = "-1h";

/// A time in µs since 1970 UTC, or a length of time.
pub type Micros = i64;

/// The zone in which times are shown and typed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Zone {
    /// Coordinated universal time.
    #[default]
    Utc,
    /// The browser's time zone, or another that the URL names.
    Local,
}

impl Zone {
    /// Returns the value that selects this zone in a URL.
    pub const fn name(self) -> &'static str {
        match self {
            Zone::Utc => "utc",
            Zone::Local => "local",
        }
    }
}

/// A time range, as typed and as currently resolved.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Range {
    /// The start as it was typed, such as `-1h`.
    pub from: String,
    /// The end as it was typed, such as `now`.
    pub to: String,
    /// The resolved start, which is inclusive.
    pub start: Micros,
    /// The resolved end, which is exclusive.
    pub end: Micros,
}

/// Why a range cannot be parsed. Each variant holds the text that was typed.
#[derive(Debug, thiserror::Error)]
pub enum InvalidRange {
    /// The start is not a valid time.
    #[error("from: {}", unreadable(.0))]
    From(String),
    /// The end is not a valid time.
    #[error("to: {}", unreadable(.0))]
    To(String),
    /// The start is not before the end.
    #[error("from ({0}) is not before to ({1})")]
    Empty(String, String),
}

impl Range {
    /// Parses the range from a URL.
    ///
    /// # Errors
    /// A description of what cannot be parsed.
    pub fn read(from: &str, to: &str, now: Micros) -> Result<Range, String> {
        Range::read_in(Calendar::default(), from, to, now).map_err(|error| error.to_string())
    }

    /// Like [`Range::read`], with dates and times of day in the zone of `calendar`.
    ///
    /// # Errors
    /// If either end is not a valid time, or the start is not before the end.
    pub fn read_in(calendar: Calendar, from: &str, to: &str, now: Micros) -> Result<Range, InvalidRange> {
        let start = moment_in(calendar, from, now).ok_or_else(|| InvalidRange::From(from.to_owned()))?;
        let end = moment_in(calendar, to, now).ok_or_else(|| InvalidRange::To(to.to_owned()))?;
        if start >= end {
            return Err(InvalidRange::Empty(from.to_owned(), to.to_owned()));
        }
        Ok(Range { from: from.to_owned(), to: to.to_owned(), start, end })
    }

    /// Returns the default range, which is the last hour.
    pub fn usual(now: Micros) -> Range {
        Range { from: FROM.to_owned(), to: "now".to_owned(), start: now - 3_600 * SECOND, end: now }
    }

    /// Creates a range that does not move with the clock.
    pub fn from_instants(start: Micros, end: Micros) -> Range {
        Range { from: crate::number::iso(start), to: crate::number::iso(end), start, end }
    }

    /// Returns a label for the range: `Last 14 days`, `Yesterday`, or the two bounds.
    pub fn title(&self) -> String {
        if let Some((.., label)) = CALENDAR.iter().find(|(from, to, _)| *from == self.from && *to == self.to) {
            return (*label).to_owned();
        }
        let length = self.from.strip_prefix('-').filter(|_| self.to == "now").and_then(in_words);
        length.map_or_else(|| format!("{} to {}", self.from, self.to), |words| format!("Last {words}"))
    }

    /// True for a range that begins with a word such as `yesterday`.
    pub fn is_named(&self) -> bool {
        named(&self.from).is_some()
    }

    /// True for a range such as `-7d` to `now`.
    pub fn is_trailing(&self) -> bool {
        self.to == "now" && is_relative(&self.from)
    }

    /// Returns a round bucket length, in seconds, that splits the range into at most about `count` buckets.
    pub fn bucket_seconds(&self, count: i64) -> i64 {
        const LENGTHS: [i64; 22] = [
            1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1_800, 3_600, 7_200, 10_800, 21_600, 43_200, 86_400, 172_800,
            604_800, 1_209_600, 2_592_000,
        ];
        let least = (self.end - self.start) / SECOND / count.max(1);
        LENGTHS.into_iter().find(|length| *length >= least).unwrap_or(31_536_000)
    }

    /// Returns the starts of the buckets that overlap the range, with days that begin at midnight UTC.
    pub fn bucket_starts(&self, seconds: i64) -> Vec<Micros> {
        Calendar::default().starts(seconds, self.start..self.end)
    }

    /// Returns the SQL condition that `column` lies in the range. Data is stored in directories by time, and the
    /// condition lets the query engine skip those outside the range without listing them.
    pub fn condition(&self, column: &str) -> String {
        format!("{column} >= {} and {column} < {}", timestamp(self.start), timestamp(self.end))
    }
}

/// Returns the SQL condition that the column `timestamp` lies in `period`.
pub(crate) fn within(period: &std::ops::Range<Micros>) -> String {
    Range::from_instants(period.start, period.end).condition("timestamp")
}

/// Formats a time as an SQL literal for an instant. One without a zone could take the zone of a local time beside it.
pub fn timestamp(micros: Micros) -> String {
    format!("timestamptz '{}'", crate::number::iso(micros))
}

/// Reads one end of a range: `now`, `-1h`, `now-90s`, `today`, `last week`, a date, a date with a time, or a number of
/// seconds, milliseconds or microseconds since 1970. Without a zone, times are UTC.
///
/// # Errors
/// A description of what was expected.
pub fn moment(typed: &str, now: Micros) -> Result<Micros, String> {
    moment_in(Calendar::default(), typed, now).ok_or_else(|| unreadable(typed))
}

/// Like [`moment`], with dates and times of day in the zone of `calendar`.
pub fn moment_in(calendar: Calendar, typed: &str, now: Micros) -> Option<Micros> {
    let text = typed.trim();
    let lower = text.to_ascii_lowercase();
    if lower.starts_with("now") || lower.starts_with('-') {
        return relative(lower.strip_prefix("now").unwrap_or(&lower), now);
    }
    match named(text) {
        Some((seconds, back)) => Some(calendar.shifted(seconds, calendar.start(seconds, now), -back)),
        None => absolute(calendar, text).or_else(|| epoch(text)),
    }
}

/// Parses a word such as `last week` into the unit's length in seconds, and how many units ago the period began.
pub(crate) fn named(typed: &str) -> Option<(i64, i64)> {
    let found = NAMED.iter().find(|(word, ..)| word.eq_ignore_ascii_case(typed.trim()));
    found.map(|&(_, seconds, back)| (seconds, back))
}

/// True for a time such as `-7d`, which is counted back from the present.
pub(crate) fn is_relative(typed: &str) -> bool {
    typed.trim_start_matches("now").starts_with('-')
}

/// Returns the length of a range from `from` to now, if that length does not depend on the current time. `last week`
/// counts as one week.
pub fn default_length(from: &str) -> Option<Micros> {
    let length = match named(from) {
        Some((seconds, back)) => back * seconds * SECOND,
        None => -moment(from, 0).ok()?,
    };
    (length > 0).then_some(length)
}

/// Spells out a length: `14d` becomes `14 days`.
fn in_words(length: &str) -> Option<String> {
    let units = [('s', "second"), ('m', "minute"), ('h', "hour"), ('d', "day"), ('w', "week")];
    let (count, noun) = units.into_iter().find_map(|(sign, noun)| Some((length.strip_suffix(sign)?, noun)))?;
    Some(crate::number::counted(count.parse().ok()?, noun))
}

fn unreadable(typed: &str) -> String {
    format!(
        "invalid time `{typed}`: use -15m, -1h, -7d, now, today, last week, 2026-01-02, 2026-01-02 03:04:05 or \
         2026-01-02T03:04:05Z"
    )
}

/// Adds an offset such as `-1h` or `-1h30m` to `now`. An empty offset means `now`.
fn relative(offset: &str, now: Micros) -> Option<Micros> {
    let offset = offset.trim();
    if offset.is_empty() {
        return Some(now);
    }
    let (sign, rest) = match offset.split_at_checked(1)? {
        ("-", rest) => (-1, rest),
        ("+", rest) => (1, rest),
        _ => return None,
    };
    now.checked_add(millis(rest)?.checked_mul(sign * 1_000)?)
}

fn absolute(calendar: Calendar, text: &str) -> Option<Micros> {
    if let Ok(time) = DateTime::parse_from_rfc3339(text) {
        return is_sane(time.naive_utc()).then(|| time.timestamp_micros());
    }
    let naive = ["%Y-%m-%dT%H:%M:%S%.f", "%Y-%m-%d %H:%M:%S%.f", "%Y-%m-%dT%H:%M", "%Y-%m-%d %H:%M"];
    let naive = naive.iter().find_map(|format| NaiveDateTime::parse_from_str(text, format).ok());
    let naive =
        naive.or_else(|| NaiveDate::parse_from_str(text, "%Y-%m-%d").ok().map(|day| day.and_time(NaiveTime::MIN)));
    calendar.instant(naive.filter(|time| is_sane(*time))?)
}

fn is_sane(time: NaiveDateTime) -> bool {
    (1..=9_999).contains(&time.year())
}

fn epoch(text: &str) -> Option<Micros> {
    let number: i64 = text.parse().ok()?;
    match text.len() {
        9..=10 => number.checked_mul(SECOND),
        12..=13 => number.checked_mul(1_000),
        15..=16 => Some(number),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Micros = 1_767_323_045_000_000; // 2026-01-02 03:04:05

    #[test]
    fn times_are_typed_in_many_ways() {
        for (typed, seconds) in [
            ("now", 0),
            (" NOW ", 0),
            ("-1h", -3_600),
            ("now-1h30m", -5_400),
            ("now+5s", 5),
            ("-2w", -1_209_600),
            ("2026-01-02T03:04:05Z", 0),
            ("2026-01-02T04:04:05+01:00", 0),
            ("2026-01-02 03:04", -5),
            ("2026-01-02", -11_045),
            ("today", -11_045),
            ("yesterday", -11_045 - 86_400),
            ("this week", -11_045 - 4 * 86_400),
            ("Last Week", -11_045 - 11 * 86_400),
            ("this month", -11_045 - 86_400),
            ("last month", -11_045 - 32 * 86_400),
            ("1767323045", 0),
            ("1767323045000", 0),
            ("1767323045000000", 0),
        ] {
            assert_eq!(moment(typed, NOW), Ok(NOW + seconds * SECOND), "{typed}");
        }
        for typed in [
            "",
            "-",
            "1h",
            "-1x",
            "-h",
            "now-",
            "nowish",
            "2026-13-01",
            "yesterday-1h",
            "-99999999999999999d",
            "-9223372036854775807w",
            "12",
        ] {
            let why = moment(typed, NOW);
            assert!(why.as_ref().is_err_and(|why| why.contains("-15m")), "{typed}: {why:?}");
        }
    }

    #[test]
    fn days_are_as_long_as_the_clocks_make_them() {
        for (zone, from, to, minutes) in [
            ("America/Los_Angeles", "2025-11-01", "2025-11-04", [1_440, 1_500]),
            // The second day has no midnight.
            ("America/Santiago", "2025-09-06", "2025-09-09", [1_440, 1_380]),
            // The second day has two midnights.
            ("America/Havana", "2025-11-01", "2025-11-04", [1_440, 1_500]),
            ("Australia/Lord_Howe", "2025-10-04", "2025-10-07", [1_440, 1_410]),
        ] {
            let calendar = Calendar::from_name(zone).unwrap();
            let range = Range::read_in(calendar, from, to, 0).unwrap();
            let starts = calendar.starts(DAY_SECONDS, range.start..range.end);
            assert_eq!((starts[0], calendar.date(starts[0]).as_str()), (range.start, from));
            assert_eq!(Vec::from_iter(crate::bucket::gaps(&starts).map(|gap| gap / SECOND / 60)), minutes, "{zone}");
            let yesterday = Range::read_in(calendar, "yesterday", "today", range.end - 1).unwrap();
            assert_eq!([yesterday.start, yesterday.end], starts[1..], "{zone}");
        }
    }

    #[test]
    fn a_range_begins_before_it_ends() {
        let range = Range::read("-3h", "now", NOW).unwrap();
        assert_eq!((range.end - range.start, range.title().as_str()), (10_800 * SECOND, "Last 3 hours"));
        let title = |from, to| Range::read(from, to, NOW).unwrap().title();
        assert_eq!([title("-14d", "now"), title("-1d", "now")], ["Last 14 days", "Last 1 day"]);
        assert_eq!([title("yesterday", "today"), title("-1h30m", "now")], ["Yesterday", "-1h30m to now"]);
        assert!(Range::read("now", "-1h", NOW).unwrap_err().contains("not before"));
        assert_eq!(Range::usual(NOW).bucket_seconds(60), 60);
        assert_eq!(Range::read("-7d", "now", NOW).unwrap().bucket_seconds(100), 7_200);
        assert_eq!(Range::read("-5m", "now", NOW).unwrap().bucket_seconds(100), 5);
    }
}
