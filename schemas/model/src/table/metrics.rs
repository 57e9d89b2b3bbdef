//! The `metrics` table: one row per series and window, and the conversion from closed windows to rows.
//!
//! Rows come from two sources:
//!
//! - For a window, `push_window` appends a row for each series that is *fresh*, which means that it received a value in
//!   that window.
//! - A `Row` was aggregated by its sender, as is a point of OTLP. `push_point` appends such a row, and `push_row` is a
//!   short form of that method.
//!
//! The map column `percentiles` serves both sources. Besides a timer's percentiles, it holds the details from which an
//! OTLP point can be restored as it was sent, under keys that start with `otlp.`.
use super::{Column, ColumnEncoding, Definition, Owner, RowBuilder, Table, TableRows, map_type, timestamp_type};
use crate::carbon::percentile_names;
use crate::column::{map_of, timestamps};
use crate::packed::{Packed, map};
use crate::sent::{Description, Origin, SentPoint, TagSource};
use crate::streams::{StreamColumn, batch_with_types, expand};
use crate::window::{Metric, MetricData, Window};
use arrow::array::{
    ArrayRef, BinaryBuilder, Float64Builder, Int64Builder, MapBuilder, MapFieldNames, RecordBatch, StringBuilder,
};
use arrow::datatypes::DataType::{Binary, Float64, Int64, Utf8};
use arrow::error::ArrowError;
use std::borrow::Cow;
use std::collections::HashSet;
use std::sync::Arc;

/// Points share the tags of a resource that has more text than this. A smaller resource is simply copied to each row.
pub const COPIED_RESOURCE_BYTES_MAX: usize = 1_024;

/// See [`super::Table::definition`].
pub(super) fn definition() -> Definition {
    let number = &[ColumnEncoding::Number];
    Definition::new(
        "One row per series and window in which it received a value. A series is identified by name, kind and tags.",
        &["timestamp"],
        vec![
            Column::new(
                "timestamp",
                timestamp_type(),
                &[ColumnEncoding::Time],
                "end of the window, exclusive: an hour's last window has the next hour's `timestamp`, `dt` and `hour`",
            ),
            Column::new("window_seconds", Float64, number, "length of the window"),
            Column::new(
                "name",
                Utf8,
                &[ColumnEncoding::Label],
                "metric name, sanitised for Graphite as in Etsy's statsd",
            ),
            Column::new(
                "kind",
                Utf8,
                &[ColumnEncoding::Word],
                "`counter`, `gauge`, `set` or `timer`; histograms and distributions are timers",
            ),
            Column::new("tags", map_type(), &[ColumnEncoding::Word, ColumnEncoding::Word], "tags; may be empty"),
            Column::new("hostname", Utf8, &[ColumnEncoding::Word], "the listener's host name"),
            Column::new(
                "count",
                Float64,
                number,
                "counter: increments; timer: samples; both scaled by the sample rate. Set: distinct values. \
                 Null for a gauge",
            )
            .or_null(),
            Column::new(
                "sum",
                Float64,
                number,
                "counter: same as `count`; timer: sum of the samples as received, not scaled. Otherwise null",
            )
            .or_null(),
            Column::new("min", Float64, number, "timer: smallest sample. Otherwise null").or_null(),
            Column::new("max", Float64, number, "timer: largest sample. Otherwise null").or_null(),
            Column::new("value", Float64, number, "gauge: last value. Otherwise null").or_null(),
            Column::new(
                "sketch",
                Binary,
                &[ColumnEncoding::Text],
                "timer: a DDSketch of the samples, weighted by the sample rate. Otherwise null",
            )
            .or_null(),
            // This column was added in version 0.2, so it is null in rows that were stored earlier.
            Column::new(
                "samples",
                Int64,
                number,
                "timer: number of samples as received, not scaled, so that `sum / samples` is their mean. 1 for a statsd \
                 value with a timestamp. Otherwise null, and in rows older than this column",
            )
            .or_null(),
            Column::new(
                "window_start",
                timestamp_type(),
                &[ColumnEncoding::Time],
                "start of the window: `date_trunc('hour', window_start)` is the hour in which the values arrived. Null \
                 in rows older than this column",
            )
            .or_null(),
            Column::new("sum_squares", Float64, number, "timer: sum of the squares of the samples. Otherwise null").or_null(),
            // The standard deviation has a column, because deriving it from `sum_squares` loses precision for a large
            // mean.
            Column::new("std", Float64, number, "timer: standard deviation of the samples. Otherwise null").or_null(),
            Column::new("median", Float64, number, "timer: exact median of the samples. Otherwise null").or_null(),
            // This column is a map, because the percentiles are configurable but the set of columns must stay stable.
            Column::new(
                "percentiles",
                map_of(Float64),
                &[ColumnEncoding::Word, ColumnEncoding::Text],
                "timer: exact statistics of the samples within each of `statsd.percentiles`, by their names in Graphite: \
                 `percentiles['upper_90']`, and `mean_90`, `sum_90`, `sum_squares_90`, `count_90`. OTLP: \
                 also [what was sent](#otlp-metrics). Otherwise null",
            )
            .or_null(),
        ],
    )
    .of_sums()
    .with_key(&["timestamp", "name", "kind", "hostname"]).owned_by(Owner::Series)
}

