//! Adds the key of an offending row to the error of a failed cast.
//!
//! For example, if `cast(payload as int)` fails on `'abc'`, the error ends with `found in messages where …`, and a
//! condition that selects the row.
//!
//! By the time a cast fails, the key columns have usually been projected away. So the cast's operand is traced back to
//! its table, and a second query, the *lookup*, searches for a row with the reported value. The lookup reuses the
//! failed query's table scans, and therefore sees the same rows and has the same permissions.
use crate::error::Error;
use crate::error::{message, predicate};
use crate::plan::meaning;
use crate::walk::{Walk, WalkPlan};
use arrow::datatypes::DataType;
use arrow::util::display::array_value_to_string;
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::error::{DataFusionError, Result};
use datafusion::execution::session_state::SessionState;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::functions::expr_fn::{btrim, lower};
use datafusion::logical_expr::utils::{conjunction, split_conjunction};
use datafusion::logical_expr::{Cast, Expr, LogicalPlan, LogicalPlanBuilder, cast, ident, lit, try_cast};
use datafusion::physical_plan::collect;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use futures::{StreamExt, stream};
use metlog_model::sql;
use metlog_model::table::Table;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// How long the search may delay the error.
const SEARCH_TIME_MAX: Duration = Duration::from_secs(5);
/// Limits the number of casts that are traced, and of lookups that are run.
const LOOKUPS_MAX: usize = 16;
/// Limits the size of a traced condition, which can double with each subquery.
const NODES_MAX: usize = 200;

/// The parts of the original query that the search for the offending row needs.
pub(crate) struct RowSearch {
    pub(crate) state: SessionState,
    pub(crate) plan: LogicalPlan,
    pub(crate) context: Arc<TaskContext>,
    /// The query's deadline.
    pub(crate) until: Instant,
}

impl RowSearch {
    /// Passes `rows` through, and searches for the offending row if the stream ends in a failed cast. Also adds
    /// metadata about the [`meaning`] of the columns to the schema, such as which columns are counts.
    pub(crate) fn watch(self, rows: SendableRecordBatchStream) -> SendableRecordBatchStream {
        let schema = meaning::described(&rows.schema(), &self.plan);
        let watched = stream::unfold(Some((Box::new(self), rows)), |running| async {
            let (search, mut rows) = running?;
            match rows.next().await? {
                Ok(batch) => Some((Ok(batch), Some((search, rows)))),
                Err(error) => {
                    // Releases the query's memory for the search.
                    drop(rows);
                    Some((Err(Box::pin(search.explain(error)).await), None))
                }
            }
        });
        Box::pin(RecordBatchStreamAdapter::new(schema, watched.fuse()))
    }

    async fn explain(&self, error: DataFusionError) -> DataFusionError {
        let Some(value) = reported_value(&error) else { return error };
        // The search must not turn the error into a timeout, so it gets at most half of the query's remaining time.
        let time = SEARCH_TIME_MAX.min(self.until.saturating_duration_since(Instant::now()) / 2);
        let Ok(Some(row)) = timeout(time, self.find(&value)).await else { return error };
        let mut error = Error::from(error);
        error.message += &format!("; found in {row}");
        DataFusionError::External(Box::new(error))
    }

    async fn find(&self, value: &str) -> Option<String> {
        for (table, lookup) in self.lookups(value).ok()? {
            if let Some(key) = self.first_key(&lookup).await {
                return Some(format!("{} where {key}", table.name()));
            }
        }
        None
    }

    /// Builds a lookup for each cast and each table that the cast's operand comes from. The lookup finds the key of a
    /// row where that cast fails on `value`.
    fn lookups(&self, value: &str) -> Result<Vec<(Table, LogicalPlan)>> {
        // The analyzer inserts the implicit casts.
        let plan =
            self.state.analyzer().execute_and_check(self.plan.clone(), self.state.config_options(), |_, _| ())?;
        let mut lookups = Vec::new();
        let mut traced = 0;
        plan.walk_with_subqueries(|node| {
            node.walk_expressions(|root| {
                root.walk(|expr| {
                    if let Expr::Cast(failed) = expr
                        && expr.any_column_refs()
                    {
                        traced += 1;
                        let mut conditions = vec![fails_on(failed, value)];
                        conditions.extend(filters(node, expr));
                        for input in node.inputs() {
                            trace(input, expr, &conditions, &mut lookups);
                        }
                    }
                    Ok(if traced < LOOKUPS_MAX { TreeNodeRecursion::Continue } else { TreeNodeRecursion::Stop })
                })
            })
        })?;
        Ok(lookups)
    }

