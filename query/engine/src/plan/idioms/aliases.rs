//! Rewrites a `SELECT` in which an alias is also the name of an input column, as in `sum(value) AS value`.
//!
//! To sort or to unnest, DataFusion puts the input columns beside the aliased ones, and then cannot tell the two apart.
//! The rewrites here give an equivalent query without that clash.
use super::{calls, leading_columns, normalized, position};
use crate::walk;
use datafusion::execution::session_state::SessionState;
use datafusion::sql::sqlparser::ast::{
    BinaryOperator, Distinct, ExcludeSelectItem, Expr, GroupByExpr, Ident, ObjectName, OrderByKind, PipeOperator,
    Query, Select, SelectItem, SetExpr, Value, Visit, WildcardAdditionalOptions,
};
use std::ops::ControlFlow;

/// Moves the sort keys that DataFusion cannot compute after the `SELECT` into the select list, and sorts by these
/// columns. The added columns are dropped after the sort.
///
/// For example, `SELECT sum(x) AS x … ORDER BY max(x)` gains the column `max(x) AS "sort key 0"`, and sorts by that.
pub(crate) fn select_sort_keys(query: &mut Query, state: &SessionState) {
    let SetExpr::Select(select) = query.body.as_mut() else { return };
    let Some(OrderByKind::Expressions(keys)) = query.order_by.as_mut().map(|order| &mut order.kind) else { return };
    let aliases = aliases(select);
    // With `DISTINCT` or `GROUP BY ALL`, an added column would change the groups unless it copies a selected one.
    let has_fixed_columns =
        matches!(select.distinct, Some(Distinct::Distinct)) || matches!(select.group_by, GroupByExpr::All(_));
    let confusable = confusable(&select.projection);
    let mut added = Vec::new();
    let mut add = |expr: Expr| {
        let alias = Ident::with_quote('"', format!("sort key {}", added.len()));
        added.push((expr, alias.clone()));
        Expr::Identifier(alias)
    };
    // If an alias could be mistaken for an input column, its value is selected once more, as `"sort key N"`. The keys
    // that refer to the alias are then pointed at that copy.
    let copies: Vec<(String, Expr)> = confusable.into_iter().map(|(name, value)| (name, add(value))).collect();
    let copy_of = |alias: &Ident| copies.iter().find(|(name, _)| *name == normalized(alias)).map(|it| it.1.clone());
    for key in keys.iter_mut().map(|key| &mut key.expr) {
        if let Some(at) = position(key) {
            if leading_columns(&select.projection).nth(at).is_some()
                && let SelectItem::ExprWithAlias { alias, .. } = &select.projection[at]
                && let Some(copy) = copy_of(alias)
            {
                *key = copy;
            }
        } else if reads_alias(key, &aliases, state) {
            walk::sql::rewrite_expressions(key, |part| {
                if let Expr::Identifier(name) = part
                    && let Some(copy) = copy_of(name)
                {
                    *part = copy;
                }
            });
        } else {
            let is_needed = match has_fixed_columns {
                true => leading_columns(&select.projection).any(|column| column == &*key),
                false => {
                    !copies.is_empty() || find(&*key, |it| is_subquery(it) || is_named_like(it, &aliases)).is_some()
                }
            };
            if is_needed {
                *key = add(key.clone());
            }
        }
    }
    if !added.is_empty() {
        let names = added.iter().map(|(_, alias)| ObjectName::from(vec![alias.clone()]));
        let opt_exclude = Some(ExcludeSelectItem::Multiple(names.collect()));
        select.projection.extend(added.into_iter().map(|(expr, alias)| SelectItem::ExprWithAlias { expr, alias }));
        let others = SelectItem::Wildcard(WildcardAdditionalOptions { opt_exclude, ..Default::default() });
        query.pipe_operators.insert(0, PipeOperator::Select { exprs: vec![others] });
    }
}

/// Inserts a `SELECT *` before the sorts of `(SELECT …) ORDER BY` and `|> ORDER BY`, so that each sort sees only the
/// result's columns.
pub(crate) fn separate_later_sorts(query: &mut Query) {
    let select_all = || PipeOperator::Select { exprs: vec![SelectItem::Wildcard(Default::default())] };
    if query.order_by.is_some()
        && let SetExpr::Query(inner) = query.body.as_mut()
    {
        inner.pipe_operators.push(select_all());
    }
    for operator in std::mem::take(&mut query.pipe_operators) {
        if matches!(operator, PipeOperator::OrderBy { .. }) {
            query.pipe_operators.push(select_all());
        }
        query.pipe_operators.push(operator);
    }
}

/// Returns the aliases that hide an input column of the same name from `HAVING` or `QUALIFY`, where the clause needs
/// that input column.
///
/// In `sum(n) AS n … HAVING sum(n) > 1`, the last `n` is the input column, but DataFusion may take it for the alias.
pub(crate) fn hiding_inputs(select: &Select, state: &SessionState) -> Vec<String> {
    let clauses: Vec<Expr> = select.having.iter().chain(&select.qualify).map(without_subqueries).collect();
    let keys = match &select.group_by {
        GroupByExpr::Expressions(keys, _) => keys.as_slice(),
        GroupByExpr::All(_) => &[],
    };
    let is_grouped = select.having.is_some() || !keys.is_empty() || matches!(select.group_by, GroupByExpr::All(_));
    let hiding = |column: &SelectItem| {
        let SelectItem::ExprWithAlias { expr: value, alias } = column else { return None };
        let names = [normalized(alias)];
        let is_name = |part: &Expr| matches!(part, Expr::Identifier(_)) && is_named_like(part, &names);
        // True for a part of the clause in which names mean input columns. In a grouped query, that is an aggregate or
        // an expression that is itself a grouping key or selected.
        let reads_inputs = |part: &Expr| match is_grouped {
            true => {
                is_aggregate(part, state)
                    || keys.iter().chain(leading_columns(&select.projection)).any(|key| has_key(key, part))
            }
            // Without groups, the clause is `QUALIFY`, whose purpose is to test a window function. So a name that is
            // the alias of a window function means that alias, except inside another window function. Any other name
            // means the input column.
            false => is_window(part) || find(value, is_window).is_none(),
        };
        let place = find(&clauses, |part| find(part, is_name).is_some() && reads_inputs(part));
        (place.is_some() && !is_name(value)).then(|| normalized(alias))
    };
    select.projection.iter().filter_map(hiding).collect()
}

