//! Converts windows to Graphite's points, and encodes points for carbon. Values follow Etsy's statsd
//! (`lib/process_metrics.js`), as do the names built by `metlog_model::carbon`.
//!
//! statsd's `statsd.timestamp_lag` and `processing_time` are deliberately left out. Those metrics describe statsd's
//! flush timer and thread, and metlog's windows are aligned to the clock instead.
//!
//! A *point* is a path, a value and a time. One metric gives a point for each of its *statistics*. For example, without
//! a prefix and in the legacy namespace, a counter `hits` with a count of 20 in a ten-second window gives:
//!
//! ```text
//! stats.hits 2 1767322810
//! stats_counts.hits 20 1767322810
//! ```
//!
//! `Naming` lists the statistics of each kind of metric: the `Number` that a statistic reports, and the namespace and
//! suffix that surround the metric's name in the path. Different series can end up with the same path, of which carbon
//! would keep only the last point. Each point therefore has a `Rule`, by which `merge` combines such points.
use super::config::{Config, Protocol};
use super::merge::{Point, Rule, merge, stored_path};
use fnv::FnvHasher;
use metlog_formats::statsd::timestamped::Timestamped;
use metlog_model::carbon::{self, Naming, Number, TIMERS, number, percentile_names};
use metlog_model::sent::idle;
use metlog_model::time::SECOND;
use metlog_model::window::MetricKind;
use metlog_model::window::{LOSS_COUNTERS, Metric, MetricData, Percentile, Timer, Window};
use std::fmt::Write;
use std::hash::Hasher;

/// Carbon closes the connection at a line of more than 16 KiB, and would never read the lines after that. The limit
/// leaves 64 bytes of a line for the value and the time.
const PATH_BYTES_MAX: usize = 16 * 1024 - 64;
/// The most points that are queued or sent as one unit. A large window is split, so that a batch can be small enough
/// for a slow carbon.
pub(crate) const PARCEL_POINTS_MAX: usize = 8_000;
/// Estimates of the size of an encoded point, for allocating buffers.
const USUAL_LINE_BYTES: usize = 64;
const USUAL_PICKLED_BYTES: usize = 80;

/// Statistics on the sink's last flush, reported as `graphiteStats`.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub(crate) struct Flush {
    /// Milliseconds spent computing the points.
    pub calculation_ms: f64,
    /// Milliseconds spent writing.
    pub write_ms: f64,
    /// Bytes written.
    pub bytes: usize,
    /// When the flush ended, in seconds since 1970 UTC.
    pub ended_at: i64,
    /// When a flush last failed, in seconds since 1970 UTC; 0: never.
    pub failed_at: i64,
}

/// The points of a window.
#[derive(Debug)]
pub(super) struct WindowPoints {
    pub points: Vec<Point>,
    /// The window's end, in seconds since 1970 UTC.
    pub at: i64,
    /// The [`counter_id`] of each counter in the window.
    pub counters: Vec<u64>,
}

/// Converts a window to points, stamped with the window's end in whole seconds.
/// If `last_flush` is `None`, statsd's statistics about itself are left out.
pub(crate) fn window_points(window: &Window, last_flush: Option<&Flush>, config: &Config) -> WindowPoints {
    let mut points = Points::new(&window.hostname, window.end, window.length, config);
    // Leave out metlog's counters of lost data, because Graphite should get only what statsd would send.
    let rows = || window.rows.iter().filter(|row| !LOSS_COUNTERS.contains(&&*row.name));
    for row in rows() {
        points.add_metric(row);
    }
    if let Some(last_flush) = last_flush {
        points.add_statsd_statistics(window, rows().count(), last_flush);
    }
    WindowPoints { points: merge(points.unmerged), at: points.at, counters: points.counters }
}

/// The contribution of one statsd value with its own timestamp to one of carbon's points.
#[derive(Debug)]
pub(super) struct Share {
    pub point: Point,
    /// The value's timestamp, in µs since 1970 UTC.
    pub time: i64,
    pub series: Series,
}

