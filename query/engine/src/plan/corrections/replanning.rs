//! Plans a valid statement again, in another form, if DataFusion has rejected it.
//!
//! Those forms give some columns other names. Programs rely on the names, so no other statement is changed.
use super::dependencies;
use crate::error::Error;
use crate::error::message::root_of;
use crate::functions::operators::named_cast;
use crate::plan::dialect;
use crate::plan::idioms::{self, lateral::UnnestPerRow};
use datafusion::common::{DataFusionError, SchemaError};
use datafusion::error::Result;
use datafusion::execution::session_state::{SessionState, SessionStateBuilder};
use datafusion::logical_expr::LogicalPlan;
use datafusion::sql::parser::Statement;
use datafusion::sql::sqlparser::ast::{
    BinaryOperator, Expr, Ident, OrderByKind, Query, SelectItem, SetExpr, Value, VisitMut, VisitorMut,
};
use std::ops::ControlFlow;
use std::sync::Arc;

/// Plans the statement that `sql` has been parsed into.
///
/// # Errors
/// Those of DataFusion's planner.
pub(crate) async fn plan(state: &SessionState, mut statement: Statement, sql: &str) -> Result<LogicalPlan> {
    let mut form = Form::default();
    loop {
        let error = match state.statement_to_plan(statement).await {
            Ok(plan) => return Ok(plan),
            Err(error) => error,
        };
        if is_collision(&error) && !form.names_casts {
            form.names_casts = true;
        } else if is_ungrouped(&error, "ORDER BY") && !form.names_sort_keys {
            form.names_sort_keys = true;
        } else if is_ungrouped(&error, "") {
            // A column need not be in `GROUP BY` if the keys of its subquery are.
            let with_keys = SessionStateBuilder::new_from_existing(state.clone());
            let with_keys = Box::new(with_keys.with_relation_planners(vec![Arc::new(UnnestPerRow)]).build());
            let plan = Box::pin(with_keys.statement_to_plan(form.parse(sql)?)).await?;
            return if dependencies::are_sound(&plan) { Ok(plan) } else { Err(error) };
        } else {
            return Err(error);
        }
        statement = form.parse(sql)?;
    }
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

#[derive(Default)]
struct Form {
    /// A cast is named like its value, so `count(x), count(x::date)` would have two columns of one name.
    names_casts: bool,
    /// `ORDER BY 2` finds an expression over an aggregate only if that has an alias.
    names_sort_keys: bool,
}

impl Form {
    /// Parsing the statement again spares all other queries a copy.
    fn parse(&mut self, sql: &str) -> Result<Statement, Error> {
        let mut statement = dialect::statement(sql)?;
        if let Some(query) = dialect::query_in(&mut statement) {
            idioms::translate(query)?;
            _ = query.visit(self);
        }
        Ok(statement)
    }
}

impl VisitorMut for Form {
    type Break = ();

    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<()> {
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

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        if self.names_casts && matches!(expr, Expr::Cast { .. } | Expr::AtTimeZone { .. } | Expr::TypedString(_)) {
            let left = Box::new(std::mem::replace(expr, Expr::value(Value::Null)));
            let op = BinaryOperator::Custom(named_cast::OPERATOR.to_owned());
            *expr = Expr::Nested(Box::new(Expr::BinaryOp { left, op, right: Box::new(Expr::value(Value::Null)) }));
        }
        ControlFlow::Continue(())
    }
}
