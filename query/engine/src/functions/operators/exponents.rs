//! Writes out the exponent of a number such as `5e-05`, which Arrow cannot cast to a decimal. The digits are moved as
//! text, so none is lost.
use crate::functions::simple;
use arrow::array::{AsArray, StringArray};
use arrow::datatypes::DataType;
use datafusion::logical_expr::ScalarUDF;
use std::borrow::Cow;
use std::sync::Arc;

pub(crate) const NAME: &str = "without_exponent";

/// The most zeros that an exponent adds, and the most places that are kept. No decimal has so many digits, so more could
/// not change the result of a cast.
const DIGITS_MAX: usize = 40;

pub(crate) fn function() -> ScalarUDF {
    simple::function(NAME, vec![DataType::Utf8], DataType::Utf8, |arguments| {
        let texts = arguments[0].as_string::<i32>();
        if !texts.iter().flatten().any(|text| text.contains(['e', 'E'])) {
            return Ok(Arc::clone(&arguments[0]));
        }
        let plain = |text| written_out(text).map_or(Cow::Borrowed(text), Cow::Owned);
        Ok(Arc::new(texts.iter().map(|text| text.map(plain)).collect::<StringArray>()))
    })
}

/// Returns `None` unless the text is a number with an exponent.
fn written_out(text: &str) -> Option<String> {
    let (mantissa, exponent) = text.trim().split_once(['e', 'E'])?;
    let unsigned = mantissa.strip_prefix(['+', '-']).unwrap_or(mantissa);
    let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
    let digits = [whole, fraction].concat();
    if digits.is_empty() || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }

    let sign = if mantissa.starts_with('-') { "-" } else { "" };
    let zeros = |count: i64| "0".repeat(DIGITS_MAX.min(count.unsigned_abs() as usize));
    let point = whole.len() as i64 + i64::from(exponent.parse::<i32>().ok()?);
    Some(match usize::try_from(point).map(|point| digits.split_at_checked(point)) {
        Ok(Some((whole, fraction))) => format!("{sign}0{whole}.{fraction:.DIGITS_MAX$}0"),
        Ok(None) => format!("{sign}{digits}{}", zeros(point - digits.len() as i64)),
        Err(_) => format!("{sign}0.{:.DIGITS_MAX$}", zeros(point) + &digits),
    })
}
