//! Reads and renders the state, history, silences and links of alerts, for every page that shows alerts.
use crate::cell::to_the_second;
use crate::part::block;
use crate::part::scroll::ScrollTable;
use crate::request::{RequestContext, segment};
use crate::text::{visible, visible_lines};
use maud::{Html, html};
use metlog_alerts::{Alert, Labels, OUTAGE, Phase, Rule, RuleState, SavedSilence, Tracked, shortened, value_in_unit};
use metlog_reports::exceptions::PAGE;
use metlog_reports::number::rounded;
use std::cmp::Reverse;
use std::time::Duration;

pub(crate) const NEW_SILENCE: &str = "/alerts/silence";
pub(crate) const END_SILENCE: &str = "/alerts/silence/end";
/// The URL parameter that makes the silence form dismiss a silent group instead.
pub(crate) const DISMISS: &str = "dismiss";
/// The prefix of the URL parameters that name an alert by its labels.
pub(crate) const LABEL: &str = "label.";
/// How long a page waits to read the silences.
const SILENCES_TIMEOUT: Duration = Duration::from_secs(3);
/// The most current alerts that are listed.
const ALERTS_MAX: usize = 50;
/// The most changes of state that the history lists, for all rules together.
const HISTORY_MAX: usize = 100;

/// A rule's name, state and definition. The definition is `None` if the rule has no valid file.
pub(crate) type Row = (String, RuleState, Option<Rule>);

pub(crate) fn badge(phase: Phase) -> Html {
    match phase {
        Phase::Firing => html! { span.badge.bad { "firing" } },
        Phase::Pending => html! { span.badge.warn { "pending" } },
        Phase::Resolved => html! { span.badge.good { "resolved" } },
    }
}

/// Renders badges for an alert's phase and for a silence.
pub(crate) fn state(alert: &Alert, is_silenced: Option<bool>) -> Html {
    html! { (badge(alert.phase)) @if is_silenced == Some(true) { " " span.badge { "silenced" } } }
}

/// Returns the rules that the user may see.
///
/// The silences are read first, so that silenced alerts are shown as such. They may not be loaded yet, because the
/// server reads them by itself only if it has somewhere to send notifications.
pub(crate) async fn with_silences(request: &RequestContext) -> Vec<Row> {
    let Some(alerts) = &request.site.alerts else { return Vec::new() };
    if alerts.snapshot_for(&request.rights).iter().any(|(_, state, _)| !state.alerts.is_empty()) {
        read_silences(request).await;
    }
    alerts.snapshot_for(&request.rights)
}

/// Returns the silences that the user may see. After a timeout there are none, but those read earlier still apply.
pub(crate) async fn read_silences(request: &RequestContext) -> Vec<SavedSilence> {
    let Some(alerts) = &request.site.alerts else { return Vec::new() };
    let read = tokio::time::timeout(SILENCES_TIMEOUT, alerts.silences_for(&request.rights, request.now)).await;
    read.unwrap_or_default().0
}

/// Returns the URL of the alert's exception, or else of the rule's page.
pub(crate) fn link(request: &RequestContext, rule: &str, tracked: &Tracked) -> String {
    match tracked.context.as_ref().and_then(|context| context.exception.as_ref()) {
        Some(key) => request.link(PAGE, &[("service", &key.service), ("id", &key.id)]),
        None => report_link(request, rule),
    }
}

/// Returns the URL of a rule's page. For the built-in rules, that is the pipeline's state, or the incidents page.
pub(crate) fn report_link(request: &RequestContext, rule: &str) -> String {
    let path = match rule {
        OUTAGE => "/overview/pipeline".to_owned(),
        metlog_reports::incidents::RULE => metlog_incidents::PAGE.to_owned(),
        _ => format!("/alerts/rules/{}", segment(rule)),
    };
    request.link(&path, &[])
}

/// Renders a link to a runbook. A URL that is not HTTP or HTTPS is shown as text, since a click could run a script.
pub(crate) fn runbook(url: Option<&str>) -> Html {
    html! { @if let Some(url) = url {
        @if url.starts_with("https://") || url.starts_with("http://") {
            " " a href=(url) rel="noreferrer" { "Runbook" }
        } @else { " Runbook: " (visible(url)) }
    } }
}

