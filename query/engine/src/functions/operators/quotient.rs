//! The operator `/` of two integers. The result keeps the fraction, and a divisor of zero is an error.
//!
//! A plain division of doubles would give NaN for `0 / 0`, which is greater than any threshold.
use arrow::array::{AsArray, Float64Array};
use arrow::compute::try_binary;
use arrow::datatypes::{DataType, Float64Type};
use arrow::error::ArrowError;
use datafusion::common::ScalarValue;
use datafusion::common::utils::take_function_args;
use datafusion::error::Result;
use datafusion::logical_expr::{
    ColumnarValue, Expr, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility, cast,
};
use std::sync::Arc;

pub(crate) const NAME: &str = "quotient";

/// Builds the quotient of two integers. A constant divisor other than zero needs no check, so its division stays a
/// plain operator, which cannot fail and may move anywhere in a plan.
pub(crate) fn from_integers(dividend: Expr, divisor: Expr) -> Expr {
    let is_safe = matches!(divisor.as_literal(), Some(ScalarValue::Int64(Some(constant))) if *constant != 0);
    let [dividend, divisor] = [dividend, divisor].map(|integer| cast(integer, DataType::Float64));
    if is_safe { dividend / divisor } else { function().call(vec![dividend, divisor]) }
}

pub(crate) fn function() -> ScalarUDF {
    let signature = Signature::exact(vec![DataType::Float64; 2], Volatility::Immutable);
    ScalarUDF::new_from_impl(Quotient { signature })
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Quotient {
    signature: Signature,
}

impl ScalarUDFImpl for Quotient {
    fn name(&self) -> &str {
        NAME
    }

    fn schema_name(&self, arguments: &[Expr]) -> Result<String> {
        let [dividend, divisor] = take_function_args(NAME, arguments)?;
        Ok(format!("{} / {}", dividend.schema_name(), divisor.schema_name()))
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(DataType::Float64)
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let [dividends, divisors] = take_function_args(NAME, call.args)?;
        let dividends = dividends.into_array(call.number_rows)?;
        let divisors = divisors.into_array(call.number_rows)?;

        let divide = |dividend: f64, divisor: f64| match divisor == 0.0 {
            true => Err(ArrowError::DivideByZero),
            false => Ok(dividend / divisor),
        };
        let quotients: Float64Array =
            try_binary(dividends.as_primitive::<Float64Type>(), divisors.as_primitive::<Float64Type>(), divide)?;
        Ok(ColumnarValue::Array(Arc::new(quotients)))
    }
}
