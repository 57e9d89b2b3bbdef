//! Builds one row group's section of the search index, and sorts messages so that similar ones lie together.
//!
//! The work has three steps. [`Index::new`] reads the rows once, [`Index::sort`] chooses their order from what was
//! found, and [`Index::finish`] writes the section for that order. The section has postings, and copies of some fields
//! as columns that are quick to test.
//!
//! [`texts`] finds IDs and shapes. [`streams`] finds streams, and [`fields`] decides which fields of a map get a
//! column. [`tally`] counts the rows by minute and service.
mod fields;
mod streams;
mod tally;
mod texts;

use crate::maps::Maps;
use crate::rows::Rows;
use arrow::array::{Array, AsArray};
use arrow::datatypes::{DataType, Field};
use metlog_model::table::map_type;
use metlog_search::embedded::{BLOCK_ROWS, Builder, TRACE_ID};
use metlog_search::keys::Keys;
use metlog_search::tally::Tally;
use metlog_search::{Postings, TEXT};
use parquet::errors::Result;
use std::ops::Range;
use streams::InferredStreams;
use texts::Texts;

/// One column of a row group.
pub(crate) struct Column<'a> {
    pub field: &'a Field,
    /// The column's array in each batch.
    pub arrays: Vec<&'a dyn Array>,
    /// For a column of maps, the same rows with a number in place of each field.
    pub maps: Option<Maps<'a>>,
}

/// What [`Index::new`] has found out about an indexed column.
enum Survey {
    Texts(Texts),
    Maps(InferredStreams),
    /// The column need not be read before sorting, and gets only postings: trace IDs, tokens, and the attributes of
    /// events and links.
    Items,
}

/// The index of a row group before the final order of rows is known. Rows are identified by their numbers in [`Rows`].
pub(crate) struct Index {
    /// One for each column; `None` for a column that is not indexed.
    surveys: Vec<Option<Survey>>,
    tally: Option<Tally>,
}

fn survey(column: &Column<'_>, rows: &Rows) -> Option<Survey> {
    if let Some(maps) = &column.maps {
        return Some(Survey::Maps(InferredStreams::infer(maps)));
    }
    match column.field.data_type() {
        DataType::Utf8 if column.field.name() == TEXT => Texts::scan(&column.arrays, rows).map(Survey::Texts),
        DataType::Utf8 if column.field.name() == TRACE_ID => Some(Survey::Items),
        DataType::List(item) => match item.data_type() {
            DataType::Struct(parts) => parts.iter().any(|part| *part.data_type() == map_type()),
            other => *other == DataType::Utf8,
        }
        .then_some(Survey::Items),
        _ => None,
    }
}

impl Index {
    /// Surveys the columns, and counts the tally. A column with nulls, which metlog never writes, is not indexed.
    pub(crate) fn new(columns: &[Column<'_>], rows: &Rows) -> Index {
        let surveys = columns.iter().map(|column| survey(column, rows)).collect();
        Index { surveys, tally: tally::count(columns, rows) }
    }

    /// Stably sorts messages by logger, shape and stream. Similar lines then compress together, and a search for a word
    /// or a label has to read few pages.
    pub(crate) fn sort(&self, columns: &[Column<'_>], rows: &mut Rows) {
        // Each sort is stable, so sort by the least significant criterion first.
        for survey in self.surveys.iter().flatten() {
            if let Survey::Maps(streams) = survey {
                rows.sort(&streams.of_rows);
            }
        }
        for survey in self.surveys.iter().flatten() {
            if let Survey::Texts(Texts { shapes: Some(shapes), .. }) = survey {
                rows.sort(&shapes.ranks());
            }
        }
        let loggers = columns.iter().find(|column| column.field.name() == "logger");
        if let Some(loggers) = loggers.and_then(|loggers| texts::Coded::from_arrays(&loggers.arrays, rows)) {
            rows.sort(&loggers.ranks());
        }
    }

    /// Builds the row group's section of the index. The columns' maps must already be in the final order of the rows.
    pub(crate) fn finish(self, columns: &[Column<'_>], rows: &Rows) -> Result<Vec<u8>> {
        let mut section = Builder::new(rows.len());
        let mut postings = Postings::default();
        let mut indexed = Vec::new();
        for (column, survey) in columns.iter().zip(self.surveys) {
            let name = column.field.name();
            match (survey, &column.maps) {
                (Some(Survey::Texts(texts)), _) => texts.add(rows, &mut section, &mut postings)?,
                (Some(Survey::Maps(streams)), Some(maps)) => {
                    fields::add(name, maps, &streams.reordered(rows), &mut section, &mut postings)?;
                }
                (Some(Survey::Items), _) => add_items(column, rows, &mut postings),
                _ => continue,
            }
            indexed.push(name.clone());
        }
        if let Some(tally) = self.tally {
            section.tally(tally)?;
        }
        Ok(section.finish(indexed, postings)?)
    }
}

fn add_items(column: &Column<'_>, rows: &Rows, postings: &mut Postings) {
    let is_empty = |array: &&dyn Array| array.as_list_opt::<i32>().is_some_and(|lists| lists.values().is_empty());
    if column.arrays.iter().all(is_empty) {
        return;
    }
    let keys = Keys::of(column.field.name());
    for (at, number) in rows.order.iter().enumerate() {
        let (batch, row) = rows.place(*number);
        let mut add = |key| postings.add(key, at / BLOCK_ROWS);
        match column.arrays[batch].as_string_opt::<i32>() {
            Some(texts) => add(keys.item(texts.value(row))),
            None => visit_nested(column.arrays[batch], row..row + 1, &keys, &mut add),
        }
    }
}

/// Passes to `add` the key of each list item and each map entry in these rows, however deeply they are nested.
fn visit_nested(array: &dyn Array, rows: Range<usize>, keys: &Keys, add: &mut impl FnMut(u64)) {
    let inner = |offsets: &[i32]| offsets[rows.start] as usize..offsets[rows.end] as usize;
    if rows.is_empty() {
        return;
    }
    if let Some(lists) = array.as_list_opt::<i32>() {
        let items = inner(lists.value_offsets());
        match lists.values().as_string_opt::<i32>() {
            Some(texts) => items.for_each(|at| add(keys.item(texts.value(at)))),
            None => visit_nested(lists.values().as_ref(), items, keys, add),
        }
    } else if let Some(parts) = array.as_struct_opt() {
        parts.columns().iter().for_each(|part| visit_nested(part.as_ref(), rows.clone(), keys, add));
    } else if let Some(maps) = array.as_map_opt()
        && let Some((names, values)) = maps.keys().as_string_opt::<i32>().zip(maps.values().as_string_opt::<i32>())
    {
        inner(maps.value_offsets()).for_each(|at| add(keys.entry(names.value(at), values.value(at))));
    }
}
