//! Tells for many metrics at once whether the `metrics` table has anything for them, from one scan of its names.
use super::{Reading, names};
use crate::source::column;
use arrow::array::{RecordBatch, StringArray};
use hashbrown::HashSet;
use metlog_engine::{Detail, Error, SeriesScan, TextCondition, Values};
use metlog_model::table::Table;
use regex::Regex;

/// With more stored names than this, all selectors are assumed to match one.
const NAMES_MAX: usize = 10_000;

#[derive(Default)]
pub(in crate::source) struct StoredNames(HashSet<String>);

impl StoredNames {
    /// Returns the scan for the stored names that could become one of `wanted`, in all the time that `reading` may use.
    pub(in crate::source) fn scan<'n>(reading: &Reading<'_>, wanted: impl Iterator<Item = &'n String>) -> SeriesScan {
        let mut starts = Vec::new();
        for (own, _) in wanted.filter_map(|name| names::stored_as(&Values::Exactly(name.clone()))) {
            for start in own {
                if !starts.contains(&start) {
                    starts.push(start);
                }
            }
        }
        let (first, last) = reading.scan().times;
        SeriesScan {
            table: Table::Metrics,
            columns: vec!["name"],
            dictionary: None,
            times: (first.min(reading.before().scan().times.0), last),
            conditions: vec![TextCondition::new("name", starts)],
            tags: Vec::new(),
            detail: Detail::Listing,
        }
    }

    pub(in crate::source) fn add(&mut self, rows: &RecordBatch) -> Result<(), Error> {
        for name in column::<StringArray>(rows, "name")?.iter().flatten() {
            if self.0.len() <= NAMES_MAX {
                self.0.get_or_insert_with(name, str::to_owned);
            }
        }
        Ok(())
    }

    /// Returns false if no scan for one of the wanted names would find a row.
    pub(in crate::source) fn may_match(&self, name: &str) -> bool {
        let Some((starts, pattern)) = names::stored_as(&Values::Exactly(name.to_owned())) else { return true };
        if self.0.len() > NAMES_MAX || name == names::TARGET_INFO {
            return true;
        }
        // Compiling the pattern is slow, and most names have no candidate.
        let mut candidates = self.0.iter().filter(|it| starts.iter().any(|start| start.contains(it))).peekable();
        candidates.peek().is_some()
            && Regex::new(&pattern).ok().is_none_or(|it| candidates.any(|name| it.is_match(name)))
    }
}
