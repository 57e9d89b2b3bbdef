//! Guards functions that can turn small inputs into large results.
//!
//! DataFusion tracks the memory of operators, but not of expressions, so one call could exhaust the memory of the
//! process. A guard estimates a call's output for a batch from the arguments, and refuses the call if the estimate is
//! too large. For example, `replace(text, 'a', long)` is assumed to insert `long` at every byte of `text`.
//!
//! [`Growth`] says which estimate a function gets. The guard is a wrapper around the function, and also corrects a few
//! functions that give wrong results in DataFusion.
use super::listed::Growth;
use super::{checked, documents, hive, json, regex};
use crate::error::{Error, ErrorKind};
use crate::output::slice_bytes;
use arrow::array::{Array, ArrayRef, AsArray, BooleanArray, UInt32Array};
use arrow::buffer::NullBuffer;
use arrow::compute::{nullif, take};
use arrow::datatypes::DataType;
use datafusion::common::config::ConfigOptions;
use datafusion::common::utils::list_ndims;
use datafusion::common::{DFSchema, ScalarValue};
use datafusion::error::Result;
use datafusion::logical_expr::planner::{ExprPlanner, PlannerResult, RawBinaryExpr};
use datafusion::logical_expr::{
    ColumnarValue, Documentation, Expr, ExprSchemable, ExpressionPlacement, ReturnFieldArgs, ScalarFunctionArgs,
    ScalarUDF, ScalarUDFImpl, Signature, StructFieldMapping, Volatility,
};
use datafusion::sql::sqlparser::ast::BinaryOperator;
use std::sync::Arc;

/// Maximum bytes that one call may produce per batch.
const MADE_BYTES_MAX: usize = 256 << 20;

/// The default estimate of a call's output, as a multiple of the total size of its arguments.
const FACTOR: usize = 4;

/// The functions that return a part of a text, or a short value such as a digest. The size of the result cannot be
/// estimated from the arguments, so the actual result is checked against the limit instead.
#[rustfmt::skip]
const SHORTENING: [&str; 14] = [
    "btrim", "left", "locate", "ltrim", "md5", "parse_url", "regexp_extract", "right", "rtrim", "sha2", "split_part",
    "substr", "substr_index", hive::SUBSTRING,
];

/// Wraps a function in the guard that it needs, or returns the function unchanged if it needs none.
pub(super) fn guarded(function: Arc<ScalarUDF>, growth: Growth) -> Arc<ScalarUDF> {
    match (function.name(), growth) {
        ("arrow_cast" | "arrow_try_cast" | "regexp_like", _) => checked::wrap(function),
        ("to_char", _) => checked::wrap(Arc::new(ScalarUDF::new_from_impl(Guarded::new(function, growth)))),
        // A function with `Growth::Fixed` has results of a fixed size, and needs no guard. `to_timestamp`, `log` and
        // `power` get the wrapper anyway, for its corrections. For example, the wrapper turns off DataFusion's
        // simplifications that hold only for some numbers, such as `log(x, x)` to 1.
        (name, Growth::Fixed) if !name.starts_with("to_timestamp") && !matches!(name, "log" | "power") => function,
        _ => Arc::new(ScalarUDF::new_from_impl(Guarded::new(function, growth))),
    }
}

