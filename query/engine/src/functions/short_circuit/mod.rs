//! `AND` and `OR` that fail only if a row's outcome depends on the operand that fails for it.
//!
//! In `logger = 'web' and cast(fields['v'] as int) > 1`, the first operand is the *guard* of the cast. DataFusion skips the
//! cast only if the guard leaves few rows of a batch, and scans apply conditions in the order of their cost. Here, neither
//! the order of the operands nor the other rows of a batch matter.
pub(crate) mod fallible;
pub(crate) mod sealed;

use crate::error::is_limit;
use arrow::array::{Array, AsArray, BooleanArray, RecordBatch};
use arrow::compute::{and_kleene, concat, or_kleene};
use arrow::datatypes::{DataType, Schema};
use datafusion::common::ScalarValue;
use datafusion::common::cast::as_boolean_array;
use datafusion::error::Result;
use datafusion::logical_expr::{ColumnarValue, Operator};
use datafusion::physical_expr::expressions::{BinaryExpr, CaseExpr, Literal};
use datafusion::physical_expr::{PhysicalExpr, conjunction_opt};
use datafusion::physical_expr_common::physical_expr::with_new_children_if_necessary;
use fallible::can_fail_physical;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::sync::Arc;

type Expression = Arc<dyn PhysicalExpr>;

/// Copying the undecided rows for an operand pays if they are at most one nth of a batch.
const FEW_ROWS_NTH: usize = 5;

/// Splits the conditions of a filter into those that cannot fail, and one for the rows that those keep.
///
/// # Errors
/// Only if DataFusion rejects a rebuilt expression, which would be a defect.
pub(crate) fn guards_first<'e>(
    conditions: impl IntoIterator<Item = &'e Expression>,
    schema: &Schema,
) -> Result<(Vec<Expression>, Option<Expression>)> {
    let (fallible, guards): (Vec<_>, Vec<_>) =
        conditions.into_iter().cloned().partition(|condition| can_fail_physical(condition, schema));
    Ok((guards, conjunction_opt(fallible).map(|all| protect(&all, schema, true)).transpose()?))
}

/// Replaces each `AND` and `OR` that has an operand that can fail. In a filter null is as good as false, so it guards too.
///
/// # Errors
/// Only if DataFusion rejects a rebuilt expression, which would be a defect.
pub(crate) fn protect(expr: &Expression, schema: &Schema, is_filter: bool) -> Result<Expression> {
    if !can_fail_physical(expr, schema) {
        return Ok(Arc::clone(expr));
    }
    let (operator, logic) = match expr.downcast_ref::<BinaryExpr>().map(BinaryExpr::op) {
        Some(Operator::And) => (Operator::And, if is_filter { Logic::AllTrue } else { Logic::And }),
        Some(Operator::Or) => (Operator::Or, Logic::Or),
        _ => {
            let children = expr.children().into_iter().map(|child| protect(child, schema, tests_truth(expr, child)));
            return with_new_children_if_necessary(Arc::clone(expr), children.collect::<Result<_>>()?);
        }
    };
    let mut operands = operands_of(expr, operator);
    operands.sort_by_cached_key(|operand| can_fail_physical(operand, schema));
    let operands = operands.into_iter().map(|operand| protect(operand, schema, is_filter)).collect::<Result<_>>()?;
    Ok(Arc::new(ShortCircuit { logic, operands }))
}

/// A condition that keeps at least the rows that this one does, and never fails. It can be applied before its guards.
pub(crate) fn lenient(condition: &Expression) -> Expression {
    Arc::new(ShortCircuit { logic: Logic::Lenient, operands: vec![Arc::clone(condition)] })
}

fn operands_of(expr: &Expression, operator: Operator) -> Vec<&Expression> {
    match expr.downcast_ref::<BinaryExpr>().filter(|binary| *binary.op() == operator) {
        Some(binary) => [operands_of(binary.left(), operator), operands_of(binary.right(), operator)].concat(),
        None => vec![expr],
    }
}

/// True if the parent asks only whether its child is true, as `WHEN` and `IS TRUE` do.
fn tests_truth(parent: &Expression, child: &Expression) -> bool {
    if let Some(case) = parent.downcast_ref::<CaseExpr>() {
        return case.expr().is_none() && case.when_then_expr().iter().any(|(when, _)| Arc::ptr_eq(when, child));
    }
    parent.downcast_ref::<BinaryExpr>().is_some_and(|binary| {
        let value = binary.right().downcast_ref::<Literal>().map(Literal::value);
        matches!(binary.op(), Operator::IsDistinctFrom | Operator::IsNotDistinctFrom)
            && value == Some(&ScalarValue::Boolean(Some(true)))
    })
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) enum Logic {
    And,
    /// `AND` that may give null instead of false.
    AllTrue,
    Or,
    /// [`Logic::AllTrue`] that is true for the whole batch if it fails.
    Lenient,
}

