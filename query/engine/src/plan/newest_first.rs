//! Answers `order by timestamp desc limit n` without reading, or even listing, the older hours.
//!
//! The stored hours are divided into ranges, called [*stretches*](HourStretch). The sort's input is replaced by a node
//! that runs the same sort over one stretch after another, newest first. Each stretch is as long as the rate of matches
//! so far suggests. For example, if a full first hour has 10 of the 100 wanted rows, the next stretch has 9 hours.
//!
//! The node stops once `n` rows are newer than every unread hour. The stretches together cover all time, so their
//! boundaries affect only the cost.
//!
//! Rows that are not stored yet are read with the first stretch. Some are held by peers. The first stretch asks each
//! peer for only its newest rows. If those turn out not to be enough, an extra stretch, which covers no stored hours,
//! fetches the rest.
use crate::plan::{distribution, spilling};
use crate::scan::forward::forward_scan;
use crate::scan::partition::{HourStretch, Hours, Pruning, WantedRows};
use crate::scan::peers::Limit;
use crate::scan::peers::newest::PeerPortion;
use crate::scan::predicate::{Predicate, terms};
use crate::scan::snapshot::Sources;
use crate::scan::time_range::Times;
use crate::scan::trace_index;
use crate::scan::unpartitioned::file_schema;
use crate::walk::{Walk, WalkPlan};
use arrow::array::{AsArray, RecordBatch};
use arrow::datatypes::{SchemaRef, TimestampMicrosecondType};
use datafusion::catalog::{Session, TableProvider};
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::common::{Column, internal_datafusion_err};
use datafusion::datasource::provider_as_source;
use datafusion::error::Result;
use datafusion::execution::session_state::SessionState;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::expr_rewriter::unnormalize_cols;
use datafusion::logical_expr::{Expr, LogicalPlan, Sort, TableScan, TableType};
use datafusion::physical_expr::{EquivalenceProperties, Partitioning, PhysicalExpr};
use datafusion::physical_plan::execution_plan::{Boundedness, EmissionType};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties, execute_stream};
use futures::future::try_join_all;
use futures::{TryStreamExt, stream};
use metlog_model::table::Table;
use metlog_model::time::{HOUR, Hour};
use parking_lot::Mutex;
use std::fmt;
use std::sync::Arc;

type Plan = Arc<dyn ExecutionPlan>;

/// The highest `LIMIT` that is rewritten. The rows are sorted twice, in each stretch and again above all stretches.
/// With a higher limit, that costs more than skipping hours saves.
const LIMIT_MAX: usize = 100_000;

/// For this many of the newest days, the store is asked which hours have rows, so that the first stretches are not
/// empty. An older day is never split between stretches.
const DAYS_BY_HOUR: usize = 2;

/// Matches may come in bursts, so growth is limited. A stretch has at most this multiple of the hours of all earlier
/// stretches, or [`SHORT_HOURS`] if that is more.
const GROWTH_MAX: usize = 4;
/// [`GROWTH_MAX`] does not limit a stretch of up to this many hours.
const SHORT_HOURS: usize = 32;

/// The stretch without stored hours, which fetches the rest of the peers' rows.
const NO_HOURS: HourStretch = HourStretch { from: None, before: Some(Hour(0)) };

/// Rewrites the sorts of an optimised plan that want the newest rows of a table.
///
/// # Errors
/// Only if DataFusion rejects a rebuilt node, which would be a defect.
pub(crate) fn apply(plan: LogicalPlan, state: &SessionState, sources: &Arc<Sources>) -> Result<LogicalPlan> {
    let rewritten = plan.rewrite_down(|node| {
        let sort = match &node {
            // These are left alone. EXPLAIN can show only one plan, not one per stretch. In a recursive query, a scan
            // with the name of a stored table may really read the recursion's own rows.
            LogicalPlan::Explain(_) | LogicalPlan::Analyze(_) | LogicalPlan::RecursiveQuery(_) => {
                return Ok(Transformed::new(node, false, TreeNodeRecursion::Jump));
            }
            LogicalPlan::Sort(sort) => sort,
            _ => return Ok(Transformed::no(node)),
        };
        let Some(newest) = NewestRows::from_sort(sort, state, sources) else { return Ok(Transformed::no(node)) };
        let scan = TableScan {
            table_name: newest.table.name().into(),
            source: provider_as_source(Arc::new(newest)),
            projection: None,
            projected_schema: Arc::clone(sort.input.schema()),
            filters: Vec::new(),
            fetch: None,
            statistics_requests: Default::default(),
        };
        let sort = Sort { input: Arc::new(LogicalPlan::TableScan(scan)), ..sort.clone() };
        Ok(Transformed::new(LogicalPlan::Sort(sort), true, TreeNodeRecursion::Jump))
    });
    rewritten.map(|rewritten| rewritten.data)
}

