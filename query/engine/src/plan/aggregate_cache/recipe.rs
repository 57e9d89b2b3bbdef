//! Describes what a partial aggregate computes, in a form that can be compared between queries. This description, the
//! *recipe*, is part of the key under which the aggregate's result is cached.
//!
//! A recipe lists the steps from a partial aggregate down to its scan. Comparisons of the time column with constants
//! are taken out. So `select count(*) … where timestamp >= '10:00'` has the same recipe as that query with `'10:05'`.
//!
//! Only operators and expressions on an allow-list are accepted. A computation that depends on more than the row itself
//! has no recipe, and is never cached. Examples are `random()`, a subquery, a limit, and a filter
//! that DataFusion changes while the query runs.
use super::Plan;
use super::time_range::TimeRange;
use crate::functions::short_circuit::ShortCircuit;
use crate::scan::objects::ObjectScan;
use crate::walk::Walk;
use arrow::datatypes::SchemaRef;
use datafusion::common::tree_node::Transformed;
use datafusion::common::{ScalarValue, UnnestOptions};
use datafusion::error::Result;
use datafusion::logical_expr::Volatility;
use datafusion::physical_expr::aggregate::AggregateFunctionExpr;
use datafusion::physical_expr::expressions::{
    BinaryExpr, CaseExpr, CastExpr, Column, InListExpr, IsNotNullExpr, IsNullExpr, LikeExpr, Literal, NegativeExpr,
    NotExpr, TryCastExpr, lit,
};
use datafusion::physical_expr::{PhysicalExpr, ScalarFunctionExpr, split_conjunction};
use datafusion::physical_plan::aggregates::{AggregateExec, AggregateMode};
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::unnest::{ListUnnest, UnnestExec};
use datafusion::physical_plan::{ExecutionPlanProperties, Partitioning};
use sha2::{Digest, Sha256};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

type Expression = Arc<dyn PhysicalExpr>;

/// Estimated memory of one node of an expression, without the value of a literal.
const NODE_BYTES: usize = 256;

/// The steps from a partial aggregate down to its scan. Equal recipes give equal results over the same stored files.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Recipe {
    /// A hash of the expressions without their time constants. The hash is compared first, since most recipes differ
    /// only in some constant.
    hash: u64,
    steps: Vec<(Step, Vec<Expression>)>,
    /// The estimated memory of the recipe.
    pub(super) bytes: usize,
}

/// What a step does with its expressions.
#[derive(Debug, Clone, PartialEq)]
enum Step {
    Group { output: SchemaRef },
    Aggregate { function: Arc<AggregateFunctionExpr>, is_distinct: bool, ignores_nulls: bool },
    Filter { columns: Option<Vec<usize>> },
    Project,
    Unnest { lists: Vec<ListUnnest>, structs: Vec<usize>, options: UnnestOptions },
    Scan { table: SchemaRef },
}

/// The conditions on time that were taken out of a recipe.
#[derive(Debug)]
pub(super) struct Times {
    /// The time range that the recipe's filters keep.
    pub(super) time_range: TimeRange,
    /// For each other comparison of the time column with a constant, such as one in a selected column or under `or`,
    /// the time range in which the comparison is true.
    pub(super) comparisons: Vec<TimeRange>,
}

impl Times {
    pub(super) fn is_empty(&self) -> bool {
        self.time_range == TimeRange::ALWAYS && self.comparisons.is_empty()
    }

    /// Records each comparison of the time column with a constant, and replaces the constant with 0, so that recipes
    /// that differ only in such constants are equal.
    fn take_comparisons(&mut self, expression: Expression, is_time: &dyn Fn(&Column) -> bool) -> Result<Expression> {
        let rewritten = expression.rewrite_up(|node| {
            let Some(time_range) = TimeRange::of_predicate(&node, is_time) else { return Ok(Transformed::no(node)) };
            self.comparisons.push(time_range);
            let time = Arc::clone(node.children()[0]);
            let zero = lit(ScalarValue::TimestampMicrosecond(Some(0), Some("UTC".into())));
            node.with_new_children(vec![time, zero]).map(Transformed::yes)
        });
        Ok(rewritten?.data)
    }
}

