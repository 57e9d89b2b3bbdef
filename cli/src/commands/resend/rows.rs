//! Reads the statsd rows of `metrics` in time order, an hour at a time, including rows that are not stored yet.
//!
//! Unstored rows are fetched over the network from the listeners.
use crate::config::Config;
use crate::failure::Failure;
use crate::startup::server::{engine_config, spill};
use arrow::array::{Array, ArrayRef, AsArray, Float64Array, Int64Array, MapArray, RecordBatch, StringArray};
use arrow::compute::cast;
use arrow::datatypes::DataType;
use arrow::error::ArrowError;
use chrono::{DateTime, SecondsFormat};
use futures::future::BoxFuture;
use metlog_daemon::commands::shared_paths::OF_STATSD;
use metlog_engine::{Engine, ResultRows};
use metlog_fleet::Fleet;
use metlog_formats::statsd::timestamped::Timestamped;
use metlog_model::carbon::percentile_names;
use metlog_model::fleet::FleetStatus;
use metlog_model::sql;
use metlog_model::time::{HOUR, SECOND};
use metlog_model::window::{Metric, MetricData, MetricKind, Percentile, Timer};
use metlog_read::Permissions;
use metlog_read::peers::{PeerSnapshot, Peers};
use metlog_store::Store;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// The time limit for a query. It can be long, because this command's queries hold up no other user.
const TIME_MAX: Duration = Duration::from_secs(86_400);
/// The least time that a query waits for the warehouse's store to respond.
const STORE_WAIT_MIN: Duration = Duration::from_secs(60);

/// A row of `metrics`.
pub(super) enum Row {
    /// The aggregate of a statsd window, which is one flush interval.
    OfWindow(WindowRow),
    /// A value that was sent with its own timestamp, and belongs to no window.
    Timestamped(Timestamped),
    /// A timer from an older release, whose row lacks some statistics and therefore cannot be resent.
    OldTimer { end: i64 },
}

impl Row {
    /// The row's `timestamp`, in µs.
    pub(super) fn time(&self) -> i64 {
        match self {
            Row::OfWindow(WindowRow { end, .. }) | Row::OldTimer { end } => *end,
            Row::Timestamped(value) => value.time,
        }
    }
}

/// One series in one window of one host.
pub(super) struct WindowRow {
    /// The end of the window. Like `length`, it is in µs.
    pub end: i64,
    pub length: i64,
    pub hostname: String,
    pub name: Arc<str>,
    pub kind: &'static str,
    pub tags: Arc<[(String, String)]>,
    /// The window's values. `None` marks a gauge that has ended: its configured tags were changed, so it continues as
    /// another series.
    pub data: Option<MetricData>,
}

/// The times of a host's first row and last window, in µs.
pub(super) struct Span {
    pub first: i64,
    /// `None` if the host has only values with their own timestamp.
    pub last_window: Option<i64>,
}

/// The table `metrics`. A query fails rather than return a partial result.
pub(super) struct MetricsTable(Engine);

impl MetricsTable {
    /// Opens the table. The listeners in `unreachable` are known not to answer, so queries succeed without their
    /// unstored rows.
    pub(super) fn new(
        config: &Config,
        warehouse: Store,
        fleet: Option<Fleet>,
        unreachable: BTreeSet<String>,
    ) -> Result<MetricsTable, Failure> {
        let configured = engine_config(config);
        let store_wait = configured.store_wait.max(STORE_WAIT_MIN);
        let limits = metlog_engine::Config {
            rows_max: usize::MAX,
            time_max: TIME_MAX,
            cache_bytes: 0,
            store_wait,
            ..configured
        };
        let peers = fleet.map(|fleet| Arc::new(ReachablePeers { fleet, unreachable }) as Arc<dyn Peers>);
        let engine = Engine::new(limits, warehouse.objects, warehouse.prefix, None).map_err(Failure::failed)?;
        let engine = engine.with_peers(peers).with_spill(Some(spill(config)));
        Ok(MetricsTable(warehouse.folder.into_iter().fold(engine, Engine::with_directory)))
    }

    async fn collect(&self, query: &str) -> Result<Vec<RecordBatch>, Failure> {
        self.0.query(query).await.map_err(unreadable)?.collect().await.map_err(unreadable)
    }

    /// The hosts that have rows in a range, by host name.
    pub(super) async fn spans(&self, range: &Range<i64>) -> Result<BTreeMap<String, Span>, Failure> {
        let query = format!(
            "select hostname, min(timestamp) as earliest, \
             max(case when window_seconds > 0 then timestamp end) as latest \
             from metrics where {} group by hostname",
            condition(range)
        );
        let mut spans = BTreeMap::new();
        for batch in self.collect(&query).await? {
            let hostnames = texts(column(&batch, "hostname")?)?;
            let earliest = integers(column(&batch, "earliest")?)?;
            let latest = integers(column(&batch, "latest")?)?;
            for row in 0..batch.num_rows() {
                let last_window = latest.is_valid(row).then(|| latest.value(row));
                spans.insert(hostnames.value(row).to_owned(), Span { first: earliest.value(row), last_window });
            }
        }
        Ok(spans)
    }

