//! The overview's judgement of the services: what is wrong now, since when, and why.
//!
//! `read` fills a `system` with figures by minute. `rules` finds episodes in them and `incidents` joins those, both
//! without SQL or HTML. `evidence` looks up what an incident's `sentence` needs, and `table` has a row for each service
//! and dependency.
mod evidence;
mod incidents;
mod read;
mod rules;
#[cfg(test)]
mod scenarios;
mod sentence;
mod system;
mod table;

use super::activity::Activity;
use super::deploys::{self, Deploy};
use crate::part::block;
use crate::partial;
use crate::query::ViewError;
use crate::request::RequestContext;
use futures::future::{BoxFuture, FutureExt, Shared, join_all};
use incidents::Incident;
use maud::{Markup, html};
use metlog_reports::number::counted;
use metlog_reports::range::Micros;
use std::sync::Arc;
use system::{Episodes, System};

/// Maximum incidents described: in all, and of those that are over.
const INCIDENTS_MAX: usize = 8;
const RECOVERED_MAX: usize = 3;

struct Report {
    system: System,
    episodes: Episodes,
    /// Those that last, or ended in the time range.
    incidents: Vec<Incident>,
    /// From when rows were read.
    start: Micros,
    /// Those of the time range; `None` if it reaches back further than what was read.
    deploys: Option<Vec<Deploy>>,
}

async fn report(request: RequestContext) -> Result<Arc<Report>, ViewError> {
    let (read, reason) = partial::collect(read::system(&request)).await;
    partial::note(reason.as_deref());
    let read::ObservedSystem { mut system, start, deploys } = read?;
    system.is_partial = reason.is_some();
    let episodes = system.episodes();
    let is_shown = |until: Option<Micros>| until.is_none_or(|until| until >= request.range.start);
    system.edges = read::edges(&request, &system, &episodes, is_shown).await?;
    let mut incidents = incidents::find(&system, &episodes);
    incidents.retain(|incident| is_shown(incident.until()));
    Ok(Arc::new(Report { system, episodes, incidents, start, deploys }))
}

/// A report, and why it is partial.
type ReportOutcome = (Result<Arc<Report>, ViewError>, Option<String>);

/// The queries that the overview's parts share. They run once, when a part first needs them.
#[derive(Clone)]
pub(in crate::view) struct Health {
    request: RequestContext,
    report: Shared<BoxFuture<'static, ReportOutcome>>,
}

impl Health {
    pub(in crate::view) fn new(request: &RequestContext) -> Health {
        Health { request: request.clone(), report: partial::collect(report(request.clone())).boxed().shared() }
    }

    async fn report(&self) -> Result<Arc<Report>, ViewError> {
        let (report, reason) = self.report.clone().await;
        partial::note(reason.as_deref());
        report
    }

    /// True if all services could be judged, and none has an incident now.
    pub(in crate::view) async fn is_well(&self) -> bool {
        let is_over = |report: Arc<Report>| report.incidents.iter().all(|incident| incident.until().is_some());
        self.report().await.is_ok_and(|report| !report.system.is_partial && is_over(report))
    }

    /// A sentence for each incident. If the services cannot be judged, their card says why.
    pub(in crate::view) async fn incidents(self) -> Markup {
        let Ok(report) = self.report().await else { return html! {} };
        let lasting = report.incidents.iter().filter(|incident| incident.until().is_none()).count();
        let shown = report.incidents.iter().take(INCIDENTS_MAX.min(lasting + RECOVERED_MAX));
        let sentences = join_all(shown.map(|incident| sentence::item(&self.request, &report, incident))).await;
        let more = report.incidents.len() - sentences.len();
        html! { @if !sentences.is_empty() {
            section #incidents aria-label="Incidents" {
                ul { @for sentence in sentences { (sentence) } }
                @if more > 0 { p.note { (counted(more as u64, "more incident")) "." } }
            }
        } }
    }

    pub(in crate::view) async fn services(self) -> Result<Markup, ViewError> {
        let report = self.report().await?;
        if report.system.services.is_empty() {
            let advice = "A service appears when it sends a message or a span.";
            return Ok(block::empty("No services in the last hours of this time range.", advice));
        }
        Ok(table::services(&self.request, &report))
    }

    /// The card, which is left out if there are none.
    pub(in crate::view) async fn dependencies(self) -> Markup {
        let Ok(report) = self.report().await else { return html! {} };
        html! { @if report.system.peers.iter().any(|peer| peer.is_dependency()) {
            section.card #dependencies {
                div.card-head { h2 { "Dependencies" } span.note { "As their callers see them." } }
                (table::dependencies(&self.request, &report))
            }
        } }
    }

    pub(in crate::view) async fn deploys(self) -> Result<Markup, ViewError> {
        let request = &self.request;
        Ok(match &self.report().await?.deploys {
            Some(deploys) => deploys::card(request, deploys),
            None => deploys::card(request, &deploys::find(request, &Activity::new(request, None)).await?),
        })
    }
}
