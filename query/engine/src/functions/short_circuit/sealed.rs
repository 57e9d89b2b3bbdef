//! *Seals* an expression: disguises it as a function call, so that DataFusion neither rewrites the expression nor
//! chooses how to evaluate it.
//!
//! The sealed part becomes the function's body, and the body's inputs become the arguments. For example, sealing the
//! outermost operation of `a / b` gives a call of a function with the body `$1 / $2` and the arguments `a` and `b`.
use super::fallible::can_fail_physical;
use super::{Expression, lenient, protect};
use crate::walk::Walk;
use arrow::array::{RecordBatch, RecordBatchOptions};
use arrow::datatypes::{DataType, Field, FieldRef, Schema, SchemaRef};
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::common::{Column, DFSchema};
use datafusion::error::Result;
use datafusion::logical_expr::execution_props::ExecutionProps;
use datafusion::logical_expr::physical_planning_context::PhysicalPlanningContext;
use datafusion::logical_expr::{
    ColumnarValue, Expr, ExprSchemable, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
    Volatility,
};
use datafusion::physical_expr::create_physical_expr;
use datafusion::physical_expr::expressions::BinaryExpr;
use datafusion::physical_expr_common::physical_expr::fmt_sql;
use metlog_read::fields::{BY_NAME, VALUE_BY_NAME};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Which part of an expression becomes the function's body, and how the body is evaluated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) enum Seal {
    /// Nothing is sealed. The function returns its argument, and only keeps DataFusion from combining the expression
    /// with the surrounding ones.
    Hidden,
    /// The outermost operation is sealed. DataFusion can still rewrite the operands.
    Operation,
    /// Like [`Seal::Operation`], for arithmetic that must fail on overflow instead of wrapping around.
    Checked,
    /// The whole expression is sealed. Its `AND` and `OR` [short-circuit](super): an operand's failure is ignored for
    /// the rows that another operand decides.
    Value,
    /// Like [`Seal::Value`], for the whole condition of a filter. The function claims to be volatile, like `random()`,
    /// because DataFusion's physical optimiser does not move such a condition elsewhere in the plan.
    Held,
    /// The whole condition is sealed and made [`lenient`]: if it fails, it keeps every row of the batch. This is for a
    /// copy of a condition that only discards rows early, while the exact condition is applied later.
    Lenient,
}

#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) struct Sealed {
    pub(super) outline: SealedOutline,
    signature: Signature,
    /// The arguments, to which the body refers as columns.
    columns: SchemaRef,
    /// The body is in an array, since `PartialEq` cannot be derived for a bare `Arc<dyn _>`.
    body: [Expression; 1],
    returns: DataType,
}

/// The name and flags of a sealed function: everything that describes the function except its types and its body.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SealedOutline {
    seal: Seal,
    name: String,
    is_volatile: bool,
    /// Which arguments were nullable when `is_nullable` was determined. If another argument becomes nullable later, the
    /// result counts as nullable too.
    nullable_arguments: Vec<bool>,
    is_nullable: bool,
    pub(super) can_fail: bool,
}

/// The function of a sealed expression, taken apart so that another server can rebuild it.
pub struct SealedParts {
    /// The function's name and properties.
    pub outline: SealedOutline,
    /// The arguments, to which the body refers as columns.
    pub columns: SchemaRef,
    /// The expression that the function evaluates.
    pub body: Expression,
    /// The type of the body.
    pub returns: DataType,
}

impl SealedParts {
    /// Takes a sealed function apart. Returns `None` for any other function.
    pub fn from_function(function: &ScalarUDF) -> Option<SealedParts> {
        let Sealed { outline, columns, body: [body], returns, .. } = function.inner().downcast_ref()?;
        Some(SealedParts {
            outline: outline.clone(),
            columns: Arc::clone(columns),
            body: Arc::clone(body),
            returns: returns.clone(),
        })
    }

    /// Builds the function that evaluates the body.
    pub fn into_function(self) -> ScalarUDF {
        let SealedParts { outline, columns, body, returns } = self;
        let body: Expression = match (outline.seal, body.downcast_ref::<BinaryExpr>()) {
            (Seal::Checked, Some(arithmetic)) => Arc::new(arithmetic.clone().with_fail_on_overflow(true)),
            _ => body,
        };
        let volatility = if outline.is_volatile { Volatility::Volatile } else { Volatility::Immutable };
        let signature = match columns.fields().len() {
            0 => Signature::nullary(volatility),
            count => Signature::any(count, volatility),
        };
        ScalarUDF::new_from_impl(Sealed { outline, signature, columns, body: [body], returns })
    }
}

