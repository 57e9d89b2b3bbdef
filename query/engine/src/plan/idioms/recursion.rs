//! The clauses around a `UNION` in `WITH RECURSIVE`, such as `LIMIT`. DataFusion plans the union without them.
use super::calls::invalid;
use super::normalized;
use crate::error::Error;
use crate::walk;
use datafusion::sql::sqlparser::ast::{
    Cte, Ident, OrderBy, OrderByKind, Query, SetExpr, SetOperator, TableFactor, VisitMut, VisitorMut,
};
use datafusion::sql::sqlparser::dialect::GenericDialect;
use datafusion::sql::sqlparser::parser::Parser;
use std::ops::ControlFlow;

/// The alias of a step whose `ORDER BY` is left out. The result then gets a note.
pub(crate) const UNSORTED: &str = "unsorted recursion";

/// Moves the union of a step into an inner step of the same name, so that the clauses belong to a plain query.
/// `may_end_early` is true if the statement has a limit anywhere.
pub(super) fn keep_clauses(step: &mut Cte, may_end_early: bool) -> Result<(), Error> {
    let query = &mut step.query;
    let is_limited = has_own_limit(query);
    let has_clauses =
        is_limited || query.order_by.is_some() || query.with.is_some() || !query.pipe_operators.is_empty();
    if !has_clauses || !matches!(*query.body, SetExpr::SetOperation { op: SetOperator::Union, .. }) {
        return Ok(());
    }
    let mut sql = format!("WITH RECURSIVE step AS (SELECT 1) SELECT * FROM {}", step.alias.name);
    // A sort would wait forever for a series that only a reader's limit ends, and nothing tells whether a series ends.
    // A descending sort stays, since an endless series that counts up has no first row in that order.
    let may_be_endless = may_end_early && !is_limited && is_series(&query.body, &step.alias.name);
    if may_be_endless && query.order_by.take_if(|order| is_ascending(order)).is_some() {
        sql += &format!(" AS \"{UNSORTED}\"");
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

/// True if a statement or any of its subqueries has a limit.
pub(super) fn has_limit(sql: &mut impl VisitMut) -> bool {
    walk::sql::visit_mut(sql, &mut FirstLimit).is_break()
}

struct FirstLimit;

impl VisitorMut for FirstLimit {
    type Break = ();

    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<()> {
        if has_own_limit(query) { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    }
}

fn has_own_limit(query: &Query) -> bool {
    query.limit_clause.is_some() || query.fetch.is_some()
}

fn is_ascending(order: &OrderBy) -> bool {
    matches!(&order.kind, OrderByKind::Expressions(keys) if keys.iter().all(|key| key.options.asc != Some(false)))
}

/// True for `… UNION SELECT … FROM step`, which makes its rows out of no other table.
fn is_series(rows: &SetExpr, step: &Ident) -> bool {
    match rows {
        SetExpr::SetOperation { right, .. } => is_series(right, step),
        SetExpr::Query(inner) => is_series(&inner.body, step),
        SetExpr::Select(select) => {
            let [from] = &select.from[..] else { return false };
            let TableFactor::Table { name, .. } = &from.relation else { return false };
            let is_step = matches!(&name.0[..], [table] if table.as_ident().map(normalized) == Some(normalized(step)));
            is_step && from.joins.is_empty()
        }
        _ => false,
    }
}
