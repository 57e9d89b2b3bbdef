//! The series of the table `metrics`: statsd and OTLP, translated as they are read.
//!
//! | stored | becomes |
//! |---|---|
//! | gauge, set | a gauge |
//! | counter | a counter |
//! | timer | the counters `_count`, `_sum` and `_bucket`; from statsd or an OTLP summary, also gauges with `quantile` |
//!
//! Stored series that get the same labels are combined.
mod counters;
mod names;
mod sketch;

pub(super) use counters::{Counters, SharedSteps};

use super::packed::Packed;
use super::{column, conditions};
use crate::labels::{BOUND, Labels, NAME};
use crate::storage::{Metadata, STALE, Selection, Visit};
use arrow::array::{Array, AsArray, BinaryArray, Float64Array, Int64Array, MapArray, RecordBatch, StringArray};
use arrow::datatypes::Float64Type;
use counters::{Counter, IDLE_MILLISECONDS, Increment, Ladder};
use hashbrown::HashMap;
use metlog_engine::{Error, SeriesScan};
use metlog_model::table::Table;
use names::Stored;
use std::collections::{BTreeMap, BTreeSet};

const QUANTILE: &str = "quantile";
/// statsd_exporter's default quantiles.
const QUANTILES: [f64; 3] = [0.5, 0.9, 0.99];
/// The memory of a known series besides its text.
const SERIES_BYTES: usize = 512;

/// The series that a scan has found so far.
pub(super) struct Metrics<'s> {
    selection: Selection<'s>,
    has_values: bool,
    now: i64,
    /// By a stored series' texts, its place in `targets`.
    known: HashMap<Vec<u8>, usize>,
    targets: Vec<Targets>,
    output: Output,
    ladder: Option<Ladder>,
    pub(super) metadata: BTreeSet<Metadata>,
    bins: Vec<(f64, f64)>,
}

/// Where the rows of a stored series go, as far as the selection wants them.
#[derive(Default)]
struct Targets {
    gauge: Option<usize>,
    count: Option<usize>,
    sum: Option<usize>,
    buckets: Option<usize>,
    /// The labels of a timer, if some of its quantiles may be wanted, and the gauge of each quantile so far.
    summary: Option<Labels>,
    quantiles: Vec<(f64, Option<usize>)>,
    is_otlp: bool,
    divisor: f64,
}

/// The translated series, each with its place in the list beside it.
#[derive(Default)]
struct Output {
    gauge_places: BTreeMap<Labels, usize>,
    gauges: Vec<Packed>,
    counter_places: BTreeMap<(Labels, bool), usize>,
    counters: Vec<Vec<Increment>>,
    has_values: bool,
    bytes: usize,
}

fn place<K: Ord, V: Default>(places: &mut BTreeMap<K, usize>, list: &mut Vec<V>, key: K) -> usize {
    *places.entry(key).or_insert_with(|| {
        list.push(V::default());
        list.len() - 1
    })
}

impl Output {
    fn gauge(&mut self, labels: Labels) -> usize {
        place(&mut self.gauge_places, &mut self.gauges, labels)
    }

    fn counter(&mut self, labels: Labels, is_histogram: bool) -> usize {
        place(&mut self.counter_places, &mut self.counters, (labels, is_histogram))
    }

    fn set(&mut self, gauge: usize, time: i64, value: f64) {
        if self.has_values {
            self.bytes -= self.gauges[gauge].memory_bytes();
            self.gauges[gauge].push(time, value);
            self.bytes += self.gauges[gauge].memory_bytes();
        }
    }

    /// Without values, one increment shows that the counter exists.
    fn add(&mut self, counter: usize, increment: Increment) {
        let increments = &mut self.counters[counter];
        if self.has_values || increments.is_empty() {
            self.bytes -= increments.capacity() * size_of::<Increment>();
            increments.push(increment);
            self.bytes += increments.capacity() * size_of::<Increment>();
        }
    }
}

/// The values of a row.
struct Row<'r> {
    /// With the value 0, in the first step.
    window: Increment,
    count: Option<f64>,
    /// Scaled like `count`.
    sum: Option<f64>,
    value: Option<f64>,
    sketch: Option<&'r [u8]>,
}

