//! Deploys: where a service's spans or messages began to name another version. The overview lists them, and charts mark
//! them.
use super::activity::{Activity, Seen, Sender, sum_by};
use super::service::Service;
use crate::cell::time;
use crate::part::block;
use crate::part::measure::periods;
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::text::{visible, visible_plain};
use axum::http::header;
use axum::response::{IntoResponse, Response};
use futures::try_join;
use maud::{Markup, html};
use metlog_reports::range::Micros;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum deploys listed, and marked on a chart.
const LISTED_MAX: usize = 8;
const MARKED_MAX: usize = 100;
/// A version has ended once it is silent for this long, and for this many of its usual gaps. By chance, about one gap
/// in 3,000 is that long.
const SILENCE_MIN: Micros = 120_000_000;
const GAPS: Micros = 8;

#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Deploy {
    pub(super) service: String,
    pub(super) environment: String,
    pub(super) at: Micros,
    pub(super) from: String,
    pub(super) to: String,
    pub(super) is_rollback: bool,
}

/// How long a version may be silent while it runs; `None` if it has sent too little to tell.
pub(super) fn silence(seen: &Seen) -> Option<Micros> {
    let length = seen.last - seen.first;
    let between_rows = length.checked_div(seen.count as i64 - 1)?;
    let between_bursts = (length - seen.busy).checked_div(seen.buckets - 1).unwrap_or_default();
    Some(SILENCE_MIN.max(GAPS.saturating_mul(between_rows.max(between_bursts))))
}

/// The time, both versions, and whether it is a rollback, for each change between versions that were read from `start`.
fn changes(mut versions: Vec<(&str, Seen)>, start: Micros) -> Vec<(Micros, &str, &str, bool)> {
    versions.sort_by_key(|(_, seen)| seen.first);
    let mut changes = Vec::new();
    for (at, (name, seen)) in versions.iter().enumerate() {
        let (older, newer) = versions.split_at(at);
        let Some((previous, _)) = older.iter().max_by_key(|(_, it)| it.last.min(seen.first)) else { continue };
        changes.push((seen.first, *previous, *name, false));
        // Of two versions that were both running at the start, either may be the newer.
        let Some(silence) = silence(seen).filter(|silence| seen.first - start > *silence) else { continue };
        let ended = seen.last.saturating_add(silence);
        let is_replaced = newer[1..].iter().any(|(_, next)| next.first <= ended);
        if let Some((back, _)) = older.iter().rfind(|(_, it)| it.last > ended).filter(|_| !is_replaced) {
            changes.push((seen.last, *name, *back, true));
        }
    }
    changes
}

fn among(senders: &[Sender], start: Micros) -> Vec<Deploy> {
    let versioned = senders.iter().filter(|it| !it.version.is_empty());
    let mut groups: BTreeMap<(&str, &str), Vec<(&str, Seen)>> = BTreeMap::new();
    for ((service, environment, version), seen) in sum_by(versioned, |it| (&it.service, &it.environment, &it.version)) {
        groups.entry((service, environment)).or_default().push((version, seen));
    }
    let deploys = groups.into_iter().flat_map(|((service, environment), versions)| {
        changes(versions, start).into_iter().map(move |(at, from, to, is_rollback)| Deploy {
            service: service.to_owned(),
            environment: environment.to_owned(),
            at,
            from: from.to_owned(),
            to: to.to_owned(),
            is_rollback,
        })
    });
    deploys.collect()
}

/// The deploys in the time range, the latest first.
pub(super) async fn find(request: &RequestContext, activity: &Activity) -> Result<Vec<Deploy>, ViewError> {
    let (spans, messages) = try_join!(activity.spans.get(), activity.messages.get())?;
    let [_, before] = periods(&request.range);
    let mut deploys = between(&spans, &messages, before.start);
    deploys.retain(|deploy| deploy.at >= request.range.start);
    Ok(deploys)
}

/// The deploys between the versions of spans and messages that were read from `start` on, the latest first.
pub(super) fn between(spans: &[Sender], messages: &[Sender], start: Micros) -> Vec<Deploy> {
    let mut deploys = among(spans, start);
    // Messages often name no environment, or another than the spans of the same process.
    let traced: BTreeSet<(&str, &str)> = spans.iter().map(|it| (&*it.service, &*it.version)).collect();
    let is_traced = |it: &Deploy| [&it.from, &it.to].iter().all(|version| traced.contains(&(&it.service, version)));
    deploys.extend(among(messages, start).into_iter().filter(|deploy| !is_traced(deploy)));
    deploys.sort_by_key(|deploy| std::cmp::Reverse(deploy.at));
    deploys
}

