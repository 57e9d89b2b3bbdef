//! Metrics: find names, chart any statistic for several of them over time, and inspect cardinality.
//!
//! `choice` is the selection in the URL, `names` reads what there is, `finder` is the tree and search, `chart`
//! describes what is drawn, and `cardinality` lists the names and tags with high or growing cardinality.
mod cardinality;
mod chart;
mod choice;
mod finder;
mod names;

use crate::part::search::empty::Searched;
use crate::request::RequestContext;
use crate::view::page::Page;
use crate::view::route::Route;
use choice::Choice;
use maud::{Markup, html};
use metlog_model::table::Table;

const PATH: &str = "/series";
const CHART: &str = "/series/chart";
const CARDINALITY: &str = "/series/cardinality";

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::get(PATH, show), Route::get(CARDINALITY, cardinality::show)]
}

/// This view's tabs.
pub(super) fn tabs(request: &RequestContext) -> Markup {
    let tabs = [(PATH, "Search", ""), (CHART, "Ratio", "ratio"), (CARDINALITY, "Cardinality", "")];
    html! { nav.tabs aria-label="Metrics" { @for (path, title, kind) in tabs {
        @let current = (request.path == path).then_some("page");
        a href=(request.link(path, &[("kind", kind)])) aria-current=[current] { (title) }
    } } }
}

async fn show(request: RequestContext) -> Page {
    let mut page = request.page("Metrics");
    let choice = Choice::from_request(&request);
    page.now(html! { (tabs(&request)) (choice.search(&request)) });
    if choice.error.is_some() {
        return page;
    }
    page.begin("series");
    chart::part(&mut page, &request, &choice);
    finder::part(&mut page, &request, &choice);
    page.if_empty(Searched::new(&request, Table::Metrics, "find").explain());
    page.end();
    page
}