impl<'s> Metrics<'s> {
    pub(super) fn new(selection: &Selection<'s>, has_values: bool, now: i64) -> Metrics<'s> {
        let known = Default::default();
        let targets = Default::default();
        let metadata = Default::default();
        let bins = Default::default();
        let output = Output { has_values, ..Output::default() };
        Metrics { selection: *selection, has_values, now, known, targets, output, ladder: None, metadata, bins }
    }

    pub(super) fn share_steps(&mut self, shared: &mut SharedSteps) {
        self.ladder.iter_mut().for_each(|ladder| ladder.share(shared));
    }

    pub(super) fn has_buckets(&self) -> bool {
        self.ladder.is_some()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.output.gauges.is_empty() && self.output.counters.is_empty()
    }

    /// Visits the gauges, and returns the rest.
    pub(super) fn visit_gauges(self, visit: Visit<'_>) -> Result<Counters, Error> {
        let Output { gauge_places, mut gauges, counter_places, mut counters, .. } = self.output;
        let mut times = Vec::new();
        let mut values = Vec::new();
        for (labels, at) in gauge_places {
            std::mem::take(&mut gauges[at]).unpack(&mut times, &mut values);
            let first = times.partition_point(|time| *time < self.selection.start);
            let end = times.partition_point(|time| *time <= self.selection.end);
            if first < end || !self.has_values {
                visit(labels, &times[first..end], &values[first..end])?;
            }
        }
        let counter = |((labels, is_histogram), at): ((Labels, bool), usize)| Counter {
            labels,
            is_histogram,
            increments: std::mem::take(&mut counters[at]),
        };
        let counters = counter_places.into_iter().map(counter).filter(|it| !it.increments.is_empty()).collect();
        Ok(Counters { counters, steps: self.ladder.as_ref().map(Ladder::steps).unwrap_or_default(), now: self.now })
    }

    pub(super) fn into_series(self) -> impl Iterator<Item = Labels> + use<'s> {
        let selection = self.selection;
        let gauges = self.output.gauge_places.keys().cloned().collect::<Vec<_>>();
        let counters = self.visit_gauges(&mut |_, _, _| Ok(())).ok().into_iter();
        let of_counters = counters.flat_map(move |Counters { counters, steps, .. }| {
            counters.into_iter().flat_map(move |counter| counter.series(&steps, &selection))
        });
        gauges.into_iter().chain(of_counters.map(|(_, labels)| labels))
    }

    /// Translates a stored series, and matches what it becomes.
    fn targets_of(&mut self, stored: Stored<'_>) -> Targets {
        let labels = stored.labels();
        let selection = self.selection;
        let output = &mut self.output;
        let wanted = |labels: Labels, except: &str| {
            let mut matchers = selection.matchers.iter().filter(|matcher| matcher.name != except);
            matchers.all(|matcher| matcher.accepts(labels.get(&matcher.name))).then_some(labels)
        };
        let part = |suffix: &str| labels.with(NAME, &[labels.get(NAME), suffix].concat());
        let mut targets = Targets { is_otlp: stored.is_otlp(), divisor: stored.divisor(), ..Targets::default() };
        let kind = match stored.kind {
            "counter" => {
                targets.count = wanted(labels.clone(), "").map(|labels| output.counter(labels, false));
                "counter"
            }
            "timer" => {
                targets.count = wanted(part("_count"), "").map(|labels| output.counter(labels, false));
                targets.sum = wanted(part("_sum"), "").map(|labels| output.counter(labels, false));
                targets.buckets = wanted(part("_bucket"), BOUND).map(|labels| output.counter(labels, true));
                targets.summary = wanted(labels.clone(), QUANTILE);
                "histogram"
            }
            _ => {
                targets.gauge = wanted(labels.clone(), "").map(|labels| output.gauge(labels));
                "gauge"
            }
        };
        let name = labels.get(NAME).to_owned();
        let kind = kind.to_owned();
        self.metadata.insert(Metadata { name, kind, help: String::new(), unit: stored.unit() });
        targets
    }

    fn add_row(&mut self, at: usize, row: &Row<'_>) -> Result<(), Error> {
        let Targets { gauge, count, sum, buckets, is_otlp, divisor, .. } = self.targets[at];
        if let Some(gauge) = gauge {
            self.output.set(gauge, row.window.end, row.value.or(row.count).unwrap_or(STALE));
        }
        for (counter, value) in [(count, row.count), (sum, row.sum.map(|sum| sum / divisor))] {
            if let Some(counter) = counter {
                self.output.add(counter, Increment { value: value.unwrap_or_default(), ..row.window });
            }
        }
        let wants_quantiles = !is_otlp && self.targets[at].summary.is_some();
        let Some(sketch) = row.sketch.filter(|_| buckets.is_some() || wants_quantiles) else { return Ok(()) };
        sketch::read(sketch, &mut self.bins)?;
        if wants_quantiles {
            for rank in QUANTILES {
                self.set_quantile(at, rank, row.window.end, sketch::quantile(&self.bins, rank) / divisor);
            }
        }
        let Some(buckets) = buckets else { return Ok(()) };
        // A sketch's weights are whole numbers, but the bucket `+Inf` must equal `_count`.
        let weight = row.count.map_or(1.0, |count| count / self.bins.iter().map(|(_, count)| count).sum::<f64>());
        let ladder = self.ladder.get_or_insert_with(|| Ladder::new(&self.selection));
        let mut bins =
            self.bins.iter().map(|(value, count)| (ladder.step(value / divisor), *count)).collect::<Vec<_>>();
        bins.dedup_by(|(step, count), (kept_step, kept)| {
            *kept += if step == kept_step { *count } else { 0.0 };
            step == kept_step
        });
        for (step, count) in bins {
            ladder.mark_used(step);
            self.output.add(buckets, Increment { step: step as u32, value: count * weight, ..row.window });
        }
        Ok(())
    }

