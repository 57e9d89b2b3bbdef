//! `regexp_extract(text, pattern[, group])`, and corrected forms of DataFusion's functions for regular expressions.
//!
//! `regexp_extract` returns the text captured by a group, or the empty text if nothing matches, as in Hive. The default
//! is the first group, or the whole match if the pattern has no group.
use super::simple;
use arrow::array::{Array, ArrayRef, AsArray, ListBuilder, StringBuilder};
use arrow::datatypes::{DataType, Int64Type};
use datafusion::common::{ScalarValue, exec_datafusion_err, exec_err};
use datafusion::error::Result;
use datafusion::logical_expr::{Expr, ScalarUDF, Signature, TypeSignature, Volatility};
use regex::Regex;
use std::sync::Arc;

/// Keeps the meaning of a pattern of the operator `~`, by putting the pattern in parentheses if DataFusion would
/// rewrite it wrongly.
///
/// DataFusion rewrites a pattern that is plain text to `LIKE`. In `LIKE`, a backslash escapes the next character, so a
/// pattern that matches a backslash changes its meaning. DataFusion also rewrites `.*` to a test that gives false for a
/// null, instead of null. DataFusion leaves a pattern in parentheses alone.
pub(super) fn kept(pattern: Expr) -> Expr {
    match pattern {
        Expr::Literal(ScalarValue::Utf8(Some(text)), metadata) if is_rewritten_wrongly(&text) => {
            Expr::Literal(ScalarValue::Utf8(Some(format!("({text})"))), metadata)
        }
        other => other,
    }
}

/// True if DataFusion's rewrite could change the pattern's meaning (see [`kept`]): for `.*`, and for a pattern that may
/// match a backslash, written as `\\` or by character code.
fn is_rewritten_wrongly(pattern: &str) -> bool {
    pattern == ".*" || [r"\\", r"\x", r"\u", r"\U"].iter().any(|part| pattern.contains(part))
}

/// True if DataFusion may simplify `regexp_like` with this pattern to `~`. It may not if the `~` could then be
/// rewritten wrongly.
pub(super) fn may_be_simplified(pattern: &Expr) -> bool {
    matches!(pattern, Expr::Literal(ScalarValue::Utf8(Some(text)), _) if !is_rewritten_wrongly(text))
}

/// `regexp_match` for a constant pattern, with a null for each group that took no part in the match.
///
/// `regex` is the compiled pattern. The function still takes the pattern as its second argument, unused, so that
/// `EXPLAIN` shows it.
pub(super) fn all_groups(regex: Regex) -> ScalarUDF {
    let list = DataType::new_list(DataType::Utf8, true);
    simple::function("regexp_match", vec![DataType::Utf8; 2], list, move |arguments| {
        let mut lists = ListBuilder::new(StringBuilder::new());
        for text in arguments[0].as_string::<i32>() {
            match text.and_then(|text| regex.captures(text)) {
                Some(groups) => lists.append_value(groups.iter().skip(1).map(|group| group.map(|it| it.as_str()))),
                None => lists.append_null(),
            }
        }
        Ok(Arc::new(lists.finish()))
    })
}

pub(super) fn extract() -> ScalarUDF {
    let forms = vec![
        TypeSignature::Exact(vec![DataType::Utf8, DataType::Utf8]),
        TypeSignature::Exact(vec![DataType::Utf8, DataType::Utf8, DataType::Int64]),
    ];
    let signature = Signature::one_of(forms, Volatility::Immutable);
    simple::costly("regexp_extract", signature, DataType::Utf8, |_| Ok(()), extracted)
}

fn extracted(arrays: &[ArrayRef]) -> Result<ArrayRef> {
    let rows = arrays[0].len();
    let texts = arrays[0].as_string::<i32>();
    let patterns = arrays[1].as_string::<i32>();
    let groups = arrays.get(2).map(|groups| groups.as_primitive::<Int64Type>());
    // Keep the last compiled pattern, because the pattern is nearly always the same for every row.
    let mut compiled: Option<(&str, Regex)> = None;
    let mut found = StringBuilder::with_capacity(rows, 0);
    for row in 0..rows {
        if texts.is_null(row) || patterns.is_null(row) || groups.is_some_and(|groups| groups.is_null(row)) {
            found.append_null();
            continue;
        }
        let pattern = patterns.value(row);
        let regex = match compiled.take() {
            Some((known, regex)) if known == pattern => regex,
            _ => compile("regexp_extract", pattern)?,
        };
        let group = groups.map_or(i64::from(regex.captures_len() > 1), |groups| groups.value(row));
        found.append_value(find(&regex, pattern, texts.value(row), group)?.unwrap_or_default());
        compiled = Some((pattern, regex));
    }
    Ok(Arc::new(found.finish()))
}

pub(super) fn compile(function: &str, pattern: &str) -> Result<Regex> {
    Regex::new(pattern).map_err(|error| {
        let text = error.to_string();
        // The last line of a syntax error has the reason. The earlier lines only point at the place in the pattern.
        let reason = text.lines().next_back().unwrap_or_default().trim_start_matches("error: ").to_owned();
        exec_datafusion_err!("{function}: '{pattern}' is not a regular expression: {reason}")
    })
}

fn find<'t>(regex: &Regex, pattern: &str, text: &'t str, group: i64) -> Result<Option<&'t str>> {
    let groups = regex.captures_len() - 1;
    let Some(group) = usize::try_from(group).ok().filter(|group| *group <= groups) else {
        return exec_err!("regexp_extract: '{pattern}' has {groups} groups, there is no group {group}");
    };
    Ok(match group {
        0 => regex.find(text).map(|found| found.as_str()),
        _ => regex.captures(text).and_then(|found| found.get(group)).map(|found| found.as_str()),
    })
}
