//! Searches the values of a row's fields for a word.
//!
//! The [labels](is_label) that say where a row comes from are left out. Most rows of a sender share these labels, so
//! `product` would find all rows of the environment `production`, and `-product` would hide them.
use arrow::array::{Array, AsArray};
use arrow::buffer::BooleanBuffer;
use regex::Regex;

/// The SQL function that searches a map like [`matching`].
pub const FUNCTION: &str = "any_field_matches";

/// Saved searches depend on these two lists, so the lists must not change.
const LABEL_PREFIXES: [&str; 7] = ["resource.", "scope.", "label.", "log.file.", "service.", "k8s.", "kubernetes."];
const LABELS: [&str; 9] =
    ["k8s", "kubernetes", "namespace", "pod", "container", "node", "owner", "owner.kind", "stream"];

/// True for the key of a field that says where a row comes from.
pub fn is_label(key: &[u8]) -> bool {
    LABEL_PREFIXES.iter().any(|prefix| key.starts_with(prefix.as_bytes()))
        || LABELS.iter().any(|label| key == label.as_bytes())
}

/// Returns, for each map, whether `pattern` matches the value of a field that is no label. Returns `None` unless the
/// column has maps of texts.
pub fn matching(maps: &dyn Array, pattern: &Regex) -> Option<BooleanBuffer> {
    let maps = maps.as_map_opt()?;
    let keys = maps.keys().as_string_opt::<i32>()?;
    let values = maps.values().as_string_opt::<i32>()?;
    let matches =
        |at: usize| values.is_valid(at) && pattern.is_match(values.value(at)) && !is_label(keys.value(at).as_bytes());
    let ends = maps.value_offsets();
    let has_match = |row: usize| maps.is_valid(row) && (ends[row] as usize..ends[row + 1] as usize).any(matches);
    Some(BooleanBuffer::collect_bool(maps.len(), has_match))
}
