//! A cache of optimised logical plans. A dashboard repeats its queries, and gets most of their results from the cache
//! of aggregates. Optimising the queries is then most of the remaining cost.
//!
//! The bounds of a time range differ from one reload to the next. So a plan is first turned into a *template*, in which
//! `timestamp >= '2026-03-04T05:06:07Z'` becomes `timestamp >= $1`. The template is optimised and cached, and the times
//! are put back afterwards. The optimiser never sees the values, so its result is right for any times.
//!
//! **Invariant.** A cached plan holds no rows. Each query has its own table objects, which refer to the rows and
//! permissions of that query. So the tables are removed before a plan is cached, and each query that uses the plan
//! supplies its own.
use super::operands::is_local;
use crate::scan::time_range::is_bound;
use crate::walk::{Walk, WalkPlan, any_expression, any_node};
use arrow::datatypes::{DataType, Field, TimeUnit};
use chrono::DateTime;
use datafusion::common::ScalarValue;
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::error::Result;
use datafusion::execution::session_state::SessionState;
use datafusion::logical_expr::expr::Placeholder;
use datafusion::logical_expr::{
    BinaryExpr, Expr, ExprSchemable, LogicalPlan, LogicalTableSource, Operator, TableSource, Volatility,
};
use metlog_catalog::Lru;
use metlog_model::table::Table;
use metlog_model::trace_summary;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;

/// The estimated memory of a node of a plan or an expression, without the value of a literal.
const NODE_BYTES: usize = 256;

/// The plans that an engine keeps from one query to the next.
#[derive(Debug)]
pub(crate) struct PlanCache {
    is_enabled: bool,
    /// Optimised plans, keyed by their unoptimised templates.
    plans: Mutex<Lru<Arc<LogicalPlan>, Arc<LogicalPlan>>>,
    /// The number of lookups that found no plan.
    #[cfg(test)]
    misses: Mutex<usize>,
}

impl PlanCache {
    /// Creates an empty cache of at most about `bytes_max`. A size of 0 disables the cache.
    pub(crate) fn new(bytes_max: usize) -> Arc<PlanCache> {
        Arc::new(PlanCache {
            is_enabled: bytes_max > 0,
            plans: Mutex::new(Lru::new(bytes_max as u64)),
            #[cfg(test)]
            misses: Mutex::default(),
        })
    }

    /// Optimises a plan, or takes the result from the cache. All callers must have the same optimiser rules, and tables
    /// that accept the same filters.
    ///
    /// # Errors
    /// If the optimiser fails.
    pub(crate) fn optimize(&self, plan: &LogicalPlan, state: &SessionState) -> Result<LogicalPlan> {
        if !self.is_enabled || any_node(plan, is_uncacheable) {
            return state.optimize(plan);
        }
        let mut arguments = Arguments::default();
        let template = Arc::new(plan.clone().rewrite_up_with_subqueries(|node| arguments.take(node))?.data);
        let cached = self.plans.lock().get(&template);
        if let Some(optimized) = cached {
            return arguments.bind(Arc::unwrap_or_clone(optimized));
        }
        #[cfg(test)]
        {
            *self.misses.lock() += 1;
        }
        // The user must never see a placeholder, in an error or in a column's name. So if the template fails to
        // optimise, or a placeholder ends up in a name, optimise the original plan instead.
        let optimized = match state.optimize(&template) {
            Ok(optimized) if !any_node(&optimized, has_named_placeholder) => optimized,
            _ => return state.optimize(plan),
        };
        let bytes = estimate_bytes(&template)? + estimate_bytes(&optimized)?;
        let key = Arc::new(without_tables(Arc::unwrap_or_clone(template))?);
        let value = Arc::new(without_tables(optimized.clone())?);
        self.plans.lock().insert_if_fits(key, value, bytes as u64);
        arguments.bind(optimized)
    }
}

/// True for a node whose optimised form may depend on more than the query's text, such as the value of `now()`, and for
/// a node that reads anything but a stored table.
fn is_uncacheable(node: &LogicalPlan) -> bool {
    match node {
        LogicalPlan::TableScan(scan) => {
            let name = scan.table_name.table();
            Table::from_name(name).is_none() && name != trace_summary::NAME
        }
        LogicalPlan::Explain(_) | LogicalPlan::Analyze(_) | LogicalPlan::RecursiveQuery(_) => true,
        _ => any_expression(node, |expr| match expr {
            Expr::ScalarFunction(call) => call.func.signature().volatility != Volatility::Immutable,
            Expr::Placeholder(_) | Expr::ScalarVariable(..) => true,
            _ => false,
        }),
    }
}

/// True if a placeholder in this node could become part of a column's name.
fn has_named_placeholder(node: &LogicalPlan) -> bool {
    let is_placeholder = |expr: &Expr| matches!(expr, Expr::Placeholder(_));
    match node {
        LogicalPlan::Filter(_) | LogicalPlan::TableScan(_) | LogicalPlan::Join(_) => false,
        LogicalPlan::Projection(projection) => {
            let mut unnamed = projection.expr.iter().filter(|column| !matches!(column, Expr::Alias(_)));
            unnamed.any(|column| column.has_node(|expr| Ok(is_placeholder(expr))).unwrap_or(true))
        }
        _ => any_expression(node, is_placeholder),
    }
}

fn estimate_bytes(plan: &LogicalPlan) -> Result<usize> {
    let mut bytes = 0;
    plan.walk_with_subqueries(|node| {
        bytes += NODE_BYTES;
        node.walk_expressions(|expr| {
            expr.walk(|part| {
                bytes += NODE_BYTES + part.as_literal().map_or(0, ScalarValue::size);
                Ok(TreeNodeRecursion::Continue)
            })
        })
    })?;
    Ok(bytes)
}

