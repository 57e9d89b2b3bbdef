//! Plans a valid statement again, in an equivalent form, if DataFusion has rejected it or planned it wrongly.
//!
//! For example, DataFusion rejects `SELECT count(x), count(x::date)`, because both columns get the same name. The
//! second attempt puts the cast into the name.
//!
//! The other forms change the names of some columns. Programs rely on these names, so a statement that plans correctly
//! is never rewritten.
use super::qualifiers::{self, Requalify};
use super::{any_expression, any_node, dependencies, subqueries};
use crate::error::Error;
use crate::error::message::root_of;
use crate::functions::operators::named_cast;
use crate::plan::idioms::{self, aliases, lateral::UnnestPerRow};
use crate::plan::{depth, dialect, report_calls};
use crate::walk;
use datafusion::common::{DataFusionError, SchemaError};
use datafusion::error::Result;
use datafusion::execution::session_state::{SessionState, SessionStateBuilder};
use datafusion::logical_expr::{Cast, Expr as Planned, LogicalPlan, TryCast};
use datafusion::sql::parser::Statement;
use datafusion::sql::sqlparser::ast::{
    Expr, Ident, OrderByKind, Query, Select, SelectItem, SetExpr, Value, VisitorMut,
};
use std::ops::ControlFlow;
use std::sync::Arc;

/// Plans `statement`, which was parsed from `sql`. The text is needed to parse the statement again in another form.
///
/// # Errors
/// If DataFusion's planner rejects every form, or [`depth::check_plan`] rejects the plan.
pub(crate) async fn plan(state: &SessionState, mut statement: Statement, sql: &str) -> Result<LogicalPlan> {
    let mut form = Form { state, names_casts: false, names_sort_keys: false, separates_aliases: false };
    loop {
        let outcome = plan_within_depth(state, statement).await;
        let fault = match &outcome {
            Ok(plan) if !form.names_casts && any_node(plan, groups_by_column_and_cast) => Fault::Collision,
            Ok(plan) if any_node(plan, |it| cannot_sort(it) || may_mistake_alias(it)) => Fault::LostSortKey,
            Ok(_) => return outcome,
            Err(error) => Fault::from_error(error),
        };
        match fault {
            Fault::Collision if !form.names_casts => form.names_casts = true,
            Fault::UngroupedSortKey if !form.names_sort_keys => form.names_sort_keys = true,
            Fault::Collision | Fault::LostSortKey if !form.separates_aliases => form.separates_aliases = true,
            Fault::Ungrouped | Fault::UngroupedSortKey => {
                // Say a column comes from a grouped subquery, and all keys of that subquery are in this `GROUP BY`. The
                // keys then determine the column, so it need not be listed. DataFusion knows that from its functional
                // dependencies, which metlog normally hides because they can be wrong. So plan again without hiding
                // them, and accept the plan only if it relies on none that may be wrong.
                let with_keys = SessionStateBuilder::new_from_existing(state.clone());
                let with_keys = with_keys.with_relation_planners(vec![Arc::new(UnnestPerRow), Arc::new(Requalify)]);
                let with_keys = Box::new(with_keys.build());
                let plan = Box::pin(plan_within_depth(&with_keys, form.parse(sql)?)).await?;
                return if dependencies::are_sound(&plan) { Ok(plan) } else { outcome };
            }
            _ => return outcome,
        }
        statement = form.parse(sql)?;
    }
}

async fn plan_within_depth(state: &SessionState, mut statement: Statement) -> Result<LogicalPlan> {
    if let Some(query) = dialect::query_in(&mut statement) {
        qualifiers::mark(query, state);
        idioms::using::mark(query);
        idioms::unsigned::mark(query);
    }
    let plan = state.statement_to_plan(statement).await?;
    depth::check_plan(&plan)?;
    Ok(plan)
}

/// True for `GROUP BY x, x::date`, whose two names collide only during optimisation.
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

/// True if a sort may use the wrong column. That is so if the sort key is an alias for an input column, and another
/// selected column has the name of that input. The user may have meant that other column. For example, DataFusion plans
/// `SELECT x::date AS day, max(x) AS x … ORDER BY x` as a sort by `day`.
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
        // A grouping key that is a cast is named `table.column`.
        let name = input.name.rsplit('.').next().unwrap_or_default();
        name != field.name()
            && projection.schema.has_column_with_unqualified_name(name)
            && any_expression(node, |part| part.try_as_col().is_some_and(|key| key.name == *field.name()))
    })
}

/// The reason why DataFusion cannot plan a statement correctly.
enum Fault {
    /// Two expressions have one name.
    Collision,
    /// A sort cannot find or compute its key, or may use the wrong column for it.
    LostSortKey,
    /// A column is neither grouped nor aggregated.
    Ungrouped,
    /// Like `Ungrouped`, for a column in `ORDER BY`.
    UngroupedSortKey,
    Other,
}

impl Fault {
    fn from_error(error: &DataFusionError) -> Fault {
        use SchemaError::{AmbiguousReference, DuplicateQualifiedField, DuplicateUnqualifiedField, FieldNotFound};
        match root_of(error) {
            DataFusionError::SchemaError(cause, _) => match **cause {
                AmbiguousReference { .. } | DuplicateQualifiedField { .. } | DuplicateUnqualifiedField { .. } => {
                    Fault::Collision
                }
                FieldNotFound { .. } => Fault::Other,
            },
            // These errors can be told apart only by their text. Each has a case in `tests/upstream.txt`, which fails
            // if the wording changes.
            DataFusionError::Plan(text) if text.contains("require unique expression names") => Fault::Collision,
            DataFusionError::Plan(text) if text.starts_with("For SELECT DISTINCT, ORDER BY") => Fault::LostSortKey,
            DataFusionError::Plan(text) if text.starts_with("Column in ORDER BY") => Fault::UngroupedSortKey,
            DataFusionError::Plan(text) if text.starts_with("Column in ") => Fault::Ungrouped,
            _ => Fault::Other,
        }
    }
}

/// The equivalent form in which a statement is planned. Each flag turns on one rewrite.
struct Form<'s> {
    state: &'s SessionState,
    /// Put the type into each cast's name. Otherwise `count(x), count(x::date)` would have two columns of one name.
    names_casts: bool,
    /// Give an alias to each column that is sorted by position. `ORDER BY 2` finds an expression over an aggregate only
    /// by its alias.
    names_sort_keys: bool,
    /// Keep aliases apart from input columns of the same name: see [`aliases`].
    separates_aliases: bool,
}

impl Form<'_> {
    /// Parses the statement again in this form. Keeping a copy of the syntax tree instead would slow down all other
    /// queries.
    fn parse(&mut self, sql: &str) -> Result<Statement, Error> {
        let mut statement = dialect::statement(sql)?;
        if let Some(query) = dialect::query_in(&mut statement) {
            report_calls::take(query);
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
            idioms::attach(expr, named_cast::OPERATOR, Value::Null);
        }
        ControlFlow::Continue(())
    }
}
