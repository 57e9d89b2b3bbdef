//! Refuses plans that are valid, but cannot give what was meant, such as `list[0]`, which is null here and the first item
//! in Apache Hive. Each error shows the right spelling. `idioms::mistakes` has those that show in the syntax alone.
use crate::plan::meaning::Scope;
use crate::plan::operands::{compared, is_local, text};
use crate::plan::refused;
use crate::walk::any_expression;
use arrow::datatypes::{DataType, TimeUnit};
use chrono::NaiveDate;
use datafusion::common::{DFSchema, ScalarValue};
use datafusion::error::Result;
use datafusion::logical_expr::{
    Cast, Distinct, Expr, ExprSchemable, LogicalPlan, RecursiveQuery, TryCast, WindowFunctionDefinition,
};

/// The aggregates whose result depends on the order of the input rows.
const ORDERED: [&str; 5] = ["array_agg", "first_value", "last_value", "nth_value", "string_agg"];

/// Checks a plan's node itself, before its expressions are rewritten.
pub(super) fn check_node(node: &LogicalPlan) -> Result<()> {
    let (what, instead) = match node {
        LogicalPlan::RecursiveQuery(recursion) if drops_fractions(recursion) => (
            "a fraction in a column of WITH RECURSIVE that begins as an integer",
            "begin with 100::double, or keep the column whole with DIV",
        ),
        LogicalPlan::Values(rows) if rows.values.iter().flatten().any(loses_zone) => {
            ("a local time beside a date in VALUES", "write the date as timestamp '2026-12-28'")
        }
        _ if relies_on_order(node) => (
            "taking the order of an aggregate, a window or DISTINCT ON from a subquery",
            "give it its own, as in collect_list(x ORDER BY timestamp) or row_number() OVER (ORDER BY timestamp)",
        ),
        _ => return Ok(()),
    };
    Err(refused(what, instead).into())
}

/// Checks the outermost operation of an expression, before it is rewritten.
pub(super) fn check(expr: &mut Expr, schema: &DFSchema, scope: &Scope) -> Result<()> {
    let (what, instead) = if is_item_zero(expr) {
        ("list[0]", "lists begin at 1, so write list[1] for the first item, and add 1 to any other position")
    } else if reads_number_as_time(expr, schema) {
        ("reading this number as a time or a date", "write to_timestamp(seconds), or to_timestamp_millis")
    } else if reads_text_extreme_as_number(expr, schema, scope) {
        ("using a min or max in text order as a number", "cast it first, as in max(try_cast(x as double))")
    } else if compares_time_as_text(expr, schema) {
        (
            "comparing a time's text, which has a T before the hour, with a text that has a space there",
            "compare the time itself, or write to_char(timestamp, '%Y-%m-%d %H:%M:%S')",
        )
    } else {
        return Ok(());
    };
    Err(refused(what, instead).into())
}

/// True if a recursion's later rows lose fractions, because the first rows made a column an integer.
fn drops_fractions(recursion: &RecursiveQuery) -> bool {
    let LogicalPlan::Projection(step) = recursion.recursive_term.as_ref() else { return false };
    step.expr.iter().any(|column| {
        let Expr::Cast(cast) = column.clone().unalias() else { return false };
        let has_fraction = |kind: DataType| kind.is_floating() || matches!(kind, DataType::Decimal128(_, 1..));
        cast.field.data_type().is_integer() && cast.expr.get_type(step.input.schema()).is_ok_and(has_fraction)
    })
}

/// True for a constant local time that is cast to a time without a zone.
fn loses_zone(value: &Expr) -> bool {
    let Expr::Cast(Cast { expr: time, field }) = value else { return false };
    matches!(field.data_type(), DataType::Timestamp(_, None))
        && time.get_type(&DFSchema::empty()).is_ok_and(|kind| is_local(&kind))
}

/// True if an aggregate or window has no order of its own, and so seems to rely on a subquery's `ORDER BY`.
fn relies_on_order(plan: &LogicalPlan) -> bool {
    let lacks_order = match plan {
        LogicalPlan::Aggregate(_) | LogicalPlan::Window(_) => any_expression(plan, lacks_order),
        LogicalPlan::Distinct(Distinct::On(distinct)) => distinct.sort_expr.is_none(),
        _ => false,
    };
    lacks_order && plan.inputs().into_iter().any(|rows| has_sorted_rows(rows, false))
}

