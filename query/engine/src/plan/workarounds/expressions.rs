//! Corrects the operators and functions that DataFusion simplifies or evaluates wrongly.
//!
//! The usual remedy is to seal the operation as an opaque function call, which the simplifier leaves alone. With
//! `Seal::Operation`, the outermost operation moves into the function, and only its operands can still be simplified.
//! With `Seal::Hidden`, the function just returns its argument, which keeps the expression from being combined with
//! those around it.
use super::{calls, groups, similar};
use crate::functions::short_circuit::fallible::{can_fail, is_regex, is_widening};
use crate::functions::short_circuit::sealed::{Seal, is_literal};
use crate::plan::operands::is_local;
use crate::walk::Walk;
use arrow::datatypes::DataType;
use datafusion::common::tree_node::Transformed;
use datafusion::common::{DFSchema, ScalarValue};
use datafusion::error::Result;
use datafusion::logical_expr::execution_props::ExecutionProps;
use datafusion::logical_expr::{
    BinaryExpr, Case, Expr, ExprSchemable, Operator, WindowFunctionDefinition, binary_expr, lit, try_cast,
};

/// Corrects an expression whose types are coerced, before it is simplified.
///
/// # Errors
/// If the expression has a call that no rewrite can correct.
pub(crate) fn after_coercion(expr: Expr, schema: &DFSchema) -> Result<Transformed<Expr>> {
    expr.rewrite_up(|node| correct(node, schema))
}

fn correct(expr: Expr, schema: &DFSchema) -> Result<Transformed<Expr>> {
    let seal = |seal: Seal, expr: Expr| seal.apply(expr, schema, &ExecutionProps::new());
    let is_float = |expr: &Expr| expr.get_type(schema).is_ok_and(|kind| kind.is_floating());
    calls::check(&expr)?;
    let corrected = match expr {
        // `x BETWEEN a AND b` and `floor(x) = a` would each become two comparisons of `x`. If `x` is random, the two
        // would draw different numbers (datafusion#26995).
        Expr::Between(ref test) if test.expr.is_volatile() => seal(Seal::Operation, expr)?,
        Expr::ScalarFunction(ref call) if call.name() == "floor" && expr.is_volatile() => seal(Seal::Hidden, expr)?,
        // `x % 1` would become 0, even for a decimal with a fraction (datafusion#25961).
        Expr::BinaryExpr(BinaryExpr { op: Operator::Modulo, ref left, .. }) if left.get_type(schema)?.is_decimal() => {
            seal(Seal::Operation, expr)?
        }
        Expr::SimilarTo(like) => similar::to_regex_match(like, schema)?,
        // `x ^ x` would become 0, even if `x` is null.
        Expr::BinaryExpr(BinaryExpr { op: Operator::BitwiseXor, .. }) => seal(Seal::Operation, expr)?,
        // DataFusion rewrites some literal regular expressions wrongly. Those that are written as literals are
        // protected elsewhere, by `regex::kept`. But a pattern such as `'a' || 'b'` becomes a literal only during
        // simplification, so this match needs a seal instead.
        Expr::BinaryExpr(ref binary) if is_regex(binary.op) && is_computed_constant(&binary.right) => {
            seal(Seal::Operation, expr)?
        }
        // Two `IN` lists on one value are combined as sets. `x IN (1) AND x IN (2)` would become false, although it
        // must be null if `x` is null.
        Expr::BinaryExpr(BinaryExpr { left, op: op @ (Operator::And | Operator::Or), right })
            if listed(&right).is_some_and(|it| listed(&left) == Some(it) && it.nullable(schema).unwrap_or(true)) =>
        {
            binary_expr(*left, op, seal(Seal::Hidden, *right)?)
        }
        // When two `IN` lists are combined as sets, their items are compared as written, which is wrong for columns and
        // nulls. `x IN (y, 7) AND x IN (10, 8)` would become false, even if `x` and `y` are both 10. And
        // `x IN (10, 20) AND x NOT IN (20, NULL)` would become `x IN (10)`, although it can never be true.
        Expr::InList(ref test) if test.list.iter().any(|item| item.any_column_refs() || has_null(item)) => {
            seal(Seal::Hidden, expr)?
        }
        // `IN` compares floating-point numbers by their bits, but -0 must equal 0, so list both.
        Expr::InList(mut test) if is_float(&test.expr) && test.list.iter().any(is_zero) => {
            let kind = test.expr.get_type(schema)?;
            test.list.extend([lit(0.0_f64).cast_to(&kind, schema)?, lit(-0.0_f64).cast_to(&kind, schema)?]);
            Expr::InList(test)
        }
        // The call would become `IN`. If the list has a null but not the value, `array_has` is false, whereas `IN` is
        // null.
        Expr::ScalarFunction(ref call) if call.name() == "array_has" && call.args.first().is_some_and(has_null) => {
            seal(Seal::Operation, expr)?
        }
        _ if is_lossy_cast(&expr, schema) => seal(Seal::Hidden, expr)?,
        Expr::AggregateFunction(mut call) => {
            calls::correct_aggregate(&mut call, schema);
            if call.params.distinct && call.func.name() == "count" {
                unify_zeros(call.params.args.iter_mut(), schema)?;
            }
            let keys = call.params.order_by.iter_mut().map(|key| &mut key.expr);
            guard_by_filter(call.params.args.iter_mut().chain(keys), &mut call.params.filter, schema);
            Expr::AggregateFunction(call)
        }
        Expr::WindowFunction(mut call) => {
            let order = call.params.order_by.iter_mut().map(|key| &mut key.expr);
            unify_zeros(call.params.partition_by.iter_mut().chain(order), schema)?;
            if let WindowFunctionDefinition::AggregateUDF(function) = &mut call.fun {
                groups::correct(function, &call.params.args, call.params.distinct, schema);
                // DataFusion loses precision when it removes rows from a sliding frame. A frame that only grows needs
                // the correction too, because DataFusion may compute it backwards, as a frame that shrinks.
                let frame = &call.params.window_frame;
                let is_whole = frame.start_bound.is_unbounded() && frame.end_bound.is_unbounded();
                if !call.params.distinct && !is_whole {
                    groups::correct_sliding(function, &call.params.args, schema);
                }
            }
            guard_by_filter(call.params.args.iter_mut(), &mut call.params.filter, schema);
            Expr::WindowFunction(call)
        }
        _ => return Ok(Transformed::no(expr)),
    };
    Ok(Transformed::yes(corrected))
}

