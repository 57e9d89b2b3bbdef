//! All services that sent something in the time range or the period before, busiest first.
mod read;

use super::service::Service;
use super::summary::{Summary, TITLES};
use super::totals::Totals;
use crate::part::block;
use crate::request::RequestContext;
use crate::view::page::Page;
use maud::{Markup, html};
use std::collections::BTreeMap;

/// So many of the busiest services are listed, and up to as many others that have errors.
const SERVICES_MAX: usize = 200;

pub(super) fn page(request: RequestContext) -> Page {
    let mut page = request.page("Services");
    page.now(html! {
        form.search method="get" action=(super::PATH) role="search" {
            label.sr for="find" { "Find a service" }
            input #find name="find" type="search" value=[request.get("find")] autocomplete="off" spellcheck="false" placeholder="part of a name";
            @for key in ["from", "to", "zone"] { @if let Some(value) = request.get(key) { input type="hidden" name=(key) value=(value); } }
            button.primary type="submit" { "Find" }
        }
    });
    let note = html! { span.note { "Changes are from the previous period." } };
    let elsewhere = crate::part::search::empty::with_pasted_id(request.clone(), "find");
    page.card("All services", note, async move { Ok(table(&request, read::summaries(&request).await?)) });
    page.if_empty(elsewhere);
    page
}

/// A service's requests and messages in the time range itself.
fn present(summary: &Summary) -> impl Iterator<Item = Totals> {
    summary.requests.iter().map(|requests| requests.totals).chain(summary.messages).map(|totals| totals[0])
}

fn table(request: &RequestContext, services: BTreeMap<String, Summary>) -> Markup {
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
        let rows = html! { @for (name, summary) in listed {
            @let service = Service::new(request, name);
            tr {
                th scope="row" { (service.link()) }
                @for measure in summary.measures(&service) {
                    @match measure { Some(measure) => (measure.cell()), None => td.n { span.null { "–" } " " span.change {} } }
                }
                td.note { @if let Some(requests) = &summary.requests { (requests.source()) } }
            }
        } };
        Some(rows).filter(|rows| !rows.0.is_empty())
    };
    html! {
        @if let Some(rows) = rows(false) { (super::table("Services", &["service"], &TITLES, &["requests from"], rows)) }
        @if let Some(rows) = rows(true) {
            p.note {
                "These metrics name no service, so they are listed by the start of their names. To give them to one, add "
                code { "[[services]]" } " to the configuration, or set the client's statsd prefix."
            }
            (super::table("Metrics without a service", &["prefix"], &TITLES, &["requests from"], rows))
        }
        @if services.len() < found {
            p.banner.warn {
                "Showing " (services.len()) " of " (found) " services: the busiest, and those that fail most often."
            }
        }
    }
}
