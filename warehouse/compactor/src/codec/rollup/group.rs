//! Computes one row of a rollup. [`Columns`] reads rows of the table `metrics`, a [`Group`] combines the rows of one
//! series, and [`RollupRows`] turns the groups into columns again.
use crate::codec::series_keys::{SeriesBuilder, map_parts};
use crate::rollup::{Combine, MEASURES, schema};
use arrow::array::{
    Array, ArrayRef, AsArray, BinaryArray, BinaryBuilder, Float64Array, Float64Builder, Int64Array, Int64Builder,
    MapArray, MapBuilder, RecordBatch, StringArray, StringBuilder, TimestampMicrosecondArray,
};
use arrow::error::ArrowError;
use metlog_catalog::series::{SeriesColumns, SeriesKey};
use metlog_model::sent;
use metlog_model::table::timestamp_type;
use sketches_ddsketch::DDSketch;
use std::ops::Range;
use std::sync::Arc;

/// The estimated memory of one bin of a sketch.
const BIN_BYTES: usize = 8;
/// The estimated memory of one percentile.
const PERCENTILE_BYTES: usize = 64;

fn get<A: Array, T>(array: &A, row: usize, value: impl FnOnce(usize) -> T) -> Option<T> {
    array.is_valid(row).then(|| value(row))
}

fn entries(map: &MapArray, row: usize) -> Range<usize> {
    map.value_offsets()[row] as usize..map.value_offsets()[row + 1] as usize
}

/// The column `percentiles`, with the keys and the values of all its rows.
struct MapColumn<'b> {
    map: &'b MapArray,
    keys: &'b StringArray,
    values: &'b Float64Array,
}

/// The typed columns of a batch of `metrics`.
pub(super) struct Columns<'b> {
    pub(super) names: &'b StringArray,
    pub(super) times: &'b TimestampMicrosecondArray,
    kinds: &'b StringArray,
    series: SeriesColumns<'b>,
    counts: &'b Float64Array,
    samples: &'b Int64Array,
    sketches: &'b BinaryArray,
    percentiles: MapColumn<'b>,
    numbers: Vec<&'b Float64Array>,
}

impl<'b> Columns<'b> {
    /// Looks up the columns of a batch. Returns `None` if the rows are not metrics.
    pub(super) fn from_batch(rows: &'b RecordBatch) -> Option<Columns<'b>> {
        let column = |name| rows.column_by_name(name);
        let percentiles = column("percentiles")?.as_map_opt()?;
        Some(Columns {
            names: column("name")?.as_string_opt()?,
            times: column("timestamp")?.as_primitive_opt()?,
            kinds: column("kind")?.as_string_opt()?,
            series: SeriesColumns::new(rows).ok()?,
            counts: column("count")?.as_primitive_opt()?,
            samples: column("samples")?.as_primitive_opt()?,
            sketches: column("sketch")?.as_binary_opt()?,
            percentiles: MapColumn {
                map: percentiles,
                keys: percentiles.keys().as_string_opt()?,
                values: percentiles.values().as_primitive_opt()?,
            },
            numbers: MEASURES.iter().map(|it| column(it.source)?.as_primitive_opt()).collect::<Option<_>>()?,
        })
    }

    /// Writes the key of a row's group: that of its series, and then a timer's sample rate, because a mean must weigh
    /// rows with different rates.
    pub(super) fn write_key(&self, row: usize, key: &mut Vec<u8>) {
        key.clear();
        self.series.write_key(row, key);
        key.extend_from_slice(&self.weight(row).to_le_bytes());
    }

    /// How many calls a timer's sample stands for; 0 for other rows. The low precision hides errors of rounding.
    fn weight(&self, row: usize) -> f32 {
        let samples = get(self.samples, row, |at| self.samples.value(at)).filter(|samples| *samples != 0);
        let count = get(self.counts, row, |at| self.counts.value(at)).filter(|_| self.kinds.value(row) == "timer");
        count.zip(samples).map_or(0.0, |(count, samples)| (count / samples as f64) as f32)
    }
}

/// The combined rows of one series in one interval.
#[derive(Default)]
pub(super) struct Group {
    latest: Option<i64>,
    samples: Option<i64>,
    sketch: Option<DDSketch>,
    percentiles: Vec<(String, Option<f64>)>,
    numbers: [Option<f64>; MEASURES.len()],
}

impl Group {
    pub(super) fn add(&mut self, columns: &Columns<'_>, row: usize) {
        self.latest = self.latest.max(Some(columns.times.value(row)));
        if columns.samples.is_valid(row) {
            self.samples = Some(self.samples.unwrap_or_default().wrapping_add(columns.samples.value(row)));
        }
        for ((so_far, numbers), measure) in self.numbers.iter_mut().zip(&columns.numbers).zip(&MEASURES) {
            *so_far = measure.combine.apply(*so_far, get(*numbers, row, |at| numbers.value(at)));
        }
        let MapColumn { map, keys, values } = columns.percentiles;
        let entries = entries(map, row);
        for at in entries.clone() {
            let key = keys.value(at);
            let value = get(values, at, |at| values.value(at));
            // In a row from OpenTelemetry, the keys that start with `sent::PREFIX` are not percentiles, but details of
            // the data point as it was sent. Skip them, since they cannot be combined. Also skip a key that the row
            // repeats: a query of the original rows would see only the first, and the rollup must give the same result.
            if key.starts_with(sent::PREFIX) || (entries.start..at).any(|earlier| keys.value(earlier) == key) {
                continue;
            }
            match self.percentiles.iter_mut().find(|(known, _)| known == key) {
                Some((_, so_far)) => *so_far = Combine::of_percentile(key).apply(*so_far, value),
                None => self.percentiles.push((key.to_owned(), value)),
            }
        }
    }

