//! The fields of the alert form for settings that come from Prometheus rules: annotations (texts such as a summary that
//! go with a notification), `keep_firing_for`, `query_offset`, and the flag `prometheus`, which makes templates behave
//! as they do there. A rule on incidents also gets `paging`.
//!
//! An annotation may have several lines, so each has a field of its own, such as `alert.annotations.summary`. Labels
//! share one field of `name=value` lines, except that a label whose value has several lines also gets its own field.
use super::draft::Fields;
use maud::{Html, html};
use metlog_alerts::Rule;
use metlog_reports::incidents;
use toml::{Table, Value};

const SUMMARY: &str = "alert.annotations.summary";
const KEEP_FIRING: &str = "alert.keep_firing_for";
const OFFSET: &str = "alert.query_offset";
const PROMETHEUS: &str = "alert.prometheus";
const PAGING: &str = "alert.paging";

/// Splits the name of a field such as `alert.annotations.summary` into the table and the key.
fn table_and_key(field: &str) -> Option<(&str, &str)> {
    field.strip_prefix("alert.")?.split_once('.').filter(|(table, _)| matches!(*table, "labels" | "annotations"))
}

fn reads_incidents(fields: &Fields) -> bool {
    fields.get("query.kind") == "incidents" || incidents::is_read_by(fields.get("sql"))
}

/// Adds the values of these fields to the table `[alert]`.
pub(super) fn add_to_table(fields: &Fields, mut alert: Table) -> Table {
    alert.extend(fields.text(KEEP_FIRING).map(|time| ("keep_firing_for".to_owned(), time.into())));
    alert.extend(fields.text(OFFSET).map(|time| ("query_offset".to_owned(), time.into())));
    alert.extend((fields.get(PROMETHEUS) == "true").then(|| ("prometheus".to_owned(), true.into())));
    let paging = fields.text(PAGING).filter(|_| reads_incidents(fields));
    alert.extend(paging.map(|pages| ("paging".to_owned(), (pages == "true").into())));
    for (field, text) in fields.0.iter().filter(|(_, text)| !text.trim().is_empty()) {
        if let Some((table, key)) = table_and_key(field)
            && let Value::Table(table) = alert.entry(table).or_insert_with(|| Table::new().into())
        {
            table.insert(key.to_owned(), text.as_str().into());
        }
    }
    alert
}

/// Sets these fields, and the lines of labels, from the TOML of a report.
pub(super) fn add_fields(text: &str, fields: &mut Fields) {
    let file: Table = text.parse().unwrap_or_default();
    let Some(alert) = file.get("alert") else { return };
    fields.set(KEEP_FIRING, alert.get("keep_firing_for").and_then(Value::as_str).unwrap_or_default());
    fields.set(OFFSET, alert.get("query_offset").and_then(Value::as_str).unwrap_or_default());
    fields.set(PROMETHEUS, if alert.get("prometheus") == Some(&true.into()) { "true" } else { "" });
    if let Ok(Some(rule)) = Rule::read("", text)
        && incidents::is_read_by(&rule.statement.text)
    {
        fields.set(PAGING, rule.pages().to_string());
    }
    let mut lines = Vec::new();
    for table in ["labels", "annotations"] {
        for (key, value) in alert.get(table).and_then(Value::as_table).into_iter().flatten() {
            match value.as_str().unwrap_or_default() {
                text if table == "labels" && !text.contains('\n') => lines.push(format!("{key}={text}")),
                text => fields.set(&format!("alert.{table}.{key}"), text),
            }
        }
    }
    fields.set("alert.labels", lines.join("\n"));
}

pub(super) fn show(fields: &Fields) -> Html {
    html! {
        @if reads_incidents(fields) {
            (fields.select("Fire for", PAGING, &[("true", "urgent incidents"), ("false", "every row, at once")]))
        }
        (fields.input("Keep firing for", KEEP_FIRING, "0s"))
        @if !fields.get(OFFSET).is_empty() { (fields.input("Query offset", OFFSET, "0s")) }
        (fields.input("Summary", SUMMARY, "the title and the value"))
        @for (field, _) in fields.0.iter().filter(|(field, _)| field != SUMMARY) {
            @if let Some((_, key)) = table_and_key(field) { (fields.input(key, field, "")) }
        }
        @if fields.get(PROMETHEUS) == "true" { input type="hidden" name=(PROMETHEUS) value="true"; }
    }
}
