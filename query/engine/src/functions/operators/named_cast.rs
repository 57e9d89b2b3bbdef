//! A wrapper that puts a cast's target type into the column name, as in `CAST(pid AS VARCHAR)`.
//!
//! DataFusion names a cast after its operand alone, so two casts of one column would get the same name, and the query
//! would be rejected. Such a query is planned again with its casts wrapped. The wrapper is a function call that
//! disappears when the plan is simplified.
use crate::error::message::sql_type;
use arrow::datatypes::{DataType, FieldRef};
use datafusion::common::utils::take_function_args;
use datafusion::error::Result;
use datafusion::logical_expr::simplify::{ExprSimplifyResult, SimplifyContext};
use datafusion::logical_expr::{
    ColumnarValue, Expr, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility,
};

/// An internal operator that asks the planner to wrap its left operand, a cast, with [`from_cast`]. No SQL text can
/// contain this operator.
pub(crate) const OPERATOR: &str = "named cast";

pub(crate) fn from_cast(cast: Expr) -> Expr {
    ScalarUDF::new_from_impl(NamedCast { signature: Signature::any(1, Volatility::Immutable) }).call(vec![cast])
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct NamedCast {
    signature: Signature,
}

impl ScalarUDFImpl for NamedCast {
    fn name(&self) -> &str {
        OPERATOR
    }

    fn schema_name(&self, arguments: &[Expr]) -> Result<String> {
        let [cast] = take_function_args(OPERATOR, arguments)?;
        let (function, target) = match cast {
            Expr::Cast(cast) => ("CAST", &cast.field),
            Expr::TryCast(cast) => ("TRY_CAST", &cast.field),
            other => return Ok(other.schema_name().to_string()),
        };
        let kind = match target.data_type() {
            DataType::Decimal128(digits, scale) => format!("DECIMAL({digits}, {scale})"),
            other => sql_type(&other.to_string()).to_owned(),
        };
        Ok(format!("{function}({} AS {kind})", cast.schema_name()))
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, arguments: &[DataType]) -> Result<DataType> {
        let [kind] = take_function_args(OPERATOR, arguments)?;
        Ok(kind.clone())
    }

    fn return_field_from_args(&self, call: ReturnFieldArgs) -> Result<FieldRef> {
        let [field] = take_function_args(OPERATOR, call.arg_fields)?;
        Ok(FieldRef::clone(field))
    }

    fn simplify(&self, arguments: Vec<Expr>, _: &SimplifyContext) -> Result<ExprSimplifyResult> {
        let [cast] = take_function_args(OPERATOR, arguments)?;
        Ok(ExprSimplifyResult::Simplified(cast))
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let [value] = take_function_args(OPERATOR, call.args)?;
        Ok(value)
    }
}
