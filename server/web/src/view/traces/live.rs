//! The page of live spans, which lists the newest spans and reloads periodically.
mod read;

use super::{colour, format, tabs};
use crate::cell::time;
use crate::part::block;
use crate::part::scroll::ScrollTable;
use crate::part::search::typed;
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::text::visible;
use crate::view::page::Page;
use maud::{Html, html};
use metlog_model::table::Table;

/// The number of seconds between reloads.
const SECONDS: u32 = 2;

pub(super) async fn show(request: RequestContext) -> Page {
    let mut page = request.page("Live spans").in_section("Traces");
    page.refresh(SECONDS);
    page.now(tabs(&request));
    page.now(html! {
        section.card { form.inline method="get" action="/traces/live" {
            label { "Filter" input name="filter" value=(typed::shown(&request, Table::Spans, request.get("filter").unwrap_or_default())) spellcheck="false" placeholder="status=error"; }
            @if let Some(zone) = request.get("zone") { input type="hidden" name="zone" value=(zone); }
            (typed::marker(Table::Spans))
            button type="submit" { "Show" }
        } (typed::hint(&request, Table::Spans, "filter")) }
    });
    page.later("As they arrive", rows(request));
    page
}

async fn rows(request: RequestContext) -> Result<Html, ViewError> {
    let filter = request.get("filter").map(|text| super::search::filter(text, "filter")).transpose()?;
    let rows = read::newest(&request, filter.as_ref()).await?;
    if rows.is_empty() {
        return Ok(block::empty("No spans in the last ten minutes.", "They are shown here as they arrive."));
    }
    let table = ScrollTable::new("Spans", "data").texts(["received", "service", "operation", "kind"]);
    let list = table.numbers(["duration"]).texts(["status"]).show(html! { @for row in &rows {
        @let link = request.link(&format!("/traces/{}", row.trace_id), &[("span", &row.span_id)]);
        tr {
            td.t { (time(row.received_at)) }
            td { span class={ "service " (colour(&row.service)) } { (visible(&row.service)) } }
            td { a href=(link) { (visible(&row.name)) } }
            td { (row.kind) }
            td.n { (format::nanos(row.duration_nanos)) }
            td { @if row.status == "error" { span.badge.bad { "error" } } @else { (row.status) } }
        }
    } });

    let search = [("filter", request.get("filter").unwrap_or_default()), ("results", "spans")];
    Ok(html! {
        (list)
        @if rows.len() == read::SPANS {
            p.note { "These are the newest " (read::SPANS) " spans. " a href=(request.link("/traces", &search)) { "Search all spans" } }
        }
    })
}
