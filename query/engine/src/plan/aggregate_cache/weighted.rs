//! Rewrites a partial aggregate over a scan so that the aggregate reads [tallied](crate::scan::objects::search::tally)
//! rows. A tallied row stands for several rows that are equal in all that the query groups by or aggregates, and has
//! their count.
//!
//! For `select logger, count(*) … group by 1`, the scan then returns one row per logger with a count, instead of a row
//! per message. The filters and projections between the aggregate and the scan move into the scan. Each function is
//! replaced by one that computes the same state from the counts:
//!
//! | original | over tallied rows |
//! |---|---|
//! | `count(*)` | `sum(count)` |
//! | `sum(x)` | `sum(x * count)` |
//!
//! The exact time and duration are exceptions, and may differ among the rows behind a tallied row. For `min` and `max`
//! of the time, and the `sum` of the durations, the scan therefore supplies *totals*: the earliest time, the latest
//! time and the summed duration of the rows behind each tallied row.
//!
//! An `unnest` stays between the aggregate and the scan, and repeats each tallied row for the items of its list.
use super::Plan;
use crate::functions::short_circuit::fallible::can_fail_physical;
use crate::scan::objects::ObjectScan;
use crate::scan::objects::search::keys::{is_duration, is_time};
use crate::scan::objects::search::tally::Totals;
use crate::walk::Walk;
use arrow::datatypes::{DataType, Schema, SchemaBuilder, SchemaRef};
use datafusion::common::UnnestOptions;
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::functions_aggregate::sum::sum_udaf;
use datafusion::logical_expr::{AggregateUDF, Operator};
use datafusion::physical_expr::aggregate::{AggregateExprBuilder, AggregateFunctionExpr};
use datafusion::physical_expr::expressions::{BinaryExpr, CaseExpr, CastExpr, Column, IsNotNullExpr, lit};
use datafusion::physical_expr::projection::{ProjectionExpr, ProjectionExprs};
use datafusion::physical_expr::utils::collect_columns;
use datafusion::physical_expr::{PhysicalExpr, ScalarFunctionExpr, split_conjunction};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::aggregates::{AggregateExec, AggregateMode, PhysicalGroupBy};
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::unnest::{ListUnnest, UnnestExec};
use std::sync::Arc;

type Expression = Arc<dyn PhysicalExpr>;

/// The most nodes that an expression may have after *inlining*, which replaces each column with the expression that
/// computes it. Nested projections could otherwise make it grow exponentially.
const INLINED_NODES_MAX: usize = 1_000;

/// Builds a plan over tallied rows that gives the same states as `operators`, which lead from a partial aggregate down
/// to `scan`. Returns `None` if the aggregate distinguishes rows that a tally merges, or has an unsupported function.
pub(super) fn plan(operators: &[Plan], scan: &ObjectScan) -> Option<Plan> {
    let (original, between) = operators.split_first()?;
    let aggregate = original.downcast_ref::<AggregateExec>()?;
    let mut rewrite = Rewrite::new(scan.config().projected_schema().ok()?, scan.config().file_source.projection()?);
    between.iter().rev().try_for_each(|operator| rewrite.add_operator(operator))?;
    let mut keys = Vec::new();
    for (key, name) in aggregate.group_expr().expr() {
        keys.push((rewrite.key(key)?, name.clone()));
    }
    for (function, filter) in aggregate.aggr_expr().iter().zip(aggregate.filter_expr()) {
        rewrite.add_function(function, filter.as_ref())?;
    }
    let mut input = scan.tallied(&ProjectionExprs::new(rewrite.columns), &rewrite.conditions, rewrite.totals)?;
    if let Some(unnest) = rewrite.unnest {
        input = unnest.above(input, &rewrite.schema)?;
    }
    let schema = input.schema();
    let build = |(at, state): (usize, &State)| {
        let builder = AggregateExprBuilder::new(Arc::clone(&state.function), vec![Arc::clone(&state.argument)]);
        builder.schema(Arc::clone(&schema)).alias(format!("state {at}")).build().ok().map(Arc::new)
    };
    let functions = rewrite.states.iter().enumerate().map(build).collect::<Option<_>>()?;
    let filters = rewrite.states.iter().map(|state| state.filter.clone()).collect();
    let key_count = keys.len();
    let groups = PhysicalGroupBy::new_single(keys);
    let partial = AggregateExec::try_new(AggregateMode::Partial, groups, functions, filters, input, schema).ok()?;
    as_states(Arc::new(partial), key_count, &rewrite.states, &original.schema())
}

