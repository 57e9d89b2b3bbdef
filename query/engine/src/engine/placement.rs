//! Decides where a physical plan runs, on a server that distributes queries. An ordinary query is spread over the
//! cluster, and `EXPLAIN` gains a row that says where the query would run.
//!
//! The coordinator hands out the work and collects the rows.
use crate::plan::distribution::{self, Coordinator};
use crate::plan::{newest_first, single_stage};
use crate::scan::pass_through::{PassThrough, Through};
use crate::scan::snapshot::Sources;
use crate::walk::any_node;
use arrow::array::{RecordBatch, StringArray};
use datafusion::error::Result;
use datafusion::execution::session_state::SessionState;
use datafusion::logical_expr::LogicalPlan;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use futures::{StreamExt, stream};
use metlog_model::table::Table;
use std::sync::Arc;

type Plan = Arc<dyn ExecutionPlan>;

/// The `plan_type` of the row that EXPLAIN gains.
const PLACEMENT: &str = "placement";

/// The text of the added row for a restricted reader. Such a reader's queries are not distributed.
const RESTRICTED: &str = "on this server: the reader is restricted to some loggers";
/// The text of the added row for a [plain export](is_plain_export).
const PLAIN_EXPORT: &str = "on this server: a plain export, which only lists rows";
/// The columns by which a plain export may choose its rows, besides each table's time and the labels of messages.
const EXPORT_COLUMNS: [&str; 3] = ["dt", "hour", "received_at"];
/// The added row ends with this line if the query asks for the newest rows. [`newest_first`] rewrites such a query to
/// read a few hours at a time.
const NEWEST_FIRST: &str = "the newest hours are read first, and each run of hours is placed by its own size";

/// Distributes `plan`, or describes its placement if the statement is an `EXPLAIN`. `written` is the statement before
/// optimisation. `optimized` is the logical plan from which `plan` was made. It covers either the main query, or a step
/// that is planned separately.
pub(super) async fn place(
    plan: Plan,
    optimized: &LogicalPlan,
    written: &LogicalPlan,
    state: &SessionState,
    sources: &Arc<Sources>,
) -> Result<Plan> {
    match (written, optimized, distribution::coordinator(state)) {
        // EXPLAIN ANALYZE is not distributed, because it shows only the counts of the operators in this process.
        (LogicalPlan::Analyze(_), ..) => Ok(plan),
        // On a server that distributes queries, only a restricted reader's query has no coordinator.
        (_, LogicalPlan::Explain(_), None) => with_row(plan, RESTRICTED.to_owned()),
        (LogicalPlan::Explain(explain), LogicalPlan::Explain(_), _) if is_plain_export(&explain.plan) => {
            with_row(plan, PLAIN_EXPORT.to_owned())
        }
        (_, LogicalPlan::Explain(explain), Some(coordinator)) => {
            match describe(&explain.plan, &*coordinator, state, sources).await {
                Ok(placement) => with_row(plan, placement),
                // EXPLAIN already shows a planning error in one of its rows.
                Err(_) => Ok(plan),
            }
        }
        // This is a `WITH` step of an EXPLAIN. The coordinator remembers the step's description, and puts it before
        // that of the main plan.
        (LogicalPlan::Explain(_), _, Some(coordinator)) => coordinator.explain(Arc::clone(&plan)).await.map(|_| plan),
        _ if is_plain_export(written) => Ok(plan),
        _ => distribution::spread(plan, state).await,
    }
}

/// True for a *plain export*: a query that only lists rows, and filters them at most by time and [`EXPORT_COLUMNS`]. An
/// example is `select * from messages where logger = 'shop'`.
///
/// All of these rows must pass through the coordinator, no faster than the client reads them. So other servers would
/// hardly speed up the query, but could make it fail.
fn is_plain_export(query: &LogicalPlan) -> bool {
    let columns = [&EXPORT_COLUMNS[..], &metlog_read::label_columns::of(Table::Messages)].concat();
    let is_broad =
        |name: &str| columns.contains(&name) || Table::ALL.iter().any(|table| table.definition().time == name);
    let does_more = |node: &LogicalPlan| match node {
        LogicalPlan::Filter(filter) => !filter.predicate.column_refs().iter().all(|column| is_broad(&column.name)),
        LogicalPlan::Projection(_)
        | LogicalPlan::SubqueryAlias(_)
        | LogicalPlan::TableScan(_)
        | LogicalPlan::Union(_)
        | LogicalPlan::Unnest(_) => false,
        _ => true,
    };
    !any_node(query, does_more)
}

/// Plans `query` without running it, and returns the lines that say where it would run.
async fn describe(
    query: &LogicalPlan,
    coordinator: &dyn Coordinator,
    state: &SessionState,
    sources: &Arc<Sources>,
) -> Result<String> {
    let plan = state.query_planner().create_physical_plan(query, state).await?;
    let lines = coordinator.explain(single_stage::large_aggregates(plan)?).await?;
    let is_newest_first = newest_first::apply(query.clone(), state, sources)? != *query;
    Ok(if is_newest_first { format!("{lines}\n{NEWEST_FIRST}") } else { lines })
}

fn with_row(explain: Plan, placement: String) -> Result<Plan> {
    let columns = [PLACEMENT.to_owned(), placement].map(|text| Arc::new(StringArray::from(vec![text])) as _);
    let row = RecordBatch::try_new(explain.schema(), columns.to_vec())?;
    let through: Through = Arc::new(move |rows, _| {
        let all = rows.chain(stream::iter([Ok(row.clone())]));
        Box::pin(RecordBatchStreamAdapter::new(row.schema(), all))
    });
    Ok(PassThrough::over("Placement", explain, through))
}
