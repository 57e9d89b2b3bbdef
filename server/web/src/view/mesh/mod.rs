//! The Mesh page: a heat map of the probers' measurements between nodes, the faults found, and prober overhead.
//!
//! | module | purpose |
//! |---|---|
//! | `matrix`, `pattern`, `heat` | compute the heat map's cells, recognize patterns, and draw the map |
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
mod queries;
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
    let asking = request.clone();
    page.later("Heat map", async move { heat::part(&asking).await });
    let asking = request.clone();
    page.later("Verdicts", async move { verdicts::part(&asking, None).await });
    let asking = request.clone();
    page.later("Membership", async move { members::part(&asking).await });
    page.later("Prober overhead", async move { cost::part(&request).await });
    page.now(
        html! { p.note { "Query the raw " code { "pings" } " table in " a href=(explore_link()) { "Explore" } "." } },
    );
    page
}

fn explore_link() -> String {
    crate::request::address("/explore", [("sql", queries::NEWEST_PINGS)].into_iter())
}
