//! The Live page: messages as they arrive, filtered on the server and limited to a readable rate.
//!
//! The server renders only an empty table. A script reads `/api/tail`, and keeps at most [`ROWS`] rows.
use crate::part::block;
use crate::part::scroll::ScrollTable;
use crate::part::search::Search;
use crate::request::RequestContext;
use crate::view::page::Page;
use crate::view::route::Route;
use maud::{Markup, html};

const PATH: &str = "/live";
/// The rate limits that the user can choose from, in messages per second.
const RATES: [u32; 4] = [5, DEFAULT_RATE, 100, 500];
const DEFAULT_RATE: u32 = 20;
/// The number of newest rows that the browser keeps.
const ROWS: u32 = 500;

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::get(PATH, show)]
}

async fn show(request: RequestContext) -> Page {
    let mut page = request.page("Live");
    if !request.site.sees_listeners() {
        page.now(block::empty(
            "No live messages on this server.",
            "This server only reads a warehouse. Open the live view on a server started with `metlog up`.",
        ));
        return page;
    }
    let search = Search::new(&request, PATH);
    page.now(search.form(&request));
    if search.error.is_none() {
        page.script("live.js");
        page.now(stream(&request, &search));
    }
    page
}

fn stream(request: &RequestContext, search: &Search) -> Markup {
    let asked = request.get("rate").and_then(|rate| rate.parse().ok());
    let rate = asked.filter(|rate| RATES.contains(rate)).unwrap_or(DEFAULT_RATE);
    html! {
        section.card.live #live data-filter=(search.text) data-rate=(rate) data-rows=(ROWS) {
            div.live-head {
                span.connection.off role="status" { "Connecting…" }
                button.pause type="button" aria-pressed="false" { "Pause" }
                span.waiting role="status" {}
                span.counts.note {}
                span.switch { @for other in RATES {
                    a href=(request.here_with(&[("rate", &other.to_string())])) aria-current=[(other == rate).then_some("true")] title=(format!("At most {other} messages per second")) { "≤ " (other) "/s" }
                } }
            }
            noscript { p.banner.warn { "This view needs JavaScript. In a terminal, " code { "metlog tail" } " shows the same." } }
            @let table = ScrollTable::new("Messages as they arrive", "data list")
                .caption("Messages as they arrive, newest first");
            (table.texts(["time", "severity", "type", "logger", "payload"]).show(html! {}))
            p.note { "The newest " (ROWS) " rows are kept here; " a href=(request.link("/messages", &[("filter", &search.text)])) { "Logs" } " has the rest." }
        }
    }
}