/// Adds 0 to floating-point keys, which turns -0 into 0. Otherwise -0 would be a distinct value, with its own partition
/// or rank.
fn unify_zeros<'e>(keys: impl Iterator<Item = &'e mut Expr>, schema: &DFSchema) -> Result<()> {
    for key in keys {
        if let Some(kind) = key.get_type(schema).ok().filter(DataType::is_floating) {
            *key = std::mem::take(key) + lit(ScalarValue::new_zero(&kind)?);
        }
    }
    Ok(())
}

fn is_computed_constant(expr: &Expr) -> bool {
    !is_literal(expr) && !expr.any_column_refs()
}

fn is_zero(expr: &Expr) -> bool {
    match expr {
        Expr::Cast(cast) => is_zero(&cast.expr),
        Expr::Literal(value, _) => matches!(value.cast_to(&DataType::Float64), Ok(ScalarValue::Float64(Some(0.0)))),
        _ => false,
    }
}

fn has_null(expr: &Expr) -> bool {
    expr.has_node(|part| Ok(part.as_literal().is_some_and(ScalarValue::is_null))).unwrap_or(true)
}

/// Returns the `x` of a condition that the simplifier may turn into `x IN (…)`.
fn listed(condition: &Expr) -> Option<&Expr> {
    match condition {
        Expr::InList(test) => Some(&test.expr),
        Expr::Not(inner) => listed(inner),
        Expr::ScalarFunction(call) if call.name() == "array_has" => call.args.get(1).filter(|it| it.any_column_refs()),
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::And | Operator::Or, right }) => {
            compared(right).filter(|value| compared(left) == Some(value))
        }
        Expr::BinaryExpr(BinaryExpr { left, op, right }) if is_regex(*op) => {
            right.as_literal()?.try_as_str().flatten()?.starts_with("^(").then_some(left.as_ref())
        }
        _ => None,
    }
}

