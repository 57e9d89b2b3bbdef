//! An SQL condition on one table's rows, evaluated outside of a query.
use crate::error::{Error, ErrorKind};
use crate::functions::short_circuit;
use crate::plan::meaning::Scope;
use crate::plan::{depth, dialect, idioms, rules, workarounds};
use crate::walk::{Walk, is_subquery};
use arrow::array::{ArrayRef, AsArray, BooleanArray, Int32Array, RecordBatch, StringArray};
use arrow::datatypes::{DataType, Field, Schema, SchemaRef, TimestampMicrosecondType};
use datafusion::common::DFSchema;
use datafusion::error::DataFusionError;
use datafusion::logical_expr::simplify::SimplifyContext;
use datafusion::logical_expr::{Expr, ExprSchemable, table_scan};
use datafusion::optimizer::simplify_expressions::ExprSimplifier;
use datafusion::physical_plan::PhysicalExpr;
use metlog_model::table::{PARTITION_COLUMNS, Table};
use metlog_model::time::Hour;
use std::collections::BTreeSet;
use std::sync::Arc;

/// A compiled `where` clause for one table. Subqueries are not allowed.
#[derive(Debug)]
pub struct Condition {
    /// The column of a row's time, if the rows lack the partition columns `dt` and `hour`. These are then the last of
    /// `schema`, and [`Condition::evaluate`] computes them.
    time: Option<&'static str>,
    schema: SchemaRef,
    /// The columns that the condition names.
    columns: BTreeSet<String>,
    expression: Arc<dyn PhysicalExpr>,
}

impl Condition {
    /// Parses a condition. `now()` is the time of this call.
    ///
    /// # Errors
    /// Unless the text is exactly one boolean expression that always gives the same result for a row.
    pub fn new(table: Table, sql: &str) -> Result<Condition, Error> {
        let partition = PARTITION_COLUMNS.map(|(name, kind)| Arc::new(Field::new(name, kind, false)));
        let schema = Arc::new(Schema::new([&table.schema().fields()[..], &partition].concat()));
        Ok(Condition { time: Some(table.definition().time), ..Condition::from_schema(table.name(), schema, sql)? })
    }

    /// Like [`Condition::new`], for rows that have exactly these columns.
    ///
    /// # Errors
    /// As for [`Condition::new`].
    pub fn from_schema(table: &str, schema: SchemaRef, sql: &str) -> Result<Condition, Error> {
        depth::check_text(sql)?;
        let state = super::state(Arc::default(), &super::Config { memory_bytes: 0, ..Default::default() }).build();
        let columns = Arc::new(DFSchema::try_from_qualified_schema(table, &schema)?);
        let invalid = |message: &str| Err(Error::new(ErrorKind::Sql, message));
        let mut parsed = dialect::expression(sql)?;
        idioms::translate(&mut parsed.expr)?;
        workarounds::syntax::check(&parsed.expr, &state)?;
        if let Some(word) = &parsed.alias {
            return invalid(&format!("unexpected `{word}` after the condition"));
        }
        idioms::unsigned::mark(&mut parsed.expr);
        let expression: Expr = state.create_logical_expr_from_sql_expr(parsed, &columns)?;
        if expression.has_node(|part| Ok(is_subquery(part)))? {
            return invalid("the condition cannot have a subquery; list its values instead");
        }
        if expression.is_volatile() {
            return invalid("the condition must give the same result every time");
        }
        let context = SimplifyContext::builder()
            .with_schema(Arc::clone(&columns))
            .with_config_options(Arc::clone(state.config_options()))
            .with_current_time();
        let simplifier = ExprSimplifier::new(context.build());
        let mut scope = Scope::default();
        scope.add(table_scan(Some(table), &schema, None)?.build()?);
        // Rewrite the expression as in a query: with the rules of metlog's SQL dialect and the workarounds for
        // DataFusion's bugs, both before and after implicit casts are inserted (*coercion*).
        let expression = rules::before_coercion(expression, &columns, &scope)?.data;
        let expression = workarounds::before_coercion(expression, &columns)?.data;
        let expression = rules::after_coercion(simplifier.coerce(expression, &columns)?, &columns)?.data;
        let expression = workarounds::after_coercion(expression, &columns)?.data;
        let expression = simplifier.simplify(expression)?;
        if expression.get_type(columns.as_ref())? != DataType::Boolean {
            return invalid("the condition must be true or false for each row");
        }
        let named = expression.column_refs().into_iter().map(|column| column.name.clone()).collect();
        let expression = short_circuit::protect(&state.create_physical_expr(expression, &columns)?, &schema, true)?;
        Ok(Condition { time: None, schema, columns: named, expression })
    }

    /// The columns on which the result depends.
    pub fn columns(&self) -> &BTreeSet<String> {
        &self.columns
    }

    /// Returns true for each row that matches, and false or null for the others. `rows` must have the columns of
    /// [`Table::schema`], or those given to [`Condition::from_schema`].
    ///
    /// # Errors
    /// If part of the condition, such as a cast, fails for a row whose result depends on that part. For example, in the
    /// condition `a and b`, a failure of `b` is ignored for a row where `a` is false.
    pub fn evaluate(&self, rows: &RecordBatch) -> Result<BooleanArray, Error> {
        let rows = match self.time {
            Some(time) => &self.with_partition(rows, time)?,
            None => rows,
        };
        let values = self.expression.evaluate(rows)?.into_array(rows.num_rows())?;
        values.as_boolean_opt().cloned().ok_or_else(|| Error::new(ErrorKind::Internal, "the condition is not boolean"))
    }

    fn with_partition(&self, rows: &RecordBatch, time: &str) -> Result<RecordBatch, Error> {
        let times = rows.column_by_name(time).and_then(|times| times.as_primitive_opt::<TimestampMicrosecondType>());
        let times = times.ok_or_else(|| Error::new(ErrorKind::Internal, "rows without times"))?;
        let hours = times.values().iter().map(|time| Hour::of(*time));
        let partition: [ArrayRef; 2] = [
            Arc::new(StringArray::from_iter_values(hours.clone().map(Hour::date))),
            Arc::new(Int32Array::from_iter_values(hours.map(|hour| hour.of_day() as i32))),
        ];
        let rows = RecordBatch::try_new(Arc::clone(&self.schema), [rows.columns(), &partition].concat());
        Ok(rows.map_err(DataFusionError::from)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_a_subquery_in_plain_words() {
        let error = Condition::new(Table::Messages, "pid = 1 or payload in (select 'a')").unwrap_err();
        assert_eq!(error.message, "the condition cannot have a subquery; list its values instead");
    }
}