/// Guards a function whose output is at most a small multiple of its input, and gives it another name and signature.
pub(super) fn renamed(name: &str, function: Arc<ScalarUDF>, signature: Signature) -> Arc<ScalarUDF> {
    let guarded = Guarded::new(function, Growth::Text);
    Arc::new(ScalarUDF::new_from_impl(Guarded { name: name.to_owned(), signature, ..guarded }))
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Guarded {
    inner: Arc<ScalarUDF>,
    growth: Growth,
    name: String,
    aliases: Vec<String>,
    signature: Signature,
}

impl Guarded {
    fn new(inner: Arc<ScalarUDF>, growth: Growth) -> Guarded {
        Guarded {
            growth,
            name: inner.name().to_owned(),
            aliases: inner.aliases().to_vec(),
            signature: inner.signature().clone(),
            inner,
        }
    }
}

impl ScalarUDFImpl for Guarded {
    fn name(&self) -> &str {
        &self.name
    }

    fn aliases(&self) -> &[String] {
        &self.aliases
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, arguments: &[DataType]) -> Result<DataType> {
        self.inner.return_type(arguments)
    }

    fn return_field_from_args(&self, arguments: ReturnFieldArgs) -> Result<arrow::datatypes::FieldRef> {
        self.inner.return_field_from_args(arguments)
    }

    fn coerce_types(&self, arguments: &[DataType]) -> Result<Vec<DataType>> {
        self.inner.coerce_types(arguments)
    }

    fn invoke_with_args(&self, mut call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        if SHORTENING.contains(&self.name()) {
            return shorten(&self.inner, call);
        }
        let rows = call.number_rows;
        let given =
            call.args.iter().map(|value| Given::from_value(value, rows, self.growth)).collect::<Result<Vec<_>>>()?;
        check(self.name(), made(self.name(), self.growth, &given, rows))?;
        normalize(self.name(), &mut call.args)?;
        match self.name() {
            "array_has_all" | "array_has_any" | "concat" => null_for_nulls(&self.inner, call),
            // For a text column, DataFusion's `to_timestamp` functions declare a time in UTC, but return a time without
            // a zone. So cast the result to the declared type.
            name if name.starts_with("to_timestamp") => {
                let promised = call.return_field.data_type().clone();
                self.inner.invoke_with_args(call)?.cast_to(&promised, None)
            }
            _ => self.inner.invoke_with_args(call),
        }
    }

    fn with_updated_config(&self, config: &ConfigOptions) -> Option<ScalarUDF> {
        let inner = self.inner.inner().with_updated_config(config)?;
        Some(ScalarUDF::new_from_impl(Guarded::new(Arc::new(inner), self.growth)))
    }

    fn documentation(&self) -> Option<&Documentation> {
        self.inner.documentation().or_else(|| documents::of(&self.name))
    }

    fn placement(&self, arguments: &[ExpressionPlacement]) -> ExpressionPlacement {
        match self.name() {
            // DataFusion also moves a call below an outer join, whose unmatched rows then get null as the result.
            // That is right only for a function that returns null for null.
            "json_contains" => ExpressionPlacement::KeepInPlace,
            _ => self.inner.inner().placement(arguments),
        }
    }

    fn struct_field_mapping(&self, literals: &[Option<ScalarValue>]) -> Option<StructFieldMapping> {
        self.inner.inner().struct_field_mapping(literals)
    }
}

/// Calls one of the [`SHORTENING`] functions, and checks the size of the result.
///
/// A constant argument is checked before the call, because the function first copies it for each row. An argument that
/// is a column is in memory already, and needs no check.
fn shorten(function: &ScalarUDF, call: ScalarFunctionArgs) -> Result<ColumnarValue> {
    let rows = call.number_rows;
    for constant in call.args.iter().filter(|value| matches!(value, ColumnarValue::Scalar(_))) {
        check(function.name(), Given::from_value(constant, rows, Growth::Text)?.bytes.saturating_mul(FACTOR))?;
    }
    let result = function.invoke_with_args(call)?;
    check(function.name(), Given::from_value(&result, rows, Growth::Text)?.bytes)?;
    Ok(result)
}

/// Rebuilds the arguments whose memory layout `function` would misread. The values stay the same.
fn normalize(function: &str, arguments: &mut [ColumnarValue]) -> Result<()> {
    match (function, arguments) {
        // With a constant time, DataFusion would apply the first row's format to every row (datafusion#25700). So turn
        // the constant into a column.
        ("to_char", [time, ColumnarValue::Array(formats)]) => *time = time.to_array(formats.len())?.into(),
        // A list that `CASE` has made null still holds its items, which would reappear in the result
        // (datafusion#25229). Copying the lists with `take` drops those items.
        ("array_append", [ColumnarValue::Array(lists), _]) | ("array_prepend", [_, ColumnarValue::Array(lists)])
            if lists.null_count() > 0 =>
        {
            let valid = UInt32Array::from_iter_values_with_nulls(0..lists.len() as u32, lists.nulls().cloned());
            *lists = take(lists.as_ref(), &valid, None)?;
        }
        _ => (),
    }
    Ok(())
}

/// Calls a function, and makes the result null wherever an argument is null.
///
/// DataFusion's `concat` skips nulls, unlike Hive's. Its `array_has_all` and `array_has_any` overlook the nulls of both
/// arguments if one argument has no items in the whole batch.
fn null_for_nulls(function: &ScalarUDF, call: ScalarFunctionArgs) -> Result<ColumnarValue> {
    let rows = call.number_rows;
    let mut nulls = None;
    for argument in &call.args {
        match argument {
            ColumnarValue::Array(values) => nulls = NullBuffer::union(nulls.as_ref(), values.logical_nulls().as_ref()),
            ColumnarValue::Scalar(value) if value.is_null() => {
                return Ok(ScalarValue::try_from(call.return_type())?.into());
            }
            ColumnarValue::Scalar(_) => (),
        }
    }

    let found = function.invoke_with_args(call)?;
    let Some(nulls) = nulls else { return Ok(found) };
    Ok(nullif(&found.into_array(rows)?, &BooleanArray::new(!nulls.inner(), None))?.into())
}

/// The size of one argument across a whole batch: the total, and the longest and shortest value, all in bytes.
struct Given {
    bytes: usize,
    longest: usize,
    shortest: usize,
}

impl Given {
    fn from_value(value: &ColumnarValue, rows: usize, growth: Growth) -> Result<Given> {
        match value {
            ColumnarValue::Array(array) => Ok(Given::in_array(array, growth)),
            ColumnarValue::Scalar(scalar) => {
                let one = Given::in_array(&scalar.to_array()?, growth);
                Ok(Given { bytes: one.bytes.saturating_mul(rows.max(1)), ..one })
            }
        }
    }

    fn in_array(array: &ArrayRef, growth: Growth) -> Given {
        let lengths: Box<dyn Iterator<Item = usize> + '_> = match array.data_type() {
            DataType::Utf8 => Box::new(array.as_string::<i32>().iter().map(|text| text.map_or(0, str::len))),
            DataType::LargeUtf8 => Box::new(array.as_string::<i64>().iter().map(|text| text.map_or(0, str::len))),
            DataType::Utf8View => Box::new(array.as_string_view().iter().map(|text| text.map_or(0, str::len))),
            DataType::List(_) if growth == Growth::Pairs => {
                Box::new(array.as_list::<i32>().iter().map(|items| items.map_or(0, |items| slice_bytes(&items))))
            }
            _ => {
                let bytes = slice_bytes(array);
                return Given { bytes, longest: bytes, shortest: 0 };
            }
        };
        let none = Given { bytes: 0, longest: 0, shortest: usize::MAX };
        lengths.fold(none, |given, length| Given {
            bytes: given.bytes + length,
            longest: given.longest.max(length),
            shortest: given.shortest.min(length),
        })
    }
}

