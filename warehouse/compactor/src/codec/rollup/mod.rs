//! Writes a *rollup*: a small object, stored beside a merged one, in which the rows of each metric series are combined
//! by minute or by hour.
//!
//! ```text
//! metrics      10:00:10 count 5    10:00:20 count 7    10:01:10 count 2    10:01:20 count 1
//! by minute    10:00:20 count 12, rows 2               10:01:20 count 3, rows 2
//! ```
//!
//! The input must be sorted by name, and within a name by series and time, or only by time as in older objects. A *group*
//! combines the rows of one series in one interval. Thanks to the order, only the groups of one name and one interval are
//! open, or held in memory, at a time. A rollup that would be too large, or would save too few rows, is not stored.
mod group;
#[cfg(test)]
mod tests;

use super::series_keys::finish_with_directory;
use super::side::SideWriter;
use crate::error::Result;
use crate::rollup::{MEASURES, Resolution, schema};
use arrow::array::RecordBatch;
use arrow::error::ArrowError;
use bytes::Bytes;
use group::{Columns, Group, RollupRows};
use metlog_catalog::series::directory::DirectoryWriter;
use parquet::arrow::ArrowWriter;
use parquet::file::properties::WriterProperties;
use std::collections::BTreeMap;

/// When the open groups take more memory than this, they are written early. A series then has several rows for the
/// interval, which is still correct.
const GROUPS_BYTES_MAX: usize = 32 << 20;
const BATCH_ROWS: usize = 2 * 1024;
/// A rollup is stored only if the input has at least this many times as many rows.
const ROWS_FRACTION: usize = 2;
/// A rollup is abandoned beyond this size, because it must fit in memory beside the merged object.
const ROLLUP_BYTES_MAX: usize = 32 << 20;

pub(super) struct RollupWriter {
    resolution: Resolution,
    /// `None` once the rollup is abandoned. Queries then read the merged object's rows instead.
    writer: Option<ArrowWriter<Vec<u8>>>,
    directory: DirectoryWriter,
    rows_read: usize,
    rows_written: usize,
    /// The metric name of the open `groups`, which all belong to `interval`.
    name: String,
    interval: Interval,
    groups: BTreeMap<Vec<u8>, Group>,
    groups_bytes: usize,
    batch: RollupRows,
}

/// The span of time whose rows are combined.
#[derive(Default, PartialEq)]
struct Interval {
    /// The number of minutes or hours since 1970.
    number: i64,
    /// True for the rows at exactly the start of an hour, which an hourly rollup keeps apart from the rest of the hour.
    /// A row's timestamp is the end of the time that it sums up, so such a row describes the hour before.
    is_on_the_hour: bool,
}

impl RollupWriter {
    pub(super) fn new(resolution: Resolution, properties: WriterProperties) -> Result<RollupWriter> {
        Ok(RollupWriter {
            resolution,
            writer: Some(ArrowWriter::try_new(Vec::new(), schema(), Some(properties))?),
            directory: DirectoryWriter::default(),
            rows_read: 0,
            rows_written: 0,
            name: String::new(),
            interval: Interval::default(),
            groups: BTreeMap::new(),
            groups_bytes: 0,
            batch: RollupRows::new(),
        })
    }

    fn flush_groups(&mut self) -> Result<()> {
        self.rows_written += self.groups.len();
        self.groups_bytes = 0;
        while let Some((key, group)) = self.groups.pop_first() {
            self.batch.push(&key, group)?;
            if self.batch.len() == BATCH_ROWS {
                self.flush_batch()?;
            }
        }
        Ok(())
    }

    fn flush_batch(&mut self) -> Result<()> {
        let batch = self.batch.finish()?;
        self.directory.add(&batch)?;
        self.writer.as_mut().map(|writer| writer.write(&batch)).transpose()?;
        self.writer.take_if(|writer| writer.bytes_written() + writer.in_progress_size() > ROLLUP_BYTES_MAX);
        Ok(())
    }
}

impl SideWriter for RollupWriter {
    fn needs(&self, column: &str) -> bool {
        schema().index_of(column).is_ok() || MEASURES.iter().any(|measure| measure.source == column)
    }

    fn add(&mut self, rows: &RecordBatch) -> Result<()> {
        let columns =
            Columns::from_batch(rows).ok_or_else(|| ArrowError::SchemaError("these rows are not metrics".into()))?;
        let step = self.resolution.micros();
        let is_hourly = self.resolution == Resolution::Hour;
        let mut key = Vec::new();
        self.rows_read += rows.num_rows();
        for row in 0..rows.num_rows() {
            if self.writer.is_none() {
                break;
            }
            let name = columns.names.value(row);
            let time = columns.times.value(row);
            let interval = Interval { number: time.div_euclid(step), is_on_the_hour: is_hourly && time % step == 0 };
            if interval != self.interval || name != self.name || self.groups_bytes > GROUPS_BYTES_MAX {
                self.flush_groups()?;
                name.clone_into(&mut self.name);
                self.interval = interval;
            }
            columns.write_key(row, &mut key);
            let group = match self.groups.get_mut(&key) {
                Some(group) => group,
                None => {
                    self.groups_bytes += key.len() + size_of::<Group>();
                    self.groups.entry(key.clone()).or_default()
                }
            };
            let before = group.heap_bytes();
            group.add(&columns, row);
            if is_hourly && group.add_sketch(&columns, row).is_none() {
                self.writer = None;
            }
            self.groups_bytes += group.heap_bytes().saturating_sub(before);
        }
        Ok(())
    }

    fn finish(mut self: Box<Self>) -> Result<Bytes> {
        self.flush_groups()?;
        self.flush_batch()?;
        let RollupWriter { writer, directory, rows_read, rows_written, .. } = *self;
        let writer = writer.filter(|_| rows_written * ROWS_FRACTION <= rows_read);
        Ok(writer.map(|writer| finish_with_directory(writer, directory)).transpose()?.unwrap_or_default())
    }
}