/// The series that a [`Share`] comes from.
#[derive(Debug, Clone)]
pub(super) enum Series {
    /// A counter, with its ID in [`WindowPoints::counters`].
    Counter(u64),
    /// A gauge, with its name and tags as JSON, which distinguish it from other gauges that have the same path.
    Gauge(String),
}

/// Converts values that have their own timestamp to contributions to carbon's points. A count is divided by `interval`,
/// which is in µs, to give its rate.
pub(super) fn shares(values: &[Timestamped], interval_micros: i64, config: &Config) -> Vec<Share> {
    let mut shares = Vec::new();
    for Timestamped { time, hostname, metric } in values {
        let mut points = Points::new(hostname, *time, interval_micros, config);
        points.add_metric(metric);
        // Only counters and gauges can have a timestamp, and only a counter leaves an ID.
        let series = match points.counters.first() {
            Some(id) => Series::Counter(*id),
            None => Series::Gauge(serde_json::json!([metric.name, metric.tags]).to_string()),
        };
        shares.extend(points.unmerged.into_iter().map(|(point, _)| Share {
            point,
            time: *time,
            series: series.clone(),
        }));
    }
    shares
}

/// A hash that is equal for counters that have the same paths in carbon. `stored_path` gives a path in the form in
/// which carbon stores it. The hash is saved to disk and must not change between builds, so it is FNV-1a.
fn counter_id(name: &str, tags: &str) -> u64 {
    let mut hasher = FnvHasher::default();
    hasher.write(stored_path(&[name, tags].concat()).as_bytes());
    hasher.finish()
}

/// Collects the points of one host at one time.
struct Points {
    /// The points so far, each with the rule for combining it with another point of the same path.
    unmerged: Vec<(Point, Rule)>,
    /// The [`counter_id`] of each counter so far.
    counters: Vec<u64>,
    protocol: Protocol,
    naming: Naming,
    prefix: String,
    /// The time of all points, in seconds since 1970 UTC.
    at: i64,
    /// The window's length, by which a count is divided to give its rate.
    seconds: f64,
}

impl Points {
    /// Starts the points of a window that ends at `time` and has this `length`. Both are in µs.
    fn new(hostname: &str, time: i64, length: i64, config: &Config) -> Points {
        let naming = Naming { prefix: config.prefix.clone(), legacy_namespace: config.legacy_namespace };
        let prefix = naming.prefix_of(hostname);
        let seconds = length as f64 / SECOND as f64;
        let at = time.div_euclid(SECOND);
        Points { unmerged: Vec::new(), counters: Vec::new(), protocol: config.protocol, naming, prefix, at, seconds }
    }

    /// Adds the metrics that statsd reports about itself. `series_count` is the number of the window's series.
    fn add_statsd_statistics(&mut self, window: &Window, series_count: usize, last_flush: &Flush) {
        let counters = [
            ("statsd.bad_lines_seen", window.bad_lines),
            ("statsd.packets_received", window.packets),
            ("statsd.metrics_received", window.lines),
        ];
        for (name, count) in counters {
            self.add_counter(name, "", count as f64);
        }
        let namespace = if self.naming.legacy_namespace { "" } else { "stats." };
        self.add(namespace, "statsd", ".numStats", "", (series_count + counters.len()) as f64, Rule::Sum);
        for (name, value) in [
            (".graphiteStats.calculationtime", last_flush.calculation_ms),
            (".graphiteStats.last_exception", last_flush.failed_at as f64),
            (".graphiteStats.last_flush", last_flush.ended_at as f64),
            (".graphiteStats.flush_time", last_flush.write_ms),
            (".graphiteStats.flush_length", last_flush.bytes as f64),
        ] {
            self.add("stats.", "statsd", name, "", value, Rule::Sum);
        }
    }

    /// Adds a point whose path is the prefix followed by the four given parts.
    fn add(&mut self, namespace: &str, name: &str, suffix: &str, tags: &str, value: f64, rule: Rule) {
        let path = [&self.prefix, namespace, name, suffix, tags].concat();
        if path.len() > PATH_BYTES_MAX && self.protocol == Protocol::Plaintext {
            tracing::warn!("graphite: a path of {} bytes is too long for carbon: {path:.80}…", path.len());
            return;
        }
        self.unmerged.push((Point { path, value, at: self.at }, rule));
    }