/// Gives the rewritten aggregate's columns the names of the `original` states, and checks the types. A sum of no rows
/// is null, so a sum that stands for a count gets 0 in place of null.
fn as_states(partial: Plan, key_count: usize, states: &[State], original: &Schema) -> Option<Plan> {
    let schema = partial.schema();
    (schema.fields().len() == key_count + states.len() && schema.fields().len() == original.fields().len())
        .then_some(())?;
    let mut columns = Vec::new();
    for (at, (field, wanted)) in schema.fields().iter().zip(original.fields()).enumerate() {
        let mut column: Expression = Arc::new(Column::new(field.name(), at));
        if at.checked_sub(key_count).is_some_and(|state| states[state].is_count) {
            let has_value: Expression = Arc::new(IsNotNullExpr::new(Arc::clone(&column)));
            column = Arc::new(CaseExpr::try_new(None, vec![(has_value, column)], Some(lit(0_i64))).ok()?);
        }
        (field.data_type() == wanted.data_type()).then_some(())?;
        columns.push(ProjectionExpr::new(column, wanted.name()));
    }
    Some(Arc::new(ProjectionExec::try_new(columns, partial).ok()?))
}

/// An aggregate function over the tallied rows that gives one column of the original aggregate's state.
struct State {
    function: Arc<AggregateUDF>,
    argument: Expression,
    filter: Option<Expression>,
    /// True if the function is a sum that stands for a count, and so must give 0 instead of null.
    is_count: bool,
}

/// The `unnest` of a single list.
struct Unnest {
    /// The list's index in [`Rewrite::columns`].
    list: usize,
    /// The index of a column that is added to [`Rewrite::schema`] to stand for the list's item.
    item: usize,
    options: UnnestOptions,
}

impl Unnest {
    /// Unnests the list in the output of the tallied scan.
    fn above(self, tallied: Plan, with_item: &Schema) -> Option<Plan> {
        let mut fields = tallied.schema().fields().to_vec();
        fields[self.list] = Arc::new(with_item.field(self.item).clone().with_name(self.list.to_string()));
        let lists = vec![ListUnnest { index_in_input_schema: self.list, depth: 1 }];
        let unnest = UnnestExec::new(tallied, lists, Vec::new(), Arc::new(Schema::new(fields)), self.options).ok()?;
        Some(Arc::new(unnest))
    }
}

/// A rewrite in progress, which takes in the operators from the scan upwards. The expressions in `input`, `conditions`
/// and `columns` refer to the original scan's output, which `schema` describes.
struct Rewrite {
    schema: SchemaRef,
    /// The original scan's output columns, as expressions over the table's columns.
    scanned: ProjectionExprs,
    /// The output columns of the operator that was added last, as expressions over the scan's output.
    input: ProjectionExprs,
    /// The conditions of the filters so far, which move into the scan.
    conditions: Vec<Expression>,
    /// The columns that the tallied scan returns. Column 0 is the count.
    columns: Vec<ProjectionExpr>,
    /// Which of `columns` hold the count and the totals.
    totals: Totals,
    /// The functions of the new aggregate.
    states: Vec<State>,
    unnest: Option<Unnest>,
}

impl Rewrite {
    fn new(schema: SchemaRef, scanned: &ProjectionExprs) -> Rewrite {
        Rewrite {
            input: ProjectionExprs::from_indices(&Vec::from_iter(0..schema.fields().len()), &schema),
            schema,
            scanned: scanned.clone(),
            conditions: Vec::new(),
            columns: vec![ProjectionExpr::new(lit(1_i64), "0")],
            totals: Totals::default(),
            states: Vec::new(),
            unnest: None,
        }
    }

