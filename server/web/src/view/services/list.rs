//! All services that sent something in the time range or the period before, busiest first.
use super::activity::Activity;
use super::service::{REQUESTS, Service, Source};
use super::summary::{Requests, Summary, TITLES};
use super::totals::{ByName, Rows, Totals, of_sketches};
use crate::part::block;
use crate::part::measure::periods;
use crate::part::window;
use crate::query::{ResultSet, ViewError};
use crate::request::RequestContext;
use crate::view::page::Page;
use futures::try_join;
use maud::{Markup, html};
use metlog_incidents::activity::Sender;
use metlog_model::window::LOSS_COUNTERS;
use metlog_read::service::{OF_MESSAGE, OWNER_TAGS, prefixes, rules};
use metlog_reports::range::Range;
use std::collections::BTreeMap;

/// So many of the busiest services are listed, and up to as many others that have errors.
const SERVICES_MAX: usize = 200;
/// What the clients' middlewares call their series. These add up the requests of all services.
const SHARED_PREFIXES: [&str; 3] = ["http.request", "http.response", "http.grpc"];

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
    page.card("All services", note, async move { Ok(table(&request, summaries(&request).await?)) });
    page.if_empty(elsewhere);
    page
}

async fn summaries(request: &RequestContext) -> Result<BTreeMap<String, Summary>, ViewError> {
    let activity = Activity::new(request, None);
    let periods = periods(&request.range);
    let of_spans = async {
        let traced = activity.spans.get().await?;
        if traced.is_empty() {
            return Ok((traced, ByName::new()));
        }
        Ok((traced, Rows::Spans(REQUESTS.to_owned()).totals(request, &periods, "service").await?.by_name()))
    };
    let of_series = series_sql(&periods);
    let (messages, (traced, spans), series) = try_join!(activity.messages.get(), of_spans, request.query(&of_series))?;
    let mut services: BTreeMap<String, Summary> = BTreeMap::new();
    services.extend(request.rights.loggers().into_iter().flatten().map(|name| (name.clone(), Summary::default())));
    for sender in traced {
        services.entry(sender.service).or_default();
    }
    for Sender { service, period, seen, .. } in messages {
        let totals = &mut services.entry(service).or_default().messages.get_or_insert_default()[period];
        totals.count += seen.count;
        totals.errors += seen.errors;
    }
    for (name, totals) in spans {
        services.entry(name).or_default().requests = Some(Requests::of_spans(totals));
    }
    if services.values().any(|summary| summary.requests.is_none() && summary.messages.is_some()) {
        for (name, totals) in Rows::AccessLog(String::new()).totals(request, &periods, OF_MESSAGE).await?.by_name() {
            services.entry(name).or_default().requests.get_or_insert(Requests { source: Source::AccessLog, totals });
        }
    }
    add_series(&mut services, &series);
    // A visible series may also be tagged with somebody else's service.
    services.retain(|name, summary| request.rights.sees_logger(name) || summary.messages.is_some());
    Ok(services)
}

/// Each series counts once for each of its services, the `owner`.
fn series_sql(periods: &[Range]) -> String {
    let tags = OWNER_TAGS.map(|tag| format!("coalesce(tags['{tag}'], '')")).join(", ");
    let parts = window::over(periods, |time| {
        format!(
            "select name, kind, services_of(name, tags) as owners, [{tags}] as tagged, tags['unit'] as unit, \
             sum(count) as count, sketch_merge(sketch) as sketch from metrics where {time} \
             group by 1, 2, 3, 4, 5"
        )
    });
    format!(
        "select period, {}, name, kind, owner, bool_or(array_has(tagged, owner)) as is_tagged, \
           bool_or(array_to_string(tagged, '') = '') as has_untagged \
         from (select *, unnest(owners) as owner from ({parts})) group by period, name, kind, owner",
        of_sketches()
    )
}

/// Adds the services that only series name, and a timer to each service without request spans.
fn add_series(services: &mut BTreeMap<String, Summary>, series: &ResultSet) {
    let mut rows: Vec<_> = series.rows().map(|row| (row["name"].text(), row["owner"].text(), row)).collect();
    // The listener writes these, not a service.
    rows.retain(|(name, owner, _)| !LOSS_COUNTERS.contains(&name.as_str()) && !owner.is_empty());
    for (name, owner, row) in &rows {
        let is_only_prefix = row["is_tagged"].text() != "true"
            && prefixes(name).any(|prefix| prefix == owner)
            && rules().named_for_series(name, []).all(|named| named != owner);
        if !is_only_prefix {
            services.entry(owner.clone()).or_default();
        }
    }
    // The first part of a name is a service only if the series has no other.
    let unowned = rows.iter().filter(|(name, _, row)| {
        let is_known = |owner: &str| services.contains_key(owner) || SHARED_PREFIXES.contains(&owner);
        row["has_untagged"].text() == "true" && !rules().of_series(name, []).any(is_known)
    });
    let firsts: Vec<&str> = unowned.filter_map(|(name, ..)| prefixes(name).next()).collect();
    services
        .extend(firsts.into_iter().map(|first| (first.to_owned(), Summary { is_prefix: true, ..Summary::default() })));

    let mut timers: BTreeMap<&str, ByName> = BTreeMap::new();
    for (name, owner, row) in rows.iter().filter(|(.., row)| row["kind"].text() == "timer") {
        let (period, totals) = Totals::read(row);
        timers.entry(owner).or_default().entry(name.clone()).or_default()[period] = totals;
    }
    for (name, summary) in services.iter_mut().filter(|(_, summary)| summary.requests.is_none()) {
        summary.requests = timers.get(name.as_str()).and_then(Requests::of_timers);
    }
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
