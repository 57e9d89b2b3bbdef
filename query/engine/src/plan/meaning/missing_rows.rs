//! Works out from a plan how each column could change if missing rows arrived: the column's [`Bound`].
//!
//! Rows are missing if part of the store cannot be read. A count is then a `Lower` bound of the true count, and a
//! minimum is an `Upper` bound. An `Unknown` value may go either way, and a `Doubtful` value's row may be there only
//! because others are missing. A bound holds an alert back, so whatever has no known direction is `Unknown`.
//!
//! | query | bound |
//! |---|---|
//! | `select count(*) …` | `Lower` |
//! | `select 10 - count(*) …` | `Upper` |
//! | `select avg(pid) …` | `Unknown` |
//! | `select avg(n) from (select count(*) as n …)` | `Lower` |
//! | `select count(*) … having avg(pid) > 5` | `Lower` |
//! | `… having count(*) < 5` | `Doubtful` |
//!
//! Stored numbers are assumed not to be negative, so that a sum of durations or sizes can only rise. Recursion is
//! bounded by the limits on the depth of plans and expressions.
use super::bound::Bound;
use crate::functions::operators::number_order::{FROM_KEY, TO_KEY};
use crate::functions::operators::{named_cast, quotient};
use crate::walk::Walk;
use arrow::datatypes::DataType;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::common::{Column, DFSchema, ScalarValue};
use datafusion::logical_expr::utils::grouping_set_to_exprlist;
use datafusion::logical_expr::{
    Aggregate, Case, Distinct, Expr, ExprSchemable, Join, JoinType, Limit, LogicalPlan, Operator, Subquery,
};

/// The functions whose result never falls when an argument rises.
#[rustfmt::skip]
const RISING: [&str; 15] = [
    "round", "floor", "ceil", "trunc", "sqrt", "greatest", "least", named_cast::OPERATOR, TO_KEY, FROM_KEY,
    "date_trunc", "date_bin", "time_bucket", "to_unixtime", "unix_timestamp",
];

/// What is known of a column or an expression.
#[derive(Debug, Clone, Copy)]
struct Value {
    bound: Bound,
    /// True if the query itself may have made the value negative, as by a subtraction. More rows can then lower a sum
    /// of the value, and a product with it need not rise with the other factor.
    is_signed: bool,
}

/// A value like a stored column's: exact and not negative. Combining it with another value by `and` changes nothing.
const STORED: Value = Value { bound: Bound::Exact, is_signed: false };
const UNKNOWN: Value = Value { bound: Bound::Unknown, is_signed: true };

impl Value {
    fn and(self, other: Value) -> Value {
        Value { bound: self.bound.and(other.bound), is_signed: self.is_signed || other.is_signed }
    }

    /// Returns what is known of the value once missing rows may replace its row by another.
    fn replaceable(self) -> Value {
        if self.bound == Bound::Exact { Value { bound: Bound::Unknown, ..self } } else { self }
    }
}

/// Returns the bound of each column, or `None` if all columns are [`Bound::Doubtful`].
pub(super) fn bounds(plan: &LogicalPlan) -> Option<Vec<Bound>> {
    Some(columns(plan)?.iter().map(|column| column.bound).collect())
}

/// True unless the plan chooses among its groups by their values, as with `having count(*) > 5` or a `limit`.
pub(super) fn has_all_groups(plan: &LogicalPlan) -> bool {
    let is_exact = |condition: &Expr| Scope::from_inputs(plan).is_some_and(|it| it.bound(condition) == Bound::Exact);
    let keeps_all = match plan {
        LogicalPlan::Aggregate(_) => return true,
        LogicalPlan::Limit(_) | LogicalPlan::Distinct(Distinct::On(_)) => false,
        LogicalPlan::Filter(filter) => is_exact(&filter.predicate),
        LogicalPlan::Join(join) => {
            !matches!(join.join_type, JoinType::LeftAnti | JoinType::RightAnti) && join.filter.iter().all(is_exact)
        }
        _ => true,
    };
    keeps_all && plan.inputs().into_iter().all(has_all_groups)
}

