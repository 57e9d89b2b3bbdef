//! The Traces view: search, the views of a single trace such as the waterfall, the service map, and the rate, errors
//! and durations of operations. All state is in the URL, and nothing needs a script.
mod calls;
mod detail;
mod diff;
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
use crate::partial;
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::view::route::Route;
use maud::{Html, html};
use metlog_read::filter::{Operator, term};
use metlog_reports::chart::all_of;
use metlog_traces::find::{Traces, shown_service};
use std::sync::Arc;

/// The path of the page that compares two traces.
const DIFF: &str = "/traces/diff";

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

/// Returns the URL's search as two filters, so that the Compare tab can contrast the matches with similar spans.
///
/// The first filter selects the service and operation (span name), unless the URL gives this filter in the parameter
/// `base`. The second has the other conditions on spans.
fn searched(request: &RequestContext) -> [String; 2] {
    let service = request
        .get("service")
        .map(|name| term("service", Operator::Equal, if name == shown_service("") { "" } else { name }));
    let among = service.into_iter().chain(request.get("operation").map(|name| term("name", Operator::Equal, name)));
    let selected = [
        request.get("filter").map(str::to_owned),
        (request.get("errors") == Some("1")).then(|| "status=error or attributes.error=true".to_owned()),
    ];
    let selected = selected.into_iter().flatten().chain(duration_terms(request));
    [request.get("base").map_or_else(|| all_of(among), str::to_owned), all_of(selected)]
}

/// Renders the tabs of the Traces view. The tabs that take a search keep the current one.
pub(super) fn tabs(request: &RequestContext) -> Html {
    let [among, selected] = searched(request);
    let whole = all_of([among.clone(), selected.clone()]);
    let tabs = [
        ("/traces", "Search", vec![("filter", whole.as_str())]),
        ("/traces/chart", "Chart", vec![("filter", whole.as_str())]),
        ("/traces/services", "Operations", Vec::new()),
        ("/traces/map", "Map", Vec::new()),
        // Compare contrasts the matching spans with the other spans of the same service and operation.
        ("/traces/compare", "Compare", vec![("base", among.as_str()), ("filter", selected.as_str())]),
        ("/traces/live", "Live", Vec::new()),
    ];
    html! { nav.tabs aria-label="Traces" { @for (path, title, search) in tabs {
        a href=(request.link(path, &search)) aria-current=[(request.path == path).then_some("page")] { (title) }
    } } }
}
