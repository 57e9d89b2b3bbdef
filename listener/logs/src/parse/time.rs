//! Parses timestamps in the formats that programs write.
use chrono::format::{Fixed, Item, Numeric, Parsed, StrftimeItems, parse_and_remainder};
use chrono::{
    DateTime, Datelike, FixedOffset, MappedLocalTime, Month, NaiveDate, NaiveDateTime, Offset, TimeZone, Utc,
};
use chrono_tz::Tz;
use metlog_formats::syslog::{self, zones};
use regex::Regex;
use std::str::FromStr;
use std::sync::LazyLock;

/// Formats tried if none is given. Each may be followed by a zone. None reads `03/04/25`, whose order is unknown.
const USUAL: [&str; 31] = [
    "%Y-%m-%dT%H:%M:%S%.f",
    "%Y-%m-%d %H:%M:%S%.f",
    "%Y-%m-%dt%H:%M:%S%.f",
    "%Y/%m/%d %H:%M:%S%.f",
    // Apache: access and error log.
    "%d/%b/%Y:%H:%M:%S%.f",
    "%a %b %d %H:%M:%S%.f %Y",
    // date(1).
    "%a %b %d %H:%M:%S%.f %Z %Y",
    // syslog.
    "%b %d %H:%M:%S%.f",
    // Hadoop.
    "%y%m%d %H%M%S",
    "%d.%m.%Y %H:%M:%S%.f",
    // Tomcat.
    "%d-%b-%Y %H:%M:%S%.f",
    // Mail and HTTP.
    "%a, %d %b %Y %H:%M:%S",
    // Kubernetes.
    "%m%d %H:%M:%S%.f",
    // glog, and MySQL before 5.6.
    "%Y%m%d %H:%M:%S%.f",
    "%y%m%d %H:%M:%S",
    // Redis.
    "%d %b %Y %H:%M:%S%.f",
    "%d %b %H:%M:%S%.f",
    // The development servers of Flask and Django.
    "%d/%b/%Y %H:%M:%S",
    // java.util.logging.
    "%b %d, %Y %H:%M:%S%.f",
    // Gin.
    "%Y/%m/%d - %H:%M:%S",
    // Kibana's exports.
    "%b %d, %Y @ %H:%M:%S%.f",
    // Spreadsheets leave out the seconds.
    "%Y-%m-%d %H:%M",
    "%Y-%m-%dT%H:%M",
    "%Y/%m/%d %H:%M",
    "%d.%m.%Y %H:%M",
    "%d-%b-%Y %H:%M",
    // Network devices add a year to syslog's time.
    "%b %d %H:%M:%S%.f %Y",
    "%b %d %H:%M:%S%.f %Z %Y",
    "%b %d %Y %H:%M:%S%.f",
    // JavaScript, and date(1) in some locales.
    "%a %b %d %Y %H:%M:%S%.f",
    "%a %d %b %Y %H:%M:%S%.f",
];

const SECOND_MICROSECONDS: i64 = 1_000_000;
/// How far in the future a date without a year may be before it is assigned to the previous year.
const AHEAD_MICROSECONDS: i64 = 24 * 3_600 * SECOND_MICROSECONDS;
/// How far a line's time may be behind that of the previous line without the clocks having been set back.
const DISORDER_MICROSECONDS: i64 = 300 * SECOND_MICROSECONDS;
/// Maximum number of years between leap days.
const YEARS_BACK: i32 = 8;
/// September 2001, since when a number of seconds has had ten digits.
const TEN_DIGITS_SINCE: i64 = 1_000_000_000 * SECOND_MICROSECONDS;
/// The end of the year 9999, in µs since 1970: the latest time a listener accepts.
const LATEST: i64 = 253_402_300_799_999_999;

/// A time zone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Zone {
    /// A constant offset.
    Fixed(FixedOffset),
    /// A zone of the IANA database, with its daylight saving time.
    Named(Tz),
}

