//! The Incidents page, which describes each incident in a sentence and a timeline, and shows where slow requests lost
//! time.
use super::sentence::{badge, class, clock, item};
use super::{Health, involves, section};
use crate::part::bars::{Bar, bars};
use crate::part::block;
use crate::part::save::NEW_ALERT;
use crate::part::scope;
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::text::visible;
use crate::view::page::Page;
use maud::{Html, html};
use metlog_incidents::deploys::Deploy;
use metlog_incidents::{Incident, Loss};
use metlog_reports::number::with_unit;
use metlog_reports::range::Micros;

/// The width of an instant's mark on a timeline, in per cent.
const MARK_WIDTH: f64 = 0.6;

pub(in crate::view) async fn show(request: RequestContext) -> Page {
    let mut page = request.page("Incidents");
    page.now(html! {
        p.actions {
            (scope::chips(&request))
            @if request.get("cause").is_some() {
                a.button href=(request.here_with(&[("cause", ""), ("service", ""), ("environment", "")])) { "All incidents" }
            }
            @if request.rights.can_edit() { a.button href=(alert_link(&request)) { "Alert on incidents" } }
        }
        (block::restricted(&request))
    });
    page.later("In this time range", content(request.clone()));
    page
}

/// Returns the URL of the alert form, filled in for incidents.
fn alert_link(request: &RequestContext) -> String {
    let report =
        [("title", "Incidents"), ("query.kind", "incidents"), ("from", "-5m"), ("to", ""), ("chart.type", "none")];
    request.link(NEW_ALERT, &[&report[..], &[("alert.threshold", "0"), ("alert.window", "5m")]].concat())
}

async fn content(request: RequestContext) -> Result<Html, ViewError> {
    let report = Health::new(&request).report.get().await?;
    let cause = request.get("cause");
    let [service, environment] = [&request.scope.service, &request.scope.environment].map(Option::as_deref);
    let mut incidents = Vec::from_iter(report.incidents.iter().filter(|it| involves(it, service, environment)));
    incidents.retain(|it| cause.is_none_or(|cause| cause == it.cause));
    let items = html! { @for incident in &incidents { div.incident {
        ul { (item(&request, incident)) }
        (timeline(incident, request.range.start.min(incident.since)..report.system.observed.end))
        @if !incident.losses.is_empty() {
            (bars(["where a slow request lost time", "added"], &Vec::from_iter(incident.losses.iter().map(bar))))
        }
    } } };
    Ok(html! {
        @if incidents.is_empty() { (block::empty("No incidents in this time range.", "")) }
        (section(&request, &report, items, 0))
    })
}

/// Renders a bar over `time` for each affected service or dependency. The deploy comes first, and the rollback last.
fn timeline(incident: &Incident, time: std::ops::Range<Micros>) -> Html {
    let percent =
        |at: Micros| (100.0 * (at - time.start) as f64 / (time.end - time.start).max(1) as f64).clamp(0.0, 100.0);
    let track = |from: Micros, to: Micros, colour: &str| {
        let left = percent(from).min(100.0 - MARK_WIDTH);
        let width = (percent(to) - left).max(MARK_WIDTH);
        html! { td.track aria-hidden="true" { svg.track viewBox="0 0 100 8" preserveAspectRatio="none" {
            rect class={ "fill " (colour) } x=(format!("{left:.2}")) y="0" width=(format!("{width:.2}")) height="8" {}
        } } }
    };
    let release = |lead: &str, deploy: &Deploy| {
        html! { tr {
            th scope="row" { (lead) (visible(&deploy.service)) " " (visible(&deploy.to)) }
            td.n { (clock(deploy.at)) }
            (track(deploy.at, deploy.at, "moment"))
        } }
    };
    html! { div.scroll tabindex="0" { table.bars {
        thead { tr { th scope="col" { "timeline" } th.n scope="col" { "when" } th aria-hidden="true" {} } }
        tbody {
            @if let Some(deploy) = &incident.deploy { (release("deploy of ", deploy)) }
            @for member in &incident.members { tr {
                th scope="row" { (visible(&member.name)) " " (badge(Some(member.symptom))) }
                td.n { @match member.until {
                    Some(until) => { (clock(member.since)) " to " (clock(until)) }
                    None => { "since " (clock(member.since)) }
                } }
                (track(member.since, member.until.unwrap_or(time.end), class(member.symptom)))
            } }
            @if let Some(rollback) = &incident.rollback { (release("rollback to ", rollback)) }
        }
    } } }
}

fn bar(loss: &Loss) -> Bar {
    let label = html! { (visible(&loss.place)) " " span.note { (visible(&loss.operation)) } };
    Bar { label, value: loss.ms, shown: with_unit(loss.ms, "ms") }
}
