//! The page of live spans, which lists the newest spans and reloads periodically.
mod read;

use super::{colour, format, searched, tabs_and_search};
use crate::cell::time;
use crate::part::block;
use crate::part::scroll::ScrollTable;
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::text::visible;
use crate::view::page::Page;
use maud::{Html, html};

/// The number of seconds between reloads.
const SECONDS: u32 = 2;

pub(super) async fn show(request: RequestContext) -> Page {
    let mut page = request.page("Live spans").in_section("Traces");
    page.refresh(SECONDS);
    page.now(tabs_and_search(&request));
    page.later("As they arrive", rows(request));
    page
}

async fn rows(request: RequestContext) -> Result<Html, ViewError> {
    let filter = super::search::filter(&searched(&request), "filter")?;
    let rows = read::newest(&request, &filter).await?;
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
