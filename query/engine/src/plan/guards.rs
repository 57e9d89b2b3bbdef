//! Keeps an expression that can fail, such as a cast, behind its *guards*: the conditions and joins that remove the
//! rows on which it would fail.
//!
//! ```text
//! select * from messages join web using (hostname) where cast(fields['v'] as int) > 1
//! ```
//!
//! DataFusion would push this condition below the join, where the cast fails on rows that the join was going to drop.
//! The rules here keep the condition above the join. They push down only a *lenient* copy of the condition. Where that
//! copy would fail, it lets the whole batch of rows pass instead.
//!
//! Guards within one expression, as in `logger = 'web' and cast(…) > 1`, are the work of [`short_circuit`]. To keep
//! DataFusion from reordering or moving an expression, the rules seal it.
//!
//! **Invariant.** A *fallible* expression, one that can fail, sees the same rows wherever the rows are kept: still in a
//! server's memory, in a new object, or in a merged one. The only exception is a limit that ends the query early.
use super::workarounds;
use crate::functions::short_circuit;
use crate::functions::short_circuit::fallible::{can_fail, node_can_fail};
use crate::functions::short_circuit::sealed::Seal;
use crate::scan::rounded_times::as_ranges;
use crate::walk::{PhysicalPass, Walk, WalkPlan, any_expression, any_node, map_expressions};
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::common::{DFSchema, HashSet};
use datafusion::error::Result;
use datafusion::execution::session_state::{SessionState, SessionStateBuilder};
use datafusion::logical_expr::execution_props::ExecutionProps;
use datafusion::logical_expr::utils::{conjunction, merge_schema, split_conjunction};
use datafusion::logical_expr::{BinaryExpr, Expr, ExpressionPlacement, Filter, LogicalPlan, Operator};
use datafusion::optimizer::optimizer::ApplyOrder;
use datafusion::optimizer::{Optimizer, OptimizerConfig, OptimizerRule};
use datafusion::physical_expr::conjunction_opt;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::filter::{FilterExec, FilterExecBuilder};
use std::cell::LazyCell;
use std::sync::Arc;

type Rule = Arc<dyn OptimizerRule + Send + Sync>;

/// Wraps the optimiser rules that move expressions, and appends `guards_first` to the physical rules.
pub(crate) fn install(builder: SessionStateBuilder) -> SessionStateBuilder {
    let wrap = |rule: Rule| -> Vec<Rule> {
        match rule.name() {
            "push_down_filter" => vec![Arc::new(PushDownGuards(rule))],
            "common_sub_expression_eliminate" => vec![Arc::new(ShareUnguarded(rule))],
            _ => workarounds::restraints::restrained(rule),
        }
    };
    let rules = Optimizer::new().rules.into_iter().flat_map(wrap).collect();
    builder
        .with_optimizer_rules(rules)
        .with_physical_optimizer_rule(Arc::new(PhysicalPass("GuardsFirst", guards_first)))
}

/// Seals each expression of an optimised plan that has a guard within it. Then corrects the keys of joins, sorts and
/// windows with [`workarounds::keys`].
///
/// The `AND` and `OR` of a sealed expression ignore an operand's failure for the rows that another operand decides.
/// Filter nodes are not sealed here. `guards_first` handles them during physical planning, so that scans can still
/// inspect the conditions. This function also turns off the joins' dynamic filters in `state` where these would break
/// the module's invariant.
///
/// # Errors
/// Only if DataFusion rejects a rebuilt node, which would be a defect.
pub(crate) fn apply(plan: LogicalPlan, state: &mut SessionState) -> Result<LogicalPlan> {
    // A join derives a dynamic filter from the keys of one side, and pushes it into the scans of the other. Scans of
    // stored objects apply that filter, but scans of rows in a server's memory do not. A fallible expression below the
    // join would then fail or not depending on where a row is kept, so such a plan gets no dynamic filters.
    let below_joins = plan.walk_with_subqueries(|node| {
        Ok(match node {
            LogicalPlan::Join(_) if node.inputs().into_iter().any(has_fallible) => TreeNodeRecursion::Stop,
            LogicalPlan::Join(_) => TreeNodeRecursion::Jump,
            _ => TreeNodeRecursion::Continue,
        })
    })?;
    if below_joins == TreeNodeRecursion::Stop {
        state.config_mut().options_mut().optimizer.enable_join_dynamic_filter_pushdown = false;
    }
    let props = props(state.execution_props().config_options.clone().unwrap_or_default());
    let sealed = plan.rewrite_up_with_subqueries(|mut node| {
        if matches!(node, LogicalPlan::Filter(_)) || !node_has_guard(&node) {
            return Ok(Transformed::no(node));
        }
        if let LogicalPlan::Join(join) = &mut node {
            join.filter = join.filter.take().map(Expr::is_true);
        }
        map_expressions(node, |expr, schema| expr.rewrite_down(|part| seal_guards(part, schema, &props)))
    });
    workarounds::keys::correct(sealed?.data, &props)
}

