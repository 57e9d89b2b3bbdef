//! The deploys in the time range: where a service's spans or messages began to name another version.
use crate::cell::time;
use crate::part::block;
use crate::part::measure::{over, periods};
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::text::visible;
use maud::{Markup, html};
use metlog_read::service::OF_MESSAGE;
use metlog_reports::range::Micros;
use std::collections::BTreeMap;

/// Maximum deploys listed.
const LISTED_MAX: usize = 8;
/// Maximum versions read, of all services.
const VERSIONS_MAX: usize = 5_000;
/// A version has ended once an older one is still seen this much later.
const ENDED_AFTER: Micros = 120_000_000;
/// The version of a span, and that of a message: from a client, from OpenTelemetry, or from a pod's label.
const OF_SPAN: &str = "coalesce(resource_attributes['service.version'], attributes['service.version'])";
const OF_FIELDS: &str = "coalesce(fields['service.version'], fields['resource.service.version'], fields['label.app.kubernetes.io/version'])";

/// A version of a service, and when it was first and last seen.
struct Version {
    name: String,
    first: Micros,
    last: Micros,
}

#[derive(Debug, PartialEq)]
struct Deploy<'v> {
    at: Micros,
    from: &'v str,
    to: &'v str,
    is_rollback: bool,
}

/// The changes between a service's versions, which are in the order of their first rows.
fn changes(versions: &[Version]) -> Vec<Deploy<'_>> {
    let mut deploys = Vec::new();
    for (at, version) in versions.iter().enumerate() {
        let (older, newer) = versions.split_at(at);
        let Some(previous) = older.iter().max_by_key(|it| it.last.min(version.first)) else { continue };
        deploys.push(Deploy { at: version.first, from: &previous.name, to: &version.name, is_rollback: false });
        let is_replaced = newer[1..].iter().any(|next| next.first <= version.last + ENDED_AFTER);
        if let Some(back) = older.iter().rfind(|it| it.last > version.last + ENDED_AFTER).filter(|_| !is_replaced) {
            deploys.push(Deploy { at: version.last, from: &version.name, to: &back.name, is_rollback: true });
        }
    }
    deploys
}

pub(super) async fn card(request: RequestContext) -> Result<Markup, ViewError> {
    let seen = [("spans", "service", OF_SPAN), ("messages", OF_MESSAGE, OF_FIELDS)].map(|(table, service, version)| {
        over(&periods(&request.range), |time| {
            format!(
                "select {service} as what, {version} as named, min(timestamp) as earliest, max(timestamp) as latest \
                 from {table} where {time} and {version} != '' group by 1, 2"
            )
        })
    });
    let sql = format!(
        "select what, named, min(earliest) as earliest, max(latest) as latest from ({}) \
         group by 1, 2 order by 3 desc limit {VERSIONS_MAX}",
        seen.join(" union all ")
    );
    let mut services: BTreeMap<String, Vec<Version>> = BTreeMap::new();
    for row in request.query(&sql).await?.rows() {
        let (Some(first), Some(last)) = (row["earliest"].time(), row["latest"].time()) else { continue };
        services.entry(row["what"].text()).or_default().push(Version { name: row["named"].text(), first, last });
    }
    services.values_mut().for_each(|versions| versions.reverse());
    let all =
        services.iter().flat_map(|(service, versions)| changes(versions).into_iter().map(move |it| (service, it)));
    let mut deploys: Vec<_> = all.filter(|(_, deploy)| deploy.at >= request.range.start).collect();
    if deploys.is_empty() {
        let advice = if services.is_empty() { "They show once spans or messages have a service.version." } else { "" };
        return Ok(block::empty("No deploys in this time range.", advice));
    }
    deploys.sort_by_key(|(_, deploy)| std::cmp::Reverse(deploy.at));
    Ok(html! {
        div.scroll tabindex="0" role="region" aria-label="Recent deploys" { table.data {
            thead { tr { @for head in ["service", "version", "time"] { th scope="col" { (head) } } } }
            tbody { @for (service, deploy) in deploys.iter().take(LISTED_MAX) { tr {
                td.t { (super::service_link(&request, service)) }
                td {
                    span.note { (visible(deploy.from)) " → " } strong { (visible(deploy.to)) }
                    @if deploy.is_rollback { " " span.badge { "rollback" } }
                }
                td.t { (time(deploy.at - deploy.at.rem_euclid(1_000_000))) }
            } } }
        } }
        @if deploys.len() > LISTED_MAX { p.note { "The latest " (LISTED_MAX) " of " (deploys.len()) "." } }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rollback_differs_from_a_rolling_update() {
        let found = |minutes: &[(&str, i64, i64)]| {
            let version = |&(name, first, last): &(&str, i64, i64)| Version {
                name: name.to_owned(),
                first: first * 60_000_000,
                last: last * 60_000_000,
            };
            let versions: Vec<Version> = minutes.iter().map(version).collect();
            let words = |it: Deploy<'_>| {
                format!("{}:{}>{}{}", it.at / 60_000_000, it.from, it.to, if it.is_rollback { "!" } else { "" })
            };
            changes(&versions).into_iter().map(words).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(found(&[("a", 0, 60)]), "");
        assert_eq!(found(&[("a", 0, 25), ("b", 20, 60)]), "20:a>b");
        assert_eq!(found(&[("a", 0, 60), ("b", 20, 59)]), "20:a>b");
        assert_eq!(found(&[("a", 0, 40), ("b", 20, 30), ("c", 40, 60)]), "20:a>b 30:b>a! 40:a>c");
        assert_eq!(found(&[("a", 0, 60), ("b", 20, 30), ("c", 30, 60)]), "20:a>b 30:b>c");
    }
}