/// Returns a generous estimate of the bytes that a call produces. A function such as `levenshtein` has a small result,
/// but compares all pairs of items. For such a function, each comparison counts as a byte, so the same limit bounds its
/// work.
fn made(function: &str, growth: Growth, given: &[Given], rows: usize) -> usize {
    let all = given.iter().fold(0usize, |sum, given| sum.saturating_add(given.bytes)).saturating_mul(FACTOR);
    match (function, given) {
        ("replace", [text, from, to, ..]) => {
            let places = text.bytes / from.shortest.clamp(1, usize::MAX - 1) + rows;
            places.saturating_mul(to.longest).saturating_add(all)
        }
        // The replacement may repeat the match many times, and an empty match occurs between all characters.
        ("regexp_replace", [text, _, to, ..]) => (text.bytes + rows).saturating_mul(2 * to.longest).saturating_add(all),
        // Each list becomes as long as the longest in its row.
        ("arrays_zip", _) => all.saturating_mul(given.len()),
        ("concat_ws", [separator, ..]) => all.saturating_add(separator.bytes.saturating_mul(given.len())),
        ("array_to_string", [list, separator, ..]) => {
            list.bytes.saturating_mul(1 + separator.longest / 4).saturating_add(all)
        }
        (_, [first, others @ ..]) if growth == Growth::Pairs => {
            let longest = others.iter().map(|given| given.longest).max();
            first.bytes.saturating_mul(longest.unwrap_or(1).max(1)).saturating_add(all)
        }
        _ => all,
    }
}