fn seal_guards(expr: Expr, schema: &DFSchema, props: &ExecutionProps) -> Result<Transformed<Expr>> {
    match expr {
        Expr::Alias(_) | Expr::AggregateFunction(_) | Expr::WindowFunction(_) => Ok(Transformed::no(expr)),
        // An expression that cannot be sealed cannot be planned either, so let the planner report the error.
        _ if has_guard(&expr, schema) => {
            let sealed = Seal::Value.apply(expr.clone(), schema, props).unwrap_or(expr);
            Ok(Transformed::new(sealed, true, TreeNodeRecursion::Jump))
        }
        _ => Ok(Transformed::new(expr, false, TreeNodeRecursion::Jump)),
    }
}

fn props(options: Arc<ConfigOptions>) -> ExecutionProps {
    let mut props = ExecutionProps::new();
    props.config_options = Some(options);
    props
}

/// True if a plan has an expression that can fail. As an exception, expressions directly above an aggregate do not
/// count. Queries that search for traces do arithmetic on their aggregates, which can fail, but they must not lose
/// their join's dynamic filter.
fn has_fallible(plan: &LogicalPlan) -> bool {
    any_node(plan, |node| {
        let schema = merge_schema(&node.inputs());
        !matches!(node.inputs()[..], [LogicalPlan::Aggregate(_)])
            && any_expression(node, |part| node_can_fail(part, &schema))
    })
}

/// True if `expr` contains an `AND` or `OR` with an operand that can fail.
fn has_guard(expr: &Expr, schema: &DFSchema) -> bool {
    expr.has_node(|part| Ok(is_logic(part) && can_fail(part, schema))).unwrap_or(true)
}

fn node_has_guard(node: &LogicalPlan) -> bool {
    // Most nodes have no `AND` or `OR`, and need no schema.
    let schema = LazyCell::new(|| merge_schema(&node.inputs()));
    any_expression(node, |part| is_logic(part) && can_fail(part, &schema))
}

fn is_logic(expr: &Expr) -> bool {
    matches!(expr, Expr::BinaryExpr(BinaryExpr { op: Operator::And | Operator::Or, .. }))
}

/// Wraps DataFusion's filter pushdown, so that a fallible condition never moves below anything that may guard it.
#[derive(Debug)]
struct PushDownGuards(Rule);

impl OptimizerRule for PushDownGuards {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        self.0.apply_order()
    }

    fn rewrite(&self, plan: LogicalPlan, config: &dyn OptimizerConfig) -> Result<Transformed<LogicalPlan>> {
        let LogicalPlan::Filter(filter) = &plan else { return self.0.rewrite(plan, config) };
        let (conditions, input) = conditions_of(filter)?;
        // If one condition cannot pass the projection below, it may be the guard of the others. All fallible conditions
        // must then stay above the projection too.
        let is_split = conditions.iter().any(|condition| stays_above_projection(condition, &input));
        let mut above = Vec::new();
        let mut below = Vec::new();
        for condition in conditions {
            let is_fallible = can_fail(&condition, input.schema());
            let sealed = |seal: Seal| seal.apply(condition.clone(), input.schema(), &props(config.options())).ok();
            // `Seal::Held` marks a condition that must not move any further down.
            if Seal::Held.is_on(&condition) || (is_fallible && is_split) {
                above.push(condition);
            } else if workarounds::must_stay_above(&condition, &input)
                && let Some(held) = sealed(Seal::Held)
            {
                above.push(held);
            } else if is_fallible
                && would_overtake(&condition, &input)
                && let Some((held, lenient)) = sealed(Seal::Held).zip(sealed(Seal::Lenient))
            {
                // The lenient copy keeps joins and groups as small as pushing the condition itself would.
                above.push(held);
                below.push(lenient);
            } else {
                below.push(condition);
            }
        }
        let filtered = |conditions: Vec<Expr>, input: Arc<LogicalPlan>| match conjunction(conditions) {
            Some(predicate) => Filter::try_new(predicate, input).map(LogicalPlan::Filter),
            None => Ok(Arc::unwrap_or_clone(input)),
        };
        drop(plan);
        let rest = filtered(below, input)?;
        Ok(Transformed::yes(match above.is_empty() {
            true => self.0.rewrite(rest, config)?.data,
            // The optimiser visits the lower filter next.
            false => filtered(above, Arc::new(rest))?,
        }))
    }
}

