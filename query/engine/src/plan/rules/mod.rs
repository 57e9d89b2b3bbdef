//! The rules of metlog's SQL dialect: what an expression means, whichever version of DataFusion computes it.
//!
//! For example, `fields['took'] > 1` compares numbers, and an integer overflow is an error. The rules run at three
//! stages: while SQL is planned ([`Arithmetic`]), before DataFusion's type coercion inserts implicit casts
//! ([`as_written`]), and after it ([`as_coerced`]).
//!
//! **Invariant.** A rule depends only on an operation's operands: their types, their constant values, and the stored
//! columns that they [come from](Scope). So a result never depends on the alias that a query gives a column, on the
//! columns beside it, or on how the value is used later. SQL that must be a mistake, and has no plain meaning, is
//! [refused](mistakes).
mod comparisons;
mod constants;
mod decimals;
pub(crate) mod integers;
mod intervals;
mod mistakes;
mod text_order;
mod times;

use super::meaning::Scope;
use crate::functions::hive;
use crate::functions::operators::{nested_text, quotient, row_key};
use crate::walk::{Walk, WalkPlan, map_expressions};
use datafusion::common::tree_node::Transformed;
use datafusion::common::{DFSchema, NullEquality};
use datafusion::error::Result;
use datafusion::logical_expr::planner::{ExprPlanner, PlannerResult, RawBinaryExpr};
use datafusion::logical_expr::utils::conjunction;
use datafusion::logical_expr::{
    Aggregate, Expr, ExprSchemable, Join, JoinConstraint, LogicalPlan, Operator, Projection, Window, binary_expr, ident,
};
use datafusion::sql::sqlparser::ast::BinaryOperator::{
    Divide, DuckIntegerDivide, Minus, Modulo, Multiply, MyIntegerDivide, Plus,
};
use std::sync::Arc;

/// The rules that must run while SQL is planned, since they change the type of a result.
#[derive(Debug)]
pub(crate) struct Arithmetic;

impl ExprPlanner for Arithmetic {
    fn plan_binary_op(&self, mut raw: RawBinaryExpr, schema: &DFSchema) -> Result<PlannerResult<RawBinaryExpr>> {
        if matches!(raw.op, Plus | Minus | Multiply | Divide | Modulo | MyIntegerDivide | DuckIntegerDivide) {
            decimals::read_constants(vec![&mut raw.left, &mut raw.right], schema);
        }
        let planned = match raw.op {
            Divide if integers::may_be_whole(&raw.right, schema) && integers::may_be_whole(&raw.left, schema) => {
                return Ok(PlannerResult::Planned(quotient::from_integers(raw.left, raw.right)));
            }
            MyIntegerDivide | DuckIntegerDivide => {
                return Ok(PlannerResult::Planned(integers::whole_quotient(raw.left, raw.right)));
            }
            Multiply => intervals::product(&raw.left, &raw.right, schema),
            Minus => integers::signed_difference(&raw.left, &raw.right, schema),
            _ => None,
        };
        // A date plus an interval must keep the interval's hours. `keep_hours` needs the types of both operands. In a
        // long sum, the left operand has all earlier terms, and finding its type at each `+` would be slow. So first
        // check that the right operand is a date, a time or an interval.
        if matches!(raw.op, Plus | Minus) && raw.right.get_type(schema).is_ok_and(|kind| kind.is_temporal()) {
            times::keep_hours(&mut raw.left, &raw.right, schema);
            times::keep_hours(&mut raw.right, &raw.left, schema);
        }
        Ok(planned.map_or(PlannerResult::Original(raw), PlannerResult::Planned))
    }
}

/// Applies the rules to one node whose types are coerced.
pub(crate) fn as_coerced(node: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    map_expressions(node, after_coercion)?.transform_data(intervals::sort)
}

/// Applies the rules that must run before type coercion, after which DataFusion's casts cannot be told from the user's.
///
/// # Errors
/// If a comparison cannot mean what was intended, such as `severity > 'error'`.
pub(crate) fn as_written(plan: LogicalPlan, outer: &Scope) -> Result<Transformed<LogicalPlan>> {
    // Each input joins the scope before the next is rewritten, because the right side of a lateral join refers to the
    // left.
    let mut scope = Scope::within(outer);
    let node = plan.rewrite_children(|input| {
        let input = as_written(input, &scope)?;
        scope.add(input.data.clone());
        Ok(input)
    })?;
    apply_to_node(node.transform_data(|node| node.rewrite_subqueries(|subquery| as_written(subquery, &scope)))?, &scope)
}

fn apply_to_node(node: Transformed<LogicalPlan>, scope: &Scope) -> Result<Transformed<LogicalPlan>> {
    mistakes::check_node(&node.data)?;
    let node = node
        .transform_data(|node| Ok(keys_as_condition(node)))?
        .transform_data(|node| map_expressions(node, |expr, schema| before_coercion(expr, schema, scope)))?
        .transform_data(|node| Ok(text_order::sort(node, scope)))?
        .transform_data(|node| times::share_zone_in_union(node, scope))?;
    // The rules for the nodes above must see the types that the rules for this node have changed.
    let node = if node.transformed { node.map_data(LogicalPlan::recompute_schema)? } else { node };
    node.transform_data(|node| text_order::order_numbers(node, scope))
}