    fn set_quantile(&mut self, at: usize, rank: f64, time: i64, value: f64) {
        let Targets { summary: Some(labels), quantiles, .. } = &mut self.targets[at] else { return };
        let gauge = quantiles.iter().find(|(known, _)| *known == rank).map(|(_, gauge)| *gauge).unwrap_or_else(|| {
            let labels = Some(labels.with(QUANTILE, &rank.to_string())).filter(|it| self.selection.accepts(it));
            let gauge = labels.map(|labels| self.output.gauge(labels));
            quantiles.push((rank, gauge));
            gauge
        });
        if let Some(gauge) = gauge {
            self.output.set(gauge, time, value);
        }
    }

    /// An OTLP summary has no sketch, but its sender's quantiles under names such as `upper_99_9`.
    fn add_summary(&mut self, at: usize, time: i64, percentiles: &MapArray, row: usize) {
        let names = percentiles.keys().as_string::<i32>();
        let values = percentiles.values().as_primitive::<Float64Type>();
        for entry in entries(percentiles, row) {
            let percent = names.value(entry).strip_prefix("upper_").map(|it| format!("{}e-2", it.replace('_', ".")));
            if let Some(rank) = percent.and_then(|percent| percent.parse().ok()) {
                self.set_quantile(at, rank, time, values.value(entry));
            }
        }
    }
}

fn entries(maps: &MapArray, row: usize) -> std::ops::Range<usize> {
    maps.value_offsets()[row] as usize..maps.value_offsets()[row + 1] as usize
}

impl Metrics<'_> {
    /// The scan. Without values, it need only find each series.
    pub(super) fn scan(selection: &Selection<'_>, has_values: bool) -> SeriesScan {
        let start = selection.start.saturating_sub(if has_values { IDLE_MILLISECONDS } else { 0 });
        let series = ["name", "kind", "hostname", "tags"];
        let values = ["window_seconds", "count", "sum", "value", "samples", "sketch", "percentiles"];
        SeriesScan {
            table: Table::Metrics,
            columns: [&series[..], &values].concat(),
            dictionary: None,
            times: conditions::times(start, selection.end),
            conditions: Vec::from_iter(names::condition(selection)),
            needs_all_rows: has_values,
        }
    }

    pub(super) fn add(&mut self, rows: &RecordBatch) -> Result<(), Error> {
        let text = |name| column::<StringArray>(rows, name);
        let number = |name| column::<Float64Array>(rows, name);
        let names = text("name")?;
        let kinds = text("kind")?;
        let hostnames = text("hostname")?;
        let seconds = number("window_seconds")?;
        let counts = number("count")?;
        let sums = number("sum")?;
        let values = number("value")?;
        let tags = column::<MapArray>(rows, "tags")?;
        let percentiles = column::<MapArray>(rows, "percentiles")?;
        let samples = column::<Int64Array>(rows, "samples")?;
        let sketches = column::<BinaryArray>(rows, "sketch")?;
        let times = column::<arrow::array::TimestampMicrosecondArray>(rows, "timestamp")?;
        let keys = tags.keys().as_string::<i32>();
        let texts = tags.values().as_string::<i32>();
        let mut key = Vec::new();
        let mut pairs = Vec::new();
        for row in 0..rows.num_rows() {
            pairs.clear();
            pairs.extend(entries(tags, row).map(|entry| (keys.value(entry), texts.value(entry))));
            let name = names.value(row);
            let kind = kinds.value(row);
            let hostname = hostnames.value(row);
            key.clear();
            for text in [name, kind, hostname].into_iter().chain(pairs.iter().flat_map(|(key, value)| [*key, *value])) {
                key.extend_from_slice(text.as_bytes());
                // UTF-8 never has this byte.
                key.push(0xff);
            }
            let at = self.known.get(&key).copied().unwrap_or(self.targets.len());
            if at == self.targets.len() {
                let targets = self.targets_of(Stored { name, kind, hostname, tags: &pairs });
                self.targets.push(targets);
                self.known.insert(key.clone(), at);
                self.output.bytes += 4 * key.len() + SERIES_BYTES;
            }
            let number = |numbers: &Float64Array| numbers.is_valid(row).then(|| numbers.value(row));
            // Rounded up, a window ends within a range of whole milliseconds exactly if it does in SQL.
            let end = (times.value(row) + 999) / 1_000;
            let length = (seconds.value(row) * 1e3).round() as i64;
            let received = (samples.is_valid(row) && samples.value(row) > 0).then(|| samples.value(row) as f64);
            let sum = number(sums).map(|sum| sum * number(counts).zip(received).map_or(1.0, |(all, some)| all / some));
            let window = Increment { end, length, step: 0, value: 0.0 };
            let sketch = sketches.is_valid(row).then(|| sketches.value(row));
            self.add_row(at, &Row { window, count: number(counts), sum, value: number(values), sketch })?;
            if sketch.is_none() && self.targets[at].summary.is_some() {
                self.add_summary(at, end, percentiles, row);
            }
        }
        Ok(())
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.output.bytes
    }
}