impl Recipe {
    /// Starts a recipe for a partial aggregate that promises nothing about the order or the partitioning of its output,
    /// since cached results could not keep such a promise. Returns `None` for any other operator.
    pub(super) fn of_aggregate(plan: &Plan) -> Option<Recipe> {
        let aggregate = plan.downcast_ref::<AggregateExec>()?;
        let is_plain = *aggregate.mode() == AggregateMode::Partial
            && aggregate.limit_options().is_none()
            && aggregate.group_expr().is_single()
            && aggregate.aggr_expr().iter().all(|function| function.order_bys().is_empty());
        let is_unordered = plan.output_ordering().is_none()
            && matches!(
                plan.output_partitioning(),
                Partitioning::UnknownPartitioning(_) | Partitioning::RoundRobinBatch(_)
            );
        if !is_plain || !is_unordered {
            return None;
        }
        let mut recipe =
            Recipe::default().then(Step::Group { output: plan.schema() }, aggregate.group_expr().input_exprs())?;
        for (function, filter) in aggregate.aggr_expr().iter().zip(aggregate.filter_expr()) {
            // DataFusion ignores these two properties when it compares aggregate functions, so record them separately.
            let is_distinct = function.is_distinct();
            let ignores_nulls = function.ignore_nulls();
            let step = Step::Aggregate { function: Arc::clone(function), is_distinct, ignores_nulls };
            recipe = recipe.then(step, function.expressions().into_iter().chain(filter.clone()))?;
        }
        Some(recipe)
    }

    /// Adds a filter, projection or unnest, all of which treat each row independently. Returns `None` for any other
    /// operator.
    pub(super) fn with_operator(&self, plan: &Plan) -> Option<Recipe> {
        if plan.fetch().is_some() {
            return None;
        }
        if let Some(filter) = plan.downcast_ref::<FilterExec>() {
            let columns = filter.projection().as_ref().map(|columns| columns.to_vec());
            return self.clone().then(Step::Filter { columns }, [Arc::clone(filter.predicate())]);
        }
        if let Some(projection) = plan.downcast_ref::<ProjectionExec>() {
            return self.clone().then(Step::Project, projection.expr().iter().map(|column| Arc::clone(&column.expr)));
        }
        let unnest = plan.downcast_ref::<UnnestExec>()?;
        let lists = unnest.list_column_indices().to_vec();
        let structs = unnest.struct_column_indices().to_vec();
        self.clone().then(Step::Unnest { lists, structs, options: unnest.options().clone() }, [])
    }

    /// Adds the scan, with the projection and the filter that were pushed into it.
    pub(super) fn with_scan(&self, scan: &ObjectScan) -> Option<Recipe> {
        if scan.config().limit.is_some() {
            return None;
        }
        let source = &scan.config().file_source;
        let columns = source.projection()?.iter().map(|column| Arc::clone(&column.expr));
        let table = Arc::clone(source.table_schema().table_schema());
        let filters = source.filter().into_iter().chain(scan.conditions().iter().cloned());
        self.clone().then(Step::Project, columns)?.then(Step::Scan { table }, filters)
    }

