//! Makes `max(fields['took'])` the text of the largest number, if the query compares it with a number.
//!
//! The comparison may be far from the call, behind aliases, subqueries and joins. So each text that is compared with a
//! number is followed back to where it is computed. Recursion is bounded by the limits on the depth of plans and
//! expressions.
use super::operands;
use crate::functions::operators::number_order::{add_prefix, remove_prefix};
use crate::plan::corrections::{functions, map_expressions, replace_functions};
use crate::walk::Walk;
use datafusion::common::tree_node::Transformed;
use datafusion::common::{Column, DFSchema};
use datafusion::error::Result;
use datafusion::logical_expr::expr::{InSubquery, SetComparison};
use datafusion::logical_expr::utils::grouping_set_to_exprlist;
use datafusion::logical_expr::{Distinct, Expr, ExprSchemable, LogicalPlan, Subquery};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The functions and aggregates whose result is one of the values that they are given.
const CHOOSING: [&str; 5] = ["coalesce", "greatest", "least", "nullif", "nvl"];
const PICKING: [&str; 8] = ["any_value", "first_value", "lag", "last_value", "lead", "max", "min", "nth_value"];

/// True for an aggregate or window with a `min` or `max` of texts.
pub(in crate::plan::corrections) fn has_any(node: &LogicalPlan) -> bool {
    functions(node).iter().any(|function| is_extreme_of_texts(function, node.inputs()[0].schema()))
}

/// Corrects the extremes that a node, as it was written, compares with numbers.
pub(in crate::plan::corrections) fn correct(node: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    let mut numbers = Numbers::default();
    let node = map_expressions(node, |expr, schema| {
        expr.rewrite_up(|mut part| numbers.add_compared(&mut part, schema).map(|()| Transformed::yes(part)))
    })?;
    numbers.correct_inputs(node.data).map(Transformed::yes)
}

/// The columns of a node's inputs that are meant as numbers.
#[derive(Default)]
struct Numbers(Vec<Column>);

impl Numbers {
    /// Adds the operands of a comparison that has a number.
    fn add_compared(&mut self, test: &mut Expr, schema: &DFSchema) -> Result<()> {
        let is_number = |value: &Expr| value.get_type(schema).is_ok_and(|kind| kind.is_numeric());
        if let Expr::InSubquery(InSubquery { expr: value, subquery, .. })
        | Expr::SetComparison(SetComparison { expr: value, subquery, .. }) = test
        {
            if subquery.subquery.schema().fields().iter().any(|field| field.data_type().is_numeric()) {
                return self.add(value);
            }
            return if is_number(value) { correct_subquery(subquery) } else { Ok(()) };
        }
        let values = operands(test);
        if values.iter().any(|value| is_number(value)) {
            values.into_iter().try_for_each(|value| self.add(value))?;
        }
        Ok(())
    }

    /// Adds the columns that a value may be a copy of. Its subqueries are corrected at once.
    fn add(&mut self, value: &mut Expr) -> Result<()> {
        match value {
            Expr::Column(column) => self.0.push(column.clone()),
            Expr::Alias(alias) => self.add(&mut alias.expr)?,
            Expr::ScalarSubquery(subquery) => correct_subquery(subquery)?,
            Expr::ScalarFunction(call) if CHOOSING.contains(&call.name()) => {
                call.args.iter_mut().try_for_each(|argument| self.add(argument))?;
            }
            Expr::Case(case) => {
                let mut results = case.when_then_expr.iter_mut().map(|(_, then)| then).chain(&mut case.else_expr);
                results.try_for_each(|result| self.add(result))?;
            }
            other => {
                if let Some((_, argument)) = call_in(other).filter(|(name, _)| PICKING.contains(name)) {
                    self.add(&mut argument.clone())?;
                }
            }
        }
        Ok(())
    }

    fn correct_inputs(&self, node: LogicalPlan) -> Result<LogicalPlan> {
        if self.0.is_empty() {
            return Ok(node);
        }
        let corrected = node.rewrite_children(|input| {
            let places = self.0.iter().filter_map(|column| input.schema().maybe_index_of_column(column)).collect();
            correct_columns(input, &places).map(Transformed::yes)
        });
        Ok(corrected?.data)
    }
}

fn correct_subquery(subquery: &mut Subquery) -> Result<()> {
    let places = (0..subquery.subquery.schema().fields().len()).collect();
    subquery.subquery = Arc::new(correct_columns(LogicalPlan::clone(&subquery.subquery), &places)?);
    Ok(())
}

/// Corrects the extremes that a plan returns in these places.
fn correct_columns(mut plan: LogicalPlan, places: &BTreeSet<usize>) -> Result<LogicalPlan> {
    if matches!(plan, LogicalPlan::SubqueryAlias(_) | LogicalPlan::Union(_)) {
        return Ok(plan.rewrite_children(|input| correct_columns(input, places).map(Transformed::yes))?.data);
    }
    let mut numbers = Numbers::default();
    let first_function = plan.schema().fields().len() - functions(&plan).len();
    for &at in places {
        match &mut plan {
            LogicalPlan::Projection(projection) => numbers.add(&mut projection.expr[at])?,
            LogicalPlan::Distinct(Distinct::On(distinct)) => numbers.add(&mut distinct.select_expr[at])?,
            node if at >= first_function => numbers.add(&mut functions(node)[at - first_function].clone())?,
            LogicalPlan::Aggregate(aggregate) => {
                if let Some(&key) = grouping_set_to_exprlist(&aggregate.group_expr)?.get(at) {
                    numbers.add(&mut key.clone())?;
                }
            }
            node => numbers.0.push(Column::from(node.schema().qualified_field(at))),
        }
    }
    let replace = |at: usize, function: &Expr, schema: &DFSchema| {
        (places.contains(&at) && is_extreme_of_texts(function, schema)).then(|| with_prefixes(function))
    };
    Ok(replace_functions(numbers.correct_inputs(plan)?, "numeric", replace, remove_prefix)?.data)
}

/// The name and the first argument of an aggregate or window function.
fn call_in(function: &Expr) -> Option<(&str, &Expr)> {
    match function {
        Expr::Alias(alias) => call_in(&alias.expr),
        Expr::AggregateFunction(call) => Some((call.func.name(), call.params.args.first()?)),
        Expr::WindowFunction(call) => Some((call.fun.name(), call.params.args.first()?)),
        _ => None,
    }
}

fn is_extreme_of_texts(function: &Expr, schema: &DFSchema) -> bool {
    matches!(call_in(function), Some(("min" | "max", value)) if value.get_type(schema).is_ok_and(|it| it.is_string()))
}

fn with_prefixes(extreme: &Expr) -> Expr {
    let mut extreme = extreme.clone().unalias();
    let arguments = match &mut extreme {
        Expr::AggregateFunction(call) => &mut call.params.args,
        Expr::WindowFunction(call) => &mut call.params.args,
        _ => return extreme,
    };
    *arguments = arguments.drain(..).map(add_prefix).collect();
    extreme
}
