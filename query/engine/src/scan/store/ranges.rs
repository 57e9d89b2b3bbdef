//! Reads byte ranges of an object with few requests. Bytes are verified before being used or cached.
use super::cache::{self, ENTRY_BYTES_MAX, Key};
use super::gaps::Verb;
use super::{QueryStore, failure};
use bytes::Bytes;
use futures::future::try_join_all;
use metlog_store::checksum::{Checksums, Damage};
use object_store::{Error, GetOptions, ObjectMeta};
use parquet::errors::{ParquetError, Result};
use std::fmt::Display;
use std::ops::Range;

/// Ranges that are at most this far apart are fetched together, because the bytes in between cost less than another
/// request.
const GAP_BYTES_MAX: u64 = 256 << 10;

/// A piece of a requested range, short enough to be one cache entry.
struct Fetched {
    bytes: Bytes,
    is_cached: bool,
    /// The key under which to cache the bytes once they are verified, or `None` if they are not to be cached.
    key: Option<Key>,
}

fn external(error: Error) -> ParquetError {
    ParquetError::External(Box::new(error))
}

/// Returns the `NotFound` error that makes a query list the objects again.
fn replaced(object: &ObjectMeta) -> Error {
    Error::NotFound { path: object.location.to_string(), source: "it was replaced by another".into() }
}

impl QueryStore {
    /// Reads ranges of an object, and verifies the bytes against `checksums`.
    pub(crate) async fn read_ranges(
        &self,
        object: &ObjectMeta,
        ranges: &[Range<u64>],
        checksums: &Checksums,
    ) -> Result<Vec<Bytes>> {
        // Checksums are for whole blocks, so widen each range to whole blocks. Then join nearby ranges into `spans`,
        // which are what is fetched.
        let covers = ranges.iter().filter(|range| !range.is_empty()).map(|range| checksums.cover(range)).collect();
        let spans = coalesce(covers, if self.shared.is_local() { 0 } else { GAP_BYTES_MAX });
        let fetched = if self.shared.is_local() {
            self.read_file(object, &spans, checksums).await?
        } else {
            let read = |span: Range<u64>| async move {
                let check = |bytes: &[u8]| checksums.check(span.start, bytes);
                match self.read(object, span.clone(), &check).await? {
                    Ok((bytes, ())) => Ok(bytes),
                    Err(damage) => Err(self.explain(object, checksums, damage).await),
                }
            };
            try_join_all(spans.iter().cloned().map(read)).await?
        };
        let slice = |range: &Range<u64>| {
            let at = spans.partition_point(|span| span.start <= range.start) - 1;
            let offset = |position: u64| (position - spans[at].start) as usize;
            fetched[at].slice(offset(range.start)..offset(range.end))
        };
        Ok(ranges.iter().map(|range| if range.is_empty() { Bytes::new() } else { slice(range) }).collect())
    }

    async fn read_file(&self, object: &ObjectMeta, spans: &[Range<u64>], checksums: &Checksums) -> Result<Vec<Bytes>> {
        // A read from the kernel's cache never waits. Yield to the runtime now and then, so that the query's deadline
        // can still be checked.
        tokio::task::coop::consume_budget().await;
        let fetched = match self.shared.page_cache.as_ref().and_then(|cache| cache.read(self.key(object), spans)) {
            Some(cached) => cached,
            None => {
                let bytes = spans.iter().map(|span| span.end - span.start).sum();
                let request = self.shared.inner.get_ranges(&object.location, spans);
                self.bounded(Verb::Read, bytes, request).await.map_err(external)?
            }
        };
        for (span, bytes) in spans.iter().zip(&fetched) {
            if bytes.len() as u64 != span.end - span.start {
                return Err(external(replaced(object)));
            }
            if let Err(damage) = checksums.check(span.start, bytes) {
                return Err(self.explain(object, checksums, damage).await);
            }
        }
        Ok(fetched)
    }

