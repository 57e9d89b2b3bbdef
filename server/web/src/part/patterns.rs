//! Renders the most frequent message patterns, each with a count, a trend, and the first and last time seen.
//!
//! A *pattern* is a message's text with numbers, IDs and addresses masked: `took 12` and `took 7` are both `took <*>`.
mod read;

use super::measure::{self, Measure, Unit};
use super::spark;
use crate::cell::to_the_second;
use crate::part::block;
use crate::part::scroll::ScrollTable;
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::text::visible;
use maud::{Html, html};
use metlog_model::table::Table;
use metlog_read::filter::Filter;
use metlog_reports::number::{grouped, span};

/// About how many intervals of time a pattern's trend line has.
const BUCKETS: i64 = 30;
/// The most patterns that the table lists.
const PATTERNS_MAX: usize = 100;

/// Renders a table of the patterns of the messages that match a filter.
pub(crate) async fn table(request: &RequestContext, filter: &Filter) -> Result<Html, ViewError> {
    let periods = measure::periods(request);
    let bucket = request.range.bucket_seconds(BUCKETS);
    let (patterns, total) = read::most_frequent(request, filter, bucket, PATTERNS_MAX).await?;
    if patterns.is_empty() {
        return Ok(block::empty("No messages match.", "Change the filter, or choose a longer range."));
    }
    let starts = request.bucket_starts(bucket);
    let trend_title = format!("Logs per {}", span(bucket as f64));
    Ok(html! {
        @let table = ScrollTable::new("Patterns", "data patterns").texts(["pattern"]).numbers(["messages"])
            .cells(html! { th.course scope="col" { "trend" } }).texts(["first seen", "last seen"]);
        (table.show(html! { @for (text, pattern) in &patterns {
            @let narrowed = narrowed(filter, text);
            @let links = periods.each_ref().map(|range| measure::link(request, range, "/messages", &[("filter", &narrowed)]));
            @let trend: Vec<f64> = starts.iter().map(|at| pattern.trend.get(at).copied().unwrap_or_default()).collect();
            tr {
                td.pattern data-pattern=(text) { a href=(links[0]) { (masked(text)) } }
                (Measure { unit: Unit::Count, values: pattern.counts.map(Some), links }.cell())
                td.course { (spark::until_now(&starts, &trend, &trend_title)) }
                @for at in [pattern.first, pattern.last] { td.t { (to_the_second(at)) } }
            }
        } }))
        @if total > PATTERNS_MAX as u64 { p.note { "The " (PATTERNS_MAX) " most frequent of " (grouped(total)) " patterns." } }
    })
}

/// Returns the text of `filter` with an added condition for one pattern.
fn narrowed(filter: &Filter, pattern: &str) -> String {
    let term = Filter::equal(Table::Messages, "pattern", pattern);
    term.map_or_else(|_| filter.to_string(), |term| filter.clone().and(term).to_string())
}

/// Renders a pattern, with each `<*>` highlighted.
fn masked(pattern: &str) -> Html {
    // A terminal's colour code such as `ESC[31m` contains a digit, so the pattern has `ESC[<*>` in its place. Drop the
    // leftover `ESC[`.
    let pattern = pattern.replace("\u{1b}[<*>", "<*>");
    html! {
        @if pattern.is_empty() { span.null { "(empty)" } }
        @for (at, text) in pattern.split("<*>").enumerate() { @if at > 0 { span.mask { "<*>" } } (visible(text)) }
    }
}
