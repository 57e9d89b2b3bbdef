//! Corrects or refuses the subqueries that DataFusion turns into the wrong joins.
//!
//! A subquery is *correlated* if it refers to the outer query, as in `where s.host = outer.host`. DataFusion runs a
//! subquery as a join, and moves such conditions to the top, into the join. A limit, a window or an aggregate within
//! the subquery then sees the rows for all outer rows at once, instead of those for one. Where that would change the
//! result, the query is refused.
//!
//! A join also loses the difference between null and false, which matters to a *test*: an `IN` or `EXISTS` with a
//! subquery. For example, `x NOT IN (values)` must be null if a value is null, so it is rewritten as:
//!
//! ```text
//! NOT (EXISTS (a value = x) OR ((EXISTS (a value IS NULL) OR (x IS NULL AND EXISTS (any value))) AND NULL))
//! ```
pub(super) mod correlation;
pub(super) mod lateral;
pub(super) mod scalar;
pub(super) mod unsupported;

use super::{any_expression, any_node, map_expressions, refused};
use crate::walk::{Walk, WalkPlan};
use datafusion::common::tree_node::Transformed;
use datafusion::common::{DFSchema, ExprSchema, ScalarValue};
use datafusion::datasource::cte_worktable::CteWorkTable;
use datafusion::datasource::source_as_provider;
use datafusion::error::Result;
use datafusion::functions_aggregate::expr_fn::count;
use datafusion::logical_expr::expr::{Exists, InSubquery};
use datafusion::logical_expr::utils::{conjunction, disjunction, split_conjunction};
use datafusion::logical_expr::{
    BinaryExpr, Distinct, Expr, ExprSchemable, Filter, Join, JoinType, LogicalPlan, LogicalPlanBuilder, Operator,
    SkipType, Subquery, Window, binary_expr, ident, lit, scalar_subquery, when,
};
use scalar::always_has_a_row;
use std::sync::Arc;

/// The alias for a subquery's only column.
const VALUE: &str = "value of IN";

/// Where a test such as `IN` appears, which decides whether null must be told from false.
#[derive(Clone, Copy, PartialEq)]
enum Place {
    /// In a filter, under nothing but `AND` and `OR`. There null and false have the same effect: both drop the row.
    Positive,
    /// Elsewhere in a filter.
    Other,
    /// In a selected column or an aggregate.
    Value,
}

/// Rewrites `IN` and `EXISTS` in a projection or an aggregate as counts of the matching rows. DataFusion can execute
/// these tests only in a filter.
pub(super) fn tests_as_counts(node: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    if !any_expression(&node, is_test) {
        return Ok(Transformed::no(node));
    }
    map_expressions(node, |expr, schema| {
        expr.rewrite_up(|part| match part {
            Expr::Exists(test) => {
                check(&test.subquery.subquery)?;
                let found = has_rows(LogicalPlanBuilder::from(test.subquery.subquery))?;
                Ok(Transformed::yes(if test.negated { Expr::Not(Box::new(found)) } else { found }))
            }
            Expr::InSubquery(test) => {
                check(&test.subquery.subquery)?;
                by_exists(test, Place::Value, schema).map(Transformed::yes)
            }
            other => Ok(Transformed::no(other)),
        })
    })
}

pub(super) fn is_test(expr: &Expr) -> bool {
    matches!(expr, Expr::InSubquery(_) | Expr::Exists(_))
}

fn has_rows(rows: LogicalPlanBuilder) -> Result<Expr> {
    let counted = rows.aggregate(Vec::<Expr>::new(), [count(lit(1_i64))])?;
    let number = Expr::from(counted.schema().qualified_field(0)).alias("matching rows");
    Ok(scalar_subquery(Arc::new(counted.project([number])?.build()?)).gt(lit(0_i64)))
}

