//! Adds the missing seconds to a text that is about to be parsed as a time, because Arrow's parser requires them:
//! `2019-01-22 00:28+01` becomes `2019-01-22 00:28:00+01`.
use crate::functions::simple;
use arrow::array::{ArrayRef, AsArray, StringArray};
use arrow::datatypes::DataType;
use datafusion::error::Result;
use datafusion::logical_expr::ScalarUDF;
use std::borrow::Cow;
use std::sync::Arc;

pub(crate) const NAME: &str = "with_seconds";

/// The format of a time up to its minutes, with 0 for any digit.
const TO_THE_MINUTE: &str = "0000-00-00 00:00";

/// Returns the function that applies [`completed`] to each text.
pub(crate) fn function() -> ScalarUDF {
    simple::hidden(NAME, DataType::Utf8, complete_each)
}

/// Returns `text` with `:00` after the minutes if it is a time without seconds, and otherwise unchanged.
pub(crate) fn completed(text: &str) -> Cow<'_, str> {
    match split_after_minutes(text) {
        Some((time, zone)) => format!("{time}:00{zone}").into(),
        None => text.into(),
    }
}

fn split_after_minutes(text: &str) -> Option<(&str, &str)> {
    let (time, zone) = text.split_at_checked(TO_THE_MINUTE.len())?;
    let fits = |(found, wanted): (u8, u8)| match wanted {
        b'0' => found.is_ascii_digit(),
        b' ' => matches!(found, b' ' | b'T' | b't'),
        _ => found == wanted,
    };
    let lacks_seconds = zone.is_empty() || zone.starts_with([' ', '+', '-', 'Z', 'z']);
    (lacks_seconds && time.bytes().zip(TO_THE_MINUTE.bytes()).all(fits)).then_some((time, zone))
}

fn complete_each(arguments: &[ArrayRef]) -> Result<ArrayRef> {
    let texts = arguments[0].as_string::<i32>();
    if texts.iter().flatten().all(|text| split_after_minutes(text).is_none()) {
        return Ok(Arc::clone(&arguments[0]));
    }
    Ok(Arc::new(texts.iter().map(|text| text.map(completed)).collect::<StringArray>()))
}
