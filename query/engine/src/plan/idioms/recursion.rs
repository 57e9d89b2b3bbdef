//! The clauses around a `UNION` in `WITH RECURSIVE`, such as `LIMIT`. DataFusion plans the union without them.
use super::calls::invalid;
use crate::error::Error;
use datafusion::sql::sqlparser::ast::{Cte, SetExpr, SetOperator};
use datafusion::sql::sqlparser::dialect::GenericDialect;
use datafusion::sql::sqlparser::parser::Parser;

/// Moves the union of a step into an inner step of the same name, so that the clauses belong to a plain query.
pub(super) fn keep_clauses(step: &mut Cte) -> Result<(), Error> {
    let query = &mut step.query;
    // `ORDER BY` alone is left out: a step's rows have no order, and sorting would wait for an endless recursion.
    let has_limit = query.limit_clause.is_some() || query.fetch.is_some();
    let has_clauses = has_limit || query.with.is_some() || !query.pipe_operators.is_empty();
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
