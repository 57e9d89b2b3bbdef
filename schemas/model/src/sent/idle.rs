//! How a statsd series continues while it is *idle*, that is, in the windows in which it receives no value.
//!
//! The table `metrics` has no row for such a window. The listener, `resend`, `/render`, PromQL and charts each fill it
//! in, and take the rule from here:
//!
//! | idle series | has | until it has been silent for |
//! |---|---|---|
//! | counter, set | a count of 0 | `statsd.idle_after` |
//! | timer | a count of 0, and no other statistic | `statsd.idle_after` |
//! | gauge, in queries | its last value | [`GAUGE_LIFE`] |
//! | gauge, in carbon | its last value | `statsd.idle_after`, because the listener then frees the series' room |
use crate::carbon::Number;
use crate::time::DAY;
use crate::window::{MetricData, MetricKind};
use std::time::Duration;

/// How long queries keep a gauge's value after its last report, in µs. A week outlasts a daily job and a long weekend,
/// and bounds how far back a query must read.
pub const GAUGE_LIFE: i64 = 7 * DAY;

/// Only OpenTelemetry's senders set these tags; statsd lines can have `service.name` too. Those senders report at even
/// intervals, so their silence shows that a gauge is gone.
const TAGS_OF_OPENTELEMETRY: [&str; 2] = ["otel.scope.name", "telemetry.sdk.name"];

/// Returns how long a [kept gauge](is_kept) lasts in a reader that knows `statsd.idle_after`: never less than in carbon.
pub fn gauge_life(idle_after: Duration) -> Duration {
    idle_after.max(Duration::from_micros(GAUGE_LIFE as u64))
}

/// True for a series of the table `metrics` that is a *kept* gauge: one whose value lasts for [`GAUGE_LIFE`].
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
