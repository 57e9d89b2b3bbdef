//! The Mesh page, which shows the health of the network between hosts.
//!
//! Each host, or *node*, runs a *prober*: a process that sends test packets to other nodes, and records packet loss and
//! round-trip times in the table `pings`. The page has a heat map of these measurements, the faults that they point to,
//! and the probers' overhead.
//!
//! | module | purpose |
//! |---|---|
//! | `matrix`, `pattern`, `heat` | compute the heat map's cells, recognize patterns, and draw the map |
//! | `probers`, `silence` | find and name the probers that have stopped reporting |
//! | `verdicts` | the timeline of faults |
//! | `pair` | the page for two nodes |
//! | `members` | nodes that joined or left |
//! | `cost` | the probers' overhead |
//! | `queries` | the SQL for the heat map and the overhead |
mod cost;
mod heat;
mod matrix;
mod members;
mod pair;
mod pattern;
mod probers;
mod queries;
pub(super) mod silence;
mod verdicts;

use crate::request::RequestContext;
use crate::view::page::Page;
use crate::view::route::Route;
use maud::html;

const PATH: &str = "/mesh";
const PAIR: &str = "/mesh/pair";

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::get(PATH, show), Route::get(PAIR, pair::show)]
}

async fn show(request: RequestContext) -> Page {
    let mut page = request.page("Mesh");
    page.now(heat::form(&request));
    page.later("Heat map", heat::part(request.clone()));
    page.later("Verdicts", verdicts::part(request.clone(), None));
    page.later("Membership", members::part(request.clone()));
    page.later("Prober overhead", cost::part(request));
    let explore = crate::request::address("/explore", [("sql", queries::NEWEST_PINGS)].into_iter());
    page.now(html! { p.note { "Query the raw " code { "pings" } " table in " a href=(explore) { "Explore" } "." } });
    page
}
