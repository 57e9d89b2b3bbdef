//! The card that shows how much the warehouse holds, and how far the merging of small objects into larger ones lags
//! behind.
//!
//! The compactor records the status that the card shows.
use crate::part::scroll::ScrollTable;
use crate::text::visible;
use maud::{Html, html};
use metlog_model::merge_status::{MergeStatus, Outlook};
use metlog_model::time::Hour;
use metlog_model::warehouse_status::WarehouseStatus;
use metlog_reports::number::{bytes, grouped, span, with_unit};

/// Renders the card, or nothing if no compactor has recorded a status yet. `now` is in µs.
pub(super) fn card(status: &WarehouseStatus, merging: &MergeStatus, now: i64) -> Html {
    let tables: Vec<_> = status.used_tables().collect();
    let warnings: Vec<String> = merging.loss_warning().into_iter().chain(status.warnings()).collect();
    let outlook = merging.describe(status, now, bytes);
    let is_behind =
        |table: &&str| matches!(merging.outlook(status, table, now), Outlook::FallsBehind | Outlook::Stopped);
    html! {
        @if !outlook.is_empty() || !warnings.is_empty() { section.card #warehouse {
            div.card-head { h2 { "Warehouse" } span.note { "as of the last compaction" } }
            @for warning in &warnings { p { span.badge.warn { "attention" } " " (visible(warning)) } }
            @if !outlook.is_empty() { p {
                @if merging.tables(status).iter().any(is_behind) { span.badge.warn { "attention" } " " }
                (visible(&outlook.join(" ")))
            } }
            @if !tables.is_empty() {
                @let sizes = ScrollTable::new("Warehouse", "data").texts(["table"])
                    .numbers(["size", "originals", "merged objects", "oldest data", "merge lag", "expired"]);
                (sizes.show(html! { @for (name, table) in &tables { tr {
                    td { (visible(name)) }
                    td.n { (with_unit(table.bytes as f64, "bytes")) }
                    td.n { (grouped(table.originals)) }
                    td.n { (grouped(table.merged_objects)) }
                    td.n { (table.oldest.map(|oldest| Hour::of(oldest).date()).unwrap_or_default()) }
                    td.n { (span(status.merge_lag_seconds(table, now) as f64)) }
                    td.n { (with_unit(table.expired_bytes as f64, "bytes")) }
                } } }))
            }
        } }
    }
}
