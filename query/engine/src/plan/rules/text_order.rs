//! Orders the texts that may be numbers [as numbers][order], so that `'9'` comes before `'10'`.
//!
//! `min` and `max` use that order for any text that senders have written. Sorts and comparisons use it for a
//! *number-ordered* text: a field, or the result of such a `min` or `max`. Stored columns such as `logger` are sorted as
//! they are, which is faster. The rewrites replace a text with its key in that order.
//!
//! [order]: crate::functions::operators::number_order
use super::{argument_of, replace_calls};
use crate::functions::hive;
use crate::functions::operators::number_order::{from_key, from_keys, to_key, to_value};
use crate::plan::meaning::Scope;
use crate::plan::operands::compared;
use datafusion::common::DFSchema;
use datafusion::common::tree_node::Transformed;
use datafusion::error::Result;
use datafusion::functions_aggregate::array_agg::array_agg_udaf;
use datafusion::logical_expr::expr::{AggregateFunction, NullTreatment, SetComparison};
use datafusion::logical_expr::{
    BinaryExpr, Distinct, Expr, ExprSchemable, LogicalPlan, LogicalPlanBuilder, Operator, SortExpr,
};
use std::mem::take;
use std::sync::Arc;

/// Makes an aggregate or window compute each `min` and `max` of a text from the text's keys, and likewise a sorted
/// list of distinct texts. The node's output columns stay the same.
pub(super) fn order_numbers(node: LogicalPlan, scope: &Scope) -> Result<Transformed<LogicalPlan>> {
    let of_keys = |mut call: Expr, schema: &DFSchema| {
        if let Expr::AggregateFunction(list) = &mut call
            && collect_keys(list, schema, scope)
        {
            return Some(vec![call]);
        }
        let value = argument_of(&mut call, &["min", "max"])?;
        if !is_text(value, schema) || !scope.source_of(value).may_spell_numbers {
            return None;
        }
        *value = to_key(take(value));
        Some(vec![call])
    };
    replace_calls(node, of_keys, |call, mut results| {
        let keys = results.swap_remove(0);
        let Expr::AggregateFunction(call) = call else { return from_key(keys) };
        match (call.func.name(), call.params.args.get(1)) {
            ("string_agg", Some(separator)) => hive::joined(from_keys(keys), separator.clone()),
            ("array_agg", _) => from_keys(keys),
            _ => from_key(keys),
        }
    })
}

/// Turns `array_agg(DISTINCT x ORDER BY x)`, or such a `string_agg`, into the list of the keys of a number-ordered `x`.
/// With `DISTINCT`, the sort key cannot differ from the argument. Returns true if the call was one of these.
fn collect_keys(call: &mut AggregateFunction, schema: &DFSchema, scope: &Scope) -> bool {
    let is_joined = call.func.name() == "string_agg";
    let list = &mut call.params;
    let ([value, ..], [order]) = (&list.args[..], &mut list.order_by[..]) else { return false };
    let is_list = is_joined || call.func.name() == "array_agg";
    if !is_list || !list.distinct || order.expr != *value || !is_number_ordered(value, schema, scope) {
        return false;
    }

    order.expr = to_key(value.clone());
    list.args = vec![order.expr.clone()];
    if is_joined {
        list.null_treatment = Some(NullTreatment::IgnoreNulls);
        call.func = array_agg_udaf();
    }
    true
}

/// Makes `ORDER BY` sort number-ordered texts by their keys.
pub(super) fn sort(mut node: LogicalPlan, scope: &Scope) -> Transformed<LogicalPlan> {
    let has_changed = match &mut node {
        LogicalPlan::Sort(sort) => key_each(sort_keys(&mut sort.expr), sort.input.schema(), scope),
        // The expressions after `ON` must stay equal to the first sort keys.
        LogicalPlan::Distinct(Distinct::On(distinct)) => {
            let keys = sort_keys(distinct.sort_expr.as_deref_mut().unwrap_or_default());
            key_each(keys.chain(&mut distinct.on_expr), distinct.input.schema(), scope)
        }
        _ => false,
    };
    Transformed::new_transformed(node, has_changed)
}

