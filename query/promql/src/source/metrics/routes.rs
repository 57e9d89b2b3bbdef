//! Decides which Prometheus series a stored series becomes, and adds each row to these series.
//!
//! The decision is made once per stored series, and kept as [`Routes`]. For example, a statsd timer `wait` can feed
//! `wait_count`, `wait_sum`, `wait_bucket` and `wait{quantile="…"}`. A route is set only if the selection wants that
//! series.
//!
//! A timer's buckets and quantiles that were not stored are computed from the sketch.
//!
//! Each point of an OTLP sender is stored as one row. A cumulative point reports a running total, but its row usually
//! holds only the increase since the sender's previous point. The row's [`Link`] says how to get the total back:
//!
//! ```text
//! total sent   increase   link
//! 10           10         Restart    the total is the increase
//! 14           4          Follows    the total is the previous row's, plus the increase
//! 15           1          Total      the row also stores the total
//! none         none       End        the sender has marked the series as ended
//! ```
//!
//! This file does not add up the rows. It passes on each row's increase and total with a [`Stamp`], which holds the
//! row's period, its sending process and its link. The totals are rebuilt from these after the scan.
use super::ladder::Ladder;
use super::names::{Stored, TARGET_INFO};
use super::output::{Bounds, Cells, Kind, Stamp};
use super::rows::Row;
use super::{Metrics, Reading, warnings, windows};
use crate::functions::native::Native;
use crate::labels::{BOUND, Labels, NAME};
use crate::source::conditions;
use crate::storage::{Metadata, STALE};
use metlog_engine::{Error, ErrorKind, Values};
use metlog_model::sent::{Buckets, Description, Layout, Link, MetricType, TimerTypes, idle};
use std::cell::OnceCell;
use std::hash::BuildHasher;

pub(super) const QUANTILE: &str = "quantile";
/// The quantiles of a statsd timer. These are the defaults of statsd_exporter.
const QUANTILES: [f64; 3] = [0.5, 0.9, 0.99];
/// The label with which a selector chooses among statsd metrics of the same name. The label is not shown in results.
pub(super) const TYPE: &str = "__type__";
/// The scale (resolution) of the native histogram that is made from the sketch of a [`Form::Older`] row. This is the
/// finest scale whose buckets are still wider than the sketch's bins.
const SKETCH_SCALE: i32 = 5;
/// The tolerance for matching a quantile's rank, because a stored rank has only ten digits.
const RANK_TOLERANCE: f64 = 1e-10;
/// The estimated memory of an output series, excluding labels and rows.
const SERIES_BYTES: usize = 256;

/// How a stored series was sent.
enum Form {
    /// statsd, with the divisor that converts a timer's values to seconds where they are durations.
    Statsd(f64),
    Otlp(Description),
    /// Guessed to be OTLP. The series consists of older rows.
    Older,
}

/// The indexes of the output series that a stored series feeds. A series that is not wanted is `None`.
pub(super) struct Routes {
    form: Form,
    /// A hash of the stored series. [`Routes::stamp`] combines it with a point's start time, the time at which the
    /// sender began counting, to tell sending processes apart. The hash leaves out a histogram's scale and bounds, so
    /// that a process that changes these is still the same process.
    id: u64,
    gauge: Option<usize>,
    count: Option<usize>,
    sum: Option<usize>,
    /// The index of the histogram behind the `_bucket` series, and the index of a layer within it.
    buckets: Option<(usize, usize)>,
    native: Option<usize>,
    /// The `target_info` series, whose labels are the attributes of the sender's OTLP resource.
    resource: Option<usize>,
    /// The labels of the quantile series without `quantile`, if the selection may want any of these series.
    summary: Option<Labels>,
    /// Each rank seen so far, such as 0.99, with the index of its gauge if the selection wants that rank.
    quantiles: Vec<(f64, Option<usize>)>,
}

/// The labels by which a stored series can be selected.
struct Names<'r> {
    reading: &'r Reading<'r>,
    labels: Labels,
    stored: Stored<'r>,
    /// The former labels, which earlier releases gave to the series. Selectors that were written for these labels keep
    /// working. `None` if the labels are the same as `labels`.
    former: OnceCell<Option<Labels>>,
    /// The value of [`TYPE`] for a statsd series, and empty for OTLP.
    statsd_kind: &'r str,
}

