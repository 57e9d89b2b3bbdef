//! Rules for ordering and multiplying intervals.
//!
//! An Arrow interval has three parts: months, days and nanoseconds. Arrow compares them in that order. The difference
//! of two times has only nanoseconds, so even a week's difference would be less than `interval '1 day'`. Here intervals
//! are ordered by length, with a month counted as 30 days. Arrow also cannot multiply an interval by a number, so that
//! is added too.
use crate::functions::simple;
use crate::plan::operands;
use crate::plan::refused;
use crate::walk::map_expressions;
use arrow::array::{ArrayRef, AsArray, IntervalMonthDayNanoArray};
use arrow::compute::{num_cast, try_binary};
use arrow::datatypes::{DataType, Float64Type, IntervalMonthDayNano, IntervalMonthDayNanoType, IntervalUnit};
use arrow::error::ArrowError;
use datafusion::common::tree_node::Transformed;
use datafusion::common::{DFSchema, exec_datafusion_err};
use datafusion::error::Result;
use datafusion::logical_expr::expr::{InSubquery, SetComparison};
use datafusion::logical_expr::{Expr, ExprSchemable, LogicalPlan, cast};
use std::sync::Arc;

pub(super) const INTERVAL: DataType = DataType::Interval(IntervalUnit::MonthDayNano);
const DAY_NANOS: i128 = 86_400_000_000_000;

/// Makes the outermost operation of an expression order intervals by length. Types must already be coerced.
pub(super) fn operation(mut expr: Expr, schema: &DFSchema) -> Result<Transformed<Expr>> {
    let is_extreme = |name: &str| matches!(name, "min" | "max");
    let compared: Vec<&mut Expr> = match &mut expr {
        Expr::BinaryExpr(_) | Expr::Between(_) | Expr::InList(_) | Expr::Case(_) => operands::compared(&mut expr),
        Expr::AggregateFunction(call) => {
            let arguments = call.params.args.iter_mut().filter(|_| is_extreme(call.func.name()));
            arguments.chain(call.params.order_by.iter_mut().map(|key| &mut key.expr)).collect()
        }
        Expr::WindowFunction(call) => {
            let has_extreme = is_extreme(call.fun.name());
            let arguments = call.params.args.iter_mut().filter(|_| has_extreme);
            arguments.chain(call.params.order_by.iter_mut().map(|key| &mut key.expr)).collect()
        }
        // `greatest` and `least` get functions of their own, which return the chosen argument unchanged. Converting it
        // to days would change its meaning: `time_bucket` treats a month differently from 30 days.
        Expr::ScalarFunction(call)
            if matches!(call.name(), "greatest" | "least") && call.args.iter().all(|it| is_interval(it, schema)) =>
        {
            let takes = vec![INTERVAL; call.args.len()];
            call.func = Arc::new(match call.name() {
                "least" => simple::function("shortest", takes, INTERVAL, |arguments| Ok(longest(arguments, -1))),
                _ => simple::function("longest", takes, INTERVAL, |arguments| Ok(longest(arguments, 1))),
            });
            return Ok(Transformed::yes(expr));
        }
        Expr::InSubquery(InSubquery { expr: value, .. }) | Expr::SetComparison(SetComparison { expr: value, .. })
            if is_interval(value, schema) =>
        {
            return Err(refused("comparing an interval with a subquery's rows", "use extract(epoch from …)").into());
        }
        _ => Vec::new(),
    };
    let mut has_changed = false;
    for operand in compared.into_iter().filter(|operand| is_interval(operand, schema)) {
        *operand = in_days(std::mem::take(operand));
        has_changed = true;
    }
    Ok(Transformed::new_transformed(expr, has_changed))
}

/// Makes `ORDER BY` order intervals by length.
pub(super) fn sort(node: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    if !matches!(node, LogicalPlan::Sort(_)) {
        return Ok(Transformed::no(node));
    }
    map_expressions(node, |key, schema| match is_interval(&key, schema) {
        true => Ok(Transformed::yes(in_days(key))),
        false => Ok(Transformed::no(key)),
    })
}