    /// Rewrites an expression over the last operator's output into one that the scan can evaluate. Returns `None` if
    /// the expression needs an unnested item.
    fn inline(&self, expr: &Expression) -> Option<Expression> {
        self.inline_with_item(expr).filter(|inlined| !self.has_item(inlined))
    }

    fn has_item(&self, expr: &Expression) -> bool {
        let Some(unnest) = &self.unnest else { return false };
        collect_columns(expr).iter().any(|column| column.index() == unnest.item)
    }

    fn inline_with_item(&self, expr: &Expression) -> Option<Expression> {
        let inlined = self.input.unproject_expr(expr).ok()?;
        let mut nodes = 0;
        let count = |_: &Expression| {
            nodes += 1;
            Ok(if nodes > INLINED_NODES_MAX { TreeNodeRecursion::Stop } else { TreeNodeRecursion::Continue })
        };
        (inlined.walk(count).ok()? != TreeNodeRecursion::Stop).then_some(())?;
        // The unnest drops the rows with an empty list, so the original plan never evaluates the expression for them.
        // The scan would, so an expression that can fail must not move there.
        let may_fail_anew = self.unnest.is_some() && can_fail_physical(&inlined, &self.schema) && !is_bucket(&inlined);
        (!may_fail_anew).then_some(inlined)
    }

    fn add_operator(&mut self, operator: &Plan) -> Option<()> {
        if let Some(projection) = operator.downcast_ref::<ProjectionExec>() {
            let inline = |it: &ProjectionExpr| Some(ProjectionExpr::new(self.inline_with_item(&it.expr)?, &it.alias));
            self.input = ProjectionExprs::new(projection.expr().iter().map(inline).collect::<Option<Vec<_>>>()?);
            return Some(());
        }
        if let Some(unnest) = operator.downcast_ref::<UnnestExec>() {
            return self.add_unnest(unnest);
        }
        let filter = operator.downcast_ref::<FilterExec>()?;
        for condition in split_conjunction(filter.predicate()) {
            // The scan chooses the order of its conditions. One that can fail, such as a cast, could then run before
            // the condition that excludes the rows on which it fails. So give up the rewrite.
            let condition = self.inline(condition).filter(|it| !can_fail_physical(it, &self.schema))?;
            self.conditions.push(condition);
        }
        if let Some(kept) = filter.projection().as_ref() {
            let all = Vec::from_iter(self.input.iter().cloned());
            self.input = ProjectionExprs::new(kept.iter().map(|at| all[*at].clone()));
        }
        Some(())
    }

    fn add_unnest(&mut self, unnest: &UnnestExec) -> Option<()> {
        let &[ListUnnest { index_in_input_schema: at, depth: 1 }] = unnest.list_column_indices() else { return None };
        (self.unnest.is_none() && unnest.struct_column_indices().is_empty()).then_some(())?;
        let field = Arc::clone(unnest.schema().fields().get(at)?);
        let item = self.schema.fields().len();
        let mut input = Vec::from_iter(self.input.iter().cloned());
        let list = std::mem::replace(&mut input.get_mut(at)?.expr, Arc::new(Column::new(field.name(), item)));
        self.unnest = Some(Unnest { list: self.columns.len(), item, options: unnest.options().clone() });
        self.column(list);
        self.input = ProjectionExprs::new(input);
        let mut schema = SchemaBuilder::from(self.schema.fields());
        schema.push(field);
        self.schema = Arc::new(schema.finish());
        Some(())
    }

    /// Adds a grouping key to the scan's columns, and returns the key in terms of the new columns.
    ///
    /// The scan cannot compute a key that uses an unnested item. For `logger || item`, only `logger` is added, and the
    /// aggregate does the concatenation.
    fn key(&mut self, key: &Expression) -> Option<Expression> {
        let key = self.inline_with_item(key)?;
        if !self.has_item(&key) {
            return Some(self.column(key));
        }
        let list = self.unnest.as_ref()?.list;
        let replaced = key.rewrite_down(|node| {
            let replacement = match self.has_item(&node) {
                true if node.is::<Column>() => reference(list),
                false if !collect_columns(&node).is_empty() => self.column(node),
                _ => return Ok(Transformed::no(node)),
            };
            Ok(Transformed::new(replacement, true, TreeNodeRecursion::Jump))
        });
        Some(replaced.ok()?.data)
    }