    /// Takes out the comparisons of the scan's column `time` with constants. Returns the remaining recipe, and the time
    /// ranges of the comparisons.
    pub(super) fn without_times(&self, time: &str) -> Result<(Recipe, Times)> {
        let mut recipe = self.clone();
        let mut times = Times { time_range: TimeRange::ALWAYS, comparisons: Vec::new() };
        // The indexes of the time column in the current step's input. `None` at the scan, whose expressions refer to
        // the column by name.
        let mut places: Option<Vec<usize>> = None;
        for (step, expressions) in recipe.steps.iter_mut().rev() {
            let is_time = |column: &Column| match &places {
                Some(places) => places.contains(&column.index()),
                None => column.name() == time,
            };
            if matches!(step, Step::Scan { .. } | Step::Filter { .. }) {
                let mut others = Vec::new();
                for predicate in expressions.iter().flat_map(split_conjunction) {
                    match TimeRange::of_predicate(predicate, is_time) {
                        Some(kept) => times.time_range = times.time_range.and(kept),
                        None => others.push(Arc::clone(predicate)),
                    }
                }
                *expressions = others;
            }
            for expression in expressions.iter_mut() {
                *expression = times.take_comparisons(Arc::clone(expression), &is_time)?;
            }
            // Find which of this step's output columns are the time column, for the step above.
            let outputs: Vec<bool> = match step {
                Step::Scan { .. } | Step::Filter { columns: None } => continue,
                Step::Filter { columns: Some(columns) } => {
                    columns.iter().map(|at| places.as_ref().is_some_and(|places| places.contains(at))).collect()
                }
                Step::Project => {
                    expressions.iter().map(|it| it.downcast_ref::<Column>().is_some_and(is_time)).collect()
                }
                Step::Unnest { .. } | Step::Aggregate { .. } | Step::Group { .. } => break,
            };
            places = Some((0..outputs.len()).filter(|at| outputs[*at]).collect());
        }
        let mut hasher = DefaultHasher::new();
        recipe.steps.iter().for_each(|(_, expressions)| expressions.hash(&mut hasher));
        recipe.hash = hasher.finish();
        Ok((recipe, times))
    }

    /// Returns a digest that is equal for equal recipes, in all processes of one program.
    ///
    /// An expression's text has its operators, names and constants, and its hash adds what the text leaves out. Its
    /// `Debug` form will not do, since that of a `case` lists a hash table in random order.
    pub(super) fn digest(&self) -> [u8; 32] {
        let mut text = String::new();
        let mut hasher = DefaultHasher::new();
        for (step, expressions) in &self.steps {
            let mut expressions = expressions.clone();
            text += &match step {
                Step::Aggregate { function, is_distinct, ignores_nulls } => {
                    function.fun().hash(&mut hasher);
                    expressions.extend(function.expressions());
                    format!("\n{:?} {is_distinct} {ignores_nulls}", function.field())
                }
                _ => format!("\n{step:?}"),
            };
            text.extend(expressions.iter().map(|expression| format!("\n{expression}")));
            expressions.hash(&mut hasher);
        }
        Sha256::new().chain_update(text).chain_update(hasher.finish().to_le_bytes()).finalize().into()
    }

    fn then(mut self, step: Step, expressions: impl IntoIterator<Item = Expression>) -> Option<Recipe> {
        let expressions: Vec<Expression> = expressions.into_iter().collect();
        self.bytes += NODE_BYTES + expressions.iter().map(bytes_if_pure).sum::<Option<usize>>()?;
        self.steps.push((step, expressions));
        Some(self)
    }
}

/// The estimated memory of an expression, or `None` if its value may depend on more than the row.
fn bytes_if_pure(expression: &Expression) -> Option<usize> {
    if let Some(literal) = expression.downcast_ref::<Literal>() {
        return Some(NODE_BYTES + literal.value().size());
    }
    let is_immutable = |call: &ScalarFunctionExpr| call.fun().signature().volatility == Volatility::Immutable;
    let is_pure = expression.is::<Column>()
        || expression.is::<BinaryExpr>()
        || expression.is::<CaseExpr>()
        || expression.is::<CastExpr>()
        || expression.is::<InListExpr>()
        || expression.is::<IsNotNullExpr>()
        || expression.is::<IsNullExpr>()
        || expression.is::<LikeExpr>()
        || expression.is::<NegativeExpr>()
        || expression.is::<NotExpr>()
        || expression.is::<ShortCircuit>()
        || expression.is::<TryCastExpr>()
        || expression.downcast_ref::<ScalarFunctionExpr>().is_some_and(is_immutable);
    let operands = expression.children().into_iter().map(bytes_if_pure).sum::<Option<usize>>()?;
    is_pure.then_some(NODE_BYTES + operands)
}
