//! Other ways to write a `SELECT` whose alias is also the name of an input, as in `sum(value) AS value`.
//!
//! To sort or to unnest, DataFusion puts the inputs beside the aliases, and then cannot tell them apart.
use super::{calls, leading_columns, normalized, position};
use datafusion::execution::session_state::SessionState;
use datafusion::sql::sqlparser::ast::{
    BinaryOperator, Distinct, ExcludeSelectItem, Expr, GroupByExpr, Ident, ObjectName, OrderByKind, PipeOperator,
    Query, Select, SelectItem, SetExpr, Value, Visit, WildcardAdditionalOptions, visit_expressions,
    visit_expressions_mut,
};
use std::mem::replace;
use std::ops::ControlFlow;

/// Sorts by columns of the `SELECT`, instead of by the keys that DataFusion cannot compute after it. Any column that
/// is added for this is dropped after the sort.
pub(crate) fn select_sort_keys(query: &mut Query, state: &SessionState) {
    let SetExpr::Select(select) = query.body.as_mut() else { return };
    let Some(OrderByKind::Expressions(keys)) = query.order_by.as_mut().map(|order| &mut order.kind) else { return };
    let aliases = aliases(select);
    // Another column would make other groups.
    let has_fixed_columns =
        matches!(select.distinct, Some(Distinct::Distinct)) || matches!(select.group_by, GroupByExpr::All(_));
    let mut added = Vec::new();
    for key in keys.iter_mut().map(|key| &mut key.expr) {
        if position(key).is_some() || reads_alias(key, &aliases, state) {
            continue;
        }
        if has_fixed_columns {
            if let Some(at) = leading_columns(&select.projection).position(|column| column == &*key) {
                *key = Expr::value(Value::Number((at + 1).to_string(), false));
            }
        } else if find(&*key, |part| is_subquery(part) || is_named_like(part, &aliases)).is_some() {
            let alias = Ident::with_quote('"', format!("sort key {}", added.len()));
            let expr = replace(key, Expr::Identifier(alias.clone()));
            added.push(ObjectName::from(vec![alias.clone()]));
            select.projection.push(SelectItem::ExprWithAlias { expr, alias });
        }
    }
    if !added.is_empty() {
        let opt_exclude = Some(ExcludeSelectItem::Multiple(added));
        let others = SelectItem::Wildcard(WildcardAdditionalOptions { opt_exclude, ..Default::default() });
        query.pipe_operators.insert(0, PipeOperator::Select { exprs: vec![others] });
    }
}

/// DataFusion computes a column after `unnest`, away from the inputs, only if the column has that call in it. So each
/// alias becomes `CASE WHEN true OR unnest(…) IS NULL THEN … END`, which the optimiser undoes.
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

fn aliases(select: &Select) -> Vec<String> {
    let alias = |column: &SelectItem| match column {
        SelectItem::ExprWithAlias { alias, .. } => Some(normalized(alias)),
        _ => None,
    };
    select.projection.iter().filter_map(alias).collect()
}

/// In `ORDER BY`, a name means the alias, unless it has a table or is inside an aggregate.
fn reads_alias(key: &Expr, aliases: &[String], state: &SessionState) -> bool {
    let mut without_aggregates = key.clone();
    _ = visit_expressions_mut(&mut without_aggregates, |part| {
        if let Expr::Function(call) = part
            && call.over.is_none()
            && state.aggregate_functions().contains_key(&calls::name(call))
        {
            *part = Expr::value(Value::Null);
        }
        ControlFlow::<()>::Continue(())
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

fn is_subquery(expr: &Expr) -> bool {
    matches!(expr, Expr::Subquery(_) | Expr::InSubquery { .. } | Expr::Exists { .. })
}

/// The first part that passes a test, from the outside in.
fn find(sql: &impl Visit, is_wanted: impl Fn(&Expr) -> bool) -> Option<Expr> {
    let test = |part: &Expr| if is_wanted(part) { ControlFlow::Break(part.clone()) } else { ControlFlow::Continue(()) };
    visit_expressions(sql, test).break_value()
}
