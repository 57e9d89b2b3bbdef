//! Casts the unsigned results of functions such as `row_number()` and `array_length` where DataFusion wants a signed
//! integer: when they are negated, or serve as positions in lists and text. A position may also be a decimal without a
//! fraction, since DataFusion gives that type to `array_length(tokens) - 1`.
//!
//! Types are not known until the SQL is planned. So [`mark`] marks these operands in the syntax tree, and
//! [`SignedOperands`] adds the casts during planning.
use super::{attach, calls};
use crate::walk;
use arrow::datatypes::DataType;
use datafusion::common::DFSchema;
use datafusion::error::Result;
use datafusion::logical_expr::planner::{ExprPlanner, PlannerResult, RawBinaryExpr};
use datafusion::logical_expr::{Expr as Planned, ExprSchemable, cast};
use datafusion::sql::sqlparser::ast::{AccessExpr, BinaryOperator, Expr, Subscript, UnaryOperator, Value, VisitMut};

/// The operator that marks its left operand as a position or a count. No SQL text can contain this operator.
const POSITION: &str = "as position";
/// The operator that marks its left operand as a value that will be negated.
const NEGATED: &str = "as negated";

/// The functions whose arguments after the first are positions or counts.
const POSITIONAL: [&str; 9] = [
    "array_element",
    "array_slice",
    "date_add",
    "date_sub",
    "left",
    "list_element",
    "list_slice",
    "right",
    "split_part",
];

pub(crate) fn mark(sql: &mut impl VisitMut) {
    walk::sql::rewrite_expressions(sql, |expr| {
        let (operator, operands): (&str, Vec<&mut Expr>) = match expr {
            Expr::UnaryOp { op: UnaryOperator::Minus, expr } => (NEGATED, vec![expr]),
            Expr::CompoundFieldAccess { access_chain, .. } => {
                (POSITION, access_chain.iter_mut().flat_map(subscripts).collect())
            }
            Expr::Substring { substring_from, substring_for, .. } => {
                (POSITION, substring_from.iter_mut().chain(substring_for).map(|it| &mut **it).collect())
            }
            Expr::Function(call) if POSITIONAL.contains(&calls::name(call).as_str()) => {
                (POSITION, calls::arguments(call).into_iter().skip(1).collect())
            }
            _ => return,
        };
        // Literals stay unmarked, because DataFusion looks for them in the syntax tree, as in `-1` and `fields['key']`.
        for operand in operands.into_iter().filter(|it| !matches!(it, Expr::Value(_) | Expr::Interval(_))) {
            attach(operand, operator, Value::Null);
        }
    });
}

fn subscripts(access: &mut AccessExpr) -> Vec<&mut Expr> {
    match access {
        AccessExpr::Subscript(Subscript::Index { index }) => vec![index],
        AccessExpr::Subscript(Subscript::Slice { lower_bound, upper_bound, stride }) => {
            [lower_bound, upper_bound, stride].into_iter().flatten().collect()
        }
        AccessExpr::Dot(_) => Vec::new(),
    }
}

/// Removes the marks, and casts the unsigned operands to signed integers. Also casts a decimal without a fraction that
/// is added to or subtracted from a date.
#[derive(Debug)]
pub(crate) struct SignedOperands;

impl ExprPlanner for SignedOperands {
    fn plan_binary_op(&self, mut raw: RawBinaryExpr, schema: &DFSchema) -> Result<PlannerResult<RawBinaryExpr>> {
        let has_type = |value: &Planned, test: fn(&DataType) -> bool| value.get_type(schema).is_ok_and(|it| test(&it));
        let is_whole = |kind: &DataType| matches!(kind, DataType::UInt64 | DataType::Decimal128(_, 0));
        let needs_cast = match &raw.op {
            BinaryOperator::Custom(name) if name == POSITION => has_type(&raw.left, is_whole),
            BinaryOperator::Custom(name) if name == NEGATED => has_type(&raw.left, DataType::is_unsigned_integer),
            BinaryOperator::Plus | BinaryOperator::Minus
                if has_type(&raw.right, DataType::is_decimal)
                    && has_type(&raw.right, is_whole)
                    && has_type(&raw.left, |kind| *kind == DataType::Date32) =>
            {
                raw.right = cast(raw.right, DataType::Int64);
                return Ok(PlannerResult::Original(raw));
            }
            _ => return Ok(PlannerResult::Original(raw)),
        };
        Ok(PlannerResult::Planned(if needs_cast { cast(raw.left, DataType::Int64) } else { raw.left }))
    }
}