impl Default for Zone {
    fn default() -> Zone {
        Zone::Fixed(Utc.fix())
    }
}

/// The text is not a [`Zone`].
#[derive(Debug, thiserror::Error)]
#[error("expected utc, an offset such as +02:00, or a name such as Europe/Berlin")]
pub struct UnknownZone;

impl FromStr for Zone {
    type Err = UnknownZone;

    fn from_str(text: &str) -> Result<Zone, UnknownZone> {
        let fixed = offset(text).or_else(|| text.eq_ignore_ascii_case("utc").then(|| Utc.fix()));
        fixed.map(Zone::Fixed).or_else(|| text.parse().ok().map(Zone::Named)).ok_or(UnknownZone)
    }
}

/// The time that a line states.
#[derive(Debug, Clone, Copy)]
pub struct Time {
    /// Since 1970 UTC.
    pub micros: i64,
    /// It has no zone, so the reader's own was assumed.
    pub is_local: bool,
}

/// Reads timestamps of one format, or of the usual ones.
#[derive(Debug)]
pub struct TimeReader {
    formats: Vec<Vec<Item<'static>>>,
    is_usual: bool,
    /// For timestamps without a zone.
    zone: Zone,
    /// When the file was last written, if the lines are a file's.
    pub(crate) written_at: Option<i64>,
}

impl TimeReader {
    /// `format` is in strftime syntax. An invalid one matches nothing.
    pub fn new(format: Option<&str>, zone: Zone) -> TimeReader {
        let compile = |format: &str| StrftimeItems::new(format).parse_to_owned().ok();
        let formats = match format {
            Some(format) => compile(format).into_iter().collect(),
            None => USUAL.into_iter().filter_map(compile).collect(),
        };
        TimeReader { formats, is_usual: format.is_none(), zone, written_at: None }
    }

    /// The latest that a date without a year can be. Some archives and images date all their files 1970 or 1980.
    pub(super) fn latest(&self, now: i64) -> i64 {
        self.written_at.filter(|at| (TEN_DIGITS_SINCE..now).contains(at)).unwrap_or(now) + AHEAD_MICROSECONDS
    }

    /// Parses a time; `None` if the text is invalid or a listener would refuse it. `now` supplies a
    /// missing year, and the `previous` line's time decides in the hour that repeats when clocks are set back.
    pub fn read(&self, text: &str, now: i64, previous: Option<i64>) -> Option<Time> {
        self.read_or(text, now, previous, None)
    }

    /// Like [`TimeReader::read`], but a time without a zone yields `better`, if there is one.
    pub fn read_or(&self, text: &str, now: i64, previous: Option<i64>, better: Option<i64>) -> Option<Time> {
        let text = text.trim();
        self.in_any_format(text, now, previous, better).or_else(|| {
            let text = self.is_usual.then(|| with_24_hours(text))??;
            self.in_any_format(&text, now, previous, better)
        })
    }

    fn in_any_format(&self, text: &str, now: i64, previous: Option<i64>, better: Option<i64>) -> Option<Time> {
        let rfc_3339 = || DateTime::parse_from_rfc3339(text).ok().map(|time| time.timestamp_micros());
        // These three are the most common, and much quicker to read than a format.
        let common =
            self.is_usual.then(|| of_access_log(text).or_else(|| since_1970(text)).or_else(rfc_3339)).flatten();
        // As a number, `202503040506` is in 1976 and `2025030405` is in 2034.
        let is_unlikely = |time: i64| time < TEN_DIGITS_SINCE || time > now.saturating_add(AHEAD_MICROSECONDS);
        if common.is_some_and(is_unlikely) && is_like_calendar(text) {
            return None;
        }
        let others = self.formats.iter().filter_map(|format| self.with(format, text, now, previous, better));
        let mut all = common.map(|time| (time, false)).into_iter().chain(others);
        let (micros, is_local) = all.find(|(time, _)| storable(*time).is_some())?;
        Some(Time { micros, is_local })
    }

