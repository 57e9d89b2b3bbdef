//! Formats alerts for each kind of receiver: as Alertmanager's webhook body (version 4), as a request to Alertmanager's
//! API, as a message for Slack, Teams or mail, and as an event for PagerDuty.
use crate::rule::instances::{label_name, shortened};
use crate::state::{Alert, Context, Group, OUTAGE, Phase, Tracked, is_of_recording};
use crate::urgency::Urgency;
use fnv::FnvHasher;
use metlog_model::time::rfc3339;
use metlog_reports::exceptions::PAGE;
use metlog_reports::number::iso;
use metlog_reports::range::Micros;
use metlog_reports::unit;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC};
use serde_json::{Map, Value, json};
use std::hash::Hasher;

/// The characters that are percent-encoded when a rule's name or a label goes into a link.
const PATH_SEGMENT: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');
/// The placeholder end time for an ongoing alert.
pub(crate) const NO_END: &str = "0001-01-01T00:00:00Z";
/// The most alerts that a message lists. Slack cuts a text at 40,000 characters.
const LINES_MAX: usize = 20;
/// The most characters in the line for one alert.
const CHARACTERS_MAX: usize = 350;
/// The most characters of a description in a message.
const DESCRIPTION_CHARACTERS_MAX: usize = 1_000;
/// The most bytes of JSON for the lines of a message to Teams, which rejects a message of more than 28 KB.
const TEAMS_BYTES_MAX: usize = 16_000;
/// The longest subject. Mail programs do not show more.
const SUBJECT_CHARACTERS_MAX: usize = 160;
/// PagerDuty's limit for a summary.
const SUMMARY_BYTES_MAX: usize = 1_024;

pub(crate) fn labels(rule: &str, tracked: &Tracked) -> Map<String, Value> {
    let mut labels = Map::from_iter(tracked.labels().into_iter().map(|(name, value)| (name, Value::from(value))));
    labels.insert("alertname".to_owned(), tracked.title.clone().into());
    if !rule.is_empty() {
        labels.insert("rule".to_owned(), rule.into());
    }
    labels.insert("severity".to_owned(), tracked.severity().into());
    labels
}

pub(crate) fn annotations(Tracked { alert, context, .. }: &Tracked) -> Value {
    let mut annotations = json!({ "summary": alert.summary });
    if let Some(value) = alert.value {
        annotations["value"] = value.to_string().into();
    }
    if let Some(description) = context.as_ref().map(|it| it.description.as_str()).filter(|it| !it.is_empty()) {
        annotations["description"] = description.into();
    }
    if let Some(threshold) = context.as_ref().and_then(|it| it.threshold.as_deref()) {
        annotations["threshold"] = threshold.into();
    }
    if let Some(runbook) = context.as_ref().and_then(|it| it.runbook.as_deref()) {
        annotations["runbook_url"] = runbook.into();
    }
    for (name, text) in context.iter().flat_map(|it| &it.annotations) {
        annotations[name] = text.as_str().into();
    }
    annotations
}

/// Returns a hash of the labels (FNV-1a) that stays the same across releases.
fn fingerprint(labels: &Map<String, Value>) -> String {
    let mut hasher = FnvHasher::default();
    hasher.write(Value::from(labels.clone()).to_string().as_bytes());
    format!("{:016x}", hasher.finish())
}

/// Returns a link to the rule's page at the time of `alerts`. The link for a single alert includes the alert's labels.
///
/// An alert about an exception links to that exception's page instead, and one about an incident to the incidents page.
/// If there is no report, as for a test notification, the link opens the list of alerts.
fn link(url: &str, group: &Group, alerts: &[&Tracked]) -> String {
    if group.rule.is_empty() || group.rule == OUTAGE || is_of_recording(&group.rule) {
        return format!("{url}/alerts");
    }

    let escaped = |text: &str| percent_encoding::utf8_percent_encode(text, PATH_SEGMENT).to_string();
    if let [Tracked { context: Some(Context { exception: Some(key), range: [from, _], .. }), .. }] = alerts {
        return format!("{url}{PAGE}?service={}&id={}&from={}", escaped(&key.service), escaped(&key.id), iso(*from));
    }

    let of_incidents = alerts.iter().filter_map(|tracked| tracked.context.as_ref().filter(|it| it.is_incident));
    if let Some(from) = of_incidents.map(|context| context.range[0]).min() {
        // The page shows the state at the end of its range, so a link to incidents that are over needs an end time.
        let ends: Option<Vec<_>> = alerts.iter().map(|tracked| tracked.alert.until).collect();
        let to = ends.into_iter().flatten().max().map(|end| format!("&to={}", iso(end))).unwrap_or_default();
        return format!("{url}{}?from={}{to}", metlog_incidents::PAGE, iso(from));
    }
    if group.rule == metlog_reports::incidents::RULE {
        return format!("{url}/alerts");
    }

    let mut link = format!("{url}/alerts/rules/{}", escaped(&group.rule));
    let ranges = alerts.iter().filter_map(|tracked| Some(tracked.context.as_ref()?.range));
    if let Some([from, to]) = ranges.reduce(|one, two| [one[0].min(two[0]), one[1].max(two[1])]) {
        link.push_str(&format!("?from={}&to={}", iso(from), iso(to)));
        if let [one] = alerts {
            link.extend(
                one.alert.labels.iter().map(|(name, value)| format!("&label.{name}={}", escaped(shortened(value)))),
            );
        }
    }
    link
}

