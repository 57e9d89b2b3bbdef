//! Rewrites distinct aggregates, and windows over whole partitions, as joins of plain groups, which can spill.
//!
//! | original | rewritten |
//! |---|---|
//! | `count(distinct a), count(distinct b) … group by k` | one aggregate for each count, joined on `k` |
//! | `sum(x) over (partition by k)` | `sum(x) … group by k`, joined to the rows on `k` |
//!
//! The original forms keep all their values in memory, whereas a `GROUP BY` can spill to disk. The first rewrite helps
//! because DataFusion turns a lone `count(distinct a)` *into groups*: it groups by `a` as well, instead of keeping a
//! set of values in memory. DataFusion does not do so if one node has several distinct aggregates.
//!
//! Both rewrites read the input more than once, so they apply only if the input has the same rows each time.
use crate::walk::any_node;
use crate::walk::{Walk, WalkPlan};
use datafusion::common::tree_node::Transformed;
use datafusion::common::{Column, DFSchema, DFSchemaRef, NullEquality};
use datafusion::error::Result;
use datafusion::functions_aggregate::count::{count, count_udaf};
use datafusion::logical_expr::expr::{AggregateFunction, WindowFunctionDefinition};
use datafusion::logical_expr::{Aggregate, Expr, Join, JoinConstraint, JoinType, LogicalPlan, LogicalPlanBuilder};
use datafusion::logical_expr::{Distinct, ExprSchemable, Window, ident, lit, when};
use std::sync::Arc;

/// The name of metlog's aggregate that counts distinct hashes. Like `count(DISTINCT …)`, it keeps a set of values.
const HASHED_DISTINCT: &str = "hashed_distinct";

pub(super) fn join_groups(plan: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    let mut names = Names::default();
    plan.rewrite_up_with_subqueries(|node| {
        // Once anything was rewritten, a new join below this node may have made columns nullable.
        let node = if names.0 > 0 { node.recompute_schema()? } else { node };
        let joined = match &node {
            LogicalPlan::Aggregate(aggregate) if is_repeatable(&node, &aggregate.input) => {
                distinct(aggregate, &mut names)?
            }
            LogicalPlan::Window(window) if is_repeatable(&node, rows_of(window)) => {
                whole_partitions(window, &mut names)?
            }
            _ => None,
        };
        Ok(Transformed::yes(joined.unwrap_or(node)))
    })
}

/// Generates names for new columns that are unique within a plan.
#[derive(Default)]
struct Names(usize);

impl Names {
    fn take(&mut self, count: usize) -> Vec<String> {
        self.0 += count;
        (self.0 - count..self.0).map(|number| format!("__spilling_{number}")).collect()
    }
}

/// True if `node` can read `input` several times and get the same rows. False if the rows may depend on chance, on the
/// order in which rows arrive, or on an outer query.
fn is_repeatable(node: &LogicalPlan, input: &LogicalPlan) -> bool {
    let varies = |node: &LogicalPlan| node.expressions().iter().any(Expr::is_volatile);
    // Subqueries are not searched for outer references. Theirs may point at this node's own rows, which is harmless.
    let is_correlated = node.has_node(|node| Ok(node.contains_outer_reference())).unwrap_or(true);
    // True for a node whose output may depend on the order in which its rows arrive.
    let chooses = |node: &LogicalPlan| match node {
        LogicalPlan::Limit(_) | LogicalPlan::Window(_) | LogicalPlan::RecursiveQuery(_) => true,
        LogicalPlan::Distinct(distinct) => matches!(distinct, Distinct::On(_)),
        // Even a sum of floating-point numbers depends on their order.
        LogicalPlan::Aggregate(aggregate) => {
            !aggregate.aggr_expr.iter().all(|it| is_exact(it, aggregate.input.schema()))
        }
        _ => false,
    };
    let input = input.clone().rewrite_up_with_subqueries(without_counted_limits);
    !is_correlated && !any_node(node, varies) && input.is_ok_and(|input| !any_node(&input.data, chooses))
}

