//! Turns the terms that a scan requires into keys of the search index.
//!
//! For each key, the index names the blocks of rows that may contain the term.
//!
//! Some terms ask for a value under any name in a map, as in `array_has(map_values(fields), 'x')`. The index hashes an
//! entry's name and value together, so the value is looked up once for each name that the map has: `app=x`, `user=x`
//! and so on. These names come from the index or the Parquet dictionaries. If the value looks like an ID, fewer are
//! tried: the index lists the names under which any row has an ID.
use super::index::KeySets;
use super::pages;
use super::rows::{Reader, RowRange};
use super::selection::Selection;
use crate::scan::predicate::terms::{Clause, Lookup, Term};
use arrow::buffer::BooleanBuffer;
use datafusion::error::Result;
use metlog_catalog::search::fields::{is_exception_key, is_id};
use metlog_catalog::search::keys::Keys;
use metlog_read::fields::FieldTest;
use metlog_read::filter::{Comparison, Operator};
use std::collections::BTreeSet;

/// The most entry names that are tried for one term. Each lookup may wrongly name some blocks, and these errors add up.
/// With more names, few blocks would be ruled out.
const LOOKUPS_MAX: usize = 256;

/// Returns the key of a map's entry with `value` for each of the `names`, or `None` if these are too many.
fn entries<'n>(column: &str, names: impl Iterator<Item = &'n String>, value: &str) -> Option<KeySets> {
    let keys = Keys::of(column);
    let sets: KeySets = names.map(|name| vec![keys.entry(name, value)]).collect();
    (sets.len() <= LOOKUPS_MAX).then_some(sets)
}

impl Reader {
    /// Translates the `required` clauses into index keys. `indexed` names the columns that the index covers. A clause
    /// that the index cannot answer is left out, which only rules out fewer rows.
    pub(super) async fn key_sets(
        &self,
        required: &[Clause],
        indexed: &[String],
        row_range: &RowRange,
    ) -> Result<Vec<KeySets>> {
        let mut clauses = Vec::new();
        'clauses: for terms in required {
            if !terms.iter().all(|term| indexed.contains(&term.column)) {
                continue;
            }
            let mut sets = KeySets::new();
            for term in terms {
                let Some(own) = self.key_sets_of(term, row_range).await? else { continue 'clauses };
                sets.extend(own);
            }
            clauses.push(sets);
        }
        Ok(clauses)
    }

    /// Returns alternative sets of index keys for one term: a block that contains the term has all keys of some set. An
    /// empty list means that no block contains the term, and `None` means that any block may.
    async fn key_sets_of(&self, term: &Term, row_range: &RowRange) -> Result<Option<KeySets>> {
        let summary = row_range.section().and_then(|section| section.map(&term.column));
        let all_rows = || Selection { first: row_range.rows.start, bits: BooleanBuffer::new_set(row_range.rows.len()) };
        let of_text = |keys: &Vec<u64>| (!keys.is_empty()).then(|| vec![keys.clone()]);
        let value = term.map_value.as_deref().unwrap_or_default();
        Ok(match &term.lookup {
            Lookup::Keys(keys) => Some(vec![keys.clone()]),
            Lookup::Text(text) => of_text(text),
            Lookup::Exception(text) if summary.is_some_and(|map| map.has_exceptions) => of_text(text),
            Lookup::Exception(_) => self.lacks_exceptions(&term.column, row_range, &all_rows()).await?.then(Vec::new),
            Lookup::AnyKey => self.under_any_name(&term.column, value, row_range, &all_rows()).await?,
            Lookup::Named(name) => {
                let comparison =
                    Comparison { column: name.clone(), operator: Operator::Equal, value: value.to_owned() };
                let Ok(test) = FieldTest::new(&comparison) else { return Ok(None) };
                let names = self.listed_keys(&term.column, row_range, &all_rows()).await?;
                names.and_then(|names| entries(&term.column, names.iter().filter(|it| test.covers(it)), value))
            }
            Lookup::Inside { text, keys } => {
                let Some(plain) = summary.and_then(|map| map.in_plain_ids(text)) else { return Ok(None) };
                let of_whole = match &plain.whole {
                    Some(whole) => self.under_any_name(&term.column, whole, row_range, &all_rows()).await?,
                    None => Some(Vec::new()),
                };
                let of_parts = plain.keys.into_iter().map(|key| vec![key]);
                of_whole.map(|sets| sets.into_iter().chain(of_parts).chain([keys.clone()]).collect())
            }
        })
    }

    /// Returns the keys of a value under each name of the map `column` that may have it.
    async fn under_any_name(
        &self,
        column: &str,
        value: &str,
        row_range: &RowRange,
        rows: &Selection,
    ) -> Result<Option<KeySets>> {
        let summary = row_range.section().and_then(|section| section.map(column));
        let names = match summary.and_then(|map| map.id_keys.clone()).filter(|_| is_id(value)) {
            Some(names) => Some(names),
            None => self.listed_keys(column, row_range, rows).await?,
        };
        Ok(names.and_then(|names| entries(column, names.iter(), value)))
    }

    /// Like [`Reader::map_keys`], but reads nothing if the index lists the keys.
    pub(super) async fn listed_keys(
        &self,
        column: &str,
        row_range: &RowRange,
        selection: &Selection,
    ) -> Result<Option<BTreeSet<String>>> {
        match row_range.section().and_then(|section| section.map(column)?.keys.clone()) {
            Some(keys) => Ok(Some(keys)),
            None => self.map_keys(column, selection).await,
        }
    }

    /// Returns true if the index or the dictionaries prove that no selected row describes an exception in the map
    /// `column`, with an entry such as `error.message`.
    pub(super) async fn lacks_exceptions(
        &self,
        column: &str,
        row_range: &RowRange,
        selection: &Selection,
    ) -> Result<bool> {
        if let Some(summary) = row_range.section().and_then(|section| section.map(column)) {
            return Ok(!summary.has_exceptions);
        }
        let keys = self.map_keys(column, selection).await?;
        Ok(keys.is_some_and(|keys| !keys.iter().any(|key| is_exception_key(key.as_bytes()))))
    }

    /// Returns the keys that the selected rows may have in a map, or `None` if the dictionaries do not list all keys.
    pub(super) async fn map_keys(&self, column: &str, selection: &Selection) -> Result<Option<BTreeSet<String>>> {
        let footer = self.footer(None).await?;
        Ok(pages::keys(&mut self.file(), &footer, column, selection).await?)
    }
}
