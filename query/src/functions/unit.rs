//! `unit_ms(unit)`: the units of time that a timer's tag `unit` can name, and their lengths.
use super::documents;
use arrow::array::Float64Array;
use arrow::datatypes::DataType;
use datafusion::common::cast::as_string_array;
use datafusion::common::utils::take_function_args;
use datafusion::error::Result;
use datafusion::logical_expr::{
    ColumnarValue, Documentation, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility,
};
use std::sync::Arc;

pub(super) fn function() -> ScalarUDF {
    ScalarUDF::new_from_impl(UnitMs { signature: Signature::exact(vec![DataType::Utf8], Volatility::Immutable) })
}

/// statsd's timers have no unit, and are in ms. `None` for a unit that measures no time, such as a size.
fn milliseconds(unit: Option<&str>) -> Option<f64> {
    match unit.unwrap_or_default() {
        "s" | "seconds" => Some(1e3),
        "" | "ms" | "milliseconds" => Some(1.0),
        "us" => Some(1e-3),
        "ns" => Some(1e-6),
        _ => None,
    }
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct UnitMs {
    signature: Signature,
}

impl ScalarUDFImpl for UnitMs {
    fn name(&self) -> &str {
        "unit_ms"
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn documentation(&self) -> Option<&Documentation> {
        documents::of(self.name())
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(DataType::Float64)
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let [units] = take_function_args(self.name(), call.args)?;
        let units = units.into_array(call.number_rows)?;
        let lengths: Float64Array = as_string_array(&units)?.iter().map(milliseconds).collect();
        Ok(ColumnarValue::Array(Arc::new(lengths)))
    }
}
