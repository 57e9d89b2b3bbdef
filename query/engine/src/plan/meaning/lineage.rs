//! Follows each column of a plan back to the aggregates and stored fields that the column is computed from.
//!
//! The walk gives each column an [`Origin`], which answers three questions:
//!
//! - Is the value a count or a sum? In `select n * 8 from (select count(*) as n from messages)`, the result still adds
//!   up like a count, which charts and alerts need to know.
//! - Which stored columns does the value come from, whatever the query has renamed it to?
//! - Is the value the text of a map field or of a JSON value? Such a text often holds a number.
//!
//! Recursion is bounded by the limits on the depth of plans and expressions.
use super::measure::Measure;
use super::source::Source;
use crate::functions::operators::number_order::{FROM_KEY, TO_KEY};
use crate::functions::operators::{named_cast, quotient};
use crate::plan::operands::{is_local, text};
use crate::walk::Walk;
use arrow::datatypes::DataType;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::common::{Column, DFSchema};
use datafusion::logical_expr::expr::{Exists, InSubquery, SetComparison, WindowFunction};
use datafusion::logical_expr::utils::grouping_set_to_exprlist;
use datafusion::logical_expr::{
    Aggregate, Cast, Distinct, Expr, ExprSchemable, LogicalPlan, Operator, TableType, TryCast, WindowFunctionDefinition,
};
use std::cell::OnceCell;

/// The aggregates that count or sum.
const ADDING: [&str; 5] = ["count", "sum", "approx_distinct", "hashed_distinct", "regr_count"];
/// The other aggregates whose result grows with each row.
const COLLECTING: [&str; 2] = ["array_agg", "string_agg"];
/// The aggregates and window functions, besides `min` and `max`, that return one of their input values.
const PICKING: [&str; 8] = ["any_value", "arg_max", "arg_min", "first_value", "lag", "last_value", "lead", "nth_value"];
/// The functions that take a value out of JSON as a text.
const READING_JSON: [&str; 3] = ["json_get", "json_get_json", "json_get_str"];
/// The functions that return their first argument's text, or a part of it.
const PASSING_TEXT: [&str; 13] = [
    "array_element",
    "btrim",
    "left",
    "lower",
    "ltrim",
    "regexp_extract",
    "regexp_replace",
    "replace",
    "right",
    "rtrim",
    "split_part",
    "substr",
    "upper",
];

/// What is known of a column or an expression.
#[derive(Debug, Clone, Default)]
pub(super) struct Origin {
    /// Whether the value is a count or a sum (`adds_up`), is computed from one (`grows`), or covers the query's whole
    /// time range rather than one time bucket (`is_total`).
    pub(super) measure: Measure,
    /// True if the value depends on no column.
    is_constant: bool,
    /// What is known of the stored columns that the value comes from.
    source: Source,
}

impl Origin {
    /// Returns the origin of a value that is computed from `parts`, or is any one of them.
    fn of_all(parts: &[Origin]) -> Origin {
        let is_constant = parts.iter().all(|part| part.is_constant);
        let measure = Measure {
            grows: parts.iter().any(|part| part.measure.grows),
            adds_up: !is_constant && parts.iter().all(|part| part.measure.adds_up || part.is_constant),
            is_total: !is_constant && parts.iter().all(|part| part.measure.is_total || part.is_constant),
        };
        let source = parts.iter().map(|part| part.source).reduce(Source::or).unwrap_or_default();
        Origin { measure, is_constant, source }
    }
}

/// The columns that the expressions of a node refer to.
struct Input<'p> {
    schema: &'p DFSchema,
    columns: Vec<Origin>,
}

impl Input<'_> {
    fn find(&self, column: &Column) -> Option<Origin> {
        self.columns.get(self.schema.maybe_index_of_column(column)?).cloned()
    }
}

/// The plans whose columns a node's expressions may refer to: the node's inputs, and the inputs of enclosing queries.
#[derive(Default)]
pub(crate) struct Scope<'o> {
    outer: Option<&'o Scope<'o>>,
    /// Each input, with the origins of its columns. Few expressions need the origins, so they are computed on demand.
    inputs: Vec<(LogicalPlan, OnceCell<Vec<Origin>>)>,
}

