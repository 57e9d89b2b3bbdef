//! A closed *window*: the statsd values of one flush interval, aggregated per series and ready for any sink.
//!
//! Field names follow etsy's statsd; `table` defines how a window becomes rows of `metrics`.
use std::sync::Arc;

/// The names of the counters in which a listener records what clients lost: datagrams that never arrived, and messages
/// and values that were never sent. The tag `logger` identifies the clients. The names have no dot, because the text
/// before a dot would be taken as the service that owns the metric.
pub const LOSS_COUNTERS: [&str; 2] = ["metlog_lost_datagrams", "metlog_dropped_by_clients"];

/// The type of a statsd metric, which determines how its values are aggregated.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[repr(u8)]
pub enum MetricKind {
    /// `c`: the values are summed.
    Counter,
    /// `g`: the last value wins.
    Gauge,
    /// `ms`, `h` and `d`: the values are summarised as statistics.
    Timer,
    /// `s`: the distinct values are counted.
    Set,
}

impl MetricKind {
    /// The kind's name in the `kind` column of the `metrics` table.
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
    /// The end of the window, exclusive, in µs since 1970 UTC. Always a multiple of `length`.
    pub end: i64,
    /// The window's length in µs.
    pub length: i64,
    /// The host of the listener.
    pub hostname: Arc<str>,
    /// The number of statsd values in the window, as the ledger counts them.
    pub values: u64,
    /// The number of lines that were refused during the window.
    pub bad_lines: u64,
    /// The number of datagrams received during the window.
    pub packets: u64,
    /// The number of lines in the window's datagrams, including bad lines. A line may hold several values.
    pub lines: u64,
    /// One entry per series, sorted by name, kind and tags.
    pub rows: Vec<Metric>,
}

/// One series in one window.
#[derive(Debug, Clone, PartialEq)]
pub struct Metric {
    /// The metric's name, sanitised as in etsy's statsd.
    pub name: Arc<str>,
    /// The series' tags, sorted by key, with unique keys.
    pub tags: Arc<[(String, String)]>,
    /// False if the series was idle in this window: Graphite gets a zero or the last gauge value, and the tables get
    /// nothing.
    pub fresh: bool,
    /// The series' aggregates.
    pub data: MetricData,
}

/// The aggregates of a series.
#[derive(Debug, Clone, PartialEq)]
pub enum MetricData {
    /// Increments, scaled by their sample rates.
    Counter {
        /// The sum of the increments.
        count: f64,
    },
    /// The last value.
    Gauge {
        /// The value.
        value: f64,
    },
    /// Distinct values.
    Set {
        /// The number of distinct values.
        count: u64,
    },
    /// Timers, histograms and distributions. `None`: no sample in this window.
    Timer(Option<Box<Timer>>),
}

impl MetricData {
    /// The metric kind's name in the `kind` column.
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
    /// The number of samples, scaled by their sample rates.
    pub count: f64,
    /// The number of samples as received, not scaled.
    pub samples: u64,
    /// Sum of the samples as received. This and the remaining fields are not scaled. If the samples' rates differ, they
    /// weigh each sample by its rate, with weights that add up to `samples`.
    pub sum: f64,
    /// The sum of the squares of the samples.
    pub sum_squares: f64,
    /// The smallest sample.
    pub lower: f64,
    /// The largest sample.
    pub upper: f64,
    /// The mean of the samples.
    pub mean: f64,
    /// Median: the middle sample, or the mean of the two in the middle.
    pub median: f64,
    /// Population standard deviation.
    pub std: f64,
    /// Statistics for each configured percentile that covers at least one sample.
    pub percentiles: Vec<Percentile>,
    /// A DDSketch in DataDog's portable encoding, weighted by the sample rate.
    pub sketch: Vec<u8>,
}

/// Statistics of a timer's samples at or below a percentile. A negative percentile selects the largest samples instead.
#[derive(Debug, Clone, PartialEq)]
pub struct Percentile {
    /// The percentile as configured, such as 90, 99.9 or -5.
    pub percent: f64,
    /// The number of selected samples.
    pub count: u64,
    /// The mean of the selected samples.
    pub mean: f64,
    /// The largest selected sample; for a negative percentile, the smallest.
    pub bound: f64,
    /// The sum of the selected samples.
    pub sum: f64,
    /// The sum of the squares of the selected samples.
    pub sum_squares: f64,
}
