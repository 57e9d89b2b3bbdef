//! The tables of a service's routes, counters and timers, with a row for each name.
use super::one::Data;
use super::service::{REQUESTS, Service, Source};
use super::summary::{REQUEST_TITLES, Requests};
use super::totals::{Rows, Totals};
use crate::part::measure::{Measure, Periods, Unit};
use crate::query::ViewError;
use crate::text::visible;
use maud::{Html, html};
use metlog_model::table::Table;
use metlog_model::window::LOSS_COUNTERS;
use metlog_read::filter::{Operator, term};
use metlog_reports::number::grouped;
use std::borrow::Borrow;
use std::collections::BTreeMap;

/// The most rows in the tables of routes, counters and timers.
const NAMES_MAX: usize = 50;

/// Renders the request spans by name and route, busiest first.
pub(super) async fn routes(data: Data) -> Result<Html, ViewError> {
    let service = &data.service;
    if !data.has_spans().await? {
        return Ok(html! {});
    }
    let routes =
        Rows::Routes(service.rows(Table::Spans, REQUESTS)).totals(&service.request, &service.periods, "name").await?;
    let routes = routes.by(|row| Some((row.name(), row.route.clone())));
    let has_routes = routes.keys().any(|(_, route)| !route.is_empty());
    let row = |(name, route): &(String, String), totals| {
        let (operator, value) =
            if route.is_empty() { (Operator::NotMatches, ".") } else { (Operator::Equal, route.as_str()) };
        let narrowed =
            format!("{} {}", term("name", Operator::Equal, name), term("attributes.http.route", operator, value));
        html! {
            // Add the route, because some tracers name a span only after the HTTP method.
            th scope="row" {
                (visible(name)) @if !name.contains(route.as_str()) { " " (visible(route)) }
                @if has_routes && route.is_empty() { span.note { " no route" } }
            }
            @for measure in Requests::new(Source::Spans, totals).measures(service, &narrowed).iter().flatten() { (measure.cell()) }
        }
    };
    let spans = service.search(Table::Spans, "");
    let by_name = [("filter", &*spans), ("by", "name"), ("scaled", "true"), ("measure", "p95"), ("field", "duration")];
    Ok(html! {
        (table(routes, "route", &REQUEST_TITLES, &[], row))
        p.note { a href=(service.request.link("/traces/chart", &by_name)) { "All operations" } ", with calls and inner steps." }
    })
}

pub(super) async fn counters(data: Data) -> Result<Html, ViewError> {
    let mut counters = data.metrics("counter").await?;
    counters.retain(|name, _| !LOSS_COUNTERS.contains(&name.as_str()));
    let service = data.service;
    let row =
        |name: &str, totals| html! { (metric(&service, name)) (count(totals, service.metric_links("counter", name))) };
    Ok(table(counters, "counter", &["total"], &[], row))
}

pub(super) async fn timers(data: Data) -> Result<Html, ViewError> {
    let service = &data.service;
    let chosen = data.requests().await?.map(|requests| requests.source);
    let row = |name: &str, totals: Periods<Totals>| {
        let links = service.metric_links("timer", name);
        html! {
            (metric(service, name)) (count(totals, links.clone()))
            @for at in 0..2 { (Measure { unit: Unit::Milliseconds, values: totals.map(|of| of.durations[at]), links: links.clone() }.cell()) }
            td.t { @if matches!(&chosen, Some(Source::Timer(timer)) if timer == name) { span.badge.good { "in use" } } @else {
                a href=(service.request.here_with(&[("timer", name)])) title="Take request rate and time from this timer" { "use" }
            } }
        }
    };
    let timers = data.metrics("timer").await?;
    Ok(table(timers, "timer", &["count", "p50", "p95"], &["for requests"], row))
}

/// Renders a table of the names with the highest counts in the time range, or nothing without names.
fn table<K: Borrow<Q>, Q: ?Sized>(
    groups: BTreeMap<K, Periods<Totals>>,
    subject: &str,
    numbers: &[&str],
    last: &[&str],
    row: impl Fn(&Q, Periods<Totals>) -> Html,
) -> Html {
    let mut names = Vec::from_iter(groups);
    names.sort_by(|(_, one), (_, two)| two[0].count.total_cmp(&one[0].count));
    let rows = html! { @for (name, totals) in names.iter().take(NAMES_MAX) { tr { (row(name.borrow(), *totals)) } } };
    html! { @if !names.is_empty() {
        (super::table(&format!("By {subject}: {}", numbers.join(", ")), &[subject], numbers, last, rows))
        @if names.len() > NAMES_MAX { p.note { "The top " (NAMES_MAX) " of " (grouped(names.len() as u64)) "." } }
    } }
}

fn metric(service: &Service, name: &str) -> Html {
    html! { th scope="row" { a href=(service.chart_link(name)) { (visible(name)) } } }
}

fn count(totals: Periods<Totals>, links: Periods<String>) -> Html {
    Measure { unit: Unit::Count, values: totals.map(|totals| Some(totals.count)), links }.cell()
}