fn for_charts(deploys: &[Deploy]) -> String {
    let mark = |deploy: &Deploy| {
        let version = format!("{}{}", if deploy.is_rollback { "back to " } else { "" }, deploy.to);
        let place = if deploy.environment.is_empty() { String::new() } else { format!(" in {}", deploy.environment) };
        let service = visible_plain(&deploy.service);
        json!({ "at": deploy.at as f64 / 1e6, "service": service, "label": visible_plain(&(version + &place)) })
    };
    Value::from_iter(deploys.iter().take(MARKED_MAX).map(mark)).to_string()
}

/// What the charts of a page mark, so that they need not ask for it.
pub(super) fn marks(deploys: &[Deploy]) -> Markup {
    html! { span hidden data-deploys=(for_charts(deploys)) {} }
}

/// The deploys that the charts of any other page mark, as JSON: those of each `service` that is given, or of all.
pub(super) async fn as_json(request: RequestContext) -> Response {
    let services: Vec<&str> = request.all("service").collect();
    let activity = Activity::new(&request, services.first().copied().filter(|_| services.len() == 1));
    let headers = [(header::CONTENT_TYPE, "application/json"), (header::CACHE_CONTROL, "no-store")];
    match find(&request, &activity).await {
        Ok(mut deploys) => {
            deploys.retain(|deploy| services.len() < 2 || services.contains(&deploy.service.as_str()));
            (headers, for_charts(&deploys)).into_response()
        }
        Err(error) => (error.status(), error.message).into_response(),
    }
}

/// The overview's card.
pub(super) fn card(request: &RequestContext, deploys: &[Deploy]) -> Markup {
    if deploys.is_empty() {
        let advice = "A deploy is a change of the service.version of spans or messages.";
        return html! { (marks(deploys)) (block::empty("No deploys in this time range.", advice)) };
    }
    html! {
        (marks(deploys))
        div.scroll tabindex="0" role="region" aria-label="Recent deploys" { table.data {
            thead { tr { @for head in ["service", "version", "time"] { th scope="col" { (head) } } } }
            tbody { @for deploy in deploys.iter().take(LISTED_MAX) { tr {
                td.t {
                    (Service::new(request, &deploy.service).link())
                    @if !deploy.environment.is_empty() { " " span.note { (visible(&deploy.environment)) } }
                }
                td {
                    span.note { (visible(&deploy.from)) " → " } strong { (visible(&deploy.to)) }
                    @if deploy.is_rollback { " " span.badge { "rollback" } }
                }
                td.t { (time(deploy.at - deploy.at.rem_euclid(1_000_000))) }
            } } }
        } }
        @if deploys.len() > LISTED_MAX { p.note { "The latest " (LISTED_MAX) " of " (deploys.len()) "." } }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Micros = 60_000_000;

    /// A version that sends so many rows at once, every so many minutes.
    fn sending(first: i64, last: i64, rows: i64, every: i64) -> Seen {
        let buckets = (last - first) / every + 1;
        let count = (rows * buckets) as f64;
        Seen { count, errors: 0.0, buckets, busy: buckets * MINUTE, first: first * MINUTE, last: last * MINUTE }
    }

    fn found(versions: &[(&str, Seen)]) -> String {
        let words = |(at, from, to, is_rollback): (Micros, &str, &str, bool)| {
            format!("{}:{from}>{to}{}", at / MINUTE, if is_rollback { "!" } else { "" })
        };
        changes(versions.to_vec(), 0).into_iter().map(words).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn a_rollback_differs_from_a_rolling_update() {
        let busy = |first, last| sending(first, last, 100, 1);
        assert_eq!(found(&[("a", busy(0, 60))]), "");
        assert_eq!(found(&[("a", busy(0, 25)), ("b", busy(20, 60))]), "20:a>b");
        assert_eq!(found(&[("a", busy(0, 60)), ("b", busy(20, 59))]), "20:a>b");
        assert_eq!(found(&[("a", busy(0, 40)), ("b", busy(20, 30)), ("c", busy(40, 60))]), "20:a>b 30:b>a! 40:a>c");
        assert_eq!(found(&[("a", busy(0, 60)), ("b", busy(20, 30)), ("c", busy(30, 60))]), "20:a>b 30:b>c");
        assert_eq!(found(&[("a", busy(0, 60)), ("b", busy(1, 40))]), "1:a>b", "b may be the old one");
    }

    #[test]
    fn a_quiet_version_is_not_rolled_back() {
        let beside = |quiet, end| found(&[("a", sending(0, end, 100, 1)), ("b", quiet)]);
        assert_eq!(beside(sending(60, 90, 1, 5), 110), "60:a>b");
        assert_eq!(beside(sending(60, 90, 500, 5), 110), "60:a>b", "it sends in bursts");
        assert_eq!(beside(sending(60, 60, 1, 1), 110), "60:a>b");
        assert_eq!(beside(sending(60, 90, 1, 5), 140), "60:a>b 90:b>a!");
    }
}