    /// The time of a syslog line, by the rules of [`TimeReader::read`]. Those of a socket assume that it was just sent.
    pub fn read_syslog(&self, time: syslog::Time, now: i64, previous: Option<i64>) -> Option<Time> {
        let Some(local) = time.local(self.latest(now)) else {
            return Some(Time { micros: time.resolve(&Utc, now)?, is_local: false });
        };
        // The first line of a request has none before it, but may have been written just now.
        let is_fresh = |found: &i64| previous.is_some() || (now - *found).abs() <= DISORDER_MICROSECONDS;
        let near = |previous| in_zone(local, self.zone, previous);
        let micros = match (near(previous.or(Some(now))).filter(is_fresh).or_else(|| near(None)), self.zone) {
            // The clocks skipped it.
            (None, Zone::Named(zone)) => time.resolve(&zone, now),
            (found, _) => found,
        }?;
        Some(Time { micros, is_local: true })
    }

    /// The length of a time in the given format at the start of the text; `None` if no format was given.
    pub fn length_of_own(&self, text: &str) -> Option<usize> {
        let format = self.formats.first().filter(|_| !self.is_usual)?;
        Some(text.len() - fields(format, text)?.2.len()).filter(|length| *length > 0)
    }

    /// The time in one format, and whether the reader's zone was assumed.
    fn with(
        &self,
        format: &[Item<'static>],
        text: &str,
        now: i64,
        previous: Option<i64>,
        better: Option<i64>,
    ) -> Option<(i64, bool)> {
        let (parsed, mut zone, rest) = fields(format, text)?;
        if !rest.is_empty() {
            // Go writes both an offset and an abbreviation.
            let mut words = rest.split_whitespace();
            zone = Some(words.next().filter(|_| self.is_usual && zone.is_none())?);
            if !words.all(|word| word.bytes().all(|byte| byte.is_ascii_uppercase()) && zone.and_then(offset).is_some())
            {
                return None;
            }
        }
        if parsed.timestamp().is_some() {
            return Some((parsed.to_naive_datetime_with_offset(0).ok()?.and_utc().timestamp_micros(), false));
        }
        let is_local = parsed.offset().is_none() && zone.is_none() && better.is_none();
        let resolve = |parsed: &Parsed| {
            let local = parsed.to_naive_datetime_with_offset(0).ok()?;
            let time = match (parsed.offset(), zone) {
                (Some(east), _) => in_zone(local, Zone::Fixed(FixedOffset::east_opt(east)?), None),
                (None, Some(name)) => self.in_zone_named(local, name, previous),
                (None, None) => better.or_else(|| in_zone(local, self.zone, previous)),
            };
            Some((time?, is_local))
        };
        if parsed.year().or(parsed.year_mod_100()).or(parsed.isoyear()).is_some() {
            return resolve(&parsed);
        }
        let latest_year = DateTime::from_timestamp_micros(self.latest(now))?.year();
        (0..=YEARS_BACK).find_map(|back| {
            let mut parsed = parsed.clone();
            parsed.set_year(i64::from(latest_year - back)).ok()?;
            resolve(&parsed).filter(|(time, _)| *time <= self.latest(now))
        })
    }

    fn in_zone_named(&self, local: NaiveDateTime, name: &str, previous: Option<i64>) -> Option<i64> {
        if let Zone::Named(zone) = self.zone {
            let times = zone.from_local_datetime(&local);
            let mut times = [times.earliest(), times.latest()].into_iter().flatten();
            if let Some(time) = times.find(|time| time.offset().to_string() == name) {
                return Some(time.timestamp_micros());
            }
        }
        let zone = match zones::offset_of(name) {
            Some(east) => Zone::Fixed(FixedOffset::east_opt(east)?),
            None => name.parse().ok()?,
        };
        in_zone(local, zone, previous)
    }
}

/// Reads exactly the layout `04/Mar/2025:05:06:07 +0100`, as µs since 1970.
fn of_access_log(text: &str) -> Option<i64> {
    const SEPARATORS: [(usize, u8); 6] = [(2, b'/'), (6, b'/'), (11, b':'), (14, b':'), (17, b':'), (20, b' ')];
    if text.len() != 26 || SEPARATORS.iter().any(|(at, separator)| text.as_bytes()[*at] != *separator) {
        return None;
    }
    let two_digits = |at: usize| text.get(at..at + 2)?.parse::<u32>().ok();
    let month = text.get(3..6)?.parse::<Month>().ok()?.number_from_month();
    let date = NaiveDate::from_ymd_opt(text.get(7..11)?.parse().ok()?, month, two_digits(0)?)?;
    let local = date.and_hms_opt(two_digits(12)?, two_digits(15)?, two_digits(18)?)?;
    in_zone(local, Zone::Fixed(text.get(21..)?.parse().ok()?), None)
}

/// True for digits that could be a year, a month, a day, an hour and perhaps more, without separators.
fn is_like_calendar(text: &str) -> bool {
    let digits = &text.as_bytes()[..text.bytes().take_while(u8::is_ascii_digit).count()];
    let (pairs, odd) = digits.as_chunks::<2>();
    let numbers = Vec::from_iter(pairs.iter().map(|[tens, ones]| (tens - b'0') * 10 + (ones - b'0')));
    let has_century =
        matches!(numbers[..], [19 | 20, _, 1..=12, 1..=31, 0..=23] | [19 | 20, _, 1..=12, 1..=31, 0..=23, 0..=59, ..]);
    odd.is_empty() && (has_century || matches!(numbers[..], [_, 1..=12, 1..=31, 0..=23, 0..=59, ..]))
}

/// Rewrites `5:06:07 pm` within a text as `17:06:07`; `None` if it has no such time.
fn with_24_hours(text: &str) -> Option<String> {
    static HALF_OF_DAY: LazyLock<Regex> = LazyLock::new(|| {
        let pattern = r"^(.*[ T])([0-9]{1,2})(:[0-9:.,]+)[ \x{202f}]?([aApP])\.?[mM]\.?((?:[ +-].*)?)$";
        Regex::new(pattern).expect("a constant pattern is valid")
    });
    let (_, [date, hour, minutes, half, zone]) = HALF_OF_DAY.captures(text)?.extract();
    let hour = hour.parse::<u8>().ok().filter(|hour| (1..=12).contains(hour))?;
    let hour = hour % 12 + if half.eq_ignore_ascii_case("p") { 12 } else { 0 };
    Some(format!("{date}{hour:02}{minutes}{zone}"))
}

/// `None` for a time that a listener would reject.
pub(super) fn storable(time: i64) -> Option<i64> {
    (0..=LATEST).contains(&time).then_some(time)
}

/// Returns the fields of a timestamp, its zone, and the text after it. Fractions and zones are read here: chrono takes
/// `%f` for a number of nanoseconds, and skips `%Z`.
fn fields<'t>(format: &[Item<'static>], mut text: &'t str) -> Option<(Parsed, Option<&'t str>, &'t str)> {
    let mut parsed = Parsed::new();
    let mut zone = None;
    for item in format {
        text = match item {
            Item::Numeric(Numeric::Nanosecond, _) => fraction(text, &mut parsed)?,
            Item::Fixed(Fixed::Nanosecond) if text.starts_with(',') || has_milliseconds_after_colon(text) => {
                fraction(&text[1..], &mut parsed).unwrap_or(text)
            }
            Item::Fixed(Fixed::TimezoneName) => zone_name(text, &mut zone)?,
            Item::Fixed(Fixed::TimezoneOffset | Fixed::TimezoneOffsetColon) => {
                parse_and_remainder(&mut parsed, text, [item].into_iter())
                    .ok()
                    .or_else(|| zone_name(text, &mut zone))?
            }
            _ => parse_and_remainder(&mut parsed, text, [item].into_iter()).ok()?,
        };
    }
    Some((parsed, zone, text))
}

