//! Joins each row to the items of its own list or map: `LATERAL VIEW explode(tokens)` and `CROSS JOIN unnest(tokens)`.
//!
//! DataFusion lets an extension plan only one table of `FROM` at a time, but such a join needs the tables to its left.
//! So [`translate`] puts parentheses around the join and everything before it, and [`UnnestPerRow`] plans the
//! parenthesised part as one table.
use super::calls;
use crate::walk;
use arrow::datatypes::DataType;
use datafusion::common::{Column, NullHandling, TableReference, UnnestOptions, plan_err};
use datafusion::error::Result;
use datafusion::functions_nested::expr_fn::{map_keys, map_values};
use datafusion::logical_expr::planner::{PlannedRelation, RelationPlanner, RelationPlannerContext, RelationPlanning};
use datafusion::logical_expr::{Expr, ExprSchemable, LogicalPlan, LogicalPlanBuilder, lit};
use datafusion::sql::sqlparser::ast::{
    Expr as SqlExpr, FunctionArg, FunctionArgExpr, Join, JoinConstraint, JoinOperator, LateralView, Select, TableAlias,
    TableAliasColumnDef, TableFactor, TableWithJoins,
};
use std::mem::take;
use std::ops::ControlFlow;

pub(super) fn translate(select: &mut Select) {
    let views: Option<Vec<Join>> = select.lateral_views.iter_mut().map(view_as_join).collect();
    if let Some((views, last)) = views.zip(select.from.last_mut()) {
        last.joins.extend(views);
        select.lateral_views.clear();
    }
    for mut table in take(&mut select.from) {
        if reads_columns(&table.relation) && !select.from.is_empty() {
            // A comma is a cross join.
            let mut joined = select.from.remove(0);
            joined.joins.extend(select.from.drain(..).map(nested).chain([table.relation]).map(cross_join));
            joined.joins.extend(table.joins);
            table = joined;
        }
        select.from.push(enclose_joins(table));
    }
}

/// Rewrites `LATERAL unnest(…)` to `unnest(…)`. The keyword is redundant, and makes the parser treat `unnest` as an
/// ordinary table function.
pub(super) fn drop_keyword(table: &mut TableFactor) {
    let TableFactor::Function { name, args, with_ordinality, alias, .. } = table else { return };
    let list = |argument: &FunctionArg| match argument {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(list)) => Some(list.clone()),
        _ => None,
    };
    if name.to_string().eq_ignore_ascii_case("unnest")
        && let Some(array_exprs) = args.iter().map(list).collect::<Option<Vec<_>>>()
    {
        *table = TableFactor::UNNEST {
            alias: alias.take(),
            array_exprs,
            with_offset: false,
            with_offset_alias: None,
            with_ordinality: *with_ordinality,
        };
    }
}

/// Converts a `LATERAL VIEW explode(…)` into a join. By this point, `explode` has already been renamed to `unnest`.
fn view_as_join(view: &mut LateralView) -> Option<Join> {
    let SqlExpr::Function(call) = &mut view.lateral_view else { return None };
    (calls::name(call) == "unnest").then_some(())?;
    let columns = view.lateral_col_alias.iter().map(|name| TableAliasColumnDef { name: name.clone(), data_type: None });
    let name = view.lateral_view_name.0.last()?.as_ident()?.clone();
    let relation = TableFactor::UNNEST {
        alias: Some(TableAlias { explicit: true, name, columns: columns.collect(), at: None }),
        array_exprs: calls::arguments(call).into_iter().map(|list| list.clone()).collect(),
        with_offset: false,
        with_offset_alias: None,
        with_ordinality: false,
    };
    let join_operator = if view.outer { JoinOperator::OuterApply } else { JoinOperator::CrossApply };
    Some(Join { relation, global: false, join_operator })
}

/// Puts parentheses around each join with an `unnest` of columns, together with all tables before that join.
fn enclose_joins(mut table: TableWithJoins) -> TableWithJoins {
    for join in take(&mut table.joins) {
        let is_enclosed = is_per_row(&join);
        table.joins.push(join);
        if is_enclosed {
            table = TableWithJoins { relation: nested(table), joins: Vec::new() };
        }
    }
    table
}

fn nested(table: TableWithJoins) -> TableFactor {
    match table.joins.is_empty() {
        true => table.relation,
        false => TableFactor::NestedJoin { table_with_joins: Box::new(table), alias: None },
    }
}

fn cross_join(relation: TableFactor) -> Join {
    Join { relation, global: false, join_operator: JoinOperator::CrossJoin(JoinConstraint::None) }
}

/// True for a join with an `unnest` that must be evaluated for each row of the tables to its left.
fn is_per_row(join: &Join) -> bool {
    match join.join_operator {
        JoinOperator::CrossApply | JoinOperator::OuterApply => matches!(join.relation, TableFactor::UNNEST { .. }),
        _ => reads_columns(&join.relation),
    }
}

