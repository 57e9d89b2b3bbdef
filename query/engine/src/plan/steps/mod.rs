//! Gives a *step*, a named query of `WITH` (a common table expression), the same rows wherever the step is used.
//!
//! ```text
//! with sample as (select * from messages limit 10) select * from sample except select * from sample
//! ```
//!
//! This result must be empty. But DataFusion copies a step to each use, and each copy of the limit may pick other rows.
//! So such a step becomes a table with a plan of its own, which runs once and computes only what the uses read.
//!
//! 1. [`mark`] finds these steps as soon as the SQL is planned, while the copies still share one allocation and so can
//!    be recognised by their address.
//! 2. [`extract`] replaces the copies with scans of a [`Step`].
//! 3. The plans that scan the step, its *readers*, are optimised. That shows which columns and rows they need, and
//!    [`Step::plan_for`] narrows the step's own plan to these.
//! 4. The narrowed plan is turned into a physical plan and passed to [`Step::set_rows`]. Only then can the readers'
//!    physical plans be made.
//!
//! Sharing can make a query fail. Say one use reads `sum(cast(v as int))` for the group `a`, and another reads only
//! `count(*)` for the group `b`. The shared step computes both aggregates for both groups, so a bad `v` in `b` fails
//! the cast although no use reads that sum. The query is then tried again with [`Sharing::UnlessAggregated`], which
//! gives each use its own copy of a step like this one.
mod rows;
mod table;

pub(crate) use rows::StepExec;
pub(crate) use table::Step;

use super::workarounds::{is_correlated, lacks_its_recursion};
use crate::functions::short_circuit::fallible::node_can_fail;
use crate::walk::{Walk, WalkPlan, any_expression, any_node, is_subquery};
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::common::{DFSchema, TableReference};
use datafusion::error::Result;
use datafusion::execution::session_state::SessionState;
use datafusion::logical_expr::{
    Distinct, Expr, ExprSchemable, Filter, LogicalPlan, LogicalPlanBuilder, Projection, SubqueryAlias,
    WindowFrameUnits, WindowFunctionDefinition,
};
use std::collections::HashSet;
use std::sync::Arc;

/// The schema name in the alias that marks a shared step. An alias written in SQL never has a schema.
const MARK: &str = "with";

/// The aggregates whose result does not depend on the order of rows, besides sums of exact numbers.
const STEADY: [&str; 10] =
    ["approx_distinct", "bit_and", "bit_or", "bit_xor", "bool_and", "bool_or", "count", "grouping", "max", "min"];

/// Which of the marked steps are computed once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sharing {
    All,
    /// Only the steps whose copies could pick different rows, for example through a limit. The other steps are copied
    /// to each use. Their copies have the same rows, but a computed value may differ, such as the rounding of a sum.
    UnlessAggregated,
}

/// Marks each step that is used more than once, if its copies could differ or its name is in `materialized`, the list
/// of the steps that the SQL declares `AS MATERIALIZED`.
///
/// # Errors
/// Only if DataFusion rejects a rebuilt node, which would be a defect.
pub(crate) fn mark(plan: LogicalPlan, materialized: &[String]) -> Result<LogicalPlan> {
    let mut uses = Uses { materialized, seen: HashSet::new(), shared: Vec::new() };
    uses.visit(&plan, false)?;
    if uses.shared.is_empty() {
        return Ok(plan);
    }
    let marked = plan.rewrite_down_with_subqueries(|mut node| {
        if let LogicalPlan::SubqueryAlias(SubqueryAlias { input, .. }) = &mut node
            && let Some(at) = uses.shared.iter().position(|step| Arc::ptr_eq(step, input))
        {
            let name = TableReference::partial(MARK, format!("step {}", at + 1));
            *input = Arc::new(with_mark(LogicalPlan::clone(input), &name)?);
            return Ok(Transformed::yes(node));
        }
        Ok(Transformed::no(node))
    });
    Ok(marked?.data)
}

/// Marks the shared part of a step by wrapping it in the alias `name`. If the step ends with a projection or filter
/// that can fail, such as a cast, that end is not shared. Each use then evaluates it only for the rows that the use
/// keeps.
fn with_mark(step: LogicalPlan, name: &TableReference) -> Result<LogicalPlan> {
    if ends_with_fallible(&step) {
        return Ok(step.rewrite_children(|input| with_mark(input, name).map(Transformed::yes))?.data);
    }
    // Number the columns, because below the last projection two tables may have columns of the same name.
    let columns = step.schema().columns();
    let numbered = columns.iter().zip(1..).map(|(it, at)| Expr::Column(it.clone()).alias(format!("{at} {}", it.name)));
    let shared = LogicalPlanBuilder::from(step).project(numbered.collect::<Vec<_>>())?.alias(name.clone())?.build()?;
    let restored = shared.schema().iter().map(Expr::from).zip(columns);
    let restored = restored.map(|(value, column)| value.alias_qualified(column.relation, column.name)).collect();
    Ok(LogicalPlan::Projection(Projection::try_new(restored, Arc::new(shared))?))
}

/// True if one of the projections and filters at the end of a step can fail. That node and those above it must also be
/// safe to copy to each use: they may have no subquery, and no volatile call such as `random()`.
fn ends_with_fallible(step: &LogicalPlan) -> bool {
    let (LogicalPlan::Projection(Projection { input, .. }) | LogicalPlan::Filter(Filter { input, .. })) = step else {
        return false;
    };
    let may_differ = |part: &Expr| part.is_volatile_node() || is_subquery(part);
    !any_expression(step, may_differ)
        && (any_expression(step, |part| node_can_fail(part, input.schema())) || ends_with_fallible(input))
}