fn is_interval(expr: &Expr, schema: &DFSchema) -> bool {
    expr.get_type(schema).is_ok_and(|kind| kind == INTERVAL)
}

fn nanos(interval: IntervalMonthDayNano) -> i128 {
    (i128::from(interval.months) * 30 + i128::from(interval.days)) * DAY_NANOS + i128::from(interval.nanoseconds)
}

/// Builds a call that normalises an interval to whole days and a rest, both with the same sign. Arrow orders such
/// intervals by length.
pub(super) fn in_days(interval: Expr) -> Expr {
    let function = simple::function("in_days", vec![INTERVAL], INTERVAL, |arguments| {
        let intervals = arguments[0].as_primitive::<IntervalMonthDayNanoType>();
        let in_days: Result<IntervalMonthDayNanoArray> = intervals.try_unary(|interval| {
            let days = i32::try_from(nanos(interval) / DAY_NANOS);
            let days = days.map_err(|_| exec_datafusion_err!("an interval is too long to be compared"))?;
            Ok(IntervalMonthDayNano::new(0, days, (nanos(interval) % DAY_NANOS) as i64))
        });
        Ok(Arc::new(in_days?))
    });
    function.call(vec![interval])
}

/// Picks for each row the argument whose length times `sign` is largest. Nulls are ignored.
fn longest(arguments: &[ArrayRef], sign: i128) -> ArrayRef {
    let mut columns: Vec<_> = arguments.iter().map(|it| it.as_primitive::<IntervalMonthDayNanoType>().iter()).collect();
    let rows = (0..arguments.first().map_or(0, |first| first.len()))
        .map(|_| columns.iter_mut().filter_map(|column| column.next().flatten()).max_by_key(|it| sign * nanos(*it)));
    Arc::new(rows.collect::<IntervalMonthDayNanoArray>())
}

/// Plans `n * interval '5 minutes'`, with the operands in either order. Returns `None` for any other product.
pub(super) fn product(left: &Expr, right: &Expr, schema: &DFSchema) -> Option<Expr> {
    let is_length = |expr: &Expr| expr.as_literal().is_some_and(|value| value.data_type() == INTERVAL);
    let (length, factor) = if is_length(left) { (left, right) } else { (right, left) };
    if !is_length(length) || !factor.get_type(schema).ok()?.is_numeric() {
        return None;
    }
    let function = simple::function("interval_times", vec![INTERVAL, DataType::Float64], INTERVAL, |arguments| {
        let lengths = arguments[0].as_primitive::<IntervalMonthDayNanoType>();
        let factors = arguments[1].as_primitive::<Float64Type>();
        let products: IntervalMonthDayNanoArray = try_binary(lengths, factors, |length, factor| {
            multiplied(length, factor).ok_or_else(|| ArrowError::ArithmeticOverflow(format!("an interval * {factor}")))
        })?;
        Ok(Arc::new(products))
    });
    Some(function.call(vec![length.clone(), cast(factor.clone(), DataType::Float64)]))
}

/// Multiplies an interval. As in PostgreSQL, a fraction of a month becomes days, and a fraction of a day becomes time.
fn multiplied(length: IntervalMonthDayNano, factor: f64) -> Option<IntervalMonthDayNano> {
    let months = f64::from(length.months) * factor;
    let days = f64::from(length.days) * factor + months.fract() * 30.0;
    // A double has too few digits for the nanoseconds of a year, so the factor's whole part is applied in integers.
    let whole_nanos = length.nanoseconds.checked_mul(num_cast(factor)?)?;
    let other_nanos = length.nanoseconds as f64 * factor.fract() + days.fract() * DAY_NANOS as f64;
    let nanos = whole_nanos.checked_add(num_cast(other_nanos.round())?)?;
    Some(IntervalMonthDayNano::new(num_cast(months)?, num_cast(days)?, nanos))
}
