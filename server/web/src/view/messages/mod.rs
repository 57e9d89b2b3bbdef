//! The Logs page: a search box, a histogram, the most frequent values of fields, and the matching messages.
//!
//! | module | purpose |
//! |---|---|
//! | `histogram` | the chart of counts over time |
//! | `fields`, `facets` | the sidebar of frequent values |
//! | `newest`, `counts` | the page's two queries: for the newest messages, and for all counts |
//! | `columns` | the choice of columns for the list, which is in [`crate::part::messages`] |
//! | `extract` | makes a field of a part of the text |
//! | `live`, `arrivals` | the messages as they arrive, and the queries for those |
//! | `patterns` | the messages grouped by similar text |
//! | `row`, `context` | the page of one message, and the messages around it |
//! | `of_trace` | the messages of a trace |
mod arrivals;
mod columns;
mod context;
mod counts;
mod extract;
mod facets;
mod fields;
mod histogram;
mod live;
mod newest;
pub(super) mod of_trace;
mod patterns;
mod row;

pub(super) use histogram::by_severity;

use crate::part::messages::{self, PATH, ROW};
use crate::part::search::empty::Searched;
use crate::part::search::{LIVE, Search};
use crate::partial::SharedQuery;
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::view::page::Page;
use crate::view::route::Route;
use maud::{Html, html};
use metlog_model::table::Table;
use newest::Newest;
use std::sync::Arc;

const PATTERNS: &str = "/messages/patterns";
const CHART: &str = "/messages/chart";
const COMPARE: &str = "/messages/compare";
const FIELDS: &str = "/messages/row/fields";

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get(PATH, show),
        Route::get(PATTERNS, show),
        Route::get(ROW, row::show),
        Route::get(FIELDS, row::alone),
        Route::post(FIELDS, row::of_line),
        Route::get(extract::ADDRESS, extract::address),
        Route::get(LIVE, show),
        Route::post(LIVE, live::rows),
        Route::get(live::STORED, live::stored),
        Route::get(live::OLDER, live::older),
    ]
}

/// Renders the tabs of the Logs view. Switching tabs keeps the search.
pub(super) fn tabs(request: &RequestContext) -> Html {
    let here = if [PATTERNS, LIVE].contains(&request.path.as_str()) { PATH } else { &request.path };
    let link =
        |path: &str| if path == request.path { request.here_with(&[("skip", "")]) } else { request.link(path, &[]) };
    html! { nav.tabs aria-label="Logs" {
        @for (path, title) in [(PATH, "Search"), (CHART, "Chart"), (COMPARE, "Compare")] {
            a href=(link(path)) aria-current=[(path == here).then_some("page")] { (title) }
        }
    } }
}

async fn show(mut request: RequestContext) -> Page {
    if request.path == LIVE {
        live::begin(&mut request);
    }

    let mut page = request.page("Logs");
    let path = [PATTERNS, LIVE].into_iter().find(|path| request.path == *path).unwrap_or(PATH);
    let search = Search::new(&request, path);
    let search = if path == LIVE { search } else { search.within_reach(&request).await };
    page.now(html! { (tabs(&request)) (search.form(&request)) });
    if search.error.is_some() {
        return page;
    }
    page.script("extract.js");
    page.now(extract::form(&request, &search));
    if path == LIVE {
        if request.site.sees_listeners() {
            page.script("live.js");
            page.now(live::card(&request, &search));
        } else {
            page.now(live::unavailable());
        }
        return page;
    }
    page.now(html! { a.skip href="#fields" { "Skip to the fields" } });
    let newest = SharedQuery::new({
        let request = request.clone();
        let search = search.clone();
        async move { Newest::read(&request, &search).await.map(Arc::new) }
    });
    // The rows are sent first so that they do not wait for the histogram, which the style sheet moves above them.
    page.begin("messages");
    if path == PATTERNS {
        patterns::part(&mut page, &request, &search);
    } else {
        let beside = html! { (columns::menu(&request)) (patterns::switch(&request, &search)) };
        page.card_with_id("rows", "Logs", beside, list(request.clone(), search.clone(), newest.clone()));
    }
    let others = format!("true{}", search.and_selected(&request));
    page.if_empty(Searched::new(&request, Table::Messages, "filter").and(others).explain());
    let counts = histogram::part(&mut page, &request, &search);
    page.later("Fields", fields::lists(request, search, newest, counts));
    page.end();
    page
}

/// Renders the list of messages. It needs a query of its own if it is in another order, or if the search is too slow to
/// find a whole sample.
async fn list(request: RequestContext, search: Search, newest: SharedQuery<Arc<Newest>>) -> Result<Html, ViewError> {
    if messages::order(&request).is_newest_first()
        && let Ok(newest) = newest.get().await
    {
        return Ok(messages::show(&request, &search, newest.page(&request, &search).await?));
    }
    messages::page(request, search).await
}