    /// Runs a lookup, and returns the key of its first row as an SQL condition.
    async fn first_key(&self, lookup: &LogicalPlan) -> Option<String> {
        let plan = self.state.create_physical_plan(lookup).await.ok()?;
        let batches = collect(plan, Arc::clone(&self.context)).await.ok()?;
        let row = batches.iter().find(|batch| batch.num_rows() > 0)?;
        let terms = row.schema_ref().fields().iter().zip(row.columns()).map(|(field, column)| {
            let value = message::shortened(&array_value_to_string(column, 0).ok()?);
            let literal = if field.data_type().is_numeric() { value } else { sql::string(&value) };
            Some(format!("{} = {literal}", field.name()))
        });
        Some(terms.collect::<Option<Vec<_>>>()?.join(" and "))
    }
}

/// Returns the value that could not be cast, as the error's message quotes it.
fn reported_value(error: &DataFusionError) -> Option<String> {
    let root = message::root_of(error);
    let recovered = predicate::recover(root);
    let text = recovered.as_ref().unwrap_or(root).message();
    let unparsed = || text.split_once("Error parsing timestamp from '")?.1.rsplit_once("': ");
    message::failed_cast(&text).or_else(unparsed).map(|(value, _)| value.to_owned())
}

fn fails_on(failed: &Cast, value: &str) -> Expr {
    let operand = failed.expr.as_ref();
    let target = failed.field.data_type();
    let text = cast(operand.clone(), DataType::Utf8);
    // Arrow trims and lowercases the text before reporting that it is not a boolean.
    let text = if *target == DataType::Boolean { lower(btrim(vec![text])) } else { text };
    text.eq(lit(value)).and(try_cast(operand.clone(), target.clone()).is_null())
}

/// Returns the node's WHERE conditions, except the ones that depend on the failed cast or on another query.
fn filters(node: &LogicalPlan, failed: &Expr) -> Vec<Expr> {
    let LogicalPlan::Filter(filter) = node else { return Vec::new() };
    let is_unusable = |expr: &Expr| {
        use Expr::{Exists, InSubquery, OuterReferenceColumn, ScalarSubquery};
        Ok(expr == failed || matches!(expr, Exists(_) | InSubquery(_) | ScalarSubquery(_) | OuterReferenceColumn(..)))
    };
    let terms = split_conjunction(&filter.predicate).into_iter();
    terms.filter(|term| matches!(term.has_node(is_unusable), Ok(false))).cloned().collect()
}

/// Follows conditions on the output of `node` down to table scans, and adds a lookup for each scan. The first condition
/// says that the cast fails on the reported value, so no lookup is made without it. The others only narrow the search,
/// and are dropped where they cannot be followed.
fn trace(node: &LogicalPlan, failed: &Expr, conditions: &[Expr], lookups: &mut Vec<(Table, LogicalPlan)>) {
    let applies = |expr: &&Expr| expr.column_refs().iter().all(|column| node.schema().has_column(column));
    let Some(essential) = conditions.first().filter(applies).filter(|_| lookups.len() < LOOKUPS_MAX) else { return };
    let others: Vec<Expr> = conditions[1..].iter().filter(applies).cloned().chain(filters(node, failed)).collect();
    if let LogicalPlan::TableScan(scan) = node
        && let Some(table) = Table::from_name(scan.table_name.table())
    {
        let condition = conjunction(others).unwrap_or(lit(true)).and(essential.clone());
        lookups.extend(lookup(node, table, condition).ok().map(|plan| (table, plan)));
        return;
    }
    for input in node.inputs() {
        let Some(essential) = on_input(essential, node, input) else { continue };
        let mut below = vec![essential];
        below.extend(others.iter().filter_map(|other| on_input(other, node, input)));
        trace(input, failed, &below, lookups);
    }
}

/// Rewrites a condition on the output of `node` in terms of `input`. Returns `None` if the result is too large.
fn on_input(condition: &Expr, node: &LogicalPlan, input: &LogicalPlan) -> Option<Expr> {
    let rewritten = condition.clone().rewrite_up(|expr| {
        let Expr::Column(column) = &expr else { return Ok(Transformed::no(expr)) };
        let at = node.schema().index_of_column(column)?;
        let source = match node {
            LogicalPlan::Projection(projection) => projection.expr.get(at).cloned(),
            LogicalPlan::Aggregate(aggregate) => aggregate.group_expr.get(at).cloned(),
            LogicalPlan::SubqueryAlias(_) | LogicalPlan::Union(_) => input.schema().iter().nth(at).map(Expr::from),
            _ => None,
        };
        Ok(Transformed::yes(source.map_or(expr, Expr::unalias)))
    });
    let rewritten = rewritten.ok()?.data;
    let mut nodes = 0;
    let is_too_large = rewritten.has_node(|_| {
        nodes += 1;
        Ok(nodes > NODES_MAX)
    });
    (!is_too_large.ok()?).then_some(rewritten)
}

fn lookup(scan: &LogicalPlan, table: Table, condition: Expr) -> Result<LogicalPlan> {
    let key = table.definition().key.iter().map(|name| ident(*name));
    LogicalPlanBuilder::from(scan.clone()).filter(condition)?.project(key)?.limit(0, Some(1))?.build()
}