/// Corrects or refuses one node whose types are coerced: a subquery's own plan, or a filter, join or window with a test
/// such as `IN` or `EXISTS`.
pub(super) fn correct(node: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    if let LogicalPlan::Subquery(subquery) = &node {
        check_above_correlation(&subquery.subquery)?;
        return node.rewrite_children(|plan| without_idle_sorts(plan)?.transform_data(|it| it.rewrite_up(keep_total)));
    }
    if matches!(node, LogicalPlan::Window(_)) && any_expression(&node, is_test) {
        return Err(refused("IN or EXISTS with a subquery inside a window", "compute it in a WITH step").into());
    }
    if let Some(corrected) = correct_join(&node)? {
        return Ok(Transformed::yes(corrected));
    }
    let LogicalPlan::Filter(filter) = &node else { return Ok(Transformed::no(node)) };
    let schema = Arc::clone(filter.input.schema());
    node.rewrite_expressions(|predicate| visit(predicate, Place::Positive, &schema))
}

/// Moves the subquery tests of `ON` into a filter, and corrects them there. The filter goes above an inner join, or on
/// the side that an outer join pads with nulls.
fn correct_join(node: &LogicalPlan) -> Result<Option<LogicalPlan>> {
    let LogicalPlan::Join(join) = node else { return Ok(None) };
    let Some(on) = &join.filter else { return Ok(None) };
    let is_moved = |condition: &Expr| match join.join_type {
        _ if !may_need_correction(condition) => false,
        JoinType::Left => reads_only(condition, join.right.schema()),
        JoinType::Right => reads_only(condition, join.left.schema()),
        other => other == JoinType::Inner,
    };
    let (moved, kept): (Vec<Expr>, Vec<Expr>) = split_conjunction(on).into_iter().cloned().partition(is_moved);
    let Some(tests) = conjunction(moved) else { return Ok(None) };
    let filtered = |input: Arc<LogicalPlan>| -> Result<LogicalPlan> {
        Ok(correct(LogicalPlan::Filter(Filter::try_new(tests, input)?))?.data)
    };
    let mut join = Join { filter: conjunction(kept), ..join.clone() };
    match join.join_type {
        JoinType::Left => join.right = Arc::new(filtered(join.right)?),
        JoinType::Right => join.left = Arc::new(filtered(join.left)?),
        _ => return filtered(Arc::new(LogicalPlan::Join(join))).map(Some),
    }
    Ok(Some(LogicalPlan::Join(join)))
}

fn may_need_correction(condition: &Expr) -> bool {
    match condition {
        Expr::InSubquery(test) => test.negated,
        other => other.has_node(|it| Ok(matches!(it, Expr::InSubquery(_) | Expr::SetComparison(_)))).unwrap_or(true),
    }
}

/// True if a condition and its subqueries read only columns of `side`.
fn reads_only(condition: &Expr, side: &DFSchema) -> bool {
    let reads_others = |part: &Expr| {
        let subquery = match part {
            Expr::Column(column) | Expr::OuterReferenceColumn(_, column) => return !side.has_column(column),
            Expr::Exists(test) => &test.subquery,
            Expr::InSubquery(test) => &test.subquery,
            Expr::SetComparison(test) => &test.subquery,
            Expr::ScalarSubquery(subquery) => subquery,
            _ => return false,
        };
        !subquery.outer_ref_columns.iter().all(|column| reads_only(column, side))
    };
    !condition.has_node(|part| Ok(reads_others(part))).unwrap_or(true)
}

/// Checks the subquery tests in a condition that appears at `place`, and rewrites the ones that need it.
fn visit(expr: Expr, place: Place, schema: &DFSchema) -> Result<Transformed<Expr>> {
    match &expr {
        Expr::Exists(test) => check(&test.subquery.subquery)?,
        Expr::InSubquery(test) => check(&test.subquery.subquery)?,
        Expr::SetComparison(test) => check(&test.subquery.subquery)?,
        _ => (),
    }
    let below = match expr {
        Expr::InSubquery(test) if needs_exists(&test, place, schema) => {
            return by_exists(test, place, schema).map(Transformed::yes);
        }
        Expr::SetComparison(mut test) => {
            test.subquery.subquery = Arc::new(renamed(&test.subquery)?.build()?);
            return Ok(Transformed::yes(Expr::SetComparison(test)));
        }
        Expr::Not(inner) => match *inner {
            Expr::InSubquery(test) => {
                let negated = visit(Expr::InSubquery(InSubquery { negated: !test.negated, ..test }), place, schema)?;
                return Ok(Transformed::yes(negated.data));
            }
            other => return Ok(visit(other, Place::Other, schema)?.update_data(|it| Expr::Not(Box::new(it)))),
        },
        Expr::BinaryExpr(BinaryExpr { op: Operator::And | Operator::Or, .. }) => place,
        _ => Place::Other,
    };
    expr.rewrite_children(|child| visit(child, below, schema))
}

