//! The grammar of timestamps, used at the start of a line, within a line, and for the value of a key:
//!
//! ```text
//! time = [zone] [weekday] date [zone] clock [am | pm] [zone] [year] [zone]  |  clock [zone] [date]
//! ```
//!
//! The grammar only finds the parts and the length of a timestamp. `TimeReader` checks whether the date exists. Each
//! method of `Scanner` in this file scans one element, and returns `None` if the text does not continue with that
//! element. `attempt` undoes a failed scan, `number(1..=2)` scans one or two digits, and a call whose result is
//! ignored, such as `self.byte(b',');`, skips something optional.
use super::order::{Unordered, with_century};
use super::scanner::Scanner;
use metlog_formats::syslog::zones;
use metlog_model::time::SECOND;
use std::ops::RangeInclusive;

#[rustfmt::skip]
const MONTHS: [&str; 12] = [
    "january", "february", "march", "april", "may", "june",
    "july", "august", "september", "october", "november", "december",
];
const WEEKDAYS: [&str; 7] = ["monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"];
/// The first parts of zone names such as `Europe/Berlin`.
const AREAS: [&str; 9] = ["Africa", "America", "Asia", "Atlantic", "Australia", "Etc", "Europe", "Indian", "Pacific"];
/// Zone abbreviations that are more often ordinary names, unless they directly follow a clock.
const ZONES_LIKE_WORDS: [&str; 5] = ["WEST", "WET", "CAT", "EAT", "AST"];
/// No time zone is further from UTC.
pub(crate) const OFFSET_HOURS_MAX: u8 = 14;
/// The offset of every time zone is a multiple of a quarter of an hour.
const ZONE_STEP_SECONDS: i32 = 900;

/// The parts of a timestamp as they are written, before any missing part is supplied.
#[derive(Debug, Clone, Copy)]
pub(super) struct Written<'t> {
    pub date: Option<Date>,
    /// µs since midnight; `None` for an invalid clock such as `25:00:00`.
    pub clock: Option<i64>,
    pub zone: Option<WrittenZone<'t>>,
    /// The length of the timestamp in bytes.
    pub length: usize,
}

/// A date is `Unordered` if its text does not show which number is the day, as in `03/04/25`.
#[derive(Debug, Clone, Copy)]
pub(super) enum Date {
    Ordered { year: Option<u32>, month: u32, day: u32 },
    Unordered(Unordered),
}

#[derive(Debug, Clone, Copy)]
pub(super) enum WrittenZone<'t> {
    /// Seconds east of UTC.
    Offset(i32),
    Name(&'t str),
}

/// The form of a date. The less ambiguous the form, the more loosely the clock after it may be written.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Style {
    /// With separators and a year.
    Full,
    /// Eight digits.
    Compact,
    /// Six digits.
    CompactWithoutCentury,
    /// `Mar  4`, which may have its year after the clock.
    MonthFirst,
    /// `03-04`, `0304` or `04 Mar`.
    WithoutYear,
}

/// Scans the timestamp at the start of a text.
pub(super) fn scan(text: &str) -> Option<Written<'_>> {
    let mut scanner = Scanner { text, at: 0 };
    scanner
        .attempt(Scanner::date_and_clock)
        .or_else(|| scanner.attempt(Scanner::clock_and_date))
        .or_else(|| scanner.clock_alone())
}

/// The length of a leading number of seconds since 1970. The number must have a fraction to count as a time.
pub(crate) fn epoch_length(text: &str) -> Option<usize> {
    let mut scanner = Scanner { text, at: 0 };
    scanner.byte(b'1')?;
    let more_digits = scanner.take(u8::is_ascii_digit).len();
    scanner.byte(b'.')?;
    match (more_digits, scanner.take(u8::is_ascii_digit).len()) {
        // As in `1741064767.123`, or as in `1.741064767e+09`.
        (9, 3..=9) => (),
        (0, 6..) => scanner.literal("e+09")?,
        _ => return None,
    }
    scanner.word_end()?;
    Some(scanner.at)
}

