//! Corrects or refuses the calls of particular aggregate, window and scalar functions that DataFusion computes wrongly.
use super::{groups, refused};
use crate::walk::{Walk, WalkPlan};
use arrow::datatypes::DataType;
use datafusion::common::DFSchema;
use datafusion::common::ScalarValue::{Int64, UInt64, Utf8};
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::error::Result;
use datafusion::logical_expr::WindowFrameBound::{CurrentRow, Following, Preceding};
use datafusion::logical_expr::expr::{AggregateFunction, WindowFunction};
use datafusion::logical_expr::{Expr, ExprSchemable, LogicalPlan, WindowFrameBound, WindowFrameUnits};

/// The name prefixes of the aggregates that count duplicates in spite of `DISTINCT`.
const IGNORING_DISTINCT: [&str; 6] = ["approx_percentile_cont", "corr", "covar", "nth_value", "regr_", "sketch_merge"];

/// The aggregates whose result depends on `ORDER BY`, besides the percentiles.
const ORDERED: [&str; 5] = ["array_agg", "first_value", "last_value", "nth_value", "string_agg"];

pub(super) fn correct_aggregate(call: &mut AggregateFunction, schema: &DFSchema) {
    // Drop an `ORDER BY` that cannot affect the result. The function would mistake the sort keys for further arguments
    // (datafusion#24997, datafusion#25402).
    if !ORDERED.contains(&call.func.name()) && !call.func.supports_within_group_clause() {
        call.params.order_by.clear();
    }
    // A repeated key would fail the query (datafusion#25400).
    for key in std::mem::take(&mut call.params.order_by) {
        if call.params.order_by.iter().all(|earlier| earlier.expr != key.expr) {
            call.params.order_by.push(key);
        }
    }
    if matches!(call.func.name(), "array_agg" | "string_agg") && !call.params.order_by.is_empty() {
        groups::drop_shortcuts(&mut call.func);
    }
    groups::correct(&mut call.func, &call.params.args, call.params.distinct, schema);
}

/// Corrects a window's `RANGE` frame before type coercion, and returns true if anything changed. An offset is the `3`
/// in `3 PRECEDING`. DataFusion ignores offsets if the sort key is text. If the key is a date or a time, it reads an
/// offset without a unit as months.
pub(super) fn correct_range(call: &mut WindowFunction, schema: &DFSchema) -> Result<bool> {
    let frame = &mut call.params.window_frame;
    let key = call.params.order_by.first().and_then(|key| key.expr.get_type(schema).ok());
    let (WindowFrameUnits::Range, Some(key)) = (frame.units, key) else { return Ok(false) };
    // A window's default frame is a `RANGE`, which DataFusion refuses for a time of day or a length of time. Without an
    // offset, `GROUPS` means the same.
    let has_no_offset = |end: &WindowFrameBound| end.is_unbounded() || *end == CurrentRow;
    if matches!(key, DataType::Time32(_) | DataType::Time64(_) | DataType::Duration(_) | DataType::Interval(_))
        && has_no_offset(&frame.start_bound)
        && has_no_offset(&frame.end_bound)
    {
        frame.units = WindowFrameUnits::Groups;
        return Ok(true);
    }
    let mut has_changed = false;
    for bound in [&mut frame.start_bound, &mut frame.end_bound] {
        let (Preceding(Utf8(Some(offset))) | Following(Utf8(Some(offset)))) = bound else { continue };
        let lacks_unit = offset.parse::<f64>().is_ok_and(|number| number != 0.0);
        if key == DataType::Date32 && lacks_unit {
            offset.push_str(" days");
            has_changed = true;
        } else if key.is_temporal() && lacks_unit {
            return Err(refused("a RANGE of times without a unit", "write one, as in INTERVAL '5 minutes'").into());
        } else if !key.is_temporal() && !key.is_numeric() {
            let what = "a RANGE with an offset over anything but numbers and times";
            return Err(refused(what, "cast the key, as in ORDER BY dt::date").into());
        }
    }
    Ok(has_changed)
}

/// Refuses `DISTINCT` in the functions that would ignore it. This runs after the optimiser, which can often replace the
/// keyword with an inner `GROUP BY`.
pub(super) fn check_distinct(node: &LogicalPlan) -> Result<TreeNodeRecursion> {
    let check = |expr: &Expr| {
        let name = match expr {
            Expr::AggregateFunction(call) if call.params.distinct => call.func.name(),
            Expr::WindowFunction(call) if call.params.distinct => call.fun.name(),
            _ => return Ok(TreeNodeRecursion::Continue),
        };
        match IGNORING_DISTINCT.iter().any(|start| name.starts_with(start)) {
            true => Err(refused(&format!("DISTINCT in {name}"), "use SELECT DISTINCT in a subquery").into()),
            false => Ok(TreeNodeRecursion::Continue),
        }
    };
    node.walk_expressions(|expr| expr.walk(check))
}

/// Refuses a call that DataFusion computes wrongly and that no rewrite can correct.
pub(super) fn check(expr: &Expr) -> Result<()> {
    let is_one = |value: &Expr| matches!(value.as_literal(), Some(Int64(Some(1))));
    let is_too_far = |end: &WindowFrameBound| matches!(end, Following(UInt64(Some(rows))) if *rows >= 1 << 63);
    let (what, instead) = match expr {
        // Adding the frame's end to a row number would wrap around (datafusion#26662).
        Expr::WindowFunction(call) if is_too_far(&call.params.window_frame.end_bound) => {
            ("so long a frame", "end it with UNBOUNDED FOLLOWING")
        }
        // DataFusion would look for the capture group in the first match, whichever match is asked for
        // (datafusion#24991).
        Expr::ScalarFunction(call)
            if call.name() == "regexp_instr" && call.args.len() > 5 && !is_one(&call.args[3]) =>
        {
            ("regexp_instr for a group of a later match", "start the search at that match")
        }
        // A frame with only nulls would give 0 instead of null (datafusion#26485).
        Expr::WindowFunction(call) if call.fun.name() == "bit_xor" && !call.params.window_frame.is_ever_expanding() => {
            ("bit_xor over a sliding frame", "begin the frame with UNBOUNDED PRECEDING")
        }
        Expr::AggregateFunction(call) if call.func.name() == "any_value" && !call.params.order_by.is_empty() => {
            ("ORDER BY in any_value", "use first_value")
        }
        // DataFusion would test one random value for null, and return another (datafusion#25561).
        Expr::ScalarFunction(call)
            if matches!(call.name(), "coalesce" | "nvl") && call.args.iter().rev().skip(1).any(is_null_by_chance) =>
        {
            ("a random value that may be null before its default", "compute it in a subquery")
        }
        _ => return Ok(()),
    };
    Err(refused(what, instead).into())
}

fn is_null_by_chance(value: &Expr) -> bool {
    let chooses = |it: &Expr| match it {
        Expr::ScalarFunction(call) => matches!(call.name(), "array_element" | "get_field" | "nullif"),
        _ => matches!(it, Expr::Case(_) | Expr::TryCast(_)),
    };
    value.has_node(|part| Ok(chooses(part) && part.is_volatile())).unwrap_or(true)
}