impl<'o> Scope<'o> {
    pub(crate) fn within(outer: &'o Scope<'o>) -> Scope<'o> {
        Scope { outer: Some(outer), inputs: Vec::new() }
    }

    pub(crate) fn add(&mut self, input: LogicalPlan) {
        self.inputs.push((input, OnceCell::new()));
    }

    pub(crate) fn source_of(&self, expr: &Expr) -> Source {
        let no_columns = Input { schema: &DFSchema::empty(), columns: Vec::new() };
        Lineage { scope: Some(self) }.of_expr(expr, &no_columns).source
    }

    fn find(&self, column: &Column) -> Option<Origin> {
        for (input, origins) in &self.inputs {
            if let Some(at) = input.schema().maybe_index_of_column(column) {
                let follow = || Lineage { scope: self.outer }.of_plan(input);
                return origins.get_or_init(follow).get(at).cloned();
            }
        }
        self.outer?.find(column)
    }
}

/// A walk through a plan, which computes origins.
#[derive(Default)]
pub(super) struct Lineage<'s> {
    /// Resolves the columns that come from outside the walked plan.
    scope: Option<&'s Scope<'s>>,
}

impl Lineage<'_> {
    /// Returns the origin of each of the plan's columns.
    pub(super) fn of_plan(&self, plan: &LogicalPlan) -> Vec<Origin> {
        let inputs = plan.inputs().into_iter().map(|it| Input { schema: it.schema(), columns: self.of_plan(it) });
        let inputs: Vec<Input> = inputs.collect();
        match (plan, inputs.as_slice()) {
            (LogicalPlan::Projection(projection), [input]) => self.of_each(&projection.expr, input),
            (LogicalPlan::Aggregate(aggregate), [input]) => self.of_aggregate(aggregate, input),
            (LogicalPlan::Window(window), [input]) => {
                [input.columns.clone(), self.of_each(&window.window_expr, input)].concat()
            }
            (LogicalPlan::Distinct(Distinct::On(distinct)), [input]) => self.of_each(&distinct.select_expr, input),
            (LogicalPlan::Filter(_) | LogicalPlan::Sort(_) | LogicalPlan::SubqueryAlias(_), [input]) => {
                input.columns.clone()
            }
            (LogicalPlan::Union(_) | LogicalPlan::RecursiveQuery(_), _) => {
                let nth = |at: usize| Vec::from_iter(inputs.iter().filter_map(|input| input.columns.get(at).cloned()));
                (0..plan.schema().fields().len()).map(|at| Origin::of_all(&nth(at))).collect()
            }
            (LogicalPlan::Unnest(unnest), [input]) => {
                unnest.dependency_indices.iter().map(|at| input.columns.get(*at).cloned().unwrap_or_default()).collect()
            }
            // Skip temporary tables, which hold the rows of a `WITH RECURSIVE`. The query chose their column names, so
            // a name there does not identify a stored column.
            (LogicalPlan::TableScan(scan), []) if scan.source.table_type() != TableType::Temporary => {
                let fields = plan.schema().fields().iter();
                fields.map(|field| Origin { source: Source::from_column(field), ..Origin::default() }).collect()
            }
            (_, []) => vec![Origin::default(); plan.schema().fields().len()],
            _ => {
                let passed_on = |column: &Column| inputs.iter().find_map(|input| input.find(column));
                plan.schema().columns().iter().map(|column| passed_on(column).unwrap_or_default()).collect()
            }
        }
    }

    fn of_each(&self, expressions: &[Expr], input: &Input) -> Vec<Origin> {
        expressions.iter().map(|expr| self.of_expr(expr, input)).collect()
    }

    fn of_aggregate(&self, aggregate: &Aggregate, input: &Input) -> Vec<Origin> {
        let keys = grouping_set_to_exprlist(&aggregate.group_expr).unwrap_or_default();
        let mut columns: Vec<Origin> = keys.into_iter().map(|key| self.of_expr(key, input)).collect();
        // An aggregate with grouping sets has one more column, which identifies the set.
        columns.resize(aggregate.schema.fields().len() - aggregate.aggr_expr.len(), Origin::default());
        for mut column in self.of_each(&aggregate.aggr_expr, input) {
            column.measure.is_total |= aggregate.group_expr.is_empty();
            columns.push(column);
        }
        columns
    }

    fn of_expr(&self, expr: &Expr, input: &Input) -> Origin {
        if let Expr::Column(column) | Expr::OuterReferenceColumn(_, column) = expr
            && let Some(origin) = input.find(column).or_else(|| self.scope?.find(column))
        {
            return origin;
        }
        match expr {
            Expr::Column(_) => return Origin::default(),
            Expr::Literal(value, _) if value.is_null() => {
                return Origin { source: Source::from_null(), ..Origin::of_all(&[]) };
            }
            Expr::Alias(alias) => return self.of_expr(&alias.expr, input),
            Expr::ScalarSubquery(it) => {
                let mut value = self.of_plan(&it.subquery).into_iter().next().unwrap_or_default();
                value.measure.is_total = it.outer_ref_columns.is_empty();
                return value;
            }
            Expr::AggregateFunction(call) => return self.of_aggregate_call(call.func.name(), &call.params.args, input),
            Expr::WindowFunction(call) => return self.of_window_call(call, input),
            // The conditions of a CASE only choose among the results, so most of the origin comes from the results.
            Expr::Case(case) => {
                let results = case.when_then_expr.iter().map(|(_, then)| then).chain(&case.else_expr);
                let results = Origin::of_all(&Vec::from_iter(results.map(|result| self.of_expr(result, input))));
                let conditions = case.expr.iter().chain(case.when_then_expr.iter().map(|(when, _)| when));
                let conditions = Vec::from_iter(conditions.map(|it| self.of_expr(it, input)));
                let Origin { mut measure, is_constant, .. } =
                    Origin::of_all(&[results.clone(), Origin::of_all(&conditions)]);
                measure.adds_up = results.measure.adds_up;
                return Origin { measure, is_constant, ..results };
            }
            _ => (),
        }
        let mut operands = Vec::new();
        // The closure cannot fail.
        _ = expr.walk_children(|operand| {
            operands.push(self.of_expr(operand, input));
            Ok(TreeNodeRecursion::Continue)
        });
        if let Expr::Exists(Exists { subquery, .. })
        | Expr::InSubquery(InSubquery { subquery, .. })
        | Expr::SetComparison(SetComparison { subquery, .. }) = expr
        {
            operands.extend(self.of_plan(&subquery.subquery));
        }
        // Start from all that holds for the operands, and then take away what this operation does not preserve. For
        // example, `sum(x) * 8` still adds up, but `sum(x) + 8` does not.
        let mut origin = Origin::of_all(&operands);
        origin.measure.adds_up &= keeps_sums(expr, &operands);
        if !is_choice(expr) && !is_cast_to_text(expr) && expr.as_literal().is_none() {
            origin.source = origin.source.computed();
        }
        origin.source.may_spell_numbers &= !is_cast_to_text(expr);
        origin.source.is_number_ordered = is_number_ordered(expr, &operands);
        origin.source.is_number_extreme &= origin.source.is_number_ordered;
        origin.source.is_number_extreme |=
            matches!(expr, Expr::ScalarFunction(call) if [TO_KEY, FROM_KEY].contains(&call.name()));
        origin.source.is_in_utc = is_in_utc(expr, origin.source);
        origin
    }

    fn of_aggregate_call(&self, name: &str, arguments: &[Expr], input: &Input) -> Origin {
        let is_extreme = matches!(name, "min" | "max");
        let is_text = arguments.first().is_some_and(|it| it.get_type(input.schema).is_ok_and(|kind| kind.is_string()));
        let arguments = self.of_each(arguments, input);
        let of_arguments = Origin::of_all(&arguments).measure;
        let adds_up = ADDING.contains(&name);
        let counts_rows = adds_up || COLLECTING.contains(&name);
        // A total covers the query's whole time range rather than one time bucket, as `sum(n) over ()` does. An
        // aggregate such as `max` of a total is still that total. A sum or count of it is not.
        let is_total = of_arguments.is_total && !counts_rows;
        let first = arguments.first().cloned().unwrap_or_default();
        let measure = Measure { grows: counts_rows || of_arguments.grows, adds_up, is_total };
        if !is_extreme && !PICKING.contains(&name) {
            return Origin { measure, source: first.source.aggregated(), ..Origin::default() };
        }
        let mut source = first.source;
        source.is_text_extreme |= is_extreme && is_text && !source.may_spell_numbers;
        Origin { measure, is_constant: false, source }
    }

    fn of_window_call(&self, call: &WindowFunction, input: &Input) -> Origin {
        let window = &call.params;
        let mut origin = self.of_aggregate_call(call.fun.name(), &window.args, input);
        let is_time = |key: &Expr| key.get_type(input.schema).is_ok_and(|kind| kind.is_temporal());
        let frame = &window.window_frame;
        let is_whole = frame.start_bound.is_unbounded() && frame.end_bound.is_unbounded();
        // Functions such as `row_number` ignore the frame.
        let is_aggregate = matches!(call.fun, WindowFunctionDefinition::AggregateUDF(_));
        origin.measure.is_total |= is_aggregate && is_whole && !window.partition_by.iter().any(is_time);
        origin
    }
}