fn lacks_order(call: &Expr) -> bool {
    match call {
        Expr::AggregateFunction(call) => {
            ORDERED.contains(&call.func.name()) && !call.params.distinct && call.params.order_by.is_empty()
        }
        Expr::WindowFunction(call) => {
            let frame = &call.params.window_frame;
            let is_whole = frame.start_bound.is_unbounded() && frame.end_bound.is_unbounded();
            let is_aggregate = matches!(call.fun, WindowFunctionDefinition::AggregateUDF(_));
            call.params.order_by.is_empty() && (!is_aggregate || !is_whole || ORDERED.contains(&call.fun.name()))
        }
        _ => false,
    }
}

/// True if some rows of a plan come from a sort, and have not been grouped since. A sort with a limit does not count in
/// a join, where it serves to choose rows.
fn has_sorted_rows(plan: &LogicalPlan, is_joined: bool) -> bool {
    match plan {
        LogicalPlan::Sort(_) => true,
        LogicalPlan::Aggregate(_) => false,
        LogicalPlan::Limit(_) if is_joined => false,
        other => {
            let is_joined = is_joined || matches!(other, LogicalPlan::Join(_));
            other.inputs().into_iter().any(|rows| has_sorted_rows(rows, is_joined))
        }
    }
}

fn is_item_zero(expr: &Expr) -> bool {
    let Expr::ScalarFunction(call) = expr else { return false };
    call.name() == "array_element" && matches!(call.args.get(1), Some(Expr::Literal(ScalarValue::Int64(Some(0)), _)))
}

fn is_number(value: &Expr, schema: &DFSchema) -> bool {
    value.get_type(schema).is_ok_and(|kind| kind.is_numeric())
}

/// True where a number would count nanoseconds or days. The cast of a `bigint` is planned as one of seconds.
fn reads_number_as_time(expr: &Expr, schema: &DFSchema) -> bool {
    match expr {
        Expr::Cast(Cast { expr: value, field }) | Expr::TryCast(TryCast { expr: value, field }) => {
            matches!(field.data_type(), DataType::Timestamp(TimeUnit::Nanosecond, _)) && is_number(value, schema)
        }
        Expr::ScalarFunction(call) => {
            call.name() == "to_date" && call.args.first().is_some_and(|value| is_number(value, schema))
        }
        _ => false,
    }
}

fn reads_text_extreme_as_number(expr: &mut Expr, schema: &DFSchema, scope: &Scope) -> bool {
    let is_extreme = |value: &Expr| {
        value.get_type(schema).is_ok_and(|kind| kind.is_string()) && scope.source_of(value).is_text_extreme
    };
    if let Expr::Cast(Cast { expr: value, field }) | Expr::TryCast(TryCast { expr: value, field }) = expr {
        return field.data_type().is_numeric() && is_extreme(value);
    }
    let values = compared(expr);
    values.iter().any(|value| is_number(value, schema)) && values.iter().any(|value| is_extreme(value))
}

/// True for `timestamp::text >= '2026-12-28 10:00'`, also with `LIKE`, and for the start of such a text.
fn compares_time_as_text(expr: &mut Expr, schema: &DFSchema) -> bool {
    let values: Vec<&mut Expr> = match expr {
        Expr::Like(test) => vec![&mut test.expr, &mut test.pattern],
        other => compared(other),
    };
    let has_space = |time: &str| time.split_once(' ').is_some_and(|(day, _)| day.parse::<NaiveDate>().is_ok());
    values.iter().filter_map(|value| text(value)).any(has_space)
        && values.iter().any(|value| is_text_of_time(value, schema))
}

fn is_text_of_time(value: &Expr, schema: &DFSchema) -> bool {
    match value {
        Expr::Cast(Cast { expr: time, field }) | Expr::TryCast(TryCast { expr: time, field }) => {
            field.data_type().is_string() && matches!(time.get_type(schema), Ok(DataType::Timestamp(..)))
        }
        Expr::ScalarFunction(call) if matches!(call.name(), "left" | "substr") => {
            call.args.first().is_some_and(|whole| is_text_of_time(whole, schema))
        }
        _ => false,
    }
}
