//! The list of Logs while it is live: the newest messages that have arrived since the time in the URL.
//!
//! A script merges two sources, whose rows are both rendered here. `/api/tail` has a message at once and without a
//! query, but only while the script listens and keeps up. The [stored rows](arrivals) have all that the tail left out.
use super::{arrivals, columns};
use crate::part::block;
use crate::part::messages::message::{self, Message};
use crate::part::messages::{PATH, Purpose, table};
use crate::part::search::{LIVE, Search};
use crate::partial;
use crate::query::ViewError;
use crate::request::RequestContext;
use arrow::error::ArrowError;
use arrow::json::ReaderBuilder;
use axum::response::{self, Redirect};
use maud::{Html, html};
use metlog_model::table::Table;
use metlog_reports::number::grouped;
use metlog_reports::range::{Micros, Range};

/// The path of the stored rows, for the script.
pub(super) const STORED: &str = "/live/stored";
/// The path that leads to the messages that the list no longer has.
pub(super) const OLDER: &str = "/live/older";
/// The URL parameter with the time at which the reader began to watch, in µs.
pub(super) const SINCE: &str = "since";

/// The number of newest messages that the browser keeps, and the most that it asks the tail for in a second.
const ROWS: usize = 1_000;

fn micros(request: &RequestContext, name: &str) -> Result<Micros, ViewError> {
    let parsed = request.get(name).and_then(|text| text.parse().ok());
    parsed.ok_or_else(|| ViewError::new(format!("`{name}` must be a time in µs")))
}

/// Begins to watch now, unless the URL has a time. Links to this page then have it, so that they keep the list.
pub(super) fn begin(request: &mut RequestContext) {
    if micros(request, SINCE).is_err() {
        request.parameters.retain(|(name, _)| name != SINCE);
        request.parameters.push((SINCE.to_owned(), request.now.to_string()));
    }
}

pub(super) fn card(request: &RequestContext, search: &Search) -> Html {
    html! {
        section.card.live #live data-filter=(search.filter) data-rows=(ROWS) data-since=[request.get(SINCE)] {
            div.live-head {
                span.connection.off role="status" { "Connecting…" }
                button.pause type="button" aria-pressed="false" { "Pause" }
                span.waiting role="status" {}
                span.counts.note {}
                (columns::menu(request))
            }
            noscript { p.banner.warn { "This view needs JavaScript. In a terminal, " code { "metlog tail" } " shows the same." } }
            div.problem role="status" {}
            (table(request, search, &[], Purpose::Live))
            p.note { "Logs appear here as they arrive, and the newest " (grouped(ROWS as u64)) " are kept." }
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

/// Serves a table of the newest stored messages that have arrived since the URL's time.
pub(super) async fn stored(request: RequestContext) -> Result<response::Html<String>, ViewError> {
    let search = valid_search(&request)?;
    let (read, reason) = partial::collect(arrivals::newest(&request, &search, micros(&request, SINCE)?, ROWS)).await;
    let read = read?;

    let markup = html! { div.stored data-cut[read.is_cut] data-partial=[reason] {
        (table(&request, &search, &read.messages, Purpose::Live))
    } };
    Ok(response::Html(markup.into_string()))
}

/// Leads to Logs, with the matches that arrived from the URL's time up to the message with the times `received` and `at`.
pub(super) async fn older(request: RequestContext) -> Result<Redirect, ViewError> {
    let search = valid_search(&request)?;
    let since = micros(&request, SINCE)?;
    let selection = arrivals::between(since, micros(&request, "received")?, micros(&request, "at")?);

    // If rows cannot be read, Logs says so itself.
    let (range, _) = partial::collect(arrivals::range(&request, &search, &selection)).await;
    let range = range?.unwrap_or_else(|| Range::usual(request.now));
    Ok(Redirect::to(&search.link(&request, PATH, &[("from", &range.from), ("to", &range.to), ("where", &selection)])))
}

fn valid_search(request: &RequestContext) -> Result<Search, ViewError> {
    let search = Search::new(request, LIVE);
    match &search.error {
        Some(error) => Err(ViewError::new(error.message.clone())),
        None => Ok(search),
    }
}
