//! Decides which rows `metlog delete` erases, and collects what it must know before it asks.
use super::search::{Search, in_column, rows_with};
use super::series;
use crate::arguments::DeleteOptions;
use crate::failure::Failure;
use arrow::array::{BooleanArray, RecordBatch};
use arrow::buffer::BooleanBuffer;
use arrow::compute::filter_record_batch;
use arrow::error::ArrowError;
use arrow::util::display::{ArrayFormatter, FormatOptions};
use metlog_compactor::RowFilter;
use metlog_engine::Condition;
use metlog_engine::output::escape;
use metlog_kept::Selector;
use metlog_store::flush::ErasedSeries;
use std::cell::RefCell;
use std::collections::BTreeSet;

/// How many matching rows are shown.
const EXAMPLES: usize = 5;
/// How many characters of each value are shown.
const VALUE_CHARS_MAX: usize = 100;

/// The rows that the options select.
pub(super) struct Matching {
    condition: Condition,
    /// A text that a row must also have.
    containing: Option<Search>,
    /// True if the text need not be whole.
    is_substring: bool,
}

impl From<Condition> for Matching {
    fn from(condition: Condition) -> Matching {
        Matching { condition, containing: None, is_substring: false }
    }
}

impl Matching {
    /// `compile` makes a condition on the table's rows.
    pub(super) fn from_options(
        options: &DeleteOptions,
        compile: impl FnOnce(&str) -> Result<Condition, metlog_engine::Error>,
    ) -> Result<Matching, Failure> {
        let condition = compile(options.condition.as_deref().unwrap_or("true"))
            .map_err(|error| Failure::usage(format!("--where: {error}")))?;
        let containing = options.containing.as_deref().map(|text| Search::new([text])).transpose();
        let containing = containing.map_err(|error| Failure::usage(format!("--containing: {error}")))?;
        Ok(Matching { condition, containing, is_substring: options.substring })
    }

    /// True if `value` has the text of `--containing`.
    pub(super) fn has_text(&self, value: &str) -> bool {
        let Some(search) = &self.containing else { return false };
        if self.is_substring { search.is_substring_of(value) } else { search.whole_in(value).next().is_some() }
    }

    /// Returns the matching rows, and the number of further rows that `--substring` would match.
    fn select(&self, rows: &RecordBatch) -> Result<(BooleanBuffer, usize), ArrowError> {
        let results = self.condition.evaluate(rows).map_err(|error| ArrowError::ComputeError(error.message))?;
        let selected: BooleanBuffer = results.iter().map(|result| result == Some(true)).collect();
        let Some(search) = &self.containing else { return Ok((selected, 0)) };

        let candidates = &selected & &rows_with(rows, &mut |value| search.is_substring_of(value));
        if candidates.count_set_bits() == 0 {
            return Ok((candidates, 0));
        }
        let matching = &candidates & &rows_with(rows, &mut |value| self.has_text(value));
        let partial = candidates.count_set_bits() - matching.count_set_bits();
        Ok((matching, partial))
    }
}

impl RowFilter for Matching {
    fn matches(&self, rows: &RecordBatch) -> Result<BooleanArray, ArrowError> {
        Ok(self.select(rows)?.0.into())
    }
}

impl Selector for Matching {
    fn matches(&self, rows: &RecordBatch) -> Result<BooleanArray, ArrowError> {
        RowFilter::matches(self, rows)
    }

    fn deciding_columns(&self, row: &RecordBatch) -> BTreeSet<String> {
        let columns = row.schema_ref().fields().iter().zip(row.columns());
        let with_text = columns.filter(|(_, values)| in_column(values, &mut |value| self.has_text(value)).value(0));
        with_text.map(|(field, _)| field.name()).chain(self.condition.columns()).cloned().collect()
    }
}

/// A filter for the pass that counts, which also takes notes on the rows.
pub(super) struct Survey<'s> {
    matching: &'s Matching,
    /// The texts of silences, and the search for them.
    terms: Vec<&'s str>,
    search: Search,
    /// The time from which on the series of matching rows are noted.
    series_since: Option<i64>,
    notes: RefCell<Notes<'s>>,
}

/// What a [`Survey`] has found.
#[derive(Default)]
pub(super) struct Notes<'s> {
    /// The first few matching rows, each as a line.
    pub(super) examples: Vec<String>,
    /// The number of rows that have the text of `--containing` only in a longer word or ID.
    pub(super) partial_matches: u64,
    /// The series that listeners must forget.
    pub(super) series: ErasedSeries,
    in_matching_rows: BTreeSet<&'s str>,
    in_other_rows: BTreeSet<&'s str>,
}

impl Notes<'_> {
    /// True for a term that the table will no longer have after the erasure.
    pub(super) fn disappears(&self, term: &str) -> bool {
        self.in_matching_rows.contains(term) && !self.in_other_rows.contains(term)
    }
}

impl<'s> Survey<'s> {
    pub(super) fn new(
        matching: &'s Matching,
        terms: BTreeSet<&'s str>,
        series_since: Option<i64>,
    ) -> Result<Survey<'s>, Failure> {
        let search = Search::new(terms.iter().copied()).map_err(Failure::failed)?;
        Ok(Survey { matching, terms: Vec::from_iter(terms), search, series_since, notes: RefCell::default() })
    }

    pub(super) fn into_notes(self) -> Notes<'s> {
        self.notes.into_inner()
    }

    /// Adds the terms that the selected rows have to `found`.
    fn find_terms(
        &self,
        rows: &RecordBatch,
        selected: BooleanBuffer,
        found: &mut BTreeSet<&'s str>,
    ) -> Result<(), ArrowError> {
        rows_with(&filter_record_batch(rows, &selected.into())?, &mut |value| {
            found.extend(self.search.whole_in(value).map(|index| self.terms[index]));
            false
        });
        Ok(())
    }
}

impl RowFilter for Survey<'_> {
    fn matches(&self, rows: &RecordBatch) -> Result<BooleanArray, ArrowError> {
        let (matching, partial_matches) = self.matching.select(rows)?;
        let mut notes = self.notes.borrow_mut();
        notes.partial_matches += partial_matches as u64;
        for row in matching.set_indices().take(EXAMPLES - notes.examples.len()) {
            notes.examples.push(describe_row(rows, row)?);
        }

        if let Some(since) = self.series_since {
            let collected = series::collect(rows, &matching, since, &mut notes.series);
            collected.ok_or_else(|| ArrowError::SchemaError("a column of metrics is missing".to_owned()))?;
        }
        if notes.in_other_rows.len() < self.terms.len() {
            self.find_terms(rows, matching.clone(), &mut notes.in_matching_rows)?;
            self.find_terms(rows, !&matching, &mut notes.in_other_rows)?;
        }
        Ok(matching.into())
    }
}

/// Formats a row as one line, omitting empty columns.
fn describe_row(rows: &RecordBatch, row: usize) -> Result<String, ArrowError> {
    let mut line = String::new();
    let options = FormatOptions::default();
    for (field, column) in rows.schema_ref().fields().iter().zip(rows.columns()) {
        let mut value = ArrayFormatter::try_new(column, &options)?.value(row).try_to_string()?;
        if let Some((end, _)) = value.char_indices().nth(VALUE_CHARS_MAX) {
            value.replace_range(end.., "…");
        }
        if !matches!(value.as_str(), "" | "[]" | "{}") {
            line += &format!("  {}={}", field.name(), escape(&value));
        }
    }
    Ok(line + "\n")
}
