//! Makes `min` and `max` of a text that may hold numbers use their [numeric order][order]. The same order is kept
//! wherever the result is sorted or compared.
//!
//! So the `max` of `'9'` and `'10'` is `'10'`, and the group with that maximum comes first in `ORDER BY max(x) DESC`.
//! Such a `min` or `max` is called an *extreme* here. The rewrites replace a text with its key in that order.
//!
//! [order]: crate::functions::operators::number_order
use super::{argument_of, replace_calls};
use crate::functions::operators::number_order::{from_key, to_key};
use crate::plan::meaning::Scope;
use crate::plan::operands::compared;
use datafusion::common::DFSchema;
use datafusion::common::tree_node::Transformed;
use datafusion::error::Result;
use datafusion::logical_expr::expr::SetComparison;
use datafusion::logical_expr::{
    BinaryExpr, Distinct, Expr, ExprSchemable, LogicalPlan, LogicalPlanBuilder, Operator, SortExpr,
};
use std::mem::take;
use std::sync::Arc;

/// Makes an aggregate or window compute each `min` and `max` of a text from the text's keys. The node's output columns
/// stay the same.
pub(super) fn order_numbers(node: LogicalPlan, scope: &Scope) -> Result<Transformed<LogicalPlan>> {
    let of_keys = |mut call: Expr, schema: &DFSchema| {
        let value = argument_of(&mut call, &["min", "max"])?;
        if !is_text(value, schema) || !scope.source_of(value).may_spell_numbers {
            return None;
        }
        *value = to_key(take(value));
        Some(vec![call])
    };
    replace_calls(node, of_keys, |mut keys| from_key(keys.swap_remove(0)))
}

/// Makes `ORDER BY` sort extremes by their keys.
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

/// Makes the outermost operation of an expression order extremes by their keys, so that `max(x) >= x` holds. Returns
/// true if anything changed.
pub(super) fn apply(expr: &mut Expr, schema: &DFSchema, scope: &Scope) -> Result<bool> {
    Ok(match expr {
        Expr::BinaryExpr(BinaryExpr { op, .. }) if !is_ordering(*op) => false,
        Expr::BinaryExpr(_) | Expr::Between(_) => key_all(compared(expr), schema, scope),
        Expr::SetComparison(test) if is_ordering(test.op) => key_with_rows(test, schema, scope)?,
        Expr::ScalarFunction(call) if matches!(call.name(), "greatest" | "least") => {
            let has_keys = key_all(call.args.iter_mut().collect(), schema, scope);
            if has_keys {
                *expr = from_key(take(expr));
            }
            has_keys
        }
        Expr::AggregateFunction(call) => {
            let ranked = ranked_argument(call.func.name(), &mut call.params.args);
            // With `DISTINCT`, the sort keys must stay equal to the arguments.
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

fn is_text(value: &Expr, schema: &DFSchema) -> bool {
    value.get_type(schema).is_ok_and(|kind| kind.is_string())
}

fn is_extreme(value: &Expr, schema: &DFSchema, scope: &Scope) -> bool {
    is_text(value, schema) && scope.source_of(value).is_number_extreme
}

fn sort_keys(keys: &mut [SortExpr]) -> impl Iterator<Item = &mut Expr> {
    keys.iter_mut().map(|key| &mut key.expr)
}

/// Returns the argument by which `arg_min` or `arg_max` picks a row.
fn ranked_argument<'e>(function: &str, arguments: &'e mut [Expr]) -> Option<&'e mut Expr> {
    arguments.get_mut(1).filter(|_| matches!(function, "arg_min" | "arg_max"))
}

/// Replaces each extreme among `values` with its key. Returns true if there was one.
fn key_each<'e>(values: impl Iterator<Item = &'e mut Expr>, schema: &DFSchema, scope: &Scope) -> bool {
    let mut has_changed = false;
    for value in values.filter(|value| is_extreme(value, schema, scope)) {
        *value = to_key(take(value));
        has_changed = true;
    }
    has_changed
}

/// Replaces all of `values` with their keys, if all are texts and at least one is an extreme. Returns true if so.
fn key_all(values: Vec<&mut Expr>, schema: &DFSchema, scope: &Scope) -> bool {
    let is_null = |value: &Expr| value.as_literal().is_some_and(|constant| constant.is_null());
    let needs_keys = values.iter().all(|value| is_text(value, schema) || is_null(value))
        && values.iter().any(|value| is_extreme(value, schema, scope));
    for value in values.into_iter().filter(|_| needs_keys) {
        *value = to_key(take(value));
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
    if !are_texts || !(is_extreme(&test.expr, schema, scope) || is_extreme(&column, rows.schema(), &inner)) {
        return Ok(false);
    }
    *test.expr = to_key(take(&mut *test.expr));
    test.subquery.subquery = Arc::new(LogicalPlanBuilder::from(rows).project([to_key(column).alias("key")])?.build()?);
    Ok(true)
}