/// True if a plan refers to an outer query. A lateral subquery within the plan refers only to its neighbours, so it is
/// not searched.
pub(crate) fn is_correlated(plan: &LogicalPlan) -> bool {
    !matches!(plan, LogicalPlan::Subquery(_))
        && (plan.contains_outer_reference() || plan.inputs().into_iter().any(is_correlated))
}

/// Removes the sorts of a correlated subquery, except those below a limit. Such a sort does not affect the result, but
/// keeps DataFusion from turning the subquery into a join.
fn without_idle_sorts(plan: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    match plan {
        _ if matches!(plan, LogicalPlan::Limit(_)) || !is_correlated(&plan) => Ok(Transformed::no(plan)),
        LogicalPlan::Sort(sort) => Ok(Transformed::yes(without_idle_sorts(Arc::unwrap_or_clone(sort.input))?.data)),
        other => other.rewrite_children(without_idle_sorts),
    }
}

/// Preserves the result of a *total*, an aggregate without `GROUP BY`, for an outer row that matches nothing.
///
/// For such a row, `count(*)` must be 0, although the join finds no match. DataFusion fills that value in by itself,
/// but fails in two cases:
///
/// - It does not look through `DISTINCT`. A total has only one row, so the `DISTINCT` is dropped.
/// - It gives null for a column that does not depend on an aggregate after simplification, such as a constant. Such a
///   column is wrapped in a `CASE` whose condition reads an aggregate and is always true.
fn keep_total(node: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    match &node {
        LogicalPlan::Distinct(Distinct::All(input)) if always_has_a_row(input) => {
            Ok(Transformed::yes(LogicalPlan::clone(input)))
        }
        LogicalPlan::Projection(it) if always_has_a_row(&it.input) && is_correlated(&it.input) => {
            map_expressions(node, |column, schema| {
                let Some(total) = schema.iter().next().filter(|_| may_become_constant(&column)).map(Expr::from) else {
                    return Ok(Transformed::no(column));
                };
                let always = binary_expr(total.clone(), Operator::IsNotDistinctFrom, total);
                when(always, column.unalias()).end().map(Transformed::yes)
            })
        }
        _ => Ok(Transformed::no(node)),
    }
}

fn may_become_constant(column: &Expr) -> bool {
    match column {
        Expr::Alias(alias) => may_become_constant(&alias.expr),
        Expr::Cast(cast) => may_become_constant(&cast.expr),
        other => other.try_as_col().is_none(),
    }
}

/// True if a plan reads the rows of a `WITH RECURSIVE` query's previous round, but does not contain that recursive
/// query. Such a plan cannot run by itself.
pub(crate) fn lacks_its_recursion(plan: &LogicalPlan) -> bool {
    any_node(plan, |node| {
        let LogicalPlan::TableScan(scan) = node else { return false };
        let Ok(table) = source_as_provider(&scan.source) else { return false };
        let Some(step) = table.downcast_ref::<CteWorkTable>() else { return false };
        !any_node(plan, |other| matches!(other, LogicalPlan::RecursiveQuery(it) if it.name == step.name()))
    })
}

/// Refuses the subqueries whose result changes when DataFusion applies the correlated conditions last
/// (datafusion#25764, datafusion#25838, datafusion#26544).
fn check_above_correlation(subquery: &LogicalPlan) -> Result<()> {
    refuse_over_correlation(subquery, &|node| match node {
        LogicalPlan::Window(it) if !has_whole_partitions(it) => Some("a window"),
        LogicalPlan::Distinct(Distinct::On(_)) => Some("DISTINCT ON"),
        LogicalPlan::Aggregate(it) if matches!(it.group_expr[..], [Expr::GroupingSet(_)]) => Some("a grouping set"),
        LogicalPlan::Aggregate(it) if has_total(&it.input) => Some("an aggregate of an aggregate"),
        LogicalPlan::Join(_) if has_total(node) => Some("a join of an aggregate"),
        LogicalPlan::Join(it) => {
            let is_affected = |side: &LogicalPlan| node.contains_outer_reference() || is_correlated(side);
            let pads_right = matches!(it.join_type, JoinType::Left | JoinType::LeftAnti | JoinType::Full);
            let pads_left = matches!(it.join_type, JoinType::Right | JoinType::RightAnti | JoinType::Full);
            ((pads_right && is_affected(&it.right)) || (pads_left && is_affected(&it.left))).then_some("an outer join")
        }
        _ => None,
    })
}

