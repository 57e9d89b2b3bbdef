//! The card of a service's alerts.
//!
//! An active alert is listed if its labels name the service. If the labels name no service at all, the alert is listed
//! if its rule's SQL or parameters name this one. Such a rule also gets a row while it has no active alert.
use super::service::{Service, is_under};
use crate::part::alert::report_link;
use crate::part::alert::{self, labels};
use crate::query::ViewError;
use crate::text::{is_blank, visible};
use maud::{Html, html};
use metlog_alerts::{Alert, Phase, Rule};
use metlog_model::sql::string;
use metlog_read::service::{OWNER_TAGS, rules};
use metlog_reports::parameter::Value;

pub(super) async fn card(service: Service) -> Result<Html, ViewError> {
    let request = &service.request;
    let all = alert::with_silences(request).await;
    let rows = html! { @for (name, state, rule) in all {
        @let is_named = rule.is_some_and(|rule| rule_names(&rule, &service.name));
        @let active = state.alerts.values().filter(|it| it.alert.phase != Phase::Resolved);
        @let active = active.filter(|it| it.alert.labels.get("environment").is_none_or(|name| service.may_be_in(name)));
        @let active: Vec<_> = active.filter(|it| belongs(&it.alert, &service.name).unwrap_or(is_named)).collect();
        @let link = report_link(request, &name);
        @for tracked in &active { tr {
            @let alert = &tracked.alert;
            td.t { (alert::state(alert, tracked.is_silenced)) }
            td.wide { a href=(alert::link(request, &name, tracked)) { (visible(&alert.summary)) } " " (labels(&alert.labels)) }
        } }
        @if is_named && active.is_empty() { tr {
            td.t { @if state.error.is_some() { span.badge.bad { "error" } } @else { span.badge.good { "normal" } } }
            td.wide { a href=(link) { (visible(&state.title)) } }
        } }
    } };
    Ok(match is_blank(&rows) {
        true => rows,
        false => super::table("Alerts of this service", &["state", "alert"], &[], &[], rows),
    })
}

/// Returns true if a parameter or a string in the rule's SQL names the service or one of the service's metrics.
fn rule_names(rule: &Rule, service: &str) -> bool {
    let is_parameter =
        rule.parameters.iter().any(|(_, value)| matches!(value, Value::Text(text) if is_under(text, service)));
    let metric = string(&format!("{service}."));
    is_parameter
        || rule.statement.text.contains(&string(service))
        || rule.statement.text.contains(metric.trim_end_matches('\''))
}

/// Returns whether an alert is about the service, or `None` if the alert's labels name no service at all.
fn belongs(alert: &Alert, service: &str) -> Option<bool> {
    let label = |name: &str| alert.labels.get(name).map(String::as_str);
    let mut tags = Vec::from_iter(OWNER_TAGS.into_iter().filter_map(|tag| Some((tag, label(tag)?))));
    // PromQL's label `job` has the form `service` or `namespace/service`, so try both readings. A wrong guess is
    // harmless: the match only selects alerts to list, and grants no permission.
    let jobs = label("job").into_iter().flat_map(|job| [job, job.rsplit('/').next().unwrap_or(job)]);
    tags.extend(jobs.chain(label("service_name")).map(|name| ("service", name)));
    let is_named = !tags.is_empty();
    let is_its = rules().of_series(label("name").unwrap_or_default(), tags).any(|owner| owner == service);
    (is_its || is_named).then_some(is_its)
}
