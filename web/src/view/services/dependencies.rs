//! The services that a service calls, and those that call it.
use super::one::Data;
use super::service::Service;
use super::totals::Totals;
use crate::part::block;
use crate::part::measure::{Measure, Periods, Unit};
use crate::query::ViewError;
use crate::view::traces::traces;
use futures::future::try_join_all;
use maud::{Markup, html};
use std::collections::BTreeMap;

pub(super) async fn card(data: Data) -> Result<Markup, ViewError> {
    let (service, request) = (&data.service, &data.service.request);
    if !data.has_spans().await? {
        return Ok(block::empty("No spans in this time range.", "Dependencies are found in traces."));
    }
    let (traces, nanos) = (traces(request)?, |micros: i64| u64::try_from(micros).unwrap_or_default().saturating_mul(1_000));
    let each = service.periods.iter().map(|range| traces.dependencies(nanos(range.start), nanos(range.end).saturating_sub(1)));
    let mut peers: BTreeMap<(&str, String), Periods<Totals>> = BTreeMap::new();
    for (period, (calls, _)) in try_join_all(each).await?.into_iter().enumerate() {
        for call in calls {
            let peer = match (call.parent == service.name, call.child == service.name) {
                (true, false) => ("calls", call.child),
                (false, true) => ("called by", call.parent),
                _ => continue,
            };
            peers.entry(peer).or_default()[period] = Totals { count: call.calls as f64, errors: call.errors as f64, ..Totals::default() };
        }
    }
    let links = service.links("/traces/map", &[]);
    let rows = html! { @for ((direction, peer), totals) in &peers { tr {
        td.t { (direction) }
        th scope="row" { (Service::new(request, peer).link()) }
        (Measure { unit: Unit::Count, values: totals.map(|totals| Some(totals.count)), links: links.clone() }.cell())
        (Measure { unit: Unit::Percent, values: totals.map(Totals::error_percent), links: links.clone() }.cell())
    } } };
    Ok(html! {
        @if peers.is_empty() { (block::empty("No calls to or from other services.", "")) }
        @else { (super::table("Dependencies", &["direction", "service"], &["stored calls", "failed"], &[], rows)) }
        @if request.rights.is_restricted() { p.note { "Only services that you may read are shown." } }
    })
}
