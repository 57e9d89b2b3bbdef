//! Preserves the clauses around the `UNION` of a `WITH RECURSIVE` step, such as `ORDER BY` and `LIMIT`. A recursive
//! step runs in *iterations*, each of which reads the rows of the iteration before.
//!
//! DataFusion plans such a union without its clauses. So the union moves into an inner step, and the clauses then
//! belong to a plain query:
//!
//! ```text
//! r AS (SELECT 1 AS n UNION ALL SELECT n + 1 FROM r LIMIT 3)
//! r AS ((WITH RECURSIVE r AS (SELECT 1 AS n UNION ALL SELECT n + 1 FROM r) SELECT * FROM r) LIMIT 3)
//! ```
use super::calls::{self, has_column, invalid};
use super::{leading_columns, normalized, position};
use crate::error::Error;
use crate::plan::refused;
use crate::walk;
use datafusion::sql::sqlparser::ast::{
    BinaryOperator, Cte, Expr, Ident, ObjectName, OrderByKind, PipeOperator, Query, Select, SelectItem, SetExpr,
    SetOperator, SetQuantifier, TableFactor,
};
use datafusion::sql::sqlparser::dialect::GenericDialect;
use datafusion::sql::sqlparser::parser::Parser;
use std::cmp::Ordering;

/// True if a query returns only some of its rows.
fn has_limit(query: &Query) -> bool {
    let is_limit = |operator: &PipeOperator| matches!(operator, PipeOperator::Limit { .. });
    query.limit_clause.is_some() || query.fetch.is_some() || query.pipe_operators.iter().any(is_limit)
}