impl Seal {
    /// Returns a sealed call with the same value as `expr`, which must already have its implicit casts (type coercion).
    ///
    /// # Errors
    /// If the sealed part has an operation that cannot be evaluated row by row, such as `EXISTS`.
    pub(crate) fn apply(self, expr: Expr, schema: &DFSchema, props: &ExecutionProps) -> Result<Expr> {
        let returns = expr.get_type(schema)?;
        let is_nullable = expr.nullable(schema)?;
        let is_volatile = self == Seal::Held || expr.is_volatile();
        let (body, arguments) = self.split(expr)?;
        let types = arguments.iter().map(|argument| argument.get_type(schema)).collect::<Result<Vec<_>>>()?;
        let columns = DFSchema::try_from(schema_of(types))?;
        let plain = create_physical_expr(&body, &columns, props, &PhysicalPlanningContext::default())?;
        let can_fail =
            self == Seal::Checked || (self != Seal::Lenient && can_fail_physical(&plain, columns.as_arrow()));
        let body = match self {
            Seal::Value | Seal::Held => protect(&plain, columns.as_arrow(), self == Seal::Held)?,
            Seal::Lenient => lenient(&plain),
            Seal::Hidden | Seal::Operation | Seal::Checked => plain,
        };
        let outline = SealedOutline {
            seal: self,
            name: format!("{{{}}}", fmt_sql(body.as_ref())),
            is_volatile,
            nullable_arguments: arguments.iter().map(|argument| argument.nullable(schema)).collect::<Result<_>>()?,
            is_nullable,
            can_fail,
        };
        let parts = SealedParts { outline, columns: Arc::clone(columns.inner()), body, returns };
        Ok(parts.into_function().call(arguments))
    }

    /// True if `expr` is a call that this kind of seal has made.
    pub(crate) fn is_on(self, expr: &Expr) -> bool {
        let Expr::ScalarFunction(call) = expr else { return false };
        call.func.inner().downcast_ref::<Sealed>().is_some_and(|sealed| sealed.outline.seal == self)
    }

    /// Splits `expr` into a body that refers to the columns `$1`, `$2` and so on, and the arguments for these columns.
    fn split(self, expr: Expr) -> Result<(Expr, Vec<Expr>)> {
        let mut arguments: Vec<Expr> = Vec::new();
        let mut take = |argument: Expr| {
            let known = arguments.iter().position(|known| *known == argument && !known.is_volatile());
            let column = Column::new_unqualified(name_of(known.unwrap_or(arguments.len())));
            arguments.extend(known.is_none().then_some(argument));
            Transformed::yes(Expr::Column(column))
        };
        let body = match self {
            Seal::Hidden => take(expr),
            Seal::Operation | Seal::Checked => expr.rewrite_children(|operand| {
                Ok(if is_literal(&operand) { Transformed::no(operand) } else { take(operand) })
            })?,
            Seal::Value | Seal::Held | Seal::Lenient => expr.rewrite_down(|node| {
                Ok(match is_input(&node) {
                    true => Transformed { tnr: TreeNodeRecursion::Jump, ..take(node) },
                    false => Transformed::no(node),
                })
            })?,
        };
        Ok((body.data, arguments))
    }
}

/// True for a literal, even if type coercion has wrapped it in casts.
pub(crate) fn is_literal(expr: &Expr) -> bool {
    match expr {
        Expr::Cast(cast) => is_literal(&cast.expr),
        other => other.as_literal().is_some(),
    }
}

/// True for an expression that must stay outside the body, as an argument.
///
/// A column or a subquery must, because only the surrounding plan can provide its value. A call of `get_field`,
/// `field_matches`, `field_value` or `log_pattern` on a column must stay visible, because a scan may take its value from
/// an index.
fn is_input(expr: &Expr) -> bool {
    match expr {
        Expr::ScalarFunction(call) if matches!(call.name(), "get_field" | "log_pattern" | BY_NAME | VALUE_BY_NAME) => {
            call.args.iter().all(|argument| matches!(argument, Expr::Column(_) | Expr::Literal(..)))
        }
        other => matches!(other, Expr::Column(_) | Expr::ScalarSubquery(_)),
    }
}

fn name_of(argument: usize) -> String {
    format!("${}", argument + 1)
}

fn schema_of(types: impl IntoIterator<Item = DataType>) -> Schema {
    Schema::new(types.into_iter().enumerate().map(|(at, kind)| Field::new(name_of(at), kind, true)).collect::<Vec<_>>())
}

impl ScalarUDFImpl for Sealed {
    fn name(&self) -> &str {
        &self.outline.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(self.returns.clone())
    }

    fn return_field_from_args(&self, call: ReturnFieldArgs) -> Result<FieldRef> {
        let mut arguments = call.arg_fields.iter().zip(&self.outline.nullable_arguments);
        let is_nullable =
            self.outline.is_nullable || arguments.any(|(field, was_nullable)| field.is_nullable() && !was_nullable);
        Ok(Arc::new(Field::new(self.name(), self.returns.clone(), is_nullable)))
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let columns = call.args.iter().map(|value| value.to_array(call.number_rows)).collect::<Result<Vec<_>>>()?;
        let schema = Arc::new(schema_of(columns.iter().map(|column| column.data_type().clone())));
        let options = RecordBatchOptions::new().with_row_count(Some(call.number_rows));
        self.body[0].evaluate(&RecordBatch::try_new_with_options(schema, columns, &options)?)
    }
}
