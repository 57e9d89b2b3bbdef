//! Searches the pages of a map column for a word, without building the maps.
//!
//! The values of all keys share the same pages. These pages are searched first, each as one buffer. The keys are needed
//! only for the rows with a match, to tell whether the match is in a [label](is_label).
use super::chunks::{map_texts, read_mapped};
use super::{Fetched, Request, Wanted, matches, parts};
use crate::scan::objects::search::selection::Selection;
use crate::scan::predicate::pattern::Needle;
use arrow::array::BooleanBufferBuilder;
use arrow::buffer::BooleanBuffer;
use metlog_read::fields::is_label;
use parquet::arrow::async_reader::AsyncFileReader;
use parquet::errors::Result;
use parquet::file::metadata::ParquetMetaData;
use regex::bytes::Regex;

/// The places of a map's two leaves.
const KEYS: usize = 0;
const VALUES: usize = 1;

/// The entries whose values match, under any key.
pub(in super::super) struct MatchingValues {
    /// The rows that have such an entry.
    pub(in super::super) rows: Selection,
    /// One bit for each entry of these rows, in order.
    entries: BooleanBuffer,
}

/// Finds the entries of the selected rows whose value `pattern` matches.
pub(in super::super) async fn in_values(
    file: &mut impl AsyncFileReader,
    footer: &ParquetMetaData,
    column: &str,
    pattern: &str,
    selection: &Selection,
) -> Result<Option<MatchingValues>> {
    let parts = fetch(file, footer, column, VALUES, selection).await?;
    Ok(parts.and_then(|parts| find(parts, pattern, selection)))
}

/// Returns those rows of `found` in which a matching entry is no label.
pub(in super::super) async fn without_labels(
    file: &mut impl AsyncFileReader,
    footer: &ParquetMetaData,
    column: &str,
    found: &MatchingValues,
) -> Result<Option<BooleanBuffer>> {
    let parts = fetch(file, footer, column, KEYS, &found.rows).await?;
    Ok(parts.and_then(|parts| check_keys(parts, found)))
}

async fn fetch<'f>(
    file: &mut impl AsyncFileReader,
    footer: &'f ParquetMetaData,
    column: &str,
    leaf: usize,
    selection: &Selection,
) -> Result<Option<Fetched<'f>>> {
    let Some(mut leaves) = parts(footer, column, &Request::Fields(Wanted::Exceptions), selection) else {
        return Ok(None);
    };
    let parts = leaves.swap_remove(leaf);
    let bytes = file.get_byte_ranges(parts.iter().map(|part| part.bytes.clone()).collect()).await?;
    Ok(Some(parts.into_iter().zip(bytes).collect()))
}

fn no_rows(selection: &Selection) -> BooleanBufferBuilder {
    let mut rows = BooleanBufferBuilder::new(selection.bits.len());
    rows.append_n(selection.bits.len(), false);
    rows
}

fn find(parts: Fetched<'_>, pattern: &str, selection: &Selection) -> Option<MatchingValues> {
    let exact = Regex::new(pattern).ok()?;
    // Only a literal can be searched in a whole page. An anchor, for example, would not see where a value begins.
    let literal = match Needle::of_regex(pattern) {
        Some(needle) if needle.starts_word => Some(needle.regex(false)?),
        Some(_) => Some(exact.clone()),
        None => None,
    };
    let search = |page: &[u8]| match &literal {
        Some(literal) => matches(page, |bytes| Some(literal.find(bytes)?.range()), |text| exact.is_match(text)),
        None => map_texts(page, |text| exact.is_match(text)),
    };
    let mut rows = no_rows(selection);
    let mut entries = BooleanBufferBuilder::new(0);
    read_mapped(parts, search, |page, found| {
        if found.is_empty() {
            return Some(());
        }
        let is_match = |level: usize| page.place(level).and_then(|place| found.get(place)) == Some(true);
        let first = selection.clip(&page.rows).start;
        for row in selection.slice(&page.rows).set_indices().map(|at| first + at) {
            if page.levels(row).any(is_match) {
                rows.set_bit(row - selection.first, true);
                page.levels(row).for_each(|level| entries.append(is_match(level)));
            }
        }
        Some(())
    })?;
    Some(MatchingValues { rows: Selection { first: selection.first, bits: rows.finish() }, entries: entries.finish() })
}

fn check_keys(parts: Fetched<'_>, found: &MatchingValues) -> Option<BooleanBuffer> {
    let selection = &found.rows;
    let mut rows = no_rows(selection);
    let mut entries = found.entries.iter();
    let labels = |page: &[u8]| map_texts(page, is_label);
    read_mapped(parts, labels, |page, labels| {
        let first = selection.clip(&page.rows).start;
        for row in selection.slice(&page.rows).set_indices().map(|at| first + at) {
            for level in page.levels(row) {
                if !entries.next()? {
                    continue;
                }
                let place = page.place(level)?;
                if !labels.get(place)? {
                    rows.set_bit(row - selection.first, true);
                }
            }
        }
        Some(())
    })?;
    entries.next().is_none().then(|| rows.finish())
}
