//! Gives the rows of `metrics` a column with the [keys](metlog_catalog::series) of their series.
//!
//! Where an object's [directory](metlog_catalog::series::directory) lists the rows, it says which of them are wanted,
//! and has their keys, so neither tags nor names are decoded. The keys of all other rows are made from their columns.
use super::SeriesFilter;
use crate::scan::objects::reader::{OpenObject, spawn_if_pending};
use crate::scan::tag_condition::Verdicts;
use crate::scan::text_condition::TextCondition;
use arrow::array::{ArrayBuilder, ArrayRef, BinaryBuilder, Int32DictionaryArray, RecordBatch};
use arrow::datatypes::{DataType, Field, FieldRef};
use arrow::error::ArrowError;
use metlog_catalog::series::directory::{self, Part, Place, RunTexts};
use metlog_catalog::series::{COLUMN, SeriesColumns};
use parquet::arrow::arrow_reader::{RowSelection, RowSelector};
use parquet::file::metadata::ParquetMetaData;
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

/// Returns the column of keys. Its dictionary has an entry for each run of rows.
pub(crate) fn field() -> FieldRef {
    Arc::new(Field::new_dictionary(COLUMN, DataType::Int32, DataType::Binary, false))
}

/// Makes the keys of rows from their columns.
pub(super) fn from_columns(rows: &RecordBatch) -> Result<ArrayRef, ArrowError> {
    let columns = SeriesColumns::new(rows)?;
    let mut keys = BinaryBuilder::new();
    let mut indexes = Vec::with_capacity(rows.num_rows());
    let mut key = Vec::new();
    let mut last = Vec::new();
    for row in 0..rows.num_rows() {
        key.clear();
        columns.write_key(row, &mut key);
        if key != last {
            keys.append_value(&key);
            std::mem::swap(&mut key, &mut last);
        }
        indexes.push(keys.len() as i32 - 1);
    }
    Ok(Arc::new(Int32DictionaryArray::try_new(indexes.into(), Arc::new(keys.finish()))?))
}

/// A run of wanted rows.
struct Run {
    /// The index of the part that lists the run.
    part: usize,
    /// Where the run's texts are in [`Listed::numbers`].
    texts: Range<usize>,
    /// How many of its rows are not decoded yet.
    rows: usize,
}

/// The wanted series of the row groups that the directory lists.
pub(super) struct Listed {
    pub(super) groups: Vec<usize>,
    /// The wanted rows of these groups.
    pub(super) selection: RowSelection,
    parts: Vec<Part>,
    runs: VecDeque<Run>,
    numbers: Vec<u32>,
}

fn overlap(a: &Range<usize>, b: &Range<usize>) -> Range<usize> {
    a.start.max(b.start)..a.end.min(b.end)
}

impl Listed {
    /// Looks up those of `groups` that the directory lists whole. Returns `None` if there are none, or if a part cannot
    /// be read.
    pub(super) async fn read(
        object: &Arc<OpenObject>,
        footer: &ParquetMetaData,
        groups: &[usize],
        filter: &SeriesFilter,
    ) -> Option<Listed> {
        let mut places = directory::places(footer);
        let mut starts = vec![0_usize];
        for group in footer.row_groups() {
            starts.push(starts.last()?.checked_add(group.num_rows().try_into().ok()?)?);
        }
        let rows = |group: &usize| starts[*group]..starts[*group + 1];
        let is_listed = |group: &&usize| {
            places.iter().map(|place| overlap(&place.rows, &rows(group)).len()).sum::<usize>() == rows(group).len()
        };
        let groups = Vec::from_iter(groups.iter().filter(is_listed).copied());
        let extents = Vec::from_iter(groups.iter().map(rows));
        places.retain(|place| extents.iter().any(|rows| !overlap(&place.rows, rows).is_empty()));
        if places.is_empty() {
            return None;
        }

        let ranges = Vec::from_iter(places.iter().map(|place| place.bytes.clone()));
        let object = Arc::clone(object);
        let stored = spawn_if_pending(async move { object.read_index(&ranges).await }).await.ok()?;
        Listed::new(groups, &extents, places.iter().zip(stored.iter().map(AsRef::as_ref)), filter)
    }

    /// `extents` are the rows of `groups`.
    fn new<'p>(
        groups: Vec<usize>,
        extents: &[Range<usize>],
        stored: impl Iterator<Item = (&'p Place, &'p [u8])>,
        filter: &SeriesFilter,
    ) -> Option<Listed> {
        let mut parts = Vec::new();
        let mut runs = VecDeque::new();
        let mut numbers = Vec::new();
        // A selection counts only the rows of the chosen groups. `end` is where the last selected row ends in that count.
        let mut selectors = Vec::new();
        let mut end = 0;
        for (place, bytes) in stored {
            let part = Part::from_bytes(bytes, place)?;
            let mut texts: Vec<_> = filter.conditions.iter().map(|it| for_runs(it, &part)).collect::<Option<_>>()?;
            let mut tags = Vec::from_iter(filter.tags.iter().map(|it| it.for_runs(&part)));
            let known = runs.len();
            part.each_run(|rows, run| {
                if !texts.iter_mut().all(|test| test(run)) || !tags.iter_mut().all(|test| test(run)) {
                    return;
                }
                let mut before = 0;
                for extent in extents {
                    let own = overlap(&rows, extent);
                    if !own.is_empty() {
                        let start = before + own.start - extent.start;
                        selectors.extend([RowSelector::skip(start - end), RowSelector::select(own.len())]);
                        end = start + own.len();
                        let texts = numbers.len()..numbers.len() + run.all.len();
                        runs.push_back(Run { part: parts.len(), texts, rows: own.len() });
                        numbers.extend_from_slice(run.all);
                    }
                    before += extent.len();
                }
            })?;
            drop((texts, tags));
            if runs.len() > known {
                parts.push(part);
            }
        }
        selectors.push(RowSelector::skip(extents.iter().map(Range::len).sum::<usize>() - end));
        Some(Listed { groups, selection: selectors.into(), parts, runs, numbers })
    }

    /// Returns the keys of the next `rows` selected rows.
    pub(super) fn next_keys(&mut self, rows: usize) -> Result<ArrayRef, ArrowError> {
        let mut keys = BinaryBuilder::new();
        let mut indexes = Vec::with_capacity(rows);
        let mut key = Vec::new();
        while let Some(run) = self.runs.front_mut().filter(|_| indexes.len() < rows) {
            let count = (rows - indexes.len()).min(run.rows);
            indexes.resize(indexes.len() + count, keys.len() as i32);
            key.clear();
            self.parts[run.part].write_key(&self.numbers[run.texts.clone()], &mut key);
            keys.append_value(&key);
            run.rows -= count;
            self.runs.pop_front_if(|run| run.rows == 0);
        }
        Ok(Arc::new(Int32DictionaryArray::try_new(indexes.into(), Arc::new(keys.finish()))?))
    }
}

/// Returns a function that tests the runs of a part; `None` if a directory lacks the condition's column.
fn for_runs<'p>(condition: &'p TextCondition, part: &'p Part) -> Option<impl FnMut(RunTexts<'_>) -> bool + 'p> {
    let column = ["name", "kind", "hostname"].iter().position(|name| *name == condition.column)?;
    let mut verdicts = Verdicts::default();
    Some(move |run: RunTexts<'_>| {
        let number = [run.name, run.kind, run.hostname][column];
        verdicts.get(number as usize, || part.text(number).is_some_and(|text| condition.accepts(text)))
    })
}
