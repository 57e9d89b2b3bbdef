//! An incident in words, in which each claim links to the rows that show it.
use super::super::deploys::Deploy;
use super::super::service::{ERRORS, Service, Source};
use super::Report;
use super::evidence::{self, Evidence, HOST_KEYS};
use super::incidents::{Incident, Trouble};
use super::rules::{self, Symptom};
use super::system::{Node, calls_to};
use crate::part::measure::{self, pinned};
use crate::request::RequestContext;
use crate::text::visible;
use crate::view::traces::figures::{MINUTE, minute_of};
use maud::{Markup, html};
use metlog_read::filter::term;
use metlog_reports::exceptions::Exception;
use metlog_reports::number::{counted, iso, readable};
use metlog_reports::range::{Micros, Range};
use std::collections::{BTreeMap, BTreeSet};

/// More services are only counted.
const NAMES_MAX: usize = 6;
/// A link to what fell silent shows this much before it.
const BEFORE_SILENCE: Micros = 10 * MINUTE;

/// A time of day, without its seconds.
pub(super) fn clock(at: Micros) -> Markup {
    let at = minute_of(at);
    let whole = readable(at);
    let of_day = whole.split_once(' ').and_then(|(_, time)| time.get(..5)).unwrap_or(&whole);
    html! { time datetime=(iso(at)) { (of_day) } }
}

/// The badge of a symptom, or of recovery.
pub(super) fn badge(symptom: Option<Symptom>) -> Markup {
    match symptom {
        Some(Symptom::Failing) => html! { span.badge.bad { "failing" } },
        Some(Symptom::Silent) => html! { span.badge.bad { "silent" } },
        Some(Symptom::Slow) => html! { span.badge.warn { "slow" } },
        Some(Symptom::MoreErrors) => html! { span.badge.warn { "more errors" } },
        None => html! { span.badge.good { "recovered" } },
    }
}

fn verb(symptom: Symptom, is_plural: bool, is_over: bool) -> &'static str {
    let [one, several, one_was, several_were] = match symptom {
        Symptom::Failing => ["fails", "fail", "failed", "failed"],
        Symptom::Silent => ["is silent", "are silent", "was silent", "were silent"],
        Symptom::Slow => ["is slow", "are slow", "was slow", "were slow"],
        Symptom::MoreErrors => ["logs more errors", "log more errors", "logged more errors", "logged more errors"],
    };
    match (is_plural, is_over) {
        (false, false) => one,
        (true, false) => several,
        (false, true) => one_was,
        (true, true) => several_were,
    }
}

/// `a, b and c`.
fn listed(parts: impl IntoIterator<Item = Markup>) -> Markup {
    let mut parts = Vec::from_iter(parts);
    if parts.len() > NAMES_MAX {
        let more = parts.split_off(NAMES_MAX - 1).len();
        parts.push(html! { (counted(more as u64, "other")) });
    }
    html! { @for (at, part) in parts.iter().enumerate() {
        @if at > 0 { @if at + 1 == parts.len() { " and " } @else { ", " } }
        (part)
    } }
}

struct Writer<'w> {
    request: &'w RequestContext,
    report: &'w Report,
}

pub(super) async fn item(request: &RequestContext, report: &Report, incident: &Incident) -> Markup {
    let evidence = match incident.origins.as_slice() {
        [origin] => evidence::of(request, report, origin).await,
        _ => Ok(Evidence::default()),
    };
    let class = match (incident.until(), incident.worst()) {
        (Some(_), _) => "over",
        (None, Some(Symptom::Failing | Symptom::Silent)) => "bad",
        (None, _) => "warn",
    };
    let writer = Writer { request, report };
    html! { li class=(class) {
        (badge(incident.worst().filter(|_| incident.until().is_none()))) " "
        p { @match evidence {
            Ok(evidence) => (writer.incident(incident, &evidence)),
            Err(error) => {
                (writer.incident(incident, &Evidence::default()))
                " " span.note { "Its details could not be read: " (visible(&error.message)) }
            }
        } }
    } }
}