/// Fails if a call of `function` that produces `bytes` bytes would exceed the limit for one batch.
pub(super) fn check(function: &str, bytes: usize) -> Result<()> {
    match bytes <= MADE_BYTES_MAX {
        true => Ok(()),
        false => {
            let mebibytes = MADE_BYTES_MAX >> 20;
            let message =
                format!("{function} would produce more than {mebibytes} MiB in one batch: use fewer or shorter values");
            Err(Error::new(ErrorKind::Limit, message).into())
        }
    }
}

/// Guards operators and literals such as `a || b` and `[a, b]`. DataFusion plans these as functions without consulting
/// the registry of functions, so the calls would otherwise have no size check.
#[derive(Debug)]
pub(super) struct Operators {
    /// The guard for each operand of `||`.
    short: Arc<ScalarUDF>,
    /// The function for `[…]`.
    list: Arc<ScalarUDF>,
    /// The function for `MAP {…}`.
    map: Arc<ScalarUDF>,
    /// The function for `@>` and `<@`.
    has_all: Arc<ScalarUDF>,
    /// The function for `->`.
    json: Arc<ScalarUDF>,
    /// The function for `->>`.
    json_text: Arc<ScalarUDF>,
}

impl Operators {
    pub(super) fn new() -> Operators {
        let text = |function| Arc::new(ScalarUDF::new_from_impl(Guarded::new(function, Growth::Text)));
        Operators {
            short: Arc::new(ScalarUDF::new_from_impl(Short { signature: Signature::any(1, Volatility::Immutable) })),
            list: text(datafusion::functions_nested::make_array::make_array_udf()),
            map: text(datafusion::functions_nested::map::map_udf()),
            has_all: text(datafusion::functions_nested::array_has::array_has_all_udf()),
            json: json::json(),
            json_text: json::text(),
        }
    }

    pub(super) fn into_functions(self) -> Vec<Arc<ScalarUDF>> {
        let Operators { short, list, map, has_all, json, json_text } = self;
        vec![short, list, map, has_all, json, json_text]
    }
}

impl ExprPlanner for Operators {
    /// Plans `a || b`, `a @> b`, the regular expression operators, and JSON access with `->` and `->>`.
    fn plan_binary_op(&self, mut raw: RawBinaryExpr, schema: &DFSchema) -> Result<PlannerResult<RawBinaryExpr>> {
        let is_list = |operand: &Expr| operand.get_type(schema).is_ok_and(|kind| list_ndims(&kind) > 0);
        match raw.op {
            BinaryOperator::AtArrow if is_list(&raw.left) && is_list(&raw.right) => {
                Ok(PlannerResult::Planned(self.has_all.call(vec![raw.left, raw.right])))
            }
            BinaryOperator::ArrowAt if is_list(&raw.left) && is_list(&raw.right) => {
                Ok(PlannerResult::Planned(self.has_all.call(vec![raw.right, raw.left])))
            }
            BinaryOperator::StringConcat => {
                raw.left = self.short.call(vec![raw.left]);
                raw.right = self.short.call(vec![raw.right]);
                Ok(PlannerResult::Original(raw))
            }
            BinaryOperator::PGRegexMatch
            | BinaryOperator::PGRegexIMatch
            | BinaryOperator::PGRegexNotMatch
            | BinaryOperator::PGRegexNotIMatch => {
                // Keep DataFusion from wrongly simplifying the pattern.
                raw.right = regex::kept(raw.right);
                Ok(PlannerResult::Original(raw))
            }
            BinaryOperator::Arrow => Ok(PlannerResult::Planned(self.json.call(vec![raw.left, raw.right]))),
            BinaryOperator::LongArrow => Ok(PlannerResult::Planned(self.json_text.call(vec![raw.left, raw.right]))),
            _ => Ok(PlannerResult::Original(raw)),
        }
    }

