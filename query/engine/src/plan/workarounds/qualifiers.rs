//! Works around two cases in which DataFusion picks the wrong one of two columns with the same name, because it chooses
//! by the names of their tables.
//!
//! - In `HAVING` and `QUALIFY`, an alias hides an input column that has no table name, such as one from a subquery
//!   without an alias. That happens even in `sum(n) AS n … HAVING sum(n) > 1`.
//! - `*` takes the key of `LEFT JOIN … USING` from the table that comes first in the alphabet. If that is the right
//!   table, the key is null in rows without a match.
//!
//! The remedy is to give such columns another table name, or *qualifier*. A table's columns are known only once the
//! table is planned, so this takes two steps. [`mark`] wraps the table in an alias, the *mark*, that lists the columns.
//! [`Requalify`] removes the mark, plans the table, and qualifies the listed columns:
//!
//! ```text
//! as written               marked                                 the column becomes
//! FROM (SELECT 1 AS n)     FROM (…) AS unnamed subquery(n)        "unnamed subquery".n
//! LEFT JOIN a USING (id)   LEFT JOIN (a) AS using 0001(id) …      "using 0001".a.id
//! ```
//!
//! A mark's name has a space but no quotes, so no alias in a user's SQL can be mistaken for a mark.
use crate::plan::idioms::{aliases, normalized};
use crate::walk;
use datafusion::common::{Column, TableReference};
use datafusion::error::Result;
use datafusion::execution::session_state::SessionState;
use datafusion::logical_expr::planner::{PlannedRelation, RelationPlanner, RelationPlannerContext, RelationPlanning};
use datafusion::logical_expr::{Expr, LogicalPlan, Projection};
use datafusion::sql::sqlparser::ast::{
    Ident, Join, JoinConstraint, JoinOperator, ObjectName, PipeOperator, Query, Select, SelectItem, TableAlias,
    TableAliasColumnDef, TableFactor, TableWithJoins, VisitMut, VisitorMut,
};
use std::iter::once;
use std::ops::ControlFlow;
use std::sync::Arc;

/// The mark, and the new qualifier, for the columns of a subquery without an alias.
const UNNAMED: &str = "unnamed subquery";

/// Marks each table in `sql` that has columns which need another qualifier.
pub(super) fn mark(sql: &mut impl VisitMut, state: &SessionState) {
    _ = walk::sql::visit_mut(sql, &mut Marker { state, joins: 0 });
}

struct Marker<'s> {
    state: &'s SessionState,
    /// How many joins have been marked.
    joins: usize,
}

impl VisitorMut for Marker<'_> {
    type Break = ();

    fn post_visit_select(&mut self, select: &mut Select) -> ControlFlow<()> {
        let hidden = aliases::hiding_inputs(select, self.state);
        for table in &mut select.from {
            if !hidden.is_empty() {
                mark_unnamed(table, &hidden);
            }
            if has_wildcard(&select.projection) && !is_alphabetical(table) {
                self.mark_joins(table);
            }
        }
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, query: &mut Query) -> ControlFlow<()> {
        let selects_all = query.pipe_operators.iter().any(|operator| match operator {
            PipeOperator::Select { exprs } => has_wildcard(exprs),
            other => matches!(other, PipeOperator::Extend { .. }),
        });
        for operator in &mut query.pipe_operators {
            if selects_all && let PipeOperator::Join(join) = operator {
                self.mark_join(join);
            }
        }
        ControlFlow::Continue(())
    }
}

impl Marker<'_> {
    /// Marks the right side of each left join in `table`, including the joins in parentheses.
    fn mark_joins(&mut self, table: &mut TableWithJoins) {
        for factor in factors(table) {
            if let TableFactor::NestedJoin { table_with_joins, .. } = factor {
                self.mark_joins(table_with_joins);
            }
        }
        for join in &mut table.joins {
            self.mark_join(join);
        }
    }

    /// Marks the right side of a left join with `USING` or `NATURAL`. The mark becomes the schema name in the qualifier
    /// of that side's keys, as in `"using 0001".a.id`. That makes these qualifiers sort after those of all earlier
    /// tables.
    fn mark_join(&mut self, join: &mut Join) {
        let (JoinOperator::Left(constraint) | JoinOperator::LeftOuter(constraint)) = &join.join_operator else {
            return;
        };
        let keys: Vec<String> = match constraint {
            _ if matches!(join.relation, TableFactor::Derived { lateral: true, .. }) => return,
            JoinConstraint::Using(keys) => keys.iter().filter_map(plain_name).collect(),
            JoinConstraint::Natural => Vec::new(),
            _ => return,
        };
        self.joins += 1;
        enclose(&mut join.relation, &format!("using {:04}", self.joins), &keys);
    }
}

