//! `text_hash(text)`: a 64-bit hash of a text. Charts use the hash in place of a user's ID, because a number is cheaper
//! than text to copy, compare and group by.
//!
//! Among a million texts, the chance of any collision is 3 in 100 million.
use crate::functions::simple;
use arrow::array::Int64Array;
use arrow::datatypes::DataType;
use datafusion::common::cast::as_string_array;
use datafusion::logical_expr::ScalarUDF;
use std::sync::Arc;
use twox_hash::XxHash64;

pub(crate) fn function() -> ScalarUDF {
    simple::function("text_hash", vec![DataType::Utf8], DataType::Int64, |arguments| {
        let hash = |text: &str| XxHash64::oneshot(0, text.as_bytes()) as i64;
        Ok(Arc::new(Int64Array::from_unary(as_string_array(&arguments[0])?, hash)))
    })
}
