//! Wraps those of DataFusion's functions whose second argument must be checked before DataFusion sees it: the type of
//! `arrow_cast` and `arrow_try_cast`, the format of `to_char`, and the pattern of `regexp_like`.
use super::{formats, regex, types};
use arrow::datatypes::{DataType, FieldRef};
use datafusion::error::Result;
use datafusion::logical_expr::simplify::{ExprSimplifyResult, SimplifyContext};
use datafusion::logical_expr::{
    ColumnarValue, Documentation, Expr, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
};
use std::sync::Arc;

pub(super) fn wrap(function: Arc<ScalarUDF>) -> Arc<ScalarUDF> {
    Arc::new(ScalarUDF::new_from_impl(Checked(function)))
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Checked(Arc<ScalarUDF>);

impl ScalarUDFImpl for Checked {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn aliases(&self) -> &[String] {
        self.0.aliases()
    }

    fn signature(&self) -> &Signature {
        self.0.signature()
    }

    fn documentation(&self) -> Option<&Documentation> {
        self.0.documentation()
    }

    fn return_type(&self, arguments: &[DataType]) -> Result<DataType> {
        self.0.return_type(arguments)
    }

    fn return_field_from_args(&self, call: ReturnFieldArgs) -> Result<FieldRef> {
        match (self.name(), call.scalar_arguments) {
            ("to_char", _) => formats::check_constant(&call)?,
            (name @ ("arrow_cast" | "arrow_try_cast"), [_, Some(target)]) => {
                types::check_target(name, target.try_as_str().flatten())?;
            }
            (name @ ("arrow_cast" | "arrow_try_cast"), _) => types::check_target(name, None)?,
            _ => (),
        }
        self.0.return_field_from_args(call)
    }

    fn simplify(&self, arguments: Vec<Expr>, context: &SimplifyContext) -> Result<ExprSimplifyResult> {
        match self.name() {
            "regexp_like" if !arguments.get(1).is_some_and(regex::may_be_simplified) => {
                return Ok(ExprSimplifyResult::Original(arguments));
            }
            "arrow_cast" | "arrow_try_cast" => {
                let target = arguments.get(1).and_then(Expr::as_literal);
                types::check_target(self.name(), target.map(|it| it.try_as_str().flatten().unwrap_or_default()))?;
            }
            _ => (),
        }
        self.0.simplify(arguments, context)
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        if self.name() == "to_char" {
            formats::check_column(&call.args)?;
        }
        self.0.invoke_with_args(call)
    }
}
