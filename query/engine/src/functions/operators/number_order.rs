//! Functions that order texts by the numbers that they spell, so that `'9'` comes before `'10'`.
//!
//! `add_prefix` puts a fixed-width key before each numeric text. The keys sort as the numbers do, so ordinary text
//! comparisons such as `max` give the numeric order. `choose` takes the prefix off again.
use crate::functions::simple;
use arrow::array::{ArrayRef, AsArray, Int8Array, StringArray, StringBuilder};
use arrow::compute::kernels::cast_utils::Parser;
use arrow::datatypes::{DataType, Float64Type};
use datafusion::error::Result;
use datafusion::logical_expr::{Expr, ScalarUDF, lit};
use std::cmp::Ordering;
use std::fmt::Write;
use std::sync::Arc;

pub(crate) const ADD_PREFIX: &str = "in_number_order";
pub(crate) const CHOOSE: &str = "number_or_text";

/// The length of a prefix, which is a [`rank`] in hexadecimal digits.
const PREFIX_BYTES: usize = 20;

/// Returns the functions that `add_prefix`, `choose` and `compare` build calls of.
pub(crate) fn functions() -> Vec<Arc<ScalarUDF>> {
    let mut functions = Vec::new();
    for call in [add_prefix(lit("")), choose(Vec::new()), compare(lit(""), lit(""))] {
        if let Expr::ScalarFunction(call) = call {
            functions.push(call.func);
        }
    }
    functions
}

/// Builds a call that puts the sort key before a numeric text. The call gives null for text that is not a number.
pub(crate) fn add_prefix(text: Expr) -> Expr {
    simple::function(ADD_PREFIX, vec![DataType::Utf8], DataType::Utf8, prefixed).call(vec![text])
}

/// Builds a call that picks between two extremes: one in text order, and one in numeric order with its prefix. If the
/// first is a number, the call gives the second without the prefix. Otherwise the call gives the first.
pub(crate) fn choose(extremes: Vec<Expr>) -> Expr {
    let function = simple::function(CHOOSE, vec![DataType::Utf8; 2], DataType::Utf8, |arguments| {
        let pairs = arguments[0].as_string::<i32>().iter().zip(arguments[1].as_string::<i32>());
        let chosen = pairs.map(|(text, prefixed)| match number(text?) {
            Some(_) => prefixed?.get(PREFIX_BYTES..),
            None => text,
        });
        Ok(Arc::new(chosen.collect::<StringArray>()))
    });
    function.call(extremes)
}

/// Builds a call that compares two texts and gives -1, 0 or 1. The texts are compared as numbers if both are numbers,
/// and otherwise as text.
pub(crate) fn compare(left: Expr, right: Expr) -> Expr {
    let function = simple::function("compare_texts", vec![DataType::Utf8; 2], DataType::Int8, |arguments| {
        let pairs = arguments[0].as_string::<i32>().iter().zip(arguments[1].as_string::<i32>());
        Ok(Arc::new(pairs.map(|(left, right)| Some(order(left?, right?) as i8)).collect::<Int8Array>()))
    });
    function.call(vec![left, right])
}

fn order(left: &str, right: &str) -> Ordering {
    let by_number = number(left).zip(number(right)).map(|(one, other)| rank(left, one).cmp(&rank(right, other)));
    by_number.unwrap_or(Ordering::Equal).then(left.cmp(right))
}

/// Parses text as a cast to a double does, except that NaN is not a number.
fn number(text: &str) -> Option<f64> {
    Float64Type::parse(text).filter(|number| !number.is_nan())
}

fn prefixed(arguments: &[ArrayRef]) -> Result<ArrayRef> {
    let mut results = StringBuilder::new();
    for text in arguments[0].as_string::<i32>() {
        match text.zip(text.and_then(number)) {
            Some((text, number)) => {
                write!(results, "{:0PREFIX_BYTES$x}", rank(text, number))?;
                results.append_value(text);
            }
            None => results.append_null(),
        }
    }
    Ok(Arc::new(results.finish()))
}

/// Returns a key that sorts as the number does. The key's last 16 bits distinguish long integers that round to the same
/// double.
fn rank(text: &str, number: f64) -> u128 {
    let rounded = if number.is_sign_negative() { !number.to_bits() } else { (-number).to_bits() };
    let remainder = text.parse::<i128>().map_or(0, |exact| exact.saturating_sub(number as i128));
    (u128::from(rounded) << 16) | (remainder.clamp(-0x8000, 0x7fff) + 0x8000).unsigned_abs()
}
