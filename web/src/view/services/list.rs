//! All services that sent something in the time range or the period before, busiest first.
use super::service::{REQUESTS, Service, is_under};
use super::summary::{Requests, Summary, TITLES};
use super::totals::{Rows, SUBJECT, Totals, of_sketches};
use crate::part::block;
use crate::part::measure::{Periods, over, periods};
use crate::query::{ResultSet, ViewError};
use crate::request::RequestContext;
use crate::view::page::Page;
use futures::try_join;
use maud::{Markup, html};
use metlog_query::OWNER_TAGS;
use metlog_schemas::window::LOSS_COUNTERS;
use std::collections::BTreeMap;

/// Maximum services listed.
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
    let note =
        html! { span.note { "Loggers, span services and metric prefixes. Changes are from the previous period." } };
    page.card("All services", note, async move { Ok(table(&request, summaries(&request).await?)) });
    page
}

async fn summaries(request: &RequestContext) -> Result<BTreeMap<String, Summary>, ViewError> {
    let periods = periods(&request.range);
    let (all_messages, request_spans) = (Rows::Messages(String::new()), Rows::Spans(REQUESTS.to_owned()));
    let traced = over(&periods, |time| format!("select distinct service from spans where {time}"));
    let series = over(&periods, series_sql);
    let (messages, spans, traced, series) = try_join!(
        all_messages.totals(request, &periods, "logger"),
        request_spans.totals(request, &periods, "service"),
        request.query(&traced),
        request.query(&series)
    )?;
    let mut services: BTreeMap<String, Summary> = BTreeMap::new();
    let named = traced.iter().map(|row| row[1].text()).chain(request.rights.loggers().into_iter().flatten().cloned());
    services.extend(named.map(|name| (name, Summary::default())));
    for (name, totals) in messages.by_name() {
        services.entry(name).or_default().messages = Some(totals);
    }
    for (name, totals) in spans.by_name() {
        services.entry(name).or_default().requests = Some(Requests::of_spans(totals));
    }
    add_series(&mut services, &series);
    // A visible series may also be tagged with somebody else's service.
    services.retain(|name, _| request.rights.sees_logger(name));
    Ok(services)
}

/// Each series counts for its name, where `owner` is empty, and once for each service in its tags.
fn series_sql(time: &str) -> String {
    let tags = OWNER_TAGS.map(|tag| format!("coalesce(tags['{tag}'], '') as \"{tag}\"")).join(", ");
    let owners = OWNER_TAGS.map(|tag| format!("\"{tag}\"")).join(", ");
    format!(
        "select {}, name, kind, owner, bool_or(concat({owners}) = '') as untagged \
         from (select *, unnest(array_distinct(['', {owners}])) as owner \
           from (select name, kind, {tags}, tags['unit'] as unit, sum(count) as count, sketch_merge(sketch) as sketch \
             from metrics where {time} group by name, kind, {owners}, unit)) \
         group by name, kind, owner",
        of_sketches()
    )
}

/// Adds the services that only series name, and a timer to each service without request spans.
fn add_series(services: &mut BTreeMap<String, Summary>, series: &ResultSet) {
    let mut rows: Vec<_> =
        series.iter().map(|row| (Totals::read(&row), [0, 1, 2, 3].map(|at| row[SUBJECT + at].text()))).collect();
    // The listener writes these, not a service.
    rows.retain(|(_, [name, ..])| !LOSS_COUNTERS.contains(&name.as_str()));
    for (_, [_, _, owner, _]) in rows.iter().filter(|(_, [_, _, owner, _])| !owner.is_empty()) {
        services.entry(owner.clone()).or_default();
    }
    // The first part of a name is a service only if the series has no other.
    let unowned = rows.iter().filter(|(_, [name, _, _, untagged])| {
        untagged == "true" && !prefixes(name).any(|prefix| services.contains_key(prefix))
    });
    let firsts: Vec<&str> = unowned.filter_map(|(_, [name, ..])| prefixes(name).next()).collect();
    services.extend(firsts.into_iter().map(|first| (first.to_owned(), Summary::default())));

    let mut timers: BTreeMap<&str, BTreeMap<String, Periods<Totals>>> = BTreeMap::new();
    for ((period, totals), [name, _, owner, _]) in rows.iter().filter(|(_, [_, kind, ..])| kind == "timer") {
        let owners: Vec<&str> = match owner.as_str() {
            "" => prefixes(name).filter(|prefix| services.contains_key(*prefix)).collect(),
            owner if is_under(name, owner) => continue,
            owner => vec![owner],
        };
        for owner in owners {
            timers.entry(owner).or_default().entry(name.clone()).or_default()[*period] = *totals;
        }
    }
    for (name, summary) in services.iter_mut().filter(|(_, summary)| summary.requests.is_none()) {
        summary.requests = timers.get(name.as_str()).and_then(Requests::of_timers);
    }
}

/// The services that a series can belong to by its name: `a`, `a.b` and `a.b.c`.
fn prefixes(name: &str) -> impl Iterator<Item = &str> {
    name.match_indices('.').map(|(at, _)| &name[..at]).chain([name]).filter(|prefix| !prefix.is_empty())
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
    let traffic = |summary: &Summary| {
        summary
            .requests
            .iter()
            .map(|requests| requests.totals)
            .chain(summary.messages)
            .map(|totals| totals[0].count)
            .sum::<f64>()
    };
    services.sort_by(|(_, one), (_, two)| traffic(two).total_cmp(&traffic(one)));
    let rows = html! { @for (name, summary) in services.iter().take(SERVICES_MAX) {
        @let service = Service::new(request, name);
        tr {
            th scope="row" { (service.link()) }
            @for measure in summary.measures(&service) {
                @match measure { Some(measure) => (measure.cell()), None => td.n { span.null { "–" } " " span.change {} } }
            }
            td.note { @if let Some(requests) = &summary.requests { (requests.source()) } }
        }
    } };
    html! {
        (super::table("Services", &["service"], &TITLES, &["requests from"], rows))
        @if services.len() > SERVICES_MAX { (block::truncated(SERVICES_MAX, Some(services.len() as u64))) }
    }
}