/// Returns the entries of the map `key` that are the same in all alerts.
fn common(of: &[Value], key: &str) -> Map<String, Value> {
    let mut maps = of.iter().filter_map(|alert| alert[key].as_object());
    let Some(mut common) = maps.next().cloned() else { return Map::new() };
    for map in maps {
        common.retain(|name, value| map.get(name) == Some(value));
    }
    common
}

fn status(phase: Phase) -> &'static str {
    if phase == Phase::Resolved { "resolved" } else { "firing" }
}

/// Returns the webhook body. `url` is this server's URL, without a trailing slash.
pub(crate) fn for_webhook(url: &str, group: &Group) -> Value {
    let one = |tracked: &Tracked| {
        let alert = &tracked.alert;
        let labels = labels(&group.rule, tracked);
        json!({
            "status": status(alert.phase), "fingerprint": fingerprint(&labels), "labels": labels,
            "annotations": annotations(tracked), "startsAt": rfc3339(tracked.fired.unwrap_or(alert.since)),
            "endsAt": alert.until.map_or_else(|| NO_END.to_owned(), rfc3339),
            "generatorURL": link(url, group, &[tracked]),
        })
    };
    let all: Vec<Value> = group.alerts.values().map(one).collect();
    let is_firing = group.alerts.values().any(|tracked| tracked.alert.phase == Phase::Firing);
    json!({
        "version": "4", "groupKey": format!("{{}}:{{rule={:?}}}", group.rule), "truncatedAlerts": 0,
        "status": if is_firing { "firing" } else { "resolved" }, "receiver": "metlog",
        "groupLabels": { "alertname": group.title, "rule": group.rule },
        "commonLabels": common(&all, "labels"), "commonAnnotations": common(&all, "annotations"),
        "externalURL": url, "alerts": all,
    })
}

/// Returns the body for Alertmanager's `/api/v2/alerts`. Firing alerts expire at `end` unless they are resent.
pub(crate) fn for_alertmanager(url: &str, group: &Group, end: Micros) -> Value {
    let one = |tracked: &Tracked| {
        let alert = &tracked.alert;
        json!({
            "labels": labels(&group.rule, tracked), "annotations": with_plain_names(&annotations(tracked)),
            "startsAt": rfc3339(tracked.fired.unwrap_or(alert.since)),
            "endsAt": rfc3339(alert.until.unwrap_or(end)), "generatorURL": link(url, group, &[tracked]),
        })
    };
    group.alerts.values().map(one).collect()
}

/// Gives annotations the names that labels may have, since an Alertmanager may refuse an alert with any other. A name
/// that is taken gets a further `_`.
fn with_plain_names(annotations: &Value) -> Map<String, Value> {
    let all = annotations.as_object().into_iter().flatten();
    // Two names are reserved among labels, but valid.
    let is_plain = |name: &str| matches!(name, "alertname" | "rule") || label_name(name, false) == name;
    let mut plain =
        Map::from_iter(all.clone().filter(|(name, _)| is_plain(name)).map(|(name, text)| (name.clone(), text.clone())));
    for (name, text) in all.filter(|(name, _)| !is_plain(name)) {
        let mut name = label_name(name, false);
        while plain.contains_key(&name) {
            name.push('_');
        }
        plain.insert(name, text.clone());
    }
    plain
}

