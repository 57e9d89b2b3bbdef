//! Finds the rows that have a word in a field, and remembers them for the next query.
//!
//! No index can find a part of a value, so this search reads all values of the selected rows. A page of the web UI
//! runs several queries with the same condition, in different processes. What one query has found therefore goes into
//! the server's cache, and the next reads only the rows that have not been searched yet.
//!
//! **Invariant.** An entry states a fact about one version of an object, whoever asked. It is only ever combined with
//! a query's own selection, so it shows no reader a row that the reader's conditions and permissions exclude.
use super::pages;
use super::rows::{Reader, RowRange};
use super::selection::Selection;
use crate::scan::store::cache::{Key, digest_version};
use arrow::array::BooleanArray;
use arrow::buffer::{BooleanBuffer, Buffer};
use bytes::Bytes;
use datafusion::error::Result;
use metlog_catalog::search::Column;
use sha2::{Digest, Sha256};
use std::ops::Range;
use std::sync::Arc;

/// What is known about a range of rows, with one bit for each row.
struct Known {
    searched: BooleanBuffer,
    found: BooleanBuffer,
}

impl Known {
    fn from_bytes(bytes: Bytes, rows: usize) -> Option<Known> {
        let half = rows.div_ceil(8);
        let bits = |start: usize| BooleanBuffer::new(Buffer::from(&bytes[start..start + half]), 0, rows);
        (bytes.len() == 2 * half).then(|| Known { searched: bits(0), found: bits(half) })
    }

    fn to_bytes(&self) -> Bytes {
        let half = self.found.len().div_ceil(8);
        [&self.searched.sliced()[..half], &self.found.sliced()[..half]].concat().into()
    }
}

impl Reader {
    /// Returns whether `pattern` matches a field of the map `column`, for each selected row. Returns `None` if the rows
    /// must be decoded to tell.
    pub(super) async fn find_in_fields(
        &self,
        column: &str,
        pattern: &str,
        row_range: &RowRange,
        selection: &Selection,
    ) -> Result<Option<Column>> {
        let rows = &row_range.rows;
        let key = self.cache_key(column, pattern, rows);
        let cache = self.store().shared.matches.as_ref().filter(|_| self.store().gaps.trusts_caches());
        let mut known =
            Known { searched: BooleanBuffer::new_unset(rows.len()), found: BooleanBuffer::new_unset(rows.len()) };
        if let Some(cache) = cache
            && let Some(cached) = cache.get(key).await.and_then(|bytes| Known::from_bytes(bytes, rows.len()))
        {
            known = cached;
        }
        let new = Selection { first: rows.start, bits: &selection.padded_to(rows) & &!&known.searched };
        if new.bits.has_true() {
            let Some(found) = self.read_fields(column, pattern, row_range, &new).await? else { return Ok(None) };
            known = Known { searched: &known.searched | &new.bits, found: &known.found | &found };
            if let Some(cache) = cache {
                cache.put(key, known.to_bytes()).await;
            }
        }
        let found = known.found.slice(selection.first - rows.start, selection.bits.len());
        let mut codes = vec![0; found.len()];
        found.set_indices().for_each(|row| codes[row] = 1);
        Ok(Some(Column { values: Arc::new(BooleanArray::from(vec![false, true])), codes }))
    }

    /// Searches the values of the selected rows, and then reads the keys of the few rows with a match.
    async fn read_fields(
        &self,
        column: &str,
        pattern: &str,
        row_range: &RowRange,
        selection: &Selection,
    ) -> Result<Option<BooleanBuffer>> {
        let footer = self.footer(Some((row_range, selection))).await?;
        let values = pages::words::in_values(&mut self.file(), &footer, column, pattern, selection).await?;
        let Some(values) = values else { return Ok(None) };
        if !values.rows.bits.has_true() {
            return Ok(Some(values.rows.bits));
        }
        let footer = self.footer(Some((row_range, &values.rows))).await?;
        Ok(pages::words::without_labels(&mut self.file(), &footer, column, &values).await?)
    }

    fn cache_key(&self, column: &str, pattern: &str, rows: &Range<usize>) -> Key {
        let mut digest = Sha256::new();
        digest_version(&mut digest, &self.object().meta);
        digest.update(format!("rows {rows:?} whose {column} match {pattern}"));
        digest.finalize().into()
    }
}