pub(crate) fn labels(labels: &Labels) -> Html {
    html! { @for (name, value) in labels {
        code { (visible(name)) "=" (visible(shortened(value))) @if shortened(value) != value { "…" } } " "
    } }
}

pub(crate) fn count(state: &RuleState, phase: Phase) -> usize {
    state.alerts.values().filter(|tracked| tracked.alert.phase == phase).count()
}

pub(crate) fn state_badge(state: &RuleState, is_defined: bool) -> Html {
    match (count(state, Phase::Firing), count(state, Phase::Pending)) {
        _ if state.error.is_some() => html! { span.badge.bad { "error" } },
        _ if !is_defined => html! { span.badge { "removed" } },
        (0, 0) if state.gap.is_some() => html! { span.badge.warn { "partial" } },
        (0, 0) => html! { span.badge.good { "normal" } },
        (0, pending) => html! { span.badge.warn { (pending) " pending" } },
        (firing, _) => html! { span.badge.bad { (firing) " firing" } },
    }
}

/// Renders the worst value of a rule's last evaluation.
pub(crate) fn value(state: &RuleState, rule: Option<&Rule>) -> Html {
    html! { @match (state.value, rule) {
        (Some(value), Some(rule)) => span title=(value) { (visible(&value_in_unit(rule, value, &state.unit))) },
        (Some(value), None) => (rounded(value)),
        _ if state.error.is_some() || state.gap.is_some() => span.null { "unknown" },
        _ => span.null { "no rows" },
    } }
}

/// Returns true if the URL names the alert with these labels, as in `label.service=web`.
pub(crate) fn is_named(request: &RequestContext, labels: &Labels) -> bool {
    let named = request.parameters.iter().filter_map(|(key, value)| Some((key.strip_prefix(LABEL)?, value.as_str())));
    named.eq(labels.iter().map(|(name, value)| (name.as_str(), shortened(value))))
}

/// Renders the alerts of some rules, the one that the URL names first. A page that shows one rule passes the rule's
/// `description`, and gets each alert's annotations too, and its description if that differs.
pub(crate) fn current(request: &RequestContext, rows: &[Row], description: Option<&str>) -> Html {
    let mut all =
        Vec::from_iter(rows.iter().flat_map(|(rule, state, _)| state.alerts.values().map(move |it| (rule, it))));
    all.sort_by_key(|(_, Tracked { alert, .. })| {
        let is_chosen = description.is_some() && is_named(request, &alert.labels);
        (!is_chosen, alert.phase != Phase::Firing, alert.phase != Phase::Pending, alert.since)
    });
    let table = ScrollTable::new("Alerts", "data").texts(["state", "alert", "labels", "since"]);
    html! { @if all.is_empty() { p.note { "No alerts are firing or pending." } } @else {
        (table.actions(request.rights.can_edit()).show(html! { @for (rule, tracked) in all.iter().take(ALERTS_MAX) { tr {
            @let Tracked { alert, context, is_silenced, .. } = tracked;
            td.t { (state(alert, *is_silenced)) }
            td.wide {
                a href=(link(request, rule, tracked)) { (visible(&alert.summary)) }
                (runbook(context.as_ref().and_then(|context| context.runbook.as_deref())))
                @if let Some((context, general)) = context.as_ref().zip(description) {
                    @if context.description != general { div.note { (visible_lines(&context.description)) } }
                    @for (name, text) in &context.annotations { div.note { (visible(name)) ": " (visible_lines(text)) } }
                }
            }
            td.wide { (labels(&alert.labels)) }
            td.t { (to_the_second(alert.since)) }
            // On a rule's page, the button for the whole rule also serves an alert without labels.
            @let needs_button = *is_silenced != Some(true) && (description.is_none() || !alert.labels.is_empty());
            @if request.rights.can_edit() { td.t.action {
                @if tracked.is_of_silent_group && alert.phase != Phase::Resolved {
                    (form_link(request, "Dismiss", rule, &alert.labels, &[(DISMISS, "true")])) " "
                }
                @if needs_button { (silence_link(request, rule, &alert.labels)) }
            } }
        } } }))
        @if all.len() > ALERTS_MAX { p.note { (all.len() - ALERTS_MAX) " more" } }
    } }
}

