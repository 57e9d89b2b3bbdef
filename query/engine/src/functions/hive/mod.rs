//! The scalar functions of Apache Hive, such as `datediff` and `parse_url`. As in Hive, text that cannot be parsed
//! gives null.
//!
//! A Hive function is added only if its name has no other meaning in DataFusion. The exceptions are `lpad`, `rpad` and
//! `repeat`, which replace DataFusion's versions.
//!
//! The crate `datafusion-spark` is not used, because it has only half of the needed functions and would add 28,000
//! lines to every build.
mod arguments;
pub(crate) mod dates;
mod digests;
pub(super) mod nulls;
mod padding;
mod texts;

use super::listed::Growth;
use super::{growth, simple};
use crate::walk::Walk;
use arrow::array::{Array, ArrayRef, AsArray, Int32Array};
use arrow::compute::DatePart;
use arrow::datatypes::DataType;
use datafusion::common::{DFSchema, ScalarValue, exec_err};
use datafusion::error::Result;
use datafusion::functions::expr_fn::nullif;
use datafusion::functions_nested::string::array_to_string_udf;
use datafusion::logical_expr::TypeSignature::{self, Any, Exact};
use datafusion::logical_expr::expr::ScalarFunction;
use datafusion::logical_expr::{Expr, ExprSchemable, ScalarUDF, lit};
use padding::Side;
use std::sync::Arc;

pub(super) const SUBSTRING: &str = "substr_from_either_end";

pub(super) fn functions() -> Vec<Arc<ScalarUDF>> {
    use DataType::{Date32, Int32, Int64, Utf8};
    let texts = |count: usize| Exact(vec![Utf8; count]);
    let list = || DataType::new_list(Utf8, true);
    let part = |name, evaluate| simple::with_forms(name, usually(&[Utf8], 1), Int32, evaluate);
    let shift = |name, evaluate| simple::with_forms(name, usually(&[Date32, Int64], 2), Date32, evaluate);
    let pad = |name, evaluate| simple::with_forms(name, usually(&[Utf8, Int64, Utf8], 2), Utf8, evaluate);
    let fixed = [
        simple::with_forms("size", usually(&[list()], 1), Int32, size),
        simple::with_forms("datediff", usually(&[Date32, Date32], 2), Int32, dates::difference),
        shift("date_add", |arguments| dates::shift(arguments, i64::checked_add)),
        shift("date_sub", |arguments| dates::shift(arguments, i64::checked_sub)),
        simple::with_forms("unix_timestamp", usually(&[Utf8, Utf8], 1), Int64, dates::unix_timestamp),
        part("year", |times| dates::part(times, DatePart::Year)),
        part("quarter", |times| dates::part(times, DatePart::Quarter)),
        part("month", |times| dates::part(times, DatePart::Month)),
        part("weekofyear", |times| dates::part(times, DatePart::WeekISO)),
        part("day", |times| dates::part(times, DatePart::Day)),
        part("dayofmonth", |times| dates::part(times, DatePart::Day)),
        part("dayofweek", |times| dates::part(times, DatePart::DayOfWeekSunday1)),
        part("hour", |times| dates::part(times, DatePart::Hour)),
        part("minute", |times| dates::part(times, DatePart::Minute)),
        part("second", |times| dates::part(times, DatePart::Second)),
    ];
    let growing = [
        simple::with_forms("split", vec![texts(2)], list(), texts::split),
        simple::with_forms("parse_url", vec![texts(2), texts(3)], Utf8, texts::parse_url),
        simple::with_forms("locate", usually(&[Utf8, Utf8, Int64], 2), Int32, texts::locate),
        pad("lpad", |arguments| padding::pad(arguments, Side::Left)),
        pad("rpad", |arguments| padding::pad(arguments, Side::Right)),
        simple::with_forms("repeat", usually(&[Utf8, Int64], 2), Utf8, padding::repeat),
        simple::with_forms("hex", usually(&[Utf8], 1), Utf8, digests::hex),
        simple::with_forms("md5", usually(&[Utf8], 1), Utf8, digests::md5),
        simple::with_forms("sha2", usually(&[Utf8, Int64], 2), Utf8, digests::sha2),
    ];
    let guarded = growing.map(|function| growth::guarded(Arc::new(function), Growth::Text));
    fixed.map(Arc::new).into_iter().chain(guarded).collect()
}

/// Returns the signatures of a function that accepts arguments of any type, and converts them itself. The first
/// `required` arguments must be given, and the others are optional. The exact signature with the usual `types` is
/// needed only so that `SHOW FUNCTIONS` shows its types.
fn usually(types: &[DataType], required: usize) -> Vec<TypeSignature> {
    (required..=types.len()).map(Any).chain([Exact(types.to_vec())]).collect()
}

/// Rewrites the arguments of `concat_ws` so that the items of lists are joined too, as in Hive. Returns true if any
/// list was rewritten.
pub(crate) fn join_lists(arguments: &mut [Expr], schema: &DFSchema) -> bool {
    let [separator, values @ ..] = arguments else { return false };
    // The rewrite copies the separator's expression for each list. If the separator contained a `concat_ws` that is
    // rewritten too, the expression would grow exponentially with the nesting. So leave such a call alone.
    let is_nested = |part: &Expr| Ok(matches!(part, Expr::ScalarFunction(call) if call.name() == "concat_ws"));
    if separator.has_node(is_nested).unwrap_or(true) {
        return false;
    }
    let mut has_lists = false;
    for list in values.iter_mut().filter(|value| matches!(value.get_type(schema), Ok(DataType::List(_)))) {
        // An empty list joins to an empty text. Turn that into null, for which `concat_ws` adds no separator.
        *list = nullif(joined(std::mem::take(list), separator.clone()), lit(""));
        has_lists = true;
    }
    has_lists
}

/// Builds a call that joins the items of a list.
pub(crate) fn joined(list: Expr, separator: Expr) -> Expr {
    growth::guarded(array_to_string_udf(), Growth::Text).call(vec![list, separator])
}

/// Makes a call of `substr` read a start of 0 as 1, and count a negative one from the end. Returns false if the start is
/// a positive constant, which needs no change.
pub(crate) fn count_from_either_end(call: &mut ScalarFunction) -> bool {
    let is_needed = !matches!(call.args.get(1), None | Some(Expr::Literal(ScalarValue::Int64(Some(1..)), _)));
    if is_needed {
        call.func = substring();
    }
    is_needed
}

pub(super) fn substring() -> Arc<ScalarUDF> {
    let function = simple::with_forms(SUBSTRING, vec![Any(2), Any(3)], DataType::Utf8, texts::substring);
    growth::guarded(Arc::new(function), Growth::Text)
}

/// `size(x)`: the number of items in a list or a map. As in Hive, null gives -1.
fn size(arguments: &[ArrayRef]) -> Result<ArrayRef> {
    let values = &arguments[0];
    let offsets = match values.data_type() {
        DataType::List(_) => values.as_list::<i32>().value_offsets(),
        DataType::Map(..) => values.as_map().value_offsets(),
        DataType::Null => return Ok(Arc::new(Int32Array::from_value(-1, values.len()))),
        _ => return exec_err!("size takes a list or a map: for a text, use length(text)"),
    };
    let size = |row: usize| if values.is_null(row) { -1 } else { offsets[row + 1] - offsets[row] };
    Ok(Arc::new(Int32Array::from_iter_values((0..values.len()).map(size))))
}
