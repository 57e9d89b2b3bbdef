//! Finds SQL that is valid but probably does not mean what was intended, such as `list[0]`, which is null here but the
//! first item in Apache Hive. Such SQL still runs, and the result gets a note.
use crate::plan::idioms::recursion::UNSORTED;
use crate::plan::operands::{compared, is_local, text};
use crate::walk::any_expression;
use arrow::datatypes::DataType;
use datafusion::common::{DFSchema, ScalarValue};
use datafusion::logical_expr::expr::ScalarFunction;
use datafusion::logical_expr::{
    Cast, Distinct, Expr, ExprSchemable, LogicalPlan, Operator, RecursiveQuery, TryCast, WindowFunctionDefinition,
};
use std::collections::BTreeSet;

/// The aggregates whose result depends on the order of the input rows.
const ORDERED: [&str; 5] = ["array_agg", "first_value", "last_value", "nth_value", "string_agg"];

/// Returns the note on a plan node itself. The node's expressions are checked separately.
pub(super) fn in_node(node: &LogicalPlan) -> Option<&'static str> {
    match node {
        LogicalPlan::RecursiveQuery(recursion) => in_recursion(recursion),
        LogicalPlan::SubqueryAlias(step) if step.alias.table() == UNSORTED => {
            Some("ORDER BY is ignored in a recursion that has no end: give the step a bound.")
        }
        LogicalPlan::Values(rows) if rows.values.iter().flatten().any(loses_zone) => Some(
            "In VALUES, a local time beside a date becomes a time in UTC: write the date as timestamp '2026-12-28'.",
        ),
        _ => in_order(node),
    }
}

/// True for a constant local time that is cast to a time without a zone.
fn loses_zone(value: &Expr) -> bool {
    let Expr::Cast(Cast { expr: time, field }) = value else { return false };
    matches!(field.data_type(), DataType::Timestamp(_, None))
        && time.get_type(&DFSchema::empty()).is_ok_and(|kind| is_local(&kind))
}

/// Returns a note if an aggregate or window has no order of its own, and so seems to rely on a subquery's `ORDER BY`.
fn in_order(plan: &LogicalPlan) -> Option<&'static str> {
    let lacks_order = match plan {
        LogicalPlan::Aggregate(_) | LogicalPlan::Window(_) => any_expression(plan, lacks_order),
        LogicalPlan::Distinct(Distinct::On(distinct)) => distinct.sort_expr.is_none(),
        _ => false,
    };
    let note = "An aggregate, a window or DISTINCT ON ignores the ORDER BY of a subquery: give it its own, \
                as in collect_list(x ORDER BY timestamp) or row_number() OVER (ORDER BY timestamp).";
    (lacks_order && plan.inputs().into_iter().any(has_sorted_rows)).then_some(note)
}

fn lacks_order(call: &Expr) -> bool {
    match call {
        Expr::AggregateFunction(call) => ORDERED.contains(&call.func.name()) && call.params.order_by.is_empty(),
        Expr::WindowFunction(call) => {
            let frame = &call.params.window_frame;
            let is_whole = frame.start_bound.is_unbounded() && frame.end_bound.is_unbounded();
            let is_aggregate = matches!(call.fun, WindowFunctionDefinition::AggregateUDF(_));
            call.params.order_by.is_empty() && (!is_aggregate || !is_whole || ORDERED.contains(&call.fun.name()))
        }
        _ => false,
    }
}

/// True if some rows of a plan come from a sort, and have not been grouped since.
fn has_sorted_rows(plan: &LogicalPlan) -> bool {
    match plan {
        LogicalPlan::Sort(_) => true,
        LogicalPlan::Aggregate(_) => false,
        other => other.inputs().into_iter().any(has_sorted_rows),
    }
}

/// Returns a note if `operation` uses a `min` or `max` as a number, although that `min` or `max` compared its values as
/// text.
pub(super) fn on_text_extreme(operation: &Expr, schema: &DFSchema) -> Option<&'static str> {
    let is_number = |value: &Expr| value.get_type(schema).is_ok_and(|kind| kind.is_numeric());
    let needs_number = match operation {
        Expr::Cast(_) | Expr::TryCast(_) => is_number(operation),
        other => compared(&mut other.clone()).into_iter().any(|value| is_number(value)),
    };
    let note = "min and max order this value as text, in which '9' comes after '10': for numbers, cast it first, \
                as in max(try_cast(x as double)).";
    needs_number.then_some(note)
}

/// Returns a note if a recursion's later rows lose fractions, because the first rows made a column an integer.
fn in_recursion(recursion: &RecursiveQuery) -> Option<&'static str> {
    let LogicalPlan::Projection(step) = recursion.recursive_term.as_ref() else { return None };
    let drops_fraction = |column: &Expr| {
        let Expr::Cast(cast) = column.clone().unalias() else { return false };
        let from = cast.expr.get_type(step.input.schema());
        cast.field.data_type().is_integer() && from.is_ok_and(|kind| kind.is_floating() || kind.is_decimal())
    };
    let note = "WITH RECURSIVE drops the fractions of a column that begins as an integer: begin with 100::double.";
    step.expr.iter().any(drops_fraction).then_some(note)
}