/// Scans `20250304050607`. At the start of a line that could be any number, so [`scan`] does not accept it.
pub(crate) fn fourteen_digits(text: &str) -> Option<Written<'_>> {
    let (date, clock) = text.split_at_checked(8)?;
    let (date, _) = Scanner { text: date, at: 0 }.number_first().filter(|(_, style)| *style == Style::Compact)?;
    let mut scanner = Scanner { text: clock, at: 0 };
    let clock = scanner.clock(Style::Compact, false)?;
    Some(Written { date: Some(date), clock, zone: None, length: 8 + scanner.at })
}

/// The seconds east of UTC, if the text is an offset and nothing else.
pub(crate) fn whole_offset(text: &str) -> Option<i32> {
    let mut scanner = Scanner { text, at: 0 };
    scanner.skip_any(&["UTC", "GMT"]);
    let WrittenZone::Offset(east) = scanner.offset(1..=4)? else { return None };
    (scanner.at == text.len()).then_some(east)
}

fn ordered(year: Option<u32>, month: u32, day: u32) -> Date {
    Date::Ordered { year, month, day }
}

/// Splits a `number` of this many `digits` into a date: MMDD, YYMMDD or YYYYMMDD.
#[inline]
fn compact_date(number: u32, digits: usize) -> Option<(Date, Style)> {
    let (year, style) = match digits {
        4 => (None, Style::WithoutYear),
        6 => (Some(with_century(number / 10_000)), Style::CompactWithoutCentury),
        8 if (1970..2200).contains(&(number / 10_000)) => (Some(number / 10_000), Style::Compact),
        _ => return None,
    };
    let month = number / 100 % 100;
    let day = number % 100;
    ((1..=12).contains(&month) && (1..=31).contains(&day)).then_some((ordered(year, month, day), style))
}

