//! Converts a batch to objects: partitioning rows by hour, sorting and encoding.
//!
//! An hour gets its own object if it is among the [`HOURS_MAX`] hours with the most rows in the batch and table, or has
//! at least [`OWN_ROWS_MIN`] rows. All other rows go into one time-sorted object in the unknown partition, so a batch
//! produces few objects whatever times senders claim.
//!
//! Invariant: the same batch always produces the same keys, with the same rows under each.
//!
//! Sorting copies no rows: an object's order is a list of runs. A `Definition` gives a table's schema, its time column
//! and its sort columns.
use crate::Batch;
use arrow::array::{AsArray, RecordBatch};
use arrow::error::ArrowError;
use bytes::Bytes;
use metlog_model::object_path::{ObjectPath, Partition};
use metlog_model::table::{Definition, Table};
use metlog_model::time::Hour;
use metlog_store::parquet::Config;
use metlog_store::parquet::{object_properties, order};
use metlog_writer::order::{Ranks, Run, by_time, times};
use metlog_writer::{INDEXED_ROWS_MIN, Writer};
use parquet::errors::ParquetError;
use std::collections::{BTreeMap, HashMap, HashSet};

/// How many hours per batch and table get their own object, however few rows they have.
pub(crate) const HOURS_MAX: usize = 64;
/// An hour with at least this many rows always gets its own object.
pub(crate) const OWN_ROWS_MIN: usize = 1_024;

/// One table's rows, sorted and split into objects.
#[derive(Debug)]
pub(super) struct OrderedRows {
    table: Table,
    definition: &'static Definition,
    batches: Vec<RecordBatch>,
    /// False if the rows use a custom definition instead of their table's, so that no search index can be built.
    may_be_indexed: bool,
    stray_hours: StrayHours,
    /// For each object, its partition and its rows in order. A run is a range of rows in one of the `batches`.
    parts: Vec<(Partition, Vec<Run>)>,
}

/// Sorts and partitions the rows of each table in a batch. Tables without rows are left out.
///
/// # Errors
/// Only if Arrow refuses the columns, which would be a bug.
pub(super) fn rows_of(batch: &Batch) -> Result<Vec<OrderedRows>, ArrowError> {
    let tables = batch.rows.iter().filter(|(table, _)| batch.row_count(*table) > 0);
    tables.map(|(table, rows)| OrderedRows::new(table, rows.clone())).collect()
}

impl OrderedRows {
    /// Stably sorts rows into the table's order.
    ///
    /// # Errors
    /// Only if a sort column is missing or has the wrong type, which would be a bug.
    pub(super) fn new(table: Table, batches: Vec<RecordBatch>) -> Result<OrderedRows, ArrowError> {
        Ok(OrderedRows { may_be_indexed: true, ..OrderedRows::defined(table, table.definition(), batches)? })
    }

    /// Sorts rows by a custom definition; `table` only determines the folder. The objects get no search index.
    ///
    /// # Errors
    /// Only if a sort column is missing or has the wrong type, which would be a bug.
    pub(super) fn defined(
        table: Table,
        definition: &'static Definition,
        batches: Vec<RecordBatch>,
    ) -> Result<OrderedRows, ArrowError> {
        // Each run comes with its hour, and the runs of one hour are adjacent.
        let runs = by_time(&batches, definition.time)?;
        let stray_hours = StrayHours::from_runs(&runs);
        let mut parts: BTreeMap<Partition, Vec<Run>> = BTreeMap::new();
        for hour_runs in runs.chunk_by(|(a, _), (b, _)| a == b) {
            let (hour, _) = hour_runs[0];
            let part = parts.entry(stray_hours.partition(hour)).or_default();
            part.extend(hour_runs.iter().map(|(_, run)| run.clone()));
        }
        // The rows are in time order now, which is the order of the unknown partition. In the partitions of hours, sort
        // the rows again by the table's sort columns. `Ranks` turns each row's values in those columns into a number.
        if definition.order != [definition.time] {
            let ranks = Ranks::new(&batches, definition.order, definition.time)?;
            for (partition, runs) in &mut parts {
                if order(definition, *partition) == definition.order {
                    *runs = ranks.sort(runs);
                }
            }
        }
        Ok(OrderedRows {
            table,
            definition,
            batches,
            may_be_indexed: false,
            stray_hours,
            parts: parts.into_iter().collect(),
        })
    }

