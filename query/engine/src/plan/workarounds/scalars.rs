//! Replaces the scalar function calls for which DataFusion would lose digits, a part of a time, or a capture group of a
//! regular expression.
use super::refused;
use crate::functions::{match_all_groups, simple};
use crate::plan::operands::text;
use arrow::array::{AsArray, Float64Array, Int64Array};
use arrow::datatypes::{DataType, Float64Type};
use datafusion::common::{DFSchema, ScalarValue};
use datafusion::error::Result;
use datafusion::functions::string::replace;
use datafusion::logical_expr::{Expr, ExprSchemable, Operator, binary_expr, cast, lit};
use regex::Regex;
use std::sync::Arc;

/// Below this many seconds, a double is precise to the nanosecond.
const PRECISE_SECONDS_MAX: f64 = 1e6;

/// Returns an expression of the same type that replaces a call, or `None` if the call can stay. Runs before type
/// coercion.
pub(super) fn replacement(expr: &Expr, schema: &DFSchema) -> Result<Option<Expr>> {
    let Expr::ScalarFunction(call) = expr else { return Ok(None) };
    let replacement = match (call.name(), &call.args[..]) {
        // DataFusion divides natural logarithms, so that `floor(log(1000))` would be 2.
        ("log", [value]) => logarithm(&lit(10_i64), value),
        ("log", [base, value]) => logarithm(base, value),
        ("regexp_match", [value, pattern]) => text(pattern).and_then(|pattern| with_optional_groups(value, pattern)),
        ("regexp_match", [value, pattern, flags]) => text(pattern)
            .zip(text(flags))
            .and_then(|(pattern, flags)| with_optional_groups(value, &format!("(?{flags}){pattern}"))),
        ("to_timestamp", [seconds]) if matches!(seconds.get_type(schema), Ok(DataType::Float64)) => {
            Some(in_nanos(seconds.clone()))
        }
        ("to_char", [value, format])
            if matches!(value.get_type(schema), Ok(DataType::Duration(_) | DataType::Interval(_)))
                && text(format).is_some_and(|format| format.contains('%')) =>
        {
            return Err(refused("a format for a length of time", "take its parts with extract").into());
        }
        (name, [value, formats @ ..])
            if (name.starts_with("to_timestamp") || name == "to_unixtime")
                && value.get_type(schema).is_ok_and(|kind| kind.is_string()) =>
        {
            return Ok(with_whole_time(value.clone(), formats)?.map(|arguments| call.func.call(arguments)));
        }
        _ => None,
    };
    Ok(replacement.and_then(|value| Some(cast(value, expr.get_type(schema).ok()?))))
}

/// Returns an exact logarithm for the constant bases 2 and 10. DataFusion's `log2` and `log10` are avoided. The planner
/// may ask a function whether it keeps the order of its input, and these two fail at that if the input's range is
/// unknown.
fn logarithm(base: &Expr, value: &Expr) -> Option<Expr> {
    let takes = vec![DataType::Float64];
    let function = match base.as_literal()?.cast_to(&DataType::Float64).ok()? {
        ScalarValue::Float64(Some(2.0)) => simple::function("binary_log", takes, DataType::Float64, |arguments| {
            let results: Float64Array = arguments[0].as_primitive::<Float64Type>().unary(f64::log2);
            Ok(Arc::new(results))
        }),
        ScalarValue::Float64(Some(10.0)) => simple::function("common_log", takes, DataType::Float64, |arguments| {
            let results: Float64Array = arguments[0].as_primitive::<Float64Type>().unary(f64::log10);
            Ok(Arc::new(results))
        }),
        _ => return None,
    };
    Some(function.call(vec![cast(value.clone(), DataType::Float64)]))
}

/// Replaces `regexp_match` if the pattern has optional groups. Arrow leaves out a group that took no part in the match,
/// which gives each later group the wrong number.
fn with_optional_groups(value: &Expr, pattern: &str) -> Option<Expr> {
    let regex = Regex::new(pattern).ok()?;
    let has_optional = regex.static_captures_len() != Some(regex.captures_len());
    has_optional.then(|| match_all_groups(regex).call(vec![cast(value.clone(), DataType::Utf8), lit(pattern)]))
}

/// Builds a call that rounds seconds to whole nanoseconds. DataFusion keeps a double's representation error, so that
/// 1798500001.123 seconds would end in .122999.
fn in_nanos(seconds: Expr) -> Expr {
    let function = simple::function("in_nanos", vec![DataType::Float64], DataType::Int64, |arguments| {
        let nanos: Int64Array = arguments[0].as_primitive::<Float64Type>().unary(rounded_nanos);
        Ok(Arc::new(nanos))
    });
    function.call(vec![seconds])
}

fn rounded_nanos(seconds: f64) -> i64 {
    if seconds.abs() < PRECISE_SECONDS_MAX {
        return (seconds * 1e9).round() as i64;
    }
    ((seconds * 1e6).round() as i64).saturating_mul(1_000)
}

/// Returns new arguments for `to_timestamp` and its like, if the given `formats` would lose a part of the time. Returns
/// `None` if the arguments can stay.
fn with_whole_time(mut value: Expr, formats: &[Expr]) -> Result<Option<Vec<Expr>>> {
    let Some(written) = formats.iter().map(text).collect::<Option<Vec<&str>>>() else { return Ok(None) };
    // DataFusion reads an incomplete time of day as midnight. So a 12-hour clock without AM or PM is refused. If a
    // format has hours but no minutes, `00 ` is put before the text, and read as the minutes.
    if written.iter().any(|format| has_specifier(format, &['I', 'l']) && !has_specifier(format, &['p', 'P'])) {
        return Err(refused("a format with a 12-hour clock but no %p", "add %p for AM or PM, or use %H").into());
    }
    let lacks_minutes = |format: &str| has_specifier(format, &['H', 'k', 'I', 'l']) && !has_specifier(format, &['M']);
    let mut formats: Vec<String> = written.iter().copied().map(String::from).collect();
    if written.iter().copied().any(lacks_minutes) {
        value = binary_expr(lit("00 "), Operator::StringConcat, value);
        for format in &mut formats {
            let minutes = if lacks_minutes(format.as_str()) { "%M " } else { "00 " };
            format.insert_str(0, minutes);
        }
    }
    // `%f` would read `.5` as 5 nanoseconds. `%.f` reads a fraction, but only after a point.
    if written.iter().any(|format| format.contains(",%f")) {
        value = replace().call(vec![value, lit(","), lit(".")]);
        formats = formats.iter().map(|format| format.replace(',', ".")).collect();
    }
    formats = formats.iter().map(|format| format.replace(".%f", "%.f")).collect();
    if formats == written {
        return Ok(None);
    }
    Ok(Some(std::iter::once(value).chain(formats.into_iter().map(lit)).collect()))
}

fn has_specifier(format: &str, letters: &[char]) -> bool {
    format.split('%').skip(1).any(|rest| rest.trim_start_matches(['-', '_', '0']).starts_with(letters))
}