fn without_tables(plan: LogicalPlan) -> Result<LogicalPlan> {
    let emptied = plan.rewrite_up_with_subqueries(|mut node| {
        if let LogicalPlan::TableScan(scan) = &mut node {
            scan.source = Arc::new(LogicalTableSource::new(scan.source.schema()));
        }
        Ok(Transformed::yes(node))
    });
    Ok(emptied?.data)
}

/// The times and tables that distinguish one query from its template.
#[derive(Default)]
struct Arguments {
    /// The times, keyed by the IDs of their placeholders.
    times: HashMap<String, ScalarValue>,
    tables: HashMap<String, Arc<dyn TableSource>>,
}

impl Arguments {
    /// Records a scan's table, or replaces the times in a node's comparisons with placeholders.
    fn take(&mut self, mut node: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
        match &mut node {
            LogicalPlan::TableScan(scan) => {
                self.tables.insert(scan.table_name.table().to_owned(), Arc::clone(&scan.source));
            }
            LogicalPlan::Filter(filter) => {
                let schema = filter.input.schema();
                self.take_times(&mut filter.predicate, &|column| column.get_type(schema).ok());
            }
            LogicalPlan::Projection(projection) => {
                let schema = projection.input.schema();
                for column in &mut projection.expr {
                    // A column without an alias is named after its expression, so a placeholder would change the name.
                    if let Expr::Alias(alias) = column {
                        self.take_times(&mut alias.expr, &|column| column.get_type(schema).ok());
                    }
                }
            }
            _ => (),
        }
        Ok(Transformed::yes(node))
    }

    /// Replaces the time in each comparison of a bare column with a constant. Only such comparisons are safe. The
    /// optimiser asks each scan which filters it will apply, and for these comparisons the answer is the same for a
    /// placeholder as for any time.
    fn take_times(&mut self, condition: &mut Expr, type_of: &impl Fn(&Expr) -> Option<DataType>) {
        let Expr::BinaryExpr(BinaryExpr { left, op, right }) = condition else { return };
        if matches!(op, Operator::And | Operator::Or) {
            self.take_times(left, type_of);
            self.take_times(right, type_of);
        } else if is_bound(*op)
            && let Expr::Column(_) = **left
            && let Some(DataType::Timestamp(TimeUnit::Microsecond, zone)) = type_of(left)
            && zone.as_deref() == Some("UTC")
            && let Some(micros) = micros(right)
        {
            let id = format!("${}", self.times.len() + 1);
            let time = ScalarValue::TimestampMicrosecond(Some(micros), zone);
            let field = Arc::new(Field::new("", time.data_type(), false));
            **right = Expr::Placeholder(Placeholder::new_with_field(id.clone(), Some(field)));
            self.times.insert(id, time);
        }
    }

    /// Puts this query's times and tables into an optimised template.
    fn bind(&self, plan: LogicalPlan) -> Result<LogicalPlan> {
        let bind_time = |expr: Expr| {
            Ok(match if let Expr::Placeholder(it) = &expr { self.times.get(&it.id) } else { None } {
                Some(time) => Transformed::yes(Expr::Literal(time.clone(), None)),
                None => Transformed::no(expr),
            })
        };
        let bound = plan.rewrite_up_with_subqueries(|mut node| {
            if let LogicalPlan::TableScan(scan) = &mut node
                && let Some(table) = self.tables.get(scan.table_name.table())
            {
                scan.source = Arc::clone(table);
            }
            if matches!(
                node,
                LogicalPlan::Filter(_) | LogicalPlan::TableScan(_) | LogicalPlan::Join(_) | LogicalPlan::Projection(_)
            ) {
                node = node.rewrite_expressions(|expr| expr.rewrite_up(bind_time))?.data;
            }
            Ok(Transformed::yes(node))
        });
        Ok(bound?.data)
    }
}

/// Evaluates a constant time, in µs. The accepted forms are `'2026-03-04T05:06:07Z'`, the same after `timestamp` or
/// `timestamptz`, and these with an addition such as `+ interval '90 seconds'`. Other forms are left to DataFusion.
fn micros(constant: &Expr) -> Option<i64> {
    let is_exact = |to: &DataType| {
        matches!(to, DataType::Timestamp(TimeUnit::Microsecond | TimeUnit::Nanosecond, _)) && !is_local(to)
    };
    let literal = match constant {
        Expr::Cast(cast) if is_exact(cast.field.data_type()) => return micros(&cast.expr),
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Plus, right }) if matches!(**left, Expr::Cast(_)) => {
            return micros(left)?.checked_add(length_micros(right)?);
        }
        other => other.as_literal()?,
    };
    let text = literal.try_as_str().flatten().filter(|text| text.ends_with('Z'))?;
    let nanos = DateTime::parse_from_rfc3339(text).ok()?.timestamp_nanos_opt()?;
    (nanos % 1_000 == 0).then_some(nanos / 1_000)
}

/// Returns the length in µs of a constant interval without months or days.
fn length_micros(constant: &Expr) -> Option<i64> {
    let ScalarValue::IntervalMonthDayNano(Some(length)) = constant.as_literal()? else { return None };
    (length.months == 0 && length.days == 0 && length.nanoseconds % 1_000 == 0).then_some(length.nanoseconds / 1_000)
}

#[cfg(test)]
impl PlanCache {
    pub(crate) fn misses(&self) -> usize {
        *self.misses.lock()
    }
}
