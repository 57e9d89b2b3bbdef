//! Compares a field's text with an integer that a double would round, such as a time in nanoseconds or a 64-bit ID.
//!
//! Both sides are first compared as doubles, like any other numbers, because indexes can answer that comparison. If the
//! doubles are equal, both sides are compared again, as SQL's exact decimals. If SQL cannot cast the text to a decimal,
//! as with `1.7e18`, the two count as equal.
//!
//! For example, `9007199254740993` and `9007199254740992` round to the same double, so only the second step finds that
//! the first is greater.
use super::expression::Order;
use arrow::array::{AsArray, StringArray};
use arrow::compute::cast;
use arrow::compute::kernels::cast_utils::Parser;
use arrow::datatypes::{DataType, Decimal128Type, Float64Type};
use std::cmp::Ordering;

/// The total number of digits in the decimals.
const PRECISION: u8 = 38;
/// How many of these digits follow the decimal point.
const SCALE: u8 = 6;

/// From this magnitude on, two different integers can round to the same double.
const FIRST_ROUNDED: u128 = 1 << f64::MANTISSA_DIGITS;

/// Parses an integer that a double may round but that fits the decimals. Returns `None` for any other text.
pub(super) fn parse(text: &str) -> Option<i128> {
    let end = 10_u128.pow(u32::from(PRECISION - SCALE));
    text.parse().ok().filter(|number: &i128| (FIRST_ROUNDED..end).contains(&number.unsigned_abs()))
}

/// Returns whether `text` is a number that compares with `bound` as `order` requires.
pub(super) fn passes(text: &str, order: Order, bound: i128) -> bool {
    let Some(rounded) = Float64Type::parse(text) else { return false };
    let exactly = || decimal(text).map_or(Ordering::Equal, |exact| exact.cmp(&(bound * 10_i128.pow(SCALE.into()))));
    order.allows(rounded.total_cmp(&(bound as f64)).then_with(exactly))
}

/// Casts text to a decimal exactly as SQL does.
fn decimal(text: &str) -> Option<i128> {
    let decimals = cast(&StringArray::from(vec![text]), &DataType::Decimal128(PRECISION, SCALE as i8)).ok()?;
    decimals.as_primitive_opt::<Decimal128Type>()?.iter().next()?
}

/// Returns the SQL equivalent of [`passes`] for the text expression `value`. The condition is null if the text is not a
/// number.
pub(super) fn condition(value: &str, order: Order, bound: i128) -> String {
    let double = format!("try_cast({value} as double)");
    let rounded = format!("{:?}", bound as f64);
    let decimal = format!("decimal({PRECISION}, {SCALE})");
    let exact = format!("try_cast({value} as {decimal}) {} cast('{bound}' as {decimal})", order.operator());
    let beyond = if order.allows(Ordering::Greater) { ">" } else { "<" };
    let if_no_decimal = order.allows(Ordering::Equal);
    format!("({double} {beyond}= {rounded} and ({double} {beyond} {rounded} or coalesce({exact}, {if_no_decimal})))")
}
