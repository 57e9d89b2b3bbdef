//! The tabs that Logs and Traces share: Chart, which builds a chart without SQL, and Compare. Metrics has the Chart tab
//! too.
mod compare;
mod differences;

use crate::part::block;
use crate::part::chart_kinds::{Look, controls, draw};
use crate::part::save::described;
use crate::part::search::{bar, names};
use crate::request::RequestContext;
use crate::text::visible;
use crate::view::page::Page;
use crate::view::route::Route;
use crate::view::{messages, series, traces};
use maud::{Html, html};
use metlog_reports::chart::{Description, Keys, Source, is_search};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/messages/chart", |request: RequestContext| show(request, Source::Logs)),
        Route::get("/traces/chart", |request: RequestContext| show(request, Source::Spans)),
        Route::get("/series/chart", |request: RequestContext| show(request, Source::Counters)),
        Route::get("/messages/compare", |request: RequestContext| compare::show(request, Source::Logs)),
        Route::get("/traces/compare", |request: RequestContext| compare::show(request, Source::Spans)),
    ]
}

/// Returns the name of the view that shows a source.
fn section(source: Source) -> &'static str {
    match source {
        Source::Logs | Source::Report => "Logs",
        Source::Spans => "Traces",
        Source::Counters => "Metrics",
    }
}

/// Renders the tabs of the view that shows a source.
fn tabs(request: &RequestContext, source: Source) -> Html {
    match source {
        Source::Logs => messages::tabs(request),
        Source::Report => Html::default(),
        Source::Spans => traces::tabs(request),
        Source::Counters => series::tabs(request),
    }
}

/// Builds the Chart page: the controls, and the chart that the URL describes. The page of logs also charts a report's
/// rows.
async fn show(mut request: RequestContext, source: Source) -> Page {
    let keys = Keys::from_fields(&request.parameters, "");
    let keys = if source == Source::Logs && keys.report().is_some() { keys } else { keys.with("of", source.name()) };
    let source = Source::from_keys(&keys);
    // Funnels and retention need a longer default range than the usual hour.
    match keys.kind() {
        "funnel" => request.begin_at("-7d"),
        "retention" if keys.get("every") == Some("7d") => request.begin_at("-56d"),
        "retention" if keys.get("every") == Some("1mo") => request.begin_at("-180d"),
        "retention" => request.begin_at("-14d"),
        _ => {}
    }
    let mut page = request.page(section(source));
    let key = if matches!(keys.kind(), "metric" | "scraped") { "find" } else { "filter" };
    page.now(html! {
        (tabs(&request, source))
        form.query #controls method="get" action=(request.path) data-redraws {
            div.search { (bar::show(key, &keys.as_typed(keys.get(key).unwrap_or_default()), &format!("all {}", source.name()), None)) }
            (request.frame(&["sort", "order"]))
            div.card {
                @if source != Source::Counters { (kinds(&request, &keys)) }
                (controls::show(&keys, controls::Place::Page))
            }
        }
        (block::restricted(&request))
    });
    page.begin("redrawn");
    let names::Resolved { keys, missing } = names::resolve_address(&request, &keys).await;
    // Warn here only about unknown fields in searches. `draw` warns about those that the chart measures or groups by.
    page.now(html! { @for missing in missing.iter().filter(|it| is_search(&it.key)) { (missing.banner()) } });
    match Description::from_keys(&keys) {
        Ok(chart) => page.card("Result", described::actions(&request, &chart), async move {
            let drawn = draw(&request, &chart, &Look::default()).await?;
            Ok(html! { h3.chart-title { (visible(&chart.title())) } (drawn) })
        }),
        Err(error) if error.is_missing => page.now(block::empty(&format!("To see the chart, {}.", error.message), "")),
        Err(error) => page.now(block::error(&error.into())),
    }
    page.end();
    page
}

/// Renders links to each kind of chart, which keep the settings that the kinds have in common.
fn kinds(request: &RequestContext, keys: &Keys) -> Html {
    let kept = keys
        .only(&["filter", "field", "user", "by", "previous"])
        .with("of", keys.report().and(keys.get("of")).unwrap_or_default());
    let link = |kind: &str| request.link(&request.path, &Vec::from_iter(kept.clone().with("kind", kind).pairs()));
    html! { nav.switch.kinds aria-label="Kind of chart" { @for (kind, title) in controls::KINDS {
        a href=(link(kind)) aria-current=[(keys.kind() == kind).then_some("true")] { (title) }
    } } }
}
