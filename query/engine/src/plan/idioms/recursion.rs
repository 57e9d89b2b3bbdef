//! Preserves the clauses around the `UNION` of a `WITH RECURSIVE` step, such as `ORDER BY` and `LIMIT`.
//!
//! DataFusion plans such a union without its clauses. So the union moves into an inner step, and the clauses then
//! belong to a plain query:
//!
//! ```text
//! r AS (SELECT 1 AS n UNION ALL SELECT n + 1 FROM r LIMIT 3)
//! r AS ((WITH RECURSIVE r AS (SELECT 1 AS n UNION ALL SELECT n + 1 FROM r) SELECT * FROM r) LIMIT 3)
//! ```
use super::calls::invalid;
use super::{leading_columns, normalized, position};
use crate::error::Error;
use crate::walk;
use datafusion::sql::sqlparser::ast::{
    BinaryOperator, Cte, Expr, Ident, OrderByKind, Select, SelectItem, SetExpr, SetOperator, SetQuantifier, TableFactor,
};
use datafusion::sql::sqlparser::dialect::GenericDialect;
use datafusion::sql::sqlparser::parser::Parser;
use std::ops::ControlFlow;

/// The alias that marks an endless step whose `ORDER BY` is ignored, so that the result gets a note about it.
pub(crate) const UNSORTED: &str = "unsorted recursion";

/// Moves the union of a step into an inner step of the same name, so that the clauses belong to a plain query.
pub(super) fn keep_clauses(step: &mut Cte) -> Result<(), Error> {
    let mut sql = format!("WITH RECURSIVE step AS (SELECT 1) SELECT * FROM {}", step.alias.name);
    let has_limit = step.query.limit_clause.is_some() || step.query.fetch.is_some();
    let has_order = step.query.order_by.is_some();
    // Drop the sort where possible: it would wait forever for an endless recursion that a reader's LIMIT could end.
    if has_order && counts_in_order(step).is_some() {
        step.query.order_by = None;
    } else if has_order && !has_limit && is_endless(step) {
        step.query.order_by = None;
        sql += &format!(" AS \"{UNSORTED}\"");
    }
    let query = &mut step.query;
    let has_clauses = has_limit || has_order || query.with.is_some() || !query.pipe_operators.is_empty();
    if !has_clauses || !matches!(*query.body, SetExpr::SetOperation { op: SetOperator::Union, .. }) {
        return Ok(());
    }
    let parsed = Parser::new(&GenericDialect {}).try_with_sql(&sql).and_then(|mut parser| parser.parse_query());
    let mut rows = parsed.map_err(|_| invalid(format!("the step {} needs another name", step.alias.name)))?;
    if let Some(inner) = rows.with.as_mut().and_then(|with| with.cte_tables.first_mut()) {
        inner.alias = step.alias.clone();
        std::mem::swap(&mut inner.query.body, &mut query.body);
    }
    *query.body = SetExpr::Query(rows);
    Ok(())
}

/// True for `… UNION ALL SELECT … FROM step`, without anything that could drop a row.
fn is_endless(step: &Cte) -> bool {
    let has_no_condition =
        |next: &Select| [&next.selection, &next.having, &next.qualify].into_iter().all(Option::is_none);
    matches!(*step.query.body, SetExpr::SetOperation { set_quantifier: SetQuantifier::All, .. })
        && next_round(step).is_some_and(has_no_condition)
}

/// Returns `Some` if the step is a counter that is sorted in the order of counting, as in
/// `SELECT 1 UNION SELECT n + 1 FROM step … ORDER BY n`. The rounds already produce that order, whether or not the
/// recursion ends.
fn counts_in_order(step: &Cte) -> Option<()> {
    let SetExpr::SetOperation { left, .. } = &*step.query.body else { return None };
    let first = plain_select(left).filter(|first| first.from.is_empty())?;
    let OrderByKind::Expressions(keys) = &step.query.order_by.as_ref()?.kind else { return None };
    let [key] = &keys[..] else { return None };
    let place = |column: &Expr| place_of(column, step, first);
    let at = position(&key.expr).or_else(|| place(&key.expr))?;
    let Expr::BinaryOp { left: counter, op, right: stride } = leading_columns(&next_round(step)?.projection).nth(at)?
    else {
        return None;
    };
    let direction = if key.options.asc == Some(false) { BinaryOperator::Minus } else { BinaryOperator::Plus };
    let is_positive = matches!(**stride, Expr::Value(_) | Expr::Interval(_)) && !stride.to_string().contains('-');
    // A call such as `unnest` could start several counters at once, whose rows would interleave.
    let stop_at_call = |part: &Expr| match part {
        Expr::Function(_) => ControlFlow::Break(()),
        _ => ControlFlow::Continue(()),
    };
    let has_one_start = walk::sql::walk_expressions(&first.projection, stop_at_call).is_continue();
    (place(counter) == Some(at) && *op == direction && is_positive && has_one_start).then_some(())
}

/// Returns the index of the step's column that `column` names. `first` is the non-recursive side of the union.
fn place_of(column: &Expr, step: &Cte, first: &Select) -> Option<usize> {
    let name = match column {
        Expr::Identifier(name) => name,
        Expr::CompoundIdentifier(parts) => parts.last()?,
        _ => return None,
    };
    let is_meant = |other: &Ident| normalized(other) == normalized(name);
    if step.alias.columns.is_empty() {
        first.projection.iter().position(|it| matches!(it, SelectItem::ExprWithAlias { alias, .. } if is_meant(alias)))
    } else {
        step.alias.columns.iter().position(|column| is_meant(&column.name))
    }
}

/// Returns the recursive side of the step's union, if that side reads nothing but the step.
fn next_round(step: &Cte) -> Option<&Select> {
    let SetExpr::SetOperation { op: SetOperator::Union, right, .. } = &*step.query.body else { return None };
    let next = plain_select(right)?;
    let [rows] = &next.from[..] else { return None };
    let TableFactor::Table { name, .. } = &rows.relation else { return None };
    let [table] = &name.0[..] else { return None };
    (normalized(table.as_ident()?) == normalized(&step.alias.name) && rows.joins.is_empty()).then_some(next)
}

/// Returns the `SELECT` in `rows`, looking through parentheses that have no limit or pipe operator.
fn plain_select(rows: &SetExpr) -> Option<&Select> {
    match rows {
        SetExpr::Query(inner) if inner.limit_clause.is_none() && inner.pipe_operators.is_empty() => {
            plain_select(&inner.body)
        }
        other => other.as_select(),
    }
}
