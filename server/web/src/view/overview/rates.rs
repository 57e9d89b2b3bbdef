//! The Pipeline page's cards that count incoming data by table, type and logger.
mod read;

use crate::cell::time;
use crate::part::bars::track;
use crate::part::block;
use crate::part::spark::spark;
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::text::visible;
use crate::view::page::Page;
use maud::{Markup, html};
use metlog_read::filter::term;
use metlog_reports::number::{grouped, rate};
use std::collections::BTreeMap;

/// The number of buckets that a sparkline aims for.
const SPARK_BUCKETS: i64 = 30;

/// The most types or loggers that a card lists.
const LISTED_MAX: usize = 12;

/// Adds the cards "By type" and "By logger".
pub(super) fn cards(page: &mut Page, request: &RequestContext) {
    page.begin("grid");
    for (title, column) in [("By type", "type"), ("By logger", "logger")] {
        let asking = request.clone();
        page.later(title, async move { by(&asking, column).await });
    }
    page.end();
}

/// Adds the card "By table".
pub(super) fn tables(page: &mut Page, request: &RequestContext) {
    let asking = request.clone();
    page.later("By table", async move { by_table(&asking).await });
}

/// Renders the number of messages for each value of a column, with a trend.
async fn by(request: &RequestContext, column: &'static str) -> Result<Markup, ViewError> {
    let bucket = request.range.bucket_seconds(SPARK_BUCKETS);
    let rows = read::by_column(request, column, bucket).await?;
    let mut found: BTreeMap<String, (f64, BTreeMap<i64, f64>)> = BTreeMap::new();
    for read::Bucket { what, at, messages: count } in rows {
        let (sum, course) = found.entry(what).or_default();
        *sum += count;
        course.insert(at, count);
    }
    let mut found: Vec<_> = found.into_iter().collect();
    found.sort_by(|(_, (a, _)), (_, (b, _))| b.total_cmp(a));
    let total = found.len();
    let most = found.first().map_or(1.0, |(_, (sum, _))| *sum);
    let seconds = ((request.range.end - request.range.start) as f64 / 1e6).max(1.0);
    if found.is_empty() {
        return Ok(block::empty("No messages in this time range.", ""));
    }
    Ok(html! {
        div.scroll tabindex="0" role="group" aria-label={ "Messages by " (column) } { table.bars {
            thead { tr { th scope="col" { (column) } th.n scope="col" { "messages" } th.n scope="col" { "avg/s" } th.course scope="col" { "trend" } } }
            tbody { @for (name, (sum, course)) in found.into_iter().take(LISTED_MAX) { tr {
                th scope="row" { a href=(request.link("/messages", &[("filter", &term(column, "=", &name))])) { (visible(if name.is_empty() { "(empty)" } else { &name })) } (track(sum / most)) }
                td.n { (grouped(sum as u64)) }
                td.n { (rate(sum / seconds)) }
                td.course { (spark(&every_bucket(&course, request, bucket), &format!("{name} over time"))) }
            } } }
        } }
        @if total > LISTED_MAX { p.note { (total - LISTED_MAX) " more" } }
    })
}

fn every_bucket(course: &BTreeMap<i64, f64>, request: &RequestContext, bucket_seconds: i64) -> Vec<f64> {
    request.bucket_starts(bucket_seconds).iter().map(|at| course.get(at).copied().unwrap_or(0.0)).collect()
}

async fn by_table(request: &RequestContext) -> Result<Markup, ViewError> {
    let rows = read::by_table(request).await?;
    let seconds = ((request.range.end - request.range.start) as f64 / 1e6).max(1.0);
    Ok(html! {
        div.scroll tabindex="0" role="group" aria-label="Rows by table" { table.bars {
            thead { tr { th scope="col" { "table" } th.n scope="col" { "rows" } th.n scope="col" { "avg/s" } th scope="col" { "newest" } } }
            tbody { @for row in &rows { tr {
                th scope="row" { a href=(request.link("/explore", &[("sql", &row.newest_sql())])) { (row.what) } }
                td.n { (grouped(row.n)) }
                td.n { (rate(row.n as f64 / seconds)) }
                // Whole seconds suffice to show whether anything is arriving.
                td.t { @match row.newest { Some(at) => { (time(at - at.rem_euclid(1_000_000))) } None => { span.null { "none" } } } }
            } } }
        } }
    })
}
