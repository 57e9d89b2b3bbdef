//! The mesh view: a heat map of the probers' measurements between nodes, what is at fault, and prober overhead.
//!
//! `matrix` is the heat map's cells and what their states mean, `pattern` names what a whole map looks like, `heat` draws it,
//! `verdicts` is the timeline, `pair` the drill to two nodes, `members` who came and went, `cost` the probers' overhead.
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