    /// Returns the hours in which these hosts have rows, in order, each clipped to `range`.
    pub(super) async fn hours(&self, range: &Range<i64>, hosts: &[&str]) -> Result<Vec<Range<i64>>, Failure> {
        let query = format!(
            "select distinct date_trunc('hour', timestamp) as start from metrics where {} and {}",
            condition(range),
            is_one_of(hosts)
        );
        let mut starts = BTreeSet::new();
        for batch in self.collect(&query).await? {
            starts.extend(integers(column(&batch, "start")?)?.iter().flatten());
        }
        Ok(starts.into_iter().map(|start| start.max(range.start)..(start + HOUR).min(range.end)).collect())
    }

    /// Whether one of these hosts has sent the same counter both with and without a timestamp, within a range.
    pub(super) async fn has_mixed_counter(&self, range: &Range<i64>, hosts: &[&str]) -> Result<bool, Failure> {
        let query = format!(
            "select name from metrics where {} and {} and kind = 'counter' \
             group by hostname, name having count(samples) > 0 and count(samples) < count(*) limit 1",
            condition(range),
            is_one_of(hosts)
        );
        Ok(self.collect(&query).await?.iter().any(|batch| batch.num_rows() > 0))
    }

    /// Queries these hosts' rows in a range, ordered by time. A sort that exceeds `query.memory` spills to disk.
    pub(super) async fn rows(&self, range: &Range<i64>, hosts: &[&str]) -> Result<Rows, Failure> {
        let query = format!(
            "select timestamp, window_seconds, hostname, name, kind, tags, count, sum, min, max, value, samples, \
             sum_squares, std, median, percentiles from metrics where {} and {} order by timestamp",
            condition(range),
            is_one_of(hosts)
        );
        Ok(Rows(self.0.query(&query).await.map_err(unreadable)?.into_export()))
    }
}

fn condition(range: &Range<i64>) -> String {
    let literal = |time| {
        let time = DateTime::from_timestamp_micros(time).unwrap_or_default();
        sql::string(&time.to_rfc3339_opts(SecondsFormat::Micros, true))
    };
    format!("timestamp >= {} and timestamp < {} and {OF_STATSD}", literal(range.start), literal(range.end))
}

fn is_one_of(hosts: &[&str]) -> String {
    let literals: Vec<String> = hosts.iter().map(|hostname| sql::string(hostname)).collect();
    if literals.is_empty() { "false".to_owned() } else { format!("hostname in ({})", literals.join(", ")) }
}

fn unreadable(error: impl std::fmt::Display) -> Failure {
    Failure::failed(format!("cannot read the table `metrics`: {error}"))
}

/// The fleet, as queries see it. A listener that does not answer fails the query only if that listener was reachable
/// when the command began.
struct ReachablePeers {
    fleet: Fleet,
    unreachable: BTreeSet<String>,
}

impl Peers for ReachablePeers {
    fn snapshot(&self, latest: i64, permissions: Permissions) -> BoxFuture<'_, Result<PeerSnapshot, ArrowError>> {
        Box::pin(async move {
            let mut snapshot = self.fleet.snapshot(latest, permissions).await?;
            snapshot.coverage.missing.retain(|name, _| !self.unreachable.contains(name));
            Ok(snapshot)
        })
    }

    fn status(&self) -> BoxFuture<'_, Result<FleetStatus, ArrowError>> {
        self.fleet.status()
    }
}

/// The result of [`MetricsTable::rows`].
pub(super) struct Rows(ResultRows);

impl Rows {
    /// The next few rows; `None` at the end.
    pub(super) async fn next(&mut self) -> Result<Option<Vec<Row>>, Failure> {
        let Some(batch) = self.0.next().await.transpose().map_err(unreadable)? else { return Ok(None) };
        let columns = Columns::new(&batch)?;
        Ok(Some((0..batch.num_rows()).filter_map(|row| columns.row(row)).collect()))
    }
}

/// The typed columns of one batch of [`Rows`].
struct Columns {
    timestamp: Int64Array,
    window_seconds: Float64Array,
    hostname: StringArray,
    name: StringArray,
    kind: StringArray,
    tags: MapArray,
    tag_keys: StringArray,
    tag_values: StringArray,
    count: Float64Array,
    sum: Float64Array,
    min: Float64Array,
    max: Float64Array,
    value: Float64Array,
    samples: Int64Array,
    sum_squares: Float64Array,
    std: Float64Array,
    median: Float64Array,
    percentiles: MapArray,
    percentile_keys: StringArray,
    percentile_values: Float64Array,
}

