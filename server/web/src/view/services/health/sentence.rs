//! Renders an incident as a sentence, in which each claim links to the rows that support the claim.
use crate::request::RequestContext;
use crate::text::visible;
use maud::{Html, html};
use metlog_incidents::{Incident, Link, PAGE, Phrase, Symptom};
use metlog_model::time::minute_of;
use metlog_reports::number::{iso, readable};
use metlog_reports::range::Micros;

/// Renders a time of day as hours and minutes.
pub(super) fn clock(at: Micros) -> Html {
    let at = minute_of(at);
    let whole = readable(at);
    let of_day = whole.split_once(' ').and_then(|(_, time)| time.get(..5)).unwrap_or(&whole);
    html! { time datetime=(iso(at)) { (of_day) } }
}

/// Returns the CSS class for a symptom's colour.
pub(super) fn class(symptom: Symptom) -> &'static str {
    if symptom.is_outage() { "bad" } else { "warn" }
}

/// Renders the badge of a symptom, or "recovered" for `None`.
pub(super) fn badge(symptom: Option<Symptom>) -> Html {
    html! { span class={ "badge " (symptom.map_or("good", class)) } { (symptom.map_or("recovered", Symptom::name)) } }
}

fn url(request: &RequestContext, incident: &Incident, link: &Link) -> String {
    let mut parameters = link.parameters.clone();
    if incident.environments.len() > 1 {
        request.scope.narrow(link.path, &mut parameters);
    }

    let parameters = Vec::from_iter(parameters.iter().map(|(name, value)| (*name, value.as_str())));
    request.link(link.path, &parameters) + link.fragment
}

fn details(request: &RequestContext, incident: &Incident) -> String {
    let environment = incident.members.first().and_then(|cause| cause.environment.as_deref());
    let named = [("cause", incident.cause.as_str())].into_iter().chain(environment.map(|name| ("environment", name)));
    request.link(PAGE, &Vec::from_iter(named))
}

fn phrases(request: &RequestContext, incident: &Incident, phrases: &[Phrase]) -> Html {
    html! { @for phrase in phrases { @match (&phrase.link, phrase.time) {
        (Some(link), _) => a href=(url(request, incident, link)) { (visible(&phrase.text)) },
        (None, Some(at)) => (clock(at)),
        (None, None) => (visible(&phrase.text)),
    } } }
}

pub(super) fn item(request: &RequestContext, incident: &Incident) -> Html {
    let symptom = incident.until.is_none().then_some(incident.symptom);
    html! { li class=(symptom.map_or("over", class)) {
        (badge(symptom)) " "
        p { @for some in incident.sentence.chunk_by(|one, next| one.is_headline == next.is_headline) {
            @if some[0].is_headline { strong { (phrases(request, incident, some)) } } @else { (phrases(request, incident, some)) }
        } }
        " "
        span.further {
            @if request.path != PAGE { a href=(details(request, incident)) { "Details" } " " }
            @if let Some(link) = &incident.comparison { a href=(url(request, incident, link)) { "Compare" } }
        }
    } }
}
