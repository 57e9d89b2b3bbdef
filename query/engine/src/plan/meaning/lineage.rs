//! Follows each column of a plan back to the aggregates and stored fields that the column is computed from.
//!
//! The walk gives each column an [`Origin`], which answers three questions:
//!
//! - Is the value a count or a sum? In `select n * 8 from (select count(*) as n from messages)`, the result still adds
//!   up like a count, which charts and alerts need to know.
//! - Which stored columns does the value come from, whatever the query has renamed it to?
//! - Is the value the text of a map field or of a JSON value? Such a text often holds a number.
//!
//! The same walk collects *notes*: remarks on likely mistakes, which are shown with the result. For example,
//! `order by fields['bytes']` gets a note, because it sorts `'9'` after `'10'`.
//!
//! Recursion is bounded by the limits on the depth of plans and expressions.
use super::measure::Measure;
use super::mistakes;
use super::source::Source;
use crate::functions::operators::named_cast;
use crate::functions::operators::number_order::{FROM_KEY, TO_KEY};
use crate::walk::Walk;
use arrow::datatypes::DataType;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::common::{Column, DFSchema};
use datafusion::logical_expr::expr::{Exists, InSubquery, ScalarFunction, SetComparison, WindowFunction};
use datafusion::logical_expr::utils::grouping_set_to_exprlist;
use datafusion::logical_expr::{
    Aggregate, Cast, Distinct, Expr, ExprSchemable, LogicalPlan, Operator, SortExpr, TableType, TryCast,
    WindowFunctionDefinition,
};
use metlog_model::sql;
use std::cell::OnceCell;
use std::collections::BTreeSet;

/// The aggregates that count or sum.
const ADDING: [&str; 5] = ["count", "sum", "approx_distinct", "hashed_distinct", "regr_count"];
/// The other aggregates whose result grows with each row.
const COLLECTING: [&str; 2] = ["array_agg", "string_agg"];
/// The aggregates and window functions, besides `min` and `max`, that return one of their input values.
const PICKING: [&str; 8] = ["any_value", "arg_max", "arg_min", "first_value", "lag", "last_value", "lead", "nth_value"];
/// The functions that pass a field's text on, so that sorting their result is still sorting that field as text.
/// `TO_KEY` and `FROM_KEY` are the internal calls around a `min` or `max` that orders texts as numbers.
const KEEPING_TEXT: [&str; 6] = ["coalesce", "nvl", "nullif", "btrim", TO_KEY, FROM_KEY];

/// What is known of a column or an expression.
#[derive(Debug, Clone, Default)]
pub(super) struct Origin {
    /// Whether the value is a count or a sum (`adds_up`), is computed from one (`grows`), or covers the query's whole
    /// time range rather than one time bucket (`is_total`).
    pub(super) measure: Measure,
    /// True if the value depends on no column.
    is_constant: bool,
    /// True for a key of `GROUP BY`.
    is_group_key: bool,
    /// If the value is the text of a map field or JSON value, the SQL that names that field, such as `fields['bytes']`.
    text_of: Option<String>,
    /// What is known of the stored columns that the value comes from.
    source: Source,
    /// True for a `min` or `max` that is computed purely in text order, in which `'9'` beats `'10'`. Using such a value
    /// as a number gets a note.
    is_text_extreme: bool,
    /// True for a time that is computed from a result of `from_unixtime`, and that still has no zone.
    is_unix_time: bool,
}

impl Origin {
    /// If the value is the `min` or `max` of a map field or JSON value, returns the SQL that names that field.
    pub(super) fn extreme_of(&self) -> Option<&String> {
        self.text_of.as_ref().filter(|_| self.source.is_number_extreme)
    }

    /// If ordering the value would order a map field or JSON value as text, returns the SQL that names that field.
    fn ordered_as_text(&self) -> Option<String> {
        self.text_of.clone().filter(|_| !self.source.is_number_extreme)
    }

    /// Returns the origin of a value that is computed from `parts`, or is any one of them.
    fn of_all(parts: &[Origin]) -> Origin {
        let is_constant = parts.iter().all(|part| part.is_constant);
        let measure = Measure {
            grows: parts.iter().any(|part| part.measure.grows),
            adds_up: !is_constant && parts.iter().all(|part| part.measure.adds_up || part.is_constant),
            is_total: !is_constant && parts.iter().all(|part| part.measure.is_total || part.is_constant),
        };
        let text_of = parts.iter().find_map(|part| part.text_of.clone());
        Origin {
            measure,
            is_constant,
            is_group_key: parts.iter().all(|part| part.is_group_key),
            text_of,
            source: parts.iter().map(|part| part.source).reduce(Source::or).unwrap_or_default(),
            is_text_extreme: parts.iter().any(|part| part.is_text_extreme),
            is_unix_time: parts.iter().any(|part| part.is_unix_time),
        }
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
        Lineage { scope: Some(self), ..Lineage::default() }.of_expr(expr, &no_columns).source
    }