/// Converts windows to rows of `metrics`, skipping the series that received no value. A counter's `count` and `sum` are
/// the same number.
///
/// # Errors
/// Only if Arrow refuses the columns, which would be a bug.
pub fn metrics_rows<'a>(windows: impl IntoIterator<Item = &'a Window>) -> Result<RecordBatch, ArrowError> {
    let mut rows = MetricRows::default();
    for window in windows {
        rows.push_window(window);
    }
    rows.finish()
}

/// A row aggregated by the sender rather than by a window.
#[derive(Debug, Clone, Default)]
pub struct Row<'a> {
    /// The end of the interval, in µs since 1970 UTC.
    pub time: i64,
    /// The start of the interval, in µs since 1970 UTC; not after the end.
    pub start: i64,
    /// Name of the series.
    pub name: &'a str,
    /// The metric kind: `counter`, `gauge`, `set` or `timer`.
    pub kind: &'static str,
    /// Host of the sender; may be empty.
    pub hostname: &'a str,
    /// The series' tags, sorted by key, with unique keys.
    pub tags: &'a [(String, String)],
    /// The `count` column.
    pub count: Option<f64>,
    /// The `sum` column.
    pub sum: Option<f64>,
    /// The smallest sample of a timer.
    pub min: Option<f64>,
    /// The largest sample of a timer.
    pub max: Option<f64>,
    /// Value of a gauge.
    pub value: Option<f64>,
    /// The DDSketch of a timer.
    pub sketch: Option<Vec<u8>>,
    /// The number of samples of a timer.
    pub samples: Option<i64>,
}

/// Returns the sorted `tags`, plus each of the `constants` whose key the tags lack. Constants are tags that the
/// listener is configured to add to every row. The result is sorted too.
pub fn with_constants<'t>(tags: &'t [(String, String)], constants: &[(String, String)]) -> Cow<'t, [(String, String)]> {
    let mut merged = Cow::Borrowed(tags);
    for (key, value) in constants {
        if let Err(index) = merged.binary_search_by(|(known, _)| known.cmp(key)) {
            merged.to_mut().insert(index, (key.clone(), value.clone()));
        }
    }
    merged
}

