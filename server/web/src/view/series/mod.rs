//! The Metrics page: find names, chart statistics of several metrics over time, and inspect cardinality.
//!
//! `choice` parses the selection in the URL, `names` reads the available metrics, `finder` shows them as a tree,
//! `chart` draws the selected ones, and `cardinality` lists the names and tags with many or growing series.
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
use maud::{Html, html};
use metlog_model::table::Table;

const PATH: &str = "/series";
const CHART: &str = "/series/chart";
const CARDINALITY: &str = "/series/cardinality";

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::get(PATH, show), Route::get(CARDINALITY, cardinality::show)]
}

/// Renders the tabs of the Metrics view.
pub(super) fn tabs(request: &RequestContext) -> Html {
    let tabs = [(PATH, "Search"), (CHART, "Counters"), (CARDINALITY, "Cardinality")];
    html! { nav.tabs aria-label="Metrics" { @for (path, title) in tabs {
        @let current = (request.path == path).then_some("page");
        a href=(request.link(path, &[])) aria-current=[current] { (title) }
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
    let found = names::found(request.clone(), choice.filter.clone());
    page.later("Chart", chart::all(request.clone(), choice.clone(), found.clone()));
    page.later("Names", finder::names(request.clone(), choice, found));
    page.if_empty(Searched::new(&request, Table::Metrics, "find").explain());
    page.end();
    page
}
