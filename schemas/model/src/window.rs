//! A closed window: a few seconds of aggregated statsd values, ready for any sink.
//!
//! Field names follow etsy's statsd; `table` defines how a window becomes rows of `metrics`.
use std::sync::Arc;

/// The counters in which a listener records what a logger's clients lost: datagrams that never arrived, and messages
/// and values that were never sent. The tag `logger` says whose they are. The names have no dot, so that they belong to
/// no service by their prefix.
pub const LOSS_COUNTERS: [&str; 2] = ["metlog_lost_datagrams", "metlog_dropped_by_clients"];

/// What a value does to its series.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[repr(u8)]
pub enum MetricKind {
    /// `c`: added up.
    Counter,
    /// `g`: the last value wins.
    Gauge,
    /// `ms`, `h` and `d`: summarised as statistics.
    Timer,
    /// `s`: distinct ones are counted.
    Set,
}

impl MetricKind {
    /// Its name in the `kind` column of the `metrics` table.
    pub const fn name(self) -> &'static str {
        match self {
            MetricKind::Counter => "counter",
            MetricKind::Gauge => "gauge",
            MetricKind::Timer => "timer",
            MetricKind::Set => "set",
        }
    }
}

/// The aggregates of one window.
#[derive(Debug, Clone, PartialEq)]
pub struct Window {
    /// End of the window, exclusive: µs since 1970 UTC, a multiple of its length.
    pub end: i64,
    /// Its length in µs.
    pub length: i64,
    /// The host of the listener.
    pub hostname: Arc<str>,
    /// statsd values that it holds, as the ledger counts them.
    pub values: u64,
    /// Lines that were refused in it.
    pub bad_lines: u64,
    /// Datagrams that carried its lines.
    pub packets: u64,
    /// Lines in those datagrams, including bad ones. A line may hold several values.
    pub lines: u64,
    /// One for each series, sorted by name, kind and tags.
    pub rows: Vec<Metric>,
}

/// One series in one window.
#[derive(Debug, Clone, PartialEq)]
pub struct Metric {
    /// Sanitised as in etsy's statsd.
    pub name: Arc<str>,
    /// Sorted by key, with unique keys.
    pub tags: Arc<[(String, String)]>,
    /// False if the series was idle in this window: Graphite gets a zero or the last gauge value, and the tables get
    /// nothing.
    pub fresh: bool,
    /// Its aggregates.
    pub data: MetricData,
}

/// The aggregates of a series.
#[derive(Debug, Clone, PartialEq)]
pub enum MetricData {
    /// Increments, scaled by their sample rates.
    Counter {
        /// Their sum.
        count: f64,
    },
    /// The last value.
    Gauge {
        /// The value.
        value: f64,
    },
    /// Distinct values.
    Set {
        /// How many.
        count: u64,
    },
    /// Timers, histograms and distributions. `None`: no sample in this window.
    Timer(Option<Box<Timer>>),
}

impl MetricData {
    /// Its name in the `kind` column.
    pub const fn kind(&self) -> &'static str {
        let kind = match self {
            MetricData::Counter { .. } => MetricKind::Counter,
            MetricData::Gauge { .. } => MetricKind::Gauge,
            MetricData::Set { .. } => MetricKind::Set,
            MetricData::Timer(_) => MetricKind::Timer,
        };
        kind.name()
    }
}

/// The exact statistics of a timer, as etsy's statsd computes them.
#[derive(Debug, Clone, PartialEq)]
pub struct Timer {
    /// Samples, scaled by their sample rates.
    pub count: f64,
    /// Samples as received, not scaled.
    pub samples: u64,
    /// Sum of the samples as received. This and the remaining fields are not scaled.
    pub sum: f64,
    /// Sum of their squares.
    pub sum_squares: f64,
    /// Smallest.
    pub lower: f64,
    /// Largest.
    pub upper: f64,
    /// Mean.
    pub mean: f64,
    /// Median: the middle sample, or the mean of the two in the middle.
    pub median: f64,
    /// Population standard deviation.
    pub std: f64,
    /// One for each configured percentile that holds at least one sample.
    pub percentiles: Vec<Percentile>,
    /// A DDSketch in DataDog's portable encoding, weighted by the sample rate.
    pub sketch: Vec<u8>,
}

/// The part of a timer's samples at or below a percentile; for a negative one, the top part.
#[derive(Debug, Clone, PartialEq)]
pub struct Percentile {
    /// As configured: 90, 99.9, -5.
    pub percent: f64,
    /// Samples in the part.
    pub count: u64,
    /// Their mean.
    pub mean: f64,
    /// The largest of them; for a negative percentile the smallest.
    pub bound: f64,
    /// Their sum.
    pub sum: f64,
    /// The sum of their squares.
    pub sum_squares: f64,
}
