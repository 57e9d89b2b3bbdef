//! Reads durations and sizes, such as `1m30s` and `1.5 MiB`, and the unit that a name ends with, as in `took_ms`.

/// What a unit measures.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Dimension {
    Time,
    Size,
}

/// A unit of time or of size.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Unit {
    pub(crate) dimension: Dimension,
    /// The unit in nanoseconds, or in bytes.
    size: f64,
    /// The spellings, whose case does not matter. The first is the one that charts use.
    names: &'static [&'static str],
}

const fn time(nanos: f64, names: &'static [&'static str]) -> Unit {
    Unit { dimension: Dimension::Time, size: nanos, names }
}

const fn size(bytes: u64, names: &'static [&'static str]) -> Unit {
    Unit { dimension: Dimension::Size, size: bytes as f64, names }
}

const MILLISECOND: Unit = time(1e6, &["ms", "msec", "msecs", "millis", "millisecond", "milliseconds"]);
const SECOND: Unit = time(1e9, &["s", "sec", "secs", "second", "seconds"]);
const MINUTE: Unit = time(6e10, &["min", "m", "mins", "minute", "minutes"]);
const HOUR: Unit = time(3.6e12, &["h", "hr", "hrs", "hour", "hours"]);
const DAY: Unit = time(8.64e13, &["d", "day", "days"]);
const BYTE: Unit = size(1, &["bytes", "b", "byte"]);

/// A size with one letter is binary, as `du` and the JVM write it.
const UNITS: [Unit; 16] = [
    time(1.0, &["ns", "nsec", "nanos", "nanosecond", "nanoseconds"]),
    // Some programs write the micro sign, and others the Greek letter.
    time(1e3, &["us", "\u{b5}s", "\u{3bc}s", "usec", "micros", "microsecond", "microseconds"]),
    MILLISECOND,
    SECOND,
    MINUTE,
    HOUR,
    DAY,
    BYTE,
    size(1_000, &["kB", "kilobyte", "kilobytes"]),
    size(1_000_000, &["MB", "megabyte", "megabytes"]),
    size(1_000_000_000, &["GB", "gigabyte", "gigabytes"]),
    size(1_000_000_000_000, &["TB", "terabyte", "terabytes"]),
    size(1 << 10, &["KiB", "Ki", "K"]),
    size(1 << 20, &["MiB", "Mi", "M"]),
    size(1 << 30, &["GiB", "Gi", "G"]),
    size(1 << 40, &["TiB", "Ti", "T"]),
];

impl Unit {
    fn find(dimension: Dimension, name: &str) -> Option<Unit> {
        let is_meant = |unit: &&Unit| unit.names.iter().any(|known| known.eq_ignore_ascii_case(name));
        UNITS.iter().filter(|unit| unit.dimension == dimension).find(is_meant).copied()
    }

    pub(crate) fn usual(dimension: Dimension) -> Unit {
        if dimension == Dimension::Time { MILLISECOND } else { BYTE }
    }

    /// Returns the unit of a field that is made from text: the one that its name ends with, or else ms or bytes.
    pub(crate) fn of_extracted(dimension: Dimension, name: &str) -> Unit {
        name.rsplit(['_', '.']).next().and_then(|last| Unit::find(dimension, last)).unwrap_or(Unit::usual(dimension))
    }

    pub(crate) fn symbol(self) -> &'static str {
        self.names[0]
    }

    /// Reads a text such as `1.5s` as a number of this unit.
    pub(crate) fn read(self, text: &str) -> Option<f64> {
        Some(amount(self.dimension, text)? / self.size)
    }

    fn pattern(self) -> String {
        self.names.join("|")
    }
}

impl Dimension {
    /// Returns the dimension of a text that is clearly a duration or a size. `5M` and `2k` may as well be counts.
    pub(crate) fn from_text(text: &str) -> Option<Dimension> {
        let unit = text.rsplit(|c: char| !c.is_alphabetic()).next()?;
        let is_clear = unit.len() > 1 || ["s", "m", "h", "d", "B"].contains(&unit);
        [Dimension::Time, Dimension::Size].into_iter().find(|dimension| is_clear && amount(*dimension, text).is_some())
    }

    /// Returns a regular expression, without groups, for the texts that [`Unit::read`] takes. `number` is that of a
    /// number, with whatever else may precede its unit.
    pub(crate) fn pattern(self, number: &str) -> String {
        let all = Vec::from_iter(UNITS.iter().filter(|unit| unit.dimension == self).map(|unit| unit.pattern()));
        let larger = if self == Dimension::Time { &[DAY, HOUR, MINUTE, SECOND][..] } else { &[] };
        let leading = String::from_iter(larger.iter().map(|unit| format!("(?:[0-9]+ ?(?:{}) ?)?", unit.pattern())));
        format!(r"(?i:-?{leading}{number} ?(?:{}))(?-u:\b)", all.join("|"))
    }
}

/// Parses a text such as `500ms`, `1m 30s` or `1,024 kB` into nanoseconds or bytes.
fn amount(dimension: Dimension, text: &str) -> Option<f64> {
    let is_of_number = |c: char| c.is_ascii_digit() || c == '.' || c == ',';
    let (sign, mut rest) = text.strip_prefix('-').map_or((1.0, text), |rest| (-1.0, rest));
    let mut sum = 0.0;
    loop {
        let (count, after) = rest.split_at(rest.find(|c| !is_of_number(c))?);
        let (unit, after) = after.split_at(after.find(is_of_number).unwrap_or(after.len()));
        sum += grouped(count)? * Unit::find(dimension, unit.trim())?.size;
        rest = after;
        if rest.is_empty() {
            // Rounding removes the noise of floating point. Adding zero turns -0 into 0.
            return Some(sign * sum.round() + 0.0);
        }
    }
}

/// Parses a number that may have commas between its thousands. `1,5` is none.
fn grouped(text: &str) -> Option<f64> {
    if !text.contains(',') {
        return text.parse().ok();
    }
    let has_thousands = text.split('.').next()?.split(',').skip(1).all(|group| group.len() == 3);
    text.replace(',', "").parse().ok().filter(|_| has_thousands)
}

/// Parses a duration such as `500ms`, `1.5s` or `1m30s` into nanoseconds.
pub(crate) fn nanos(text: &str) -> Option<f64> {
    amount(Dimension::Time, text)
}

/// Splits a name such as `duration_ms`, `took.ms`, `tookMs` or `ms` into the stem and the unit.
pub(crate) fn split(name: &str) -> Option<(&str, Unit)> {
    let (stem, last) = name.rsplit_once(['_', '.']).unwrap_or(("", name));
    let hump = last.rfind(|c: char| c.is_ascii_uppercase()).filter(|at| *at > 0 && last.len() - at > 1);
    let (stem, last) = hump.map_or((stem, last), |at| name.split_at(name.len() - last.len() + at));

    // Units above a second are ignored, because `distance_m` and `price_min` are not durations.
    let of_time = || Unit::find(Dimension::Time, last).filter(|unit| unit.size <= SECOND.size);
    Some((stem, if last.eq_ignore_ascii_case(BYTE.symbol()) { BYTE } else { of_time()? }))
}

/// Converts a duration or size to a number in the column's unit. Returns `None` if the value or the column has no unit.
pub(crate) fn converted(column: &str, value: &str) -> Option<String> {
    Some(split(column)?.1.read(value)?.to_string())
}