/// Returns what is known of each column, or `None` if one of the plan's rows may be there only because others are missing.
fn columns(plan: &LogicalPlan) -> Option<Vec<Value>> {
    let scope = Scope::from_inputs(plan)?;
    let width = plan.schema().fields().len();
    match plan {
        _ if scope.inputs.is_empty() => Some(vec![STORED; width]),
        LogicalPlan::Projection(projection) => Some(scope.values(&projection.expr)),
        LogicalPlan::Filter(filter) => (!scope.bound(&filter.predicate).rests_on_absence()).then(|| scope.all()),
        LogicalPlan::Aggregate(aggregate) => scope.grouped(aggregate),
        LogicalPlan::Window(window) => Some([scope.all(), scope.values(&window.window_expr)].concat()),
        LogicalPlan::Join(join) => scope.joined(join),
        LogicalPlan::Limit(limit) => Some(scope.limited(limit)),
        LogicalPlan::Distinct(Distinct::On(_)) => Some(vec![UNKNOWN; width]),
        LogicalPlan::Sort(_) | LogicalPlan::SubqueryAlias(_) | LogicalPlan::Distinct(_) => Some(scope.all()),
        LogicalPlan::Union(_) => {
            let nth = |at: usize| scope.inputs.iter().filter_map(move |(_, columns)| columns.get(at).copied());
            Some((0..width).map(|at| nth(at).fold(STORED, Value::and)).collect())
        }
        LogicalPlan::Unnest(_) if scope.all().iter().all(|it| it.bound == Bound::Exact) => Some(vec![STORED; width]),
        _ => Some(vec![UNKNOWN; width]),
    }
}

/// The columns that the expressions of a node refer to.
struct Scope<'p> {
    inputs: Vec<(&'p DFSchema, Vec<Value>)>,
}