    /// Merges a row's sketch into the group's. Returns `None` if the row's sketch is invalid, or has another accuracy.
    pub(super) fn add_sketch(&mut self, columns: &Columns<'_>, row: usize) -> Option<()> {
        if columns.sketches.is_valid(row) {
            let sketch = DDSketch::from_java_bytes(columns.sketches.value(row)).ok()?;
            match &mut self.sketch {
                Some(merged) => merged.merge(&sketch).ok()?,
                None => self.sketch = Some(sketch),
            }
        }
        Some(())
    }

    /// Estimates the heap memory of this group.
    pub(super) fn heap_bytes(&self) -> usize {
        self.sketch.as_ref().map_or(0, DDSketch::length) * BIN_BYTES + self.percentiles.len() * PERCENTILE_BYTES
    }
}

/// Builds a batch of a rollup.
pub(super) struct RollupRows {
    series: SeriesBuilder,
    times: Vec<Option<i64>>,
    samples: Int64Builder,
    sketches: BinaryBuilder,
    percentiles: MapBuilder<StringBuilder, Float64Builder>,
    numbers: [Float64Builder; MEASURES.len()],
}

impl RollupRows {
    pub(super) fn new() -> RollupRows {
        RollupRows {
            series: SeriesBuilder::new(),
            times: Vec::new(),
            samples: Int64Builder::new(),
            sketches: BinaryBuilder::new(),
            percentiles: MapBuilder::new(map_parts(), StringBuilder::new(), Float64Builder::new()),
            numbers: Default::default(),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.times.len()
    }

    /// Appends the row of one group. `key` must come from [`Columns::write_key`].
    pub(super) fn push(&mut self, key: &[u8], group: Group) -> Result<(), ArrowError> {
        self.series.push(SeriesKey::new(&key[..key.len() - size_of::<f32>()]))?;
        self.times.push(group.latest);
        self.samples.append_option(group.samples);
        self.sketches.append_option(group.sketch.as_ref().map(DDSketch::to_java_bytes));
        self.numbers.iter_mut().zip(group.numbers).for_each(|(numbers, number)| numbers.append_option(number));
        for (key, value) in &group.percentiles {
            self.percentiles.keys().append_value(key);
            self.percentiles.values().append_option(*value);
        }
        self.percentiles.append(!group.percentiles.is_empty())
    }

    /// Takes the rows so far as a batch, and leaves the builder empty.
    pub(super) fn finish(&mut self) -> Result<RecordBatch, ArrowError> {
        let times = TimestampMicrosecondArray::from(std::mem::take(&mut self.times)).with_data_type(timestamp_type());
        let mut columns = self.series.finish();
        columns.extend([
            Arc::new(times) as ArrayRef,
            Arc::new(self.samples.finish()),
            Arc::new(self.sketches.finish()),
            Arc::new(self.percentiles.finish()),
        ]);
        columns.extend(self.numbers.iter_mut().map(|it| Arc::new(it.finish()) as ArrayRef));
        RecordBatch::try_new(schema(), columns)
    }
}