    /// Reads one range of an object, and returns the bytes with the result of `check`. A long range is fetched in
    /// concurrent parts. The outer error is a failure of the store, and the inner error is damage that `check` found.
    pub(crate) async fn read<T>(
        &self,
        object: &ObjectMeta,
        range: Range<u64>,
        check: &(dyn Fn(&[u8]) -> Result<T, Damage> + Sync),
    ) -> Result<Result<(Bytes, T), Damage>> {
        let mut uses_cache = self.gaps.trusts_caches();
        loop {
            let part =
                move |start| self.read_part(object, start..range.end.min(start + ENTRY_BYTES_MAX as u64), uses_cache);
            let parts = try_join_all(range.clone().step_by(ENTRY_BYTES_MAX).map(part)).await.map_err(external)?;
            let bytes = match &parts[..] {
                [only] => only.bytes.clone(),
                _ => Vec::from_iter(parts.iter().map(|part| &part.bytes[..])).concat().into(),
            };
            match check(&bytes) {
                Ok(found) => {
                    self.keep(parts).await;
                    return Ok(Ok((bytes, found)));
                }
                // The disk cache can be damaged too, so try again without the cache.
                Err(_) if parts.iter().any(|part| part.is_cached) => uses_cache = false,
                Err(damage) => return Ok(Err(damage)),
            }
        }
    }

    async fn keep(&self, parts: Vec<Fetched>) {
        let Some(cache) = &self.shared.ranges else { return };
        for part in parts {
            if let Some(key) = part.key {
                cache.put(key, part.bytes).await;
            }
        }
    }

    async fn read_part(
        &self,
        object: &ObjectMeta,
        range: Range<u64>,
        uses_cache: bool,
    ) -> object_store::Result<Fetched> {
        let cache = self.shared.ranges.as_ref().filter(|_| uses_cache).map(|cache| (cache, cache::key(object, &range)));
        if let Some((cache, key)) = cache
            && let Some(bytes) = cache.get(key).await
        {
            return Ok(Fetched { bytes, is_cached: true, key: None });
        }
        let length = range.end - range.start;
        let request = async {
            let options = GetOptions { range: Some(range.into()), ..GetOptions::default() };
            let response = self.shared.inner.get_opts(&object.location, options).await?;
            if response.meta.size != object.size {
                return Err(replaced(object));
            }
            Ok((is_same_version(&response.meta, object), response.bytes().await?))
        };
        let (is_listed_version, bytes) = self.bounded(Verb::Read, length, request).await?;
        if bytes.len() as u64 != length {
            return Err(failure(format!("{} ends after {} of {length} bytes", object.location, bytes.len())));
        }
        Ok(Fetched { bytes, is_cached: false, key: cache.filter(|_| is_listed_version).map(|(_, key)| key) })
    }

    /// Finds out why bytes do not match checksums that were read earlier. The object's last block is read again. If
    /// that block still matches its checksum, this is the same object, so the mismatch is damage. Otherwise the object
    /// has been overwritten, as happens when rows are erased from it, and the query must list the objects again.
    async fn explain(&self, object: &ObjectMeta, checksums: &Checksums, damage: Damage) -> ParquetError {
        let last_block = checksums.cover(&(object.size - 1..object.size));
        match self.read_part(object, last_block.clone(), false).await {
            Ok(part) if checksums.check(last_block.start, &part.bytes).is_ok() => self.damaged(object, &damage),
            Ok(_) => {
                self.shared.footers.remove(&object.location);
                external(replaced(object))
            }
            Err(error) => external(error),
        }
    }

    /// Returns the error for a damaged object. The message omits the warehouse's prefix, because it may become the
    /// reason for a partial result, which is cut to a short line.
    pub(crate) fn damaged(&self, object: &ObjectMeta, damage: &dyn Display) -> ParquetError {
        ParquetError::General(format!("{} is damaged: {damage}", self.key(object)))
    }

    fn key<'o>(&self, object: &'o ObjectMeta) -> &'o str {
        let path: &str = object.location.as_ref();
        path.strip_prefix(self.shared.prefix.as_ref()).unwrap_or(path).trim_start_matches('/')
    }
}

/// Returns false if the object was overwritten after being listed. Quotes are ignored, because Azure's blob store
/// quotes the ETag (the version tag) in responses but not in listings.
fn is_same_version(found: &ObjectMeta, listed: &ObjectMeta) -> bool {
    let tags = found.e_tag.as_ref().zip(listed.e_tag.as_ref());
    tags.is_none_or(|(found, listed)| found.trim_matches('"') == listed.trim_matches('"'))
}

/// Sorts `spans`, and merges ranges that overlap or are at most `gap_bytes_max` apart.
fn coalesce(mut spans: Vec<Range<u64>>, gap_bytes_max: u64) -> Vec<Range<u64>> {
    spans.sort_unstable_by_key(|range| range.start);
    spans.dedup_by(|next, span| {
        let is_near = next.start <= span.end.saturating_add(gap_bytes_max);
        if is_near {
            span.end = span.end.max(next.end);
        }
        is_near
    });
    spans
}