/// Builds a batch for the `metrics` table.
#[derive(Debug)]
pub struct MetricRows {
    timestamp: Vec<i64>,
    seconds: Float64Builder,
    name: Packed,
    kind: Packed,
    /// Each row's tags, except those in `resources`, and the number of tags up to the end of each row.
    tag_keys: Packed,
    tag_values: Packed,
    tag_ends: Vec<i32>,
    /// The tags of each large resource, held once, and which resource each row has.
    resources: StreamColumn,
    hostname: Packed,
    /// The columns `count`, `sum`, `min`, `max` and `value`.
    numbers: [Float64Builder; 5],
    sketch: BinaryBuilder,
    samples: Int64Builder,
    start: Vec<i64>,
    /// The columns `sum_squares`, `std` and `median`.
    timer_statistics: [Float64Builder; 3],
    percentiles: MapBuilder<StringBuilder, Float64Builder>,
    /// A reusable buffer for the description of a point.
    description: String,
    text_bytes: usize,
    /// Tags that the listener is configured to add to every row that does not come from a window.
    constants: Vec<(String, String)>,
}

pub use MetricRows as Rows;

impl Default for MetricRows {
    fn default() -> Self {
        let parts = MapFieldNames { entry: "key_value".into(), key: "key".into(), value: "value".into() };
        MetricRows {
            timestamp: Vec::new(),
            seconds: Float64Builder::new(),
            name: Packed::default(),
            kind: Packed::default(),
            tag_keys: Packed::default(),
            tag_values: Packed::default(),
            tag_ends: Vec::new(),
            resources: StreamColumn::sorted(),
            hostname: Packed::default(),
            numbers: [(); 5].map(|()| Float64Builder::new()),
            sketch: BinaryBuilder::new(),
            samples: Int64Builder::new(),
            start: Vec::new(),
            timer_statistics: [(); 3].map(|()| Float64Builder::new()),
            percentiles: MapBuilder::new(Some(parts), StringBuilder::new(), Float64Builder::new()),
            description: String::new(),
            text_bytes: 0,
            constants: Vec::new(),
        }
    }
}

impl MetricRows {
    /// Appends the series that received a value in this window.
    pub fn push_window(&mut self, window: &Window) {
        for row in window.rows.iter().filter(|row| row.fresh) {
            self.push_metric(window, row);
        }
    }

    /// Appends the row of one series of a window.
    fn push_metric(&mut self, window: &Window, row: &Metric) {
        self.timestamp.push(window.end);
        self.seconds.append_value(window.length as f64 / crate::time::SECOND as f64);
        self.name.push(row.name.as_bytes());
        self.kind.push(row.data.kind());
        self.push_tags(&row.tags, &row.tags, &[]);
        self.hostname.push(window.hostname.as_bytes());
        self.text_bytes += row.name.len() + window.hostname.len();
        for (builder, number) in self.numbers.iter_mut().zip(numbers_of(&row.data)) {
            builder.append_option(number);
        }
        self.start.push(window.end - window.length);
        self.push_timer_statistics(&row.data);
        match &row.data {
            MetricData::Timer(Some(timer)) => {
                self.text_bytes += timer.sketch.len();
                self.sketch.append_value(&timer.sketch);
                self.samples.append_value(timer.samples.cast_signed());
            }
            // A timer without samples has no sketch.
            MetricData::Timer(None) => {
                self.sketch.append_null();
                self.samples.append_value(0);
            }
            _ => {
                self.sketch.append_null();
                self.samples.append_null();
            }
        }
    }

    /// Sets tags that are added to all later rows, except rows from a window. A row's own tag takes precedence over a
    /// constant with the same key.
    pub fn set_constants(&mut self, tags: &[(String, String)]) {
        tags.clone_into(&mut self.constants);
    }

    /// Appends a row that did not come from a window.
    pub fn push_row(&mut self, row: &Row<'_>) {
        self.push_point(row, &[], None);
    }

