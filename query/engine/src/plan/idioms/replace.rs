//! Checks the column names in `* REPLACE (value AS name)`. DataFusion silently ignores a name that does not match a
//! column exactly, so names are normalised here, and an unknown one is an error.
use super::calls::invalid;
use super::normalized;
use crate::error::Error;
use datafusion::common::DFSchema;
use datafusion::error::Result;
use datafusion::logical_expr::planner::{ExprPlanner, PlannerResult, RawBinaryExpr};
use datafusion::sql::sqlparser::ast::{
    BinaryOperator, ExcludeSelectItem, Expr, Ident, ObjectName, SelectItem, SelectItemQualifiedWildcardKind, Value,
    WildcardAdditionalOptions,
};
use std::collections::HashSet;

/// The marker operator between a value and the column that the value replaces. No SQL text can contain this operator.
const OPERATOR: &str = "in place of";

/// Attaches each replaced column to its new value, so that [`ReplacedColumns`] can check that the column exists.
pub(super) fn translate(item: &mut SelectItem) -> Result<(), Error> {
    let (table, options) = match item {
        SelectItem::Wildcard(options) => (Vec::new(), options),
        SelectItem::QualifiedWildcard(SelectItemQualifiedWildcardKind::ObjectName(table), options) => {
            (parts(table).cloned().collect(), options)
        }
        _ => return Ok(()),
    };
    let mut named = excluded(options);
    for item in options.opt_replace.iter_mut().flat_map(|replace| &mut replace.items) {
        let name = normalized(&item.column_name);
        if !named.insert(name.clone()) {
            return Err(invalid(format!("`{name}` is named twice after *")));
        }
        item.column_name = Ident::with_quote('"', name);
        let column = match table.is_empty() {
            true => Expr::Identifier(item.column_name.clone()),
            false => Expr::CompoundIdentifier(table.iter().chain([&item.column_name]).cloned().collect()),
        };
        let left = Box::new(std::mem::replace(&mut item.expr, Expr::value(Value::Null)));
        item.expr = Expr::BinaryOp { left, op: BinaryOperator::Custom(OPERATOR.to_owned()), right: Box::new(column) };
    }
    Ok(())
}

fn parts(name: &ObjectName) -> impl Iterator<Item = &Ident> {
    name.0.iter().filter_map(|part| part.as_ident())
}

fn excluded(options: &WildcardAdditionalOptions) -> HashSet<String> {
    let by_exclude: &[ObjectName] = match &options.opt_exclude {
        Some(ExcludeSelectItem::Single(name)) => std::slice::from_ref(name),
        Some(ExcludeSelectItem::Multiple(names)) => names,
        None => &[],
    };
    let by_except = options.opt_except.iter().flat_map(|it| it.additional_elements.iter().chain([&it.first_element]));
    by_exclude.iter().flat_map(parts).chain(by_except).map(normalized).collect()
}

#[derive(Debug)]
pub(crate) struct ReplacedColumns;

impl ExprPlanner for ReplacedColumns {
    fn plan_binary_op(&self, raw: RawBinaryExpr, schema: &DFSchema) -> Result<PlannerResult<RawBinaryExpr>> {
        if !matches!(&raw.op, BinaryOperator::Custom(name) if name == OPERATOR) {
            return Ok(PlannerResult::Original(raw));
        }
        match raw.right.try_as_col() {
            Some(column) if schema.has_column(column) => Ok(PlannerResult::Planned(raw.left)),
            _ => Err(invalid(format!("there is no column `{}` to replace", raw.right)).into()),
        }
    }
}