impl Names<'_> {
    /// Returns the labels of the series whose name ends in `suffix`, if the selection wants that series. Matchers on
    /// the label `open` are ignored, because the caller adds that label (`le` or `quantile`) later. The former labels
    /// are used only if the selector explicitly asks for a former name or label.
    fn wanted(&self, suffix: &str, open: &str) -> Option<Labels> {
        let matchers = self.reading.selection.matchers;
        let suffixed = |labels: &Labels| match suffix {
            "" => labels.clone(),
            _ => labels.with(NAME, &[labels.get(NAME), suffix].concat()),
        };
        let is_accepted = |labels: &Labels| {
            // Match `__type__` against the statsd kind, although the series has no such label.
            let value = |name: &str| Some(self.statsd_kind).filter(|kind| name == TYPE && !kind.is_empty());
            let mut matchers = matchers.iter().filter(|matcher| matcher.name != open);
            matchers.all(|matcher| matcher.accepts(value(&matcher.name).unwrap_or(labels.get(&matcher.name))))
        };
        let labels = suffixed(&self.labels);
        if is_accepted(&labels) {
            return Some(labels);
        }
        let former = self.former.get_or_init(|| Some(self.stored.former_labels()).filter(|it| *it != self.labels));
        let former = former.as_ref().map(suffixed).filter(is_accepted)?;
        let is_former_label = |name: &str| labels.get(name).is_empty() && !former.get(name).is_empty();
        let has_former_name = former.get(NAME) != labels.get(NAME) && self.is_named(&former);
        (has_former_name || matchers.iter().any(|matcher| is_former_label(&matcher.name))).then_some(former)
    }

    /// Returns whether the selection names this series literally, rather than by a wildcard.
    fn is_named(&self, labels: &Labels) -> bool {
        let name = Values::Exactly(labels.get(NAME).to_owned());
        conditions::values(&self.reading.selection, NAME).is_some_and(|values| values.contains(&name))
    }
}

fn metadata_type(metric_type: MetricType) -> &'static str {
    match metric_type {
        MetricType::Gauge | MetricType::UpDown => "gauge",
        MetricType::Counter => "counter",
        MetricType::Histogram | MetricType::Exponential => "histogram",
        MetricType::Summary => "summary",
    }
}

