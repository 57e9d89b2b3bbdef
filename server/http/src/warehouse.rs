//! Formats the warehouse's status and the progress of merging as Prometheus metrics, for `/metrics`.
use metlog_model::merge_status::{MergeStatus, Outlook};
use metlog_model::table::Table;
use metlog_model::time::SECOND;
use metlog_model::warehouse_status::{TableStatus, WarehouseStatus};
use metlog_runtime::exposition::Exposition;

/// Formats the status in Prometheus's text format. `now` is the current time in µs.
pub(crate) fn metrics_text(status: &WarehouseStatus, merging: &MergeStatus, now: i64) -> String {
    let mut page = Exposition::default();
    for (name, help, value) in [
        ("compaction_failing", "1 if the last pass over the warehouse failed.", u64::from(status.error.is_some())),
        ("lost_objects", "Objects that are missing or damaged.", merging.lost_objects),
    ] {
        let name = format!("metlog_warehouse_{name}");
        page.help(&name, help);
        page.value(&name, value);
    }
    if status.tables.is_empty() && merging.backlogs.is_empty() {
        return page.finish();
    }
    let mut by_name = |name: &str, help: &str, value: &dyn Fn(&str) -> Option<String>| {
        let name = format!("metlog_warehouse_{name}");
        page.help(&name, help);
        // Table names in the status come from the store and are untrusted, so only known names become labels.
        let tables = Table::ALL.iter().map(|table| table.name());
        page.metric(&name, tables.filter_map(|table| Some((Some(("table", table)), value(table)?))));
    };
    by_name("merge_backlog_bytes", "Originals that the last round of merging had no time for.", &|table| {
        Some(merging.backlogs.get(table).map_or(0, |backlog| backlog.bytes).to_string())
    });
    by_name("merge_backlog_seconds", "How long merging will take to catch up; +Inf if it does not.", &|table| {
        Some(match merging.outlook(status, table, now) {
            Outlook::KeepsUp => "0".to_owned(),
            Outlook::CatchesUp(seconds) => seconds.to_string(),
            Outlook::FallsBehind | Outlook::Stopped => "+Inf".to_owned(),
        })
    });
    let mut family = |name: &str, help: &str, value: &dyn Fn(&TableStatus) -> Option<u64>| {
        by_name(name, help, &|table| Some(status.tables.get(table).and_then(value)?.to_string()));
    };
    family("bytes", "Stored bytes, including copies, summaries and indexes.", &|table| Some(table.bytes));
    family("original_objects", "Objects that listeners wrote.", &|table| Some(table.originals));
    family("merged_objects", "Merged objects.", &|table| Some(table.merged_objects));
    family("oldest_timestamp_seconds", "Start of the oldest hour with objects.", &|table| {
        u64::try_from(table.oldest? / SECOND).ok()
    });
    family("merge_lag_seconds", "How long originals may have been waiting to be merged.", &|table| {
        u64::try_from(status.merge_lag_seconds(table, now)).ok()
    });
    family("expired_objects_total", "Objects deleted by retention or the size cap.", &|table| {
        Some(table.expired_objects)
    });
    family("expired_bytes_total", "Bytes deleted by retention or the size cap.", &|table| Some(table.expired_bytes));
    page.finish()
}
