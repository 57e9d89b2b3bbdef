//! The Logs page: a search box, a histogram, the most frequent values of fields, and the matching messages.
//!
//! | module | purpose |
//! |---|---|
//! | `histogram` | the chart of counts over time |
//! | `fields`, `facets` | the sidebar of frequent values, and its queries |
//! | `rows`, `patterns` | the matching messages, one by one or grouped by similar text |
//! | `row`, `context` | the page of one message, and the messages around it |
//! | `message`, `prefix`, `lookup` | read and render messages for all of these |
//! | `selection` | the messages behind a report's chart |
//! | `of_trace` | the messages of a trace |
mod context;
mod facets;
mod fields;
mod histogram;
mod lookup;
mod message;
pub(super) mod of_trace;
mod patterns;
mod prefix;
mod row;
mod rows;
mod selection;

pub(super) use histogram::by_severity;

use crate::part::search::Search;
use crate::part::search::empty::Searched;
use crate::request::RequestContext;
use crate::view::page::Page;
use crate::view::route::Route;
use maud::{Markup, html};
use metlog_model::table::Table;

const PATH: &str = "/messages";
const PATTERNS: &str = "/messages/patterns";
const CHART: &str = "/messages/chart";
const COMPARE: &str = "/messages/compare";
const ROW: &str = "/messages/row";

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get(PATH, show),
        Route::get(PATTERNS, show),
        Route::get(ROW, row::show),
        Route::get("/messages/row/fields", row::alone),
    ]
}

/// Renders the tabs of the Logs view. Switching tabs keeps the search.
pub(super) fn tabs(request: &RequestContext) -> Markup {
    let here = if request.path == PATTERNS { PATH } else { &request.path };
    let search = [("filter", request.get("filter").unwrap_or_default())];
    html! { nav.tabs aria-label="Logs" {
        @for (path, title) in [(PATH, "Search"), (CHART, "Chart"), (COMPARE, "Compare")] {
            a href=(request.link(path, &search)) aria-current=[(path == here).then_some("page")] { (title) }
        }
    } }
}

async fn show(request: RequestContext) -> Page {
    if let Some(condition) = request.get("where") {
        return selection::show(&request, condition);
    }
    let mut page = request.page("Logs");
    page.script("messages.js");
    let is_grouped = request.path == PATTERNS;
    let search = Search::new(&request, if is_grouped { PATTERNS } else { PATH });
    page.now(html! { (tabs(&request)) (search.form(&request)) });
    if search.error.is_some() {
        return page;
    }
    page.now(html! { a.skip href="#fields" { "Skip to the fields" } });
    // The rows are sent first so that they do not wait for the histogram, which the style sheet moves above them.
    page.begin("messages");
    match is_grouped {
        true => patterns::part(&mut page, &request, &search),
        false => rows::part(&mut page, &request, &search),
    }
    page.if_empty(Searched::new(&request, Table::Messages, "filter").explain());
    histogram::part(&mut page, &request, &search);
    page.later("Fields", fields::lists(request, search));
    page.end();
    page
}
