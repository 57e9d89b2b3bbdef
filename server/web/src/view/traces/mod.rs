//! The Traces view: search, the views of a single trace such as the waterfall, the service map, and the rate, errors
//! and durations of operations. All state is in the URL, and nothing needs a script.
mod calls;
mod detail;
mod diff;
pub(super) mod edges;
mod export;
mod flame;
mod format;
mod lines;
mod links;
mod list;
mod live;
mod map;
mod matches;
mod minimap;
mod one;
pub(super) mod peers;
mod red;
mod search;
mod source;
mod statistics;
mod upload;
mod waterfall;

use crate::part::colour::colour;
use crate::part::search::{bar, typed};
use crate::partial;
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::view::route::Route;
use maud::{Html, html};
use metlog_model::table::Table;
use metlog_read::filter::{Operator, term};
use metlog_reports::chart::all_of;
use metlog_traces::find::{Traces, shown_service};
use std::sync::Arc;

/// The path of the page that compares two traces.
const DIFF: &str = "/traces/diff";

const COMPARE: &str = "/traces/compare";
/// The path and the title of each tab.
const TABS: [(&str, &str); 6] = [
    ("/traces", "Search"),
    ("/traces/chart", "Chart"),
    ("/traces/services", "Operations"),
    ("/traces/map", "Map"),
    (COMPARE, "Compare"),
    ("/traces/live", "Live"),
];

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/traces", search::show),
        Route::get("/traces/map", map::show),
        Route::get("/traces/services", red::show),
        Route::get("/traces/live", live::show),
        Route::get("/traces/export", export::found),
        Route::get(DIFF, diff::show),
        Route::get("/traces/upload", upload::start),
        Route::post("/traces/upload", upload::receive),
        Route::get("/traces/upload/{key}", upload::show),
        Route::get("/traces/{id}", one::show),
        Route::get("/traces/{id}/export", export::one),
    ]
}

/// Returns a reader of traces with the user's permissions. If some rows cannot be read, the reader adds a warning to
/// the page. A download has no place for a warning, so there the reader fails.
pub(super) fn traces(request: &RequestContext) -> Result<Traces, ViewError> {
    let traces = Traces::complete(Arc::new(Arc::clone(request.pool()?)), request.rights.clone());
    Ok(if partial::can_be_shown() { traces.reporting(|reason| partial::note(Some(reason))) } else { traces })
}

/// Renders a link for each format of a download. `address` returns the URL for the name of a format.
fn downloads(address: impl Fn(&str) -> String) -> Html {
    let formats = [("jaeger", "Jaeger JSON"), ("otlp", "OTLP JSON"), ("csv", "CSV"), ("parquet", "Parquet")];
    html! { "Save as" @for (format, title) in formats { " " a href=(address(format)) { (title) } } }
}

/// Returns the URL's limits on a span's duration as terms of a filter.
fn duration_terms(request: &RequestContext) -> impl Iterator<Item = String> {
    [("min", ">="), ("max", "<=")].into_iter().filter_map(|(key, sign)| {
        Some(format!("duration_nanos{sign}{}", metlog_traces::jaeger::duration(request.get(key)?).ok()?))
    })
}

/// Returns the URL's search as two lists of terms, so that the Compare tab can contrast the matches with similar spans.
///
/// The first selects the service, the environment and the operation (span name). The second has the other
/// conditions on spans.
fn terms(request: &RequestContext) -> [Vec<String>; 2] {
    let scope = &request.scope;
    let service = scope.service.as_deref().map(|name| if name == shown_service("") { "" } else { name });
    let among = [
        service.map(|name| term("service", Operator::Equal, name)),
        Some(scope.in_environment(Table::Spans)),
        request.get("operation").map(|name| term("name", Operator::Equal, name)),
    ];

    let mut selected = scope.rest(Table::Spans);
    selected.extend((request.get("errors") == Some("1")).then(|| "status=error or attributes.error=true".to_owned()));
    selected.extend(duration_terms(request));
    [among.into_iter().flatten().collect(), selected]
}

/// Returns the URL's search as one filter.
fn searched(request: &RequestContext) -> String {
    all_of(terms(request).concat())
}

/// Renders the tabs of the Traces view, which keep the search.
pub(super) fn tabs(request: &RequestContext) -> Html {
    let [among, selected] = terms(request).map(all_of);
    let whole = searched(request);
    let link = |path: &str| match path {
        // Compare contrasts the matching spans with the other spans of the same service, environment and operation.
        COMPARE if request.path == COMPARE => request.here_with(&[]),
        COMPARE => request.link(path, &[("base", &among), ("filter", &selected)]),
        _ => request.link(path, &[("filter", &whole)]),
    };

    html! { nav.tabs aria-label="Traces" { @for (path, title) in TABS {
        a href=(link(path)) aria-current=[(request.path == path).then_some("page")] { (title) }
    } } }
}

/// Renders the tabs, and a search box for a tab that has no other controls.
fn tabs_and_search(request: &RequestContext) -> Html {
    let search = typed::shown(request, Table::Spans, &searched(request));

    html! {
        (tabs(request))
        form.search method="get" action=(request.path) role="search" {
            (bar::show("filter", &search, "service:cart env:production", None))
            (request.frame(&["kinds", "scaled"]))
            (typed::marker(Table::Spans))
        }
        (typed::hint(request, Table::Spans, "filter"))
    }
}
