//! Parses timestamps, with the user's format or else with the `grammar`, and supplies the parts that a timestamp lacks:
//!
//! ```text
//! 2025-03-04T05:06:07Z    complete
//! 2025-03-04 05:06:07     gets the reader's zone
//! Mar  4 05:06:07         also gets a year, from when the file was last written
//! 03/04/25 05:06:07       gets the `order` of day and month from the log's plan
//! 05:06:07                gets its date from the file's `calendar`
//! ```
//!
//! Times are in µs since 1970 UTC. A *local* time is a date and time of day without a zone, a *clock* is a time of day
//! in µs since midnight, and `east` is a zone's offset in seconds east of UTC.
mod calendar;
mod grammar;
mod order;
mod scanner;
#[cfg(test)]
mod tests;
mod zone;

pub(crate) use calendar::{Calendar, Clock, Days};
pub(crate) use grammar::OFFSET_HOURS_MAX;
pub(super) use order::{Order, Unordered};
pub use zone::Zone;

use chrono::format::{Fixed, Item, Numeric, Parsed, StrftimeItems, parse_and_remainder};
use chrono::{
    DateTime, Datelike, FixedOffset, Local, MappedLocalTime, NaiveDate, NaiveDateTime, TimeDelta, TimeZone, Utc,
};
use chrono_tz::OffsetName;
use grammar::{Date, WrittenZone};
use metlog_formats::syslog::{self, zones};
use metlog_model::time::{DAY, SECOND, TIMESTAMP_END, TIMESTAMP_MIN};

/// How far in the future a date without a year may be before it is assigned to the previous year.
const AHEAD_MICROSECONDS: i64 = DAY;
/// How far a line's time may be behind the previous line's before the clocks are assumed to have been set back.
const DISORDER_MICROSECONDS: i64 = 300 * SECOND;
/// Maximum number of years between leap days.
const YEARS_BACK: i32 = 8;
/// September 2001, when the number of seconds since 1970 reached ten digits.
const TEN_DIGITS_SINCE: i64 = 1_000_000_000 * SECOND;

/// The timestamp of a line.
#[derive(Debug, Clone, Copy)]
pub struct Time {
    /// Microseconds since 1970 UTC.
    pub micros: i64,
    /// Whether the timestamp had no zone, so that the reader's zone was assumed.
    pub is_local: bool,
}

/// A [`Time`], together with the assumptions that were made to read it.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Stamp {
    pub micros: i64,
    pub is_local: bool,
    pub lacks_year: bool,
    pub lacks_date: bool,
    /// The date as written and the µs since midnight, if the order of day, month and year is ambiguous.
    pub unordered: Option<(Unordered, i64)>,
}

impl Stamp {
    pub(crate) fn new(micros: i64) -> Stamp {
        Stamp { micros, ..Stamp::default() }
    }
}

/// The context that is needed to read an incomplete timestamp.
#[derive(Debug, Clone, Copy)]
pub(super) struct Moment {
    pub now: i64,
    /// The previous line's time, which disambiguates the hour that repeats when clocks are set back.
    pub previous: Option<i64>,
    /// A more reliable time, such as a container runtime's, to return instead of a timestamp without a zone.
    pub better: Option<i64>,
    /// Whether the log's dates begin with the month, the day or the year, if that is known.
    pub order: Option<Order>,
    /// Whether the log's format defines its times as UTC, whatever the reader's zone.
    pub is_utc: bool,
}

impl Moment {
    pub(super) fn new(now: i64) -> Moment {
        Moment { now, previous: None, better: None, order: None, is_utc: false }
    }
}

/// The byte range of a timestamp in a text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Span {
    pub start: usize,
    pub end: usize,
    /// False for a time of day without a date.
    pub has_date: bool,
}