impl<'t> Scanner<'t> {
    /// Scans the first form of the grammar, such as `Tue Mar  4 05:06:07 CET 2025`.
    fn date_and_clock(&mut self) -> Option<Written<'t>> {
        let starts_with_digit = self.peek()?.is_ascii_digit();
        let mut zone = if starts_with_digit { None } else { self.attempt(Scanner::leading_zone) };
        let has_weekday = !starts_with_digit && self.attempt(Scanner::weekday).is_some();
        let (mut date, style) = self.date()?;
        let is_spaced = self.separator(style)?;
        if !self.peek()?.is_ascii_digit() {
            zone = Some(self.leading_zone()?);
        }
        let start = self.at;
        let clock = self.clock(style, is_spaced)?;
        if style == Style::MonthFirst
            && let Date::Ordered { year, .. } = &mut date
            && let Some((before_year, found)) = self.attempt(|scanner| scanner.year_last(has_weekday))
        {
            *year = Some(found);
            zone = before_year.or(zone);
        }
        // Db2 writes a dot after the two digits of the hour, and may append an offset in minutes.
        if self.text.as_bytes()[start + 2] == b'.' {
            zone = self.attempt(Scanner::offset_in_minutes).or(zone);
        }
        let zone = self.attempt(Scanner::zone).or_else(|| self.attempt(Scanner::zone_in_brackets)).or(zone);
        Some(Written { date: Some(date), clock, zone, length: self.at })
    }

    /// Scans the second form of the grammar, such as `05:06:07 2025-03-04`.
    fn clock_and_date(&mut self) -> Option<Written<'t>> {
        let clock = self.clock(Style::WithoutYear, true)?;
        let zone = self.attempt(Scanner::zone);
        self.spaces()?;
        self.attempt(Scanner::weekday);
        let (date, _) = self.date().filter(|(_, style)| *style == Style::Full)?;
        let zone = zone.or_else(|| self.attempt(Scanner::zone));
        // A date that is followed by another clock, as in ` 05:`, belongs to the message.
        let has_clock = self.has_digits_after_next(2) && self.text.as_bytes().get(self.at + 3) == Some(&b':');
        let is_whole = self.peek().is_none_or(|next| b" ]:|,\t\n".contains(&next));
        (is_whole && !has_clock).then_some(Written { date: Some(date), clock, zone, length: self.at })
    }

    fn date(&mut self) -> Option<(Date, Style)> {
        if self.peek()?.is_ascii_digit() { self.number_first() } else { self.month_first() }
    }

    /// Scans `05:06:07`, or `5:06:07 PM`.
    fn clock_alone(&mut self) -> Option<Written<'t>> {
        let start = self.at;
        self.number(1..=2)?;
        let is_padded = self.at - start == 2;
        for _ in 0..2 {
            self.byte(b':')?;
            self.number(2..=2)?;
        }
        self.attempt(Scanner::fraction);
        if self.attempt(Scanner::half_of_day).is_none() && !is_padded {
            return None;
        }
        let clock = Scanner { text: self.text, at: start }.clock(Style::WithoutYear, true).flatten();
        let zone = self.attempt(Scanner::zone);
        Some(Written { date: None, clock, zone, length: self.at })
    }

    fn weekday(&mut self) -> Option<()> {
        self.name(&WEEKDAYS)?;
        self.byte(b',');
        self.spaces()
    }

    /// Scans a date that begins with a number: `2025-03-04`, `04/Mar/2025`, `04.03.25`, `03-04` or `20250304`.
    fn number_first(&mut self) -> Option<(Date, Style)> {
        let start = self.at;
        let first = self.number(1..=8)?;
        match self.at - start {
            1 | 2 => self.after_short_number(first, self.at - start),
            4 if self.literal("年").is_some() => {
                let month = self.number(1..=2)?;
                self.literal("月")?;
                let day = self.number(1..=2)?;
                self.literal("日")?;
                Some((ordered(Some(first), month, day), Style::Full))
            }
            // Four digits before a space may be a month and a day, like glog's `0304`. No month reaches 14.
            4 if first >= 1400 || self.peek() != Some(b' ') => {
                let separator = self.one_of(b"-/. _:")?;
                let is_number = separator != b' ' && self.peek()?.is_ascii_digit();
                let month = if is_number { self.number(1..=2) } else { self.name(&MONTHS) }?;
                self.repeated(separator)?;
                // A line may begin with any number followed by syslog's time, so the number must be a plausible year.
                let is_year = !matches!(separator, b' ' | b':') || (1990..2040).contains(&first);
                is_year.then_some((ordered(Some(first), month, self.number(1..=2)?), Style::Full))
            }
            digits => compact_date(first, digits),
        }
    }

    /// Scans the rest of a date whose `first` number has one or two `digits`, such as `04/Mar/2025` or `04.03.25`.
    fn after_short_number(&mut self, first: u32, digits: usize) -> Option<(Date, Style)> {
        // SAS writes `04Mar2025`.
        let Some(separator) = self.one_of(b"-/. ") else {
            let month = self.name(&MONTHS)?;
            return Some((ordered(Some(self.number(4..=4)?), month, first), Style::Full));
        };
        if !self.peek()?.is_ascii_digit() {
            let month = self.name(&MONTHS)?;
            let year = self.attempt(|scanner| scanner.year_after(separator));
            return Some((ordered(year, month, first), if year.is_some() { Style::Full } else { Style::WithoutYear }));
        }
        let start = self.at;
        let second = self.number(1..=2)?;
        if separator == b' ' {
            return None;
        }
        let is_padded = digits == 2 && self.at - start == 2;
        let third = self.attempt(|scanner| {
            scanner.byte(separator)?;
            scanner.attempt(|scanner| scanner.number(4..=4)).or_else(|| scanner.number(2..=2))
        });
        let date = Unordered { first, second, third, separator };
        match third {
            Some(_) => Some((Date::Unordered(date), Style::Full)),
            None => {
                (is_padded && date.readings().next().is_some()).then_some((Date::Unordered(date), Style::WithoutYear))
            }
        }
    }

    /// Scans a date that begins with a month's name: `Mar  4`, `March 4th, 2025` or `Mar/04/2025`.
    fn month_first(&mut self) -> Option<(Date, Style)> {
        let month = self.name(&MONTHS)?;
        self.byte(b'.');
        let separator = self.one_of(b" -/")?;
        self.spaces();
        let day = self.number(1..=2)?;
        self.skip_any(&["st", "nd", "rd", "th"]);
        let year = self.attempt(|scanner| scanner.year_after(separator));
        Some((ordered(year, month, day), if year.is_some() { Style::Full } else { Style::MonthFirst }))
    }

    /// Scans the separator and the year after a day or month. A year of two digits must be followed by a space.
    fn year_after(&mut self, separator: u8) -> Option<u32> {
        self.byte(b',');
        self.repeated(separator)?;
        if let Some(year) = self.attempt(|scanner| scanner.number(4..=4)) {
            return Some(year);
        }
        let year = self.number(2..=2)?;
        (separator != b' ' && self.peek() == Some(b' ')).then_some(with_century(year))
    }

    /// Skips the separator between a date and its clock. Returns whether the separator is a space or a `T`.
    fn separator(&mut self, style: Style) -> Option<bool> {
        let has_century = matches!(style, Style::Full | Style::Compact);
        match self.one_of(if has_century { b" Tt:-_,;|\t" } else { b" -|" })? {
            b' ' if has_century && !self.peek()?.is_ascii_digit() => {
                self.skip_any(&["- ", "@ ", "| ", "at ", "-- "]);
            }
            b' ' | b'T' | b't' => (),
            b',' if self.peek() == Some(b' ') => (),
            // Erlang writes two colons.
            b':' if self.peek() == Some(b':') => self.at += 1,
            _ => return Some(false),
        }
        self.spaces();
        Some(true)
    }

    /// Scans a time of day, as µs since midnight. Returns `Some(None)` for a well-formed but invalid clock. `style` is
    /// that of the date, and `is_spaced` says that a space or a `T` separates the date from the clock.
    fn clock(&mut self, style: Style, is_spaced: bool) -> Option<Option<i64>> {
        let start = self.at;
        let first = self.number(1..=6)?;
        let (hour, minute, second) = match self.at - start {
            6 if matches!(style, Style::Compact | Style::CompactWithoutCentury) => self.compact_clock(first)?,
            digits @ (1 | 2) => {
                let (minute, second) = self.minute_and_second(style, digits, is_spaced)?;
                (first, minute, second)
            }
            _ => return None,
        };
        let micros = if second.is_some() { self.attempt(Scanner::fraction).unwrap_or(0) } else { 0 };
        let second = second.unwrap_or(0);
        let hour = match self.attempt(Scanner::half_of_day) {
            Some(hours_before) => (1..=12).contains(&hour).then_some(hour % 12 + hours_before),
            None => Some(hour),
        };
        let hour = hour.filter(|hour| *hour < 24 && minute < 60 && second <= 60);
        Some(hour.map(|hour| i64::from(hour * 3_600 + minute * 60 + second) * SECOND + micros))
    }

    /// Splits the six `digits` of a clock such as `050607`, which have been scanned, into hour, minute and second.
    fn compact_clock(&self, digits: u32) -> Option<(u32, u32, Option<u32>)> {
        let is_at_end = self.word_end().is_some() || self.peek() == Some(b'Z');
        let parts = (digits / 10_000, digits / 100 % 100, Some(digits % 100));
        (is_at_end && matches!(parts, (0..24, 0..60, Some(0..60)))).then_some(parts)
    }

    /// Scans the `:06:07` after an hour of `hour_digits`. The second is `None` if a spreadsheet has left it out.
    #[inline]
    fn minute_and_second(&mut self, style: Style, hour_digits: usize, is_spaced: bool) -> Option<(u32, Option<u32>)> {
        let separator = self.one_of(if style == Style::Full && hour_digits == 2 { b":.-" } else { b":" })?;
        let has_century = matches!(style, Style::Full | Style::Compact);
        let digits_min = if has_century && separator == b':' { 1 } else { 2 };
        let minute_at = self.at;
        let minute = self.number(digits_min..=2)?;
        // Only a full date, followed by a space or a `T`, makes a clock without seconds credible.
        let may_end = style == Style::Full && is_spaced && separator == b':' && self.at - minute_at == 2;
        let second = if self.peek() == Some(separator) && self.has_digits_after_next(1) {
            self.at += 1;
            Some(self.number(digits_min..=2)?)
        } else if may_end {
            None
        } else {
            return None;
        };
        // In `2025-03-04 10.20.30.40`, the date is followed by an IP address and not by a clock.
        let is_address = separator == b'.' && is_spaced && self.peek() == Some(b'.') && !self.has_digits_after_next(3);
        (!is_address).then_some((minute, second))
    }

    /// Scans a fraction of a second, as µs. After a colon, it must have 3, 6 or 9 digits, or end in `Z`: other digits
    /// could be the frames of a video, or the start of an address.
    fn fraction(&mut self) -> Option<i64> {
        let separator = self.one_of(b".,:")?;
        let digits = self.take(u8::is_ascii_digit);
        let is_fraction = match separator {
            b':' => (matches!(digits.len(), 3 | 6 | 9) && self.word_end().is_some()) || self.peek() == Some(b'Z'),
            _ => true,
        };
        let six = digits.bytes().chain(std::iter::repeat(b'0')).take(6);
        (is_fraction && !digits.is_empty()).then(|| six.fold(0, |micros, digit| micros * 10 + i64::from(digit - b'0')))
    }

    /// Scans `am` or `pm`, and returns the hours to add: 0 or 12.
    fn half_of_day(&mut self) -> Option<u32> {
        // Java writes a narrow no-break space here.
        self.skip_any(&[" ", "\u{202f}"]);
        let half = self.one_of(b"aApP")?;
        let has_dots = self.byte(b'.').is_some();
        self.one_of(b"mM")?;
        if has_dots {
            self.byte(b'.');
        }
        self.word_end()?;
        Some(if half.eq_ignore_ascii_case(&b'p') { 12 } else { 0 })
    }

    /// Scans the zone and year at the end of `Tue Mar  4 05:06:07 CET 2025`. Without a weekday, the number may begin
    /// the message instead, so round numbers such as 2000 and 2048 are then not taken for years.
    fn year_last(&mut self, has_weekday: bool) -> Option<(Option<WrittenZone<'t>>, u32)> {
        let mut zone = self.attempt(Scanner::zone);
        if zone.is_none() && has_weekday {
            zone = self.attempt(Scanner::unusual_zone);
        }
        self.byte(b' ')?;
        let year = self.number(4..=4)?;
        let is_likely = |next: u8| {
            matches!(year, 1990..=1999 | 2001..=2039) && (next.is_ascii_whitespace() || b"]:,|".contains(&next))
        };
        (has_weekday || self.peek().is_none_or(is_likely)).then_some((zone, year))
    }

    /// Scans a zone that is only credible between a clock and its year: an offset in hours, or any short abbreviation.
    fn unusual_zone(&mut self) -> Option<WrittenZone<'t>> {
        self.byte(b' ')?;
        if let Some(offset) = self.attempt(|scanner| scanner.offset(2..=2)) {
            return Some(offset);
        }
        let name = self.take(u8::is_ascii_uppercase);
        (3..=5).contains(&name.len()).then_some(WrittenZone::Name(name))
    }

    /// Scans a zone after a clock. ` +07` is not accepted here, because it could begin the message.
    fn zone(&mut self) -> Option<WrittenZone<'t>> {
        if self.byte(b'Z').is_some() {
            return Some(WrittenZone::Offset(0));
        }
        let is_apart = self.byte(b' ').is_some();
        if matches!(self.peek()?, b'+' | b'-') {
            return self.offset(if is_apart { 4..=4 } else { 2..=4 });
        }
        let start = self.at;
        if !self.peek()?.is_ascii_uppercase() {
            return None;
        }
        let name = self.take(u8::is_ascii_alphabetic);
        if matches!(name, "UTC" | "GMT")
            && let Some(offset) = self.attempt(|scanner| scanner.offset(1..=4))
        {
            return Some(offset);
        }
        if self.peek() == Some(b'/') && AREAS.contains(&name) {
            self.take(|byte| byte.is_ascii_alphanumeric() || b"/_+-".contains(byte));
            return Some(WrittenZone::Name(&self.text[start..self.at]));
        }
        self.word_end()?;
        is_abbreviation(name).then_some(WrittenZone::Name(name))
    }

    /// Scans a zone and the punctuation after it, before a date or a clock.
    fn leading_zone(&mut self) -> Option<WrittenZone<'t>> {
        let zone = self.evident_zone()?;
        (!self.take(|byte| b" \t[]),:|".contains(byte)).is_empty()).then_some(zone)
    }

    /// Scans a zone such as `(CET)` or `[Europe/Berlin]`.
    fn zone_in_brackets(&mut self) -> Option<WrittenZone<'t>> {
        self.byte(b' ');
        self.one_of(b"([")?;
        let zone = self.evident_zone()?;
        self.one_of(b")]")?;
        Some(zone)
    }

    /// Scans a zone in an unusual position, where only an unmistakable zone is accepted.
    fn evident_zone(&mut self) -> Option<WrittenZone<'t>> {
        let zone = match self.peek()? {
            b'+' | b'-' => self.offset(4..=4)?,
            b'Z' => return None,
            _ => self.zone()?,
        };
        let is_likely = match zone {
            WrittenZone::Offset(east) => {
                east % ZONE_STEP_SECONDS == 0 && east.abs() <= i32::from(OFFSET_HOURS_MAX) * 3_600
            }
            WrittenZone::Name(name) => !ZONES_LIKE_WORDS.contains(&name) && !name.starts_with(['+', '-']),
        };
        is_likely.then_some(zone)
    }

    /// Scans `+2`, `+02`, `+0200` or `+02:00`. `digits` is the allowed total number of digits.
    fn offset(&mut self, digits: RangeInclusive<usize>) -> Option<WrittenZone<'t>> {
        let sign_at = self.at;
        let sign = if self.one_of(b"+-")? == b'-' { -1 } else { 1 };
        // `number` becomes the offset as HHMM, and `count` is how many digits were written.
        let mut number = self.number(1..=4)?;
        let mut count = self.at - sign_at - 1;
        if count <= 2 {
            let minutes = self.attempt(|scanner| scanner.byte(b':').and_then(|()| scanner.number(2..=2)));
            number = number * 100 + minutes.unwrap_or(0);
            count += if minutes.is_some() { 2 } else { 0 };
        }
        // Three digits, as in `+530`, are accepted only where the hour may have a single digit.
        let has_valid_length = digits.contains(&count) && (count != 3 || digits.contains(&1));
        if !has_valid_length || self.word_end().is_none() {
            return None;
        }
        Some(match (number / 100, number % 100) {
            (hours @ 0..24, minutes @ 0..60) => {
                WrittenZone::Offset(sign * (hours * 3_600 + minutes * 60).cast_signed())
            }
            // Return an impossible offset as an unknown zone name, so that `TimeReader` reports the time as invalid.
            _ => WrittenZone::Name(&self.text[sign_at..self.at]),
        })
    }

    /// Scans an offset in minutes, such as the `+060` that Db2 appends to `05.06.07.123456`.
    fn offset_in_minutes(&mut self) -> Option<WrittenZone<'t>> {
        let sign = if self.one_of(b"+-")? == b'-' { -1 } else { 1 };
        Some(WrittenZone::Offset(sign * 60 * self.number(3..=3)?.cast_signed()))
    }
}

fn is_abbreviation(name: &str) -> bool {
    // Most words after a clock are levels, so rule out the commonest before searching.
    matches!(name.len(), 3 | 4) && !matches!(name, "INFO" | "WARN") && zones::abbreviations().any(|known| known == name)
}