impl<'p> Scope<'p> {
    fn from_inputs(plan: &'p LogicalPlan) -> Option<Scope<'p>> {
        let inputs = plan.inputs().into_iter().map(|input| Some((input.schema().as_ref(), columns(input)?)));
        Some(Scope { inputs: inputs.collect::<Option<_>>()? })
    }

    fn all(&self) -> Vec<Value> {
        self.inputs.iter().flat_map(|(_, columns)| columns.iter().copied()).collect()
    }

    fn column(&self, column: &Column) -> Option<Value> {
        self.inputs.iter().find_map(|(schema, columns)| columns.get(schema.maybe_index_of_column(column)?).copied())
    }

    fn grouped(&self, aggregate: &Aggregate) -> Option<Vec<Value>> {
        let keys = grouping_set_to_exprlist(&aggregate.group_expr).ok()?;
        let mut columns: Vec<Value> = keys.into_iter().map(|key| self.value(key)).collect();
        // An aggregate with grouping sets has one more column, which identifies the set.
        columns.resize(aggregate.schema.fields().len() - aggregate.aggr_expr.len(), STORED);
        Some([columns, self.values(&aggregate.aggr_expr)].concat())
    }

    fn joined(&self, join: &Join) -> Option<Vec<Value>> {
        let [(_, left), (_, right)] = self.inputs.as_slice() else { return None };
        if join.filter.iter().any(|condition| self.bound(condition).rests_on_absence()) {
            return None;
        }
        // A row without a match may still get one, which would replace the nulls on the other side.
        let optional = |side: &[Value]| Vec::from_iter(side.iter().map(|column| column.replaceable()));
        match join.join_type {
            JoinType::Inner => Some(self.all()),
            JoinType::LeftSemi => Some(left.clone()),
            JoinType::RightSemi => Some(right.clone()),
            JoinType::Left => Some([left.clone(), optional(right)].concat()),
            JoinType::Right => Some([optional(left), right.clone()].concat()),
            JoinType::Full => Some([optional(left), optional(right)].concat()),
            _ => None,
        }
    }

    /// Returns the bounds of the columns above a limit.
    ///
    /// After a sort and a limit, missing rows could displace the current ones, so a stored value could change in any way.
    /// The first sort key is the exception. With `order by pid desc limit 1`, a displacing row has a `pid` at least as
    /// high, so `pid` can only rise.
    fn limited(&self, limit: &Limit) -> Vec<Value> {
        let mut columns = Vec::from_iter(self.all().into_iter().map(Value::replaceable));
        match limit.input.as_ref() {
            LogicalPlan::Sort(sort) => {
                if let Some(key) = sort.expr.first().filter(|key| self.bound(&key.expr) == Bound::Exact)
                    && let Some(at) = key.expr.try_as_col().and_then(|it| sort.input.schema().maybe_index_of_column(it))
                {
                    columns[at].bound = if key.asc { Bound::Upper } else { Bound::Lower };
                }
                columns
            }
            other if other.has_node(|node| Ok(matches!(node, LogicalPlan::Sort(_)))).unwrap_or(true) => columns,
            _ => self.all(),
        }
    }

    fn values(&self, expressions: &[Expr]) -> Vec<Value> {
        expressions.iter().map(|expr| self.value(expr)).collect()
    }

    fn bound(&self, expr: &Expr) -> Bound {
        self.value(expr).bound
    }

    fn value(&self, expr: &Expr) -> Value {
        match expr {
            Expr::Column(column) => self.column(column).unwrap_or(UNKNOWN),
            Expr::Literal(..) => Value { is_signed: number(expr).is_some_and(|it| it < 0.0), ..STORED },
            Expr::BinaryExpr(binary) => self.binary(&binary.left, binary.op, &binary.right),
            Expr::ScalarFunction(call) if call.name() == quotient::NAME => match &call.args[..] {
                [dividend, divisor] => self.binary(dividend, Operator::Divide, divisor),
                _ => UNKNOWN,
            },
            Expr::Case(case) => self.case(case),
            Expr::AggregateFunction(call) => {
                self.aggregate(call.func.name(), &call.params.args, call.params.filter.as_deref())
            }
            Expr::WindowFunction(call) if call.params.window_frame.start_bound.is_unbounded() => {
                self.aggregate(call.fun.name(), &call.params.args, call.params.filter.as_deref())
            }
            Expr::WindowFunction(_) | Expr::SetComparison(_) => UNKNOWN,
            Expr::ScalarSubquery(query) => first_column(query).unwrap_or(UNKNOWN),
            Expr::Exists(it) => first_column(&it.subquery).map_or(UNKNOWN, |_| membership(it.negated)),
            Expr::InSubquery(it) => match first_column(&it.subquery).map(|all| all.bound.and(self.bound(&it.expr))) {
                Some(Bound::Exact) => membership(it.negated),
                _ => UNKNOWN,
            },
            _ => self.function(expr),
        }
    }

    fn function(&self, expr: &Expr) -> Value {
        let mut operands = STORED;
        // The closure cannot fail.
        _ = expr.walk_children(|operand| {
            operands = operands.and(self.value(operand));
            Ok(TreeNodeRecursion::Continue)
        });
        let is_null_as_zero = |name: &str, arguments: &[Expr]| {
            matches!(name, "coalesce" | "nvl") && arguments.get(1).and_then(number) == Some(0.0)
        };
        match expr {
            Expr::Alias(_) | Expr::Cast(_) | Expr::TryCast(_) => operands,
            Expr::Not(_) => Value { bound: operands.bound.reversed(), ..STORED },
            Expr::Negative(_) => Value { bound: operands.bound.reversed(), is_signed: true },
            Expr::IsNull(_) if operands.bound != Bound::Exact => membership(true),
            Expr::IsNotNull(_) if operands.bound != Bound::Exact => membership(false),
            Expr::InList(_) | Expr::Between(_) => Value { bound: operands.bound.of_equality(), ..STORED },
            Expr::ScalarFunction(call) if RISING.contains(&call.name()) || is_epoch(call.name(), &call.args) => {
                operands
            }
            Expr::ScalarFunction(call)
                if operands.bound == Bound::Lower && is_null_as_zero(call.name(), &call.args) =>
            {
                operands
            }
            _ => Value { bound: operands.bound.either_way(), ..operands },
        }
    }

    fn binary(&self, first: &Expr, operator: Operator, second: &Expr) -> Value {
        let left = self.value(first);
        let right = self.value(second);
        let both = left.and(right);
        let difference = left.bound.and(right.bound.reversed());
        match operator {
            Operator::And if left.bound.rests_on_absence() || right.bound.rests_on_absence() => membership(true),
            Operator::Plus | Operator::And | Operator::Or => both,
            Operator::Minus => {
                let is_time = |schema: &DFSchema| second.get_type(schema).is_ok_and(|kind| kind.is_temporal());
                Value { bound: difference, is_signed: !self.inputs.iter().any(|(schema, _)| is_time(schema)) }
            }
            Operator::Multiply if !both.is_signed => both,
            Operator::Divide if !both.is_signed => Value { bound: difference, ..STORED },
            Operator::Gt | Operator::GtEq => Value { bound: difference, ..STORED },
            Operator::Lt | Operator::LtEq => Value { bound: difference.reversed(), ..STORED },
            Operator::NotEq if number(second) == Some(0.0) => Value { bound: difference, ..STORED },
            // Not for `timestamp = (select max(timestamp) …)`, which picks a row, and tests no total.
            Operator::Eq | Operator::NotEq
                if number(first).or(number(second)).is_some() || left.bound == right.bound =>
            {
                Value { bound: both.bound.of_equality(), ..STORED }
            }
            _ => Value { bound: both.bound.either_way(), ..both },
        }
    }

    fn case(&self, case: &Case) -> Value {
        let results = case.when_then_expr.iter().map(|(_, then)| then).chain(&case.else_expr);
        let results = results.map(|result| self.value(result)).fold(STORED, Value::and);
        let conditions = case.when_then_expr.iter().map(|(when, _)| when).chain(&case.expr);
        let conditions = conditions.map(|condition| self.bound(condition)).fold(Bound::Exact, Bound::and);
        // `case when … then 1 else 0 end` rises with its condition.
        let is_flag = match (&case.expr, case.when_then_expr.as_slice(), &case.else_expr) {
            (None, [(_, then)], Some(other)) => number(then).zip(number(other)).is_some_and(|(high, low)| high > low),
            _ => false,
        };
        Value { bound: results.bound.and(if is_flag { conditions } else { conditions.either_way() }), ..results }
    }

    fn aggregate(&self, name: &str, arguments: &[Expr], filter: Option<&Expr>) -> Value {
        let measured = arguments.first().map_or(STORED, |first| self.value(first));
        let arguments = self.values(arguments).into_iter().fold(STORED, Value::and);
        let rising = Value { bound: Bound::Lower, ..STORED };
        match name {
            _ if filter.is_some_and(|filter| self.bound(filter).rests_on_absence()) => membership(true),
            "count" | "approx_distinct" | "hashed_distinct" => rising,
            // The mean or the minimum of counts is too low if the counts are.
            _ if measured.bound.has_direction() => measured,
            "sum" if !arguments.is_signed => arguments.and(rising),
            "max" | "bool_or" => arguments.and(rising),
            "min" | "bool_and" => arguments.and(Value { bound: Bound::Upper, ..STORED }),
            _ => UNKNOWN,
        }
    }
}

/// True for `extract(epoch from …)`, which rises with its time or interval.
fn is_epoch(function: &str, arguments: &[Expr]) -> bool {
    let part = arguments.first().and_then(Expr::as_literal).and_then(|part| part.try_as_str().flatten());
    function == "date_part" && part.is_some_and(|part| part.eq_ignore_ascii_case("epoch"))
}

fn first_column(query: &Subquery) -> Option<Value> {
    columns(&query.subquery)?.first().copied()
}

/// Returns the bound of `IN` or `EXISTS`. More rows can turn such a test from false to true, but never back.
fn membership(is_negated: bool) -> Value {
    Value { bound: if is_negated { Bound::Upper } else { Bound::Lower }, ..STORED }
}

fn number(expr: &Expr) -> Option<f64> {
    let literal = expr.as_literal().filter(|literal| literal.data_type().is_numeric())?;
    if let Ok(ScalarValue::Float64(number)) = literal.cast_to(&DataType::Float64) { number } else { None }
}
