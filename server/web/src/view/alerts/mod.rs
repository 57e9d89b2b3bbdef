//! The Alerts page: every rule with state, value and last evaluation, followed by active alerts, silences, receivers
//! and recent history.
pub(super) mod active;
mod receivers;
mod silences;

use crate::cell::to_the_second;
use crate::part::alert::{self, Row, count, report_link, state_badge};
use crate::part::block;
use crate::part::scroll::ScrollTable;
use crate::request::RequestContext;
use crate::text::visible;
use crate::view::page::Page;
use crate::view::reports::{draft, edit, import};
use crate::view::route::Route;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use maud::{Html, html};
use metlog_alerts::{Alerts, DEFAULT_RECEIVER, Labels, OUTAGE, Phase, SavedSilence};
use metlog_reports::number::span;
use metlog_reports::saved::Kind;
use metlog_reports::unit;
use std::cmp::Reverse;

const REFRESH_SECONDS: u32 = 5;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/alerts", show),
        Route::get(edit::NEW_ALERT, edit::new_alert),
        Route::post(edit::NEW_ALERT, edit::submit),
        Route::get(import::IMPORT, import::show),
        Route::post(import::IMPORT, import::submit),
        Route::post(receivers::TEST, receivers::test),
        Route::get(alert::NEW_SILENCE, silences::new),
        Route::post(alert::NEW_SILENCE, silences::create),
        Route::post(alert::END_SILENCE, silences::end),
    ]
}

async fn show(request: RequestContext) -> Page {
    let mut page = request.page("Alerts");
    let Some(alerts) = &request.site.alerts else {
        let advice = "Rules need SQL, which `metlog listen` does not have.";
        page.now(block::empty("This server evaluates no alert rules.", advice));
        return page;
    };
    page.refresh(REFRESH_SECONDS);
    let (silenced, error) = alerts.silences_for(&request.rights, request.now).await;
    let mut rows = alerts.snapshot_for(&request.rights);
    if request.rights.can_edit() {
        page.now(html! { p.actions.top {
            a.button.primary href=(request.link(edit::NEW_ALERT, &[])) { "New alert" }
            a.button href=(request.link(import::IMPORT, &[])) { "Import rules" }
        } });
    }
    if request.rights.is_restricted() {
        page.now(html! { p.note { "Rules that may read other loggers than yours are not shown." } });
    }
    if rows.is_empty() {
        page.now(block::empty(
            "No alert rules.",
            "Editors can create one here. A report's file becomes one with an [alert] table.",
        ));
        page.now(receivers::card(&request, alerts));
        return page;
    }
    rows.sort_by_key(|(_, state, _)| Reverse([Phase::Firing, Phase::Pending].map(|phase| count(state, phase) > 0)));
    page.now(rules(&request, alerts, &rows, &silenced));
    page.now(active::card(&request, alerts));
    page.now(alert::silences(&request, &rows, &silenced, error.as_deref()));
    page.now(receivers::card(&request, alerts));
    page.now(alert::history(&request, &rows));
    page
}

/// Returns a page that reports the outcome of an action.
fn notice(request: &RequestContext, title: &str, status: StatusCode, text: &str) -> Response {
    let mut page = RequestContext { path: "/alerts".to_owned(), ..request.clone() }.page(title);
    page.status(status);
    page.now(html! {
        p.banner.warn role="alert" { (visible(text)) }
        p { a href=(request.link("/alerts", &[])) { "All alerts" } }
    });
    page.into_response()
}

fn rules(request: &RequestContext, alerts: &Alerts, rows: &[Row], silenced: &[SavedSilence]) -> Html {
    let has_default = alerts.receivers_for(&request.rights).iter().any(|receiver| receiver.name == DEFAULT_RECEIVER);
    let is_silenced = |rule: &str| silenced.iter().any(|it| it.silence.rule == rule && it.silence.labels.is_empty());
    let body = html! {
        @let table = ScrollTable::new("Rules", "data").texts(["state", "rule"]).numbers(["value"])
            .texts(["condition"]).numbers(["interval"]).texts(["last evaluation", "receiver"]);
        (table.actions(request.rights.can_edit()).show(html! { @for (name, state, rule) in rows { tr {
            td.t { (state_badge(state, rule.is_some() || name == OUTAGE)) @if is_silenced(name) { " " span.badge { "silenced" } } }
            td.wide {
                a href=(report_link(request, name)) { (visible(&state.title)) }
                @if let Some(owner) = alerts.owner_of(name) { " " span.note { "of " (visible(&owner)) } }
                @for remark in state.error.iter().chain(&state.gap).chain(&state.notes) {
                    br; span.note { (visible(remark)) }
                }
            }
            td.n { (alert::value(state, rule.as_ref())) }
            td.t { @if let Some(rule) = rule {
                code { (visible(&unit::condition(&rule.with_own_threshold().as_ref().unwrap_or(rule).condition(), &state.unit))) }
                @if rule.hold > 0 { " for " (span(rule.hold as f64 / 1e6)) }
            } }
            td.n { @if let Some(rule) = rule { (span(rule.every as f64 / 1e6)) } }
            td.t { @if let Some(at) = state.evaluated { (to_the_second(at)) } }
            td.t { (receivers::of_rule(&state.route, has_default)) }
            @if request.rights.can_edit() { td.t.action {
                @if alerts.is_saved(name) && alert::may_change(request, name) {
                    a.button.save href=(request.link(&format!("{}/edit", draft::path(Kind::Report, name)), &[])) { "Edit" } " "
                }
                (alert::silence_link(request, name, &Labels::new()))
            } }
        } } }))
    };
    block::card("rules", "Rules", "The value is the worst of a rule's rows.", body)
}
