//! One statsd value, as any format hands it to the aggregator.
use metlog_model::window::MetricKind;

/// The value of a sample.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Value<'a> {
    /// A finite number.
    Number(f64),
    /// A signed gauge value: added to the current value, unless `GaugeDeltas` says otherwise.
    Delta(f64),
    /// A gauge value with a minus, which may mean either. It is added to a gauge that has had a [`Value::Delta`] with a
    /// plus, and sets any other gauge. Only `GaugeDeltas` makes these, and the parser does not.
    Negative(f64),
    /// A member of a set.
    Member(&'a [u8]),
}

/// One metric value, borrowed from the input.
///
/// `name` and `tags` are raw bytes, as they were sent. The name may still contain tags in the syntax of Graphite
/// (`;a=b`), InfluxDB (`,a=b`), librato (`#a=b`) or SignalFx (`[a=b]`). One series can therefore have several
/// spellings; `statsd::canonical` converts them all to the same name and tags.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Sample<'a> {
    /// The metric's name as it was sent, which is never empty.
    pub name: &'a [u8],
    /// The text after `|#` in a statsd line, or empty. The text has not been validated.
    pub tags: &'a [u8],
    /// The metric kind.
    pub kind: MetricKind,
    /// The value.
    pub value: Value<'a>,
    /// The sample rate, which is finite, above 0, and nearly always at most 1. Gauges and sets ignore the rate.
    pub rate: f64,
    /// True if the value's line has a section that only DogStatsD defines: `|#tags`, `|T…`, `|c:…`, `|e:…` or
    /// `|card:…`.
    pub is_dogstatsd: bool,
}
