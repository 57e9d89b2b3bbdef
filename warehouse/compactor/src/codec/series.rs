//! Writes the summary of merged metrics: a small object, stored beside the merged one, with at least one row of each
//! series.
//!
//! A row is kept if it is the first with its series and its percentile names, or if its window is longer than that of
//! every earlier such row. For example, of three rows of a series with windows of 10, 10 and 60 seconds, the first and
//! the third are kept.
//!
//! The kept rows are enough to list the metrics' names for clients of Graphite's query API. The summary consists of
//! real rows, so the table's columns and permissions apply unchanged.
//!
//! A row from OpenTelemetry also uses the map `percentiles` for further data, under keys that start with
//! `sent::PREFIX`. The first such key describes the data point, and the names under which PromQL queries find the
//! series depend on that description. So the first such key counts as one of the row's percentile names, and the later
//! ones are ignored.
use super::side::SideWriter;
use crate::error::Result;
use arrow::array::{AsArray, BooleanArray, RecordBatch};
use arrow::compute::filter_record_batch;
use arrow::datatypes::{Float64Type, SchemaRef};
use arrow::error::ArrowError;
use bytes::Bytes;
use metlog_catalog::series::SeriesColumns;
use metlog_model::sent;
use parquet::arrow::ArrowWriter;
use parquet::file::properties::WriterProperties;
use std::collections::HashMap;

/// When the remembered series take more memory than this, all are forgotten. The summary then only repeats some series.
const REMEMBERED_BYTES_MAX: usize = 16 << 20;
/// The memory of a remembered series besides its key.
const ENTRY_BYTES: usize = 64;
/// Precedes each name of a percentile, after the key of the series. Neither UTF-8 nor a key contains this byte.
const SEPARATOR: u8 = 0xfd;

pub(super) struct SeriesSummary {
    writer: ArrowWriter<Vec<u8>>,
    /// The longest window of each series so far, in seconds.
    longest: HashMap<Vec<u8>, f64>,
    remembered_bytes: usize,
}

impl SeriesSummary {
    pub(super) fn new(schema: SchemaRef, properties: WriterProperties) -> Result<SeriesSummary> {
        let writer = ArrowWriter::try_new(Vec::new(), schema, Some(properties))?;
        Ok(SeriesSummary { writer, longest: HashMap::new(), remembered_bytes: 0 })
    }

    fn new_rows(&mut self, rows: &RecordBatch) -> Option<BooleanArray> {
        let series = SeriesColumns::new(rows).ok()?;
        let percentiles = rows.column_by_name("percentiles")?.as_map_opt()?;
        let names = percentiles.keys().as_string_opt::<i32>()?;
        let offsets = percentiles.value_offsets();
        let seconds = rows.column_by_name("window_seconds")?.as_primitive_opt::<Float64Type>()?;
        let mut key = Vec::new();
        let is_new = |row| {
            key.clear();
            series.write_key(row, &mut key);
            for name in (offsets[row]..offsets[row + 1]).map(|at| names.value(at as usize)) {
                key.push(SEPARATOR);
                key.extend_from_slice(name.as_bytes());
                if name.starts_with(sent::PREFIX) {
                    break;
                }
            }
            Some(self.remember(&key, seconds.value(row)))
        };
        Some((0..rows.num_rows()).map(is_new).collect())
    }

    /// Remembers a series, and returns true if the series is new or this window is its longest so far.
    fn remember(&mut self, key: &[u8], seconds: f64) -> bool {
        if let Some(longest) = self.longest.get_mut(key) {
            let is_longer = seconds > *longest;
            *longest = longest.max(seconds);
            return is_longer;
        }
        self.remembered_bytes += key.len() + ENTRY_BYTES;
        if self.remembered_bytes > REMEMBERED_BYTES_MAX {
            self.longest.clear();
            self.remembered_bytes = key.len() + ENTRY_BYTES;
        }
        self.longest.insert(key.to_vec(), seconds);
        true
    }
}

impl SideWriter for SeriesSummary {
    fn add(&mut self, rows: &RecordBatch) -> Result<()> {
        let is_new = self.new_rows(rows).ok_or_else(|| ArrowError::SchemaError("these rows are not metrics".into()))?;
        Ok(self.writer.write(&filter_record_batch(rows, &is_new)?)?)
    }

    fn finish(self: Box<Self>) -> Result<Bytes> {
        Ok(self.writer.into_inner()?.into())
    }
}
