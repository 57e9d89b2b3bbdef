//! The list of all services that sent something in the time range or the previous period, busiest first.
mod read;

use super::list_table as table;
use super::service::{Service, Source};
use super::summary::Summary;
use super::totals::Totals;
use crate::part::block;
use crate::part::measure::Measure;
use crate::part::scope;
use crate::request::RequestContext;
use crate::text::is_blank;
use crate::view::page::Page;
use maud::{Html, html};
use read::Courses;
use std::collections::BTreeMap;

/// The number of busiest services that are listed. Up to as many quieter services are added if they have errors.
const SERVICES_MAX: usize = 200;
/// The headings of the columns that follow the numbers with sparklines.
const HEADINGS: [&str; 4] = ["error messages", "messages", "requests", "requests from"];

pub(super) fn page(request: RequestContext) -> Page {
    let mut page = request.page("Services");
    page.now(html! {
        form.search method="get" action=(super::PATH) role="search" {
            label.sr for="find" { "Find a service" }
            input #find name="find" type="search" value=[request.get("find")] autocomplete="off" spellcheck="false" placeholder="part of a name";
            (request.frame(&["environment"]))
            button.primary type="submit" { "Find" }
        }
        @if request.scope.environment.is_some() { div.chips { (scope::chips(&request)) } }
    });
    let note = html! { span.note { "Changes are from the previous period." } };
    let elsewhere = crate::part::search::empty::with_pasted_id(request.clone(), "find");
    page.card("All services", note, async move {
        let (services, courses) = read::summaries(&request).await?;
        Ok(tables(&request, services, &courses))
    });
    page.if_empty(elsewhere);
    page
}

/// Returns the totals of a service's requests and messages in the time range, without the previous period.
fn present(summary: &Summary) -> impl Iterator<Item = Totals> {
    summary.requests.iter().map(|requests| requests.totals).chain(summary.messages).map(|totals| totals[0])
}

fn row(service: &Service, summary: &Summary, courses: &Courses) -> Html {
    let [requests, rate, error_rate, p95, _, messages, errors] = summary.measures(service);
    let cell = |measure: Option<Measure>| measure.map_or_else(table::unknown, |measure| measure.cell());
    let is_traced = summary.requests.as_ref().is_some_and(|requests| requests.source == Source::Spans);
    let charted = courses.get(&service.name).filter(|_| is_traced);
    html! { tr {
        th scope="row" { (service.link()) }
        @for (at, measure) in [error_rate, p95, rate].into_iter().enumerate() {
            (table::course(table::CHARTED[at], charted.map(|all| all[at].as_slice()).unwrap_or_default()))
            (cell(measure))
        }
        @for measure in [errors, messages, requests] { (cell(measure)) }
        td.note { @if let Some(requests) = &summary.requests { (requests.source()) } }
    } }
}

fn tables(request: &RequestContext, services: BTreeMap<String, Summary>, courses: &Courses) -> Html {
    let wanted = request.get("find").unwrap_or_default().to_lowercase();
    let mut services: Vec<_> = services.into_iter().filter(|(name, _)| name.to_lowercase().contains(&wanted)).collect();
    if services.is_empty() {
        return block::empty(
            "No services found in this time range.",
            "A service appears when it sends a message, a span or a metric.",
        );
    }
    let found = services.len();
    let traffic = |summary: &Summary| present(summary).map(|totals| totals.count).sum::<f64>();
    services.sort_by(|(_, one), (_, two)| traffic(two).total_cmp(&traffic(one)));
    let error_share = |summary: &Summary| present(summary).map(|it| it.errors / it.count).fold(0.0, f64::max);
    let mut quieter = services.split_off(found.min(SERVICES_MAX));
    quieter.retain(|(_, summary)| error_share(summary) > 0.0);
    quieter.sort_by(|(_, one), (_, two)| error_share(two).total_cmp(&error_share(one)));
    services.extend(quieter.into_iter().take(SERVICES_MAX));
    let rows = |are_prefixes: bool| {
        let listed = services.iter().filter(|(_, summary)| summary.is_prefix == are_prefixes);
        let rows = html! { @for (name, summary) in listed { (row(&Service::new(request, name), summary, courses)) } };
        Some(rows).filter(|rows| !is_blank(rows))
    };
    html! {
        @if let Some(rows) = rows(false) { (table::show("Services", ["service", "request rate"], &HEADINGS, rows)) }
        @if let Some(rows) = rows(true) {
            p.note {
                "These metrics name no service, so they are listed by the start of their names. To give them to one, add "
                code { "[[services]]" } " to the configuration, or set the client's statsd prefix."
            }
            (table::show("Metrics without a service", ["prefix", "request rate"], &HEADINGS, rows))
        }
        @if services.len() < found {
            p.banner.warn {
                "Showing " (services.len()) " of " (found) " services: the busiest, and those that fail most often."
            }
        }
    }
}
