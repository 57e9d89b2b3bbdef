//! The subqueries that DataFusion turns into the wrong joins.
use super::{any_node, refused};
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::common::{DFSchema, ExprSchema, ScalarValue};
use datafusion::error::Result;
use datafusion::functions_aggregate::expr_fn::count;
use datafusion::logical_expr::expr::{Exists, InSubquery};
use datafusion::logical_expr::utils::disjunction;
use datafusion::logical_expr::{
    BinaryExpr, Distinct, Expr, ExprSchemable, JoinType, LogicalPlan, LogicalPlanBuilder, Operator, SkipType, Subquery,
    ident, lit, scalar_subquery,
};
use std::sync::Arc;

/// The name that a subquery's only column gets.
const VALUE: &str = "value of IN";

/// Where a condition stands in a filter.
#[derive(Clone, Copy, PartialEq)]
enum Place {
    /// Under nothing but `AND` and `OR`, so that null is as good as false.
    Positive,
    Other,
}

/// Corrects the subqueries of a filter, which is the only node that can have them.
pub(super) fn correct(node: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    if let LogicalPlan::Subquery(subquery) = &node {
        check_above_correlation(&subquery.subquery)?;
        return node.map_children(without_idle_sorts);
    }
    let is_test = |expr: &Expr| Ok(matches!(expr, Expr::InSubquery(_) | Expr::Exists(_)));
    let computes = matches!(node, LogicalPlan::Projection(_) | LogicalPlan::Aggregate(_) | LogicalPlan::Window(_));
    if computes && node.expressions().iter().any(|expr| expr.exists(is_test).unwrap_or(false)) {
        return Err(refused(
            "IN or EXISTS with a subquery outside WHERE and HAVING",
            "move it there, or use a LEFT JOIN",
        )
        .into());
    }
    let LogicalPlan::Filter(filter) = &node else { return Ok(Transformed::no(node)) };
    let schema = Arc::clone(filter.input.schema());
    node.map_expressions(|predicate| visit(predicate, Place::Positive, &schema))
}

