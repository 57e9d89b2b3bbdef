//! Graphite's names for metrics. A series yields several statistics per window, and each statistic has a dotted path:
//!
//! ```text
//! counter logins   stats.counters.logins.rate, stats.counters.logins.count
//! timer db         stats.timers.db.mean, stats.timers.db.upper, ...
//! ```
//!
//! The sink that writes to carbon and the Graphite API that reads the `metrics` table both use this file. The names
//! follow etsy's statsd (`backends/graphite.js`).
use crate::window::MetricKind;

/// How names are built.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Naming {
    /// The prefix of every name; empty for none. A dot is added after the prefix. `{hostname}` stands for the
    /// listener's host name, with its dots replaced by `_`.
    pub prefix: String,
    /// Uses statsd's original counter names, `stats.K` and `stats_counts.K`, instead of `stats.counters.K.rate` and
    /// `.count`.
    pub legacy_namespace: bool,
}

/// One statistic of a series in a window.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Number {
    /// The count divided by the window length in seconds.
    PerSecond,
    /// Increments, samples or distinct values; scaled by the sample rate.
    Count,
    /// The last value of a gauge.
    Last,
    /// Standard deviation.
    Std,
    /// Largest sample.
    Upper,
    /// Smallest sample.
    Lower,
    /// Sum of the samples.
    Sum,
    /// Sum of the squares of the samples.
    SumSquares,
    /// Mean.
    Mean,
    /// Median.
    Median,
}

/// The path of one of a series' statistics: `prefix namespace name suffix tags`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Statistic {
    /// The part of the path before the series' name, such as `stats.timers.`.
    pub namespace: &'static str,
    /// The part of the path after the series' name, such as `.mean`.
    pub suffix: &'static str,
    /// The statistic whose value is stored under this path.
    pub number: Number,
}

const fn statistic(namespace: &'static str, suffix: &'static str, number: Number) -> Statistic {
    Statistic { namespace, suffix, number }
}

/// The prefix for timer names, including percentiles.
pub const TIMERS: &str = "stats.timers.";

const COUNTER: [Statistic; 2] =
    [statistic("stats.counters.", ".rate", Number::PerSecond), statistic("stats.counters.", ".count", Number::Count)];
const LEGACY_COUNTER: [Statistic; 2] =
    [statistic("stats.", "", Number::PerSecond), statistic("stats_counts.", "", Number::Count)];
const GAUGE: [Statistic; 1] = [statistic("stats.gauges.", "", Number::Last)];
const SET: [Statistic; 1] = [statistic("stats.sets.", ".count", Number::Count)];
const TIMER: [Statistic; 9] = [
    statistic(TIMERS, ".std", Number::Std),
    statistic(TIMERS, ".upper", Number::Upper),
    statistic(TIMERS, ".lower", Number::Lower),
    statistic(TIMERS, ".count", Number::Count),
    statistic(TIMERS, ".count_ps", Number::PerSecond),
    statistic(TIMERS, ".sum", Number::Sum),
    statistic(TIMERS, ".sum_squares", Number::SumSquares),
    statistic(TIMERS, ".mean", Number::Mean),
    statistic(TIMERS, ".median", Number::Median),
];

impl Naming {
    /// The prefix for a host's windows, including the dot.
    pub fn prefix_of(&self, hostname: &str) -> String {
        let mut prefix = self.prefix.replace("{hostname}", &clean(hostname).replace('.', "_"));
        if !prefix.is_empty() && !prefix.ends_with('.') {
            prefix.push('.');
        }
        prefix
    }

    /// True if windows from different hosts get different names.
    pub fn names_hosts(&self) -> bool {
        self.prefix.contains("{hostname}")
    }

    /// The statistics for a kind, excluding timer percentiles.
    pub const fn statistics(&self, kind: MetricKind) -> &'static [Statistic] {
        match (kind, self.legacy_namespace) {
            (MetricKind::Counter, false) => &COUNTER,
            (MetricKind::Counter, true) => &LEGACY_COUNTER,
            (MetricKind::Gauge, _) => &GAUGE,
            (MetricKind::Set, _) => &SET,
            (MetricKind::Timer, _) => &TIMER,
        }
    }
}

