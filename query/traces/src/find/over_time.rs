//! Charts a search for traces over time: for each bucket of time, the number of matches, the number of failures, and
//! the 95th percentile of the durations.
//!
//! Durations are counted in the histogram bins of the SQL function `duration_bucket`, and the percentile is computed
//! here from these counts. That has two advantages. The search index of each stored object has counts for the same
//! bins, so most searches need not read any spans. And counts can be added up, so if memory is short, the query can run
//! in several passes, each over some of the traces.
use super::search::DURATION;
use super::{Columns, Search, Traces, sql, tags, text};
use crate::error::Error;
use crate::output::Batches;
use crate::trace::TraceId;
use metlog_read::sampling::span_weight;
use metlog_runtime::boxed;
use std::collections::BTreeMap;

/// The percentile is in the first bin at which the summed weights reach this share of the total. The share is slightly
/// below 0.95, so that a sum of exactly 95 % is not missed because of a rounding error.
const P95: f64 = 0.95 - 1e-10;

/// The matches in one bucket of time.
#[derive(Debug, Clone, PartialEq)]
pub struct Bucket {
    /// The number of stored matches, without any correction for sampling.
    pub count: u64,
    /// How many of the matches have an error.
    pub errors: u64,
    /// The 95th percentile of the durations in nanoseconds, accurate to about 10 %. A span that was sampled with a
    /// probability of 0.1 counts ten times.
    pub p95: Option<f64>,
}

/// A search's matches over time. The matches are spans, or whole traces if the search [limits trace
/// duration](Search::has_trace_duration).
#[derive(Debug, Clone)]
pub struct OverTime {
    /// The buckets that have a match, keyed by start time in µs since 1970. A trace counts at the time of its first
    /// matching span.
    pub buckets: BTreeMap<i64, Bucket>,
    /// If traces were counted, the page of results that [`Traces::search`] would return. This saves reading the traces
    /// a second time. Empty if spans were counted.
    pub page: Vec<TraceId>,
}

/// The matches of one time bucket that have about the same duration.
struct Bin {
    count: u64,
    errors: u64,
    /// How many matches `count` stands for, once sampling is taken into account.
    weight: f64,
    /// The mean duration in nanoseconds, or `None` for spans without an end.
    mean: Option<f64>,
}

impl Bucket {
    fn from_bins(bins: &[Bin]) -> Bucket {
        let mut timed = Vec::from_iter(bins.iter().filter_map(|bin| Some((bin.mean?, bin.weight))));
        timed.sort_unstable_by(|(one, _), (two, _)| one.total_cmp(two));
        let rank = P95 * timed.iter().map(|(_, weight)| weight).sum::<f64>();
        let mut so_far = 0.0;
        let at_rank = timed.into_iter().find(|(_, weight)| {
            so_far += weight;
            so_far >= rank
        });
        Bucket {
            count: bins.iter().map(|bin| bin.count).sum(),
            errors: bins.iter().map(|bin| bin.errors).sum(),
            p95: at_rank.map(|(mean, _)| mean),
        }
    }
}

impl Traces {
    /// Counts all matches of a search by time bucket. `bucket` is a SQL expression for the start of the bucket that
    /// contains `timestamp`, and must never come from user input.
    ///
    /// # Errors
    /// If the query fails.
    #[boxed]
    pub async fn over_time(&self, search: &Search, bucket: &str) -> Result<OverTime, Error> {
        if !search.has_trace_duration() {
            let found = self.sql(spans_sql(search, bucket)).await?;
            return Ok(OverTime { buckets: buckets(&found)?, page: Vec::new() });
        }
        let has_halves = self.has_halves(search).await?;
        let summaries = search.summaries_around(has_halves);
        let search = if has_halves { tags::across_halves(search.clone()) } else { search.clone() };
        let found = self.in_passes(1, |of_pass| traces_sql(&search, bucket, &summaries, of_pass)).await?;
        Ok(OverTime { buckets: buckets(&found)?, page: search.page(ranked(&found)?) })
    }
}

/// Returns SQL that yields one row for each [`Bin`] of the matching spans.
fn spans_sql(search: &Search, bucket: &str) -> String {
    format!(
        "select {bucket} as at, duration_bucket(duration_nanos) as bin, count(*) as n, \
           count(*) filter (where status = 'error') as errors, sum({}) as weight, avg(duration_nanos) as mean \
         from spans where {} and {} group by 1, 2",
        span_weight(true),
        sql::near(search.from, search.until),
        search.condition_at_any_time()
    )
}

/// Returns the SQL for one pass of a search that limits the duration of traces. `summaries` is the query for the
/// traces' times and counts, and `of_pass` is the condition that selects the pass's traces.
///
/// The query yields two kinds of rows, so that the traces are read only once. For the chart, there is a row for each
/// [`Bin`] of the matching traces. For the list of results, there is a row with a null `at` for each of the first
/// traces in sort order, up to the end of the requested page.
fn traces_sql(search: &Search, bucket: &str, summaries: &str, of_pass: &str) -> String {
    let traces = format!(
        "select trace_id, {} as rank, min(first_match) as timestamp, {DURATION} as nanos, \
           sum(errors) > 0 as has_errors {}",
        search.whole_rank(),
        search.whole_traces(summaries, of_pass)
    );
    let groups = format!(
        "select trace_id, at, min(rank) as rank, count(*) as n, count(*) filter (where has_errors) as errors, \
           avg(nanos) as mean from (select *, {bucket} as at, duration_bucket(nanos) as bin from ({traces})) \
         group by grouping sets ((trace_id), (at, bin))"
    );
    format!(
        "select *, n as weight \
         from (select *, row_number() over (partition by at is null order by rank, trace_id) as place from ({groups})) \
         where at is not null or place <= {}",
        search.end()
    )
}

fn buckets(found: &Batches) -> Result<BTreeMap<i64, Bucket>, Error> {
    let mut bins: BTreeMap<i64, Vec<Bin>> = BTreeMap::new();
    for batch in &found.batches {
        let columns = Columns(batch);
        let counts = columns.numbers("n")?;
        let errors = columns.numbers("errors")?;
        let weights = columns.doubles("weight")?;
        let means = columns.doubles("mean")?;
        for (row, start) in columns.times("at")?.into_iter().enumerate() {
            let Some(start) = start else { continue };
            bins.entry(start).or_default().push(Bin {
                count: counts[row].unsigned_abs(),
                errors: errors[row].unsigned_abs(),
                weight: weights[row].unwrap_or_default(),
                mean: means[row],
            });
        }
    }
    Ok(bins.into_iter().map(|(start, bins)| (start, Bucket::from_bins(&bins))).collect())
}

/// Extracts the ranked traces from a result of [`traces_sql`].
fn ranked(found: &Batches) -> Result<Vec<(i64, TraceId)>, Error> {
    let mut ranked = Vec::new();
    for batch in &found.batches {
        let ids = Columns(batch).texts("trace_id")?;
        for (row, rank) in Columns(batch).numbers("rank")?.into_iter().enumerate() {
            ranked.extend(TraceId::parse(text(&ids, row)).map(|id| (rank, id)));
        }
    }
    Ok(ranked)
}
