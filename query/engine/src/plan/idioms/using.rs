//! Lets the key of a `USING` or `NATURAL` join appear unqualified in every clause.
//!
//! ```text
//! select * from a join b using (id) where id > 5
//! ```
//!
//! DataFusion finds such a key ambiguous in `WHERE` and `ON`, and everywhere once three tables share the key.
//!
//! Which tables have the key is not known until the SQL is planned. So [`mark`] tags each mention with the number of
//! tables that may share the key, and [`MergedKeys`] resolves the mention to the first such table.
use super::{aliases, attach, normalized};
use crate::walk;
use datafusion::common::{DFSchema, ScalarValue};
use datafusion::error::Result;
use datafusion::logical_expr::Expr as Planned;
use datafusion::logical_expr::planner::{ExprPlanner, PlannerResult, RawBinaryExpr};
use datafusion::sql::sqlparser::ast::{
    AccessExpr, BinaryOperator, Expr, Join, JoinConstraint, JoinOperator, Query, Select, SetExpr, TableFactor,
    TableWithJoins, Value, VisitMut, VisitorMut,
};
use std::ops::ControlFlow;

/// The marker operator between a name and the number of tables that may share the name. No SQL text can contain this
/// operator.
const OPERATOR: &str = "shared by";

pub(crate) fn mark(sql: &mut impl VisitMut) {
    _ = walk::sql::visit_mut(sql, &mut Selects);
}

struct Selects;

impl VisitorMut for Selects {
    type Break = ();

    fn post_visit_select(&mut self, select: &mut Select) -> ControlFlow<()> {
        let Some(mut keys) = Keys::from_select(select) else { return ControlFlow::Continue(()) };
        keys.mark(&mut select.projection);
        keys.mark(&mut select.selection);
        keys.mark(&mut select.named_window);
        for table in &mut select.from {
            keys.mark_conditions(table);
        }
        keys.aliases = aliases::aliases(select);
        keys.mark(&mut select.distinct);
        keys.mark(&mut select.group_by);
        keys.mark(&mut select.having);
        keys.mark(&mut select.qualify);
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, query: &mut Query) -> ControlFlow<()> {
        if let SetExpr::Select(select) = query.body.as_ref()
            && let Some(mut keys) = Keys::from_select(select)
        {
            keys.aliases = aliases::aliases(select);
            keys.mark(&mut query.order_by);
        }
        ControlFlow::Continue(())
    }
}

/// Returns the constraint of a join that outputs both sides, and whether the join may pad its left side with nulls.
pub(crate) fn constraint(join: &Join) -> Option<(&JoinConstraint, bool)> {
    use JoinOperator::{FullOuter, Inner, Left, LeftOuter, Right, RightOuter};
    match &join.join_operator {
        Right(it) | RightOuter(it) | FullOuter(it) => Some((it, true)),
        JoinOperator::Join(it) | Inner(it) | Left(it) | LeftOuter(it) => Some((it, false)),
        _ => None,
    }
}

/// Returns a table's joins, including the ones in parentheses. Recursion is bounded by the text depth limit.
pub(crate) fn joins_in(table: &TableWithJoins) -> Vec<&Join> {
    let mut joins = Vec::new();
    for factor in table.joins.iter().map(|join| &join.relation).chain([&table.relation]) {
        if let TableFactor::NestedJoin { table_with_joins, .. } = factor {
            joins.extend(joins_in(table_with_joins));
        }
    }
    joins.extend(&table.joins);
    joins
}

/// The keys that the joins of one `SELECT` merge.
#[derive(Default)]
struct Keys {
    /// Each key of `USING`, repeated for every join that names the key.
    named: Vec<String>,
    /// The number of joins if all of them are `NATURAL`, and so merge every shared name. Otherwise 0.
    natural_joins: usize,
    /// The aliases that hide a key in the clause that is being marked.
    aliases: Vec<String>,
    /// The number of subqueries around the visited node. Names in a subquery have their own scope, and stay unmarked.
    depth: usize,
}

