//! Formats the warehouse's status as a table, for `metlog status`.
use super::plural::grouped;
use indicatif::HumanBytes;
use metlog_model::merge_status::MergeStatus;
use metlog_model::time::Hour;
use metlog_model::warehouse_status::WarehouseStatus;

/// Formats a line for each table that has or had objects, then the progress of merging and the warnings. Returns an
/// empty string if there is none of these, as before the compactor has first run. `now` is in microseconds.
pub fn describe(status: &WarehouseStatus, merging: Option<&MergeStatus>, now: i64) -> String {
    let line = |[table, size, originals, merged, oldest, lag, expired]: [String; 7]| {
        format!("  {table:<15} {size:>11} {originals:>11} {merged:>9}  {oldest:<10} {lag:>10} {expired:>11}\n")
    };
    let mut text = String::new();
    for (name, table) in status.used_tables() {
        if text.is_empty() {
            text =
                line(["warehouse", "size", "originals", "merged", "oldest", "merge lag", "expired"].map(str::to_owned));
        }
        text += &line([
            name.clone(),
            HumanBytes(table.bytes).to_string(),
            grouped(table.originals),
            grouped(table.merged_objects),
            table.oldest.map(|oldest| Hour::of(oldest).date()).unwrap_or_default(),
            format!("{} min", status.merge_lag_seconds(table, now) / 60),
            HumanBytes(table.expired_bytes).to_string(),
        ]);
    }
    let outlook = merging.iter().flat_map(|it| it.describe(status, now, |bytes| HumanBytes(bytes).to_string()));
    text.extend(outlook.map(|sentence| format!("  {}\n", super::terminal::escape_lines(&sentence))));
    text.extend(status.warnings().iter().map(|warning| format!("  - {}\n", super::terminal::escape_lines(warning))));
    if text.is_empty() { text } else { format!("\n{text}") }
}