    /// An object without rows, so that a reader finds a table's columns before its first row is stored.
    pub(super) fn empty(table: Table, partition: Partition) -> OrderedRows {
        OrderedRows {
            table,
            definition: table.definition(),
            batches: Vec::new(),
            may_be_indexed: true,
            stray_hours: StrayHours::default(),
            parts: vec![(partition, Vec::new())],
        }
    }

    /// The partition of the first object.
    pub(crate) fn first_partition(&self) -> Option<Partition> {
        self.parts.first().map(|(partition, _)| *partition)
    }

    /// The table that the rows belong to.
    pub(super) fn table(&self) -> Table {
        self.table
    }

    /// Visits a string column's values with their partitions, in arrival order.
    ///
    /// # Errors
    /// If there is no such column.
    pub(crate) fn each_string(&self, column: &str, mut visit: impl FnMut(Partition, &str)) -> Result<(), ArrowError> {
        for rows in &self.batches {
            let strings = rows.column_by_name(column).and_then(|column| column.as_string_opt::<i32>());
            let strings = strings.ok_or_else(|| ArrowError::SchemaError(format!("{column} is not a string column")))?;
            for (row, time) in times(rows, self.definition.time)?.iter().enumerate() {
                visit(self.stray_hours.partition(Hour::of(*time)), strings.value(row));
            }
        }
        Ok(())
    }

    /// The number of objects.
    pub(super) fn len(&self) -> usize {
        self.parts.len()
    }

    /// The warehouse-relative key and the bytes of object `index`, with `key_values` in its footer. `index` is below
    /// [`OrderedRows::len`].
    ///
    /// # Errors
    /// Only if Parquet refuses the columns, which would be a bug, or the compression level is out of range.
    pub(super) fn encode(
        &self,
        index: usize,
        batch: &Batch,
        config: &Config,
        key_values: &[(&str, &str)],
    ) -> Result<(ObjectPath, Bytes), ParquetError> {
        let (partition, runs) = &self.parts[index];
        let partition = *partition;
        // An hour's messages or spans get a search index if there are enough rows.
        let is_indexed = matches!(self.table, Table::Messages | Table::Spans)
            && self.may_be_indexed
            && partition != Partition::Unknown
            && runs.iter().map(|run| run.rows.len()).sum::<usize>() >= INDEXED_ROWS_MIN;
        let mut writer = if is_indexed {
            Writer::indexing(self.table, config)?
        } else {
            Writer::new(self.definition.schema(), object_properties(self.definition, partition, config)?, false)?
        };
        writer.write_runs(&self.batches, runs)?;
        let listener = batch.listener.to_string();
        let path = ObjectPath { table: self.table, partition, listener, segment: batch.segment };
        Ok((path, writer.finish(key_values)?))
    }
}

/// The hours that get no object of their own.
#[derive(Debug, Default)]
struct StrayHours(HashSet<Hour>);

impl StrayHours {
    fn from_runs(runs: &[(Hour, Run)]) -> StrayHours {
        let mut rows: HashMap<Hour, usize> = HashMap::new();
        for hour_runs in runs.chunk_by(|(a, _), (b, _)| a == b) {
            let (hour, _) = hour_runs[0];
            *rows.entry(hour).or_default() += hour_runs.iter().map(|(_, run)| run.rows.len()).sum::<usize>();
        }
        let mut by_size = Vec::from_iter(rows);
        // Ties go to the earlier hour, so that the same batch always produces the same objects.
        by_size.sort_by_key(|(hour, rows)| (std::cmp::Reverse(*rows), *hour));
        let strays = by_size.into_iter().skip(HOURS_MAX).filter(|(_, rows)| *rows < OWN_ROWS_MIN);
        StrayHours(strays.map(|(hour, _)| hour).collect())
    }

    fn partition(&self, hour: Hour) -> Partition {
        if self.0.contains(&hour) { Partition::Unknown } else { Partition::Hour(hour) }
    }
}
