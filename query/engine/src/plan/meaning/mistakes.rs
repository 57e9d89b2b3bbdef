//! Notes on SQL that is valid, but probably does not mean what was intended, such as a call in Hive's sense.
use arrow::datatypes::DataType;
use datafusion::common::{DFSchema, ScalarValue};
use datafusion::logical_expr::expr::ScalarFunction;
use datafusion::logical_expr::{Expr, ExprSchemable, LogicalPlan};
use std::collections::BTreeSet;

/// The note on a recursion whose later rows are cast to the integers of its first.
pub(super) fn in_recursion(plan: &LogicalPlan) -> Option<&'static str> {
    let LogicalPlan::RecursiveQuery(recursion) = plan else { return None };
    let LogicalPlan::Projection(step) = recursion.recursive_term.as_ref() else { return None };
    let drops_fraction = |column: &Expr| {
        let Expr::Cast(cast) = column.clone().unalias() else { return false };
        let from = cast.expr.get_type(step.input.schema());
        cast.field.data_type().is_integer() && from.is_ok_and(|kind| kind.is_floating() || kind.is_decimal())
    };
    let note = "WITH RECURSIVE drops the fractions of a column that begins as an integer: begin with 100::double.";
    step.expr.iter().any(drops_fraction).then_some(note)
}

/// The note on a choice among times in different zones, whose result can have only one.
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
    let note = "A choice among times in different zones keeps only one zone: apply AT TIME ZONE to the result, \
        or cast each time to TIMESTAMP.";
    (zones.len() > 1).then_some(note)
}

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

fn is_path(key: &str) -> bool {
    key.starts_with("$.") || key.starts_with("$[")
}

/// True for `\\d+`, but not for `C:\\data`.
fn has_escaped_class(pattern: &str) -> bool {
    let mut after_classes =
        pattern.split(r"\\").skip(1).filter_map(|it| it.strip_prefix(['d', 's', 'w', 'D', 'S', 'W']));
    after_classes.any(|rest| !rest.starts_with(char::is_alphanumeric))
}
