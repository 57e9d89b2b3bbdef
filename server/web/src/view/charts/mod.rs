//! Charts without SQL: the page on which one is made, and its drawing wherever it is shown.
//!
//! [`metlog_reports::chart`] has the description and its queries. `controls` is its form, and each kind is drawn by a
//! file here. `compare` ranks what sets some messages or spans apart.
pub(super) mod compare;
pub(super) mod controls;
mod differences;
mod funnel;
mod grouped;
mod groups;
pub(super) mod metric;
mod retention;
mod scraped;

use crate::part::block;
use crate::part::save::described;
use crate::part::style::Style;
use crate::part::table::Table;
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::text::visible;
use crate::view::page::Page;
use maud::{Markup, html};
use metlog_reports::chart::{Description, Keys, Kind, Source};

/// The kinds that Logs and Traces offer.
const KINDS: [(&str, &str); 4] =
    [("measure", "Measure"), ("ratio", "Ratio"), ("funnel", "Funnel"), ("retention", "Retention")];

/// The page with the controls and the chart that its address describes, below a view's `tabs`.
pub(super) fn page(mut request: RequestContext, source: Source, tabs: fn(&RequestContext) -> Markup) -> Page {
    let keys = Keys::from_fields(&request.parameters, "").with("of", source.name());
    // The usual hour says little about users.
    match keys.kind() {
        "funnel" => request.begin_at("-7d"),
        "retention" if keys.get("every") == Some("7d") => request.begin_at("-56d"),
        "retention" => request.begin_at("-14d"),
        _ => {}
    }
    let mut page = request.page(format!("Chart of {}", source.name()));
    page.now(html! {
        (tabs(&request))
        (block::restricted(&request))
        section.card #controls {
            @if source != Source::Counters { (kinds(&request, &keys)) }
            form method="get" action=(request.path) {
                (controls::frame(&request))
                (controls::show(&keys, ""))
                div.actions { button.primary type="submit" { "Draw" } }
            }
        }
    });
    match Description::from_keys(&keys) {
        Ok(chart) => page.card("Result", described::actions(&request, &chart), async move {
            let drawn = draw(&request, &chart, &Style::default()).await?;
            Ok(html! { h3.chart-title { (visible(&chart.title())) } (drawn) })
        }),
        Err(error) if error.is_missing => page.now(block::empty(&format!("To see the chart, {}.", error.message), "")),
        Err(error) => page.now(block::error(&error.into())),
    }
    page
}

fn kinds(request: &RequestContext, keys: &Keys) -> Markup {
    let [filter, user] = ["filter", "user"].map(|key| (key, keys.get(key).unwrap_or_default()));
    html! { nav.switch.kinds aria-label="Kind of chart" { @for (kind, title) in KINDS {
        a href=(request.link(&request.path, &[("kind", kind), filter, user]))
            aria-current=[(keys.kind() == kind).then_some("true")] { (title) }
    } } }
}

/// Draws a chart for the time range, with the reader's permissions. `style` is that of its report.
pub(super) async fn draw(request: &RequestContext, chart: &Description, style: &Style) -> Result<Markup, ViewError> {
    match &chart.kind {
        Kind::Grouped(chart) => grouped::draw(request, chart, style).await,
        Kind::Funnel(chart) => funnel::draw(request, chart).await,
        Kind::Retention(chart) => retention::draw(request, chart).await,
        Kind::Metric(chart) => metric::draw(request, chart, style).await,
        Kind::Scraped(metric) => scraped::draw(request, metric, &chart.statement(), style).await,
        Kind::List(_) => {
            let rows = request.run(&chart.statement().over(&request.range)).await?;
            Ok(Table::new(&rows, chart.title()).show())
        }
    }
}
