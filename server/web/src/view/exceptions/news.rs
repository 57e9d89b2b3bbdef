//! The overview's card of the exceptions that are new or have regressed.
use super::{name_cell, service_link, unknown_marks};
use crate::cell::ago;
use crate::part::block;
use crate::part::measure::with_lead_up;
use crate::part::scroll::ScrollTable;
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::text::visible;
use maud::{Html, html};
use metlog_reports::exceptions;
use metlog_reports::number::grouped;
use metlog_reports::saved::Library;

/// The most exceptions that the card lists.
const LISTED_MAX: usize = 8;

pub(in crate::view) async fn card(request: RequestContext, library: Library) -> Result<Html, ViewError> {
    let [range, before] = with_lead_up(&request.range);
    let run = request.runner();
    let mut all = exceptions::find(&run, &range, None, None).await?;
    exceptions::add_history(&run, &mut all, before.start..before.end).await?;
    let mut marks = exceptions::add_marks(&library, &mut all).await;
    if exceptions::add_oldest(&run, &mut all, before.start, &|it| it.status(&range).is_news()).await? {
        marks = exceptions::add_marks(&library, &mut all).await;
    }
    all.retain(|exception| exception.status(&range).is_news());
    Ok(html! {
        (unknown_marks(&request, marks))
        @if all.is_empty() { (block::empty("No new exceptions.", "")) } @else {
            @let table = ScrollTable::new("New exceptions", "data exceptions").texts(["exception", "service"])
                .numbers(["count"]).texts(["seen since"]);
            (table.show(html! { @for exception in all.iter().take(LISTED_MAX) { tr {
                (name_cell(&request, exception, exception.status(&range)))
                td.t { (service_link(&request, exception)) }
                td.n data-label="count" { (grouped(exception.count.unsigned_abs())) }
                td.t data-label="seen since" {
                    (ago(exception.first))
                    @if !exception.version.is_empty() { div.note { "in " (visible(&exception.version)) } }
                }
            } } }))
            @if all.len() > LISTED_MAX { p.note { "The " (LISTED_MAX) " most frequent of " (all.len()) "." } }
        }
    })
}