/// True if the correlated conditions read only `PARTITION BY` keys. They then keep or drop whole partitions, so it
/// makes no difference whether they are applied before or after the window.
fn has_whole_partitions(window: &Window) -> bool {
    window.window_expr.iter().all(|function| {
        matches!(function.clone().unalias_nested().data, Expr::WindowFunction(call)
            if reads_only_keys(&window.input, &call.params.partition_by, Expr::contains_outer))
    })
}

/// True if each condition in a correlated plan for which `is_chosen` holds reads only `keys`, apart from the outer
/// query's columns. `keys` are columns of the plan's output, and are followed down through projections and aliases.
fn reads_only_keys(plan: &LogicalPlan, keys: &[Expr], is_chosen: fn(&Expr) -> bool) -> bool {
    let among = |sources: Vec<Expr>| -> Vec<Expr> {
        let columns = plan.schema().iter().map(Expr::from).zip(sources);
        columns.filter(|(column, _)| keys.contains(column)).map(|(_, source)| source.unalias()).collect()
    };
    let reads_others = |condition: &Expr| {
        is_chosen(condition) && condition.column_refs().into_iter().any(|it| !keys.contains(&Expr::Column(it.clone())))
    };
    let below = match plan {
        _ if !is_correlated(plan) => return true,
        LogicalPlan::Filter(it) if split_conjunction(&it.predicate).into_iter().any(reads_others) => return false,
        LogicalPlan::Join(it) if it.filter.iter().flat_map(split_conjunction).any(reads_others) => return false,
        LogicalPlan::Projection(it) => among(it.expr.clone()),
        LogicalPlan::SubqueryAlias(it) => among(it.input.schema().iter().map(Expr::from).collect()),
        _ => keys.to_vec(),
    };
    plan.inputs().into_iter().all(|input| reads_only_keys(input, &below, is_chosen))
}

fn is_ungrouped(node: &LogicalPlan) -> bool {
    matches!(node, LogicalPlan::Aggregate(aggregate) if aggregate.group_expr.is_empty())
}

/// True if a plan has a correlated aggregate without `GROUP BY`, which gives a row even for an outer row that matches
/// nothing.
fn has_total(plan: &LogicalPlan) -> bool {
    plan.has_node(|node| Ok(is_ungrouped(node) && is_correlated(node))).unwrap_or(true)
}

/// Looks at a correlated node. If DataFusion would get the node wrong, returns the name of its SQL construct, for the
/// error message.
type Obstacle<'f> = &'f dyn Fn(&LogicalPlan) -> Option<&'static str>;

fn first_obstacle(plan: &LogicalPlan, in_node: Obstacle) -> Option<&'static str> {
    let in_inputs = || plan.inputs().into_iter().find_map(|input| first_obstacle(input, in_node));
    if is_correlated(plan) { in_node(plan).or_else(in_inputs) } else { None }
}

fn refuse_over_correlation(subquery: &LogicalPlan, in_node: Obstacle) -> Result<()> {
    let Some(what) = first_obstacle(subquery, in_node) else { return Ok(()) };
    let what = format!("{what} over rows that depend on the outer query");
    Err(refused(&what, "compute it for all keys in a WITH step, and join that").into())
}