    fn find(&self, column: &Column) -> Option<Origin> {
        for (input, origins) in &self.inputs {
            if let Some(at) = input.schema().maybe_index_of_column(column) {
                let follow = || Lineage { scope: self.outer, ..Lineage::default() }.of_plan(input);
                return origins.get_or_init(follow).get(at).cloned();
            }
        }
        self.outer?.find(column)
    }
}

/// The state of one walk through a plan, which computes origins and collects notes.
#[derive(Default)]
pub(super) struct Lineage<'s> {
    /// Resolves the columns that come from outside the walked plan.
    scope: Option<&'s Scope<'s>>,
    /// The SQL of the map fields and JSON values that the plan orders as text.
    pub(super) in_text_order: BTreeSet<String>,
    /// The notes on the [`mistakes`] found so far.
    pub(super) mistakes: BTreeSet<&'static str>,
}

impl Lineage<'_> {
    /// Returns the origin of each of the plan's columns.
    pub(super) fn of_plan(&mut self, plan: &LogicalPlan) -> Vec<Origin> {
        self.mistakes.extend(mistakes::in_node(plan));
        let inputs = plan.inputs().into_iter().map(|it| Input { schema: it.schema(), columns: self.of_plan(it) });
        let inputs: Vec<Input> = inputs.collect();
        if let (LogicalPlan::Join(join), [left, right]) = (plan, inputs.as_slice())
            && let Some(condition) = &join.filter
            && let Ok(schema) = left.schema.join(right.schema)
        {
            self.of_expr(condition, &Input { schema: &schema, columns: [&left.columns[..], &right.columns].concat() });
        }
        match (plan, inputs.as_slice()) {
            (LogicalPlan::Filter(filter), [input]) => {
                self.of_expr(&filter.predicate, input);
                input.columns.clone()
            }
            (LogicalPlan::Projection(projection), [input]) => self.of_each(&projection.expr, input),
            (LogicalPlan::Aggregate(aggregate), [input]) => self.of_aggregate(aggregate, input),
            (LogicalPlan::Window(window), [input]) => {
                [input.columns.clone(), self.of_each(&window.window_expr, input)].concat()
            }
            (LogicalPlan::Sort(sort), [input]) => {
                self.sorted_by(&sort.expr, input);
                input.columns.clone()
            }
            (LogicalPlan::Distinct(Distinct::On(distinct)), [input]) => {
                self.sorted_by(distinct.sort_expr.as_deref().unwrap_or_default(), input);
                self.of_each(&distinct.select_expr, input)
            }
            (LogicalPlan::SubqueryAlias(_), [input]) => input.columns.clone(),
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

    fn of_each(&mut self, expressions: &[Expr], input: &Input) -> Vec<Origin> {
        expressions.iter().map(|expr| self.of_expr(expr, input)).collect()
    }

    fn of_aggregate(&mut self, aggregate: &Aggregate, input: &Input) -> Vec<Origin> {
        let keys = grouping_set_to_exprlist(&aggregate.group_expr).unwrap_or_default();
        let keys = keys.into_iter().map(|key| Origin { is_group_key: true, ..self.of_expr(key, input) });
        let mut columns: Vec<Origin> = keys.collect();
        // An aggregate with grouping sets has one more column, which identifies the set.
        columns.resize(aggregate.schema.fields().len() - aggregate.aggr_expr.len(), Origin::default());
        for mut column in self.of_each(&aggregate.aggr_expr, input) {
            column.measure.is_total |= aggregate.group_expr.is_empty();
            columns.push(column);
        }
        columns
    }

    fn of_expr(&mut self, expr: &Expr, input: &Input) -> Origin {
        self.mistakes.extend(mistakes::in_choice(expr, input.schema));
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
            Expr::AggregateFunction(call) => {
                self.sorted_by(&call.params.order_by, input);
                return self.of_aggregate_call(call.func.name(), &call.params.args, input);
            }
            Expr::WindowFunction(call) => return self.of_window_call(call, input),
            // The conditions of a CASE only choose among the results, so most of the origin comes from the results.
            Expr::Case(case) => {
                let results = case.when_then_expr.iter().map(|(_, then)| then).chain(&case.else_expr);
                let results = Origin::of_all(&Vec::from_iter(results.map(|result| self.of_expr(result, input))));
                let conditions = case.expr.iter().chain(case.when_then_expr.iter().map(|(when, _)| when));
                let conditions = Vec::from_iter(conditions.map(|it| self.of_expr(it, input)));
                self.note_misspelt_day(expr, &conditions);
                let Origin { mut measure, is_constant, is_group_key, .. } =
                    Origin::of_all(&[results.clone(), Origin::of_all(&conditions)]);
                measure.adds_up = results.measure.adds_up;
                return Origin { measure, is_constant, is_group_key, ..results };
            }
            _ => (),
        }
        let mut operands = Vec::new();
        // The closure cannot fail.
        _ = expr.walk_children(|operand| {
            operands.push(self.of_expr(operand, input));
            Ok(TreeNodeRecursion::Continue)
        });
        match expr {
            Expr::Exists(Exists { subquery, .. })
            | Expr::InSubquery(InSubquery { subquery, .. })
            | Expr::SetComparison(SetComparison { subquery, .. }) => operands.extend(self.of_plan(&subquery.subquery)),
            Expr::ScalarFunction(call) => self.mistakes.extend(mistakes::in_call(call)),
            Expr::BinaryExpr(operation) => self.mistakes.extend(mistakes::in_operator(operation.op)),
            _ => (),
        }
        if operands.iter().any(|operand| operand.text_of.is_some()) && may_order_numbers_as_text(expr, input.schema) {
            self.in_text_order.extend(operands.iter().filter_map(Origin::ordered_as_text));
        }
        self.note_misspelt_day(expr, &operands);
        // Start from all that holds for the operands, and then take away what this operation does not preserve. For
        // example, `sum(x) * 8` still adds up, but `sum(x) + 8` does not.
        let mut origin = Origin::of_all(&operands);
        self.follow_times(expr, &mut origin, input.schema);
        origin.measure.adds_up &= keeps_sums(expr, &operands);
        if origin.is_text_extreme {
            self.mistakes.extend(mistakes::on_text_extreme(expr, input.schema));
        }
        origin.is_text_extreme &=
            is_choice(expr) || matches!(expr, Expr::ScalarFunction(it) if it.name() == "in_digits");
        origin.source.may_spell_numbers &= !is_cast_to_text(expr);
        origin.source.is_number_extreme &= !is_cast_to_text(expr);
        origin.source.is_number_extreme |=
            matches!(expr, Expr::ScalarFunction(call) if [TO_KEY, FROM_KEY].contains(&call.name()));
        // Keep track of the field whose text this is, if the operation passes that text on or takes it out of a map.
        origin.text_of = match expr {
            Expr::ScalarFunction(call) if matches!(call.name(), "greatest" | "least") => {
                self.in_text_order.extend(origin.ordered_as_text());
                origin.text_of
            }
            Expr::ScalarFunction(call) if call.name() == "nvl2" => {
                operands.iter().skip(1).find_map(|result| result.text_of.clone())
            }
            Expr::ScalarFunction(call) if KEEPING_TEXT.contains(&call.name()) => origin.text_of,
            Expr::ScalarFunction(call) => taken_text(call, input.schema),
            _ => None,
        };
        origin
    }

    /// Adds a note if `operation` compares the text column `dt`, a row's day, with a text in another format.
    fn note_misspelt_day(&mut self, operation: &Expr, operands: &[Origin]) {
        if let Some(day_at) = operands.iter().position(|operand| operand.source.has_day) {
            self.mistakes.extend(mistakes::beside_partition_day(operation, day_at == 0));
        }
    }

    /// Records any time zone mistake in `operation`. `origin` comes in as that of the operands, and its facts about
    /// times and stored columns are updated to hold for the result.
    fn follow_times(&mut self, operation: &Expr, origin: &mut Origin, schema: &DFSchema) {
        self.mistakes.extend(mistakes::in_cast(operation, origin.is_unix_time, schema));
        if !is_choice(operation) && !is_cast_to_text(operation) && operation.as_literal().is_none() {
            origin.source = origin.source.computed();
        }
        let is_source = matches!(operation, Expr::ScalarFunction(call) if call.name() == "from_unixtime");
        origin.source.has_only_unix_times |= is_source;
        origin.is_unix_time = (is_source || origin.is_unix_time)
            && matches!(operation.get_type(schema), Ok(DataType::Timestamp(_, None)));
    }

    fn of_aggregate_call(&mut self, name: &str, arguments: &[Expr], input: &Input) -> Origin {
        let is_extreme = matches!(name, "min" | "max");
        let is_text = arguments.first().is_some_and(|it| it.get_type(input.schema).is_ok_and(|kind| kind.is_string()));
        let arguments = self.of_each(arguments, input);
        let ordered = arguments.get(1).filter(|_| matches!(name, "arg_min" | "arg_max"));
        self.in_text_order.extend(ordered.and_then(Origin::ordered_as_text));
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
        let is_text_extreme = first.is_text_extreme || (is_extreme && is_text && !first.source.may_spell_numbers);
        Origin { measure, is_text_extreme, is_constant: false, is_group_key: false, ..first }
    }

    fn of_window_call(&mut self, call: &WindowFunction, input: &Input) -> Origin {
        let window = &call.params;
        self.sorted_by(&window.order_by, input);
        let mut origin = self.of_aggregate_call(call.fun.name(), &window.args, input);
        let is_time = |key: &Expr| key.get_type(input.schema).is_ok_and(|kind| kind.is_temporal());
        let frame = &window.window_frame;
        let is_whole = frame.start_bound.is_unbounded() && frame.end_bound.is_unbounded();
        // Functions such as `row_number` ignore the frame.
        let is_aggregate = matches!(call.fun, WindowFunctionDefinition::AggregateUDF(_));
        origin.measure.is_total |= is_aggregate && is_whole && !window.partition_by.iter().any(is_time);
        origin
    }

    /// Records the fields that `keys` order as text. A group key that only breaks ties, as in `order by time, path`, is
    /// assumed to be meant as text.
    fn sorted_by(&mut self, keys: &[SortExpr], input: &Input) {
        for (at, key) in keys.iter().enumerate() {
            let key = self.of_expr(&key.expr, input);
            self.in_text_order.extend(key.ordered_as_text().filter(|_| at == 0 || !key.is_group_key));
        }
    }
}