    fn add_metric(&mut self, row: &Metric) {
        let tags = carbon::tags(row.tags.iter().map(|(key, value)| (key.as_str(), value.as_str())));
        match &row.data {
            MetricData::Counter { count } => self.add_counter(&row.name, &tags, *count),
            MetricData::Gauge { value } => self.add_statistics(MetricKind::Gauge, &row.name, &tags, |_| Some(*value)),
            MetricData::Set { count } => {
                self.add_statistics(MetricKind::Set, &row.name, &tags, |_| Some(*count as f64))
            }
            MetricData::Timer(None) => {
                self.add_statistics(MetricKind::Timer, &row.name, &tags, |number| idle::statistic(number, None))
            }
            MetricData::Timer(Some(timer)) => self.add_timer(&row.name, &tags, timer),
        }
    }

    /// Adds a point for each statistic of this kind of metric for which `value` returns a number.
    fn add_statistics(&mut self, kind: MetricKind, name: &str, tags: &str, value: impl Fn(Number) -> Option<f64>) {
        for statistic in self.naming.statistics(kind) {
            if let Some(value) = value(statistic.number) {
                self.add(statistic.namespace, name, statistic.suffix, tags, value, Rule::Sum);
            }
        }
    }

    fn add_counter(&mut self, name: &str, tags: &str, count: f64) {
        self.counters.push(counter_id(name, tags));
        let rate = count / self.seconds;
        let value = |number: Number| Some(if number == Number::Count { count } else { rate });
        self.add_statistics(MetricKind::Counter, name, tags, value);
    }

    fn add_timer(&mut self, name: &str, tags: &str, timer: &Timer) {
        for (index, percentile) in timer.percentiles.iter().enumerate() {
            // A percentile that is configured twice must not be added to itself.
            if timer.percentiles[..index].iter().all(|earlier| earlier.percent != percentile.percent) {
                self.add_percentile(name, tags, percentile, timer.count / timer.samples as f64);
            }
        }
        // Series with different sample rates are combined by the calls that they stand for.
        let samples = timer.count;
        for statistic in self.naming.statistics(MetricKind::Timer) {
            let (value, rule) = match statistic.number {
                Number::Std => (timer.std, Rule::Deviation { samples, mean: timer.mean }),
                Number::Upper => (timer.upper, Rule::Largest),
                Number::Lower => (timer.lower, Rule::Smallest),
                Number::Count => (timer.count, Rule::Sum),
                Number::PerSecond => (timer.count / self.seconds, Rule::Sum),
                Number::Sum => (timer.sum, Rule::Sum),
                Number::SumSquares => (timer.sum_squares, Rule::Sum),
                Number::Mean => (timer.mean, Rule::Mean { samples }),
                Number::Median => (timer.median, Rule::Mean { samples }),
                Number::Last => continue,
            };
            self.add(statistic.namespace, name, statistic.suffix, tags, value, rule);
        }
    }

    /// `weight` is the number of calls that a sample stands for.
    fn add_percentile(&mut self, name: &str, tags: &str, percentile: &Percentile, weight: f64) {
        let samples = percentile.count as f64;
        // The values are in the order of `percentile_names`.
        let values = [
            (samples, Rule::Sum),
            (percentile.mean, Rule::Mean { samples: samples * weight }),
            (percentile.bound, if percentile.percent > 0.0 { Rule::Largest } else { Rule::Smallest }),
            (percentile.sum, Rule::Sum),
            (percentile.sum_squares, Rule::Sum),
        ];
        for (statistic, (value, rule)) in percentile_names(percentile.percent).iter().zip(values) {
            self.add(TIMERS, name, &format!(".{statistic}"), tags, value, rule);
        }
    }
}

/// Encodes points as the bytes to send to carbon.
pub(super) fn encode(points: &[Point], protocol: Protocol) -> Vec<u8> {
    match protocol {
        Protocol::Plaintext => plaintext(points),
        Protocol::Pickle => pickles(points),
    }
}