/// True if an operation takes a text out of a stored map or out of JSON, or passes such a text on. `TO_KEY` and
/// `FROM_KEY` are the internal calls around a `min` or `max` that orders texts as numbers.
fn is_number_ordered(operation: &Expr, operands: &[Origin]) -> bool {
    let (Expr::ScalarFunction(call), [first, others @ ..]) = (operation, operands) else { return false };
    let any = |values: &[Origin]| values.iter().any(|value| value.source.is_number_ordered);
    match call.name() {
        TO_KEY | FROM_KEY => true,
        "get_field" | "map_extract" | "map_values" => first.source.has_nested,
        name if PASSING_TEXT.contains(&name) => first.source.is_number_ordered,
        "nvl2" => any(others),
        name => READING_JSON.contains(&name) || (is_choice(operation) && any(operands)),
    }
}

/// True if the result of an operation is [in UTC](Source::is_in_utc). `operands` is what is known of its operands.
fn is_in_utc(operation: &Expr, operands: Source) -> bool {
    match operation {
        Expr::Cast(Cast { expr: value, field }) | Expr::TryCast(TryCast { expr: value, field }) => {
            let time_of_day = text(value).and_then(|time| time.trim().split_once([' ', 'T'])).map(|(_, rest)| rest);
            let has_offset = time_of_day.is_some_and(|time| time.contains(['Z', '+', '-']));
            let to = field.data_type();
            matches!(to, DataType::Timestamp(..)) && !is_local(to) && (operands.is_in_utc || has_offset)
        }
        Expr::ScalarFunction(call) => match call.name() {
            "from_unixtime" => true,
            "date_bin" | "date_trunc" | "make_array" | "time_bucket" => operands.is_in_utc,
            _ => is_choice(operation) && operands.is_in_utc,
        },
        _ => operands.is_in_utc,
    }
}

