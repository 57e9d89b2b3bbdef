//! Traces: search with a scatter plot, waterfall and other single-trace views, the service map, and rate, errors and
//! durations. All state is in the URL; nothing needs a script.
mod calls;
mod compare;
mod detail;
mod export;
mod flame;
mod format;
mod lines;
mod live;
mod map;
mod minimap;
mod one;
pub(super) mod peers;
mod red;
mod scatter;
mod search;
mod statistics;
mod upload;
mod waterfall;

use crate::part::colour::colour;
use crate::partial;
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::view::route::Route;
use maud::{Markup, html};
use metlog_engine::trace::find::Traces;
use metlog_read::filter::term;
use std::sync::Arc;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/traces", search::show),
        Route::get("/traces/map", map::show),
        Route::get("/traces/services", red::show),
        Route::get("/traces/compare", compare::show),
        Route::get("/traces/live", live::show),
        Route::get("/traces/export", export::found),
        Route::post("/traces/upload", upload::show).with_body_limit(upload::BODY_BYTES_MAX),
        Route::get("/traces/{id}", one::show),
        Route::get("/traces/{id}/export", export::one),
    ]
}

/// The traces that the visitor sees.
pub(super) fn traces(request: &RequestContext) -> Result<Traces, ViewError> {
    let pool = request.site.pool.clone();
    let pool =
        pool.ok_or_else(|| ViewError::new("SQL is not available: this server was started with `metlog listen`"))?;
    let traces = Traces::complete(Arc::new(pool), request.rights.clone());
    Ok(if partial::can_be_shown() { traces.reporting(|reason| partial::note(Some(reason))) } else { traces })
}

/// Another path with this URL's parameters, some of them replaced.
fn with(request: &RequestContext, path: &str, changes: &[(&str, &str)]) -> String {
    let kept = request.parameters.iter().filter(|(key, _)| changes.iter().all(|(changed, _)| changed != key));
    let kept = kept.map(|(key, value)| (key.as_str(), value.as_str()));
    crate::request::address(path, kept.chain(changes.iter().copied()))
}

/// This view's tabs.
fn tabs(request: &RequestContext) -> Markup {
    const TABS: [(&str, &str); 5] = [
        ("/traces", "Search"),
        ("/traces/services", "Services"),
        ("/traces/map", "Map"),
        ("/traces/compare", "Compare"),
        ("/traces/live", "Live"),
    ];
    // Compare sets the spans that were searched for against the others of their service and operation.
    let among = [("service", "service"), ("operation", "name")];
    let among = among.iter().filter_map(|(key, column)| Some(term(column, "=", request.get(key)?)));
    let among = request.get("base").map_or_else(|| Vec::from_iter(among).join(" "), str::to_owned);
    let nanos = |key: &str| metlog_traces::jaeger::duration(request.get(key)?).ok();
    let selected = [
        request.get("filter").map(|filter| format!("({filter})")),
        request.get("errors").map(|_| "status=error".to_owned()),
        nanos("min").map(|nanos| format!("duration_nanos>={nanos}")),
        nanos("max").map(|nanos| format!("duration_nanos<={nanos}")),
    ];
    let selected = Vec::from_iter(selected.into_iter().flatten()).join(" ");
    let searched = [("base", among.as_str()), ("filter", selected.as_str())];
    html! {
        nav.tabs aria-label="Traces" {
            @for (path, title) in TABS {
                a href=(request.link(path, if path == "/traces/compare" { &searched[..] } else { &[] })) aria-current=[(request.path == path).then_some("page")] { (title) }
            }
        }
    }
}