    /// Appends a row that did not come from a window, with the sender's quantiles as pairs of a rank from 0 to 1 and a
    /// value. If the row came from OTLP, `point` holds the details that the row's columns lack.
    pub fn push_point(&mut self, row: &Row<'_>, quantiles: &[(f64, f64)], point: Option<SentPoint<'_>>) {
        let at_rank = |wanted: f64| quantiles.iter().find(|(rank, _)| *rank == wanted).map(|(_, value)| *value);
        self.timestamp.push(row.time);
        self.seconds.append_value((row.time - row.start) as f64 / crate::time::SECOND as f64);
        self.name.push(row.name);
        self.kind.push(row.kind);
        let tags = with_constants(row.tags, &self.constants);
        self.push_tags(row.tags, &tags, point.map_or(&[], |point| point.tags));
        self.hostname.push(row.hostname);
        self.text_bytes += row.name.len() + row.hostname.len();
        // If the sender gave no minimum or maximum, its quantiles at the ranks 0 and 1 are used instead.
        let numbers = [row.count, row.sum, row.min.or(at_rank(0.0)), row.max.or(at_rank(1.0)), row.value];
        for (builder, number) in self.numbers.iter_mut().zip(numbers) {
            builder.append_option(number);
        }
        self.text_bytes += row.sketch.as_ref().map_or(0, Vec::len);
        self.sketch.append_option(row.sketch.as_deref());
        self.samples.append_option(row.samples);
        self.start.push(row.start);
        // Of `sum_squares`, `std` and `median`, the quantiles give only the median.
        for (builder, number) in self.timer_statistics.iter_mut().zip([None, None, at_rank(0.5)]) {
            builder.append_option(number);
        }
        let has_quantiles = self.push_quantiles(quantiles);
        if let Some(point) = point {
            self.push_point_details(row.tags, &tags, point);
        }
        // This ends the row's map, which is null if it has no entries.
        let _ = self.percentiles.append(has_quantiles || point.is_some());
    }

    /// Appends the `stored` tags of the last row: the `sent_tags`, which come from `sources`, and the constants.
    fn push_tags(&mut self, sent_tags: &[(String, String)], stored: &[(String, String)], sources: &[TagSource]) {
        let of_resource = sent_tags.iter().zip(sources).filter(|(_, source)| source.origin == Origin::Resource);
        let resource = of_resource.map(|((key, value), _)| (key.as_bytes(), value.as_bytes()));
        let resource_bytes: usize = resource.clone().map(|(key, value)| key.len() + value.len()).sum();
        let is_shared = resource_bytes > COPIED_RESOURCE_BYTES_MAX;
        if is_shared {
            let rows = self.timestamp.len();
            self.resources.share_all(resource.clone(), rows - 1..rows);
        }
        let mut resource = resource.peekable();
        for (key, value) in stored {
            self.text_bytes += key.len() + value.len();
            if !is_shared || resource.next_if(|(shared_key, _)| *shared_key == key.as_bytes()).is_none() {
                self.tag_keys.push(key);
                self.tag_values.push(value);
            }
        }
        self.tag_ends.push(self.tag_keys.len() as i32);
    }

    /// Stores a sender's quantiles in the `percentiles` map, under names such as `upper_90`. The rank 0 and repeated
    /// ranks are skipped. Returns true if any quantile was stored.
    fn push_quantiles(&mut self, quantiles: &[(f64, f64)]) -> bool {
        let mut names = HashSet::new();
        for (rank, value) in quantiles {
            // The percentage is rounded to 8 decimals, because 0.07 * 100 is not exactly 7 in floating point.
            let percent = (rank * 1e10).round() / 1e8;
            let [_count, _mean, name, ..] = percentile_names(percent);
            if *rank > 0.0 && names.insert(name.clone()) {
                self.percentiles.keys().append_value(&name);
                self.percentiles.values().append_value(*value);
                self.text_bytes += name.len() + size_of::<f64>();
            }
        }
        !names.is_empty()
    }