/// The names of a percentile's statistics, as used in the `percentiles` column and, after a dot, in paths: `count_90`,
/// `mean_90`, `upper_90`, `sum_90`, `sum_squares_90`; `lower_top5` for -5, `upper_99_9` for 99.9.
pub fn percentile_names(percent: f64) -> [String; 5] {
    let word = number(percent).replacen('.', "_", 1).replacen('-', "top", 1);
    let bound = if percent > 0.0 { "upper" } else { "lower" };
    ["count", "mean", bound, "sum", "sum_squares"].map(|statistic| format!("{statistic}_{word}"))
}

/// Formats each tag as `;key=value`. Carbon refuses lines with an empty tag or value, so a tag without a value gets
/// `true`, and anything left empty by cleaning becomes `_`.
pub fn tags<'t>(tags: impl IntoIterator<Item = (&'t str, &'t str)>) -> String {
    let filled = |text: String| if text.is_empty() { "_".to_owned() } else { text };
    let mut path = String::new();
    for (key, value) in tags {
        let key = filled(clean(key).replace([';', '='], "_"));
        let value = if value.is_empty() { "true".to_owned() } else { filled(clean(value).replace(';', "_")) };
        path.extend([";", &key, "=", &value]);
    }
    path
}

/// Cleans text for a Graphite path, as etsy's statsd does. A run of whitespace becomes `_`, and `/` becomes `-`.
/// Control characters are removed, and so are ASCII characters other than letters, digits and `_ - . ; =`. Unlike in
/// etsy's statsd, characters beyond ASCII are kept.
pub fn clean(text: &str) -> String {
    clean_with(text, char::is_whitespace)
}

/// Cleans text as [`clean`] describes. `is_whitespace` says which characters are whitespace.
fn clean_with(text: &str, is_whitespace: impl Fn(char) -> bool) -> String {
    let mut clean = String::with_capacity(text.len());
    let mut in_space = false;
    for character in text.chars() {
        let is_space = is_whitespace(character);
        match character {
            _ if is_space && in_space => (),
            _ if is_space => clean.push('_'),
            '/' => clean.push('-'),
            'a'..='z' | 'A'..='Z' | '0'..='9' | '_' | '-' | '.' | ';' | '=' => clean.push(character),
            _ if !character.is_ascii() && !character.is_control() => clean.push(character),
            _ => (),
        }
        in_space = is_space;
    }
    clean
}

/// Formats a number as JavaScript does: the shortest digits that round-trip, with an exponent at or above 1e21 and
/// below 1e-6.
pub fn number(value: f64) -> String {
    let size = value.abs();
    if value == 0.0 {
        "0".to_owned()
    } else if value.is_infinite() {
        if value > 0.0 { "Infinity".to_owned() } else { "-Infinity".to_owned() }
    } else if size >= 1e21 {
        format!("{value:e}").replace('e', "e+")
    } else if size < 1e-6 {
        format!("{value:e}")
    } else {
        format!("{value}")
    }
}

/// Sanitises a metric's name on arrival. A run of whitespace becomes `_`, `/` becomes `-`, and control characters and
/// ASCII punctuation other than `_ - . ; =` are removed. Characters beyond ASCII are kept, so that names in other
/// scripts do not all become the same name.
///
/// The only difference from `clean` is that whitespace is defined exactly as in JavaScript, the language of etsy's
/// statsd.
pub fn sanitise(text: &str) -> String {
    clean_with(text, is_space)
}

/// Matches `\s` in a JavaScript regular expression.
fn is_space(c: char) -> bool {
    (c.is_whitespace() && c != '\u{85}') || c == '\u{feff}'
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_named_as_by_statsd() {
        assert_eq!(percentile_names(90.0), ["count_90", "mean_90", "upper_90", "sum_90", "sum_squares_90"]);
        assert_eq!(percentile_names(99.9)[2], "upper_99_9");
        assert_eq!(percentile_names(-5.0)[2], "lower_top5");
    }

    #[test]
    fn a_prefix_ends_in_a_dot() {
        let naming = |prefix: &str| Naming { prefix: prefix.to_owned(), legacy_namespace: false };
        assert_eq!(naming("").prefix_of("a.b"), "");
        assert_eq!(naming("x.{hostname}").prefix_of("a.b c"), "x.a_b_c.");
        assert_eq!(naming("x.").prefix_of("a"), "x.");
        assert!(naming("{hostname}").names_hosts() && !naming("x").names_hosts());
    }
}
