//! Computes one row of a rollup. [`Columns`] reads rows of the table `metrics`, a [`Group`] combines the rows of one
//! series, and [`RollupRows`] turns the groups into columns again.
use crate::rollup::{Combine, MEASURES, schema};
use arrow::array::{
    Array, ArrayRef, AsArray, BinaryArray, BinaryBuilder, Float64Array, Float64Builder, Int64Array, Int64Builder,
    MapArray, MapBuilder, MapFieldNames, RecordBatch, StringArray, StringBuilder, TimestampMicrosecondArray,
};
use arrow::error::ArrowError;
use metlog_model::sent;
use metlog_model::table::timestamp_type;
use sketches_ddsketch::DDSketch;
use std::ops::Range;
use std::sync::Arc;

/// Divides the texts of a series' key. UTF-8 never contains this byte.
const SEPARATOR: u8 = 0xff;
/// Stands for a null text in a series' key. UTF-8 never contains this byte either.
const NULL: &[u8] = &[0xfe];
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

/// A column of maps, with the keys and the values of all its rows.
struct MapColumn<'b, V> {
    map: &'b MapArray,
    keys: &'b StringArray,
    values: &'b V,
}

/// The typed columns of a batch of `metrics`.
pub(super) struct Columns<'b> {
    pub(super) names: &'b StringArray,
    pub(super) times: &'b TimestampMicrosecondArray,
    kinds: &'b StringArray,
    hosts: &'b StringArray,
    tags: MapColumn<'b, StringArray>,
    counts: &'b Float64Array,
    samples: &'b Int64Array,
    sketches: &'b BinaryArray,
    percentiles: MapColumn<'b, Float64Array>,
    numbers: Vec<&'b Float64Array>,
}

impl<'b> Columns<'b> {
    /// Looks up the columns of a batch. Returns `None` if the rows are not metrics.
    pub(super) fn from_batch(rows: &'b RecordBatch) -> Option<Columns<'b>> {
        let column = |name| rows.column_by_name(name);
        let tags = column("tags")?.as_map_opt()?;
        let percentiles = column("percentiles")?.as_map_opt()?;
        Some(Columns {
            names: column("name")?.as_string_opt()?,
            times: column("timestamp")?.as_primitive_opt()?,
            kinds: column("kind")?.as_string_opt()?,
            hosts: column("hostname")?.as_string_opt()?,
            tags: MapColumn { map: tags, keys: tags.keys().as_string_opt()?, values: tags.values().as_string_opt()? },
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

    /// Writes the key that distinguishes a row's series from other series with the same name: the kind, the host and
    /// the tags. A timer's key ends with its sample rate, because a mean must weigh rows with different rates.
    pub(super) fn write_key(&self, row: usize, key: &mut Vec<u8>) {
        let MapColumn { map, keys, values } = self.tags;
        let tags = entries(map, row).flat_map(|at| [(keys, at), (values, at)]);
        key.clear();
        key.extend_from_slice(self.kinds.value(row).as_bytes());
        for (texts, at) in [(self.hosts, row)].into_iter().chain(tags) {
            key.push(SEPARATOR);
            key.extend_from_slice(get(texts, at, |at| texts.value(at).as_bytes()).unwrap_or(NULL));
        }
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
    /// The columns for the name, the kind and the host.
    labels: [StringBuilder; 3],
    tags: MapBuilder<StringBuilder, StringBuilder>,
    times: Vec<Option<i64>>,
    samples: Int64Builder,
    sketches: BinaryBuilder,
    percentiles: MapBuilder<StringBuilder, Float64Builder>,
    numbers: [Float64Builder; MEASURES.len()],
}

impl RollupRows {
    pub(super) fn new() -> RollupRows {
        let parts = || Some(MapFieldNames { entry: "key_value".into(), key: "key".into(), value: "value".into() });
        RollupRows {
            labels: Default::default(),
            tags: MapBuilder::new(parts(), StringBuilder::new(), StringBuilder::new()),
            times: Vec::new(),
            samples: Int64Builder::new(),
            sketches: BinaryBuilder::new(),
            percentiles: MapBuilder::new(parts(), StringBuilder::new(), Float64Builder::new()),
            numbers: Default::default(),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.times.len()
    }

    /// Appends the row of one group. `key` must come from [`Columns::write_key`].
    pub(super) fn push(&mut self, name: &str, key: &[u8], group: Group) -> Result<(), ArrowError> {
        let texts = key[..key.len() - size_of::<f32>()]
            .split(|byte| *byte == SEPARATOR)
            .map(|text| std::str::from_utf8(text).ok());
        let mut texts = [Some(name)].into_iter().chain(texts);
        self.labels.iter_mut().for_each(|labels| labels.append_option(texts.next().flatten()));
        while let Some((key, value)) = texts.next().zip(texts.next()) {
            self.tags.keys().append_option(key);
            self.tags.values().append_option(value);
        }
        self.tags.append(true)?;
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
        let mut columns: Vec<ArrayRef> = self.labels.iter_mut().map(|it| Arc::new(it.finish()) as ArrayRef).collect();
        columns.extend([
            Arc::new(self.tags.finish()) as ArrayRef,
            Arc::new(times),
            Arc::new(self.samples.finish()),
            Arc::new(self.sketches.finish()),
            Arc::new(self.percentiles.finish()),
        ]);
        columns.extend(self.numbers.iter_mut().map(|it| Arc::new(it.finish()) as ArrayRef));
        RecordBatch::try_new(schema(), columns)
    }
}
