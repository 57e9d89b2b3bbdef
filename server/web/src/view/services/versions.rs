//! The card that compares a service's versions: the error rate and latency of each version against the one before.
use super::activity::Activity;
use super::deploys;
use super::service::{ERRORS, REQUESTS, Service};
use super::totals::{ByName, Rows, Totals};
use crate::cell::to_the_second;
use crate::part::block;
use crate::part::measure::{self, Measure, Unit, pinned};
use crate::query::ViewError;
use crate::text::{is_blank, visible};
use maud::{Html, html};
use metlog_incidents::activity::{Seen, sum_by};
use metlog_incidents::deploys::silence;
use metlog_model::table::Table;
use metlog_read::filter::{Operator, term};
use metlog_reports::version;
use std::collections::BTreeMap;

/// The most versions that the card lists.
const VERSIONS_MAX: usize = 10;
/// The filter names of the attributes that can hold a span's version.
const SPAN_KEYS: [&str; 2] = ["resource_attributes.service.version", "attributes.service.version"];

/// Renders the card, or omits it if the service reports no version.
pub(super) async fn card(service: Service) -> Html {
    let body = block::build(table(&service)).await;
    let note = "With the previous period. Changes are from the version below.";
    if is_blank(&body) { deploys::marks(&[]) } else { block::card("versions", "Versions", note, body) }
}

/// Returns the filter for the rows of a version, written with or without a leading `v`.
fn of_version(keys: impl Iterator<Item = String>, version: &str) -> String {
    let pattern = format!("^[vV]?{}$", regex::escape(version));
    format!("({})", keys.map(|key| term(&key, Operator::Matches, &pattern)).collect::<Vec<_>>().join(" or "))
}

async fn table(service: &Service) -> Result<Html, ViewError> {
    let request = &service.request;
    let activity = Activity::read(request, Some(service)).await?;
    let Activity { spans, messages } = &activity;
    let versioned = spans.iter().chain(messages).filter(|it| !it.version.is_empty());
    let mut versions: Vec<(&str, Seen)> = sum_by(versioned, |it| &*it.version).into_iter().collect();
    if versions.is_empty() {
        return Ok(html! {});
    }
    // Put the latest version first. Versions that sent in the time range are ordered by their first row. Versions that
    // ended earlier follow, ordered by their last row, because their true start may lie before the data that was read.
    versions.sort_by_key(|(_, seen)| std::cmp::Reverse((seen.last.min(request.range.start), seen.first)));
    let both = [pinned(service.periods[1].start, request.range.end)];
    let requests = match spans.iter().any(|it| !it.version.is_empty()) {
        true => {
            let by = version::normalised(version::OF_SPAN);
            Rows::Spans(service.rows(Table::Spans, REQUESTS)).totals(request, &both, &by).await?.by_name()
        }
        false => ByName::new(),
    };
    let [_, lead_up] = measure::with_lead_up(&request.range);
    let logged: BTreeMap<&str, Seen> = sum_by(messages.iter(), |it| &*it.version);
    let rows = html! { @for (at, (name, seen)) in versions.iter().enumerate().take(VERSIONS_MAX) {
        @let compared = [Some(*name), versions.get(at + 1).map(|(older, _)| *older)];
        @let link = |path: &str, more: &[(&str, &str)]| [measure::link(request, &both[0], path, more), String::new()];
        @let of_spans = |unit, value: fn(Totals) -> Option<f64>, status: &str, sort: &str| {
            let own = of_version(SPAN_KEYS.into_iter().map(str::to_owned), name);
            let filter = service.search(Table::Spans, &format!("{REQUESTS} {own} {status}"));
            let links = link("/traces", &[("filter", &filter), ("results", "spans"), ("sort", sort)]);
            Measure { unit, values: compared.map(|version| value(requests.get(version?)?[0])), links }
        };
        @let of_messages = |unit, value: fn(&Seen) -> f64| {
            let own = of_version(version::FIELDS.into_iter().map(|key| format!("fields.{key}")), name);
            let links = link("/messages", &[("filter", &service.search(Table::Messages, &format!("{ERRORS} {own}")))]);
            Measure { unit, values: compared.map(|version| logged.get(version?).map(value)), links }
        };
        tr {
            th scope="row" { (visible(name)) }
            (of_spans(Unit::Count, |of| Some(of.count), "", "").alone().cell())
            (of_spans(Unit::Percent, Totals::error_percent, "status=error", "").cell_against("Previous version"))
            (of_spans(Unit::Milliseconds, |of| of.durations[0], "", "longest").cell_against("Previous version"))
            (of_spans(Unit::Milliseconds, Totals::p95, "", "longest").cell_against("Previous version"))
            (of_messages(Unit::Count, |of| of.errors).alone().cell())
            // The data begins at `lead_up.start`. If a version's first row follows within one of the version's normal
            // pauses, the version was probably running before, so add "or earlier" to that time.
            @let is_older = silence(seen).is_some_and(|silence| seen.first - lead_up.start <= silence);
            td.t { (to_the_second(seen.first)) @if is_older { " " span.note { "or earlier" } } }
            td.t { (to_the_second(seen.last)) }
        }
    } };
    let numbers = ["requests", "error rate", "p50", "p95", "error messages"];
    Ok(html! {
        (deploys::marks(&deploys::find(request, &activity)))
        (super::table("Versions, the latest first", &["version"], &numbers, &["first seen", "last seen"], rows))
        @if versions.len() > VERSIONS_MAX { p.note { "The latest " (VERSIONS_MAX) " of " (versions.len()) "." } }
    })
}
