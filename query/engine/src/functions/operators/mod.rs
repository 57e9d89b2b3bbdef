//! Plans the operators whose meaning depends on the operands' types.
//!
//! | expression | meaning |
//! |---|---|
//! | `fields ->> 'key'` | a lookup in a map, rather than in JSON text |
//! | `now() - '1 hour'` | the text is an interval |
//!
//! A [`named_cast`] is a cast whose result column has the target type in its name. Such a cast is marked with an
//! internal operator before planning, and that operator is planned here too.
pub(crate) mod exponents;
pub(crate) mod named_cast;
pub(crate) mod nested_text;
pub(crate) mod number_order;
pub(crate) mod quotient;
pub(crate) mod row_key;
pub(crate) mod seconds;

use arrow::compute::kernels::cast_utils::parse_interval_month_day_nano;
use arrow::datatypes::DataType;
use datafusion::common::{DFSchema, ScalarValue};
use datafusion::error::Result;
use datafusion::functions::core::get_field;
use datafusion::logical_expr::planner::{ExprPlanner, PlannerResult, RawBinaryExpr};
use datafusion::logical_expr::{Expr, ExprSchemable, lit};
use datafusion::sql::sqlparser::ast::BinaryOperator;

#[derive(Debug)]
pub(super) struct ByOperand;

impl ExprPlanner for ByOperand {
    fn plan_binary_op(&self, mut raw: RawBinaryExpr, schema: &DFSchema) -> Result<PlannerResult<RawBinaryExpr>> {
        let is_map = |expr: &Expr| matches!(expr.get_type(schema), Ok(DataType::Map(..)));
        let is_time = |expr: &Expr| matches!(expr.get_type(schema), Ok(DataType::Timestamp(..) | DataType::Date32));
        match &raw.op {
            BinaryOperator::Custom(name) if name == named_cast::OPERATOR => {
                return Ok(PlannerResult::Planned(named_cast::from_cast(raw.left)));
            }
            BinaryOperator::Arrow | BinaryOperator::LongArrow if is_map(&raw.left) => {
                return Ok(PlannerResult::Planned(get_field().call(vec![raw.left, raw.right])));
            }
            BinaryOperator::Plus | BinaryOperator::Minus => {
                if let Some(length) = interval(&raw.right).filter(|_| is_time(&raw.left)) {
                    raw.right = length;
                }
            }
            _ => (),
        }
        Ok(PlannerResult::Original(raw))
    }
}

/// Parses a literal such as `'1 hour'` as an interval. A number without a unit is not an interval.
fn interval(literal: &Expr) -> Option<Expr> {
    let text = literal.as_literal()?.try_as_str().flatten().filter(|text| text.contains(char::is_alphabetic))?;
    Some(lit(ScalarValue::IntervalMonthDayNano(Some(parse_interval_month_day_nano(text).ok()?))))
}