/// Marks the columns with these `names` in each of the table's subqueries that has no alias.
fn mark_unnamed(table: &mut TableWithJoins, names: &[String]) {
    for factor in factors(table) {
        match factor {
            TableFactor::Derived { lateral: false, alias: None, .. } => enclose(factor, UNNAMED, names),
            TableFactor::NestedJoin { table_with_joins, alias: None } => mark_unnamed(table_with_joins, names),
            _ => (),
        }
    }
}

/// Returns the first table of a `FROM` item, and each table that is joined to it.
fn factors(table: &mut TableWithJoins) -> impl Iterator<Item = &mut TableFactor> {
    once(&mut table.relation).chain(table.joins.iter_mut().map(|join| &mut join.relation))
}

fn has_wildcard(columns: &[SelectItem]) -> bool {
    columns.iter().any(|column| matches!(column, SelectItem::Wildcard(_)))
}

/// Whether the joined tables all have names, in alphabetical order. If so, DataFusion already picks the right key.
fn is_alphabetical(table: &mut TableWithJoins) -> bool {
    let names = factors(table).map(|factor| match &*factor {
        TableFactor::Table { alias: Some(alias), .. } | TableFactor::Derived { alias: Some(alias), .. } => {
            Some(normalized(&alias.name))
        }
        TableFactor::Table { name, .. } => plain_name(name),
        _ => None,
    });
    names.collect::<Option<Vec<String>>>().is_some_and(|names| names.is_sorted())
}

/// Returns the normalised name of a table or column, or `None` if the name has several parts.
fn plain_name(name: &ObjectName) -> Option<String> {
    let [part] = &name.0[..] else { return None };
    part.as_ident().map(normalized)
}

/// Wraps `table` in a mark that lists the columns with these `names`. An empty list stands for all columns.
fn enclose(table: &mut TableFactor, mark: &str, names: &[String]) {
    let columns = names.iter().map(|name| TableAliasColumnDef { name: Ident::new(name), data_type: None }).collect();
    let alias = Some(TableAlias { explicit: true, name: Ident::new(mark), columns, at: None });
    let table_with_joins = Box::new(TableWithJoins { relation: table.clone(), joins: Vec::new() });
    *table = TableFactor::NestedJoin { table_with_joins, alias };
}

/// Plans the tables that [`mark`] has wrapped, and gives the listed columns their new qualifier.
#[derive(Debug)]
pub(crate) struct Requalify;

impl RelationPlanner for Requalify {
    fn plan_relation(
        &self,
        mut table: TableFactor,
        context: &mut dyn RelationPlannerContext,
    ) -> Result<RelationPlanning> {
        if let TableFactor::NestedJoin { alias, .. } = &mut table
            && let Some(mark) =
                alias.take_if(|alias| alias.name.quote_style.is_none() && alias.name.value.contains(' '))
        {
            let rows = context.plan(table)?;
            let columns = rows.schema().columns().into_iter().map(|column| requalified(column, &mark)).collect();
            let plan = LogicalPlan::Projection(Projection::try_new(columns, Arc::new(rows))?);
            return Ok(RelationPlanning::Planned(Box::new(PlannedRelation::new(plan, None))));
        }
        Ok(RelationPlanning::Original(Box::new(table)))
    }
}

/// Returns the expression that selects `column`, under the new qualifier if the mark lists the column.
fn requalified(column: Column, mark: &TableAlias) -> Expr {
    let is_listed = mark.columns.is_empty() || mark.columns.iter().any(|listed| listed.name.value == column.name);
    let table = match (mark.name.value.as_str(), &column.relation) {
        _ if !is_listed => return Expr::Column(column),
        (UNNAMED, Some(_)) => return Expr::Column(column),
        (UNNAMED, None) => TableReference::bare(UNNAMED),
        (schema, table) => TableReference::partial(schema, table.as_ref().map_or(UNNAMED, TableReference::table)),
    };
    let name = column.name.clone();
    Expr::Column(column).alias_qualified(Some(table), name)
}
