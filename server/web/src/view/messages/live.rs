//! The list of Logs while it is live. A script reads messages from `/api/tail`, and has them rendered here, so that they
//! look like stored ones. That needs no SQL, and so also works under `metlog listen`.
use super::columns;
use crate::part::block;
use crate::part::messages::message::{self, Message};
use crate::part::messages::{Purpose, table};
use crate::part::search::{LIVE, Search};
use crate::query::ViewError;
use crate::request::RequestContext;
use arrow::error::ArrowError;
use arrow::json::ReaderBuilder;
use axum::response;
use maud::{Html, html};
use metlog_model::table::Table;
use metlog_reports::number::grouped;

/// The number of newest messages that the browser keeps, and the most that it asks for in a second.
const ROWS: u64 = 1_000;

pub(super) fn card(request: &RequestContext, search: &Search) -> Html {
    html! {
        section.card.live #live data-filter=(search.filter) data-rows=(ROWS) {
            div.live-head {
                span.connection.off role="status" { "Connecting…" }
                button.pause type="button" aria-pressed="false" { "Pause" }
                span.waiting role="status" {}
                span.counts.note {}
                (columns::menu(request))
            }
            noscript { p.banner.warn { "This view needs JavaScript. In a terminal, " code { "metlog tail" } " shows the same." } }
            (table(request, search, &[], Purpose::Live))
            p.note { "Logs appear here as they arrive, and the newest " (grouped(ROWS)) " are kept." }
        }
    }
}

pub(super) fn unavailable() -> Html {
    block::empty(
        "No live messages on this server.",
        "This server only reads a warehouse. Open the live view on a server started with `metlog up`.",
    )
}

/// Reads messages from lines of `/api/tail`.
pub(super) fn from_lines(lines: &str) -> Result<Vec<Message>, ViewError> {
    let unreadable = |error: ArrowError| ViewError::new(format!("these are not lines of /api/tail: {error}"));
    let reader = ReaderBuilder::new(Table::Messages.schema()).build(lines.as_bytes()).map_err(unreadable)?;
    message::from_rows(&reader.collect::<Result<Vec<_>, _>>().map_err(unreadable)?)
}

/// Serves a table with one row for each line in the request's body.
pub(super) async fn rows(request: RequestContext, lines: String) -> Result<response::Html<String>, ViewError> {
    Ok(response::Html(table(&request, &Search::new(&request, LIVE), &from_lines(&lines)?, Purpose::Live).into_string()))
}
