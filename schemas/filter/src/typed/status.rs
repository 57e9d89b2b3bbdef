//! Translates a search for HTTP status codes, such as `status:503` or `status:5xx`.
use super::terms::Comparison;
use crate::Operator;
use crate::parse::resolved;
use crate::places::key_of;
use crate::short_name;
use crate::text::term;
use metlog_model::table::Table;

/// Writes out a comparison of `status` with a code, or of a field whose name mentions a status with a class of codes.
/// Returns `None` for any other comparison.
pub(super) fn write_out(table: Table, comparison: &Comparison) -> Option<String> {
    let Comparison { name, operator, value, is_respelled } = comparison;
    let (operator, value) = match *value.text().to_ascii_lowercase().as_bytes() {
        [b'0'..=b'9', b'0'..=b'9', b'0'..=b'9'] if name == "status" => (*operator, value.text()),
        [digit @ b'1'..=b'5', b'x', b'x'] if operator.is_equality() && name.to_ascii_lowercase().contains("status") => {
            let operator = if operator.is_negative() { Operator::NotMatches } else { Operator::Matches };
            // Some programs log the class itself.
            (operator, format!("^{}[0-9x][0-9x]$", char::from(digit)))
        }
        _ => return None,
    };
    let column = match key_of(table, name) {
        // `fields.status=5xx` is a filter already, and so keeps its meaning.
        Some(_) => is_respelled.then(|| name.clone())?,
        // The column `status` of spans has no codes.
        None if name == "status" || resolved(table, name).is_none() => short_name::column(table, name)?,
        None => return None,
    };
    Some(term(&column, operator, &value))
}
