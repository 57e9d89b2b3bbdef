//! The part of `metlog check` that compares a report's schedule with the configuration and the other reports.
use crate::config::Config;
use metlog_alerts::check_receivers;
use metlog_kept::table_name;
use metlog_model::time::SECOND;
use metlog_reports::report::Report;
use metlog_reports::report::schedule::Sources;
use std::time::Duration;

/// Returns why a report's schedule would fail, if that is certain. `all` has the reports that it may read.
pub(super) fn problem(config: &Config, report: &Report, all: &[Report]) -> Option<String> {
    let schedule = report.schedule.as_ref()?;
    let configured = Vec::from_iter(config.alert.receivers.iter().map(|receiver| receiver.name.clone()));
    if !schedule.receivers.is_empty() {
        if let Err(error) = check_receivers(&schedule.receivers, &configured) {
            return Some(format!("schedule.receiver: {error}"));
        }
        // Another server may do the sending.
        if configured.is_empty() {
            tracing::warn!("web.reports: this server sends no results, because there are no [[alert.receivers]]");
        }
    }

    let sources = Sources::new(report, all);
    if let Err(error) = sources.check_period() {
        return Some(format!("schedule: {error}"));
    }

    let keeps = |report: &Report| report.schedule.as_ref().is_some_and(|schedule| schedule.keep.is_some());
    let table = table_name(&report.name);
    let mut others = all.iter().filter(|other| keeps(report) && keeps(other) && other.name != report.name);
    if let Some(other) = others.find(|other| table_name(&other.name) == table) {
        return Some(format!("schedule.keep: kept.{table} is also the table of `{}`; rename one report", other.name));
    }

    // Whether a shorter time for only some rows touches the query is known only when it runs.
    let needed = Duration::from_micros(schedule.reach().unsigned_abs());
    let is_too_short = |keep: Option<Duration>| keep.is_some_and(|keep| keep < needed);
    let short = sources.tables.iter().find(|table| {
        let retention = config.warehouse.settings.retention.get(table.name());
        retention.is_some_and(|it| is_too_short(it.default) && it.rules.iter().all(|rule| is_too_short(rule.keep)))
    })?;
    let hours = (schedule.reach() / SECOND).unsigned_abs().div_ceil(3_600);
    let time = if hours > 48 { format!("{}d", hours.div_ceil(24)) } else { format!("{hours}h") };
    Some(format!(
        "schedule: {} expire before a run has read them: keep them for {time}, or choose a shorter `every`",
        short.name()
    ))
}
