//! Gives texts the order of the numbers that they spell, by a prefix that is taken off again afterwards.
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

/// The hexadecimal digits of a [`rank`].
const PREFIX_BYTES: usize = 20;

/// The functions that the calls below use.
pub(crate) fn functions() -> Vec<Arc<ScalarUDF>> {
    let mut functions = Vec::new();
    for call in [add_prefix(lit("")), choose(Vec::new()), compare(lit(""), lit(""))] {
        if let Expr::ScalarFunction(call) = call {
            functions.push(call.func);
        }
    }
    functions
}

/// The result is null for a text that is no number.
pub(crate) fn add_prefix(text: Expr) -> Expr {
    simple::function(ADD_PREFIX, vec![DataType::Utf8], DataType::Utf8, prefixed).call(vec![text])
}

/// Takes a text and a prefixed number. The result is the text, unless that is a number too.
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

/// -1, 0 or 1: the order of two texts as numbers if both are, and otherwise as texts.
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

/// Reads a text as a cast does.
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

/// Rises with the number. Its last 16 bits tell apart the long integers that have the same double.
fn rank(text: &str, number: f64) -> u128 {
    let rounded = if number.is_sign_negative() { !number.to_bits() } else { (-number).to_bits() };
    let remainder = text.parse::<i128>().map_or(0, |exact| exact.saturating_sub(number as i128));
    (u128::from(rounded) << 16) | (remainder.clamp(-0x8000, 0x7fff) + 0x8000).unsigned_abs()
}