/// Returns the table whose newest rows a sort with a limit wants, if there is a join between the two.
pub(crate) fn sorted_table(plan: &LogicalPlan) -> Option<Table> {
    match plan {
        LogicalPlan::Sort(sort) if spilling::has_join(&sort.input) => sorted_scan(sort).map(|(table, _)| table),
        _ => plan.inputs().into_iter().find_map(sorted_table),
    }
}

/// If `sort` keeps only the newest rows of a table, and at most [`LIMIT_MAX`], returns that table and its scan.
fn sorted_scan(sort: &Sort) -> Option<(Table, &TableScan)> {
    let has_low_limit = sort.fetch.is_some_and(|limit| limit <= LIMIT_MAX);
    let key = sort.expr.first().filter(|key| !key.asc && has_low_limit)?;
    let (scan, name) = origin(&sort.input, key.expr.try_as_col()?)?;
    let table = Table::from_name(scan.table_name.table())?;
    (name == table.definition().time).then_some((table, scan))
}

/// Returns the scan that a column comes from unchanged, and the column's name in that scan. Returns `None` unless every
/// node in between is a join or treats each row independently.
fn origin<'p>(plan: &'p LogicalPlan, column: &Column) -> Option<(&'p TableScan, String)> {
    let at = plan.schema().maybe_index_of_column(column)?;
    let has_subquery = plan.walk_subqueries(|_| Ok(TreeNodeRecursion::Stop)).ok()? == TreeNodeRecursion::Stop;
    match plan {
        _ if has_subquery => None,
        LogicalPlan::TableScan(scan) => Some((scan, column.name.clone())),
        LogicalPlan::Filter(_) | LogicalPlan::Join(_) => plan.inputs().into_iter().find_map(|it| origin(it, column)),
        LogicalPlan::SubqueryAlias(alias) => origin(&alias.input, &alias.input.schema().qualified_field(at).into()),
        LogicalPlan::Projection(projection) => {
            origin(&projection.input, projection.expr[at].clone().unalias().try_as_col()?)
        }
        _ => None,
    }
}

/// The table that replaces a sort's input. The table has a subset of the input's rows, which includes every row that
/// the sort keeps.
#[derive(Debug, Clone)]
struct NewestRows {
    sort: Sort,
    limit: usize,
    table: Table,
    filters: Vec<Expr>,
    /// The index of the time column in the sort's input.
    time: usize,
    state: Arc<SessionState>,
    sources: Arc<Sources>,
}

impl NewestRows {
    fn from_sort(sort: &Sort, state: &SessionState, sources: &Arc<Sources>) -> Option<NewestRows> {
        let limit = sort.fetch?;
        let (table, scan) = sorted_scan(sort)?;
        let filters = unnormalize_cols(scan.filters.iter().cloned());
        // If the filters name trace IDs, the index of traces narrows the scan to fewer objects than any stretch would.
        let names_traces = || trace_index::wanted(&Predicate::of_filters(&filters)).is_some();
        // A stretch applies to every scan below the sort, and so would hide rows from the other side of a join.
        if spilling::has_join(&sort.input) || scan.fetch.is_some() || names_traces() {
            return None;
        }
        let time = sort.input.schema().maybe_index_of_column(sort.expr.first()?.expr.try_as_col()?)?;
        let state = Arc::new(state.clone());
        let sources = Arc::clone(sources);
        Some(NewestRows { sort: sort.clone(), limit, table, filters, time, state, sources })
    }

    async fn stretches(&self) -> Result<Stretches> {
        let (_, warehouse) = self.sources.get().await?;
        let pruning = Pruning::new(self.state.as_ref(), file_schema(self.table).table_schema(), &self.filters);
        let mut periods = warehouse.days(self.table, &pruning).await?;
        let newest = periods.split_off(periods.len().saturating_sub(DAYS_BY_HOUR));
        periods
            .extend(try_join_all(newest.iter().map(|day| warehouse.hours(self.table, *day, &pruning))).await?.concat());
        let allowed = Times::from_filters(self.table.definition().time, &self.filters).range();
        let end = allowed.map_or(i64::MAX, |(_, last)| last).min(chrono::Utc::now().timestamp_micros());
        let is_search = !terms::clauses(&Predicate::of_filters(&self.filters)).is_empty();
        Ok(Stretches { unread: periods, hours_read: 0, from: None, end, is_search })
    }