/// Reads timestamps of one format, or of the usual ones.
#[derive(Debug, Clone)]
pub struct TimeReader {
    /// The user's format. Without one, the grammar of the usual formats applies.
    pub(super) format: Option<Vec<Item<'static>>>,
    /// The zone of timestamps that are written without one, unless the log has `shown` another.
    pub(super) own_zone: Zone,
    pub(super) shown: Option<Zone>,
    /// When the file was last written, if the lines come from a file.
    pub(crate) written_at: Option<i64>,
}

impl TimeReader {
    /// Creates a reader. `format` is in strftime syntax; an invalid format matches nothing.
    pub fn new(format: Option<&str>, zone: Zone) -> TimeReader {
        let compile = |format: &str| StrftimeItems::new(format).parse_to_owned().unwrap_or_else(|_| vec![Item::Error]);
        TimeReader { format: format.map(compile), own_zone: zone, shown: None, written_at: None }
    }

    /// The zone of timestamps that are written without one.
    pub(super) fn zone(&self) -> Zone {
        self.shown.unwrap_or(self.own_zone)
    }

    /// When the file was last written, or else `now`. Ignores the dates of 1970 or 1980 that some archives and images
    /// give all their files.
    pub(super) fn last_written(&self, now: i64) -> i64 {
        self.written_at.filter(|at| (TEN_DIGITS_SINCE..now).contains(at)).unwrap_or(now)
    }

    /// The latest time that a date without a year can stand for.
    pub(super) fn latest(&self, now: i64) -> i64 {
        self.last_written(now).saturating_add(AHEAD_MICROSECONDS)
    }

    /// Parses a time; `None` if the text is invalid or a listener would refuse it. `now` supplies a
    /// missing year, and the `previous` line's time decides in the hour that repeats when clocks are set back.
    pub fn read(&self, text: &str, now: i64, previous: Option<i64>) -> Option<Time> {
        self.read_or(text, now, previous, None)
    }

    /// Parses a time, but returns the `better` time, if there is one, for a text without a zone. `now` supplies a
    /// missing year, and the `previous` line's time decides in the hour that repeats when clocks are set back.
    pub(crate) fn read_or(&self, text: &str, now: i64, previous: Option<i64>, better: Option<i64>) -> Option<Time> {
        let Stamp { micros, is_local, .. } = self.stamp(text, Moment { previous, better, ..Moment::new(now) })?;
        Some(Time { micros, is_local })
    }

    /// Parses a text that consists only of a timestamp. Returns `None` if the text is invalid, lacks a date, or has a
    /// time that a listener would refuse.
    pub(super) fn stamp(&self, text: &str, moment: Moment) -> Option<Stamp> {
        let text = text.trim();
        let stamp = match &self.format {
            Some(format) => self.in_format(format, text, moment),
            None => as_number(text, moment.now).map(Stamp::new).or_else(|| self.by_grammar(text, moment)),
        };
        stamp.filter(|stamp| storable(stamp.micros).is_some())
    }

    /// Finds the timestamp that begins at offset `start` of the text. Tries the user's format, then the grammar, and
    /// then seconds since 1970.
    pub(super) fn find_at(&self, text: &str, start: usize) -> Option<Span> {
        let rest = &text[start..];
        let span = |length: usize, has_date: bool| Span { start, end: start + length, has_date };
        if let Some(length) = self.length_of_own(rest) {
            // The user's format, or else the usual ones, may show that this text is a time of day without a date.
            let is_clock = self.clock(&rest[..length]).is_some()
                || grammar::scan(rest).is_some_and(|written| written.date.is_none() && written.length >= length);
            return Some(span(length, !is_clock));
        }
        grammar::scan(rest)
            .map(|written| span(written.length, written.date.is_some()))
            .or_else(|| grammar::epoch_length(rest).map(|length| span(length, true)))
    }