/// True if an operation compares the order of texts that may all be numbers. A constant such as `'2026-03'` shows that
/// text order is intended.
fn may_order_numbers_as_text(operation: &Expr, schema: &DFSchema) -> bool {
    let orders = |operator| matches!(operator, Operator::Lt | Operator::LtEq | Operator::Gt | Operator::GtEq);
    let may_be_number = |value: &Expr| match value {
        Expr::Literal(value, _) => value.try_as_str().flatten().is_some_and(|text| text.parse::<f64>().is_ok()),
        other => other.get_type(schema).is_ok_and(|kind| kind.is_string()),
    };
    match operation {
        Expr::BinaryExpr(test) => orders(test.op) && may_be_number(&test.left) && may_be_number(&test.right),
        Expr::Between(test) => [&test.expr, &test.low, &test.high].into_iter().all(|value| may_be_number(value)),
        Expr::SetComparison(test) => orders(test.op) && may_be_number(&test.expr),
        _ => false,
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
        Expr::ScalarFunction(call) => matches!(call.name(), "coalesce" | "nvl" | "round" | named_cast::OPERATOR),
        _ => false,
    }
}

/// If `call` takes untyped text out of a map or JSON, returns the call as SQL for use in a note.
fn taken_text(call: &ScalarFunction, schema: &DFSchema) -> Option<String> {
    let (source, path) = call.args.split_first()?;
    let keys = || {
        let key =
            |key: &Expr| key.as_literal().map(|key| key.try_as_str().flatten().map_or(key.to_string(), sql::string));
        path.iter().map(key).collect::<Option<Vec<String>>>()
    };
    let name = || match source {
        Expr::Column(column) | Expr::OuterReferenceColumn(_, column) => Some(column.name.clone()),
        Expr::ScalarFunction(inner) => taken_text(inner, schema),
        _ => None,
    };
    match call.name() {
        "get_field" if has_text_values(&source.get_type(schema).ok()?) => {
            Some(format!("{}[{}]", name()?, keys()?.first()?))
        }
        "json_get" | "json_get_json" => Some(format!("json_get({}, {})", name()?, keys()?.join(", "))),
        _ => None,
    }
}

fn has_text_values(map: &DataType) -> bool {
    let DataType::Map(entry, _) = map else { return false };
    matches!(entry.data_type(), DataType::Struct(parts) if parts.last().is_some_and(|it| it.data_type().is_string()))
}