impl Columns {
    fn new(batch: &RecordBatch) -> Result<Columns, Failure> {
        let number = |name| numbers(column(batch, name)?);
        let map = |name| column(batch, name)?.as_map_opt().cloned().ok_or_else(|| unreadable("a map was expected"));
        let tags = map("tags")?;
        let percentiles = map("percentiles")?;
        Ok(Columns {
            timestamp: integers(column(batch, "timestamp")?)?,
            window_seconds: number("window_seconds")?,
            hostname: texts(column(batch, "hostname")?)?,
            name: texts(column(batch, "name")?)?,
            kind: texts(column(batch, "kind")?)?,
            tag_keys: texts(tags.keys())?,
            tag_values: texts(tags.values())?,
            tags,
            count: number("count")?,
            sum: number("sum")?,
            min: number("min")?,
            max: number("max")?,
            value: number("value")?,
            samples: integers(column(batch, "samples")?)?,
            sum_squares: number("sum_squares")?,
            std: number("std")?,
            median: number("median")?,
            percentile_keys: texts(percentiles.keys())?,
            percentile_values: numbers(percentiles.values())?,
            percentiles,
        })
    }

    /// Converts one row. Returns `None` for a row that carbon never got.
    fn row(&self, row: usize) -> Option<Row> {
        let end = self.timestamp.value(row);
        let length = (self.window_seconds.value(row) * SECOND as f64).round() as i64;
        // Early releases stored OpenTelemetry's points in rows that look like statsd windows, but carbon never got
        // them. Only the time tells them apart: a window ends at a multiple of its length, while a point has whatever
        // time its sender gave it.
        if length > 0 && end % length != 0 {
            return None;
        }
        let kinds = [MetricKind::Counter, MetricKind::Gauge, MetricKind::Set, MetricKind::Timer];
        let kind = kinds.into_iter().find(|kind| kind.name() == self.kind.value(row))?;
        let data = match kind {
            MetricKind::Counter => Some(MetricData::Counter { count: self.count.value(row) }),
            MetricKind::Gauge => self.value.is_valid(row).then(|| MetricData::Gauge { value: self.value.value(row) }),
            MetricKind::Set => Some(MetricData::Set { count: self.count.value(row) as u64 }),
            MetricKind::Timer if self.sum_squares.is_null(row) => return Some(Row::OldTimer { end }),
            MetricKind::Timer => Some(MetricData::Timer(Some(Box::new(self.timer(row))))),
        };
        let hostname = self.hostname.value(row).to_owned();
        let name = self.name.value(row).into();
        let tag = |entry| (self.tag_keys.value(entry).to_owned(), self.tag_values.value(entry).to_owned());
        let tags = entries(&self.tags, row).map(tag).collect();
        Some(match length {
            0 => Row::Timestamped(Timestamped {
                time: end,
                hostname,
                metric: Metric { name, tags, fresh: true, data: data? },
            }),
            _ => Row::OfWindow(WindowRow { end, length, hostname, name, kind: kind.name(), tags, data }),
        })
    }

    fn timer(&self, row: usize) -> Timer {
        let samples = self.samples.value(row);
        let statistic = |entry| (self.percentile_keys.value(entry), self.percentile_values.value(entry));
        let statistics: BTreeMap<&str, f64> = entries(&self.percentiles, row).map(statistic).collect();
        Timer {
            count: self.count.value(row),
            samples: samples.cast_unsigned(),
            sum: self.sum.value(row),
            sum_squares: self.sum_squares.value(row),
            lower: self.min.value(row),
            upper: self.max.value(row),
            mean: self.sum.value(row) / samples as f64,
            median: self.median.value(row),
            std: self.std.value(row),
            percentiles: statistics.keys().filter_map(|key| percentile(key, &statistics)).collect(),
            sketch: Vec::new(),
        }
    }
}

/// Rebuilds a percentile from the key of its count, such as `count_99_9` or `count_top5`. Other keys give `None`.
fn percentile(key: &str, statistics: &BTreeMap<&str, f64>) -> Option<Percentile> {
    let percent = key.strip_prefix("count_")?.replace("top", "-").replace('_', ".").parse().ok()?;
    let [count, mean, bound, sum, sum_squares] =
        percentile_names(percent).map(|name| statistics.get(name.as_str()).copied());
    Some(Percentile { percent, count: count? as u64, mean: mean?, bound: bound?, sum: sum?, sum_squares: sum_squares? })
}

/// The positions of a row's entries among the keys and values of a map column.
fn entries(map: &MapArray, row: usize) -> Range<usize> {
    if map.is_null(row) { 0..0 } else { map.value_offsets()[row] as usize..map.value_offsets()[row + 1] as usize }
}

fn column<'a>(batch: &'a RecordBatch, name: &str) -> Result<&'a ArrayRef, Failure> {
    batch.column_by_name(name).ok_or_else(|| unreadable(format!("the result has no column {name}")))
}

fn texts(column: &ArrayRef) -> Result<StringArray, Failure> {
    Ok(cast(column, &DataType::Utf8).map_err(unreadable)?.as_string().clone())
}

fn numbers(column: &ArrayRef) -> Result<Float64Array, Failure> {
    Ok(cast(column, &DataType::Float64).map_err(unreadable)?.as_primitive().clone())
}

/// Casts a column of integers, or of timestamps in µs, to `i64`.
fn integers(column: &ArrayRef) -> Result<Int64Array, Failure> {
    Ok(cast(column, &DataType::Int64).map_err(unreadable)?.as_primitive().clone())
}
