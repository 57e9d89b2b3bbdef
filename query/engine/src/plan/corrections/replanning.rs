//! Plans a valid statement again, in another form, if DataFusion has rejected it.
//!
//! Those forms give some columns other names. Programs rely on the names, so no other statement is changed.
use super::qualifiers::{self, Requalify};
use super::{any_expression, any_node, dependencies, subqueries};
use crate::error::Error;
use crate::error::message::root_of;
use crate::functions::operators::named_cast;
use crate::plan::idioms::{self, aliases, lateral::UnnestPerRow};
use crate::plan::{depth, dialect};
use crate::walk;
use datafusion::common::{DataFusionError, SchemaError};
use datafusion::error::Result;
use datafusion::execution::session_state::{SessionState, SessionStateBuilder};
use datafusion::logical_expr::{Cast, Expr as Planned, LogicalPlan, TryCast};
use datafusion::sql::parser::Statement;
use datafusion::sql::sqlparser::ast::{
    BinaryOperator, Expr, Ident, OrderByKind, Query, Select, SelectItem, SetExpr, Value, VisitMut, VisitorMut,
};
use std::ops::ControlFlow;
use std::sync::Arc;

/// Plans the statement that `sql` has been parsed into.
///
/// # Errors
/// Those of DataFusion's planner, and of [`depth::check_plan`].
pub(crate) async fn plan(state: &SessionState, mut statement: Statement, sql: &str) -> Result<LogicalPlan> {
    let mut form = Form { state, names_casts: false, names_sort_keys: false, separates_aliases: false };
    loop {
        match plan_within_depth(state, statement).await {
            Ok(plan) if !form.names_casts && any_node(&plan, groups_by_column_and_cast) => form.names_casts = true,
            Ok(plan) if !form.separates_aliases && any_node(&plan, |it| cannot_sort(it) || may_mistake_alias(it)) => {
                form.separates_aliases = true
            }
            Err(error) if !form.names_casts && is_collision(&error) => form.names_casts = true,
            Err(error) if !form.names_sort_keys && is_ungrouped(&error, "ORDER BY") => form.names_sort_keys = true,
            Err(error) if !form.separates_aliases && (is_collision(&error) || is_unselected(&error)) => {
                form.separates_aliases = true;
            }
            Err(error) if is_ungrouped(&error, "") => {
                // A column need not be in `GROUP BY` if the keys of its subquery are.
                let with_keys = SessionStateBuilder::new_from_existing(state.clone());
                let with_keys = with_keys.with_relation_planners(vec![Arc::new(UnnestPerRow), Arc::new(Requalify)]);
                let with_keys = Box::new(with_keys.build());
                let plan = Box::pin(plan_within_depth(&with_keys, form.parse(sql)?)).await?;
                return if dependencies::are_sound(&plan) { Ok(plan) } else { Err(error) };
            }
            outcome => return outcome,
        }
        statement = form.parse(sql)?;
    }
}

async fn plan_within_depth(state: &SessionState, mut statement: Statement) -> Result<LogicalPlan> {
    if let Some(query) = dialect::query_in(&mut statement) {
        qualifiers::mark(query, state);
    }
    let plan = state.statement_to_plan(statement).await?;
    depth::check_plan(&plan)?;
    Ok(plan)
}

/// True for `GROUP BY x, x::date`, whose names collide only once it is optimised.
fn groups_by_column_and_cast(node: &LogicalPlan) -> bool {
    let LogicalPlan::Aggregate(aggregate) = node else { return false };
    aggregate.group_expr.iter().any(|key| {
        let mut value = key;
        while let Planned::Cast(Cast { expr, .. }) | Planned::TryCast(TryCast { expr, .. }) = value {
            value = expr.as_ref();
        }
        value.try_as_col().is_some() && value != key && aggregate.group_expr.contains(value)
    })
}

/// True for a sort by a key that only a `SELECT` can compute.
fn cannot_sort(node: &LogicalPlan) -> bool {
    let needs_select = |part: &Planned| {
        matches!(part, Planned::AggregateFunction(_))
            || subqueries::scalar::is_correlated(part)
            || subqueries::is_test(part)
    };
    matches!(node, LogicalPlan::Sort(_)) && any_expression(node, needs_select)
}