impl Metrics<'_> {
    /// Translates a stored series, given its first row, and matches the resulting series against the selection. Returns
    /// the index of the new routes, or `None` if nothing is wanted.
    pub(super) fn route(&mut self, stored: Stored<'_>, row: &Row<'_>) -> Option<usize> {
        // An OTLP row stores a description, and a statsd timer stores its type, such as `ms`. A row with neither may be
        // an OTLP row from an earlier release, so guess whether it is.
        let own = row.description.and_then(Description::read);
        let is_untyped = row.timer_types == TimerTypes::UNKNOWN;
        let guessed = (own.is_none() && is_untyped).then(|| stored.guess_description(row.has_statsd_times)).flatten();
        let description = own.as_ref().or(guessed.as_ref());
        let labels = description.map_or_else(|| stored.statsd_labels(), |it| stored.otlp_labels(it));
        let kind = match (description, stored.kind) {
            (Some(description), _) => metadata_type(description.metric_type),
            (None, "timer") => "histogram",
            (None, "counter") => "counter",
            (None, _) => "gauge",
        };
        if !self.reading.has_values {
            let unit = description.map(|description| stored.unit(description)).unwrap_or_default();
            let name = labels.get(NAME).to_owned();
            self.metadata.insert(Metadata { name, kind: kind.to_owned(), help: String::new(), unit });
        }

        let resource = match (&own, &guessed) {
            _ if !self.may_want_targets => None,
            (Some(description), _) => {
                let labels = stored.target_labels(description).filter(|it| self.reading.selection.accepts(it));
                labels.map(|labels| self.resources.place(labels))
            }
            (None, Some(_)) => self.resources.place_of_older(&labels),
            (None, None) => None,
        };
        let id = self.hashers[0].hash_one((stored, description.map(|it| &it.tags)));
        let form = match (own, guessed) {
            (Some(description), _) => Form::Otlp(description),
            (None, Some(_)) => Form::Older,
            (None, None) if is_untyped => Form::Statsd(stored.guess_divisor()),
            (None, None) => Form::Statsd(if row.timer_types.has_milliseconds() { 1e3 } else { 1.0 }),
        };
        let reading = self.reading;
        let statsd_kind = if matches!(form, Form::Statsd(_)) { stored.kind } else { "" };
        let names = Names { reading: &reading, labels, stored, former: OnceCell::new(), statsd_kind };
        let routes = Routes { id, resource, ..self.routes_of(stored.kind, form, &names) };
        if let Some(gauge) = routes.gauge
            && idle::is_kept(statsd_kind, stored.hostname, stored.tags.iter().copied())
        {
            self.output.gauges.list[gauge].kept.get_or_insert_default().hostnames.push(stored.hostname.to_owned());
        }

        // Warn if a wanted series rests on a guess, such as a timer's unit. `has_durations` means that a wanted series
        // depends on that unit, and `has_counts` that any counter, bucket or quantile is wanted.
        let has_durations = routes.sum.is_some() || routes.buckets.is_some() || routes.summary.is_some();
        let has_counts = has_durations || routes.count.is_some() || routes.native.is_some();
        let is_of_target = routes.resource.is_some() && names.is_named(&Labels::new([(NAME, TARGET_INFO)]));
        let warning = match routes.form {
            Form::Older if has_counts || is_of_target => Some(warnings::OLDER_OTLP),
            Form::Statsd(_) if has_durations && is_untyped => Some(warnings::OLDER_TIMERS),
            Form::Statsd(_) if has_durations && row.timer_types.is_mixed() => Some(warnings::MIXED_TIMERS),
            _ => None,
        };
        self.output.warnings.extend(warning.map(str::to_owned));
        if has_counts || routes.gauge.is_some() {
            self.output.bytes += SERIES_BYTES + 2 * names.labels.bytes();
        } else if routes.resource.is_none() {
            return None;
        }
        self.output.bytes += size_of::<Routes>() + row.description.map_or(0, |key| 4 * key.len());
        self.routes.push(routes);
        Some(self.routes.len() - 1)
    }

    fn routes_of(&mut self, stored_kind: &str, form: Form, names: &Names<'_>) -> Routes {
        let output = &mut self.output;
        let kind = |of_statsd: Kind| if matches!(form, Form::Statsd(_)) { of_statsd } else { Kind::Otlp };
        let mut counter =
            |suffix, of_statsd| names.wanted(suffix, "").map(|it| output.counters.place(it, kind(of_statsd)));
        let (count, sum) = match stored_kind {
            "counter" => (counter("", Kind::Counter), None),
            "timer" => (counter("_count", Kind::Timer), counter("_sum", Kind::Timer)),
            _ => (None, None),
        };
        let gauge = match stored_kind {
            "counter" | "timer" => None,
            "set" => names.wanted("", "").map(|labels| output.gauges.place(labels, Kind::Set)),
            _ => names.wanted("", "").map(|labels| output.gauges.place(labels, kind(Kind::Gauge))),
        };
        // Decide the histogram's bounds, whether there are quantile series, and whether there is a native histogram.
        let (bounds, has_quantiles, is_native) = match &form {
            _ if stored_kind != "timer" => (None, false, false),
            Form::Statsd(_) => (Some(Bounds::Any), true, false),
            Form::Older => (Some(Bounds::Lost), true, names.is_named(&names.labels)),
            Form::Otlp(Description { metric_type: MetricType::Exponential, .. }) => (Some(Bounds::Any), false, true),
            Form::Otlp(Description { metric_type: MetricType::Summary, .. }) => (None, true, false),
            Form::Otlp(Description { numbers, .. }) => {
                let finite = numbers.iter().copied().filter(|bound| *bound < f64::INFINITY);
                (Some(Bounds::Declared(finite.chain([f64::INFINITY]).collect())), false, false)
            }
        };
        let buckets =
            bounds.and_then(|it| Some(output.histogram(names.wanted("_bucket", BOUND)?, kind(Kind::Timer), it)));
        let native = is_native.then(|| names.wanted("", "")).flatten().map(|it| output.natives.place(it, Kind::Otlp));
        let summary = has_quantiles.then(|| names.wanted("", QUANTILE)).flatten();
        Routes { form, id: 0, gauge, count, sum, buckets, native, resource: None, summary, quantiles: Vec::new() }
    }

    /// Makes room for a run of this many rows like `row`, so that a counter's list is not copied as it grows.
    pub(super) fn reserve(&mut self, at: usize, row: &Row<'_>, rows: usize) {
        let routes = &self.routes[at];
        for counter in [routes.count, routes.sum].into_iter().flatten().filter(|_| self.reading.has_values) {
            let counter = &mut self.output.counters.list[counter];
            self.output.bytes -= counter.memory_bytes();
            match routes.stamp(row).point {
                Some(_) => counter.points.reserve(rows),
                None => counter.increments.reserve(rows),
            }
            self.output.bytes += counter.memory_bytes();
        }
    }

    /// Adds a row to each output series in `self.routes[at]`. Unless `has_values`, the query wants only the labels of
    /// the series, and no samples.
    pub(super) fn add_row(&mut self, at: usize, row: &Row<'_>) -> Result<(), Error> {
        let Routes { form, gauge, count, sum, resource, .. } = &self.routes[at];
        let has_values = self.reading.has_values;
        let stamp = self.routes[at].stamp(row);
        let link = stamp.point.map(|(_, link)| link);
        if let Some(resource) = resource {
            self.resources.add(*resource, if has_values { row.end.div_euclid(1_000) } else { 0 });
        }
        if let Some(kept) = gauge.and_then(|gauge| self.output.gauges.list[gauge].kept.as_mut()) {
            kept.found.add(row.end);
        }
        if let Some(gauge) = gauge.filter(|_| has_values) {
            let (time, length) = form.time_and_length(row);
            let value =
                if row.sent.link == Link::Total { row.sent.total } else { row.value.or(row.count).unwrap_or(STALE) };
            self.output.set(gauge, time, length, value);
        }
        // A point without a number adds no sample, unless the point marks the end of the series.
        if has_values && row.count.is_none() && link != Some(Link::End) {
            return Ok(());
        }
        // The rest of the row goes to counters: first `_count` and `_sum` (or a plain counter), then the buckets.
        let (divisor, is_summary) = match form {
            Form::Statsd(divisor) => (*divisor, false),
            Form::Otlp(description) => (1.0, description.metric_type == MetricType::Summary),
            Form::Older => (1.0, false),
        };
        let has_sum = match link {
            Some(Link::End) => true,
            Some(Link::Total) => row.sent.total_sum.is_some(),
            _ => row.sum.is_some(),
        };
        // A missing sum means 0 for a summary, but unknown for a histogram.
        let sum = sum.filter(|_| has_sum || is_summary);
        let of_count = (*count, row.count.unwrap_or_default(), row.sent.total);
        let of_sum = (sum, row.sum.unwrap_or_default() / divisor, row.sent.total_sum.unwrap_or_default());
        for (counter, value, total) in [of_count, of_sum] {
            if let Some(counter) = counter {
                self.output.bytes += stamp.add_to(&mut self.output.counters.list[counter], has_values, value, total);
            }
        }
        let Routes { buckets, native, summary, .. } = &self.routes[at];
        if buckets.is_none() && native.is_none() && summary.is_none() {
            return Ok(());
        }
        self.bins.bins.clear();
        if row.sketch.is_some_and(|sketch| self.bins.read(sketch).is_none()) {
            return Err(Error::new(ErrorKind::Storage, "a timer's sketch cannot be read"));
        }
        self.add_buckets(at, row, stamp, divisor);
        self.add_native(at, row, stamp);
        self.add_quantiles(at, row, link == Some(Link::End));
        Ok(())
    }

    /// Returns the bucket counts of a row's increase: the stored counts if there are any, or else counts from the
    /// sketch.
    fn buckets(&self, layout: Layout<'_>, row: &Row<'_>) -> Buckets {
        if row.sent.buckets.is_empty() { layout.buckets_of(&self.bins) } else { row.sent.buckets.clone() }
    }

    fn add_buckets(&mut self, at: usize, row: &Row<'_>, mut stamp: Stamp, divisor: f64) {
        let Routes { form, buckets: Some((histogram, layer)), .. } = &self.routes[at] else { return };
        let count = row.count.unwrap_or_default();
        let (value, total) = match form {
            Form::Otlp(Description { metric_type: MetricType::Histogram, numbers, .. }) => {
                let cells = |buckets: &Buckets, count: f64| {
                    let bound = |index: i32| numbers.get(index as usize).copied().unwrap_or(f64::INFINITY);
                    let rest = count - buckets.iter().map(|(_, count)| *count as f64).sum::<f64>();
                    let buckets = buckets.iter().map(|((_, index), count)| (bound(*index), *count as f64));
                    Cells::new(buckets.chain((rest > 0.0).then_some((f64::INFINITY, rest))))
                };
                let increase = self.buckets(Layout::Bounds(numbers), row);
                (cells(&increase, count), cells(&row.sent.total_buckets, row.sent.total))
            }
            // An older row without a sketch is from a summary, which has no buckets.
            Form::Older if row.sketch.is_none() && (count > 0.0 || row.quantiles().next().is_some()) => return,
            _ => {
                // Cut the row's sketch into buckets at the bounds of the ladder.
                //
                // Unless the row ends the series, clear the stamp's `point`, so that only the row's increase is used.
                // An exponential histogram's totals are unusable here: when its scale changes, values that were already
                // counted would move to other buckets.
                stamp.point = stamp.point.filter(|(_, link)| *link == Link::End);
                // The counts in a sketch's bins are whole numbers, whereas the row's count can be fractional if the
                // client sampled. Rescale the bins, so that the `+Inf` bucket equals `_count`.
                let weight = count / self.bins.count();
                let ladder = self.output.ladder.get_or_insert_with(|| Ladder::new(&self.reading.selection));
                let bins = self.bins.bins.iter().map(|(value, count)| (ladder.admit(value / divisor), count * weight));
                (Cells::new(bins), Cells::default())
            }
        };
        let has_values = self.reading.has_values;
        self.output.bytes += if has_values { value.heap_bytes() + total.heap_bytes() } else { 0 };
        self.output.bytes +=
            stamp.add_to(&mut self.output.histograms.list[*histogram][*layer].1, has_values, value, total);
    }

    fn add_native(&mut self, at: usize, row: &Row<'_>, stamp: Stamp) {
        let Routes { form, native: Some(native), .. } = &self.routes[at] else { return };
        let scale = match form {
            Form::Otlp(description) => description.scale(),
            _ if row.sketch.is_some() => SKETCH_SCALE,
            _ => return,
        };
        let buckets = self.buckets(Layout::Scale(scale), row);
        let value = Native::new(row.count.unwrap_or_default(), row.sum.unwrap_or_default(), scale, &buckets);
        let total = Native::new(row.sent.total, row.sent.total_sum.unwrap_or_default(), scale, &row.sent.total_buckets);
        let has_values = self.reading.has_values;
        self.output.bytes += if has_values { value.heap_bytes() + total.heap_bytes() } else { 0 };
        self.output.bytes += stamp.add_to(&mut self.output.natives.list[*native], has_values, value, total);
    }

    fn add_quantiles(&mut self, at: usize, row: &Row<'_>, has_ended: bool) {
        let Routes { form, summary: Some(labels), quantiles: gauges, .. } = &mut self.routes[at] else { return };
        let quantiles: Vec<(f64, f64)> = match form {
            Form::Statsd(divisor) => QUANTILES.map(|rank| (rank, self.bins.quantile(rank) / *divisor)).into(),
            Form::Older if row.sketch.is_some() => return,
            Form::Older => row.quantiles().collect(),
            Form::Otlp(description) => {
                let sent: Vec<(f64, f64)> = row.quantiles().collect();
                let value = |rank: f64| sent.iter().find(|(known, _)| (known - rank).abs() <= RANK_TOLERANCE);
                let missing = if has_ended { STALE } else { f64::NAN };
                description.numbers.iter().map(|rank| (*rank, value(*rank).map_or(missing, |it| it.1))).collect()
            }
        };
        let kind = if matches!(form, Form::Statsd(_)) { Kind::Quantile } else { Kind::Otlp };
        let (time, length) = form.time_and_length(row);
        for (rank, value) in quantiles {
            let gauge = gauges.iter().find(|(known, _)| *known == rank).map(|(_, gauge)| *gauge).unwrap_or_else(|| {
                let labels = labels.with(QUANTILE, &rank.to_string());
                let is_wanted = self.reading.accepts_label(QUANTILE, &labels);
                self.output.bytes += SERIES_BYTES;
                gauges.push((rank, is_wanted.then(|| self.output.gauges.place(labels, kind))));
                gauges[gauges.len() - 1].1
            });
            if let Some(gauge) = gauge.filter(|_| self.reading.has_values) {
                self.output.set(gauge, time, length, value);
            }
        }
    }
}

impl Form {
    /// Returns the time of a row's gauge sample, and the length of the period that a statsd row sums up (0 for OTLP).
    /// Both are in milliseconds.
    fn time_and_length(&self, row: &Row<'_>) -> (i64, i64) {
        match self {
            Form::Statsd(_) => (windows::milliseconds(row.end), (row.end - row.since) / 1_000),
            Form::Otlp(_) | Form::Older => (row.end.div_euclid(1_000), 0),
        }
    }
}

impl Routes {
    /// Returns a row's period. For a cumulative point or the end of a series, the stamp also has the ID of the sending
    /// process and the row's link. Any other row is a plain increase.
    fn stamp(&self, row: &Row<'_>) -> Stamp {
        let link = match &self.form {
            Form::Otlp(description) => Some(row.sent.link).filter(|it| description.is_cumulative || *it == Link::End),
            Form::Older => row.count.is_none().then_some(Link::End),
            Form::Statsd(_) => None,
        };
        Stamp { since: row.since, end: row.end, point: link.map(|link| (self.id ^ row.sent.start.to_bits(), link)) }
    }
}