#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) struct ShortCircuit {
    pub(crate) logic: Logic,
    pub(crate) operands: Vec<Expression>,
}

impl ShortCircuit {
    /// The rows whose outcome further operands can change.
    fn undecided(&self, known: &BooleanArray) -> BooleanArray {
        let rows = match (self.logic, known.nulls()) {
            (Logic::Or, None) => !known.values(),
            (Logic::Or, Some(valid)) => !&(known.values() & valid.inner()),
            (_, None) => known.values().clone(),
            (Logic::And, Some(valid)) => known.values() | &!valid.inner(),
            (Logic::AllTrue | Logic::Lenient, Some(valid)) => known.values() & valid.inner(),
        };
        BooleanArray::new(rows, None)
    }

    /// Tries each operand, and then those that failed on the rows that the others left undecided.
    fn decide(&self, rows: &RecordBatch) -> Result<BooleanArray> {
        let count = rows.num_rows();
        let is_or = self.logic == Logic::Or;
        let mut known = BooleanArray::from(vec![!is_or; count]);
        let mut pending: Vec<&Expression> = self.operands.iter().collect();
        let mut is_retry = false;
        loop {
            let tried = pending.len();
            let mut last_error = None;
            for operand in std::mem::take(&mut pending) {
                let undecided = self.undecided(&known);
                let outcome = match undecided.true_count() {
                    0 => return Ok(known),
                    left if is_retry || left <= count / FEW_ROWS_NTH => operand.evaluate_selection(rows, &undecided),
                    _ => operand.evaluate(rows),
                };
                match outcome {
                    Ok(values) => {
                        let values = values.into_array(count)?;
                        let combine = if is_or { or_kleene } else { and_kleene };
                        known = combine(&known, as_boolean_array(&values)?)?;
                    }
                    Err(error) if is_limit(&error) => return Err(error),
                    Err(error) => {
                        pending.push(operand);
                        last_error = Some(error);
                    }
                }
            }
            let Some(error) = last_error else { return Ok(known) };
            if is_retry && pending.len() == tried {
                return if tried == 1 || count == 1 { Err(error) } else { self.decide_halves(rows) };
            }
            is_retry = true;
        }
    }

    /// For operands that all fail, since each may guard the rows that the others fail for.
    fn decide_halves(&self, rows: &RecordBatch) -> Result<BooleanArray> {
        let half = rows.num_rows() / 2;
        let first = self.decide(&rows.slice(0, half))?;
        let second = self.decide(&rows.slice(half, rows.num_rows() - half))?;
        Ok(concat(&[&first as &dyn Array, &second])?.as_boolean().clone())
    }
}

impl fmt::Display for ShortCircuit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let operands: Vec<String> = self.operands.iter().map(ToString::to_string).collect();
        let name = if self.logic == Logic::Lenient { "lenient" } else { "" };
        write!(f, "{name}({})", operands.join(if self.logic == Logic::Or { " OR " } else { " AND " }))
    }
}

impl PhysicalExpr for ShortCircuit {
    fn data_type(&self, _: &Schema) -> Result<DataType> {
        Ok(DataType::Boolean)
    }

    fn nullable(&self, schema: &Schema) -> Result<bool> {
        self.operands.iter().try_fold(false, |any, operand| Ok(any || operand.nullable(schema)?))
    }

    fn evaluate(&self, rows: &RecordBatch) -> Result<ColumnarValue> {
        match (self.logic, self.operands.as_slice()) {
            (Logic::Lenient, [only]) => Ok(only.evaluate(rows).unwrap_or(ColumnarValue::Scalar(true.into()))),
            _ => Ok(ColumnarValue::Array(Arc::new(self.decide(rows)?))),
        }
    }

    fn children(&self) -> Vec<&Expression> {
        self.operands.iter().collect()
    }

    fn with_new_children(self: Arc<Self>, operands: Vec<Expression>) -> Result<Expression> {
        Ok(Arc::new(ShortCircuit { logic: self.logic, operands }))
    }

    fn fmt_sql(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
