//! The fields that a search finds without being told their keys: fields that describe an exception, and fields that
//! hold an ID.
//!
//! The search index stores what these rules select, so changing a rule requires a new format of the index.
use arrow::array::{Array, AsArray, MapArray, StringArray, StringBuilder};
use std::ops::Range;

/// The first parts of the keys that describe an exception. For example, OpenTelemetry has `exception.type`, and the
/// Elastic Common Schema has `error.message`. The Node.js loggers pino and winston write `err.stack` and `stack`.
const EXCEPTION_KEYS: [&str; 7] = ["exception", "exc_info", "error", "err", "stack", "stacktrace", "stack_trace"];
/// Stands between the values of a row's exception fields.
pub const SEPARATOR: &str = "\n";

/// True for a value that looks like the ID of a trace or a request: 8 to 128 ASCII letters, digits, `-` or `_`, with at
/// least one digit.
pub fn is_id(value: &str) -> bool {
    (8..=128).contains(&value.len())
        && value.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_')
        && value.bytes().any(|byte| byte.is_ascii_digit())
}

/// True for the key of a field that describes an exception, or that is nested in one.
pub fn is_exception_key(key: &[u8]) -> bool {
    // Nearly all keys fail here, and this runs for every field of every row.
    if !matches!(key.first(), Some(b'e' | b'E' | b's' | b'S')) {
        return false;
    }
    let first = key.split(|byte| matches!(byte, b'.' | b'[' | b'#')).next().unwrap_or_default();
    EXCEPTION_KEYS.iter().any(|name| name.as_bytes().eq_ignore_ascii_case(first))
}

/// Joins the values of each row's exception fields; a row without any gets the empty text. Returns `None` unless the
/// column has maps of texts, or lists of events with such attributes.
pub fn exception_texts(column: &dyn Array) -> Option<StringArray> {
    let Some(events) = column.as_list_opt::<i32>() else {
        return join(column.as_map_opt()?, column, |row| row..row + 1);
    };
    let maps = events.values().as_struct_opt()?.column_by_name("attributes")?.as_map_opt()?;
    let ends = events.value_offsets();
    join(maps, column, |row| ends[row] as usize..ends[row + 1] as usize)
}

fn join(maps: &MapArray, rows: &dyn Array, maps_of: impl Fn(usize) -> Range<usize>) -> Option<StringArray> {
    let keys = maps.keys().as_string_opt::<i32>()?;
    let values = maps.values().as_string_opt::<i32>()?;
    let mut texts = StringBuilder::with_capacity(rows.len(), 0);
    let mut found = Vec::new();
    let ends = maps.value_offsets();
    for row in 0..rows.len() {
        let own = if rows.is_valid(row) { maps_of(row) } else { 0..0 };
        let entries = ends[own.start] as usize..ends[own.end] as usize;
        let wanted = entries.filter(|at| is_exception_key(keys.value(*at).as_bytes()) && values.is_valid(*at));
        found.clear();
        found.extend(wanted.map(|at| values.value(at)));
        texts.append_value(found.join(SEPARATOR));
    }
    Some(texts.finish())
}
