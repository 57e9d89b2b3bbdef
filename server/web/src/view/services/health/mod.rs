//! Shows the health of services. [`metlog_incidents`] finds the services and *dependencies* (what they call, such as a
//! database) that have a symptom, such as failing or being silent. Those with the same likely cause form an *incident*.
//!
//! `sentence` describes each incident, `page` is the Incidents page, and `table` has a row for each service and
//! dependency.
pub(super) mod page;
mod sentence;
mod table;

use super::activity::Activity;
use super::deploys;
use super::service::Service;
use crate::part::block;
use crate::partial::SharedQuery;
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::text::{is_blank, visible};
use maud::{Html, html};
use metlog_incidents::{Incident, PAGE, Report};
use metlog_reports::number::counted;
use std::sync::Arc;

/// The most incidents that the overview or a service's page describes.
const INCIDENTS_MAX: usize = 8;
/// At most this many of the described incidents are ones that have already ended.
const RECOVERED_MAX: usize = 3;

async fn report(request: RequestContext) -> Result<Arc<Report>, ViewError> {
    let reader = request.incident_reader();
    Ok(Arc::new(reader.report(&request.range, request.now).await?))
}

/// Returns true if an incident affects this service and this environment, where they are given. Rows that name no
/// environment may be in any.
fn involves(incident: &Incident, service: Option<&str>, environment: Option<&str>) -> bool {
    let is_there = |name: &String| name.is_empty() || environment.is_none_or(|wanted| wanted == name);

    (incident.environments.is_empty() || incident.environments.keys().any(is_there))
        && service.is_none_or(|name| incident.members.iter().any(|member| member.name == name))
}

/// Renders the section of incidents around `items`, and says what it lacks. `more` is the number of further incidents.
fn section(request: &RequestContext, report: &Report, items: Html, more: usize) -> Html {
    html! {
        @if !is_blank(&items) { section #incidents aria-label="Incidents" {
            (items)
            @if more > 0 { p.note { a href=(request.link(PAGE, &[])) { (counted(more as u64, "more incident")) } } }
            @if let Some(error) = &report.trace_error {
                p.note { "Causes may be missing, since traces could not be read: " (visible(&error.message)) }
            }
        } }
    }
}

/// The health report, which several cards of a page share. The queries run once, when a card first needs the report.
#[derive(Clone)]
pub(in crate::view) struct Health {
    request: RequestContext,
    report: SharedQuery<Arc<Report>>,
}

impl Health {
    pub(in crate::view) fn new(request: &RequestContext) -> Health {
        Health { request: request.clone(), report: SharedQuery::new(report(request.clone())) }
    }

    /// Returns true if the data of all services could be read, and no incident is ongoing.
    pub(in crate::view) async fn is_well(&self) -> bool {
        let is_over = |report: Arc<Report>| report.incidents.iter().all(|incident| incident.until.is_some());
        let report = self.report.get().await;
        report.is_ok_and(|report| !report.system.is_partial && report.histogram_error.is_none() && is_over(report))
    }

    /// Renders a sentence for each incident, or for those that involve `service`. Renders nothing if the report has
    /// failed, because the card of services shows that error.
    pub(in crate::view) async fn incidents(self, service: Option<Service>) -> Html {
        let Ok(report) = self.report.get().await else { return html! {} };
        let name = service.as_ref().map(|service| service.name.as_str());
        let environment = service.as_ref().and_then(|service| service.environment.as_deref());
        let all = Vec::from_iter(report.incidents.iter().filter(|it| involves(it, name, environment)));
        let lasting = all.iter().filter(|incident| incident.until.is_none()).count();
        let (shown, more) = all.split_at(all.len().min(INCIDENTS_MAX).min(lasting + RECOVERED_MAX));
        let items = html! { @if !shown.is_empty() { ul { @for it in shown { (sentence::item(&self.request, it)) } } } };
        section(&self.request, &report, items, more.len())
    }

    pub(in crate::view) async fn services(self) -> Result<Html, ViewError> {
        let report = self.report.get().await?;
        if report.system.services.is_empty() && report.histogram_error.is_none() {
            let advice = "A service appears when it sends a message or a span.";
            return Ok(block::empty("No services in the last hours of this time range.", advice));
        }
        Ok(html! {
            (table::services(&self.request, &report))
            @if let Some(error) = &report.histogram_error {
                p.note { "Services may be missing, since histograms could not be read: " (visible(&error.message)) }
            }
        })
    }

    /// Renders the card of dependencies, or nothing if there are none.
    pub(in crate::view) async fn dependencies(self) -> Html {
        let Ok(report) = self.report.get().await else { return html! {} };
        if !report.system.peers.iter().any(|peer| peer.is_dependency()) {
            return html! {};
        }
        let table = table::dependencies(&self.request, &report);
        block::card("dependencies", "Dependencies", "As their callers see them.", table)
    }

    pub(in crate::view) async fn deploys(self) -> Result<Html, ViewError> {
        let request = &self.request;
        Ok(match &self.report.get().await?.deploys {
            Some(deploys) => deploys::card(request, deploys),
            None => deploys::card(request, &deploys::find(request, &Activity::read(request, None).await?)),
        })
    }
}
