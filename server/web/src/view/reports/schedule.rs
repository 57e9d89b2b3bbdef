//! A report's schedule: its card on the report's page, and its fields in the form.
use super::draft::Fields;
use crate::cell::to_the_second;
use crate::request::RequestContext;
use crate::text::visible;
use maud::{Html, html};
use metlog_model::time::SECOND;
use metlog_reports::number::{counted, length};
use metlog_reports::report::schedule::{KEY, LENGTHS, Schedule};
use std::collections::BTreeSet;
use toml::{Table, Value};

/// The start of the names of the fields.
pub(super) const PREFIX: &str = "schedule.";
const EVERY: &str = "schedule.every";
/// The field that is repeated for each receiver.
const RECEIVER: &str = "schedule.receiver";
/// The keys whose fields hold plain text.
const TEXT_KEYS: [&str; 4] = ["every", "zone", "keep", "query_offset"];

/// Renders what the schedule of the report `name` does, and how far it has got.
pub(super) async fn card(request: RequestContext, name: String, schedule: Schedule) -> Html {
    let status = match &request.site.alerts {
        Some(alerts) => alerts.schedule_status(&name, &request.rights).await,
        None => None,
    };
    html! { section.card #schedule {
        div.card-head { h2 { "Schedule" } }
        p {
            "Runs for each " (schedule.every.noun()) " in " (visible(&schedule.calendar.name()))
            @if schedule.query_offset >= SECOND { ", " (length(schedule.query_offset / SECOND)) " after its end" } "."
            @if let Some(keep) = schedule.keep { " Keeps the result for " (length(keep / SECOND)) "." }
            @if !schedule.receivers.is_empty() { " Sends it to " (visible(&schedule.receivers.join(", "))) "." }
        }
        @if let Some(status) = &status {
            @if let Some(failure) = &status.failure { p.banner.bad role="alert" { (visible(failure)) } }
            @if let Some(missed) = &status.missed { p.banner.warn { (visible(missed)) } }
            p {
                @match &status.last {
                    Some(last) => { "Last run: " (last.period) ", " (counted(last.rows, "row")) ", at " (to_the_second(last.at)) ". " }
                    None => { "No period has run yet. " }
                }
                @if status.owed > 0 { "Waiting to be kept or sent: " (counted(status.owed as u64, "period")) ". " }
                @if let Some(next) = status.next { "Next run at " (to_the_second(next)) ". " }
                @if let Some(table) = &status.table {
                    @let sql = format!("select * from {table} order by period desc");
                    "The results are in " a href=(request.link("/explore", &[("sql", sql.as_str())])) { code { (table) } } "."
                }
            }
        } @else {
            p.note { "No state is shown: this server does not run the schedule, or it may read other loggers than yours." }
        }
    } }
}

fn chosen_receivers(fields: &Fields) -> Vec<&str> {
    fields.0.iter().filter(|(key, name)| key == RECEIVER && !name.is_empty()).map(|(_, name)| name.as_str()).collect()
}

/// Returns the table `[schedule]` that the fields describe, or `None` if no period is chosen.
pub(super) fn table(fields: &Fields) -> Option<Table> {
    fields.text(EVERY)?;
    let text = |key: &str| Some((key.to_owned(), Value::from(fields.text(&format!("{PREFIX}{key}"))?)));
    let mut table = Table::from_iter(TEXT_KEYS.into_iter().filter_map(text));
    let receivers = chosen_receivers(fields);
    if !receivers.is_empty() {
        table.insert("receiver".to_owned(), receivers.into());
    }
    Some(table)
}

/// Sets the fields from a report's TOML, in which durations have the user's spelling.
pub(super) fn add_fields(text: &str, schedule: &Schedule, fields: &mut Fields) {
    let file: Table = text.parse().unwrap_or_default();
    for key in TEXT_KEYS {
        let value = file.get(KEY).and_then(|table| table.get(key)?.as_str());
        fields.set(&format!("{PREFIX}{key}"), value.unwrap_or_default());
    }
    fields.0.extend(schedule.receivers.iter().map(|name| (RECEIVER.to_owned(), name.clone())));
}

/// Renders the fields. `receivers` names the configured receivers.
pub(super) fn form(fields: &Fields, receivers: &[String]) -> Html {
    let lengths = LENGTHS.map(|(value, every)| (value, every.noun()));
    let chosen = chosen_receivers(fields);
    // Another server may have a receiver that this one lacks, and saving must not drop it in silence.
    let offered = BTreeSet::from_iter(receivers.iter().map(String::as_str).chain(chosen.iter().copied()));
    html! { details.folded open[fields.text(EVERY).is_some()] {
        summary { "Schedule" }
        div.row {
            (fields.select("Run for each", EVERY, &[&[("", "no schedule")][..], &lengths[..]].concat()))
            (fields.input("In the zone", "schedule.zone", "UTC"))
            (fields.input("Wait for late rows", "schedule.query_offset", "5m"))
            (fields.input("Keep results for", "schedule.keep", "not kept; try 400d"))
            @for name in offered {
                label.check { input type="checkbox" name=(RECEIVER) value=(name) checked[chosen.contains(&name)]; "Send to " (name) }
            }
        }
    } }
}