fn visit(expr: Expr, place: Place, schema: &DFSchema) -> Result<Transformed<Expr>> {
    match &expr {
        Expr::Exists(test) => check(&test.subquery.subquery)?,
        Expr::InSubquery(test) => check(&test.subquery.subquery)?,
        Expr::SetComparison(test) => check(&test.subquery.subquery)?,
        _ => (),
    }
    let below = match expr {
        Expr::InSubquery(test) if needs_exists(&test, place, schema) => {
            return by_exists(test, schema).map(Transformed::yes);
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
    expr.map_children(|child| visit(child, below, schema))
}

/// A lateral subquery within the plan refers only to its neighbours, so it is not searched.
fn is_correlated(plan: &LogicalPlan) -> bool {
    !matches!(plan, LogicalPlan::Subquery(_))
        && (plan.contains_outer_reference() || plan.inputs().into_iter().any(is_correlated))
}

/// Removes the sorts that no limit needs, since they keep DataFusion from making a join of a correlated subquery.
fn without_idle_sorts(plan: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    match plan {
        _ if matches!(plan, LogicalPlan::Limit(_)) || !is_correlated(&plan) => Ok(Transformed::no(plan)),
        LogicalPlan::Sort(sort) => Ok(Transformed::yes(without_idle_sorts(Arc::unwrap_or_clone(sort.input))?.data)),
        other => other.map_children(without_idle_sorts),
    }
}

/// Refuses a plan with a subquery that the optimiser could not turn into a join. Nothing could execute it.
pub(super) fn check_optimized(plan: &LogicalPlan) -> Result<()> {
    if any_node(plan, |node| matches!(node, LogicalPlan::Subquery(it) if is_correlated(&it.subquery))) {
        let instead = "refer to it only with = in the subquery's WHERE, or use a join or a window such as lag(x)";
        return Err(refused("this reference from a subquery to the outer query", instead).into());
    }
    Ok(())
}

/// DataFusion applies a condition that refers to the outer query last. This refuses the subqueries in which that
/// changes the result (datafusion#25764, datafusion#25838, datafusion#26544).
fn check_above_correlation(subquery: &LogicalPlan) -> Result<()> {
    let is_total = |node: &LogicalPlan| {
        Ok(matches!(node, LogicalPlan::Aggregate(it) if it.group_expr.is_empty()) && is_correlated(node))
    };
    let checked = subquery.apply(|node| {
        use JoinType::{Full, Left, LeftAnti, Right, RightAnti};
        let what = match node {
            _ if !is_correlated(node) => return Ok(TreeNodeRecursion::Jump),
            LogicalPlan::Window(_) => "a window",
            LogicalPlan::Distinct(Distinct::On(_)) => "DISTINCT ON",
            LogicalPlan::Aggregate(it) if matches!(it.group_expr[..], [Expr::GroupingSet(_)]) => "a grouping set",
            LogicalPlan::Aggregate(it) if it.input.exists(is_total)? => "an aggregate of an aggregate",
            LogicalPlan::Join(_) if node.exists(is_total)? => "a join of an aggregate",
            LogicalPlan::Join(it) if matches!(it.join_type, Left | LeftAnti | Full) && is_correlated(&it.right) => {
                "an outer join"
            }
            LogicalPlan::Join(it) if matches!(it.join_type, Right | RightAnti | Full) && is_correlated(&it.left) => {
                "an outer join"
            }
            _ => return Ok(TreeNodeRecursion::Continue),
        };
        let what = format!("{what} over rows that depend on the outer query");
        Err(refused(&what, "compute it for all keys in a WITH step, and join that").into())
    });
    checked.map(|_| ())
}

/// Refuses the correlated subqueries of which DataFusion drops a part.
fn check(subquery: &LogicalPlan) -> Result<()> {
    if !is_correlated(subquery) {
        return Ok(());
    }
    let has_limit = |plan: &LogicalPlan| plan.exists(|node| Ok(matches!(node, LogicalPlan::Limit(_))));
    let is_correlated_limit = |node: &LogicalPlan| Ok(matches!(node, LogicalPlan::Limit(_)) && is_correlated(node));
    let checked = subquery.apply(|node| {
        let what = match node {
            LogicalPlan::Aggregate(it) if it.group_expr.is_empty() && is_correlated(node) => {
                "an aggregate without GROUP BY"
            }
            LogicalPlan::Limit(it) if is_correlated(node) && !matches!(it.get_skip_type()?, SkipType::Literal(0)) => {
                "OFFSET"
            }
            LogicalPlan::Join(_) if is_correlated(node) && has_limit(node)? => "LIMIT below a join",
            LogicalPlan::Filter(_) | LogicalPlan::Aggregate(_) if node.exists(is_correlated_limit)? => {
                "LIMIT below a condition or an aggregate"
            }
            _ => return Ok(TreeNodeRecursion::Continue),
        };
        let what = format!("{what} in an EXISTS or IN subquery that refers to the outer query");
        Err(refused(&what, "compare a scalar subquery instead, as in (SELECT count(*) …) > 1").into())
    });
    checked.map(|_| ())
}

/// DataFusion's joins do not tell null from false. Its one exception, for a plain `NOT IN`, overlooks the nulls that an
/// expression such as `fields['key']` makes of a column without any. It also fails for a correlated subquery, and cannot
/// spill, so no `NOT IN` is left to it.
fn needs_exists(test: &InSubquery, place: Place, schema: &DFSchema) -> bool {
    let [field] = &test.subquery.subquery.schema().fields()[..] else { return false };
    let may_be_null = field.is_nullable() || test.expr.nullable(schema).unwrap_or(true);
    test.negated || (place == Place::Other && may_be_null)
}

/// Under its own name, the column would be confused with the same column of the outer query.
fn renamed(subquery: &Subquery) -> Result<LogicalPlanBuilder> {
    let value = subquery.subquery.schema().iter().take(1).map(|column| Expr::from(column).alias(VALUE));
    LogicalPlanBuilder::from(Arc::clone(&subquery.subquery)).project(value)
}

/// `x IN (values)` is true if one equals `x`, and otherwise null if a comparison is.
fn by_exists(test: InSubquery, schema: &DFSchema) -> Result<Expr> {
    let InSubquery { expr, subquery, negated } = test;
    let values = renamed(&subquery)?;
    let exists = |condition: Expr| -> Result<Expr> {
        let first = values.clone().filter(condition)?.limit(0, Some(1))?;
        let outer_ref_columns = first.plan().all_out_ref_exprs();
        if outer_ref_columns.is_empty() {
            // A count is computed once, while `EXISTS` would be another join of all outer rows.
            let found = first.aggregate(Vec::<Expr>::new(), [count(lit(1_i64))])?.build()?;
            return Ok(scalar_subquery(Arc::new(found)).gt(lit(0_i64)));
        }
        let plan = first.build()?;
        let spans = subquery.spans.clone();
        Ok(Expr::Exists(Exists::new(Subquery { subquery: Arc::new(plan), outer_ref_columns, spans }, false)))
    };
    let from_outside = expr.as_ref().clone().transform_up(|part| match part {
        Expr::Column(column) => {
            Ok(Transformed::yes(Expr::OuterReferenceColumn(Arc::clone(schema.field_from_column(&column)?), column)))
        }
        other => Ok(Transformed::no(other)),
    })?;
    let mut unknown = Vec::new();
    if values.schema().field(0).is_nullable() {
        unknown.push(exists(ident(VALUE).is_null())?);
    }
    if expr.nullable(schema).unwrap_or(true) {
        unknown.push(expr.is_null().and(exists(lit(true))?));
    }
    let null_if_unknown = disjunction(unknown).map(|is_unknown| is_unknown.and(lit(ScalarValue::Boolean(None))));
    let is_in = null_if_unknown.into_iter().fold(exists(ident(VALUE).eq(from_outside.data))?, Expr::or);
    Ok(if negated { Expr::Not(Box::new(is_in)) } else { is_in })
}
