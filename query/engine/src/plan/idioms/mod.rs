//! Translates syntax of Apache Hive and PostgreSQL into SQL that DataFusion can plan. DataFusion either lacks that
//! syntax or ignores it.
//!
//! A clause that has no translation is left unchanged, for `workarounds::syntax` to refuse.
pub(crate) mod aliases;
mod calls;
pub(crate) mod lateral;
mod mistakes;
mod recursion;
pub(crate) mod replace;
pub(crate) mod unsigned;
pub(crate) mod using;

use crate::error::Error;
use crate::walk;
use datafusion::sql::sqlparser::ast::{
    BinaryOperator, Distinct, Expr, GroupByExpr, GroupByWithModifier, Ident, LimitClause, NamedWindowDefinition,
    NamedWindowExpr, PipeOperator, Query, Select, SelectFlavor, SelectItem, SetExpr, TableFactor, Value, VisitMut,
    VisitorMut, WindowSpec, WindowType,
};
use std::mem::take;
use std::ops::ControlFlow;

/// Translates a statement or an expression.
///
/// # Errors
/// [`crate::ErrorKind::Sql`] if one of Hive's functions has the wrong arguments, or for one of the [`mistakes`].
pub(crate) fn translate(sql: &mut impl VisitMut) -> Result<(), Error> {
    let mut idioms = Idioms::default();
    walk::sql::visit_mut(sql, &mut idioms).break_value().map_or_else(|| idioms.mistakes.finish(), Err)
}

/// Returns the zero-based index of the column that a number stands for, as in `ORDER BY 2`.
pub(crate) fn position(key: &Expr) -> Option<usize> {
    let Expr::Value(value) = key else { return None };
    let Value::Number(number, _) = &value.value else { return None };
    number.parse::<usize>().ok()?.checked_sub(1)
}

/// Returns the selected expressions before any `*`. Later positions are unknown until the `*` is expanded.
fn leading_columns(projection: &[SelectItem]) -> impl Iterator<Item = &Expr> {
    projection.iter().map_while(|item| match item {
        SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } => Some(expr),
        _ => None,
    })
}

/// Returns a name as DataFusion looks it up: in lower case, unless it is quoted.
pub(crate) fn normalized(name: &Ident) -> String {
    if name.quote_style.is_some() { name.value.clone() } else { name.value.to_ascii_lowercase() }
}

/// Marks an expression by making it the left operand of a custom `operator`, which one of metlog's expression planners
/// later handles.
pub(crate) fn attach(expr: &mut Expr, operator: &str, right: Value) {
    let left = Box::new(std::mem::replace(expr, Expr::value(Value::Null)));
    let op = BinaryOperator::Custom(operator.to_owned());
    *expr = Expr::BinaryOp { left, op, right: Box::new(Expr::value(right)) };
}

fn stop_on_error(outcome: Result<(), Error>) -> ControlFlow<Error> {
    outcome.err().map_or(ControlFlow::Continue(()), ControlFlow::Break)
}

#[derive(Default)]
struct Idioms {
    mistakes: mistakes::Mistakes,
}

impl VisitorMut for Idioms {
    type Break = Error;

    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<Error> {
        self.mistakes.note_aliases(select);
        ControlFlow::Continue(())
    }

    fn post_visit_select(&mut self, select: &mut Select) -> ControlFlow<Error> {
        if select.flavor == SelectFlavor::FromFirstNoSelect {
            select.projection = vec![SelectItem::Wildcard(Default::default())];
        }
        lateral::translate(select);
        translate_totals(&mut select.group_by);
        keep_constant_keys(select);
        extend_windows(select);
        stop_on_error(select.projection.iter_mut().try_for_each(replace::translate))?;
        stop_on_error(resolve_positions(select))
    }

    fn post_visit_query(&mut self, query: &mut Query) -> ControlFlow<Error> {
        translate_fetch(query);
        if let SetExpr::Select(select) = query.body.as_ref() {
            resolve_windows(&mut query.order_by, &select.named_window);
        }
        if let Some(with) = query.with.as_mut().filter(|with| with.recursive) {
            stop_on_error(with.cte_tables.iter_mut().try_for_each(recursion::keep_clauses))?;
        }
        if has_sorted_distinct_on(query) {
            aliases::separate_later_sorts(query);
        }
        for operator in &mut query.pipe_operators {
            if let PipeOperator::Select { exprs } | PipeOperator::Extend { exprs } = operator {
                stop_on_error(exprs.iter_mut().try_for_each(replace::translate))?;
            }
        }
        ControlFlow::Continue(())
    }