impl Writer<'_> {
    fn incident(&self, incident: &Incident, evidence: &Evidence) -> Markup {
        let system = &self.report.system;
        let origin = &incident.origins[0];
        let since = incident.since();
        let deploy = incident.deploy(system);
        let rollback = incident.rollback(system);
        html! {
            @match incident.origins.iter().map(|origin| origin.until).collect::<Option<BTreeSet<_>>>() {
                Some(ends) => { "From " (clock(since)) " to " (clock(ends.last().copied().unwrap_or(since))) }
                None if since < self.report.start + MINUTE => { "Since at least " (clock(since)) }
                None => { "Since " (clock(since)) }
            }
            ", " strong { (self.clauses(&incident.origins)) }
            @if let Some(error) = &evidence.error { " (" (visible(error)) ")" }
            @if let Some(host) = &evidence.host { " on the host " (self.host(origin, host)) }
            @if let Some(deploy) = deploy { ", after the deploy of " (self.deploy(deploy)) }
            @if let Some(exception) = &evidence.exception {
                ", with the new exception " (self.exception(origin, exception))
            }
            "."
            @if !incident.effects.is_empty() {
                " " (self.clauses(&incident.effects)) " because of "
                (if incident.origins.len() > 1 { "them." } else { "it." })
            }
            @if !incident.companions.is_empty() { " At the same time, " (self.clauses(&incident.companions)) "." }
            @if let Some(rollback) = rollback.filter(|_| origin.until.is_some()) {
                " It ended with the rollback to " (self.deploy(rollback)) "."
            }
        }
    }

    /// `a and b fail, and c is slow`.
    fn clauses(&self, troubles: &[Trouble]) -> Markup {
        let mut alike: BTreeMap<_, Vec<&Trouble>> = BTreeMap::new();
        for trouble in troubles {
            alike.entry((trouble.until.is_some(), &trouble.symptoms)).or_default().push(trouble);
        }
        html! { @for (at, ((is_over, symptoms), troubles)) in alike.into_iter().enumerate() {
            @let is_plural = troubles.len() > 1 || matches!(troubles[0].node, Node::Peer(_));
            @if at > 0 { ", and " }
            (listed(troubles.iter().map(|trouble| self.subject(trouble)))) " "
            (listed(symptoms.iter().map(|symptom| html! {
                a href=(self.rows(troubles[0], *symptom)) { (verb(*symptom, is_plural, is_over)) }
            })))
        } }
    }

    /// The time of a trouble. Its first bad requests may be too few to begin it, and lie in the minute before.
    fn during(&self, trouble: &Trouble) -> Range {
        let lead = if trouble.has(Symptom::Silent) { BEFORE_SILENCE } else { MINUTE };
        pinned(minute_of(trouble.since) - lead, trouble.until.unwrap_or(self.report.system.observed.end))
    }

    fn subject(&self, trouble: &Trouble) -> Markup {
        match &trouble.node {
            Node::Service(name) => Service::new(self.request, name).link(),
            Node::Peer(at) => {
                let peer = &self.report.system.peers[*at];
                let name = peer.services.first().filter(|_| peer.services.len() == 1).unwrap_or(&peer.name);
                html! { "calls to " a href=(peer.link(self.request, &self.during(trouble), "")) { (visible(name)) } }
            }
        }
    }

    /// A service whose links lead to the time of a trouble, and where its requests come from.
    fn service(&self, name: &str, trouble: &Trouble) -> (Service, Source) {
        let during = self.during(trouble);
        let source = self.report.system.services.get(name).map(|sent| sent.source.clone()).unwrap_or_default();
        (Service { periods: [during.clone(), during], ..Service::new(self.request, name) }, source)
    }

    /// The URL of the rows that show a symptom.
    fn rows(&self, trouble: &Trouble, symptom: Symptom) -> String {
        let system = &self.report.system;
        let name = match &trouble.node {
            Node::Service(name) => name,
            Node::Peer(at) => {
                let peer = &system.peers[*at];
                let more = match rules::slow_ms(&calls_to(peer)) {
                    Some(ms) if symptom == Symptom::Slow => format!("and duration_nanos > {:.0}", ms * 1e6),
                    _ => "and status = 'error'".to_owned(),
                };
                return peer.link(self.request, &self.during(trouble), &more);
            }
        };
        let (service, source) = self.service(name, trouble);
        let has_requests = system.services.get(name).is_some_and(|sent| !sent.requests.is_empty());
        let [link, _] = match symptom {
            Symptom::MoreErrors => service.message_links(ERRORS),
            _ if !has_requests => service.message_links(""),
            _ => service.request_links(&source, "", symptom == Symptom::Failing, sort(symptom)),
        };
        link
    }

    fn host(&self, trouble: &Trouble, host: &str) -> Markup {
        let (service, source) = self.service(self.report.system.name(&trouble.node), trouble);
        let on_host = match source {
            Source::Spans => HOST_KEYS.map(|key| term(&format!("resource_attributes.{key}"), "=", host)).join(" or "),
            _ => term("hostname", "=", host),
        };
        let is_failing = trouble.has(Symptom::Failing);
        let sort = sort(if is_failing { Symptom::Failing } else { Symptom::Slow });
        let [link, _] = service.request_links(&source, &format!("({on_host})"), is_failing, sort);
        html! { a href=(link) { (visible(host)) } }
    }

    /// It leads to the comparison of the service's versions.
    fn deploy(&self, deploy: &Deploy) -> Markup {
        let link = self.request.link(super::super::PATH, &[("service", &deploy.service)]) + "#versions";
        html! { a href=(link) { (visible(&deploy.service)) " " (visible(&deploy.to)) } }
    }

    fn exception(&self, trouble: &Trouble, exception: &Exception) -> Markup {
        let named = [("service", &*exception.service), ("id", &exception.id)];
        let link = measure::link(self.request, &self.during(trouble), "/exceptions/one", &named);
        html! { a href=(link) { (visible(&exception.name)) } }
    }
}

/// The order in which spans show a symptom best.
fn sort(symptom: Symptom) -> &'static str {
    if symptom == Symptom::Slow { "longest" } else { "" }
}