/// Replaces each marked step with a scan, and returns the remaining plan and the steps. Each step is listed after all
/// the steps that it reads.
///
/// # Errors
/// If the types of a step cannot be coerced.
pub(crate) fn extract(
    plan: &LogicalPlan,
    state: &SessionState,
    sharing: Sharing,
) -> Result<(LogicalPlan, Vec<Arc<Step>>)> {
    let mut steps: Vec<Arc<Step>> = Vec::new();
    if !any_node(plan, is_mark) {
        return Ok((plan.clone(), steps));
    }
    let rest = plan.clone().rewrite_up_with_subqueries(|node| {
        let name = match &node {
            LogicalPlan::SubqueryAlias(mark) if is_mark(&node) => mark.alias.clone(),
            _ => return Ok(Transformed::no(node)),
        };
        if sharing == Sharing::UnlessAggregated && !any_node(&node, may_pick_other_rows) {
            return Ok(Transformed::no(node));
        }
        let at = steps.iter().position(|step| step.name == name).unwrap_or(steps.len());
        if at == steps.len() {
            steps.push(Arc::new(Step::new(name, node, state)?));
        }
        steps[at].reader().map(Transformed::yes)
    })?;
    Ok((rest.data, steps))
}

fn is_mark(node: &LogicalPlan) -> bool {
    matches!(node, LogicalPlan::SubqueryAlias(it) if it.alias.schema() == Some(MARK))
}

/// The state of one walk through a plan, in search of the steps to share.
struct Uses<'n> {
    materialized: &'n [String],
    /// The addresses of the aliased plans seen so far. A repeated address is a second use. The pointers are never
    /// dereferenced.
    seen: HashSet<*const LogicalPlan>,
    shared: Vec<Arc<LogicalPlan>>,
}

impl Uses<'_> {
    /// Records the steps in `plan` that need sharing. `is_repeated` is true within the repeated part of a
    /// `WITH RECURSIVE`, where each round counts as a use. This function calls itself, but no deeper than the limit on
    /// plan depth.
    fn visit(&mut self, plan: &LogicalPlan, is_repeated: bool) -> Result<TreeNodeRecursion> {
        plan.walk_with_subqueries(|node| {
            match node {
                LogicalPlan::RecursiveQuery(recursion) => {
                    self.visit(&recursion.static_term, is_repeated)?;
                    self.visit(&recursion.recursive_term, true)?;
                }
                LogicalPlan::SubqueryAlias(step) => {
                    let is_first = self.seen.insert(Arc::as_ptr(&step.input));
                    if (is_first && !is_repeated) || !self.needs_sharing(step) {
                        return Ok(TreeNodeRecursion::Continue);
                    }
                    if !self.shared.iter().any(|known| Arc::ptr_eq(known, &step.input)) {
                        self.shared.push(Arc::clone(&step.input));
                    }
                    if is_first {
                        self.visit(&step.input, false)?;
                    }
                }
                _ => return Ok(TreeNodeRecursion::Continue),
            }
            Ok(TreeNodeRecursion::Jump)
        })
    }

    /// True if a step should and can be computed once. A step cannot run by itself if it reads the columns of an outer
    /// query, or the previous round of an enclosing `WITH RECURSIVE`.
    fn needs_sharing(&self, step: &SubqueryAlias) -> bool {
        let is_wanted = self.materialized.iter().any(|name| name == step.alias.table());
        let is_lateral = matches!(*step.input, LogicalPlan::Subquery(_));
        (is_wanted || any_node(&step.input, may_vary))
            && !(is_lateral || is_correlated(&step.input) || lacks_its_recursion(&step.input))
    }
}

/// True if a node may give different rows for the same input.
fn may_vary(node: &LogicalPlan) -> bool {
    match node {
        LogicalPlan::Window(_) => true,
        LogicalPlan::Aggregate(it) if any_expression(node, |part| depends_on_order(part, it.input.schema())) => true,
        _ => may_pick_other_rows(node),
    }
}

/// True if chance, or the order of tied rows, decides which rows a node keeps or how it numbers them.
fn may_pick_other_rows(node: &LogicalPlan) -> bool {
    let depends_on_ties = |part: &Expr| match part {
        Expr::WindowFunction(call) => match &call.fun {
            WindowFunctionDefinition::AggregateUDF(_) => {
                call.params.window_frame.units == WindowFrameUnits::Rows && !call.params.order_by.is_empty()
            }
            other => !matches!(other.name(), "cume_dist" | "dense_rank" | "percent_rank" | "rank"),
        },
        other => other.is_volatile_node(),
    };
    matches!(node, LogicalPlan::Limit(_) | LogicalPlan::Distinct(Distinct::On(_)))
        || any_expression(node, depends_on_ties)
}

/// True for an aggregate such as `any_value` or `array_agg`, and for a floating-point sum, whose rounding depends on
/// the order.
fn depends_on_order(expr: &Expr, schema: &DFSchema) -> bool {
    let Expr::AggregateFunction(call) = expr else { return false };
    let is_exact = |term: &Expr| term.get_type(schema).is_ok_and(|kind| kind.is_integer() || kind.is_decimal());
    match call.func.name() {
        "sum" => !call.params.args.iter().all(is_exact),
        name => !STEADY.contains(&name),
    }
}
