//! Functions that read JSON in strings, such as `json_get_str(payload, 'user', 'name')`. A path consists of keys and
//! indices, outermost first. The result is null if the string is not JSON, or the value is missing or has another type.
//!
//! The functions come from `datafusion-functions-json`. That crate's `json_get` returns a union type, which no result
//! format can write, so `json_get` returns text here.
use super::growth;
use arrow::datatypes::DataType;
use datafusion::logical_expr::{ScalarUDF, Signature, TypeSignature, Volatility};
use datafusion_functions_json::udfs;
use std::sync::Arc;

/// Returns all JSON functions. Each is wrapped in a guard that limits the size of its output, because the output can be
/// far larger than the input: with one large constant string and a path from a column, every row can get a copy of most
/// of the string.
pub(super) fn functions() -> Vec<Arc<ScalarUDF>> {
    let others = [
        udfs::json_get_str_udf(),
        udfs::json_get_json_udf(),
        udfs::json_get_array_udf(),
        udfs::json_object_keys_udf(),
        udfs::json_get_int_udf(),
        udfs::json_get_float_udf(),
        udfs::json_get_bool_udf(),
        udfs::json_length_udf(),
        udfs::json_contains_udf(),
    ];
    others.map(guarded).into_iter().chain([text()]).collect()
}

/// The function behind `json_get` and `->>`. A string is returned unquoted, and any other value as JSON.
pub(super) fn text() -> Arc<ScalarUDF> {
    renamed("json_get", udfs::json_as_text_udf())
}

/// The function behind `->`. The result is JSON, so that the operator can be chained.
pub(super) fn json() -> Arc<ScalarUDF> {
    guarded(udfs::json_get_json_udf())
}

fn guarded(function: Arc<ScalarUDF>) -> Arc<ScalarUDF> {
    let name = function.name().to_owned();
    renamed(&name, function)
}

/// Guards a JSON function under `name`. The function accepts any arguments. The exact signatures are there only so that
/// `SHOW FUNCTIONS` shows its types.
fn renamed(name: &str, function: Arc<ScalarUDF>) -> Arc<ScalarUDF> {
    let forms = vec![
        TypeSignature::Exact(vec![DataType::Utf8, DataType::Utf8]),
        TypeSignature::Exact(vec![DataType::Utf8, DataType::Int64]),
        TypeSignature::VariadicAny,
    ];
    growth::renamed(name, function, Signature::one_of(forms, Volatility::Immutable))
}
