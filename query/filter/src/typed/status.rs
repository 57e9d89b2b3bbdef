//! Translates a search for a class of HTTP status codes, such as `status:5xx`.
use super::terms::Comparison;
use super::{either, fields_named};
use crate::column;
use crate::parse::resolved;
use crate::text::term;
use metlog_model::table::Table;

/// The keys that `status` stands for: those of access logs, OpenTelemetry and pino.
const KEYS: [&str; 6] =
    ["status", "status_code", "statusCode", "http.response.status_code", "http.status_code", "res.statusCode"];

/// Writes out a comparison of a field whose name mentions a status with a class of codes. Returns `None` for any other
/// comparison.
pub(super) fn of_class(table: Table, comparison: &Comparison, known: &[String]) -> Option<String> {
    let Comparison { name, operator, value, is_respelled } = comparison;
    // Metrics often have the class itself as a tag.
    let map = column::maps(table).into_iter().next().filter(|_| table != Table::Metrics)?;
    let [digit @ b'1'..=b'5', b'x', b'x'] = *value.text().to_ascii_lowercase().as_bytes() else { return None };
    if !name.to_ascii_lowercase().contains("status") || !matches!(*operator, "=" | "!=") {
        return None;
    }
    let mut fields = match resolved(table, name) {
        _ if name == "status" => KEYS.map(|key| format!("{map}.{key}")).into(),
        // `fields.status=5xx` is a filter already, and so keeps its meaning.
        Some(column) if column.key.is_none() || !is_respelled => return None,
        Some(_) => vec![name.clone()],
        None => fields_named(table, name, known),
    };
    if fields.iter().any(|field| known.contains(field)) {
        fields.retain(|field| known.contains(field));
    }
    // Some programs log the class itself.
    let pattern = format!("^{}[0-9x][0-9x]$", char::from(digit));
    let any = either(fields.iter().map(|field| term(field, "~", &pattern)).collect());
    Some(if *operator == "=" { any } else { format!("not {any}") })
}