/// Removes the limits directly below `count(*)` and `EXISTS`, so that [`is_repeatable`] overlooks them. It does not
/// matter which rows such a limit lets through. For example, metlog's rewrite of `NOT IN` adds such limits.
fn without_counted_limits(mut node: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    let skip_limit = |rows: &mut Arc<LogicalPlan>| {
        if let LogicalPlan::Limit(limit) = &**rows {
            *rows = Arc::clone(&limit.input);
        }
    };
    if let LogicalPlan::Aggregate(aggregate) = &mut node
        && aggregate.group_expr.is_empty()
        && aggregate.aggr_expr.iter().all(|function| function.clone().unalias() == count(lit(1_i64)))
    {
        skip_limit(&mut aggregate.input);
        return Ok(Transformed::yes(node));
    }
    node.rewrite_expressions(|expr| {
        expr.rewrite_up(|mut part| {
            let Expr::Exists(test) = &mut part else { return Ok(Transformed::no(part)) };
            skip_limit(&mut test.subquery.subquery);
            Ok(Transformed::yes(part))
        })
    })
}

/// True if an aggregate's result is known not to depend on the order of the rows.
fn is_exact(function: &Expr, input: &DFSchema) -> bool {
    let Expr::AggregateFunction(call) = function.clone().unalias() else { return false };
    let is_whole = |term: &Expr| term.get_type(input).is_ok_and(|kind| kind.is_integer() || kind.is_decimal());
    match call.func.name() {
        "count" | "min" | "max" => true,
        "sum" => call.params.args.iter().all(is_whole),
        _ => false,
    }
}

/// Returns a window's input. If that is another window whose results this one does not use, skips it and returns its
/// input. A window keeps every row, so the rows are the same.
fn rows_of(window: &Window) -> &Arc<LogicalPlan> {
    let mut input = &window.input;
    while let LogicalPlan::Window(below) = &**input
        && window.window_expr.iter().flat_map(Expr::column_refs).all(|column| below.input.schema().has_column(column))
    {
        input = &below.input;
    }
    input
}

/// An aggregate over an input, with references to its renamed key and value columns.
struct Groups {
    plan: LogicalPlan,
    keys: Vec<Expr>,
    values: Vec<Expr>,
}

impl Groups {
    fn new(input: &Arc<LogicalPlan>, keys: &[Expr], functions: Vec<Expr>, names: &mut Names) -> Result<Groups> {
        let key_names = names.take(keys.len());
        let value_names = names.take(functions.len());
        // DataFusion turns a distinct aggregate into groups only if the call has no alias, so a projection adds the
        // names.
        let groups = LogicalPlan::Aggregate(Aggregate::try_new(Arc::clone(input), keys.to_vec(), functions)?);
        let columns = groups.schema().columns().into_iter().zip(key_names.iter().chain(&value_names));
        let named: Vec<Expr> = columns.map(|(column, name)| Expr::Column(column).alias(name)).collect();
        Ok(Groups {
            plan: LogicalPlanBuilder::from(groups).project(named)?.build()?,
            keys: key_names.into_iter().map(ident).collect(),
            values: value_names.into_iter().map(ident).collect(),
        })
    }

    /// Joins each of `rows` to the group with the same keys. Null keys match each other.
    fn join_to(&self, rows: LogicalPlan, keys: &[Expr]) -> Result<LogicalPlan> {
        let on = self.keys.iter().cloned().zip(keys.iter().cloned()).collect();
        let groups = Arc::new(self.plan.clone());
        let nulls = NullEquality::NullEqualsNull;
        // Every row has a group, so an inner join would do. But the optimiser merges neighbouring inner joins, and
        // gives them all one rule for null keys, which would be wrong for either this join or its neighbour. A right
        // join is not merged.
        Join::try_new(groups, Arc::new(rows), on, None, JoinType::Right, JoinConstraint::On, nulls, false)
            .map(LogicalPlan::Join)
    }
}

/// Projects `values` under the column names of the node that is being replaced.
fn named_as(plan: LogicalPlan, values: Vec<Expr>, schema: &DFSchemaRef) -> Result<LogicalPlan> {
    let named = |(value, column): (Expr, Column)| match value.try_as_col() == Some(&column) {
        true => value,
        false => value.alias_qualified(column.relation, column.name),
    };
    LogicalPlanBuilder::from(plan).project(values.into_iter().zip(schema.columns()).map(named))?.build()
}

pub(super) fn is_distinct(function: &Expr) -> bool {
    matches!(function, Expr::AggregateFunction(call) if call.params.distinct || call.func.name() == HASHED_DISTINCT)
}

