//! Refuses the clauses that DataFusion parses, and then ignores or plans as something else.
//!
//! [`ignored`] lists the ignored clauses. This module also refuses `INTERSECT ALL` and `EXCEPT ALL`, and the use of a
//! *merged key*. In `a FULL JOIN b USING (id)`, a bare `id` must merge both sides, as `coalesce(a.id, b.id)` does.
//! DataFusion takes `a.id`, which is null for the rows that only `b` has.
use super::ignored::{self, Refusal};
use super::refused;
use crate::error::Error;
use crate::plan::idioms::using::{constraint, joins_in};
use crate::walk;
use datafusion::execution::session_state::SessionState;
use datafusion::sql::sqlparser::ast::{
    Expr, JoinConstraint, ObjectName, PipeOperator, Query, Select, SelectItem, SetExpr, SetOperator, SetQuantifier,
    TableFactor, Visit, Visitor,
};
use std::ops::ControlFlow;

/// Checks a statement or an expression before it is planned.
///
/// # Errors
/// [`crate::ErrorKind::Sql`], with what to write instead.
pub(crate) fn check(sql: &impl Visit, state: &SessionState) -> Result<(), Error> {
    match walk::sql::visit(sql, &mut Clauses(state)) {
        ControlFlow::Continue(()) => Ok(()),
        ControlFlow::Break((what, instead)) => Err(refused(what, instead)),
    }
}

struct Clauses<'s>(&'s SessionState);

const MERGED_KEY: Refusal =
    ("the merged key of a RIGHT or FULL JOIN with USING or NATURAL", "join with ON, and select coalesce(a.key, b.key)");

impl Visitor for Clauses<'_> {
    type Break = Refusal;

    fn pre_visit_query(&mut self, query: &Query) -> ControlFlow<Refusal> {
        if let SetExpr::Select(select) = query.body.as_ref() {
            // In `ORDER BY`, a name that is also a selected alias means that alias, not the key.
            let is_output = |key: &&ObjectName| {
                select
                    .projection
                    .iter()
                    .any(|it| matches!(it, SelectItem::ExprWithAlias { alias, .. } if is_named(key, &alias.value)))
            };
            if merged_keys(select)?.iter().any(|key| !is_output(key) && mentions(&query.order_by, key)) {
                return ControlFlow::Break(MERGED_KEY);
            }
        }
        if query.pipe_operators.iter().any(merges_padded_key) {
            return ControlFlow::Break(MERGED_KEY);
        }
        stop_at(ignored::in_query(query))?;
        check_sets(&query.body)
    }

    fn pre_visit_select(&mut self, select: &Select) -> ControlFlow<Refusal> {
        let is_used = |key: &&ObjectName| {
            select.projection.iter().any(|item| matches!(item, SelectItem::Wildcard(_)))
                || mentions(&select.projection, key)
                || mentions(&select.group_by, key)
                || [&select.selection, &select.having, &select.qualify].into_iter().any(|clause| mentions(clause, key))
        };
        if merged_keys(select)?.iter().any(is_used) {
            return ControlFlow::Break(MERGED_KEY);
        }
        stop_at(ignored::in_select(select))
    }

    fn pre_visit_table_factor(&mut self, table: &TableFactor) -> ControlFlow<Refusal> {
        stop_at(ignored::in_table(table))
    }

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<Refusal> {
        stop_at(ignored::in_expression(expr, self.0))
    }
}

fn stop_at(refusal: Option<Refusal>) -> ControlFlow<Refusal> {
    refusal.map_or(ControlFlow::Continue(()), ControlFlow::Break)
}

/// Returns the `USING` columns of the outer joins that may pad their left side with nulls. DataFusion takes such a key
/// from the left side alone, instead of merging both.
fn merged_keys(select: &Select) -> ControlFlow<Refusal, Vec<&ObjectName>> {
    let mut keys = Vec::new();
    for (constraint, is_padded) in select.from.iter().flat_map(joins_in).filter_map(constraint) {
        match constraint {
            JoinConstraint::Natural if is_padded => return ControlFlow::Break(MERGED_KEY),
            JoinConstraint::Natural | JoinConstraint::Using(_) if !keys.is_empty() => {
                return ControlFlow::Break(MERGED_KEY);
            }
            JoinConstraint::Using(columns) if is_padded => keys.extend(columns),
            _ => (),
        }
    }
    ControlFlow::Continue(keys)
}

fn merges_padded_key(operator: &PipeOperator) -> bool {
    let PipeOperator::Join(join) = operator else { return false };
    matches!(constraint(join), Some((JoinConstraint::Natural | JoinConstraint::Using(_), true)))
}

fn is_named(key: &ObjectName, name: &str) -> bool {
    key.to_string().trim_matches(['"', '`']).eq_ignore_ascii_case(name)
}

/// True if a clause mentions `key` without a table name.
fn mentions(clause: &impl Visit, key: &ObjectName) -> bool {
    walk::sql::any_expression(clause, |expr| matches!(expr, Expr::Identifier(name) if is_named(key, &name.value)))
}

/// Refuses `INTERSECT ALL` and `EXCEPT ALL`, for which DataFusion keeps all copies of a row or none, instead of
/// counting the copies. Recursion is bounded by the text depth limit.
fn check_sets(body: &SetExpr) -> ControlFlow<Refusal> {
    let SetExpr::SetOperation { left, op, set_quantifier, right } = body else { return ControlFlow::Continue(()) };
    match (op, set_quantifier) {
        (SetOperator::Union, _) | (_, SetQuantifier::None | SetQuantifier::Distinct) => (),
        _ => {
            return ControlFlow::Break((
                "INTERSECT or EXCEPT with ALL or BY NAME",
                "leave that out to get distinct rows",
            ));
        }
    }
    if [left, right].iter().any(|side| side.as_select().is_some_and(|select| select.into.is_some())) {
        return ControlFlow::Break(("INTO", "leave it out, since a query cannot create a table"));
    }
    check_sets(left)?;
    check_sets(right)
}
