//! Builds stateless scalar functions with a fixed return type from plain Rust functions. Unlike DataFusion's
//! `create_udf`, these helpers attach the function's documentation.
use super::documents;
use arrow::array::ArrayRef;
use arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::common::ScalarValue;
use datafusion::error::Result;
use datafusion::logical_expr::{
    ColumnarValue, Documentation, Expr, ExpressionPlacement, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF,
    ScalarUDFImpl, Signature, TypeSignature, Volatility,
};
use std::fmt::{Debug, Formatter};
use std::hash::{Hash, Hasher};
use std::sync::Arc;

/// A function's implementation. Each argument arrives as an array with a value for each row.
type Evaluate = fn(&[ArrayRef]) -> Result<ArrayRef>;

/// Like [`Evaluate`], with captured values such as a compiled pattern.
type EvaluateClosure = dyn Fn(&[ArrayRef]) -> Result<ArrayRef> + Send + Sync;

/// Rejects unsuitable arguments while a query is planned.
type Check = fn(&ReturnFieldArgs) -> Result<()>;

pub(crate) fn function(
    name: &'static str,
    takes: Vec<DataType>,
    returns: DataType,
    evaluate: impl Fn(&[ArrayRef]) -> Result<ArrayRef> + Send + Sync + 'static,
) -> ScalarUDF {
    let signature = Signature::exact(takes, Volatility::Immutable);
    Simple::new(name, signature, returns, Box::new(evaluate)).into()
}

/// Builds a function that can be called with any of the signatures in `forms`.
pub(super) fn with_forms(
    name: &'static str,
    forms: Vec<TypeSignature>,
    returns: DataType,
    evaluate: Evaluate,
) -> ScalarUDF {
    let signature = Signature::one_of(forms, Volatility::Immutable);
    Simple::new(name, signature, returns, Box::new(evaluate)).into()
}

/// Builds a function of `takes` arguments whose types no signature can describe, so that `check` must validate them.
pub(super) fn with_check(
    name: &'static str,
    takes: usize,
    returns: DataType,
    check: Check,
    evaluate: Evaluate,
) -> ScalarUDF {
    let signature = Signature::any(takes, Volatility::Immutable);
    Simple { check, ..Simple::new(name, signature, returns, Box::new(evaluate)) }.into()
}

/// Builds a costly function. If all arguments are constants, it is evaluated once for a batch instead of for each row.
pub(super) fn costly(
    name: &'static str,
    takes: Signature,
    returns: DataType,
    check: Check,
    evaluate: Evaluate,
) -> ScalarUDF {
    Simple { check, is_costly: true, ..Simple::new(name, takes, returns, Box::new(evaluate)) }.into()
}

/// Builds a *lookup*: a function that takes one text from a map by a constant, and cannot fail on a row. Like
/// `map['key']`, it moves down into the scan, so that no later step carries whole maps.
pub(super) fn lookup(name: &'static str, check: Check, evaluate: Evaluate) -> ScalarUDF {
    let signature = Signature::any(2, Volatility::Immutable);
    Simple { check, is_lookup: true, ..Simple::new(name, signature, DataType::Utf8, Box::new(evaluate)) }.into()
}

/// Builds a function of one argument that does not show in column names: `count(DISTINCT f(x))` is named like
/// `count(DISTINCT x)`.
///
/// This is for rewrites that insert a call into a query. With an ordinary function, the rewrite would need an alias to
/// restore the column's name. That alias would disable an optimisation of DataFusion, which computes a distinct
/// aggregate with a `GROUP BY`.
pub(super) fn hidden(name: &'static str, returns: DataType, evaluate: Evaluate) -> ScalarUDF {
    ScalarUDF::new_from_impl(Hidden(with_check(name, 1, returns, |_| Ok(()), evaluate)))
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Hidden(ScalarUDF);

impl ScalarUDFImpl for Hidden {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn schema_name(&self, arguments: &[Expr]) -> Result<String> {
        Ok(arguments.first().map(|argument| argument.schema_name().to_string()).unwrap_or_default())
    }

    fn signature(&self) -> &Signature {
        self.0.signature()
    }

    fn return_type(&self, arguments: &[DataType]) -> Result<DataType> {
        self.0.return_type(arguments)
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        self.0.inner().invoke_with_args(call)
    }
}

struct Simple {
    name: &'static str,
    signature: Signature,
    returns: DataType,
    check: Check,
    is_costly: bool,
    is_lookup: bool,
    evaluate: Box<EvaluateClosure>,
}

impl Simple {
    fn new(name: &'static str, signature: Signature, returns: DataType, evaluate: Box<EvaluateClosure>) -> Simple {
        Simple { name, signature, returns, check: |_| Ok(()), is_costly: false, is_lookup: false, evaluate }
    }
}

impl Debug for Simple {
    fn fmt(&self, formatter: &mut Formatter) -> std::fmt::Result {
        formatter.debug_struct("Simple").field("name", &self.name).finish_non_exhaustive()
    }
}

/// Compares by name, because closures cannot be compared. Two calls with the same name and arguments then count as
/// equal, and the optimiser may use one for the other. So whatever a closure captures must follow from the call's
/// arguments, as a compiled pattern does.
impl PartialEq for Simple {
    fn eq(&self, other: &Simple) -> bool {
        self.name == other.name
    }
}

impl Eq for Simple {}

impl Hash for Simple {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.name.hash(state);
    }
}

impl ScalarUDFImpl for Simple {
    fn name(&self) -> &str {
        self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn documentation(&self) -> Option<&Documentation> {
        documents::of(self.name)
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(self.returns.clone())
    }

    fn return_field_from_args(&self, call: ReturnFieldArgs) -> Result<FieldRef> {
        (self.check)(&call)?;
        Ok(Arc::new(Field::new(self.name, self.returns.clone(), true)))
    }

    fn placement(&self, arguments: &[ExpressionPlacement]) -> ExpressionPlacement {
        match arguments {
            [ExpressionPlacement::Column, ExpressionPlacement::Literal] if self.is_lookup => {
                ExpressionPlacement::MoveTowardsLeafNodes
            }
            _ => ExpressionPlacement::KeepInPlace,
        }
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        if self.is_costly && call.args.iter().all(|it| matches!(it, ColumnarValue::Scalar(_))) {
            let result = (self.evaluate)(&ColumnarValue::values_to_arrays(&call.args)?)?;
            return ScalarValue::try_from_array(&result, 0).map(ColumnarValue::Scalar);
        }
        let arguments = call.args.iter().map(|it| it.to_array(call.number_rows)).collect::<Result<Vec<_>>>()?;
        (self.evaluate)(&arguments).map(ColumnarValue::Array)
    }
}
