//! How a statsd series continues while it is *idle*, that is, in the windows in which it receives no value.
//!
//! The table `metrics` has no row for such a window. The listener, `resend`, `/render`, PromQL and charts each fill it
//! in, and take the rule from here:
//!
//! | idle series | has | until it has been silent for |
//! |---|---|---|
//! | counter, set | a count of 0 | `statsd.idle_after` |
//! | timer | a count of 0, and no other statistic | `statsd.idle_after` |
//! | gauge, in queries | its last value | as long as its [`Rhythm`] allows, or until [its listener is gone](end_on_host) |
//! | gauge, in carbon | its last value | `statsd.idle_after`, because the listener then frees the series' room |
use crate::carbon::Number;
use crate::time::{DAY, HOUR};
use crate::window::{MetricData, MetricKind};
use std::time::Duration;

/// How long queries keep the value of a gauge that reports rarely, in µs. A week outlasts a daily job and a long weekend,
/// and bounds how far back a query must read.
pub const GAUGE_LIFE: i64 = 7 * DAY;

/// A gauge with this long between two reports, in µs, reports *rarely*.
pub const RARE_GAP: i64 = 12 * HOUR;
/// How many of a gauge's latest reports make its [`Rhythm`].
pub const RHYTHM_REPORTS: usize = 4;
/// No report that is more than this older than a gauge's latest one, in µs, can change the gauge's end.
pub const RHYTHM_SPAN: i64 = (RHYTHM_REPORTS as i64 - 1) * RARE_GAP;
/// How long after its listener is gone a report can be dated, in µs: a row has the end of its window.
pub const WINDOW_MAX: i64 = HOUR;

/// Only OpenTelemetry's senders set these tags; statsd lines can have `service.name` too. Those senders report at even
/// intervals, so their silence shows that a gauge is gone.
const TAGS_OF_OPENTELEMETRY: [&str; 2] = ["otel.scope.name", "telemetry.sdk.name"];

/// Returns how long a [kept gauge](is_kept) lasts at most in a reader that knows `statsd.idle_after`: never less than in carbon.
pub fn gauge_life(idle_after: Duration) -> Duration {
    idle_after.max(Duration::from_micros(GAUGE_LIFE as u64))
}

/// True for a series of the table `metrics` that is a *kept* gauge: one whose value lasts until its [`Rhythm`] ends it.
///
/// Only the series' identity decides, so that rollups and summaries can answer it. Every statsd row has a host name.
pub fn is_kept<'t>(kind: &str, hostname: &str, tags: impl IntoIterator<Item = (&'t str, &'t str)>) -> bool {
    let is_of_opentelemetry = |(key, value): (&str, &str)| TAGS_OF_OPENTELEMETRY.contains(&key) && !value.is_empty();
    kind == MetricKind::Gauge.name() && !hostname.is_empty() && !tags.into_iter().any(is_of_opentelemetry)
}

/// Returns [`is_kept`] as an SQL condition.
pub fn is_kept_sql() -> String {
    let lacks_tags = TAGS_OF_OPENTELEMETRY.map(|key| format!("coalesce(tags['{key}'], '') = ''")).join(" and ");
    format!("(kind = 'gauge' and hostname != '' and {lacks_tags})")
}

/// The times of a gauge's latest reports, in µs, which decide how long its value lasts.
///
/// A gauge is *steady* if it has [`RHYTHM_REPORTS`] reports without a [`RARE_GAP`] between them. Its interval is the
/// longest of these gaps, and it ends once it has missed three reports, but no sooner than `idle_after` after the first
/// that it missed. Any other gauge lasts for [`GAUGE_LIFE`].
///
/// Leaving out any report but the latest can only put the end later. So a reader can rule out a gauge from a few of its
/// reports, such as one for each hour.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Rhythm {
    /// The first `count` are in use, and descend.
    times: [i64; RHYTHM_REPORTS],
    count: usize,
}

impl Rhythm {
    /// Notes a report. Reports may come in any order, and those of the same time count once.
    pub fn add(&mut self, time: i64) {
        let at = self.times().partition_point(|known| *known > time);
        if at == RHYTHM_REPORTS || self.times().get(at) == Some(&time) {
            return;
        }

        self.times.copy_within(at..RHYTHM_REPORTS - 1, at + 1);
        self.times[at] = time;
        self.count = RHYTHM_REPORTS.min(self.count + 1);
    }

    /// The times of the reports, from the latest backwards.
    pub fn times(&self) -> &[i64] {
        &self.times[..self.count]
    }