    fn post_visit_table_factor(&mut self, table: &mut TableFactor) -> ControlFlow<Error> {
        lateral::drop_keyword(table);
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<Error> {
        stop_on_error(self.mistakes.check(expr))
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<Error> {
        stop_on_error(calls::translate(expr))
    }
}

/// True for `SELECT DISTINCT ON … ORDER BY`. Its sort decides which row of each key is kept. If the query is sorted
/// again from outside, DataFusion would let that second sort decide instead.
fn has_sorted_distinct_on(query: &Query) -> bool {
    match query.body.as_ref() {
        SetExpr::Query(inner) => has_sorted_distinct_on(inner),
        SetExpr::Select(select) => query.order_by.is_some() && matches!(select.distinct, Some(Distinct::On(_))),
        _ => false,
    }
}

/// Rewrites the standard's `FETCH FIRST 3 ROWS ONLY` to `LIMIT 3`.
fn translate_fetch(query: &mut Query) {
    let offset = match &query.limit_clause {
        None => None,
        Some(LimitClause::LimitOffset { limit: None, offset, limit_by }) if limit_by.is_empty() => offset.clone(),
        Some(_) => return,
    };
    if let Some(fetch) = query.fetch.take_if(|fetch| !fetch.with_ties && !fetch.percent) {
        let limit = fetch.quantity.or_else(|| Some(Expr::value(Value::Number("1".to_owned(), false))));
        query.limit_clause = Some(LimitClause::LimitOffset { limit, offset, limit_by: Vec::new() });
    }
}

/// Rewrites Hive's `GROUP BY a, b WITH ROLLUP`, `WITH CUBE` and `GROUP BY a, b GROUPING SETS (…)` to the standard
/// forms.
fn translate_totals(group_by: &mut GroupByExpr) {
    let GroupByExpr::Expressions(keys, modifiers) = group_by else { return };
    let mut each_key = || take(keys).into_iter().map(|key| vec![key]).collect();
    let sets = match &modifiers[..] {
        [GroupByWithModifier::Rollup] => Expr::Rollup(each_key()),
        [GroupByWithModifier::Cube] => Expr::Cube(each_key()),
        [GroupByWithModifier::GroupingSets(sets)] => sets.clone(),
        _ => return,
    };
    *group_by = GroupByExpr::Expressions(vec![sets], Vec::new());
}

/// Replaces the positions in `ROLLUP (1, 2)` and `DISTINCT ON (1)` with the selected expressions. DataFusion would take
/// the numbers for constants.
fn resolve_positions(select: &mut Select) -> Result<(), Error> {
    let mut keys: Vec<&mut Expr> = Vec::new();
    if let Some(Distinct::On(on)) = &mut select.distinct {
        keys.extend(on);
    }
    if let GroupByExpr::Expressions(groups, _) = &mut select.group_by {
        for group in groups {
            if let Expr::Rollup(sets) | Expr::Cube(sets) | Expr::GroupingSets(sets) = group {
                keys.extend(sets.iter_mut().flatten());
            }
        }
    }
    for key in keys {
        let Some(at) = position(key) else { continue };
        let column = leading_columns(&select.projection).nth(at).filter(|column| calls::may_be_copied(*column));
        *key = column
            .ok_or_else(|| calls::invalid(format!("the position {key} cannot be used here: name the column")))?
            .clone();
    }
    Ok(())
}

/// Rewrites `SELECT 2 AS step … GROUP BY step` to select `2 + 0`.
///
/// DataFusion replaces the key `step` with the selected value. It would take a plain `2` for a position, and group by
/// the second column.
fn keep_constant_keys(select: &mut Select) {
    let GroupByExpr::Expressions(keys, _) = &select.group_by else { return };
    for item in &mut select.projection {
        if let SelectItem::ExprWithAlias { expr, alias } = item
            && matches!(&*expr, Expr::Value(it) if it.to_string().parse::<i64>().is_ok())
            && keys.iter().any(|key| matches!(key, Expr::Identifier(name) if normalized(name) == normalized(alias)))
        {
            let zero = Expr::value(Value::Number("0".to_owned(), false));
            *expr = Expr::BinaryOp { left: Box::new(expr.clone()), op: BinaryOperator::Plus, right: Box::new(zero) };
        }
    }
}

/// Copies the definition of each named window `w` into every `OVER w` and `(w ORDER BY …)`.
fn extend_windows(select: &mut Select) {
    if select.named_window.is_empty() {
        return;
    }
    for at in 0..select.named_window.len() {
        let (earlier, rest) = select.named_window.split_at_mut(at);
        if let NamedWindowExpr::WindowSpec(window) = &mut rest[0].1 {
            extend_window(window, earlier);
        }
    }
    resolve_windows(&mut select.projection, &select.named_window);
    resolve_windows(&mut select.qualify, &select.named_window);
}

/// Inlines the named windows in `clause`. DataFusion ignores `OVER w` in `QUALIFY` and `ORDER BY`, and gives a subquery
/// the `w` of the outer query.
fn resolve_windows(clause: &mut impl VisitMut, named: &[NamedWindowDefinition]) {
    walk::sql::rewrite_expressions(clause, |expr| {
        let Expr::Function(call) = expr else { return };
        if let Some(WindowType::WindowSpec(window)) = &mut call.over {
            extend_window(window, named);
        } else if let Some(WindowType::NamedWindow(name)) = &call.over
            && let Some(window) = definition(name, named)
        {
            call.over = Some(WindowType::WindowSpec(window.clone()));
        }
    });
}

fn definition<'w>(name: &Ident, named: &'w [NamedWindowDefinition]) -> Option<&'w WindowSpec> {
    match &named.iter().find(|it| normalized(&it.0) == normalized(name))?.1 {
        NamedWindowExpr::WindowSpec(window) if calls::may_be_copied(window) => Some(window),
        _ => None,
    }
}

fn extend_window(window: &mut WindowSpec, named: &[NamedWindowDefinition]) {
    let Some(base) = window.window_name.as_ref().and_then(|name| definition(name, named)) else { return };
    let overrides = !window.partition_by.is_empty() || (!window.order_by.is_empty() && !base.order_by.is_empty());
    if !overrides {
        let order_by = [base.order_by.clone(), take(&mut window.order_by)].concat();
        let window_frame = window.window_frame.take().or_else(|| base.window_frame.clone());
        *window = WindowSpec { order_by, window_frame, ..base.clone() };
    }
}