/// Makes the outermost operation of an expression order number-ordered texts by their keys. Returns true
/// if anything changed.
pub(super) fn apply(expr: &mut Expr, schema: &DFSchema, scope: &Scope) -> Result<bool> {
    Ok(match expr {
        Expr::BinaryExpr(BinaryExpr { op, .. }) if !is_ordering(*op) => false,
        Expr::BinaryExpr(_) | Expr::Between(_) => {
            let values = compared(expr);
            !is_with_constants(&values, schema, scope) && key_all(values, to_value, schema, scope)
        }
        Expr::SetComparison(test) if is_ordering(test.op) => key_with_rows(test, schema, scope)?,
        Expr::ScalarFunction(call) if matches!(call.name(), "greatest" | "least") => {
            let has_keys = key_all(call.args.iter_mut().collect(), to_key, schema, scope);
            if has_keys {
                *expr = from_key(take(expr));
            }
            has_keys
        }
        Expr::AggregateFunction(call) => {
            let ranked = ranked_argument(call.func.name(), &mut call.params.args);
            // With `DISTINCT`, the sort keys must stay equal to the arguments: see `collect_keys`.
            let may_change = !call.params.distinct;
            key_each(sort_keys(&mut call.params.order_by).filter(|_| may_change).chain(ranked), schema, scope)
        }
        Expr::WindowFunction(call) => {
            let ranked = ranked_argument(call.fun.name(), &mut call.params.args);
            key_each(sort_keys(&mut call.params.order_by).chain(ranked), schema, scope)
        }
        _ => false,
    })
}

fn is_ordering(operator: Operator) -> bool {
    matches!(operator, Operator::Gt | Operator::GtEq | Operator::Lt | Operator::LtEq)
}

/// True for a comparison with constants alone, as in `fields['code'] < '5'`. Their quotes ask for text order, which an
/// index can answer. The result of `min` or `max` keeps its order even there.
fn is_with_constants(values: &[&mut Expr], schema: &DFSchema, scope: &Scope) -> bool {
    let mut others = values.iter().filter(|value| value.as_literal().is_none());
    let is_extreme = |value: &Expr| is_text(value, schema) && scope.source_of(value).is_number_extreme;
    others.next().is_none_or(|only| others.next().is_none() && !is_extreme(only))
}

fn is_text(value: &Expr, schema: &DFSchema) -> bool {
    value.get_type(schema).is_ok_and(|kind| kind.is_string())
}

fn is_number_ordered(value: &Expr, schema: &DFSchema, scope: &Scope) -> bool {
    is_text(value, schema) && scope.source_of(value).is_number_ordered
}

fn sort_keys(keys: &mut [SortExpr]) -> impl Iterator<Item = &mut Expr> {
    keys.iter_mut().map(|key| &mut key.expr)
}

/// Returns the argument by which `arg_min` or `arg_max` picks a row.
fn ranked_argument<'e>(function: &str, arguments: &'e mut [Expr]) -> Option<&'e mut Expr> {
    arguments.get_mut(1).filter(|_| matches!(function, "arg_min" | "arg_max"))
}

/// Replaces each number-ordered text among `values` with its key. Returns true if there was one.
fn key_each<'e>(values: impl Iterator<Item = &'e mut Expr>, schema: &DFSchema, scope: &Scope) -> bool {
    let mut has_changed = false;
    for value in values.filter(|value| is_number_ordered(value, schema, scope)) {
        *value = to_key(take(value));
        has_changed = true;
    }
    has_changed
}

/// Replaces all of `values` with their `key`, if all are texts and at least one is number-ordered. Returns true if so.
fn key_all(values: Vec<&mut Expr>, key: fn(Expr) -> Expr, schema: &DFSchema, scope: &Scope) -> bool {
    let is_null = |value: &Expr| value.as_literal().is_some_and(|constant| constant.is_null());
    let needs_keys = values.iter().all(|value| is_text(value, schema) || is_null(value))
        && values.iter().any(|value| is_number_ordered(value, schema, scope));
    for value in values.into_iter().filter(|_| needs_keys) {
        *value = key(take(value));
    }
    needs_keys
}

/// Like [`key_all`], for both sides of `value > ALL (subquery)`.
fn key_with_rows(test: &mut SetComparison, schema: &DFSchema, scope: &Scope) -> Result<bool> {
    let rows = Arc::clone(&test.subquery.subquery);
    let Some(column) = rows.schema().iter().next().map(Expr::from) else { return Ok(false) };
    let mut inner = Scope::within(scope);
    inner.add(LogicalPlan::clone(&rows));
    let are_texts = is_text(&test.expr, schema) && is_text(&column, rows.schema());
    if !are_texts
        || !(is_number_ordered(&test.expr, schema, scope) || is_number_ordered(&column, rows.schema(), &inner))
    {
        return Ok(false);
    }
    *test.expr = to_value(take(&mut *test.expr));
    test.subquery.subquery =
        Arc::new(LogicalPlanBuilder::from(rows).project([to_value(column).alias("key")])?.build()?);
    Ok(true)
}
