//! Wraps `nvl` and `nvl2` so that the result keeps the type of the values that they choose between.
//!
//! DataFusion's `nvl` turns times into text and decimals into doubles (datafusion#25964). DataFusion's `nvl2` turns
//! numbers into text if the tested value is text (datafusion#26498).
use arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::common::utils::take_function_args;
use datafusion::error::Result;
use datafusion::functions::core::coalesce;
use datafusion::logical_expr::simplify::{ExprSimplifyResult, SimplifyContext};
use datafusion::logical_expr::type_coercion::functions::fields_with_udf;
use datafusion::logical_expr::{
    ColumnarValue, Documentation, Expr, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
    Volatility,
};
use std::sync::Arc;

pub(crate) fn keeping_types(inner: Arc<ScalarUDF>) -> Arc<ScalarUDF> {
    let alias = (inner.name() == "nvl").then_some("ifnull");
    let signature = Signature::user_defined(Volatility::Immutable);
    Arc::new(ScalarUDF::new_from_impl(KeepingTypes { inner, signature }).with_aliases(alias))
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct KeepingTypes {
    inner: Arc<ScalarUDF>,
    signature: Signature,
}

impl ScalarUDFImpl for KeepingTypes {
    fn name(&self) -> &str {
        self.inner.name()
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn coerce_types(&self, arguments: &[DataType]) -> Result<Vec<DataType>> {
        if self.name() == "nvl2" {
            let [tested, present, absent] = take_function_args(self.name(), arguments)?;
            let mut kinds = self.inner.coerce_types(&[present.clone(), present.clone(), absent.clone()])?;
            kinds[0] = tested.clone();
            return Ok(kinds);
        }
        let pair: [&DataType; 2] = take_function_args(self.name(), arguments)?;
        // `coalesce` keeps the type of times and decimals, so use its rules for them. If the other argument is text, as
        // in `nvl(time, 'never')`, the result must still be text.
        if pair.iter().any(|it| it.is_temporal() || it.is_decimal()) && !pair.iter().any(|it| it.is_string()) {
            return coalesce().coerce_types(arguments);
        }
        let fields = pair.map(|kind| Arc::new(Field::new("", kind.clone(), true)));
        Ok(fields_with_udf(&fields, self.inner.as_ref())?.iter().map(|field| field.data_type().clone()).collect())
    }

    fn return_type(&self, arguments: &[DataType]) -> Result<DataType> {
        self.inner.return_type(arguments)
    }

    fn return_field_from_args(&self, call: ReturnFieldArgs) -> Result<FieldRef> {
        self.inner.return_field_from_args(call)
    }

    fn simplify(&self, arguments: Vec<Expr>, context: &SimplifyContext) -> Result<ExprSimplifyResult> {
        self.inner.simplify(arguments, context)
    }

    fn short_circuits(&self) -> bool {
        true
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        self.inner.invoke_with_args(call)
    }

    fn documentation(&self) -> Option<&Documentation> {
        self.inner.documentation()
    }
}