/// Returns true for control characters, and for the characters that change the direction of the following text.
pub(crate) fn is_unprintable(c: char) -> bool {
    c.is_control() || matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Returns one line with an alert's summary, threshold and labels.
fn headline(tracked: &Tracked) -> String {
    let Alert { summary, .. } = &tracked.alert;
    let labels: Vec<String> =
        tracked.labels().iter().map(|(name, value)| format!("{name}={}", shortened(value))).collect();
    let labels = if labels.is_empty() { String::new() } else { format!(" ({})", labels.join(", ")) };
    let threshold = tracked.context.as_ref().and_then(|it| Some(unit::condition(it.threshold.as_ref()?, &it.unit)));
    let threshold = threshold.map(|threshold| format!(", threshold {threshold}")).unwrap_or_default();
    format!("{summary}{threshold}{labels}").replace(is_unprintable, " ")
}

/// Returns the body for PagerDuty's Events API v2, for a group of one alert.
pub(crate) fn for_pagerduty(url: &str, group: &Group, routing_key: &str) -> Value {
    let Some(tracked) = group.alerts.values().next() else { return Value::Null };
    let labels = labels(&group.rule, tracked);
    let dedup_key = format!("metlog-{}", fingerprint(&labels));
    if tracked.alert.phase == Phase::Resolved {
        return json!({ "routing_key": routing_key, "dedup_key": dedup_key, "event_action": "resolve" });
    }

    let severity = match Urgency::from_severity(tracked.severity()) {
        Urgency::Page => "critical",
        Urgency::Error => "error",
        Urgency::Warning => "warning",
        Urgency::Info => "info",
    };
    let summary = headline(tracked);
    let named = ["hostname", "instance", "service"].iter().filter_map(|name| tracked.alert.labels.get(*name));
    let source = named.map(String::as_str).find(|name| !name.is_empty()).unwrap_or("metlog");

    json!({
        "routing_key": routing_key, "dedup_key": dedup_key, "event_action": "trigger",
        "client": "metlog", "client_url": link(url, group, &[tracked]),
        "payload": {
            "summary": &summary[..summary.floor_char_boundary(SUMMARY_BYTES_MAX)], "severity": severity,
            "source": source, "timestamp": rfc3339(tracked.fired.unwrap_or(tracked.alert.since)),
            "custom_details": { "labels": labels, "annotations": annotations(tracked) },
        },
    })
}

/// Sorts a group's alerts for a human reader: new alerts by severity, then resolved alerts, then alerts that were
/// already notified.
///
/// The first alert becomes a mail's subject or a chat's preview, and must not suggest that all is well. So if any alert
/// is firing, the first such alert is moved to the front.
fn in_reading_order(group: &Group) -> Vec<&Tracked> {
    let is_resolved = |tracked: &Tracked| tracked.alert.phase == Phase::Resolved;
    let mut alerts = Vec::from_iter(group.alerts.values());
    alerts.sort_by_key(|it| (it.alert.told.is_some(), is_resolved(it), Urgency::from_severity(it.severity())));
    if let Some(first_firing) = alerts.iter().position(|tracked| !is_resolved(tracked)) {
        alerts[..=first_firing].rotate_right(1);
    }
    alerts
}

/// Returns the lines of a message, with one line for each alert followed by the descriptions and runbooks. Also returns
/// a link to the alerts that have changed.
fn lines_and_link(url: &str, group: &Group) -> (Vec<String>, String) {
    let line = |tracked: &&Tracked| {
        let state = match tracked.alert.phase {
            Phase::Resolved => "RESOLVED".to_owned(),
            _ => format!("FIRING, {}", tracked.severity().replace(is_unprintable, " ")),
        };
        format!("[{state}] {}", headline(tracked)).chars().take(CHARACTERS_MAX).collect::<String>()
    };

    let alerts = in_reading_order(group);
    let mut lines: Vec<String> = alerts.iter().take(LINES_MAX).map(line).collect();
    if alerts.len() > LINES_MAX {
        lines.push(format!("and {} more", alerts.len() - LINES_MAX));
    }

    for context in alerts.iter().take(LINES_MAX).filter_map(|tracked| tracked.context.as_ref()) {
        let runbook = context.runbook.as_ref().map(|url| format!("Runbook: {url}"));
        for text in [&context.description].into_iter().chain(&runbook) {
            let line: String = text.replace(is_unprintable, " ").chars().take(DESCRIPTION_CHARACTERS_MAX).collect();
            if !line.is_empty() && !lines.contains(&line) {
                lines.push(line);
            }
        }
    }

    let changed = Vec::from_iter(alerts.iter().copied().filter(|tracked| tracked.alert.told.is_none()));
    (lines, link(url, group, if changed.is_empty() { &alerts } else { &changed }))
}

/// Returns the body for Slack's incoming webhook.
pub(crate) fn for_slack(url: &str, group: &Group) -> Value {
    let (mut lines, link) = lines_and_link(url, group);
    lines.push(link);
    slack_message(&lines)
}

/// Returns a message for Slack in which nothing is markup.
pub(crate) fn slack_message(lines: &[String]) -> Value {
    // Slack reads `<…>` as a mention or a link.
    let text = lines.join("\n").replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
    json!({ "text": text, "mrkdwn": false, "unfurl_links": false })
}

/// Returns the body for the webhook of a workflow in Teams.
pub(crate) fn for_teams(url: &str, group: &Group) -> Value {
    let (lines, link) = lines_and_link(url, group);
    teams_card(&lines, &link)
}

/// Like [`for_teams`], with one line for each of several rules.
pub(crate) fn for_teams_together(url: &str, groups: &[Group]) -> Value {
    let lines = Vec::from_iter(groups.iter().map(|group| first_line(url, group, CHARACTERS_MAX)));
    teams_card(&lines, &format!("{url}/alerts"))
}

/// Returns a message for Teams with a button for the link.
pub(crate) fn teams_card(lines: &[String], link: &str) -> Value {
    // A `RichTextBlock` is not interpreted as Markdown, unlike a `TextBlock`.
    let paragraph = |text: &str| json!({ "type": "RichTextBlock", "inlines": [{ "type": "TextRun", "text": text }] });
    let mut body = Vec::new();
    let mut bytes = link.len();
    for block in lines.iter().map(|line| paragraph(line)) {
        bytes += block.to_string().len();
        if bytes > TEAMS_BYTES_MAX {
            body.push(paragraph("The rest does not fit in this message."));
            break;
        }
        body.push(block);
    }
    let open = json!({ "type": "Action.OpenUrl", "title": "Open in metlog", "url": link });
    let card = json!({ "type": "AdaptiveCard", "version": "1.2", "body": body, "actions": [open] });
    let attachment = json!({ "contentType": "application/vnd.microsoft.card.adaptive", "content": card });
    json!({ "type": "message", "attachments": [attachment] })
}

/// A mail in plain text.
pub(crate) struct Mail {
    pub subject: String,
    pub text: String,
}

/// Returns the start of a message's first line, and the number of further alerts.
fn first_line(url: &str, group: &Group, characters: usize) -> String {
    let (lines, _) = lines_and_link(url, group);
    let line: String = lines.first().unwrap_or(&group.title).chars().take(characters).collect();
    let others = group.alerts.len().saturating_sub(1);
    let firing = group.alerts.values().filter(|tracked| tracked.alert.phase == Phase::Firing).count();
    if others > 0 { format!("{line} and {others} more, {firing} firing") } else { line }
}

/// Returns the mail for a notification.
pub(crate) fn for_mail(url: &str, group: &Group) -> Mail {
    let (lines, link) = lines_and_link(url, group);
    Mail { subject: first_line(url, group, SUBJECT_CHARACTERS_MAX), text: format!("{}\n\n{link}\n", lines.join("\n")) }
}

/// Returns a text that identifies a notification. A retry has the same text, by which the mailer recognises it.
///
/// An alert's value is left out, since it may change between retries. The time of the alert's last notification is
/// included, so that a reminder or a worsened incident becomes a new mail.
pub(crate) fn news(group: &Group) -> String {
    let mut alerts = Vec::new();
    for (key, tracked) in &group.alerts {
        alerts.push((key, tracked.alert.phase, tracked.alert.since, tracked.alert.told, tracked.outdated()));
    }
    json!([group.rule, alerts]).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn alertmanager_gets_every_annotation_under_a_valid_name() {
        let written = json!({"a-b": "1", "a_b": "2", "a.b": "3", "9é": "4", "": "5", "rule": "6"});
        let sent = json!({"a_b_": "1", "a_b": "2", "a_b__": "3", "_9_": "4", "_": "5", "rule": "6"});
        assert_eq!(Value::from(with_plain_names(&written)), sent);
    }

    /// Receivers know an alert by its fingerprint, so these values from a release must never change.
    #[test]
    fn fingerprints_are_those_of_earlier_releases() {
        for (logger, expected) in [("a", "12fcc0bbb63702dc"), ("b", "0555bbcb168d88dd")] {
            let labels = json!({"alertname": "Error rate", "logger": logger, "rule": "errors", "severity": "page"});
            assert_eq!(fingerprint(labels.as_object().unwrap()), expected);
        }
    }
}