/// Refuses the correlated `EXISTS` and `IN` subqueries of which DataFusion would drop a part.
fn check(subquery: &LogicalPlan) -> Result<()> {
    let is_limit = |node: &LogicalPlan| matches!(node, LogicalPlan::Limit(_));
    let has_limit = |plan: &LogicalPlan| plan.has_node(|node| Ok(is_limit(node))).unwrap_or(true);
    let obstacle = first_obstacle(subquery, &|node| match node {
        _ if is_ungrouped(node) => Some("an aggregate without GROUP BY"),
        LogicalPlan::Limit(it) if !matches!(it.get_skip_type(), Ok(SkipType::Literal(0))) => Some("OFFSET"),
        LogicalPlan::Join(_) if has_limit(node) => Some("LIMIT below a join"),
        LogicalPlan::Filter(_) | LogicalPlan::Aggregate(_) => {
            first_obstacle(node, &|below| is_limit(below).then_some("LIMIT below a condition or an aggregate"))
        }
        _ => None,
    });
    let Some(what) = obstacle else { return Ok(()) };
    let what = format!("{what} in an EXISTS or IN subquery that refers to the outer query");
    Err(refused(&what, "compare a scalar subquery instead, as in (SELECT count(*) …) > 1").into())
}

/// True if an `IN` must be rewritten with `EXISTS`, because DataFusion's joins do not tell null from false.
///
/// DataFusion has one null-aware join, for a plain `NOT IN`. That join overlooks nulls that come from an expression:
/// `fields['key']` can be null although `fields` never is. The join also fails for a correlated subquery, and cannot
/// spill. So every `NOT IN` is rewritten.
fn needs_exists(test: &InSubquery, place: Place, schema: &DFSchema) -> bool {
    let [field] = &test.subquery.subquery.schema().fields()[..] else { return false };
    let may_be_null = field.is_nullable() || test.expr.nullable(schema).unwrap_or(true);
    test.negated || (place == Place::Other && may_be_null)
}

/// Gives a subquery's column an alias. Under its own name, the column would be confused with the same column of the
/// outer query.
fn renamed(subquery: &Subquery) -> Result<LogicalPlanBuilder> {
    let value = subquery.subquery.schema().iter().take(1).map(|column| Expr::from(column).alias(VALUE));
    LogicalPlanBuilder::from(Arc::clone(&subquery.subquery)).project(value)
}

/// Rewrites `x IN (values)` with `EXISTS`. The result is true if a value equals `x`, otherwise null if any comparison
/// is null, and otherwise false.
fn by_exists(test: InSubquery, place: Place, schema: &DFSchema) -> Result<Expr> {
    let InSubquery { expr, subquery, negated } = test;
    let values = renamed(&subquery)?;
    let exists = |condition: Expr| -> Result<Expr> {
        let matching = values.clone().filter(condition)?;
        if place == Place::Value {
            return has_rows(matching);
        }
        let first = matching.limit(0, Some(1))?;
        let outer_ref_columns = first.plan().all_out_ref_exprs();
        if outer_ref_columns.is_empty() {
            // This test does not depend on the outer row. As a count it is computed once, whereas `EXISTS` would be
            // another join of all outer rows.
            return has_rows(first);
        }
        let plan = first.build()?;
        let spans = subquery.spans.clone();
        Ok(Expr::Exists(Exists::new(Subquery { subquery: Arc::new(plan), outer_ref_columns, spans }, false)))
    };
    let from_outside = expr.as_ref().clone().rewrite_up(|part| match part {
        Expr::Column(column) => {
            Ok(Transformed::yes(Expr::OuterReferenceColumn(Arc::clone(schema.field_from_column(&column)?), column)))
        }
        other => Ok(Transformed::no(other)),
    })?;
    let mut unknown = Vec::new();
    // For a test in a selected column or an aggregate, the rewrite runs before type coercion. The schemas do not yet
    // show everything that can be null, so both checks for nulls are always added.
    if place == Place::Value || values.schema().field(0).is_nullable() {
        unknown.push(exists(ident(VALUE).is_null())?);
    }
    if place == Place::Value || expr.nullable(schema).unwrap_or(true) {
        unknown.push(expr.is_null().and(exists(lit(true))?));
    }
    let null_if_unknown = disjunction(unknown).map(|is_unknown| is_unknown.and(lit(ScalarValue::Boolean(None))));
    let is_in = null_if_unknown.into_iter().fold(exists(ident(VALUE).eq(from_outside.data))?, Expr::or);
    Ok(if negated { Expr::Not(Box::new(is_in)) } else { is_in })
}