/// Returns a note if a `CASE`, `coalesce` or the like chooses among times in different zones. The result can have only
/// one zone.
pub(super) fn in_choice(expr: &Expr, schema: &DFSchema) -> Option<&'static str> {
    let values: Vec<&Expr> = match expr {
        Expr::Case(case) => {
            case.when_then_expr.iter().map(|(_, then)| &**then).chain(case.else_expr.as_deref()).collect()
        }
        Expr::ScalarFunction(call) if matches!(call.name(), "coalesce" | "greatest" | "least" | "nvl") => {
            call.args.iter().collect()
        }
        _ => return None,
    };
    let zone = |value: &Expr| match value.get_type(schema) {
        Ok(DataType::Timestamp(_, Some(zone))) => Some(zone.replace("+00:00", "UTC")),
        _ => None,
    };
    let zones: BTreeSet<String> = values.into_iter().filter_map(zone).collect();
    let note = "A choice among times in different zones keeps only one zone: apply AT TIME ZONE to the result.";
    (zones.len() > 1).then_some(note)
}

/// Returns a note if a cast confuses a local time with a time in UTC. `is_unix_time` says that the operand comes from
/// `from_unixtime`.
pub(super) fn in_cast(expr: &Expr, is_unix_time: bool, schema: &DFSchema) -> Option<&'static str> {
    let (Expr::Cast(Cast { expr: value, field }) | Expr::TryCast(TryCast { expr: value, field })) = expr else {
        return None;
    };
    Some(match field.data_type() {
        DataType::Timestamp(_, None) if is_local(&value.get_type(schema).ok()?) => {
            "A cast to TIMESTAMP gives the time in UTC: for the local time, write to_local_time(…)."
        }
        kind if is_unix_time && is_local(kind) => {
            "The result of from_unixtime has no zone, so it is taken for a local time: write to_timestamp(seconds)."
        }
        _ => return None,
    })
}

/// Returns a note if an operation compares `dt`, a row's day as a text like `'2026-12-28'`, with text in another
/// format, such as `'202612'`. The first operand is compared with each of the others, and `is_day_first` says whether
/// `dt` is that first operand.
pub(super) fn beside_partition_day(operation: &Expr, is_day_first: bool) -> Option<&'static str> {
    let mut operation = operation.clone();
    let operands = compared(&mut operation);
    let (first, others) = operands.split_at_checked(1)?;
    let opposite = if is_day_first { others } else { first };
    let mut texts = opposite.iter().filter_map(|value| text(value));
    let note = "dt is compared as text: write a day as '2026-12-28'.";
    texts.any(|text| !sorts_among_days(text)).then_some(note)
}

/// True for a year, a month or a day in the format of `dt`.
fn sorts_among_days(text: &str) -> bool {
    let form = text.replace(|letter: char| letter.is_ascii_digit(), "0");
    matches!(form.as_str(), "" | "0000" | "0000-00" | "0000-00-00")
}

/// Returns a note if a constant argument follows the conventions of another engine, as in `substr(text, 0, n)`.
pub(super) fn in_call(call: &ScalarFunction) -> Option<&'static str> {
    Some(match (call.name(), call.args.get(1)?.as_literal()?) {
        ("array_element", ScalarValue::Int64(Some(0))) => "list[0] is always null: the first item is list[1].",
        ("substr", ScalarValue::Int64(Some(0))) if call.args.len() > 2 => {
            "substr(text, 0, n) gives only n - 1 characters: the first one is at 1."
        }
        ("substr", ScalarValue::Int64(Some(..0))) => {
            "substr does not count a negative start from the end: for the last characters, write right(text, n)."
        }
        (name, ScalarValue::Utf8(Some(key))) if name.starts_with("json_") && is_path(key) => {
            "A key that begins with $ is not read as a path: write get_json_object(json, '$.a.b')."
        }
        (name, ScalarValue::Utf8(Some(pattern))) if name.starts_with("regexp_") && has_escaped_class(pattern) => {
            r"'\\d' matches a backslash and a letter, since strings have no escapes: for a digit, write '\d'."
        }
        _ => return None,
    })
}

/// Returns a note if an operator means something else in PostgreSQL and PromQL.
pub(super) fn in_operator(operator: Operator) -> Option<&'static str> {
    (operator == Operator::BitwiseXor).then_some("a ^ b is exclusive or, as in Hive: for a power, write power(a, b).")
}

fn is_path(key: &str) -> bool {
    key.starts_with("$.") || key.starts_with("$[")
}

/// True for `\\d+`, but not for `C:\\data`.
fn has_escaped_class(pattern: &str) -> bool {
    let mut after_classes =
        pattern.split(r"\\").skip(1).filter_map(|it| it.strip_prefix(['d', 's', 'w', 'D', 'S', 'W']));
    after_classes.any(|rest| !rest.starts_with(char::is_alphanumeric))
}