/// Moves the union of a step into an inner step of the same name, so that the clauses belong to a plain query.
///
/// A sort waits for the last row, so it would never finish in an endless recursion, even if an outer query's limit
/// needs only a few rows. `ORDER BY` is therefore dropped if the rows already come in that order. Otherwise it is
/// refused if the step has no limit and plainly never ends.
pub(super) fn keep_clauses(step: &mut Cte) -> Result<(), Error> {
    let sql = format!("WITH RECURSIVE step AS (SELECT 1) SELECT * FROM {}", step.alias.name);
    let has_limit = has_limit(&step.query);
    let has_order = step.query.order_by.is_some();
    if has_order && counts_in_order(step).is_some() {
        step.query.order_by = None;
    } else if has_order && !has_limit && is_endless(step) {
        let instead = "give its step a bound, as in WHERE n < 1000, or leave out the ORDER BY";
        return Err(refused("ORDER BY in a recursion that has no end", instead));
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

/// True if the recursion plainly never ends, because each row of an iteration is sure to make a row of the next
/// iteration.
fn is_endless(step: &Cte) -> bool {
    let Some((_, next)) = sides(step) else { return false };
    let keeps_duplicates = matches!(*step.query.body, SetExpr::SetOperation { set_quantifier: SetQuantifier::All, .. });
    let has_new_values = (0..next.projection.len()).any(|at| trend(step, at).is_some_and(Ordering::is_ne));
    let is_unnest = |part: &Expr| matches!(part, Expr::Function(call) if calls::name(call) == "unnest");
    let has_unnest = walk::sql::any_expression(&next.projection, is_unnest);
    let mut conditions = next.selection.iter().chain(&next.having).chain(&next.qualify);
    (keeps_duplicates || has_new_values)
        && reads_only_step(next, step)
        && !has_unnest
        && conditions.all(|condition| stays_true(condition, step))
}

/// True if `condition` compares a column with a constant that the column never approaches, as in
/// `SELECT n * 2 … WHERE n > 0`.
fn stays_true(condition: &Expr, step: &Cte) -> bool {
    let Expr::BinaryOp { left, op, right } = condition else { return false };
    let trend = place_of(left, step).and_then(|at| trend(step, at)).filter(|_| !has_column(right));
    match op {
        BinaryOperator::And => stays_true(left, step) && stays_true(right, step),
        // `trend` holds only for positive values. A negative bound would let in negative ones, which `n * 2` moves down
        // towards the bound.
        BinaryOperator::Gt | BinaryOperator::GtEq => {
            trend.is_some_and(Ordering::is_ge) && !right.to_string().starts_with('-')
        }
        BinaryOperator::Lt | BinaryOperator::LtEq => trend.is_some_and(Ordering::is_le),
        _ => false,
    }
}

/// Returns how a positive value of the step's column `at` compares with its value of the iteration before: `Greater`
/// for `n + 1` and `3 * n + 1`, and `Less` for `n - 1`. Returns `None` if the expression is not that simple.
fn trend(step: &Cte, at: usize) -> Option<Ordering> {
    let next_value = leading_columns(&sides(step)?.1.projection).nth(at)?;
    if place_of(next_value, step).is_some() {
        return None;
    }
    trend_of(next_value, step, at)
}

/// Returns how `value` compares with the step's column `at`, if that is positive.
fn trend_of(value: &Expr, step: &Cte, at: usize) -> Option<Ordering> {
    let (left, op, right) = match value {
        Expr::Nested(inner) => return trend_of(inner, step, at),
        Expr::BinaryOp { left, op, right } => (left, op, right),
        column => return (place_of(column, step)? == at).then_some(Ordering::Equal),
    };
    let (so_far, operand) = match trend_of(left, step, at) {
        Some(so_far) => (so_far, right),
        None if *op != BinaryOperator::Minus => (trend_of(right, step, at)?, left),
        None => return None,
    };
    let constant: Option<f64> = match &**operand {
        Expr::Interval(_) if !operand.to_string().contains('-') => Some(1.0),
        other => other.to_string().parse().ok(),
    };
    let change = match (op, constant) {
        (BinaryOperator::Plus, Some(constant)) => constant.partial_cmp(&0.0)?,
        (BinaryOperator::Minus, Some(constant)) => constant.partial_cmp(&0.0)?.reverse(),
        (BinaryOperator::Multiply, Some(constant)) if constant > 1.0 && so_far.is_ge() => Ordering::Greater,
        (BinaryOperator::Plus, None) if is_never_negative(operand, step) => Ordering::Greater,
        _ => return None,
    };
    let is_undone = so_far.is_ne() && change == so_far.reverse();
    (!is_undone).then_some(so_far.then(change))
}

/// True for a column of a step that begins with constants, and has no minus sign, as in Fibonacci's `a + b`.
fn is_never_negative(column: &Expr, step: &Cte) -> bool {
    let begins_with_constants = sides(step).is_some_and(|(first, _)| first.from.is_empty());
    place_of(column, step).is_some() && begins_with_constants && !step.query.body.to_string().contains('-')
}

fn reads_only_step(next: &Select, step: &Cte) -> bool {
    let [rows] = &next.from[..] else { return false };
    matches!(&rows.relation, TableFactor::Table { name, .. } if is_named(name, &step.alias.name))
        && rows.joins.is_empty()
}

/// Returns `Some` if the step only counts up or down, and is sorted in that same direction, as in
/// `SELECT 1 UNION SELECT n + 1 FROM step … ORDER BY n`. The iterations already produce that order, whether or not the
/// recursion ends.
fn counts_in_order(step: &Cte) -> Option<()> {
    let (first, next) = sides(step)?;
    let OrderByKind::Expressions(keys) = &step.query.order_by.as_ref()?.kind else { return None };
    let [key] = &keys[..] else { return None };
    let at = position(&key.expr).or_else(|| place_of(&key.expr, step))?;
    let direction = if key.options.asc == Some(false) { BinaryOperator::Minus } else { BinaryOperator::Plus };
    // A table, or a call such as `unnest`, could start several counters at once, whose rows would interleave.
    let has_call = walk::sql::any_expression(&first.projection, |part| matches!(part, Expr::Function(_)));
    (reads_only_step(next, step) && first.from.is_empty() && !has_call && is_counter(step, at, &direction))
        .then_some(())
}

/// True if each iteration adds a positive constant to the step's column `at`, or subtracts one, as `direction` says.
fn is_counter(step: &Cte, at: usize, direction: &BinaryOperator) -> bool {
    let next_value = sides(step).and_then(|(_, next)| leading_columns(&next.projection).nth(at));
    let Some(Expr::BinaryOp { left: counter, op, right: stride }) = next_value else { return false };
    let is_positive = matches!(**stride, Expr::Value(_) | Expr::Interval(_)) && !stride.to_string().contains('-');
    place_of(counter, step) == Some(at) && op == direction && is_positive
}

/// Returns the `SELECT` that starts the recursion, and the one that makes each further iteration.
fn sides(step: &Cte) -> Option<(&Select, &Select)> {
    let SetExpr::SetOperation { op: SetOperator::Union, left, right, .. } = &*step.query.body else { return None };
    plain_select(left).zip(plain_select(right))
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

fn is_named(table: &ObjectName, name: &Ident) -> bool {
    matches!(&table.0[..], [only] if only.as_ident().map(normalized) == Some(normalized(name)))
}

/// Returns the index of the step's column that `column` names.
fn place_of(column: &Expr, step: &Cte) -> Option<usize> {
    let name = match column {
        Expr::Identifier(name) => name,
        Expr::CompoundIdentifier(parts) => parts.last()?,
        _ => return None,
    };
    let is_meant = |other: &Ident| normalized(other) == normalized(name);
    if step.alias.columns.is_empty() {
        let mut columns = sides(step)?.0.projection.iter();
        columns.position(|it| matches!(it, SelectItem::ExprWithAlias { alias, .. } if is_meant(alias)))
    } else {
        step.alias.columns.iter().position(|column| is_meant(&column.name))
    }
}
