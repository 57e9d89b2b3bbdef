//! One statsd value, as any format hands it to the aggregator.
use metlog_model::window::MetricKind;

/// What was measured.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Value<'a> {
    /// A finite number.
    Number(f64),
    /// A signed gauge value: added to the current value, unless `GaugeDeltas` says otherwise.
    Delta(f64),
    /// A member of a set.
    Member(&'a [u8]),
}

/// One value. `name` and `tags` are raw bytes: the name may still contain Graphite (`;a=b`), InfluxDB (`,a=b`),
/// librato (`#a=b`) or SignalFx (`[a=b]`) tags, and `tags` is the text after `|#`, or empty. Kind, name and tags form the raw identity of a
/// series; `statsd::canonical` gives the real one.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Sample<'a> {
    /// Never empty.
    pub name: &'a [u8],
    /// Not checked.
    pub tags: &'a [u8],
    /// The metric kind.
    pub kind: MetricKind,
    /// The value.
    pub value: Value<'a>,
    /// Above 0 and finite; nearly always at most 1. Ignored for gauges and sets.
    pub rate: f64,
    /// True if its line has DogStatsD-only sections: `|#tags`, `|T…`, `|c:…`, `|e:…`, `|card:…`.
    pub is_dogstatsd: bool,
}
