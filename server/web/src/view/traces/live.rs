//! Live spans: the newest, reloaded periodically.
use super::{colour, format, tabs};
use crate::cell::time;
use crate::part::block;
use crate::part::search::typed;
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::text::visible;
use crate::view::page::Page;
use maud::{Markup, html};
use metlog_model::table::Table;

/// Seconds between reloads.
const SECONDS: u32 = 2;

const SPANS: usize = 100;

/// How far back to look, by arrival time; spans may have started much earlier.
const BACK_MICROS: i64 = 600_000_000;
const BEGUN_MICROS: i64 = 86_400_000_000;

pub(super) async fn show(request: RequestContext) -> Page {
    let mut page = request.page("Live spans");
    page.refresh(SECONDS);
    page.now(tabs(&request));
    page.now(html! {
        section.card { form.inline method="get" action="/traces/live" {
            label { "Filter" input name="filter" value=(request.get("filter").unwrap_or_default()) spellcheck="false" placeholder="status=error"; }
            @if let Some(zone) = request.get("zone") { input type="hidden" name="zone" value=(zone); }
            (typed::marker(Table::Spans))
            button type="submit" { "Show" }
        } (typed::hint(&request, Table::Spans, "filter")) }
    });
    let asking = request.clone();
    page.later("As they arrive", async move { rows(&asking).await });
    page
}

async fn rows(request: &RequestContext) -> Result<Markup, ViewError> {
    let filter = request.get("filter").map(|text| super::search::filter(text, "filter")).transpose()?;
    let filter = filter.map_or_else(|| "true".to_owned(), |filter| format!("({})", filter.to_sql()));
    let at = |back: i64| metlog_reports::range::timestamp(request.now - back);
    let rows = request
        .query(&format!(
            "select received_at, service, name, kind, duration_nanos, status, trace_id, span_id from spans \
             where received_at >= {} and timestamp >= {} and {filter} order by received_at desc, start_unix_nanos desc limit {SPANS}",
            at(BACK_MICROS),
            at(BEGUN_MICROS)
        ))
        .await?;
    if rows.is_empty() {
        return Ok(block::empty("No spans in the last ten minutes.", "They are shown here as they arrive."));
    }
    Ok(html! { div.scroll tabindex="0" role="region" aria-label="Spans" { table.data {
        thead { tr { th scope="col" { "received" } th scope="col" { "service" } th scope="col" { "operation" } th scope="col" { "kind" } th.n scope="col" { "duration" } th scope="col" { "status" } } }
        tbody { @for row in rows.rows() {
            @let link = request.link(&format!("/traces/{}", row["trace_id"].text()), &[("span", &row["span_id"].text())]);
            tr {
                td.t { @match row["received_at"].time() { Some(at) => (time(at)), None => {} } }
                td { span class={ "service " (colour(&row["service"].text())) } { (visible(&row["service"].text())) } }
                td { a href=(link) { (visible(&row["name"].text())) } }
                td { (row["kind"].text()) }
                td.n { (format::nanos(row["duration_nanos"].count())) }
                td { @if row["status"].text() == "error" { span.badge.bad { "error" } } @else { (row["status"].text()) } }
            }
        } }
    } } })
}