impl Keys {
    /// Collects the keys of a `SELECT`. Returns `None` if there are none, or if a `RIGHT` or `FULL` join merges a key.
    /// After such a join, the first table's key may be null, and so cannot stand for the merged key.
    fn from_select(select: &Select) -> Option<Keys> {
        let mut keys = Keys::default();
        let mut is_all_natural = select.from.len() == 1;
        for join in select.from.iter().flat_map(joins_in) {
            match constraint(join) {
                Some((JoinConstraint::Using(_) | JoinConstraint::Natural, true)) => return None,
                Some((JoinConstraint::Natural, _)) => keys.natural_joins += 1,
                Some((JoinConstraint::Using(names), _)) => {
                    keys.named.extend(names.iter().filter_map(|name| name.0.first()?.as_ident()).map(normalized));
                    is_all_natural = false;
                }
                _ => is_all_natural = false,
            }
        }
        if !is_all_natural {
            keys.natural_joins = 0;
        }
        (keys.natural_joins > 0 || !keys.named.is_empty()).then_some(keys)
    }

    fn mark_conditions(&mut self, table: &mut TableWithJoins) {
        for factor in table.joins.iter_mut().map(|join| &mut join.relation).chain([&mut table.relation]) {
            if let TableFactor::NestedJoin { table_with_joins, .. } = factor {
                self.mark_conditions(table_with_joins);
            }
        }
        for join in &mut table.joins {
            if let Some((JoinConstraint::On(_), _)) = constraint(join) {
                self.mark(&mut join.join_operator);
            }
        }
    }

    fn mark(&mut self, clause: &mut impl VisitMut) {
        _ = walk::sql::visit_mut(clause, self);
    }
}

impl VisitorMut for Keys {
    type Break = ();

    fn pre_visit_query(&mut self, _: &mut Query) -> ControlFlow<()> {
        self.depth += 1;
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, _: &mut Query) -> ControlFlow<()> {
        self.depth -= 1;
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        match expr {
            Expr::Identifier(name) if self.depth == 0 => {
                let name = normalized(name);
                let joins = self.natural_joins + self.named.iter().filter(|key| **key == name).count();
                if joins > 0 && !self.aliases.contains(&name) {
                    attach(expr, OPERATOR, Value::Number((joins + 1).to_string(), false));
                }
            }
            // The parser also represents `m` and `fields` in `m.fields['key']` as identifiers, but neither is an
            // unqualified key.
            Expr::CompoundFieldAccess { root, access_chain } => {
                if let Some(AccessExpr::Dot(_)) = access_chain.first() {
                    unmark(root);
                }
                for access in access_chain {
                    if let AccessExpr::Dot(name) = access {
                        unmark(name);
                    }
                }
            }
            _ => (),
        }
        ControlFlow::Continue(())
    }
}

fn is_mark(operator: &BinaryOperator) -> bool {
    matches!(operator, BinaryOperator::Custom(name) if name == OPERATOR)
}

fn unmark(name: &mut Expr) {
    if let Expr::BinaryOp { left, op, .. } = name
        && is_mark(op)
    {
        *name = Expr::clone(left);
    }
}

/// Removes the marks. A marked name that several tables have becomes the first table's column, unless more tables have
/// it than the mark allows.
#[derive(Debug)]
pub(crate) struct MergedKeys;

impl ExprPlanner for MergedKeys {
    fn plan_binary_op(&self, raw: RawBinaryExpr, schema: &DFSchema) -> Result<PlannerResult<RawBinaryExpr>> {
        if !is_mark(&raw.op) {
            return Ok(PlannerResult::Original(raw));
        }
        // DataFusion may have resolved the ambiguous name to a column of the outer query, so handle that form too.
        if let Planned::Column(key) | Planned::OuterReferenceColumn(_, key) = &raw.left
            && let Some(ScalarValue::Int64(Some(tables))) = raw.right.as_literal()
            && let [first, others @ ..] = &schema.columns_with_unqualified_name(&key.name)[..]
            && (1..*tables as usize).contains(&others.len())
        {
            return Ok(PlannerResult::Planned(Planned::Column(first.clone())));
        }
        Ok(PlannerResult::Planned(raw.left))
    }
}
