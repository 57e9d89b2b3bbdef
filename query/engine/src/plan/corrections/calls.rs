//! The calls of single functions that DataFusion computes wrongly.
use super::refused;
use arrow::datatypes::DataType::{Float64, UInt64};
use datafusion::common::ScalarValue;
use datafusion::error::Result;
use datafusion::functions_aggregate::correlation::CorrelationAccumulator;
use datafusion::logical_expr::expr::AggregateFunction;
use datafusion::logical_expr::utils::find_aggregate_exprs;
use datafusion::logical_expr::{AggregateUDF, Expr, LogicalPlan, Volatility, create_udaf};
use std::sync::{Arc, LazyLock};

/// `corr` without its fast path for groups, which loses all digits of large numbers such as times (datafusion#24953).
static STABLE_CORRELATION: LazyLock<Arc<AggregateUDF>> = LazyLock::new(|| {
    Arc::new(create_udaf(
        "corr",
        vec![Float64, Float64],
        Arc::new(Float64),
        Volatility::Immutable,
        Arc::new(|_| Ok(Box::new(CorrelationAccumulator::try_new()?))),
        Arc::new(vec![UInt64, Float64, Float64, Float64, Float64, Float64]),
    ))
});

pub(super) fn correct_aggregate(call: &mut AggregateFunction) {
    match call.func.name() {
        // The keys would be taken for further arguments (datafusion#24997, datafusion#25402).
        "avg" | "count" | "max" | "min" | "sum" => call.params.order_by.clear(),
        "corr" if !call.params.distinct => call.func = Arc::clone(&STABLE_CORRELATION),
        _ => (),
    }
}

/// Refuses a call that cannot be made right.
pub(super) fn check(expr: &Expr) -> Result<()> {
    let is_one = |value: &Expr| matches!(value.as_literal(), Some(ScalarValue::Int64(Some(1))));
    let (what, instead) = match expr {
        // It would look in the first match (datafusion#24991).
        Expr::ScalarFunction(call)
            if call.name() == "regexp_instr" && call.args.len() > 5 && !is_one(&call.args[3]) =>
        {
            ("regexp_instr for a group of a later match", "start the search at that match")
        }
        // A frame of nulls would give 0 (datafusion#26485).
        Expr::WindowFunction(call) if call.fun.name() == "bit_xor" && !call.params.window_frame.is_ever_expanding() => {
            ("bit_xor over a sliding frame", "begin the frame with UNBOUNDED PRECEDING")
        }
        _ => return Ok(()),
    };
    Err(refused(what, instead).into())
}

/// A distinct aggregate would take on the opposite order of its neighbour (datafusion#26440).
pub(super) fn check_orders(node: &LogicalPlan) -> Result<()> {
    let LogicalPlan::Aggregate(aggregate) = node else { return Ok(()) };
    let calls = find_aggregate_exprs(&aggregate.aggr_expr);
    let orders = calls.iter().filter_map(|call| match call {
        Expr::AggregateFunction(call) if matches!(call.func.name(), "array_agg" | "string_agg") => {
            Some((call.params.distinct, call.params.order_by.first()?))
        }
        _ => None,
    });
    if orders.clone().any(|(is_distinct, key)| is_distinct && orders.clone().any(|(_, other)| *other == key.reverse()))
    {
        return Err(
            refused("DISTINCT beside an aggregate in the opposite order", "use array_sort(list, 'desc')").into()
        );
    }
    Ok(())
}
