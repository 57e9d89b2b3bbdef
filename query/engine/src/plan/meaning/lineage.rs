//! Follows each column of a plan back to the aggregates and fields that it is computed from.
//!
//! Recursion is bounded by the limits on the depth of plans and expressions.
use super::measure::Measure;
use super::mistakes;
use crate::functions::operators::named_cast;
use crate::functions::operators::number_order::{ADD_PREFIX, REMOVE_PREFIX};
use crate::walk::Walk;
use arrow::datatypes::DataType;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::common::{Column, DFSchema};
use datafusion::logical_expr::expr::{Exists, InSubquery, ScalarFunction, SetComparison, WindowFunction};
use datafusion::logical_expr::utils::grouping_set_to_exprlist;
use datafusion::logical_expr::{
    Aggregate, Distinct, Expr, ExprSchemable, LogicalPlan, Operator, SortExpr, WindowFunctionDefinition,
};
use metlog_model::sql;
use std::collections::BTreeSet;

/// The aggregates that count or sum.
const ADDING: [&str; 5] = ["count", "sum", "approx_distinct", "hashed_distinct", "regr_count"];
/// The others whose result gets larger with each row.
const COLLECTING: [&str; 2] = ["array_agg", "string_agg"];
/// The functions whose result is still the text of a field.
const KEEPING_TEXT: [&str; 6] = ["coalesce", "nvl", "nullif", "btrim", ADD_PREFIX, REMOVE_PREFIX];

/// What is known of a column or an expression.
#[derive(Debug, Clone, Default)]
pub(super) struct Origin {
    pub(super) measure: Measure,
    /// True if it is computed from no column.
    is_constant: bool,
    /// True for a key of `GROUP BY`.
    is_group_key: bool,
    /// The SQL of the field or JSON value whose text it is.
    text_of: Option<String>,
    /// True for a table's `dt`.
    is_partition_day: bool,
    /// True for a time that `from_unixtime` has made, and that still has no zone.
    is_unix_time: bool,
}

