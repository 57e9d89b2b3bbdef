//! Reads the matches of a trace search: one page of traces, and a chart of all matches. The chart is needed because the
//! traces on one page may all lie within a few seconds of the time range.
//!
//! A search normally has conditions on spans, and the chart counts the matching spans. If the search limits the
//! duration of the whole trace, the chart counts traces instead.
use super::traces;
use crate::part::block;
use crate::part::chart::{Chart, Links, Series};
use crate::partial::SharedQuery;
use crate::query::ViewError;
use crate::request::RequestContext;
use maud::{Html, html};
use metlog_engine::trace::TraceId;
use metlog_model::time::SECOND;
use metlog_reports::chart::all_of;
use metlog_reports::number::length;
use metlog_reports::parameter::bucket_seconds;
use metlog_reports::range::Micros;
use metlog_traces::find::{Bucket, Order, OverTime, Search};
use std::sync::Arc;

#[derive(Clone)]
pub(super) struct Matches {
    request: RequestContext,
    pub(super) search: Search,
    /// The query for the counts, which runs once, when the chart or the list of traces first needs the result.
    counts: SharedQuery<Arc<OverTime>>,
}

async fn count(request: RequestContext, search: Search) -> Result<Arc<OverTime>, ViewError> {
    let bucket = request.calendar().bucket_sql(bucket_seconds(&request.range), "timestamp");
    Ok(Arc::new(traces(&request)?.over_time(&search, &bucket).await?))
}

impl Matches {
    pub(super) fn new(request: &RequestContext, search: Search) -> Matches {
        let counts = SharedQuery::new(count(request.clone(), search.clone()));
        Matches { request: request.clone(), search, counts }
    }

    /// Returns the IDs of the traces on the requested page. A search by trace duration reads the same rows as the
    /// chart, so the two share one query.
    pub(super) async fn page(&self) -> Result<Vec<TraceId>, ViewError> {
        if self.search.has_trace_duration() {
            return Ok(self.counts.get().await?.page.clone());
        }
        let (ids, _) = traces(&self.request)?.search(&self.search).await?;
        Ok(ids)
    }

    /// Returns the name of what the chart counts.
    fn noun(&self) -> &'static str {
        if self.search.has_trace_duration() { "traces" } else { "spans" }
    }

    pub(super) fn title(&self) -> String {
        format!("Matching {}", self.noun())
    }

    /// Returns the URL that lists the spans or traces that the chart counts, from the first page. `changes` overrides
    /// parameters of the URL.
    fn link(&self, changes: &[(&str, &str)]) -> String {
        let results = if self.search.has_trace_duration() { "" } else { "spans" };
        self.request.here_with(&[&[("results", results), ("offset", "")], changes].concat())
    }

    fn link_to_errors(&self) -> String {
        // A trace's error need not be in the matching span, so sort by errors instead of filtering.
        if self.search.has_trace_duration() {
            return self.link(&[("sort", Order::MostErrors.name())]);
        }
        let filters = self.request.get("filter").into_iter().chain(["status=error"]);
        self.link(&[("filter", &all_of(filters.map(str::to_owned)))])
    }

    /// Renders one plot of the number of matches and errors, and one plot of the p95 duration.
    pub(super) async fn chart(self) -> Result<Html, ViewError> {
        let counts = self.counts.get().await?;
        let request = &self.request;
        let seconds = bucket_seconds(&request.range);
        let times = request.bucket_starts(seconds);
        let series = |name: &str, value: fn(&Bucket) -> Option<f64>, if_empty: Option<f64>| {
            let value_at = |start: &Micros| counts.buckets.get(start).map_or(if_empty, value);
            Series { name: name.to_owned(), values: times.iter().map(value_at).collect() }
        };
        let numbers = Chart {
            caption: self.title(),
            times: times.clone(),
            series: vec![
                series(self.noun(), |bucket| Some(bucket.count as f64), Some(0.0)),
                series("errors", |bucket| Some(bucket.errors as f64), Some(0.0)),
            ],
            range: Some((request.range.start, request.range.end)),
            ..Chart::default()
        };
        let durations = Chart {
            caption: "p95 of duration".to_owned(),
            unit: "ms".to_owned(),
            series: vec![series("p95 of duration", |bucket| Some(bucket.p95? / 1e6), None)],
            ..numbers.clone()
        };
        let bucket = seconds * SECOND;
        let to_rows = Links { bucket, all: self.link(&[]), series: vec![self.link(&[]), self.link_to_errors()] };
        let to_longest = Links { bucket, all: self.link(&[("sort", Order::Longest.name())]), series: Vec::new() };
        let cut = block::cut_ends(request, request.range.start, &times, seconds);
        Ok(html! { div.grouped {
            (numbers.show_buckets(numbers.series.len(), &to_rows, &[], cut))
            @if !counts.buckets.is_empty() { (durations.show_buckets(durations.series.len(), &to_longest, &[], cut)) }
            (block::footnotes(html! {
                p.note {
                    "In buckets of " (length(seconds)) ". "
                    @if self.search.has_trace_duration() { "A trace counts at its first matching span." }
                    @else { "The p95 is weighted by sampling probability." }
                }
                (block::incomplete(request, request.range.start, &times, seconds))
            }))
            p.note {
                "Only stored " (self.noun()) " count, not those that sampling dropped. "
                "The p95 is an estimate, within 10 %."
            }
        } })
    }
}