fn has_key(group: &Expr, key: &Expr) -> bool {
    match (group, key) {
        (Expr::Rollup(sets) | Expr::Cube(sets) | Expr::GroupingSets(sets), _) => {
            sets.iter().flatten().any(|member| has_key(member, key))
        }
        (Expr::Nested(inner), _) => has_key(inner, key),
        (Expr::Identifier(one), Expr::Identifier(other)) => normalized(one) == normalized(other),
        _ => group == key,
    }
}

fn without_subqueries(clause: &Expr) -> Expr {
    let mut own = clause.clone();
    walk::sql::rewrite_expressions(&mut own, |part| {
        if let Expr::InSubquery { expr, .. } = part {
            *part = Expr::Nested(expr.clone());
        } else if is_subquery(part) {
            *part = Expr::value(Value::Null);
        }
    });
    own
}

/// Returns the aliases that DataFusion may confuse with an input column, each with its expression.
///
/// That happens if another selected column reads an input of the same name. In
/// `SELECT x::date AS day, max(x) AS x … ORDER BY x`, DataFusion would sort by `day` instead of by the maximum.
fn confusable(columns: &[SelectItem]) -> Vec<(String, Expr)> {
    let with_value = |column: &SelectItem| {
        let SelectItem::ExprWithAlias { expr, alias } = column else { return None };
        let names = [normalized(alias)];
        let reads_it = |other: &SelectItem| other != column && find(other, |it| is_named_like(it, &names)).is_some();
        columns.iter().any(reads_it).then(|| (normalized(alias), expr.clone()))
    };
    columns.iter().filter_map(with_value).collect()
}

/// Makes DataFusion compute aliased columns after `unnest`, where they cannot clash with the inputs. DataFusion does so
/// only for a column that contains the `unnest` call. So each aliased value is wrapped in
/// `CASE WHEN true OR unnest(…) IS NULL THEN … END`. The optimiser later removes that wrapper.
pub(crate) fn compute_after_unnest(select: &mut Select) {
    let is_unnest = |part: &Expr| matches!(part, Expr::Function(call) if calls::name(call) == "unnest");
    let mut own_columns = select.projection.iter().filter(|column| find(*column, is_subquery).is_none());
    let Some(unnest) = own_columns.find_map(|column| find(column, is_unnest)).filter(calls::may_be_copied) else {
        return;
    };
    let left = Box::new(Expr::value(Value::Boolean(true)));
    let always = Expr::BinaryOp { left, op: BinaryOperator::Or, right: Box::new(Expr::IsNull(Box::new(unnest))) };
    for column in &mut select.projection {
        if let SelectItem::ExprWithAlias { expr, .. } = column
            && find(&*expr, |part| is_unnest(part) || is_subquery(part)).is_none()
        {
            *expr = calls::only_if(always.clone(), expr.clone());
        }
    }
}

pub(super) fn aliases(select: &Select) -> Vec<String> {
    let alias = |column: &SelectItem| match column {
        SelectItem::ExprWithAlias { alias, .. } => Some(normalized(alias)),
        _ => None,
    };
    select.projection.iter().filter_map(alias).collect()
}

/// True if a sort key refers to an alias. In `ORDER BY`, a name means the alias unless the name is qualified or inside
/// an aggregate.
fn reads_alias(key: &Expr, aliases: &[String], state: &SessionState) -> bool {
    let mut without_aggregates = key.clone();
    walk::sql::rewrite_expressions(&mut without_aggregates, |part| {
        if is_aggregate(part, state) {
            *part = Expr::value(Value::Null);
        }
    });
    find(&without_aggregates, |part| matches!(part, Expr::Identifier(_)) && is_named_like(part, aliases)).is_some()
}

fn is_named_like(expr: &Expr, aliases: &[String]) -> bool {
    let name = match expr {
        Expr::Identifier(name) => Some(name),
        Expr::CompoundIdentifier(names) => names.last(),
        _ => None,
    };
    name.is_some_and(|name| aliases.contains(&normalized(name)))
}

fn is_aggregate(expr: &Expr, state: &SessionState) -> bool {
    let Expr::Function(call) = expr else { return false };
    call.over.is_none() && state.aggregate_functions().contains_key(&calls::name(call))
}

fn is_window(expr: &Expr) -> bool {
    matches!(expr, Expr::Function(call) if call.over.is_some())
}

fn is_subquery(expr: &Expr) -> bool {
    matches!(expr, Expr::Subquery(_) | Expr::InSubquery { .. } | Expr::Exists { .. })
}

/// Returns the first expression in `sql` for which `is_wanted` holds, searching from the outside in.
fn find(sql: &impl Visit, is_wanted: impl Fn(&Expr) -> bool) -> Option<Expr> {
    let test = |part: &Expr| if is_wanted(part) { ControlFlow::Break(part.clone()) } else { ControlFlow::Continue(()) };
    walk::sql::walk_expressions(sql, test).break_value()
}