    /// Adds a column to the scan, and returns the reference to it.
    fn column(&mut self, expr: Expression) -> Expression {
        let at = self.columns.len();
        self.columns.push(ProjectionExpr::new(expr, at.to_string()));
        reference(at)
    }

    /// Returns a reference to one of the scan's totals. On first use, `expr` is added as that total's column.
    fn total(&mut self, which: fn(&mut Totals) -> &mut Option<usize>, expr: Expression) -> Expression {
        if let Some(known) = *which(&mut self.totals) {
            return reference(known);
        }
        *which(&mut self.totals) = Some(self.columns.len());
        self.column(expr)
    }

    /// Adds the states that replace one aggregate function. Returns `None` if the function is not supported.
    fn add_function(&mut self, function: &AggregateFunctionExpr, filter: Option<&Expression>) -> Option<()> {
        let [argument] = &function.expressions()[..] else { return None };
        let argument = self.inline(argument).filter(|_| !function.is_distinct())?;
        let filter = match filter {
            // The scan would compute the argument even for the rows that the filter is meant to exclude.
            Some(_) if can_fail_physical(&argument, &self.schema) => return None,
            Some(filter) => Some(self.column(self.inline(filter)?)),
            None => None,
        };
        let is_float = argument.data_type(&self.schema).ok()? == DataType::Float64;
        let count = reference(self.totals.count);
        let cast = |to: DataType| Arc::new(CastExpr::new(Arc::clone(&count), to, None)) as Expression;
        let sum = |argument, filter| State { function: sum_udaf(), argument, filter, is_count: false };
        match function.fun().name() {
            "count" => {
                let has_value = self.column(Arc::new(IsNotNullExpr::new(argument)));
                self.states.push(State { is_count: true, ..sum(Arc::clone(&count), Some(and(has_value, filter))) });
            }
            name @ ("sum" | "avg") if is_float => {
                // The scan has already summed the durations of each tallied row. Any other value is the same in all the
                // rows behind a tallied row, and is multiplied by their count.
                let is_summed = is_duration(&self.scanned.unproject_expr(&argument).ok()?);
                let value = match is_summed {
                    true => self.total(|totals| &mut totals.duration, argument),
                    false => self.column(argument),
                };
                if name == "avg" {
                    let has_value = Arc::new(IsNotNullExpr::new(Arc::clone(&value)));
                    self.states.push(sum(cast(DataType::UInt64), Some(and(has_value, filter.clone()))));
                }
                let of_all: Expression = match is_summed {
                    true => value,
                    false => Arc::new(BinaryExpr::new(value, Operator::Multiply, cast(DataType::Float64))),
                };
                self.states.push(sum(of_all, filter));
            }
            name @ ("min" | "max") => {
                let argument = match (is_time(&argument), name) {
                    (true, "min") => self.total(|totals| &mut totals.earliest, argument),
                    (true, _) => self.total(|totals| &mut totals.latest, argument),
                    (false, _) => self.column(argument),
                };
                self.states.push(State { function: Arc::new(function.fun().clone()), ..sum(argument, filter) });
            }
            _ => return None,
        }
        Some(())
    }
}

/// True for a call that only rounds a row's time down, even if the result is then given a zone.
fn is_bucket(expr: &Expression) -> bool {
    let is_to_time = |cast: &&CastExpr| matches!(cast.cast_type(), DataType::Timestamp(..));
    let expr = expr.downcast_ref::<CastExpr>().filter(is_to_time).map_or(expr, CastExpr::expr);
    let name = expr.downcast_ref::<ScalarFunctionExpr>().map(ScalarFunctionExpr::name);
    matches!(name, Some("time_bucket" | "calendar_bucket" | "date_bin" | "date_trunc"))
        && collect_columns(expr).iter().all(|column| column.name() == "timestamp")
}

fn reference(column: usize) -> Expression {
    Arc::new(Column::new(&column.to_string(), column))
}

fn and(condition: Expression, other: Option<Expression>) -> Expression {
    other.into_iter().fold(condition, |one, other| Arc::new(BinaryExpr::new(one, Operator::And, other)))
}