/// Like [`as_written`], for one expression.
pub(crate) fn before_coercion(expr: Expr, schema: &DFSchema, scope: &Scope) -> Result<Transformed<Expr>> {
    expr.rewrite_up(|mut node| {
        mistakes::check(&mut node, schema, scope)?;
        let has_changed = match &mut node {
            Expr::ScalarFunction(call) if call.name() == "concat_ws" => hive::join_lists(&mut call.args, schema),
            Expr::ScalarFunction(call) if call.name() == "substr" => hive::count_from_either_end(call),
            other => {
                constants::apply(other, schema, scope)?
                    | decimals::apply(other, schema)
                    | comparisons::apply(other, schema, scope)?
                    | text_order::apply(other, schema, scope)?
                    | nested_text::apply(other, schema)?
                    | times::read_days(other, schema, scope)
                    | times::apply(other, schema, scope)?
            }
        };
        Ok(Transformed::new_transformed(node, has_changed))
    })
}

/// Applies the rules to an expression whose types are coerced.
pub(crate) fn after_coercion(expr: Expr, schema: &DFSchema) -> Result<Transformed<Expr>> {
    expr.rewrite_up(|node| {
        let node = intervals::operation(node, schema)?.transform_data(|node| Ok(times::add_seconds(node, schema)))?;
        let node = node.transform_data(|node| Ok(row_key::count_keys(node, schema)))?;
        let node = node.transform_data(|node| Ok(decimals::read_exponent(node, schema)))?;
        node.transform_data(|node| integers::check_overflow(node, schema))
    })
}

/// Rewrites the keys of `USING`, `NATURAL`, `INTERSECT` and `EXCEPT` as explicit comparisons, so that the rules see
/// them. This is needed only if the keys' types differ, or are intervals.
fn keys_as_condition(mut node: LogicalPlan) -> Transformed<LogicalPlan> {
    let LogicalPlan::Join(Join { left, right, on, filter, join_constraint, null_equality, .. }) = &mut node else {
        return Transformed::no(node);
    };
    let is_plain = |(one, other): &(Expr, Expr)| {
        let kind = one.get_type(left.schema()).ok();
        kind == other.get_type(right.schema()).ok() && kind != Some(intervals::INTERVAL)
    };
    if on.iter().all(is_plain) {
        return Transformed::no(node);
    }
    let is_null_safe = *null_equality == NullEquality::NullEqualsNull;
    let equals = if is_null_safe { Operator::IsNotDistinctFrom } else { Operator::Eq };
    *filter = conjunction(on.drain(..).map(|(one, other)| binary_expr(one, equals, other)).chain(filter.take()));
    *join_constraint = JoinConstraint::On;
    *null_equality = NullEquality::NullEqualsNothing;
    Transformed::yes(node)
}

/// Replaces each call in an aggregate or window node with the calls that `replace` returns, if any. A projection above
/// the node combines the new calls' results with `finish`, which also gets the original call, and restores the original
/// name and type. For example, `max(x)` becomes `max(to_key(x))`, with `from_key` of that result above it.
fn replace_calls(
    node: LogicalPlan,
    replace: impl Fn(Expr, &DFSchema) -> Option<Vec<Expr>>,
    finish: fn(Expr, Vec<Expr>) -> Expr,
) -> Result<Transformed<LogicalPlan>> {
    let (LogicalPlan::Aggregate(Aggregate { input, schema, aggr_expr: calls, .. })
    | LogicalPlan::Window(Window { input, schema, window_expr: calls })) = &node
    else {
        return Ok(Transformed::no(node));
    };
    let mut results = Vec::new();
    let mut new_calls = Vec::new();
    for (at, call) in (schema.fields().len() - calls.len()..).zip(calls) {
        let Some(parts) = replace(call.clone().unalias(), input.schema()) else {
            new_calls.push(call.clone());
            continue;
        };
        let name = |part: usize| format!("part {part} of {}", schema.field(at).name());
        results.push((at, finish(call.clone().unalias(), (0..parts.len()).map(name).map(ident).collect())));
        new_calls.extend(parts.into_iter().enumerate().map(|(part, call)| call.alias(name(part))));
    }
    let input = Arc::clone(input);
    let replaced = match &node {
        _ if results.is_empty() => return Ok(Transformed::no(node)),
        LogicalPlan::Aggregate(it) => {
            LogicalPlan::Aggregate(Aggregate::try_new(input, it.group_expr.clone(), new_calls)?)
        }
        _ => LogicalPlan::Window(Window::try_new(new_calls, input)?),
    };
    let mut columns: Vec<Expr> = schema.iter().map(Expr::from).collect();
    for (at, result) in results {
        let (table, field) = schema.qualified_field(at);
        columns[at] =
            result.cast_to(field.data_type(), replaced.schema())?.alias_qualified(table.cloned(), field.name());
    }
    Ok(Transformed::yes(LogicalPlan::Projection(Projection::try_new(columns, Arc::new(replaced))?)))
}

/// Returns the first argument of `call`, if it is an aggregate or window function with one of `names`.
fn argument_of<'e>(call: &'e mut Expr, names: &[&str]) -> Option<&'e mut Expr> {
    match call {
        Expr::AggregateFunction(call) if names.contains(&call.func.name()) => call.params.args.first_mut(),
        Expr::WindowFunction(call) => names.contains(&call.fun.name()).then(|| call.params.args.first_mut())?,
        _ => None,
    }
}