/// True for the end of `05:06:07:123`. Two digits there could be anything, such as the frames of a video.
fn has_milliseconds_after_colon(text: &str) -> bool {
    text.strip_prefix(':').is_some_and(|rest| rest.bytes().take_while(u8::is_ascii_digit).count() >= 3)
}

fn fraction<'t>(text: &'t str, parsed: &mut Parsed) -> Option<&'t str> {
    let (digits, rest) = text.split_at(text.bytes().take_while(u8::is_ascii_digit).count());
    let nanoseconds = format!("{digits:0<9}").get(..9)?.parse().ok().filter(|_| !digits.is_empty())?;
    parsed.set_nanosecond(nanoseconds).ok().map(|()| rest)
}

fn zone_name<'t>(text: &'t str, zone: &mut Option<&'t str>) -> Option<&'t str> {
    let length = text.bytes().take_while(|byte| byte.is_ascii_alphanumeric() || b"+-:/_".contains(byte)).count();
    *zone = Some(text[..length].trim_end_matches(':')).filter(|name| !name.is_empty());
    zone.map(|name| &text[name.len()..])
}

/// Reads `+02`, `+0200` or `+02:00`, also after `UTC` or `GMT`.
fn offset(text: &str) -> Option<FixedOffset> {
    let text = text.strip_prefix("UTC").or_else(|| text.strip_prefix("GMT")).unwrap_or(text);
    let digits = text.strip_prefix(['+', '-'])?.replacen(':', "", 1);
    let number: i32 = digits.parse().ok().filter(|_| digits.bytes().all(|byte| byte.is_ascii_digit()))?;
    let (hours, minutes) = if digits.len() <= 2 { (number, 0) } else { (number / 100, number % 100) };
    let sign = if text.starts_with('-') { -1 } else { 1 };
    (digits.len() <= 4 && minutes < 60).then(|| FixedOffset::east_opt(sign * (hours * 3_600 + minutes * 60)))?
}