    /// Plans the list literal `[a, b]`.
    fn plan_array_literal(&self, items: Vec<Expr>, _: &DFSchema) -> Result<PlannerResult<Vec<Expr>>> {
        Ok(PlannerResult::Planned(self.list.call(items)))
    }

    /// Plans the map literal `MAP {a: b}`.
    fn plan_make_map(&self, arguments: Vec<Expr>) -> Result<PlannerResult<Vec<Expr>>> {
        let (keys, values): (Vec<_>, Vec<_>) = arguments.into_iter().enumerate().partition(|(at, _)| at % 2 == 0);
        let list = |items: Vec<(usize, Expr)>| self.list.call(items.into_iter().map(|(_, item)| item).collect());
        Ok(PlannerResult::Planned(self.map.call(vec![list(keys), list(values)])))
    }
}

/// The guard around each operand of `||`. Returns the operand unchanged, but fails if the operand is so large that the
/// concatenation might exceed [`MADE_BYTES_MAX`].
#[derive(Debug, PartialEq, Eq, Hash)]
struct Short {
    signature: Signature,
}

impl ScalarUDFImpl for Short {
    fn name(&self) -> &str {
        ""
    }

    fn schema_name(&self, arguments: &[Expr]) -> Result<String> {
        Ok(arguments.first().map(|argument| argument.schema_name().to_string()).unwrap_or_default())
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, arguments: &[DataType]) -> Result<DataType> {
        Ok(arguments.first().cloned().unwrap_or(DataType::Null))
    }

    fn invoke_with_args(&self, mut call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let value = call.args.swap_remove(0);
        check("||", Given::from_value(&value, call.number_rows, Growth::Text)?.bytes.saturating_mul(FACTOR))?;
        Ok(value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use arrow::array::{MapArray, StringArray};

    #[test]
    fn left_is_charged_for_its_result() {
        let left = |text: ColumnarValue, rows: usize| {
            let field = Arc::new(arrow::datatypes::Field::new("", DataType::Utf8, true));
            guarded(datafusion::functions::unicode::left(), Growth::Text).invoke_with_args(ScalarFunctionArgs {
                args: vec![text, ScalarValue::from(3_i64).into()],
                arg_fields: vec![Arc::clone(&field); 2],
                number_rows: rows,
                return_field: field,
                config_options: Arc::default(),
            })
        };
        let line = "x".repeat(1 << 20);
        let lines = StringArray::from_iter_values(std::iter::repeat_n(&line, 70));
        let found = left(ColumnarValue::Array(Arc::new(lines)), 70).unwrap().into_array(70).unwrap();
        assert_eq!(found.as_string::<i32>(), &StringArray::from(vec!["xxx"; 70]));
        let error = left(ScalarValue::from(line).into(), 8_192).unwrap_err();
        assert!(error.to_string().contains("left would produce more than 256 MiB"), "{error}");
    }

    /// A sort returns slices of one large batch, so charging a slice for the whole buffer would refuse small calls.
    #[test]
    fn a_slice_of_maps_is_charged_only_for_its_own_rows() {
        let values = StringArray::from(vec!["x".repeat(1_000); 100]);
        let offsets = Vec::from_iter(0..=100);
        let maps = MapArray::new_from_strings(std::iter::repeat_n("key", 100), &values, &offsets).unwrap();
        let slice: ArrayRef = Arc::new(maps.slice(50, 2));
        let bytes = Given::in_array(&slice, Growth::Text).bytes;
        assert!((2_000..2_100).contains(&bytes), "{bytes}");
    }
}