/// Encodes points in the plaintext protocol: one line `path value seconds` for each point.
pub(super) fn plaintext(points: &[Point]) -> Vec<u8> {
    let mut text = String::with_capacity(points.len() * USUAL_LINE_BYTES);
    for point in points {
        // Writing to a string cannot fail.
        let _ = writeln!(text, "{} {} {}", point.path, number(point.value), point.at);
    }
    text.into_bytes()
}

/// Parses the lines that [`plaintext`] wrote.
pub(crate) fn from_plaintext(lines: &[u8]) -> Vec<Point> {
    String::from_utf8_lossy(lines).lines().filter_map(parse_line).collect()
}

/// Parses one line of the plaintext protocol: `PATH VALUE TIME`.
fn parse_line(line: &str) -> Option<Point> {
    let (path_and_value, at) = line.rsplit_once(' ')?;
    let (path, value) = path_and_value.rsplit_once(' ')?;
    Some(Point { path: path.to_owned(), value: value.parse().ok()?, at: at.parse().ok()? })
}

/// The size in bytes above which a new pickle starts; carbon closes the connection above 1 MiB.
const PICKLE_BYTES_MAX: usize = 256 * 1024;

/// The version of the pickle format.
const PICKLE_PROTOCOL: u8 = 2;

/// The size of the length that precedes each pickle.
const LENGTH_BYTES: usize = 4;

/// Opcodes of the pickle format, named as in Python's `pickletools`.
mod opcode {
    pub(super) const PROTO: u8 = 0x80;
    pub(crate) const EMPTY_LIST: u8 = b']';
    pub(super) const MARK: u8 = b'(';
    pub(crate) const APPENDS: u8 = b'e';
    pub(super) const STOP: u8 = b'.';
    pub(crate) const BINUNICODE: u8 = b'X';
    pub(crate) const BININT: u8 = b'J';
    pub(crate) const LONG1: u8 = 0x8a;
    pub(crate) const BINFLOAT: u8 = b'G';
    pub(crate) const TUPLE2: u8 = 0x86;
}

/// Encodes lists `[(path, (seconds, value)), …]` as protocol 2 pickles, each with a four-byte length prefix. Uses only
/// the list, tuple, string and number opcodes, which carbon's safe unpickler accepts.
pub(crate) fn pickles(points: &[Point]) -> Vec<u8> {
    let mut frames = Vec::with_capacity(points.len() * USUAL_PICKLED_BYTES);
    let mut points = points.iter().peekable();
    while points.peek().is_some() {
        let start = frames.len();
        frames.extend_from_slice(&[0; LENGTH_BYTES]);
        frames.extend_from_slice(&[opcode::PROTO, PICKLE_PROTOCOL, opcode::EMPTY_LIST, opcode::MARK]);
        while frames.len() - start < PICKLE_BYTES_MAX
            && let Some(point) = points.next()
        {
            pickle(&mut frames, point);
        }
        frames.extend_from_slice(&[opcode::APPENDS, opcode::STOP]);
        let length = (frames.len() - start - LENGTH_BYTES) as u32;
        frames[start..start + LENGTH_BYTES].copy_from_slice(&length.to_be_bytes());
    }
    frames
}

/// Appends one point as `(path, (seconds, value))`.
fn pickle(frame: &mut Vec<u8>, point: &Point) {
    frame.push(opcode::BINUNICODE);
    frame.extend_from_slice(&(point.path.len() as u32).to_le_bytes());
    frame.extend_from_slice(point.path.as_bytes());
    match i32::try_from(point.at) {
        Ok(at) => {
            frame.push(opcode::BININT);
            frame.extend_from_slice(&at.to_le_bytes());
        }
        Err(_) => {
            frame.extend_from_slice(&[opcode::LONG1, size_of::<i64>() as u8]);
            frame.extend_from_slice(&point.at.to_le_bytes());
        }
    }
    frame.push(opcode::BINFLOAT);
    frame.extend_from_slice(&point.value.to_be_bytes());
    // The first opcode pairs the time with the value, and the second pairs the path with that tuple.
    frame.extend_from_slice(&[opcode::TUPLE2, opcode::TUPLE2]);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counter_ids_equal_the_stored_ones() {
        assert_eq!(counter_id("shop.orders", ";env=prod"), 6_246_936_198_743_558_642);
    }
}