    async fn plan(&self, stretch: HourStretch, of_peers: Option<Arc<PeerPortion>>) -> Result<Plan> {
        let mut state = SessionState::clone(&self.state);
        state.config_mut().set_extension(Arc::new(stretch));
        state.config_mut().set_extension(Arc::new(WantedRows(self.limit)));
        if let Some(of_peers) = of_peers {
            state.config_mut().set_extension(of_peers);
        }
        let plan = state.query_planner().create_physical_plan(&LogicalPlan::Sort(self.sort.clone()), &state).await?;
        distribution::spread(plan, &state).await
    }
}

/// Cuts all time into stretches, newest first.
#[derive(Debug, Clone)]
struct Stretches {
    /// The days or single hours with stored rows that no stretch has covered yet, oldest first.
    unread: Vec<Hours>,
    hours_read: usize,
    /// The start of the most recent stretch. `None` before the first stretch, and after the last.
    from: Option<Hour>,
    /// The latest time at which rows are expected.
    end: i64,
    /// True if the filters ask for a specific value, which indexes can look up.
    is_search: bool,
}

impl Stretches {
    /// Returns the next stretch, which has at least `hours` stored hours, or all that are left.
    fn next(&mut self, hours: usize) -> HourStretch {
        let before = self.from;
        let wanted = self.hours_read + hours;
        while self.hours_read < wanted
            && let Some(period) = self.unread.pop()
        {
            self.from = Some(period.first);
            self.hours_read += period.iter().count();
        }
        self.from = self.from.filter(|_| !self.unread.is_empty());
        HourStretch { from: self.from, before }
    }

    /// Returns the next stretch, or `None` if the rows found so far, which have these `times`, are enough. Each stretch
    /// costs a plan and a round of requests, so the stretch aims to find all the rows that are still missing.
    fn after(&mut self, times: &[i64], limit: usize) -> Option<HourStretch> {
        let start = self.from?.start();
        let found = times.iter().filter(|at| **at >= start).count();
        let missing = limit.checked_sub(found).filter(|missing| *missing > 0)?;
        // The newest hour may only just have begun, so measure the time that was really covered.
        let hours_seen = (self.end.saturating_sub(start) as f64 / HOUR as f64).min(self.hours_read as f64);
        let hours = match found {
            // Nothing has matched yet. If the query searches for a specific value, that value is probably rare, and the
            // next arm gives a long stretch. Other rows, such as one logger's, may only have stopped recently, so this
            // arm starts with short stretches.
            0 if !self.is_search => GROWTH_MAX * (self.hours_read - 1),
            _ => (hours_seen * missing as f64 / found.max(1) as f64).ceil() as usize,
        };
        Some(self.next(hours.clamp(self.hours_read, SHORT_HOURS.max(GROWTH_MAX * self.hours_read))))
    }
}

impl TableProvider for NewestRows {
    fn schema(&self) -> SchemaRef {
        Arc::clone(self.sort.input.schema().inner())
    }

    fn table_type(&self) -> TableType {
        TableType::Temporary
    }

    forward_scan!(NewestRows::plan_scan);
}

impl NewestRows {
    async fn plan_scan(&self, _: &dyn Session, _: Option<&Vec<usize>>, _: &[Expr], _: Option<usize>) -> Result<Plan> {
        let mut stretches = self.stretches().await?;
        let limit = Limit { rows: self.limit, has_ties: self.sort.expr.len() > 1 };
        let of_peers = Arc::new(PeerPortion::new(self.table.definition().time, limit));
        // Plan the first stretch now, so that a mistake in the query or a failing store is known before the result
        // starts.
        let first = self.plan(stretches.next(1), Some(Arc::clone(&of_peers))).await?;
        let properties = Arc::new(PlanProperties::new(
            EquivalenceProperties::new(first.schema()),
            Partitioning::UnknownPartitioning(1),
            EmissionType::Incremental,
            Boundedness::Bounded,
        ));
        let plans = Arc::new(Mutex::new(vec![first]));
        Ok(Arc::new(NewestFirstExec {
            rows: Arc::new(self.clone()),
            stretches,
            of_peers: Some(of_peers),
            plans,
            properties,
        }))
    }
}

