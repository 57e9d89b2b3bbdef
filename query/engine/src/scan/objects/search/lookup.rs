//! Turns the terms that a scan requires into keys of the search index.
//!
//! For each key, the index names the blocks of rows that may contain the term.
//!
//! Some terms ask for a value under any name in a map, as in `array_has(map_values(fields), 'x')`. The index hashes an
//! entry's name and value together, so the value is looked up once for each name that the map has: `app=x`, `user=x`
//! and so on. These names come from the object's Parquet dictionaries. If the value looks like an ID, fewer names are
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
use std::collections::BTreeSet;

/// The most entry names that are tried for one term. Each lookup may wrongly name some blocks, and these errors add up.
/// With more names, few blocks would be ruled out.
const LOOKUPS_MAX: usize = 256;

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
        Ok(match &term.lookup {
            Lookup::Keys(keys) => Some(vec![keys.clone()]),
            Lookup::Text(text) => of_text(text),
            Lookup::Exception(text) if summary.is_some_and(|map| map.has_exceptions) => of_text(text),
            Lookup::Exception(_) => self.lacks_exceptions(&term.column, row_range, &all_rows()).await?.then(Vec::new),
            Lookup::AnyKey => {
                let keys = Keys::of(&term.column);
                let value = term.map_value.as_deref().unwrap_or_default();
                let names = match summary.and_then(|map| map.id_keys.clone()).filter(|_| is_id(value)) {
                    Some(names) => Some(names),
                    None => self.map_keys(&term.column, &all_rows()).await?.filter(|names| names.len() <= LOOKUPS_MAX),
                };
                names.map(|names| names.iter().map(|name| vec![keys.entry(name, value)]).collect())
            }
        })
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
