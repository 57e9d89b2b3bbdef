//! Runs queries about spans, and caches their results. An alert rule runs a judgement periodically, with mostly the
//! same queries as before.
//!
//! The query engine has its own cache, which avoids reading rows again, but that cache holds a partial result for each
//! stored file, and these would still have to be merged each time. This module caches the merged results.
//!
//! A judgement begins by counting the spans of each operation and hour. The hash of an hour's counts and times is its
//! *digest*, and a cached result is reused only while its hours have the same digests. A late or erased span changes
//! the digest, and therefore shows at once.
use super::cache::{Cache, copy, times_in};
use super::warehouse::{Error, Warehouse, normalised, within};
use crate::judge::figures::Micros;
use arrow::array::RecordBatch;
use metlog_model::table::Table;
use metlog_model::time::HOUR;
use std::collections::BTreeMap;
use std::ops::Range;

/// Maps the start of each hour that has spans to a hash of the spans' counts and times.
pub(super) type Digests = BTreeMap<Micros, u64>;

/// Cached access to the spans in one time range, for one judgement.
pub(crate) struct Spans<'w> {
    pub(super) warehouse: &'w dyn Warehouse,
    pub(super) time: Range<Micros>,
    /// `None` unless all spans in `time` were counted. With digests, `time` begins at a whole hour.
    pub(super) digests: Option<Digests>,
}

impl Spans<'_> {
    fn cache(&self) -> Option<(&Cache, &Digests)> {
        self.warehouse.cache().zip(self.digests.as_ref())
    }

    /// Runs a query or returns the cached result. The query must read nothing but the spans in `time`.
    pub(super) async fn query(&self, time: &Range<Micros>, sql: String) -> Result<Vec<RecordBatch>, Error> {
        let is_counted = self.time.start <= time.start && time.end <= self.time.end;
        let Some((cache, digests)) = self.cache().filter(|_| is_counted) else {
            return self.warehouse.query(sql).await;
        };
        let hours = digests.range(..time.end).filter(|(hour, _)| **hour + HOUR > time.start);
        let digest = hours.map(|(_, digest)| *digest).fold(0, u64::wrapping_add);
        if let Some(batches) = cache.get(&sql, digest) {
            return Ok(batches);
        }
        let batches = self.read(sql.clone()).await?;
        if !self.warehouse.is_partial() {
            let copies: Result<_, _> = batches.iter().map(|batch| copy(batch, |_| true)).collect();
            cache.put(sql, digest, copies.map_err(Error::new)?);
        }
        Ok(batches)
    }

    /// Returns the rows of a query that is grouped by the minute `at`. `sql` writes the query, given a condition on the
    /// time. The query runs only from the first hour that has changed, which is usually the last hour.
    pub(super) async fn by_minute(&self, sql: impl Fn(&str) -> String + Sync) -> Result<Vec<RecordBatch>, Error> {
        let end = self.time.end;
        let Some((cache, digests)) = self.cache() else {
            let times = std::slice::from_ref(&self.time);
            return self.warehouse.query_buckets(Table::Spans, times, &|time| sql(&within(time))).await;
        };
        let of_hour = |hour: Micros| sql(&within(&(hour..end.min(hour + HOUR))));
        let mut all = Vec::new();
        for (&start, &digest) in digests {
            if let Some(batches) = cache.get(&of_hour(start), digest) {
                all.extend(batches);
                continue;
            }
            let rest = self.read(sql(&within(&(start..end)))).await?;
            if !self.warehouse.is_partial() {
                for (&hour, &digest) in digests.range(start..) {
                    let batches = rest.iter().map(|batch| in_hour(batch, hour)).collect::<Result<_, _>>()?;
                    cache.put(of_hour(hour), digest, batches);
                }
            }
            all.extend(rest);
            break;
        }
        Ok(all)
    }

    async fn read(&self, sql: String) -> Result<Vec<RecordBatch>, Error> {
        self.warehouse.query(sql).await?.iter().map(normalised).collect()
    }
}

fn in_hour(batch: &RecordBatch, hour: Micros) -> Result<RecordBatch, Error> {
    let minutes = times_in(batch, "at")?;
    copy(batch, |row| (hour..hour + HOUR).contains(&minutes[row])).map_err(Error::new)
}
