//! The clauses around a `UNION` in `WITH RECURSIVE`, such as `LIMIT`. DataFusion plans the union without them.
use super::calls::invalid;
use super::normalized;
use crate::error::Error;
use datafusion::sql::sqlparser::ast::{Cte, Ident, SetExpr, SetOperator, SetQuantifier, TableFactor};
use datafusion::sql::sqlparser::dialect::GenericDialect;
use datafusion::sql::sqlparser::parser::Parser;

/// Moves the union of a step into an inner step of the same name, so that the clauses belong to a plain query.
pub(super) fn keep_clauses(step: &mut Cte) -> Result<(), Error> {
    let query = &mut step.query;
    let has_limit = query.limit_clause.is_some() || query.fetch.is_some();
    // A sort would wait forever for an endless recursion, whose readers can end it with their own limit.
    let has_order = query.order_by.is_some() && !is_endless(&query.body, &step.alias.name);
    let has_clauses = has_limit || has_order || query.with.is_some() || !query.pipe_operators.is_empty();
    if !has_clauses || !matches!(*query.body, SetExpr::SetOperation { op: SetOperator::Union, .. }) {
        return Ok(());
    }
    let sql = format!("WITH RECURSIVE step AS (SELECT 1) SELECT * FROM {}", step.alias.name);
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
fn is_endless(union: &SetExpr, step: &Ident) -> bool {
    let SetExpr::SetOperation { set_quantifier: SetQuantifier::All, right, .. } = union else { return false };
    let Some(select) = right.as_select() else { return false };
    let [rows] = &select.from[..] else { return false };
    let TableFactor::Table { name, .. } = &rows.relation else { return false };
    matches!(&name.0[..], [table] if table.as_ident().map(normalized) == Some(normalized(step)))
        && rows.joins.is_empty()
        && [&select.selection, &select.having, &select.qualify].into_iter().all(Option::is_none)
}
