//! Gives texts the order of the numbers that they spell, by a prefix that is taken off again afterwards.
use crate::functions::simple;
use arrow::array::{ArrayRef, AsArray, StringArray, StringBuilder};
use arrow::datatypes::{DataType, Float64Type};
use datafusion::error::Result;
use datafusion::logical_expr::{Expr, cast};
use std::fmt::Write;
use std::sync::Arc;

pub(crate) const ADD_PREFIX: &str = "in_number_order";
pub(crate) const REMOVE_PREFIX: &str = "as_written";

/// The hexadecimal digits of a [`rank`].
const PREFIX_BYTES: usize = 20;

/// Like any cast, it fails for a text that is no number.
pub(crate) fn add_prefix(text: Expr) -> Expr {
    let function = simple::function(ADD_PREFIX, vec![DataType::Utf8, DataType::Float64], DataType::Utf8, prefixed);
    function.call(vec![text.clone(), cast(text, DataType::Float64)])
}

pub(crate) fn remove_prefix(text: Expr) -> Expr {
    let function = simple::function(REMOVE_PREFIX, vec![DataType::Utf8], DataType::Utf8, |arguments| {
        let texts = arguments[0].as_string::<i32>().iter();
        Ok(Arc::new(texts.map(|text| text?.get(PREFIX_BYTES..)).collect::<StringArray>()))
    });
    function.call(vec![text])
}

fn prefixed(arguments: &[ArrayRef]) -> Result<ArrayRef> {
    let mut results = StringBuilder::new();
    for (text, number) in arguments[0].as_string::<i32>().iter().zip(arguments[1].as_primitive::<Float64Type>()) {
        match text.zip(number) {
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
