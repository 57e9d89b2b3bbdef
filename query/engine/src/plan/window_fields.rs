//! Extracts the map fields that window functions use before the rows are sorted.
//!
//! For `row_number() over (partition by fields['pod'] …)`, DataFusion would sort, and spill, every row's whole map.
use crate::walk::{Walk, WalkPlan};
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::common::{Column, DFSchema};
use datafusion::error::Result;
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::{Expr, ExpressionPlacement, LogicalPlan, Projection, Window, ident};
use std::sync::Arc;

pub(crate) fn extract(plan: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    // Work from the top, so that all windows of a `SELECT` are seen together.
    plan.rewrite_down_with_subqueries(|node| match &node {
        LogicalPlan::Window(top) => Ok(rewrite(top)?.map_or_else(|| Transformed::no(node.clone()), Transformed::yes)),
        _ => Ok(Transformed::no(node)),
    })
}

/// Rebuilds the stack of windows from `top` down, above a projection that extracts their fields. Returns `None` if the
/// windows use no field.
fn rewrite(top: &Window) -> Result<Option<LogicalPlan>> {
    let mut windows = vec![top];
    let mut rows = &top.input;
    while let LogicalPlan::Window(below) = &**rows {
        windows.push(below);
        rows = &below.input;
    }
    let mut fields = Vec::new();
    let mut functions = Vec::new();
    for window in windows.iter().rev() {
        let replace = |function: &Expr| {
            let name = NamePreserver::new_for_projection().save(function);
            Ok(name.restore(with_columns(function.clone(), rows.schema(), &mut fields)?))
        };
        functions.push(window.window_expr.iter().map(replace).collect::<Result<Vec<Expr>>>()?);
    }
    if fields.is_empty() {
        return Ok(None);
    }
    let added = fields.into_iter().enumerate().map(|(at, field)| field.alias(column_name(at)));
    let columns = rows.schema().columns().into_iter().map(Expr::Column).chain(added).collect();
    let mut plan = LogicalPlan::Projection(Projection::try_new(columns, Arc::clone(rows))?);
    for functions in functions {
        plan = LogicalPlan::Window(Window::try_new(functions, Arc::new(plan))?);
    }
    let original = top.schema.columns().into_iter().map(Expr::Column).collect();
    Ok(Some(LogicalPlan::Projection(Projection::try_new(original, Arc::new(plan))?)))
}

fn column_name(field: usize) -> String {
    format!("__window_field_{field}")
}

/// Replaces each lookup over `rows`, such as `column['key']`, with a reference to an extracted column, and adds new
/// fields to `fields`.
fn with_columns(function: Expr, rows: &DFSchema, fields: &mut Vec<Expr>) -> Result<Expr> {
    let is_of_rows = |column: &Column| rows.has_column(column);
    let replaced = function.rewrite_down(|expr| {
        let is_field = expr.placement() == ExpressionPlacement::MoveTowardsLeafNodes
            && matches!(&expr, Expr::ScalarFunction(call)
                if matches!(&call.args[..], [Expr::Column(map), Expr::Literal(..)] if is_of_rows(map)));
        if !is_field {
            return Ok(Transformed::no(expr));
        }
        let at = fields.iter().position(|known| *known == expr).unwrap_or_else(|| {
            fields.push(expr);
            fields.len() - 1
        });
        Ok(Transformed::new(ident(column_name(at)), true, TreeNodeRecursion::Jump))
    });
    Ok(replaced?.data)
}
