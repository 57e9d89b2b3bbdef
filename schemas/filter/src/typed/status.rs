//! Translates a search for HTTP status codes, such as `status:503` or `status:5xx`.
use super::terms::Comparison;
use super::{either, fields_named};
use crate::Operator;
use crate::column;
use crate::parse::resolved;
use crate::text::term;
use metlog_model::table::Table;

/// The keys that `status` stands for: those of access logs, OpenTelemetry and pino.
const KEYS: [&str; 6] =
    ["status", "status_code", "statusCode", "http.response.status_code", "http.status_code", "res.statusCode"];

/// Writes out a comparison of `status` with a code, or of a field whose name mentions a status with a class of codes.
/// Returns `None` for any other comparison.
pub(super) fn write_out(table: Table, comparison: &Comparison, known: &[String]) -> Option<String> {
    let Comparison { name, operator, value, is_respelled } = comparison;
    // Metrics often have the class itself as a tag.
    let map = column::maps(table).into_iter().next().filter(|_| table != Table::Metrics)?;
    let is_negated = operator.is_negative();
    let operator = if is_negated { operator.negated() } else { *operator };
    let (operator, value) = match *value.text().to_ascii_lowercase().as_bytes() {
        [b'0'..=b'9', b'0'..=b'9', b'0'..=b'9'] if name == "status" => (operator, value.text()),
        [digit @ b'1'..=b'5', b'x', b'x']
            if operator == Operator::Equal && name.to_ascii_lowercase().contains("status") =>
        {
            // Some programs log the class itself.
            (Operator::Matches, format!("^{}[0-9x][0-9x]$", char::from(digit)))
        }
        _ => return None,
    };
    let mut fields = match resolved(table, name) {
        _ if name == "status" => {
            let usual = KEYS.map(|key| format!("{map}.{key}"));
            let others = fields_named(table, name, known).into_iter();
            usual.iter().cloned().chain(others.filter(|it| known.contains(it) && !usual.contains(it))).collect()
        }
        // `fields.status=5xx` is a filter already, and so keeps its meaning.
        Some(column) if column.key.is_none() || !is_respelled => return None,
        Some(_) => vec![name.clone()],
        None => fields_named(table, name, known),
    };
    if fields.iter().any(|field| known.contains(field)) {
        fields.retain(|field| known.contains(field));
    }
    let any = either(fields.iter().map(|field| term(field, operator, &value)).collect());
    Some(if is_negated { format!("not {any}") } else { any })
}
