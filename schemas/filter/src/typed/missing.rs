//! Finds the column and field names in the text of a search box that no row has, such as a misspelt `usr` in `usr:u3`.
use super::terms::{Term, rewrite};
use super::{compare, groups};
use crate::anywhere::TEXT;
use crate::places::{exists, key_of};
use crate::units::{self, Dimension, Unit};
use crate::{FILTER_BYTES_MAX, Filter, Operator, short_name, term};
use metlog_model::table::Table;

/// Returns the columns and fields that a filter compares.
pub(crate) fn compared_names(table: Table, filter: &str) -> Vec<String> {
    let mut names = Vec::new();
    rewrite(table, filter, |found| {
        if let Term::Comparison(comparison) = found {
            names.push(comparison.name.clone());
        }
        None
    });
    names
}

/// Returns the names in typed text that stand for no column and for none of the `known` fields.
///
/// `known` lists the fields that the rows have, each with its prefix: `attributes.user`.
///
/// A filter may try several places, as in `attributes.user=u3 or resource_attributes.user=u3`. Few spans
/// have both fields, and the lack of one is no mistake. So a name with a prefix is reported only if all the other names
/// in its `or` are missing too.
pub fn missing_names(table: Table, typed: &str, known: &[String]) -> Vec<String> {
    let Some(Ok(spelled)) = (typed.len() <= FILTER_BYTES_MAX).then(|| groups::spell_out(table, typed)) else {
        return Vec::new();
    };
    let known = &[known, &crate::extraction::fields_in(typed)].concat();
    let are_missing = |names: &[String]| !names.iter().any(|name| exists(table, name, known));
    let mut missing = Vec::new();
    // First check the names without a prefix, each against all the columns and fields that it can stand for.
    let written = rewrite(table, &spelled, |found| {
        let Term::Comparison(comparison) = found else { return None };
        let name = &comparison.name;
        let written = compare(table, comparison);
        let places = written.as_ref().map_or_else(|| vec![name.clone()], |written| compared_names(table, written));
        if let Some(short) = places.first().and_then(|place| short_name::in_column(table, place))
            && let Some(dimension) = Dimension::from_text(&comparison.value.text()).filter(|_| comparison.is_order())
            && units::split(short).is_none()
        {
            missing.extend(missing_unit(table, short, dimension, known));
            // This term is settled, so the second check gets one that names no field.
            return Some(term(TEXT, Operator::Equal, ""));
        }
        if key_of(table, name).is_none() && are_missing(&places) && !missing.contains(name) {
            missing.push(name.clone());
        }
        written
    });
    // Then check the names with a prefix. Split the expanded filter at each top-level `and`, and report a part's first
    // name if all names in the part are missing.
    if missing.is_empty() {
        let parts = Filter::parse(table, &written).map(|filter| filter.parts()).unwrap_or_default();
        let each = parts.iter().map(|part| compared_names(table, &part.to_string()));
        missing.extend(each.filter(|names| are_missing(names)).filter_map(|names| names.into_iter().next()));
        missing.dedup();
    }
    missing
}

/// `took>1s` needs a field whose key says its unit. Returns such a key, `took_ms`, if none of the `known` fields is one.
fn missing_unit(table: Table, name: &str, dimension: Dimension, known: &[String]) -> Option<String> {
    let has_unit = |field: &String| units::split(field).is_some_and(|(stem, _)| short_name::covers(table, name, stem));
    (!known.iter().any(has_unit)).then(|| format!("{name}_{}", Unit::usual(dimension).symbol()))
}