impl Origin {
    /// That of a value which is computed from these, or is any one of them.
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
            is_partition_day: parts.iter().any(|part| part.is_partition_day),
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

/// One walk through a plan.
#[derive(Default)]
pub(super) struct Lineage {
    /// The SQL of the fields and JSON values that it has seen ordered as text.
    pub(super) in_text_order: BTreeSet<String>,
    /// The notes on the [`mistakes`] that it has seen.
    pub(super) mistakes: BTreeSet<&'static str>,
}

impl Lineage {
    /// The origin of each of its columns.
    pub(super) fn of_plan(&mut self, plan: &LogicalPlan) -> Vec<Origin> {
        self.mistakes.extend(mistakes::in_recursion(plan));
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
            (LogicalPlan::Union(_), _) => {
                let nth = |at: usize| Vec::from_iter(inputs.iter().filter_map(|input| input.columns.get(at).cloned()));
                (0..plan.schema().fields().len()).map(|at| Origin::of_all(&nth(at))).collect()
            }
            (LogicalPlan::TableScan(_), []) => {
                let fields = plan.schema().fields().iter();
                fields.map(|field| Origin { is_partition_day: field.name() == "dt", ..Origin::default() }).collect()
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
        // Grouping sets have one more column, which tells them apart.
        columns.resize(aggregate.schema.fields().len() - aggregate.aggr_expr.len(), Origin::default());
        for mut column in self.of_each(&aggregate.aggr_expr, input) {
            column.measure.is_total |= aggregate.group_expr.is_empty();
            columns.push(column);
        }
        columns
    }

    fn of_expr(&mut self, expr: &Expr, input: &Input) -> Origin {
        self.mistakes.extend(mistakes::in_choice(expr, input.schema));
        match expr {
            Expr::Column(column) => return input.find(column).unwrap_or_default(),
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
            // Its conditions only choose among its results.
            Expr::Case(case) => {
                let results = case.when_then_expr.iter().map(|(_, then)| then).chain(&case.else_expr);
                let results = Origin::of_all(&Vec::from_iter(results.map(|result| self.of_expr(result, input))));
                let conditions = case.when_then_expr.iter().map(|(when, _)| when).chain(&case.expr);
                let mut conditions = Origin::of_all(&Vec::from_iter(conditions.map(|it| self.of_expr(it, input))));
                self.follow_times(expr, &mut conditions, input.schema);
                let Origin { mut measure, is_constant, is_group_key, .. } =
                    Origin::of_all(&[results.clone(), conditions]);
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
            _ => (),
        }
        if operands.iter().any(|operand| operand.text_of.is_some()) && may_order_numbers_as_text(expr, input.schema) {
            self.in_text_order.extend(operands.iter().filter_map(|operand| operand.text_of.clone()));
        }
        let mut origin = Origin::of_all(&operands);
        self.follow_times(expr, &mut origin, input.schema);
        origin.measure.adds_up &= keeps_sums(expr, &operands);
        origin.text_of = match expr {
            Expr::ScalarFunction(call) if matches!(call.name(), "greatest" | "least") => {
                self.in_text_order.extend(origin.text_of.clone());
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

    /// Notes what an operation does to days and times, and turns the origin of its operands into that of its result.
    fn follow_times(&mut self, operation: &Expr, origin: &mut Origin, schema: &DFSchema) {
        self.mistakes.extend(mistakes::in_cast(operation, origin.is_unix_time, schema));
        if std::mem::take(&mut origin.is_partition_day) {
            self.mistakes.extend(mistakes::beside_partition_day(operation));
        }
        let is_source = matches!(operation, Expr::ScalarFunction(call) if call.name() == "from_unixtime");
        origin.is_unix_time = (is_source || origin.is_unix_time)
            && matches!(operation.get_type(schema), Ok(DataType::Timestamp(_, None)));
    }

    fn of_aggregate_call(&mut self, name: &str, arguments: &[Expr], input: &Input) -> Origin {
        let orders_numbers = matches!(arguments, [Expr::ScalarFunction(call)] if call.name() == ADD_PREFIX);
        let arguments = self.of_each(arguments, input);
        let ordered = match name {
            "min" | "max" if !orders_numbers => arguments.first(),
            "arg_min" | "arg_max" => arguments.get(1),
            _ => None,
        };
        self.in_text_order.extend(ordered.and_then(|argument| argument.text_of.clone()));
        let of_arguments = Origin::of_all(&arguments).measure;
        let adds_up = ADDING.contains(&name);
        let counts_rows = adds_up || COLLECTING.contains(&name);
        let is_total = of_arguments.is_total && !counts_rows;
        let is_one_of_them = orders_numbers
            || matches!(
                name,
                "any_value" | "arg_max" | "arg_min" | "first_value" | "lag" | "last_value" | "lead" | "nth_value"
            );
        let chosen = arguments.first().filter(|_| is_one_of_them || matches!(name, "min" | "max"));
        Origin {
            is_partition_day: chosen.is_some_and(|value| value.is_partition_day),
            is_unix_time: chosen.is_some_and(|value| value.is_unix_time),
            measure: Measure { grows: counts_rows || of_arguments.grows, adds_up, is_total },
            text_of: arguments.first().filter(|_| is_one_of_them).and_then(|value| value.text_of.clone()),
            ..Origin::default()
        }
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

    /// A group's label that only breaks ties, as in `order by time, path`, is taken to be meant as text.
    fn sorted_by(&mut self, keys: &[SortExpr], input: &Input) {
        for (at, key) in keys.iter().enumerate() {
            let key = self.of_expr(&key.expr, input);
            self.in_text_order.extend(key.text_of.filter(|_| at == 0 || !key.is_group_key));
        }
    }
}

/// True if an operation asks which of some texts is larger, unless one is a constant such as `'2026-03'`.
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

/// The SQL of a call that takes a text out of a map or JSON, whatever that text means.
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