    /// Parses a timestamp in any of the usual formats.
    fn by_grammar(&self, text: &str, moment: Moment) -> Option<Stamp> {
        let written = grammar::scan(text).or_else(|| grammar::fourteen_digits(text))?;
        let clock = written.clock?;
        let rest = &text[written.length..];
        // The pattern `""` would call `memcmp` on an address without memory, which is very slow with AVX-512.
        let zone = if rest.is_empty() { written.zone } else { Some(zone_with_rest(written.zone, rest)?) };
        let (year_month_day, unordered) = match written.date? {
            Date::Ordered { year, month, day } => ((year, month, day), None),
            Date::Unordered(date) => {
                // With a known order, use that order or, if the day does not exist, any valid one. Without a known
                // order, accept only a date that every file reads alike.
                let planned = moment.order.and_then(|order| date.read(order).or_else(|| date.readings().next()));
                (planned.or_else(|| date.certain())?, Some((date, clock)))
            }
        };
        let stamp = self.resolve(local_time(year_month_day, clock, self.latest(moment.now))?, zone, moment)?;
        Some(Stamp { lacks_year: year_month_day.0.is_none(), unordered, ..stamp })
    }

    /// Converts a local date and time to UTC, in the written `zone` or else in the reader's zone.
    #[inline]
    fn resolve(&self, local: NaiveDateTime, zone: Option<WrittenZone<'_>>, moment: Moment) -> Option<Stamp> {
        let zone = if zone.is_none() && moment.is_utc { Some(WrittenZone::Offset(0)) } else { zone };
        let micros = match (zone, moment.better) {
            (Some(WrittenZone::Offset(east)), _) => local.and_utc().timestamp_micros() - i64::from(east) * SECOND,
            (Some(WrittenZone::Name(name)), _) => self.in_zone_named(local, name, moment.previous)?,
            (None, Some(better)) => better,
            (None, None) => {
                return Some(Stamp { is_local: true, ..Stamp::new(in_zone(local, self.zone(), moment.previous)?) });
            }
        };
        Some(Stamp::new(micros))
    }

    /// Resolves the time of a syslog line by the rules of [`TimeReader::read`]. The rules for a syslog socket differ:
    /// they assume that the line was just sent.
    pub(crate) fn read_syslog(&self, time: syslog::Time, now: i64, previous: Option<i64>) -> Option<Time> {
        // A time with its own zone has no local form, and needs none of the rules below.
        let Some(local) = time.local(self.latest(now)) else {
            return Some(Time { micros: time.resolve(&Utc, self.last_written(now))?, is_local: false });
        };
        // In the hour that repeats, the previous line's time picks the meaning. The first line of a request has no
        // previous line, so `now` stands in if the line was written just now.
        let is_fresh = |found: &i64| previous.is_some() || (now - *found).abs() <= DISORDER_MICROSECONDS;
        let near = |previous| in_zone(local, self.zone(), previous);
        let found = near(previous.or(Some(now))).filter(is_fresh).or_else(|| near(None));
        let micros = match (found, self.zone()) {
            // The local time does not exist, because the clocks were set forward.
            (None, Zone::Named(zone)) => time.resolve(&zone, self.last_written(now)),
            (None, Zone::System) => time.resolve(&Local, self.last_written(now)),
            (found, _) => found,
        }?;
        Some(Time { micros, is_local: true })
    }

    /// The length of a timestamp in the user's format at the start of the text. `None` if the reader has no format.
    pub(crate) fn length_of_own(&self, text: &str) -> Option<usize> {
        let format = self.format.as_ref()?;
        let (.., rest) = fields(format, text)?;
        Some(text.len() - rest.len()).filter(|length| *length > 0)
    }

