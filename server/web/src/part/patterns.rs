//! The most frequent patterns among some messages, each with its count, trend, and first and last time.
use super::measure::{self, Measure, Unit};
use super::spark::spark;
use crate::cell::time;
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::text::visible;
use maud::{Markup, html};
use metlog_model::table::Table;
use metlog_read::filter::Filter;
use metlog_reports::number::{grouped, span};
use std::collections::BTreeMap;

/// Points in a trend.
const BUCKETS: i64 = 30;

#[derive(Default)]
struct Pattern {
    /// Messages in the range, and in the period before.
    counts: [f64; 2],
    first: i64,
    last: i64,
    /// Messages by the start of their bucket.
    trend: BTreeMap<i64, f64>,
}

/// A table of up to `limit` patterns; `None` if no message matches.
pub(crate) async fn table(
    request: &RequestContext,
    filter: &Filter,
    limit: usize,
) -> Result<Option<Markup>, ViewError> {
    let periods = measure::periods(&request.range);
    let bucket = request.range.bucket_seconds(BUCKETS);
    let start = request.calendar().bucket_sql(bucket, "timestamp");
    // Only as a column of a subquery is the pattern taken from the search index.
    let buckets = measure::over(&periods, |time| {
        format!(
            "select pattern, {start} as at, count(*) as n, \
               min(timestamp) as earliest, max(timestamp) as latest \
             from (select log_pattern(payload) as pattern, timestamp from messages where {time} and ({})) group by 1, 2",
            filter.to_sql()
        )
    });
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
    for row in request.query(&sql).await?.rows() {
        let number = |name: &str| row[name].number().unwrap_or_default();
        let micros = |name: &str| row[name].time().unwrap_or_default();
        let pattern = patterns.entry(row["pattern"].text()).or_default();
        pattern.counts = [number("n"), number("before")];
        pattern.first = micros("earliest");
        pattern.last = micros("latest");
        pattern.trend.insert(micros("at"), number("in_bucket"));
        total = row["patterns"].count();
    }
    let mut patterns = Vec::from_iter(patterns);
    patterns.sort_by(|(_, one), (_, two)| two.counts[0].total_cmp(&one.counts[0]));
    let starts = request.bucket_starts(bucket);
    let trend_title = format!("Messages per {}", span(bucket as f64));
    Ok((!patterns.is_empty()).then(|| html! {
        div.scroll tabindex="0" role="region" aria-label="Patterns" { table.data.patterns {
            thead { tr {
                th scope="col" { "pattern" } th.n scope="col" { "messages" } th.course scope="col" { "trend" }
                th scope="col" { "first seen" } th scope="col" { "last seen" }
            } }
            tbody { @for (text, pattern) in &patterns {
                @let narrowed = narrowed(filter, text);
                @let links = periods.each_ref().map(|range| measure::link(request, range, "/messages", &[("filter", &narrowed)]));
                @let trend: Vec<f64> = starts.iter().map(|at| pattern.trend.get(at).copied().unwrap_or_default()).collect();
                tr {
                    td.pattern { a href=(links[0]) { (masked(text)) } }
                    (Measure { unit: Unit::Count, values: pattern.counts.map(Some), links }.cell())
                    td.course { (spark(&trend, &trend_title)) }
                    @for at in [pattern.first, pattern.last] { td.t { (time(at - at.rem_euclid(1_000_000))) } }
                }
            } }
        } }
        @if total > limit as u64 { p.note { "The " (limit) " most frequent of " (grouped(total)) " patterns." } }
    }))
}

/// The filter, limited to one pattern.
fn narrowed(filter: &Filter, pattern: &str) -> String {
    let term = Filter::equal(Table::Messages, "pattern", pattern);
    term.map_or_else(|_| filter.to_string(), |term| filter.clone().and(term).to_string())
}

fn masked(pattern: &str) -> Markup {
    // The rest of a colour code has a digit, so it is masked.
    let pattern = pattern.replace("\u{1b}[<*>", "<*>");
    html! {
        @if pattern.is_empty() { span.null { "(empty)" } }
        @for (at, text) in pattern.split("<*>").enumerate() { @if at > 0 { span.mask { "<*>" } } (visible(text)) }
    }
}