/// Returns the `x` of `x = …`, or of a condition that the simplifier may turn into `x IN (…)`.
fn compared(condition: &Expr) -> Option<&Expr> {
    match condition {
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq, right }) => {
            Some(if is_literal(left) { right } else { left })
        }
        other => listed(other),
    }
}

/// True for a cast that must be hidden from DataFusion. There are two kinds:
///
/// - A cast that changes values, such as from a double to an integer. DataFusion would drop the cast from a comparison
///   with a literal.
/// - A cast that changes the order of values, such as from a timestamp to a time of day. To decide whether it can skip
///   a stored object, DataFusion casts only the object's smallest and largest value. It takes the results for the
///   bounds of all cast values, which is wrong if the order changes.
fn is_lossy_cast(expr: &Expr, schema: &DFSchema) -> bool {
    let (operand, to) = match expr {
        Expr::Cast(cast) => (&cast.expr, cast.field.data_type()),
        Expr::TryCast(cast) => (&cast.expr, cast.field.data_type()),
        _ => return false,
    };
    let Ok(from) = operand.get_type(schema) else { return false };
    match (&from, to) {
        _ if from == *to || is_literal(operand) => false,
        (DataType::Timestamp(_, None), DataType::Timestamp(..)) => is_local(to),
        (DataType::Timestamp(..), DataType::Time32(_) | DataType::Time64(_)) => true,
        (_, DataType::Boolean) => from.is_numeric(),
        _ => from.is_numeric() && (to.is_integer() || to.is_decimal()) && !is_widening(&from, to),
    }
}

/// Wraps each argument that can fail in `CASE WHEN filter`. Aggregates and windows would otherwise compute the argument
/// even for the rows that `FILTER` excludes.
fn guard_by_filter<'e>(
    arguments: impl Iterator<Item = &'e mut Expr>,
    filter: &mut Option<Box<Expr>>,
    schema: &DFSchema,
) {
    let Some(filter) = filter else { return };
    for argument in arguments.filter(|argument| argument.any_column_refs() && can_fail(argument, schema)) {
        *argument = Expr::Case(Case::new(None, vec![(filter.clone(), Box::new(std::mem::take(argument)))], None));
    }
    // `FILTER` rejects null just as it rejects false, and `IS TRUE` tells `short_circuit::protect` so. Otherwise
    // `FILTER (WHERE a AND b)` would fail on a row for which `a` is null and `b` fails, whereas `WHERE` skips that row.
    if can_fail(filter, schema) {
        **filter = std::mem::take(&mut **filter).is_true();
    }
}

/// Corrects a simplified condition of a filter, before it is pushed down.
///
/// # Errors
/// Only if DataFusion cannot determine a type, which would be a defect.
pub(crate) fn condition(condition: Expr, schema: &DFSchema) -> Result<Expr> {
    // DataFusion merges filters on one column as if the literal were always on the right, so put it there.
    let condition = match condition {
        Expr::BinaryExpr(BinaryExpr { left, op, right }) if is_literal(&left) && right.try_as_col().is_some() => {
            match op.swap() {
                Some(swapped) => binary_expr(*right, swapped, *left),
                None => binary_expr(*left, op, *right),
            }
        }
        other => other,
    };
    // From `cast(timestamp as date) = …`, DataFusion concludes that `timestamp` is constant and needs no sorting.
    // `try_cast` leads to no such conclusion, and still lets partitions be pruned.
    let corrected = condition.rewrite_up(|expr| match expr {
        Expr::Cast(cast)
            if is_rounding(&cast.expr.get_type(schema).unwrap_or(DataType::Null), cast.field.data_type()) =>
        {
            Ok(Transformed::yes(try_cast(*cast.expr, cast.field.data_type().clone())))
        }
        other => Ok(Transformed::no(other)),
    });
    Ok(corrected?.data)
}

fn is_rounding(from: &DataType, to: &DataType) -> bool {
    match (from, to) {
        (DataType::Timestamp(from, _), DataType::Timestamp(to, _)) => to < from,
        _ => matches!((from, to), (DataType::Timestamp(..), DataType::Date32) | (DataType::Float64, DataType::Float32)),
    }
}