/// True for a call whose result is one of its arguments.
fn is_choice(expr: &Expr) -> bool {
    let Expr::ScalarFunction(call) = expr else { return false };
    matches!(call.name(), "coalesce" | "greatest" | "least" | "nullif" | "nvl" | named_cast::OPERATOR)
}

/// True for a user's cast to text. Every text type that SQL can name is Arrow's `Utf8`, so a cast to another string
/// type was inserted by DataFusion.
fn is_cast_to_text(expr: &Expr) -> bool {
    let (Expr::Cast(Cast { field, .. }) | Expr::TryCast(TryCast { field, .. })) = expr else { return false };
    *field.data_type() == DataType::Utf8
}

/// True if an operation on sums and constants gives a sum.
fn keeps_sums(operation: &Expr, operands: &[Origin]) -> bool {
    let is_constant = |at: usize| operands.get(at).is_some_and(|operand| operand.is_constant);
    match operation {
        Expr::Cast(_) | Expr::TryCast(_) | Expr::Negative(_) => true,
        Expr::BinaryExpr(binary) => match binary.op {
            Operator::Plus | Operator::Minus => !is_constant(0) && !is_constant(1),
            Operator::Multiply => is_constant(0) || is_constant(1),
            Operator::Divide => is_constant(1),
            _ => false,
        },
        Expr::ScalarFunction(call) if call.name() == quotient::NAME => is_constant(1),
        Expr::ScalarFunction(call) => matches!(call.name(), "coalesce" | "nvl" | "round" | named_cast::OPERATOR),
        _ => false,
    }
}