    /// Stores the details of an OTLP point in the `percentiles` map. The first key is a description of the series,
    /// which records the metric's type and the part of the request that each tag came from.
    ///
    /// `sent_tags` are the point's tags, and `point.tags` are their sources. `stored` also includes the listener's
    /// constant tags, which are recorded as attributes of the resource.
    fn push_point_details(
        &mut self,
        sent_tags: &[(String, String)],
        stored: &[(String, String)],
        point: SentPoint<'_>,
    ) {
        const ADDED: TagSource = TagSource { origin: Origin::Resource, is_numbered: false };
        // Both lists are sorted by key, so a stored tag is either the next of the point's tags, or a constant.
        let mut sent_tags = sent_tags.iter().zip(point.tags).peekable();
        let sources = stored.iter().map(|(key, _)| match sent_tags.next_if(|((sent_key, _), _)| sent_key == key) {
            Some((_, source)) => *source,
            None => ADDED,
        });
        self.description.clear();
        Description::write(point.metric_type, point.is_cumulative, sources, point.numbers, &mut self.description);
        point.sent.write(&self.description, |key, value| {
            self.percentiles.keys().append_value(key);
            self.percentiles.values().append_value(value);
            self.text_bytes += key.len() + size_of::<f64>();
        });
    }

    /// Appends a timer's exact statistics, which Graphite gets but a sketch does not hold. Appends nulls for other
    /// kinds.
    fn push_timer_statistics(&mut self, data: &MetricData) {
        let timer = if let MetricData::Timer(Some(timer)) = data { Some(timer) } else { None };
        let numbers = timer.map(|timer| [timer.sum_squares, timer.std, timer.median]);
        for (index, builder) in self.timer_statistics.iter_mut().enumerate() {
            builder.append_option(numbers.map(|numbers| numbers[index]));
        }
        let percentiles = timer.map_or(&[][..], |timer| &timer.percentiles);
        for percentile in percentiles {
            let values =
                [percentile.count as f64, percentile.mean, percentile.bound, percentile.sum, percentile.sum_squares];
            for (name, value) in percentile_names(percentile.percent).iter().zip(values) {
                self.percentiles.keys().append_value(name);
                self.percentiles.values().append_value(value);
                self.text_bytes += name.len() + size_of::<f64>();
            }
        }
        // This fails only if the key and value counts differ, which they never do.
        let _ = self.percentiles.append(!percentiles.is_empty());
    }
}

impl RowBuilder for MetricRows {
    fn len(&self) -> usize {
        self.timestamp.len()
    }

    fn text_bytes(&self) -> usize {
        self.text_bytes
    }

    fn finish(&mut self) -> Result<RecordBatch, ArrowError> {
        expand(&self.finish_compact()?)
    }

    fn finish_compact(&mut self) -> Result<RecordBatch, ArrowError> {
        self.text_bytes = 0;
        let mut columns: Vec<ArrayRef> = vec![
            timestamps(std::mem::take(&mut self.timestamp)),
            Arc::new(self.seconds.finish()),
            Arc::new(self.name.texts()?),
            Arc::new(self.kind.texts()?),
            self.resources.drain(map(&mut self.tag_ends, &mut self.tag_keys, &mut self.tag_values)?)?,
            Arc::new(self.hostname.texts()?),
        ];
        columns.extend(self.numbers.iter_mut().map(|builder| Arc::new(builder.finish()) as ArrayRef));
        columns.push(Arc::new(self.sketch.finish()));
        columns.push(Arc::new(self.samples.finish()));
        columns.push(timestamps(std::mem::take(&mut self.start)));
        columns.extend(self.timer_statistics.iter_mut().map(|builder| Arc::new(builder.finish()) as ArrayRef));
        columns.push(Arc::new(self.percentiles.finish()));
        batch_with_types(Table::Metrics.schema(), columns)
    }
}

impl TableRows for MetricRows {
    const TABLE: Table = Table::Metrics;
}

/// The values of the columns `count`, `sum`, `min`, `max` and `value`.
fn numbers_of(data: &MetricData) -> [Option<f64>; 5] {
    match data {
        MetricData::Counter { count } => [Some(*count), Some(*count), None, None, None],
        MetricData::Gauge { value } => [None, None, None, None, Some(*value)],
        MetricData::Set { count } => [Some(*count as f64), None, None, None, None],
        MetricData::Timer(None) => [Some(0.0), None, None, None, None],
        MetricData::Timer(Some(timer)) => {
            [Some(timer.count), Some(timer.sum), Some(timer.lower), Some(timer.upper), None]
        }
    }
}
