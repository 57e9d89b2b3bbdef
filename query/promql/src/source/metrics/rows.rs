//! Typed access to the rows that a scan of the `metrics` table returns.
use crate::source::column;
use crate::timing::Micros;
use arrow::array::{
    Array, AsArray, BinaryArray, Float64Array, Int64Array, MapArray, RecordBatch, StringArray,
    TimestampMicrosecondArray,
};
use arrow::datatypes::Float64Type;
use metlog_engine::Error;
use metlog_model::sent::sketch::weighted_sum;
use metlog_model::sent::{Sent, TimerTypes};
use metlog_model::time::SECOND;
use std::ops::Range;

/// The columns that a scan must read in addition to the timestamp and the series.
pub(super) const COLUMNS: [&str; 8] =
    ["window_seconds", "count", "sum", "min", "value", "samples", "sketch", "percentiles"];

/// The columns of one batch, downcast to their types.
pub(super) struct Columns<'b> {
    times: &'b TimestampMicrosecondArray,
    seconds: &'b Float64Array,
    counts: &'b Float64Array,
    sums: &'b Float64Array,
    minimums: &'b Float64Array,
    values: &'b Float64Array,
    samples: &'b Int64Array,
    sketches: &'b BinaryArray,
    percentiles: (&'b MapArray, &'b StringArray, &'b Float64Array),
}

/// One row of the `metrics` table, without the name, kind, host and tags that identify its series.
pub(super) struct Row<'b> {
    /// The start of the period that the row covers.
    pub(super) since: Micros,
    /// The end of that period.
    pub(super) end: Micros,
    pub(super) count: Option<f64>,
    /// The sum of the values. Like `count`, the sum is scaled up to include the values that a sampling client left out.
    pub(super) sum: Option<f64>,
    pub(super) min: Option<f64>,
    pub(super) value: Option<f64>,
    /// A timer's sketch, still encoded.
    pub(super) sketch: Option<&'b [u8]>,
    /// The encoded description of an OTLP metric, such as its type and the origin of each tag. `None` for statsd, and
    /// for the OTLP rows that earlier releases stored without a description.
    pub(super) description: Option<&'b str>,
    /// What an OTLP sender sent beyond the row's columns, such as its running total and its start time.
    pub(super) sent: Sent,
    /// The statsd types (`ms`, `h` or `d`) with which a timer's values were sent. Only `ms` implies a unit.
    pub(super) timer_types: TimerTypes,
    /// True if the row has no description and its times look like statsd's: either its period is aligned to the clock,
    /// or it is a value that was sent with its own timestamp.
    pub(super) has_statsd_times: bool,
    percentiles: (&'b StringArray, &'b Float64Array, Range<usize>),
}

fn entries(maps: &MapArray, row: usize) -> Range<usize> {
    maps.value_offsets()[row] as usize..maps.value_offsets()[row + 1] as usize
}

impl<'b> Columns<'b> {
    pub(super) fn new(rows: &'b RecordBatch) -> Result<Columns<'b>, Error> {
        let percentiles = column::<MapArray>(rows, "percentiles")?;
        Ok(Columns {
            times: column(rows, "timestamp")?,
            seconds: column(rows, "window_seconds")?,
            counts: column(rows, "count")?,
            sums: column(rows, "sum")?,
            minimums: column(rows, "min")?,
            values: column(rows, "value")?,
            samples: column(rows, "samples")?,
            sketches: column(rows, "sketch")?,
            percentiles: (
                percentiles,
                percentiles.keys().as_string(),
                percentiles.values().as_primitive::<Float64Type>(),
            ),
        })
    }

    pub(super) fn row(&self, at: usize, is_timer: bool) -> Row<'b> {
        let number = |numbers: &Float64Array| numbers.is_valid(at).then(|| numbers.value(at));
        let end = self.times.value(at);
        let length = (self.seconds.value(at) * SECOND as f64).round() as i64;
        let count = number(self.counts);
        let samples = self.samples.is_valid(at).then(|| self.samples.value(at) as f64);
        let sketches: &'b BinaryArray = self.sketches;
        let sketch = sketches.is_valid(at).then(|| sketches.value(at));
        let mut sum = number(self.sums);
        if let (Some(received), Some(count), Some(samples)) = (sum, count, samples)
            && samples > 0.0
        {
            sum = Some(weighted_sum(received, count, samples, sketch));
        }
        let (percentiles, keys, values) = self.percentiles;
        let entries = entries(percentiles, at);
        let (description, sent) = Sent::read(entries.clone().map(|it| (keys.value(it), values.value(it)))).unzip();
        // Apart from timers, only values that were sent with their own timestamp fill the `samples` column.
        let is_timestamped = samples.is_some() && !is_timer;
        Row {
            since: end.saturating_sub(length),
            end,
            count,
            sum,
            min: number(self.minimums),
            value: number(self.values),
            sketch,
            description,
            sent: sent.unwrap_or_default(),
            timer_types: sketch.map(TimerTypes::of).unwrap_or_default(),
            has_statsd_times: description.is_none() && (is_timestamped || (length > 0 && end % length == 0)),
            percentiles: (keys, values, entries),
        }
    }
}

impl<'b> Row<'b> {
    /// Returns all that the row says of how it was sent.
    pub(super) fn form(&self) -> (Option<&'b str>, TimerTypes, bool) {
        (self.description, self.timer_types, self.has_statsd_times)
    }

    /// Returns the quantiles that the sender of a summary computed, as `(rank, value)`. The key `upper_99_9` gives the
    /// rank 0.999, and the minimum has rank 0.
    pub(super) fn quantiles(&self) -> impl Iterator<Item = (f64, f64)> {
        let (keys, values, entries) = &self.percentiles;
        let rank = |key: &str| format!("{}e-2", key.strip_prefix("upper_")?.replace('_', ".")).parse().ok();
        let others = entries.clone().filter_map(move |entry| Some((rank(keys.value(entry))?, values.value(entry))));
        self.min.map(|min| (0.0, min)).into_iter().chain(others)
    }
}