fn in_zone(local: NaiveDateTime, zone: Zone, previous: Option<i64>) -> Option<i64> {
    let times = match zone {
        Zone::Fixed(zone) => zone.from_local_datetime(&local).map(|time| time.timestamp_micros()),
        Zone::Named(zone) => zone.from_local_datetime(&local).map(|time| time.timestamp_micros()),
    };
    match times {
        MappedLocalTime::Ambiguous(first, second) if previous > Some(first + DISORDER_MICROSECONDS) => Some(second),
        times => times.earliest(),
    }
}

/// Reads seconds, milliseconds, microseconds or nanoseconds since 1970 as µs. The number of digits tells the unit, so
/// only times from 1973 to 2286 can be read.
pub fn since_1970(text: &str) -> Option<i64> {
    // Tools that rewrite JSON may give a number an exponent.
    if text.as_bytes().get(1) == Some(&b'.') && text.contains(['e', 'E']) {
        return since_1970(&format!("{:.6}", text.parse::<f64>().ok()?));
    }
    let (whole, rest) = text.split_at(text.bytes().take_while(u8::is_ascii_digit).count());
    let fraction = if rest.is_empty() { rest } else { rest.strip_prefix(['.', ','])? };
    if !fraction.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let microsecond_digits = match whole.len() {
        9 | 10 => whole.len() + 6,
        12 | 13 => whole.len() + 3,
        15 | 16 => whole.len(),
        18 | 19 => whole.len() - 3,
        _ => return None,
    };
    let digits = whole.bytes().chain(fraction.bytes()).chain(std::iter::repeat(b'0')).take(microsecond_digits);
    Some(digits.fold(0, |number, digit| number * 10 + i64::from(digit - b'0')))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2026-01-02T03:04:05Z.
    const NOW: i64 = 1_767_323_045_000_000;

    fn micros(text: &str) -> i64 {
        DateTime::parse_from_rfc3339(text).unwrap().timestamp_micros()
    }

    #[track_caller]
    fn check(format: Option<&str>, zone: &str, text: &str, expected: Option<&str>) {
        let found = TimeReader::new(format, zone.parse().unwrap()).read(text, NOW, None);
        assert_eq!(found.map(|time| time.micros), expected.map(micros), "{text}");
    }

    #[test]
    fn reads_the_usual_formats() {
        for (text, expected) in [
            ("2025-03-04T05:06:07.25Z", "2025-03-04T05:06:07.25Z"),
            ("2025-03-04T05:06:07+02:00", "2025-03-04T03:06:07Z"),
            ("2025-03-04T05:06:07.123+0200", "2025-03-04T03:06:07.123Z"),
            ("2025-03-04 05:06:07,125", "2025-03-04T05:06:07.125Z"),
            ("2025-03-04 05:06:07.008 UTC", "2025-03-04T05:06:07.008Z"),
            ("2025-03-04 05:06:07-05", "2025-03-04T10:06:07Z"),
            ("2025-03-04 05:06:07.5 +0100 CET", "2025-03-04T04:06:07.5Z"),
            ("05/Mar/2025:06:07:08 -0700", "2025-03-05T13:07:08Z"),
            ("Sun Dec 04 04:47:44 2005", "2005-12-04T04:47:44Z"),
            ("Fri Jul  4 05:06:07 PDT 2025", "2025-07-04T12:06:07Z"),
            ("2025-03-04 05:06:07 PM", "2025-03-04T17:06:07Z"),
            ("2025/03/04 12:06:07.5am +0100", "2025-03-03T23:06:07.5Z"),
            ("04.03.2025 12:06 p.m.", "2025-03-04T12:06:00Z"),
            ("2025-03-04 05:06:07:123 +0200", "2025-03-04T03:06:07.123Z"),
            ("Mar  4 05:06:07 2023", "2023-03-04T05:06:07Z"),
            ("31/Dec/2024:23:59:59 +0530", "2024-12-31T18:29:59Z"),
            ("081109 203615", "2008-11-09T20:36:15Z"),
            ("1741064767", "2025-03-04T05:06:07Z"),
            ("1.7410647671234e+09", "2025-03-04T05:06:07.1234Z"),
            ("Tue, 04 Mar 2025 05:06:07 GMT", "2025-03-04T05:06:07Z"),
            ("1741064767.5", "2025-03-04T05:06:07.5Z"),
            ("1741064767123.5", "2025-03-04T05:06:07.1235Z"),
            ("1741064767123456", "2025-03-04T05:06:07.123456Z"),
            ("1741064767123456789", "2025-03-04T05:06:07.123456Z"),
        ] {
            check(None, "utc", text, Some(expected));
        }
        for text in
            ["", "yesterday", "2025-13-01 00:00:00", "12:00:00", "1899-01-01 00:00:00", "2025-03-04 17:06:07 PM"]
        {
            check(None, "utc", text, None);
        }
        check(None, "utc", "30/Feb/2025:06:07:08 -0700", None);
    }

    #[test]
    fn a_short_date_needs_a_format() {
        check(None, "utc", "17/06/09 20:10:40", None);
        check(Some("%y/%m/%d %T"), "utc", "17/06/09 20:10:40", Some("2017-06-09T20:10:40Z"));
    }

    #[test]
    fn digits_of_a_calendar_date_are_not_taken_for_a_number() {
        for text in ["202503040506", "2025030405", "201003040506", "250304050607", "2503040506", "20250304050607"] {
            check(None, "utc", text, None);
        }
        check(Some("%Y%m%d%H%M"), "utc", "202503040506", Some("2025-03-04T05:06:00Z"));
        check(None, "utc", "1703040506", Some("2023-12-20T02:48:26Z"));
        check(None, "utc", "2025999999", Some("2034-03-15T01:46:39Z"));
        let in_2034 = 2_025_030_405 * SECOND_MICROSECONDS;
        let found = TimeReader::new(None, Zone::default()).read("2025030405", in_2034, None);
        assert_eq!(found.map(|time| time.micros), Some(in_2034));
    }

    #[test]
    fn missing_year_is_the_latest_not_in_the_future() {
        check(None, "utc", "Jan  2 03:04:05", Some("2026-01-02T03:04:05Z"));
        check(None, "utc", "Jan 3 03:00:00", Some("2026-01-03T03:00:00Z"));
        check(None, "utc", "Dec 10 06:55:46", Some("2025-12-10T06:55:46Z"));
        check(None, "utc", "Feb 29 00:00:00", Some("2024-02-29T00:00:00Z"));
    }

    #[test]
    fn applies_the_given_format_and_zone() {
        check(Some("%d-%m-%Y %H:%M"), "+02:00", "04-03-2025 05:06", Some("2025-03-04T03:06:00Z"));
        check(Some("%s"), "+02:00", "1741064767", Some("2025-03-04T05:06:07Z"));
        check(Some("%d/%b/%Y:%T %z"), "+02:00", "04/Mar/2025:05:06:07 +0000", Some("2025-03-04T05:06:07Z"));
        check(Some("%FT%T%z"), "+02:00", "2025-03-04T05:06:07Z", Some("2025-03-04T05:06:07Z"));
        check(Some("%F %T.%f"), "-05:00", "2025-03-04 05:06:07.987654", Some("2025-03-04T10:06:07.987654Z"));
        check(Some("%F %T,%f"), "utc", "2025-03-04 05:06:07,12", Some("2025-03-04T05:06:07.12Z"));
        check(Some("%F %T,%3f"), "utc", "2025-03-04 05:06:07,120", Some("2025-03-04T05:06:07.12Z"));
        check(Some("%Y"), "utc", "2025-03-04T05:06:07Z", None);
    }

    #[test]
    fn zone_names_are_applied_or_rejected() {
        check(Some("%F %T %Z"), "utc", "2025-07-04 05:06:07 PDT", Some("2025-07-04T12:06:07Z"));
        check(Some("%F %T %Z"), "utc", "2025-07-04 05:06:07 CST", None);
        check(Some("%F %T %Z"), "Asia/Shanghai", "2025-07-04 08:06:07 CST", Some("2025-07-04T00:06:07Z"));
        check(None, "Europe/Berlin", "2025-01-04 05:06:07", Some("2025-01-04T04:06:07Z"));
        check(None, "Europe/Berlin", "2025-07-04 05:06:07", Some("2025-07-04T03:06:07Z"));
    }

    #[test]
    fn first_syslog_line_is_in_the_repeated_hour_only_if_it_is_fresh() {
        let time = syslog::parse("Oct 26 02:30:00 vm app: text").time.unwrap();
        let berlin = TimeReader::new(None, "Europe/Berlin".parse().unwrap());
        let at = |now: &str| berlin.read_syslog(time, micros(now), None).map(|time| time.micros);
        assert_eq!(at("2025-10-26T00:30:01Z"), Some(micros("2025-10-26T00:30:00Z")));
        assert_eq!(at("2025-10-26T01:30:01Z"), Some(micros("2025-10-26T01:30:00Z")));
        assert_eq!(at("2026-10-20T00:00:00Z"), Some(micros("2025-10-26T00:30:00Z")));
    }

    #[test]
    fn previous_line_decides_in_the_repeated_hour() {
        let reader = TimeReader::new(None, "Europe/Berlin".parse().unwrap());
        let after = |previous| reader.read("2025-10-26 02:01:00", NOW, Some(micros(previous))).map(|time| time.micros);
        assert_eq!(after("2025-10-26T00:00:59Z"), Some(micros("2025-10-26T00:01:00Z")));
        assert_eq!(after("2025-10-26T00:59:59Z"), Some(micros("2025-10-26T01:01:00Z")));
    }
}
