//! The `samples` table: one row per sample of Prometheus's remote write, as it was sent.
//!
//! A series' name and labels are the same in many rows. The builder therefore keeps each series' texts in a cache that
//! outlives the batch. A caller looks up a series by a key of its own choice, such as the labels' bytes in the request,
//! and has to parse the labels only if the series is not found.
mod cache;

use super::{Column, ColumnEncoding, Definition, Owner, RowBuilder, Table, TableRows, timestamp_type};
use crate::packed::take_values;
use crate::streams::{expand, with_shared_texts};
use arrow::array::{ArrayRef, Float64Builder, RecordBatch, TimestampMicrosecondArray};
use arrow::datatypes::DataType::{Float64, Utf8};
use arrow::error::ArrowError;
use cache::SeriesCache;
use std::sync::Arc;

/// The most memory that a builder's series keep between two batches.
const CACHE_BYTES_MAX: usize = 48 << 20;

/// See [`super::Table::definition`].
pub(super) fn definition() -> Definition {
    let label = &[ColumnEncoding::Label];
    let word = &[ColumnEncoding::Word];
    let labels = "all labels but `__name__`, as a JSON object with sorted keys: `json_get_str(labels, 'mode')`";
    let columns = vec![
        Column::new("timestamp", timestamp_type(), &[ColumnEncoding::Time], "the sample's time, in whole milliseconds"),
        Column::new("name", Utf8, label, "metric name: the label `__name__`"),
        Column::new("job", Utf8, word, "a copy of the label `job`; may be empty"),
        Column::new("instance", Utf8, label, "a copy of the label `instance`; may be empty"),
        Column::new("labels", Utf8, word, labels),
        // Values are encoded as `Text`, without a dictionary, because a dictionary doubles their size.
        Column::new("value", Float64, &[ColumnEncoding::Text], "may be NaN or infinite. Null for a staleness marker")
            .or_null(),
    ];
    // `instance` sorts before `labels`, so that a query for one host skips the pages of other hosts.
    let order = &["name", "instance", "labels", "timestamp"];
    Definition::new("One row per sample of remote write. `name` and `labels` identify its series.", order, columns)
        .with_time("timestamp")
        .with_key(&["name", "labels", "timestamp"])
        .with_series(&["name", "labels"])
        .owned_by(Owner::Column("job"))
}

/// Identifies a series within the [`Rows`] that found or added it, until that builder's next batch.
#[derive(Debug, Clone, Copy)]
pub struct SeriesIndex(u32);

/// Builds a batch for the `samples` table. A row is a series' index, a time and a value.
#[derive(Debug)]
pub struct Rows {
    timestamp: Vec<i64>,
    series: Vec<u32>,
    value: Float64Builder,
    /// The bytes of text in the series, counted once for each row.
    text_bytes: usize,
    cache: SeriesCache,
    cache_bytes_max: usize,
}

impl Default for Rows {
    fn default() -> Rows {
        Rows {
            timestamp: Vec::new(),
            series: Vec::new(),
            value: Float64Builder::default(),
            text_bytes: 0,
            cache: SeriesCache::default(),
            cache_bytes_max: CACHE_BYTES_MAX,
        }
    }
}

impl Rows {
    /// The series that was added with this key, unless the builder has forgotten the series.
    #[inline]
    pub fn find_series(&mut self, key: &[u8]) -> Option<SeriesIndex> {
        self.cache.find(key).map(SeriesIndex)
    }

    /// Adds a series that [`Rows::find_series`] did not find. `texts` holds the columns `name`, `job`, `instance` and
    /// `labels`. Equal keys must stand for equal texts. A series with an empty key is never found.
    pub fn add_series(&mut self, key: &[u8], texts: [&str; 4]) -> SeriesIndex {
        SeriesIndex(self.cache.add(key, texts))
    }

    /// Appends a row. A `value` of `None` is a staleness marker, with which Prometheus ends a series.
    #[inline]
    pub fn push_sample(&mut self, series: SeriesIndex, timestamp: i64, value: Option<f64>) {
        self.timestamp.push(timestamp);
        self.series.push(series.0);
        self.value.append_option(value);
        self.text_bytes += self.cache.text_bytes(series.0);
    }

    /// Appends a row of a series that has no key. `texts` holds the same columns as for [`Rows::add_series`], in UTF-8.
    pub fn push(&mut self, timestamp: i64, texts: [&[u8]; 4], value: Option<f64>) {
        let texts = texts.map(String::from_utf8_lossy);
        let series = self.add_series(b"", texts.each_ref().map(|text| &**text));
        self.push_sample(series, timestamp, value);
    }
}

impl RowBuilder for Rows {
    fn len(&self) -> usize {
        self.timestamp.len()
    }

    fn text_bytes(&self) -> usize {
        self.text_bytes
    }

    fn finish(&mut self) -> Result<RecordBatch, ArrowError> {
        expand(&self.finish_compact()?)
    }

    /// Drains the rows into a batch whose text columns may be dictionaries, which hold each series' texts only once. A
    /// cache that has outgrown its limit is emptied here, when no row refers to the cache any more.
    fn finish_compact(&mut self) -> Result<RecordBatch, ArrowError> {
        let times = TimestampMicrosecondArray::from(take_values(&mut self.timestamp)).with_data_type(timestamp_type());
        let values = self.value.finish();
        let texts = self.cache.columns(take_values(&mut self.series), std::mem::take(&mut self.text_bytes));
        if self.cache.memory_bytes() > self.cache_bytes_max {
            self.cache = SeriesCache::default();
        }
        let texts = texts?;
        let schema = Table::Samples.schema();
        // The text columns are either all plain strings or all dictionaries.
        let schema = if *texts[0].data_type() == Utf8 { schema } else { with_shared_texts(&schema) };
        let mut columns: Vec<ArrayRef> = vec![Arc::new(times)];
        columns.extend(texts);
        columns.push(Arc::new(values));
        RecordBatch::try_new(schema, columns)
    }

    fn cache_bytes(&self) -> usize {
        self.cache.memory_bytes()
    }

    fn limit_cache(&mut self, bytes_max: usize) {
        self.cache_bytes_max = bytes_max.min(CACHE_BYTES_MAX);
    }
}

impl TableRows for Rows {
    const TABLE: Table = Table::Samples;
}