    /// Returns when the latest report stops counting, or `None` if there is none.
    pub fn end(&self, idle_after: Duration) -> Option<i64> {
        let latest = self.times().first()?;
        let micros = |duration: Duration| i64::try_from(duration.as_micros()).unwrap_or(i64::MAX);
        let gaps = self.times().windows(2).map(|pair| pair[0].saturating_sub(pair[1]));

        let life = match gaps.max().filter(|gap| self.count == RHYTHM_REPORTS && *gap < RARE_GAP) {
            // Half an interval more lets the third report be late.
            Some(interval) => micros(idle_after).max(interval * 5 / 2).saturating_add(interval),
            None => i64::MAX,
        };
        Some(end(*latest, life.min(micros(gauge_life(idle_after)))))
    }
}

/// Returns when a gauge's report of the time `reported` stops counting, if its [`Rhythm`] gives it until `end`.
/// `gone_at` is when its host name lost its last listener, if it has. All are in µs.
pub fn end_on_host(reported: i64, end: i64, gone_at: Option<i64>) -> i64 {
    // A much later report shows that a listener which is not announced has taken the name.
    let gone_at = gone_at.filter(|gone_at| reported <= gone_at.saturating_add(WINDOW_MAX));
    gone_at.map_or(end, |gone_at| end.min(gone_at.max(reported)))
}

/// Returns what a series has in an idle window. `gauge` is the last value of a gauge.
pub fn data(kind: MetricKind, gauge: f64) -> MetricData {
    match kind {
        MetricKind::Counter => MetricData::Counter { count: 0.0 },
        MetricKind::Gauge => MetricData::Gauge { value: gauge },
        MetricKind::Set => MetricData::Set { count: 0 },
        MetricKind::Timer => MetricData::Timer(None),
    }
}

/// Returns what a series has in an idle window, given the data of its last window with values.
pub fn data_after(last: &MetricData) -> MetricData {
    match last {
        MetricData::Counter { .. } => data(MetricKind::Counter, 0.0),
        MetricData::Gauge { value } => data(MetricKind::Gauge, *value),
        MetricData::Set { .. } => data(MetricKind::Set, 0.0),
        MetricData::Timer(_) => data(MetricKind::Timer, 0.0),
    }
}

/// Returns one statistic of an idle window, given that statistic's `last` value.
pub fn statistic(number: Number, last: Option<f64>) -> Option<f64> {
    match number {
        Number::Count | Number::PerSecond => Some(0.0),
        Number::Last => last,
        _ => None,
    }
}

/// Returns the first time at which a series no longer has a point, if its last value is of the time `last`. `life` is
/// how long the series lasts, in the same unit.
pub fn end(last: i64, life: i64) -> i64 {
    last.saturating_add(life)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::time::{MINUTE, SECOND};

    /// How long the latest of these reports lasts, with an `idle_after` of five minutes.
    fn life(times: &[i64]) -> i64 {
        let mut rhythm = Rhythm::default();
        times.iter().for_each(|time| rhythm.add(*time));
        rhythm.end(Duration::from_secs(300)).unwrap() - times.iter().max().unwrap()
    }

    #[test]
    fn a_steady_gauge_ends_after_three_missed_reports_and_idle_after() {
        assert_eq!(life(&[0, 10, 20, 30].map(|at| at * SECOND)), 310 * SECOND);
        assert_eq!(life(&[0, 1, 2, 3].map(|at| at * HOUR)), 210 * MINUTE);
        assert_eq!(life(&[30, 0, 10, 20, 30, -900].map(|at| at * SECOND)), 310 * SECOND, "in any order");
        assert_eq!(life(&[0, 60, 61, 62].map(|at| at * MINUTE)), 210 * MINUTE, "the longest gap counts");
    }

    #[test]
    fn a_rare_gauge_lasts_for_a_week() {
        for times in [&[0][..], &[0, 1, 2], &[5; 9], &[0, DAY, 2 * DAY, 3 * DAY], &[0, 1, DAY, DAY + 1, DAY + 2]] {
            assert_eq!(life(times), GAUGE_LIFE, "{times:?}");
        }
    }

    #[test]
    fn a_gauge_ends_with_its_host() {
        assert_eq!(end_on_host(10, DAY, None), DAY);
        assert_eq!(end_on_host(10, DAY, Some(50)), 50);
        assert_eq!(end_on_host(10, 40, Some(50)), 40);
        assert_eq!(end_on_host(60, DAY, Some(50)), 60);
        assert_eq!(end_on_host(2 * HOUR, DAY, Some(50)), DAY);
    }
}
