//! JSON in strings: `json_get_str(payload, 'user', 'name')`. A path consists of keys and indices, outermost first. The
//! result is null if the string is not JSON, or the value is missing or has another type.
//!
//! The functions come from `datafusion-functions-json`, minus its unions, which no result format can write: `json_get`
//! returns text here.
use super::growth;
use arrow::datatypes::DataType;
use datafusion::logical_expr::{ScalarUDF, Signature, TypeSignature, Volatility};
use datafusion_functions_json::udfs;
use std::sync::Arc;

/// All JSON functions, guarded: a constant string can be combined with many paths.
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

/// `json_get` and `->>`: strings as is, everything else as JSON.
pub(super) fn text() -> Arc<ScalarUDF> {
    renamed("json_get", udfs::json_as_text_udf())
}

/// `->`: returns JSON, so that it can be chained.
pub(super) fn json() -> Arc<ScalarUDF> {
    guarded(udfs::json_get_json_udf())
}

fn guarded(function: Arc<ScalarUDF>) -> Arc<ScalarUDF> {
    let name = function.name().to_owned();
    renamed(&name, function)
}

/// Takes whatever the function takes; the first forms are those that `SHOW FUNCTIONS` shows.
fn renamed(name: &str, function: Arc<ScalarUDF>) -> Arc<ScalarUDF> {
    let forms = vec![
        TypeSignature::Exact(vec![DataType::Utf8, DataType::Utf8]),
        TypeSignature::Exact(vec![DataType::Utf8, DataType::Int64]),
        TypeSignature::VariadicAny,
    ];
    growth::renamed(name, function, Signature::one_of(forms, Volatility::Immutable))
}
