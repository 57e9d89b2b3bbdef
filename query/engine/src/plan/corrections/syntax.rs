//! Refuses the clauses that DataFusion parses, and then ignores or plans as something else.
use super::refused;
use crate::error::Error;
use datafusion::sql::sqlparser::ast::{
    Expr, FunctionArgumentClause, FunctionArguments, JoinConstraint, JoinOperator, ObjectName, Query, Select,
    SelectItem, SetExpr, SetOperator, SetQuantifier, TableFactor, TableWithJoins, Visit, Visitor, visit_expressions,
};
use std::ops::ControlFlow;

/// Checks a statement or an expression before it is planned.
///
/// # Errors
/// [`crate::ErrorKind::Sql`], with what to write instead.
pub(crate) fn check(sql: &impl Visit) -> Result<(), Error> {
    match sql.visit(&mut Clauses) {
        ControlFlow::Continue(()) => Ok(()),
        ControlFlow::Break((what, instead)) => Err(refused(what, instead)),
    }
}

struct Clauses;

/// A clause, and what to write instead.
type Refusal = (&'static str, &'static str);

const SAMPLE: Refusal = ("TABLESAMPLE", "use WHERE random() < 0.1");

const MERGED_KEY: Refusal =
    ("the merged key of a RIGHT or FULL JOIN with USING or NATURAL", "join with ON, and select coalesce(a.key, b.key)");

impl Visitor for Clauses {
    type Break = Refusal;

    fn pre_visit_query(&mut self, query: &Query) -> ControlFlow<Refusal> {
        if let SetExpr::Select(select) = query.body.as_ref() {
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
        check_sets(&query.body)
    }

    fn pre_visit_select(&mut self, select: &Select) -> ControlFlow<Refusal> {
        let is_used = |key: &&ObjectName| {
            select.projection.iter().any(|item| matches!(item, SelectItem::Wildcard(_)))
                || mentions(&select.projection, key)
                || mentions(&select.group_by, key)
                || [&select.selection, &select.having, &select.qualify].into_iter().any(|clause| mentions(clause, key))
        };
        match select {
            _ if merged_keys(select)?.iter().any(is_used) => ControlFlow::Break(MERGED_KEY),
            Select { prewhere: Some(_), .. } => ControlFlow::Break(("PREWHERE", "use WHERE")),
            _ if !select.connect_by.is_empty() => ControlFlow::Break(("CONNECT BY", "use WITH RECURSIVE")),
            _ => ControlFlow::Continue(()),
        }
    }

    fn pre_visit_table_factor(&mut self, table: &TableFactor) -> ControlFlow<Refusal> {
        ControlFlow::Break(match table {
            TableFactor::Table { sample: Some(_), .. } | TableFactor::Derived { sample: Some(_), .. } => SAMPLE,
            TableFactor::Table { with_ordinality: true, .. } => ("WITH ORDINALITY", "use row_number() OVER ()"),
            TableFactor::Table { partitions, .. } if !partitions.is_empty() => {
                ("PARTITION", "filter on `dt` and `hour`")
            }
            _ => return ControlFlow::Continue(()),
        })
    }

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<Refusal> {
        let Expr::Function(call) = expr else { return ControlFlow::Continue(()) };
        let is_order = |clause: &FunctionArgumentClause| matches!(clause, FunctionArgumentClause::OrderBy(_));
        let is_ordered = matches!(&call.args, FunctionArguments::List(list) if list.clauses.iter().any(is_order));
        match call.over.is_some() && is_ordered {
            true => ControlFlow::Break(("ORDER BY among the arguments of a window function", "put it inside OVER (…)")),
            false => ControlFlow::Continue(()),
        }
    }
}

/// The `USING` columns of outer joins whose left side can be null. DataFusion takes such a key from that side alone.
fn merged_keys(select: &Select) -> ControlFlow<Refusal, Vec<&ObjectName>> {
    let mut keys = Vec::new();
    let mut tables: Vec<&TableWithJoins> = select.from.iter().collect();
    while let Some(table) = tables.pop() {
        for factor in table.joins.iter().map(|join| &join.relation).chain([&table.relation]) {
            if let TableFactor::NestedJoin { table_with_joins, .. } = factor {
                tables.push(table_with_joins);
            }
        }
        for join in &table.joins {
            use JoinOperator::{FullOuter, Inner, Join, Left, LeftOuter, Right, RightOuter};
            let (is_padded, constraint) = match &join.join_operator {
                Right(constraint) | RightOuter(constraint) | FullOuter(constraint) => (true, constraint),
                Join(constraint) | Inner(constraint) | Left(constraint) | LeftOuter(constraint) => (false, constraint),
                _ => continue,
            };
            match constraint {
                JoinConstraint::Natural if is_padded => return ControlFlow::Break(MERGED_KEY),
                JoinConstraint::Natural | JoinConstraint::Using(_) if !keys.is_empty() => {
                    return ControlFlow::Break(MERGED_KEY);
                }
                JoinConstraint::Using(columns) if is_padded => keys.extend(columns),
                _ => (),
            }
        }
    }
    ControlFlow::Continue(keys)
}

fn is_named(key: &ObjectName, name: &str) -> bool {
    key.to_string().trim_matches(['"', '`']).eq_ignore_ascii_case(name)
}

/// True if a clause has the key without a table.
fn mentions(clause: &impl Visit, key: &ObjectName) -> bool {
    let find = |expr: &Expr| match expr {
        Expr::Identifier(name) if is_named(key, &name.value) => ControlFlow::Break(()),
        _ => ControlFlow::Continue(()),
    };
    visit_expressions(clause, find).is_break()
}

/// DataFusion keeps all copies of a row or none, instead of counting them. Recursion is bounded by the text depth limit.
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
    check_sets(left)?;
    check_sets(right)
}
