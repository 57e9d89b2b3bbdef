//! The Operations tab, which shows rate, errors and durations (RED): trends by service, or a table and trends of one
//! service's operations.
mod read;

use super::{colour, format, tabs_and_search, terms};
use crate::cell::or_dash;
use crate::part::block;
use crate::part::chart::Links;
use crate::part::measure::Unit;
use crate::part::pivot::{Missing, Pivot};
use crate::part::scroll::ScrollTable;
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::text::visible;
use crate::view::page::Page;
use maud::{Html, html};
use metlog_read::filter::{Operator, term};
use metlog_reports::chart::all_of;
use metlog_reports::number::{grouped, rate, with_unit};
use read::{Totals, is_scaled};

/// The number of buckets that a chart aims for.
const BUCKETS: i64 = 60;

pub(super) async fn show(request: RequestContext) -> Page {
    let service = request.scope.service.clone();
    let title = service.as_ref().map_or_else(|| "Operations".to_owned(), |name| format!("Operations of {name}"));
    let mut page = request.page(title).in_section("Traces");
    page.now(tabs_and_search(&request));
    match service {
        Some(name) => {
            let beside = html! { strong { (visible(&name)) } };
            page.card("Operations", beside, table(request.clone()));
        }
        None => page.later("Choose a service", services(request.clone())),
    }
    page.begin("grid three");
    for (title, value, unit) in read::TRENDS {
        page.later(title, course(request.clone(), title, value, unit));
    }
    page.end();
    page
}

/// Renders a note on which spans are counted, with links to change the choice.
fn switch(request: &RequestContext) -> Html {
    let link = |key: &str, value: &str, label: &str| html! { a href=(request.here_with(&[(key, value)])) { (label) } };
    html! { p.note {
        @if request.get("kinds") == Some("all") {
            "Counting all spans. " (link("kinds", "", "Server and consumer spans only"))
        } @else { "Counting server and consumer spans. " (link("kinds", "all", "All spans")) }
        @if is_scaled(request) {
            " · Counts and rates are estimates, scaled by sampling probability. "
            (link("scaled", "", "Count stored spans"))
        } @else {
            " · Stored spans are counted; error rates and percentiles are weighted by sampling. "
            (link("scaled", "on", "Scale by sampling probability"))
        }
        @if request.scope.service.is_some() { " · " a href=(of_service(request, "")) { "All services" } }
    } }
}

/// Returns the URL of this page for another service, or for all if `name` is empty.
fn of_service(request: &RequestContext, name: &str) -> String {
    let [kinds, scaled] = ["kinds", "scaled"].map(|key| (key, request.get(key).unwrap_or_default()));
    request.link(&request.path, &[("service", name), kinds, scaled])
}

/// Renders links to the operations of each service. The numbers for whole services are on the Services page.
async fn services(request: RequestContext) -> Result<Html, ViewError> {
    let names = read::services(&request).await?;
    Ok(html! {
        @if names.is_empty() { (block::empty("No spans in this time range.", "")) }
        p.chips {
            @for name in names.iter().filter(|name| !name.is_empty()) {
                a href=(of_service(&request, name)) {
                    span class={ "service " (colour(name)) } { (visible(name)) }
                }
            }
            a.watch href=(request.link("/services", &[])) { "The table of services" }
        }
        (switch(&request))
    })
}

async fn table(request: RequestContext) -> Result<Html, ViewError> {
    let totals = read::totals(&request).await?;
    if totals.is_empty() {
        return Ok(html! { (switch(&request)) (block::empty("No spans in this time range.", "")) });
    }
    let known = html! {
        th.n scope="col" title="Share of spans that report their sampling probability" { "probability known" }
    };
    let seconds = ((request.range.end - request.range.start) as f64 / 1e6).max(1.0);
    Ok(html! {
        (switch(&request))
        @let table = ScrollTable::new("Rate, errors, durations", "data").texts(["operation"])
            .numbers(["spans", "/s", "error rate", "p50", "p95", "p99"]).cells(known).actions(true);
        (table.show(html! { @for Totals { what: name, calls, error_percent, p50, p95, p99, sampled, stored } in totals {
            tr {
                th scope="row" { (visible(&name)) }
                td.n { (grouped(calls)) }
                td.n { (rate(calls as f64 / seconds)) }
                td.n { @if error_percent > 0.0 { span.badge.bad { (Unit::Percent.format(error_percent)) } } @else { "0 %" } }
                @for percentile in [p50, p95, p99] { td.n { (or_dash(percentile.map(|ms| with_unit(ms, "ms")))) } }
                td.n { (format::percent(sampled, stored)) }
                td { a href=(traces_of(&request, &name)) { "traces" } }
            }
        } }))
    })
}

fn traces_of(request: &RequestContext, operation: &str) -> String {
    let service = request.scope.service.as_deref().unwrap_or_default();
    request.link("/traces", &[("service", service), ("operation", operation), ("sort", "longest")])
}

async fn course(request: RequestContext, title: &str, value: &str, unit: &str) -> Result<Html, ViewError> {
    let bucket = request.range.bucket_seconds(BUCKETS);
    let column = if request.scope.service.is_some() { "name" } else { "service" };
    let rows = read::trend(&request, column, value, bucket).await?;
    let missing = if unit == "/s" { Missing::Zero } else { Missing::Gap };
    let pivot = Pivot { time: "at", name: Some("what"), values: vec!["value"], bucket_seconds: bucket, missing };
    let mut chart = pivot.chart_for(&rows, &request)?;
    for series in chart.series.iter_mut().filter(|_| unit == "/s") {
        // Divide by each bucket's real length, since the range cuts the first and last bucket, and days differ in
        // length.
        for (start, value) in chart.times.iter().zip(&mut series.values) {
            let end = request.calendar().end(bucket, *start).min(request.range.end);
            let seconds = (end - request.range.start.max(*start)) as f64 / 1e6;
            *value = value.map(|count| count / seconds.max(1.0));
        }
    }
    let scaled = if is_scaled(&request) && unit == "/s" { ", scaled by sampling probability" } else { "" };
    chart.caption = format!("{title} by {column}{scaled}");
    chart.unit = unit.to_owned();
    let search = terms(&request).concat();
    let links = Links::by_name(&chart, bucket, |name| {
        let more = [
            name.map(|name| term(column, Operator::Equal, name)),
            (request.get("kinds") != Some("all")).then(|| "kind=server or kind=consumer".to_owned()),
            (unit == "%").then(|| "status=error".to_owned()),
        ];
        let filter = all_of(search.iter().cloned().chain(more.into_iter().flatten()));
        let sort = if unit == "ms" { "longest" } else { "" };
        request.link("/traces", &[("filter", &filter), ("results", "spans"), ("sort", sort)])
    });
    Ok(chart.show_linked(&links))
}