/// True for an `unnest` that refers to a column. DataFusion itself can join an `unnest` of constants or a subquery.
fn reads_columns(table: &TableFactor) -> bool {
    let TableFactor::UNNEST { array_exprs, .. } = table else { return false };
    let first_input = walk::sql::walk_expressions(array_exprs, |expr| match expr {
        SqlExpr::Identifier(_) | SqlExpr::CompoundIdentifier(_) => ControlFlow::Break(true),
        SqlExpr::Subquery(_) => ControlFlow::Break(false),
        _ => ControlFlow::Continue(()),
    });
    first_input == ControlFlow::Break(true)
}

/// Plans a parenthesised join that ends with an `unnest` of columns.
#[derive(Debug)]
pub(crate) struct UnnestPerRow;

impl RelationPlanner for UnnestPerRow {
    fn plan_relation(
        &self,
        mut table: TableFactor,
        context: &mut dyn RelationPlannerContext,
    ) -> Result<RelationPlanning> {
        if let TableFactor::NestedJoin { table_with_joins, alias } = &mut table
            && let Some(join) = table_with_joins.joins.pop_if(|join| is_per_row(join))
        {
            let alias = alias.take();
            let plan = plan_join(context.plan(table)?, join, context)?;
            return Ok(RelationPlanning::Planned(Box::new(PlannedRelation::new(plan, alias))));
        }
        Ok(RelationPlanning::Original(Box::new(table)))
    }
}

fn plan_join(rows: LogicalPlan, join: Join, context: &mut dyn RelationPlannerContext) -> Result<LogicalPlan> {
    use JoinConstraint::On;
    use JoinOperator::{CrossApply, CrossJoin, Inner, Join, Left, LeftOuter, OuterApply};
    let unsupported = || plan_err!("unnest of a column needs CROSS JOIN, JOIN … ON, or LEFT JOIN … ON true");
    let TableFactor::UNNEST { array_exprs, alias, .. } = join.relation else { return unsupported() };
    let (empty_lists, condition) = match join.join_operator {
        CrossApply | CrossJoin(JoinConstraint::None) | Join(JoinConstraint::None) => (NullHandling::Drop, None),
        Join(On(condition)) | Inner(On(condition)) => (NullHandling::Drop, Some(condition)),
        OuterApply | Left(JoinConstraint::None) => (NullHandling::PreserveAndExpandEmpty, None),
        Left(On(condition)) | LeftOuter(On(condition)) => (NullHandling::PreserveAndExpandEmpty, Some(condition)),
        _ => return unsupported(),
    };
    let mut lists = Vec::new();
    for written in array_exprs {
        let value = context.sql_to_expr(written.clone(), rows.schema())?;
        match value.get_type(rows.schema())? {
            DataType::Map(..) => lists.extend([map_keys(value.clone()), map_values(value)]),
            DataType::List(_) | DataType::LargeList(_) => lists.push(value),
            _ => return plan_err!("`{written}` is neither a list nor a map: split(text, ',') makes a list of a text"),
        }
    }
    let names = item_names(alias, lists.len(), context)?;
    let joined = with_items(rows, lists, names, empty_lists)?;
    match condition.map(|condition| context.sql_to_expr(condition, joined.schema())).transpose()? {
        Some(condition) if empty_lists == NullHandling::Drop => joined.filter(condition)?.build(),
        Some(condition) if condition != lit(true) => unsupported(),
        _ => joined.build(),
    }
}

/// Names the `count` columns that an `unnest` produces. As in PostgreSQL, a single unnamed column takes the table's
/// alias.
fn item_names(alias: Option<TableAlias>, count: usize, context: &dyn RelationPlannerContext) -> Result<Vec<Column>> {
    let table = alias.as_ref().map_or_else(|| "unnest".to_owned(), |alias| context.normalize_ident(alias.name.clone()));
    let given = alias.into_iter().flat_map(|alias| alias.columns);
    let given: Vec<String> = given.map(|column| context.normalize_ident(column.name)).collect();
    let names = match (given.len(), count) {
        (0, 1) => vec![table.clone()],
        (0, 2) => vec!["key".to_owned(), "value".to_owned()],
        (named, _) if named == count => given,
        _ => return plan_err!("`{table}` needs one column name for each list, and two for a map"),
    };
    Ok(names.into_iter().map(|name| Column::new(Some(TableReference::bare(table.as_str())), name)).collect())
}

/// Repeats each of `rows` for each item of its `lists`, and adds the items as the columns `names`.
fn with_items(
    rows: LogicalPlan,
    lists: Vec<Expr>,
    names: Vec<Column>,
    empty_lists: NullHandling,
) -> Result<LogicalPlanBuilder> {
    let kept: Vec<Expr> = rows.schema().iter().map(Expr::from).collect();
    let items: Vec<Column> =
        (0..lists.len()).map(|at| Column::from_name(format!("__item_{}", kept.len() + at))).collect();
    let lists = lists.into_iter().zip(&items).map(|(list, item)| list.alias(item.name()));
    let named =
        items.iter().zip(names).map(|(item, name)| Expr::from(item.clone()).alias_qualified(name.relation, name.name));
    LogicalPlanBuilder::from(rows)
        .project(kept.iter().cloned().chain(lists))?
        .unnest_columns_with_options(items.clone(), UnnestOptions::new().with_null_handling(empty_lists))?
        .project(kept.into_iter().chain(named))
}
