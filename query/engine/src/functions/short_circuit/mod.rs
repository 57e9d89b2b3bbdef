//! `AND` and `OR` that fail only if a row's outcome depends on an operand that fails for that row.
//!
//! ```text
//! logger = 'web' and cast(fields['v'] as int) > 1
//! ```
//!
//! Here the first operand protects the cast: the query must not fail because another logger's `v` is not a number.
//! DataFusion alone does not ensure that. It spares the rejected rows the cast only if few rows of a batch pass the
//! guard. And a scan applies conditions in the order of their cost, so the cast may even come first. With this module,
//! neither the order of the operands nor the other rows of a batch matter.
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

/// If at most one row in this many is still undecided, the next operand is evaluated on a copy of only these rows. With
/// more rows, evaluating the whole batch is cheaper than copying.
const FEW_ROWS_NTH: usize = 5;

/// Splits a filter's conditions in two. The first result lists the guards, which cannot fail. The second joins the
/// other conditions with a short-circuit `AND` (see [`protect`]), and is meant for the rows that pass the guards.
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

/// Replaces each `AND` and `OR` with a [`ShortCircuit`], if one of its operands can fail.
///
/// `is_filter` says that the expression only selects rows, so null rejects a row just as false does. An operand of
/// `AND` that is null for a row then decides that row, and a failure of another operand is ignored.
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

/// Returns a condition that never fails, and keeps at least the rows that `condition` keeps.
///
/// If `condition` fails, the whole batch is kept. So the result can discard rows early, before the guards have been
/// applied, as long as the exact condition is applied later.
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
    /// `AND` for a filter. A filter rejects null just as it rejects false, so a null operand already decides a row.
    AllTrue,
    Or,
    /// A single condition that only discards rows early, ahead of the exact filter. If it fails, it keeps the whole
    /// batch, and leaves the decision to that filter: see [`lenient`].
    Lenient,
}

/// An `AND` or `OR` of any number of operands, which ignores an operand's failure in rows that the others decide.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) struct ShortCircuit {
    pub(crate) logic: Logic,
    pub(crate) operands: Vec<Expression>,
}

impl ShortCircuit {
    /// Returns a mask of the rows whose outcome further operands can still change. `known` is the combined value of the
    /// operands so far.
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

    /// Computes the `AND` or `OR` for a batch.
    ///
    /// Each operand is evaluated once, and those that fail are set aside. These are then retried on only the
    /// *undecided* rows, whose outcome the other operands have not fixed yet. In the module's example, a cast that
    /// fails on the whole batch is retried on only the rows of `web`. An error is returned only if it remains for an
    /// undecided row.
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

    /// Decides each half of the batch separately.
    ///
    /// This is needed when all remaining operands fail. One operand may fail only for rows that another would decide,
    /// and the other way round. Splitting the batch separates those rows, until one of the operands succeeds.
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
