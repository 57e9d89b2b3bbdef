//! Queries the most frequent patterns of the messages that match a filter.
//!
//! A *pattern* is a message's text with numbers, IDs and addresses masked, such as `took <*>`.
use crate::part::measure::periods;
use crate::query::ViewError;
use crate::query::periods::over;
use crate::request::RequestContext;
use metlog_read::filter::Filter;
use serde::Deserialize;
use std::collections::BTreeMap;

#[derive(Default)]
pub(super) struct Pattern {
    /// The number of messages in the time range, and in the previous period.
    pub(super) counts: [f64; 2],
    pub(super) first: i64,
    pub(super) last: i64,
    /// The number of messages in each bucket, by the bucket's start.
    pub(super) trend: BTreeMap<i64, f64>,
}

/// A result row: one bucket of one pattern, with the pattern's totals and the number of all patterns.
#[derive(Deserialize)]
struct Bucket {
    pattern: String,
    n: u64,
    /// The pattern's count in the previous period. `n` is its count in the time range.
    before: u64,
    earliest: i64,
    latest: i64,
    patterns: u64,
    at: i64,
    in_bucket: f64,
}

/// Returns up to `limit` patterns with their texts, and the number of all patterns. `bucket` is the length of a trend's
/// buckets in seconds.
pub(super) async fn most_frequent(
    request: &RequestContext,
    filter: &Filter,
    bucket: i64,
    limit: usize,
) -> Result<(Vec<(String, Pattern)>, u64), ViewError> {
    let start = request.calendar().bucket_sql(bucket, "timestamp");
    // Compute the pattern in a subquery of its own. Only in that form can the engine read patterns from the search
    // index, instead of computing one for each message.
    let buckets = over(&periods(request), |time| {
        format!(
            "select pattern, {start} as at, count(*) as n, \
               min(timestamp) as earliest, max(timestamp) as latest \
             from (select log_pattern(payload) as pattern, timestamp from messages \
               where {time} and ({})) group by 1, 2",
            filter.to_sql()
        )
    });
    // `over` has added the column `period`, which is 0 for the time range, and 1 for the previous period. Fold each
    // pattern's buckets into arrays, so that the limit counts patterns, and then unnest the arrays into rows again.
    let sql = format!(
        "select pattern, n, before, earliest, latest, patterns, unnest(ats) as at, unnest(ns) as in_bucket from ( \
           select *, count(*) over () as patterns from ( \
             select pattern, sum(n) filter (where period = 0) as n, sum(n) filter (where period = 1) as before, \
               min(earliest) filter (where period = 0) as earliest, max(latest) as latest, \
               array_agg(at) filter (where period = 0) as ats, array_agg(n) filter (where period = 0) as ns \
             from ({buckets}) group by pattern) \
           where n > 0 order by n desc, pattern limit {limit})"
    );
    let mut patterns = BTreeMap::<String, Pattern>::new();
    let mut total = 0;
    for row in request.query(&sql).await?.parse::<Bucket>()? {
        let pattern = patterns.entry(row.pattern).or_default();
        pattern.counts = [row.n as f64, row.before as f64];
        pattern.first = row.earliest;
        pattern.last = row.latest;
        pattern.trend.insert(row.at, row.in_bucket);
        total = row.patterns;
    }
    let mut patterns = Vec::from_iter(patterns);
    patterns.sort_by(|(_, one), (_, two)| two.counts[0].total_cmp(&one.counts[0]));
    Ok((patterns, total))
}