/// Returns the conditions of a filter and of the filters directly below it, lowest first, and the input below them all.
fn conditions_of(filter: &Filter) -> Result<(Vec<Expr>, Arc<LogicalPlan>)> {
    let (mut conditions, input) = match filter.input.as_ref() {
        LogicalPlan::Filter(lower) => conditions_of(lower)?,
        _ => (Vec::new(), Arc::clone(&filter.input)),
    };
    // Turn comparisons of `date_trunc` into time ranges. A range cannot fail, so it is free to move below joins and
    // aggregates.
    let predicate = as_ranges(filter.predicate.clone(), input.schema())?;
    for condition in split_conjunction(&predicate) {
        let condition = workarounds::condition(condition.clone(), input.schema())?;
        if condition.is_volatile() || !conditions.contains(&condition) {
            conditions.push(condition);
        }
    }
    Ok((conditions, input))
}

/// True if DataFusion will not push `condition` through the projection `input`, because the condition uses a column
/// that is volatile or is taken from a map.
fn stays_above_projection(condition: &Expr, input: &LogicalPlan) -> bool {
    let LogicalPlan::Projection(projection) = input else { return false };
    let mut columns = condition.column_refs().into_iter().filter_map(|it| projection.schema.maybe_index_of_column(it));
    columns.any(|at| {
        let source = projection.expr[at].clone().unalias();
        source.is_volatile() || source.placement() == ExpressionPlacement::MoveTowardsLeafNodes
    })
}

/// True if DataFusion may push `condition` below `node`, and so past a possible guard. The guard may be `node` itself,
/// such as a join that drops rows, or another condition that has to stay above `node`.
fn would_overtake(condition: &Expr, node: &LogicalPlan) -> bool {
    let columns = condition.column_refs();
    match node {
        LogicalPlan::Aggregate(aggregate) => {
            let groups = aggregate.schema.fields().len() - aggregate.aggr_expr.len();
            columns.iter().all(|column| aggregate.schema.maybe_index_of_column(column).is_some_and(|at| at < groups))
        }
        LogicalPlan::Join(_) | LogicalPlan::Window(_) | LogicalPlan::Unnest(_) => {
            node.inputs().iter().any(|input| columns.iter().all(|column| input.schema().has_column(column)))
        }
        _ => false,
    }
}

/// Wraps DataFusion's common subexpression elimination, which computes a repeated expression once, for all rows. That
/// would include the rows that a guard excludes, so the rule is skipped if a repeated fallible expression may have a
/// guard.
#[derive(Debug)]
struct ShareUnguarded(Rule);

impl OptimizerRule for ShareUnguarded {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn rewrite(&self, plan: LogicalPlan, config: &dyn OptimizerConfig) -> Result<Transformed<LogicalPlan>> {
        if any_node(&plan, repeats_guarded) { Ok(Transformed::no(plan)) } else { self.0.rewrite(plan, config) }
    }
}

fn repeats_guarded(node: &LogicalPlan) -> bool {
    if !matches!(node, LogicalPlan::Filter(_)) && !node_has_guard(node) {
        return false;
    }
    let schema = merge_schema(&node.inputs());
    let mut seen = HashSet::new();
    any_expression(node, |part| node_can_fail(part, &schema) && !seen.insert(part.clone()))
}

/// Splits each filter that was not pushed into a scan in two: first the guards, and then the fallible conditions.
fn guards_first(plan: Arc<dyn ExecutionPlan>) -> Result<Arc<dyn ExecutionPlan>> {
    plan.replace_up(|plan| {
        let Some(filter) = plan.downcast_ref::<FilterExec>() else { return Ok(None) };
        let conditions = datafusion::physical_expr::split_conjunction(filter.predicate());
        let mut input = Arc::clone(filter.input());
        let (guards, Some(fallible)) = short_circuit::guards_first(conditions, &input.schema())? else {
            return Ok(None);
        };
        if let Some(guards) = conjunction_opt(guards) {
            input = Arc::new(FilterExec::try_new(guards, input)?);
        }
        let filter = FilterExecBuilder::from(filter).with_input(input).with_predicate(fallible).build()?;
        Ok(Some(Arc::new(filter) as Arc<dyn ExecutionPlan>))
    })
}