pub(crate) fn history(request: &RequestContext, rows: &[Row]) -> Html {
    let mut transitions: Vec<_> = rows
        .iter()
        .flat_map(|(name, state, _)| state.history.iter().map(move |transition| (name, transition)))
        .collect();
    transitions.sort_by_key(|(_, transition)| Reverse(transition.at));
    transitions.truncate(HISTORY_MAX);
    let body = html! {
        @if transitions.is_empty() { p.note { "No alert has fired yet." } } @else {
            @let table = ScrollTable::new("Recent history", "data").texts(["time", "state", "alert", "labels"]);
            (table.show(html! { @for (rule, transition) in transitions { tr {
                td.t { (to_the_second(transition.at)) }
                td.t { (badge(transition.phase)) }
                td.wide { a href=(report_link(request, rule)) { (visible(&transition.summary)) } }
                td.wide { (labels(&transition.labels)) }
            } } }))
        }
    };
    block::card("history", "Recent history", "", body)
}

/// Renders a link to the silence form. Without labels, the silence covers the whole rule. Renders nothing for users who
/// may not silence the rule.
pub(crate) fn silence_link(request: &RequestContext, rule: &str, labels: &Labels) -> Html {
    form_link(request, "Silence", rule, labels, &[])
}

fn form_link(request: &RequestContext, text: &str, rule: &str, labels: &Labels, more: &[(&str, &str)]) -> Html {
    // Prefix each value with `=`, because a label's value can be empty and links omit empty parameters.
    let narrowed: Vec<_> = labels.iter().map(|(name, value)| (format!("{LABEL}{name}"), format!("={value}"))).collect();
    let mut fields = vec![("rule", rule)];
    fields.extend(narrowed.iter().map(|(name, value)| (name.as_str(), value.as_str())));
    fields.extend_from_slice(more);
    html! { @if may_change(request, rule) { a.button.save href=(request.link(NEW_SILENCE, &fields)) { (text) } } }
}

/// True if the user may edit and silence a rule.
pub(crate) fn may_change(request: &RequestContext, rule: &str) -> bool {
    request.site.alerts.as_ref().is_some_and(|alerts| alerts.can_be_changed_by(rule, &request.rights))
}

/// Renders the card of silences, or nothing if there are no silences and no error.
pub(crate) fn silences(
    request: &RequestContext,
    rules: &[Row],
    silences: &[SavedSilence],
    error: Option<&str>,
) -> Html {
    let title = |rule: &str| rules.iter().find(|(name, ..)| name == rule).map(|(_, state, _)| state.title.clone());
    html! { @if !silences.is_empty() || error.is_some() {
        section.card #silences {
            div.card-head { h2 { "Silences" } }
            @if let Some(why) = error { p.banner.warn { "Silences may be missing. " (visible(why)) } }
            @let table = ScrollTable::new("Silences", "data").texts(["rule", "alerts", "until", "author", "reason"])
                .actions(request.rights.can_edit());
            (table.show(html! { @for SavedSilence { silence, item, .. } in silences { tr {
                td.wide { @match title(&silence.rule) {
                    Some(title) => { a href=(report_link(request, &silence.rule)) { (visible(&title)) } }
                    None => { (visible(&silence.rule)) }
                } }
                td.wide {
                    @if silence.labels.is_empty() { "all" } @else { (labels(&silence.labels)) }
                    @if silence.dismissed_at.is_some() { span.badge { "dismissed" } }
                }
                td.t { (to_the_second(silence.until)) }
                td.t { (visible(&silence.author)) }
                td.wide { (visible(&silence.reason)) }
                @if request.rights.can_edit() { td.t.action { @if may_change(request, &silence.rule) {
                    form method="post" action=(request.link(END_SILENCE, &[])) {
                        (super::submission::field())
                        button.button.save type="submit" name="name" value=(item.name) { "End now" }
                    }
                } } }
            } } }))
        }
    } }
}
