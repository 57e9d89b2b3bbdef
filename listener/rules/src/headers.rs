//! Keeps rules from dropping a message of syslog or journald only because of what its text says.
//!
//! Such a message has a severity and fields from its *header*, and more from its text. A rule may have been written
//! for headers alone, so without [`Rule::sees_syslog_text`] it drops only a message that rules would also drop by its
//! header. While there is such a rule, the parser puts a [mark](metlog_logs::parse::marked_priority) between the two
//! kinds of fields.
use super::Rule;
use metlog_filter::row::Row;
use metlog_logs::parse::marked_priority;
use metlog_model::table::Table;

/// The columns that a message's text can change.
const COLUMNS: [&str; 4] = ["severity", "fields", "service", "exception"];

/// The rules that would drop more messages with [`Rule::sees_syslog_text`].
pub fn blind_to_syslog_text(rules: &[Rule]) -> Vec<&Rule> {
    let mut blind = Vec::new();
    // A rule can pass on what the text says to any later one, for example as a logger.
    let mut is_passed_on = false;
    for rule in rules.iter().filter(|rule| rule.filter.table() == Table::Messages) {
        let sql = rule.filter.to_sql();
        let selects_by_text = COLUMNS.iter().any(|column| sql.contains(column));
        if !rule.drops {
            let reads_field = rule.extract_from.is_some() || rule.payload_from.is_some() || rule.logger_from.is_some();
            is_passed_on |= selects_by_text || reads_field || rule.time_from.is_some();
        } else if !rule.sees_syslog_text && (selects_by_text || is_passed_on) {
            blind.push(rule);
        }
    }
    blind
}

pub(super) fn has_mark(row: &Row<'_>) -> bool {
    row.own.iter().any(|(key, _)| marked_priority(key).is_some())
}

/// Removes the row's mark, if it has one, and returns the row as its header alone gives it.
pub(super) fn take_mark<'a>(row: &mut Row<'a>) -> Option<Row<'a>> {
    let (at, severity) = row.own.iter().enumerate().find_map(|(at, (key, _))| Some((at, marked_priority(key)?)))?;
    row.own.remove(at);
    let mut by_header = Row { severity, ..row.clone() };
    by_header.own.truncate(at);
    Some(by_header)
}