/// True for a sort by a column whose input is named like another column. That other one may have been meant.
fn may_mistake_alias(node: &LogicalPlan) -> bool {
    let LogicalPlan::Sort(sort) = node else { return false };
    let selected = match sort.input.as_ref() {
        LogicalPlan::Distinct(distinct) => distinct.input().as_ref(),
        other => other,
    };
    let LogicalPlan::Projection(projection) = selected else { return false };
    projection.expr.iter().zip(projection.schema.fields()).any(|(column, field)| {
        let value = if let Planned::Alias(alias) = column { alias.expr.as_ref() } else { column };
        let Some(input) = value.try_as_col().filter(|input| input.relation.is_none()) else { return false };
        // A cast among the keys of a group is named `table.column`.
        let name = input.name.rsplit('.').next().unwrap_or_default();
        name != field.name()
            && projection.schema.has_column_with_unqualified_name(name)
            && any_expression(node, |part| part.try_as_col().is_some_and(|key| key.name == *field.name()))
    })
}

/// True if planning has failed because a sort key was not found among the distinct columns.
fn is_unselected(error: &DataFusionError) -> bool {
    matches!(root_of(error), DataFusionError::Plan(text) if text.starts_with("For SELECT DISTINCT, ORDER BY"))
}

/// True if planning has failed because two expressions have one name.
fn is_collision(error: &DataFusionError) -> bool {
    match root_of(error) {
        DataFusionError::SchemaError(cause, _) => !matches!(**cause, SchemaError::FieldNotFound { .. }),
        DataFusionError::Plan(text) => text.contains("require unique expression names"),
        _ => false,
    }
}

/// True if planning has failed because a column of this clause is neither grouped nor aggregated.
fn is_ungrouped(error: &DataFusionError, clause: &str) -> bool {
    matches!(root_of(error), DataFusionError::Plan(text) if text.starts_with(&format!("Column in {clause}")))
}

struct Form<'s> {
    state: &'s SessionState,
    /// A cast is named like its value, so `count(x), count(x::date)` would have two columns of one name.
    names_casts: bool,
    /// `ORDER BY 2` finds an expression over an aggregate only if that has an alias.
    names_sort_keys: bool,
    /// See [`aliases`].
    separates_aliases: bool,
}

impl Form<'_> {
    /// Parsing the statement again spares all other queries a copy.
    fn parse(&mut self, sql: &str) -> Result<Statement, Error> {
        let mut statement = dialect::statement(sql)?;
        if let Some(query) = dialect::query_in(&mut statement) {
            idioms::translate(query)?;
            _ = walk::sql::visit_mut(query, self);
        }
        Ok(statement)
    }
}

impl VisitorMut for Form<'_> {
    type Break = ();

    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<()> {
        if self.separates_aliases {
            aliases::separate_later_sorts(query);
            aliases::select_sort_keys(query, self.state);
        }
        if self.names_sort_keys
            && let SetExpr::Select(select) = query.body.as_mut()
            && let Some(OrderByKind::Expressions(keys)) = query.order_by.as_ref().map(|order| &order.kind)
        {
            for at in keys.iter().filter_map(|key| idioms::position(&key.expr)) {
                if let Some(SelectItem::UnnamedExpr(expr)) = select.projection.get(at)
                    && !matches!(expr, Expr::Identifier(_) | Expr::CompoundIdentifier(_))
                {
                    let alias = Ident::with_quote('"', expr.to_string());
                    select.projection[at] = SelectItem::ExprWithAlias { expr: expr.clone(), alias };
                }
            }
        }
        ControlFlow::Continue(())
    }

    fn post_visit_select(&mut self, select: &mut Select) -> ControlFlow<()> {
        if self.separates_aliases {
            aliases::compute_after_unnest(select);
        }
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        if self.names_casts && matches!(expr, Expr::Cast { .. } | Expr::AtTimeZone { .. } | Expr::TypedString(_)) {
            let left = Box::new(std::mem::replace(expr, Expr::value(Value::Null)));
            let op = BinaryOperator::Custom(named_cast::OPERATOR.to_owned());
            *expr = Expr::Nested(Box::new(Expr::BinaryOp { left, op, right: Box::new(Expr::value(Value::Null)) }));
        }
        ControlFlow::Continue(())
    }
}