/// Returns the newest rows of each stretch until there are enough.
#[derive(Debug, Clone)]
pub(crate) struct NewestFirstExec {
    rows: Arc<NewestRows>,
    /// The stretches after the first.
    stretches: Stretches,
    /// Asks the peers for only their newest rows, and records what they send in the first stretch. When that stretch
    /// ends, the record decides whether the rest of their rows is needed, and this becomes `None`.
    of_peers: Option<Arc<PeerPortion>>,
    plans: Arc<Mutex<Vec<Plan>>>,
    properties: Arc<PlanProperties>,
}

impl NewestFirstExec {
    /// Returns the plans of the stretches that have been started so far.
    pub(crate) fn plans(&self) -> Vec<Plan> {
        self.plans.lock().clone()
    }
}

struct Progress {
    node: NewestFirstExec,
    context: Arc<TaskContext>,
    rows: SendableRecordBatchStream,
    /// The times of the rows returned so far. A count would not do: unstored rows come with the first stretch, but may
    /// be older than hours that are still unread, and then do not help to reach the limit.
    times: Vec<i64>,
}

impl Progress {
    async fn advance(mut self) -> Result<Option<(RecordBatch, Progress)>> {
        loop {
            if let Some(batch) = self.rows.try_next().await? {
                let times = batch.column(self.node.rows.time).as_primitive_opt::<TimestampMicrosecondType>();
                self.times.extend(times.ok_or_else(|| internal_datafusion_err!("unexpected time type"))?.values());
                return Ok(Some((batch, self)));
            }
            let rest = self.node.of_peers.take().and_then(|newest| newest.rest(&self.times)).map(Arc::new);
            let stretch = match rest {
                Some(_) => Some(NO_HOURS),
                None => self.node.stretches.after(&self.times, self.node.rows.limit),
            };
            let Some(stretch) = stretch else { return Ok(None) };
            let plan = self.node.rows.plan(stretch, rest).await?;
            self.node.plans.lock().push(Arc::clone(&plan));
            self.rows = execute_stream(plan, Arc::clone(&self.context))?;
        }
    }
}

impl DisplayAs for NewestFirstExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl ExecutionPlan for NewestFirstExec {
    fn name(&self) -> &str {
        "NewestFirstExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&Plan> {
        Vec::new()
    }

    fn with_new_children(self: Arc<Self>, _: Vec<Plan>) -> Result<Plan> {
        Ok(self)
    }

    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn execute(&self, _: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let rows = execute_stream(self.plans().swap_remove(0), Arc::clone(&context))?;
        let progress = Progress { node: self.clone(), context, rows, times: Vec::new() };
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), stream::try_unfold(progress, Progress::advance))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the lengths in hours of the stretches after the first, for a limit of 100. The newest hour is `minutes`
    /// old and has `found` rows. No other hour has any.
    fn lengths(minutes: i64, found: usize, is_search: bool) -> Vec<i64> {
        let unread = (0..=1_000).map(|hour| Hours::of_object(Hour(hour))).collect();
        let start = Hour(1_000).start();
        let mut stretches =
            Stretches { unread, hours_read: 0, from: None, end: start + minutes * HOUR / 60, is_search };
        assert_eq!(stretches.next(1), HourStretch { from: Some(Hour(1_000)), before: None });
        let length = |stretch: HourStretch| stretch.before.unwrap().0 - stretch.from.map_or(0, |from| from.0);
        std::iter::from_fn(|| stretches.after(&vec![start; found], 100)).map(length).collect()
    }

    #[test]
    fn a_stretch_is_as_long_as_the_rate_of_matches_suggests() {
        assert_eq!(lengths(30, 100, false), [0; 0]);
        assert_eq!([50, 10, 1].map(|found| lengths(30, found, false)[0]), [1, 5, 32]);
        // The hour has just begun, lies in the future, or ended long ago.
        assert_eq!([1, -600, 6_000].map(|minutes| lengths(minutes, 10, false)[0]), [1, 1, 9]);
    }

    #[test]
    fn without_matches_stretches_grow_in_bounded_steps() {
        assert_eq!(lengths(30, 0, false), [1, 4, 20, 100, 500, 375]);
        assert_eq!(lengths(30, 0, true), [32, 132, 660, 176]);
    }
}
