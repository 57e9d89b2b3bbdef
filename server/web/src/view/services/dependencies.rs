//! The card of a service's dependencies: the services, databases, queues and hosts that the service calls, and the
//! service's callers.
use super::one::Data;
use super::service::Service;
use super::totals::Totals;
use crate::part::measure::{Measure, Periods, Unit};
use crate::query::ViewError;
use crate::text::{is_blank, visible};
use crate::view::traces::edges;
use crate::view::traces::peers::{self, Calls};
use futures::future::try_join_all;
use futures::try_join;
use maud::{Html, html};
use metlog_incidents::Peer;
use metlog_incidents::figures::Figures;
use std::collections::BTreeMap;

const CALLS: &str = "calls";

pub(super) async fn card(data: Data) -> Result<Html, ViewError> {
    let service = &data.service;
    if !data.has_spans().await? {
        return Ok(html! {});
    }
    let each = service.periods.iter().map(|range| edges::counts(&service.request, range));
    let mut peers: BTreeMap<(&str, String), Periods<Totals>> = BTreeMap::new();
    for (period, (calls, _)) in try_join_all(each).await?.into_iter().enumerate() {
        for call in calls {
            let peer = match (call.parent == service.name, call.child == service.name) {
                (true, false) => (CALLS, call.child),
                (false, true) => ("called by", call.parent),
                _ => continue,
            };
            peers.entry(peer).or_default()[period] =
                Totals { count: call.calls as f64, errors: call.errors as f64, ..Totals::default() };
        }
    }
    let outside = outside(service).await?;
    let rows = html! { @for ((direction, peer), totals) in &peers { tr {
        @let (caller, callee) = if *direction == CALLS { (&service.name, peer) } else { (peer, &service.name) };
        @let links = |are_failed| service.links("/explore", &[("sql", &edges::calls(&service.request, caller, callee, are_failed))]);
        td.t { (direction) }
        th scope="row" { (Service { name: peer.clone(), ..service.clone() }.link()) }
        (Measure { unit: Unit::Count, values: totals.map(|totals| Some(totals.count)), links: links(false) }.cell())
        (Measure { unit: Unit::Percent, values: totals.map(Totals::error_percent), links: links(true) }.cell())
    } } (outside) };
    Ok(html! { @if !is_blank(&rows) {
        (super::table("Dependencies", &["direction", "service"], &["stored calls", "error rate"], &[], rows))
        @if service.request.rights.is_restricted() { p.note { "Only services that you may read are shown." } }
    } })
}

/// Renders a row for each database, cache, queue and outside host that the service calls.
async fn outside(service: &Service) -> Result<Html, ViewError> {
    let request = &service.request;
    let [now, before] =
        service.periods.each_ref().map(|range| peers::dependencies(request, range, Some(&service.name)));
    let (now, before) = try_join!(now, before)?;
    let totals = |peer: &Peer| {
        let Figures { stored, stored_errors, .. } = peer.calls_in(&service.name, service.environment.as_deref())?;
        Some(Totals { count: stored, errors: stored_errors, ..Totals::default() })
    };
    Ok(html! { @for peer in &now { @if let Some(own) = totals(peer) { tr {
        @let earlier = before.iter().find(|other| other.name == peer.name).and_then(totals);
        @let totals = [own, earlier.unwrap_or_default()];
        @let calls = Calls { peer, caller: Some(&service.name), environment: service.environment.as_deref() };
        @let links = |more| service.periods.each_ref().map(|range| calls.link(request, range, more, ""));
        td.t { (CALLS) }
        th scope="row" { (visible(&peer.name)) " " span.note { (peer.kind) } }
        (Measure { unit: Unit::Count, values: totals.map(|of| Some(of.count)), links: links("") }.cell())
        (Measure { unit: Unit::Percent, values: totals.map(Totals::error_percent), links: links("status=error") }.cell())
    } } } })
}