    /// Parses a timestamp in the user's format. A missing year becomes the latest one that is possible.
    fn in_format(&self, format: &[Item<'static>], text: &str, moment: Moment) -> Option<Stamp> {
        let (parsed, name, _) = fields(format, text).filter(|(.., rest)| rest.is_empty())?;
        // The format has `%s`, the seconds since 1970, which need neither a zone nor a year.
        if parsed.timestamp().is_some() {
            return Some(Stamp::new(parsed.to_naive_datetime_with_offset(0).ok()?.and_utc().timestamp_micros()));
        }
        let now = moment.now;
        let zone = parsed.offset().map(WrittenZone::Offset).or(name.map(WrittenZone::Name));
        let resolve = |parsed: &Parsed| self.resolve(parsed.to_naive_datetime_with_offset(0).ok()?, zone, moment);
        if parsed.year().or(parsed.year_mod_100()).or(parsed.isoyear()).is_some() {
            return resolve(&parsed);
        }
        let latest_year = DateTime::from_timestamp_micros(self.latest(now))?.year();
        (0..=YEARS_BACK).find_map(|back| {
            let mut parsed = parsed.clone();
            parsed.set_year(i64::from(latest_year - back)).ok()?;
            resolve(&parsed)
                .filter(|stamp| stamp.micros <= self.latest(now))
                .map(|stamp| Stamp { lacks_year: true, ..stamp })
        })
    }

    /// Converts a local time in a zone such as `CET` or `Europe/Berlin`. The reader's zone is asked first, because an
    /// abbreviation such as `CST` has several meanings.
    fn in_zone_named(&self, local: NaiveDateTime, name: &str, previous: Option<i64>) -> Option<i64> {
        if let Zone::Named(zone) = self.zone() {
            let times = zone.from_local_datetime(&local);
            let mut times = [times.earliest(), times.latest()].into_iter().flatten();
            if let Some(time) = times.find(|time| time.offset().abbreviation() == Some(name)) {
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

/// Combines a date with a time of day in µs. A missing year becomes the last year that keeps the result at or before
/// `latest`.
#[inline]
pub(crate) fn local_time((year, month, day): order::Reading, clock: i64, latest: i64) -> Option<NaiveDateTime> {
    let in_year = |year: i32| {
        let midnight = NaiveDateTime::from(NaiveDate::from_ymd_opt(year, month, day)?);
        midnight.checked_add_signed(TimeDelta::microseconds(clock))
    };
    if let Some(year) = year {
        return in_year(year.cast_signed());
    }
    let latest = DateTime::from_timestamp_micros(latest)?.naive_utc();
    (0..=YEARS_BACK).filter_map(|back| in_year(latest.year() - back)).find(|time| *time <= latest)
}

/// Finds the zone of a time field, such as `10:00:00 +0100 CET`, that has more text after its timestamp. No message
/// follows in a field, so all of `rest` must describe the zone: either one name, or remarks after an offset.
fn zone_with_rest<'t>(zone: Option<WrittenZone<'t>>, rest: &'t str) -> Option<WrittenZone<'t>> {
    let mut words = rest.split_whitespace();
    let zone = zone.or_else(|| words.next().map(WrittenZone::Name))?;
    // Go, JavaScript and Java follow an offset with a name, and Go with its monotonic clock.
    let is_remark = |word: &str| {
        word.bytes().all(|byte| byte.is_ascii_uppercase()) || word.starts_with("m=") || offset(word).is_some()
    };
    let has_offset = match zone {
        WrittenZone::Offset(_) => true,
        WrittenZone::Name(name) => offset(name).is_some(),
    };
    let is_enclosed = rest.trim_start().starts_with(['(', '[']) && rest.ends_with([')', ']']);
    words.all(|word| has_offset && (is_enclosed || is_remark(word))).then_some(zone)
}

/// Reads a number of seconds, or of a smaller unit, since 1970. Returns `None` if the digits are more likely a calendar
/// date: as a number, `202503040506` is in 1976.
fn as_number(text: &str, now: i64) -> Option<i64> {
    // .NET and PowerShell write a time in JSON as `/Date(…)/`. An offset after the number does not change the instant.
    let text = text.strip_prefix("/Date(").and_then(|rest| rest.split([')', '+', '-']).next()).unwrap_or(text);
    let likely = TEN_DIGITS_SINCE..=now.saturating_add(AHEAD_MICROSECONDS);
    since_1970(text).filter(|time| likely.contains(time) || !is_like_calendar(text))
}

/// True for digits that could be a year, a month, a day, an hour and perhaps more, without separators.
fn is_like_calendar(text: &str) -> bool {
    let digits = &text.as_bytes()[..text.bytes().take_while(u8::is_ascii_digit).count()];
    let (pairs, odd) = digits.as_chunks::<2>();
    let numbers = Vec::from_iter(pairs.iter().map(|[tens, ones]| (tens - b'0') * 10 + (ones - b'0')));
    // Pairs of digits: the century, which may be missing, and then the year, month, day, hour and minute.
    let has_century =
        matches!(numbers[..], [19 | 20, _, 1..=12, 1..=31, 0..=23] | [19 | 20, _, 1..=12, 1..=31, 0..=23, 0..=59, ..]);
    odd.is_empty() && (has_century || matches!(numbers[..], [_, 1..=12, 1..=31, 0..=23, 0..=59, ..]))
}

/// Returns the time if it is in the range that a listener accepts.
pub(super) fn storable(time: i64) -> Option<i64> {
    (TIMESTAMP_MIN..TIMESTAMP_END).contains(&time).then_some(time)
}

/// Parses the start of a text in the user's format. Returns the parts of the timestamp, the name of its zone, and the
/// text after it. Fractions and zones are read here: chrono takes `%f` for a number of nanoseconds, and skips `%Z`.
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

/// Whether the text is like the `:123` of `05:06:07:123`. Two digits there could be the frames of a video instead.
fn has_milliseconds_after_colon(text: &str) -> bool {
    text.strip_prefix(':').is_some_and(|rest| rest.bytes().take_while(u8::is_ascii_digit).count() >= 3)
}

/// Reads the leading digits as a fraction of a second, and returns the text after them.
fn fraction<'t>(text: &'t str, parsed: &mut Parsed) -> Option<&'t str> {
    let (digits, rest) = text.split_at(text.bytes().take_while(u8::is_ascii_digit).count());
    if digits.is_empty() {
        return None;
    }
    let nine = digits.bytes().chain(std::iter::repeat(b'0')).take(9);
    let nanoseconds = nine.fold(0, |all, digit| all * 10 + i64::from(digit - b'0'));
    parsed.set_nanosecond(nanoseconds).ok()?;
    Some(rest)
}

/// Reads the leading name or offset into `zone`, and returns the text after it.
fn zone_name<'t>(text: &'t str, zone: &mut Option<&'t str>) -> Option<&'t str> {
    let length = text.bytes().take_while(|byte| byte.is_ascii_alphanumeric() || b"+-:/_".contains(byte)).count();
    *zone = Some(text[..length].trim_end_matches(':')).filter(|name| !name.is_empty());
    zone.map(|name| &text[name.len()..])
}

/// Reads `+02`, `+0200` or `+02:00`, also after `UTC` or `GMT`.
fn offset(text: &str) -> Option<FixedOffset> {
    FixedOffset::east_opt(grammar::whole_offset(text)?)
}

/// Converts a local time to µs since 1970. In the hour that repeats when clocks are set back, the later meaning is
/// chosen if the `previous` line is already past the earlier one.
fn in_zone(local: NaiveDateTime, zone: Zone, previous: Option<i64>) -> Option<i64> {
    let times = match zone {
        Zone::Fixed(zone) => zone.from_local_datetime(&local).map(|time| time.timestamp_micros()),
        Zone::Named(zone) => zone.from_local_datetime(&local).map(|time| time.timestamp_micros()),
        Zone::System => Local.from_local_datetime(&local).map(|time| time.timestamp_micros()),
    };
    let is_past = |time: i64| previous.is_some_and(|previous| previous > time + DISORDER_MICROSECONDS);
    match times {
        // `Local` lists the two meanings by their offsets, and not by time.
        MappedLocalTime::Ambiguous(one, other) if is_past(one.min(other)) => Some(one.max(other)),
        MappedLocalTime::Ambiguous(one, other) => Some(one.min(other)),
        times => times.single(),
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
    // The arms are for seconds, milliseconds, microseconds and nanoseconds.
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