/// Rewrites `hashed_distinct` as an ordinary `count(DISTINCT …)`.
fn as_standard(mut function: Expr) -> Expr {
    if let Expr::AggregateFunction(call) = &mut function
        && call.func.name() == HASHED_DISTINCT
    {
        call.func = count_udaf();
        call.params.distinct = true;
    }
    function
}

fn has_repeats(expressions: &[Expr]) -> bool {
    expressions.iter().enumerate().any(|(at, expr)| expressions[..at].contains(expr))
}

/// Turns a distinct aggregate's `FILTER` into a `CASE` in the argument, if the function skips nulls. DataFusion does
/// not turn a distinct aggregate with `FILTER` into groups.
fn without_filter(function: Expr) -> Result<Expr> {
    let Expr::AggregateFunction(mut call) = function else { return Ok(function) };
    if call.params.distinct
        && matches!(call.func.name(), "count" | "sum" | "avg")
        && let [value] = &mut call.params.args[..]
        && let Some(filter) = call.params.filter.take()
    {
        *value = when(*filter, value.clone()).end()?;
    }
    Ok(Expr::AggregateFunction(call))
}

/// Gives each distinct aggregate a node of its own, and joins the results. DataFusion can turn a distinct aggregate
/// into groups only if it is alone.
fn distinct(aggregate: &Aggregate, names: &mut Names) -> Result<Option<LogicalPlan>> {
    let Aggregate { input, group_expr: keys, aggr_expr, schema, .. } = aggregate;
    let written: Vec<Expr> = aggr_expr.iter().cloned().map(Expr::unalias).collect();
    let functions = written.iter().cloned().map(as_standard).map(without_filter).collect::<Result<Vec<Expr>>>()?;
    let has_sets = keys.iter().any(|key| matches!(key, Expr::GroupingSet(_)));
    if (functions.len() < 2 && functions == written)
        || !functions.iter().any(is_distinct)
        || has_sets
        || has_repeats(keys)
        || has_repeats(&functions)
    {
        return Ok(None);
    }
    // All aggregates that are not distinct share one node.
    let (distinct, plain): (Vec<usize>, Vec<usize>) = (0..functions.len()).partition(|at| is_distinct(&functions[*at]));
    let parts = distinct.into_iter().map(|at| vec![at]).chain(Some(plain).filter(|plain| !plain.is_empty()));
    let mut joined: Option<Groups> = None;
    let mut values = functions.clone();
    for part in parts {
        let groups = Groups::new(input, keys, part.iter().map(|at| functions[*at].clone()).collect(), names)?;
        part.into_iter().zip(&groups.values).for_each(|(at, value)| values[at] = value.clone());
        joined = Some(match joined {
            Some(first) => Groups { plan: groups.join_to(first.plan, &first.keys)?, ..first },
            None => groups,
        });
    }
    joined.map(|Groups { plan, keys, .. }| named_as(plan, [keys, values].concat(), schema)).transpose()
}

/// Replaces `function(…) OVER (PARTITION BY …)`, for which DataFusion would hold all rows in memory.
fn whole_partitions(window: &Window, names: &mut Names) -> Result<Option<LogicalPlan>> {
    let mut plan = LogicalPlan::clone(&window.input);
    let mut values: Vec<Expr> = plan.schema().columns().into_iter().map(Expr::Column).collect();
    for expr in &window.window_expr {
        let Expr::WindowFunction(call) = expr.clone().unalias() else { return Ok(None) };
        let WindowFunctionDefinition::AggregateUDF(function) = call.fun else { return Ok(None) };
        let params = call.params;
        let frame = &params.window_frame;
        let is_whole = frame.start_bound.is_unbounded() && frame.end_bound.is_unbounded();
        if !is_whole || !params.order_by.is_empty() || has_repeats(&params.partition_by) {
            return Ok(None);
        }
        let function = AggregateFunction::new_udf(
            function,
            params.args,
            params.distinct,
            params.filter,
            Vec::new(),
            params.null_treatment,
        );
        let groups =
            Groups::new(rows_of(window), &params.partition_by, vec![Expr::AggregateFunction(function)], names)?;
        plan = groups.join_to(plan, &params.partition_by)?;
        values.extend(groups.values);
    }
    named_as(plan, values, &window.schema).map(Some)
}
