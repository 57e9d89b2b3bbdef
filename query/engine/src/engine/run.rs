//! Plans and runs one query. Each start is an *attempt*. Until the first row is returned, the query restarts whenever
//! another attempt can do better:
//!
//! - An object has vanished since it was listed. That is normal: objects are deleted when they are merged or expire.
//! - A rollup or summary is unreadable. The next attempt reads the rows instead.
//! - DataFusion has failed to optimise the query. The second plan is
//!   [more cautious](workarounds::after_failed_planning).
//! - The rows are too long for the [batch size](BatchSize). The next attempt uses smaller batches.
//! - The query has run out of memory. The second plan is slower, but [can spill](spilling) data to disk.
//! - An expression such as a cast has failed in a query with a shared [step](steps). In the next attempt, each use gets
//!   its own copy of any step that only aggregates.
//! - A join without an equality condition holds one side in memory, and the side that seemed smaller did not fit. The
//!   next attempt holds the other side.
//!
//! A failure on another server ends the run, and so does an object that vanishes after the first row. The query's
//! [`Fallback`] may then make a new run, on this server alone.
use super::fallback::Fallback;
use super::reports::{Definitions, QueryReports};
use super::result::{Bounds, CurrentPlan, ResultRows};
use super::{Engine, RESTARTS_MAX, Statement, listing, placement};
use crate::error::message::root_of;
use crate::error::{Error, ErrorKind, too_late};
use crate::memory::batches::BatchSize;
use crate::memory::pool::QueryMemory;
use crate::memory::spill::SpillSpace;
use crate::output::batch_bytes;
use crate::permissions::Permissions;
use crate::plan::distribution::{Attempt, Distribution, LocalPasses, Terms};
use crate::plan::failed_cast::RowSearch;
use crate::plan::steps::Sharing;
use crate::plan::workarounds::physical::joins::HeldSides;
use crate::plan::{expired, explain, gauges, guards, iox, passes, steps, workarounds};
use crate::plan::{newest_first, orderings, rollups, shifts, single_stage, spilling, window_batches, window_memory};
use crate::scan::objects::estimate::HasJoin;
use crate::scan::snapshot::{Snapshot, Sources};
use crate::scan::spans;
use crate::scan::store::{Gaps, QueryStore};
use arrow::array::RecordBatch;
use arrow::error::ArrowError;
use datafusion::error::DataFusionError;
use datafusion::execution::disk_manager::DiskManagerBuilder;
use datafusion::execution::memory_pool::MemoryPool;
use datafusion::execution::runtime_env::RuntimeEnv;
use datafusion::execution::session_state::SessionState;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::LogicalPlan;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{ExecutionPlan, execute_stream};
use futures::future::BoxFuture;
use futures::{StreamExt, TryStreamExt, stream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// The rows per batch in a last attempt, after a query has run out of memory even though it spilled. Tiny batches help
/// when aggregates have large states, or when a sort has brought long rows together.
const LAST_BATCH_ROWS: usize = 16;

/// The most rows per batch in a join of which only the newest rows are wanted. A join holds rows back until it has a
/// full batch, and until then the sort above cannot tell the scan which older rows to skip.
const SORTED_JOIN_ROWS: usize = 1_024;

/// How often a query checks whether the previous attempt's tasks have released their memory.
const RELEASE_INTERVAL: Duration = Duration::from_millis(2);
/// After this many checks, the next attempt starts anyway.
const RELEASE_CHECKS_MAX: usize = 1_000;

/// How many bytes of the first rows [`held_back`] delays.
const HELD_BYTES: usize = 1 << 20;

/// One query, with everything that is needed to restart it.
pub(super) struct Run {
    engine: Engine,
    statement: Statement,
    permissions: Permissions,
    gaps: Gaps,
    reports: Definitions,
    until: Instant,
    memory: Arc<QueryMemory>,
    /// The disk space for data that does not fit in memory.
    space: Option<SpillSpace>,
    /// False if there is no spill space, or the space was unusable from the start.
    can_spill: bool,
    plan: CurrentPlan,
    batch: Arc<BatchSize>,
    /// True once the query uses the plan that spills.
    prefers_spilling: bool,
    /// A join without an equality condition holds one side in memory, and this says which. `None` means the side that
    /// seems smaller.
    held_sides: Option<HeldSides>,
    /// Which `WITH` steps are computed once for all their uses, instead of separately for each use.
    sharing: Sharing,
    /// True if an attempt has shared a `WITH` step.
    has_shared_step: AtomicBool,
    has_returned_rows: bool,
    /// True if this run is a [`Fallback`], which has none of its own.
    is_fallback: bool,
    /// How many more times the query may restart because of a missing object, or an unreadable rollup or summary.
    restarts: usize,
}

/// A query, and the stream of its remaining rows.
type Running = (Run, SendableRecordBatchStream);

impl Run {
    pub(super) fn new(
        engine: Engine,
        statement: Statement,
        permissions: Permissions,
        gaps: Gaps,
        until: Instant,
    ) -> Run {
        let memory_bytes = engine.config.memory_bytes;
        let partitions = engine.state.config().target_partitions();
        let space = engine.spill.clone().map(SpillSpace::new);
        let can_spill = space.as_ref().is_some_and(|space| space.obstacle().is_none());
        let memory = Arc::new(QueryMemory::new(memory_bytes, partitions, can_spill));
        let prefers_spilling = engine.prefers_spilling && can_spill;
        if prefers_spilling {
            memory.settle_on_plan();
        }
        Run {
            reports: Definitions::new(&engine),
            engine,
            statement,
            permissions,
            gaps,
            until,
            memory,
            space,
            can_spill,
            plan: CurrentPlan::default(),
            batch: BatchSize::first(memory_bytes / partitions),
            prefers_spilling,
            held_sides: None,
            sharing: Sharing::All,
            has_shared_step: AtomicBool::new(false),
            has_returned_rows: false,
            is_fallback: false,
            restarts: RESTARTS_MAX,
        }
    }

    /// Prepares to run parts of a plan that another server has made for batches of this many rows.
    pub(super) fn into_lent_attempt(mut self, batch_rows: usize) -> Result<Attempt, Error> {
        self.batch = self.batch.with_rows(batch_rows.min(self.batch.rows));
        let mut state = SessionState::clone(&self.engine.state);
        self.set_batch_size(&mut state);
        self.attempt(&state, self.store())
    }

    /// Starts the first attempt. Later attempts are made while the returned rows are read.
    pub(super) async fn into_rows(self) -> Result<ResultRows, Error> {
        let config = &self.engine.config;
        let pool = Arc::clone(&self.memory) as _;
        let bounds = Bounds { rows_max: config.rows_max, until: self.until, time_max: config.time_max, pool };
        let rows = timeout_at(self.until, self.start()).await.map_err(|_| too_late(bounds.time_max))??;
        let schema = rows.schema();
        let gaps = self.gaps.clone();
        let plan = self.plan.clone();
        let fallback = (!self.is_fallback).then(|| self.fallback());
        let rows = stream::try_unfold((self, rows), Run::advance);
        Ok(ResultRows::new(Box::pin(RecordBatchStreamAdapter::new(schema, rows)), bounds, gaps, plan, fallback))
    }

    /// Prepares a second run of this query on this server alone.
    fn fallback(&self) -> Fallback {
        let engine = self.engine.clone().with_cluster(None);
        let gaps = Gaps::new(self.gaps.is_strict());
        let statement = self.statement.clone();
        let permissions = self.permissions.clone();
        let plan = self.plan.clone();
        let memory = Arc::clone(&self.memory);
        let start = move |until: Instant| -> BoxFuture<'static, Result<ResultRows, Error>> {
            Box::pin(async move {
                release(&plan, &memory).await;
                Run { plan, is_fallback: true, ..Run::new(engine, statement, permissions, gaps, until) }
                    .into_rows()
                    .await
            })
        };

        Fallback {
            start: Box::new(start),
            is_distributed: self.engine.cluster.is_some(),
            plan: self.plan.clone(),
            peer_wait_max: self.engine.config.peer_wait_max(),
        }
    }

    /// Plans the statement and starts one attempt. If SQL text cannot be optimised, it is planned once more,
    /// cautiously.
    async fn start(&self) -> Result<SendableRecordBatchStream, Error> {
        let Run { engine, statement, permissions, .. } = self;
        let mut is_cautious = false;
        loop {
            let store = self.store();
            let sources = Sources::new(
                Arc::clone(&store),
                engine.source.clone(),
                engine.peers.clone(),
                permissions,
                engine.basis_number,
            );
            let (mut state, logical) = match statement {
                Statement::Sql(sql) => self.plan_text(sql, &sources).await?,
                Statement::Spans(scan) => {
                    let plan = spans::plan(scan, &engine.state, &sources).await?;
                    return self.execute(plan, self.context(&engine.state)?);
                }
            };
            self.allow_distribution(&mut state, store)?;
            match self.start_plan(logical, state, &sources, is_cautious).await {
                Err(Error { kind: ErrorKind::Sql | ErrorKind::Internal, .. }) if !is_cautious => is_cautious = true,
                started => return started,
            }
        }
    }

    /// Returns a fresh view of the store for one attempt.
    fn store(&self) -> Arc<QueryStore> {
        let Engine { store, config, .. } = &self.engine;
        store.for_query(config.store_wait, config.memory_bytes, self.gaps.clone())
    }

    fn set_batch_size(&self, state: &mut SessionState) {
        let config = state.config().clone().with_batch_size(self.batch.rows);
        *state.config_mut() = config.with_extension(Arc::clone(&self.batch));
    }

    /// Returns the settings for the last rewrites of a physical plan, which each server applies to its own part. These
    /// rewrites make aggregates use the cache and buckets.
    fn local_passes(&self, state: &SessionState) -> LocalPasses {
        LocalPasses {
            aggregates: Arc::clone(&self.engine.aggregates),
            gaps: self.gaps.clone(),
            threads: state.config().target_partitions(),
            // A large aggregate can divide its input into buckets by key, and aggregate one bucket at a time. The
            // buckets take memory in addition to the hash table, and a query that has already run out of memory has no
            // room for both.
            uses_buckets: self.can_spill && !self.prefers_spilling,
        }
    }

    /// Gives an attempt's session a coordinator, which distributes the plan over other servers.
    ///
    /// A restricted reader's query stays local, because the plan node that hides the other rows exists only in this
    /// process.
    fn allow_distribution(&self, state: &mut SessionState, store: Arc<QueryStore>) -> Result<(), Error> {
        if let Some(cluster) = &self.engine.cluster
            && !self.permissions.is_restricted()
        {
            let coordinator = cluster.coordinate(self.attempt(state, store)?);
            state.config_mut().set_extension(Arc::new(Distribution(Arc::downgrade(&coordinator))));
            self.plan.set_coordinator(coordinator);
        }
        Ok(())
    }

    fn attempt(&self, state: &SessionState, store: Arc<QueryStore>) -> Result<Attempt, Error> {
        let sql = match &self.statement {
            Statement::Sql(sql) => sql.clone(),
            Statement::Spans(_) => String::new(),
        };
        Ok(Attempt {
            terms: Terms { sql, batch_rows: self.batch.rows, prefers_spilling: self.prefers_spilling },
            peer_wait_max: self.engine.config.peer_wait_max(),
            context: self.context(state)?,
            state: Arc::clone(&self.engine.state),
            store,
            local_passes: self.local_passes(state),
        })
    }

    /// Plans SQL text. Returns the session of this attempt, and the logical plan before optimisation.
    async fn plan_text(&self, sql: &str, sources: &Arc<Sources>) -> Result<(SessionState, LogicalPlan), Error> {
        let Run { engine, permissions, .. } = self;
        let mut state = match self.prefers_spilling {
            true => self.spilling_state(),
            false => SessionState::clone(&engine.state),
        };
        self.set_batch_size(&mut state);
        if let Some(external) = &engine.external {
            state.config_mut().set_extension(Arc::clone(external));
        }
        state.register_catalog_list(Snapshot::catalogs(sources)?);
        // A physical plan names files and their statistics, which also cover rows that a restricted reader may not see.
        state.config_mut().options_mut().explain.logical_plan_only = permissions.is_restricted();
        state.mark_start_execution();
        // Each function call in a plan refers to the session's options. The cache of aggregates compares calls from
        // different queries, which is slow if they refer to different option objects: all options are then printed and
        // sorted. So let every query use the engine's object. That is safe, because the options that differ by query
        // matter only for planning.
        state.execution_props_mut().config_options = Some(Arc::clone(engine.state.config_options()));
        if let Some(as_of) = engine.as_of {
            as_of.set_clock(&mut state);
        }
        let deadline = self.until.into_std();
        let reports = QueryReports { engine, permissions, gaps: &self.gaps, deadline, definitions: &self.reports };
        let logical = iox::plan(&mut state, sql, &reports, engine.is_for_influxdb).await?;
        listing::complete(engine, &state, &logical, sources).await?;
        let logical = match engine.as_of {
            Some(as_of) => as_of.apply(logical)?,
            None => logical,
        };
        explain::check(&logical, permissions)?;
        Ok((state, logical))
    }

    /// Optimises a logical plan and each of its shared `WITH` steps, makes their physical plans, and starts the main
    /// one.
    async fn start_plan(
        &self,
        logical: LogicalPlan,
        mut state: SessionState,
        sources: &Arc<Sources>,
        is_cautious: bool,
    ) -> Result<SendableRecordBatchStream, Error> {
        let (main, steps) = steps::extract(&logical, &state, self.sharing)?;
        self.has_shared_step.fetch_or(!steps.is_empty(), Ordering::Relaxed);
        // A step computes only the columns and rows that are needed by the plans that read it, so those plans must be
        // optimised first. A step can be read by the main plan and by later steps. So start with the main plan, and
        // then take the steps from last to first.
        let mut plans = vec![self.optimize(&main, &mut state, is_cautious)?];
        let mut read_steps = Vec::new();
        for step in steps.iter().rev() {
            if let Some(plan) = step.plan_for(&plans)? {
                let mut state = state.clone();
                plans.push(self.optimize(&plan, &mut state, is_cautious)?);
                read_steps.push((step, state));
            }
        }
        sources.narrow_to(&plans, &state)?;
        let reads = if self.engine.period_start.is_some() { expired::reads(&plans)? } else { Vec::new() };
        // With shared steps or a union, one part of the plan may return rows before another part fails. A query cannot
        // restart once it has returned rows, so the first rows of such a plan are delayed.
        let may_fail_late = !steps.is_empty() || spilling::may_fail_late(&plans[0]);
        for ((step, mut state), plan) in read_steps.into_iter().zip(plans.split_off(1)).rev() {
            step.set_rows(self.physical_plan(plan, &logical, &mut state, sources).await?);
        }
        let plan = self.physical_plan(plans.remove(0), &logical, &mut state, sources).await?;
        // A compactor notes what it will delete before it does. So the notes are read after planning has listed the rows.
        if let Some(start) = self.engine.period_start.filter(|_| !reads.is_empty()) {
            expired::check(&sources.kept(), &reads, start).await?;
        }
        let context = self.context(&state)?;
        let rows = self.execute(plan, Arc::clone(&context))?;
        let rows = if may_fail_late { held_back(rows) } else { rows };
        Ok(RowSearch { state, plan: logical, context, until: self.until }.watch(rows))
    }

    fn optimize(
        &self,
        written: &LogicalPlan,
        state: &mut SessionState,
        is_cautious: bool,
    ) -> Result<LogicalPlan, Error> {
        workarounds::before_optimizing(written, state.config_mut().options_mut());
        if is_cautious {
            workarounds::after_failed_planning(state.config_mut().options_mut());
        } else {
            state.config_mut().options_mut().optimizer.max_passes = passes::needed(written);
        }
        // The plan that spills and the cautious plan bypass the plan cache, because they use other optimiser rules.
        let optimized = match self.prefers_spilling || is_cautious {
            true => state.optimize(written),
            false => self.engine.plans.optimize(written, state),
        };
        // Later rewrites optimise other plans with this session.
        state.config_mut().options_mut().optimizer.max_passes = passes::PASSES_MAX;
        let optimized = optimized.map_err(|error| workarounds::blame_subquery(error, written))?;
        workarounds::check_optimized(&optimized, written)?;
        Ok(optimized)
    }

    /// Turns an optimised plan into one that is ready to run, with metlog's rewrites before and after DataFusion's
    /// physical planner.
    async fn physical_plan(
        &self,
        optimized: LogicalPlan,
        written: &LogicalPlan,
        state: &mut SessionState,
        sources: &Arc<Sources>,
    ) -> Result<Arc<dyn ExecutionPlan>, Error> {
        let Run { engine, permissions, .. } = self;
        let optimized = gauges::apply(optimized, state, sources, engine.config.idle_after)?;
        let optimized = rollups::apply(optimized, state, sources, permissions)?;
        let optimized = rollups::counts::apply(optimized, state, sources).await?;
        let optimized = shifts::apply(guards::apply(optimized, state)?)?;
        workarounds::after_optimizing(&optimized, state.config_mut().options_mut());
        if spilling::has_join(&optimized) {
            let newest_first = newest_first::sorted_table(&optimized);
            state.config_mut().set_extension(Arc::new(HasJoin { newest_first }));
            if newest_first.is_some() {
                *state.config_mut() = state.config().clone().with_batch_size(self.batch.rows.min(SORTED_JOIN_ROWS));
            }
        }
        if spilling::has_sets(&optimized) {
            self.memory.expect_sets();
        }
        let optimized = newest_first::apply(optimized, state, sources)?;
        let plan = state.query_planner().create_physical_plan(&optimized, &*state).await;
        let plan = self.batch.limit_filters(plan.map_err(|error| workarounds::blame_subquery(error, written))?)?;
        let plan = workarounds::physical::joins::without_second_execution(plan)?;
        let plan = workarounds::physical::null_ranges::apply(plan)?;
        let plan = single_stage::large_aggregates(window_memory::count_windows(plan)?)?;
        let plan = match engine.cluster {
            Some(_) => placement::place(plan, &optimized, written, state, sources).await?,
            None => plan,
        };
        Ok(window_batches::apply(self.local_passes(state).apply(plan)?)?)
    }

    fn spilling_state(&self) -> SessionState {
        let runtime = Arc::clone(self.engine.state.runtime_env());
        let mut builder = spilling::install(super::state(runtime, &self.engine.config));
        if let Some(sides) = self.held_sides {
            orderings::hold_sides(&mut builder, sides);
        }
        builder.build()
    }

    fn execute(
        &self,
        plan: Arc<dyn ExecutionPlan>,
        context: Arc<TaskContext>,
    ) -> Result<SendableRecordBatchStream, Error> {
        self.plan.set(Arc::clone(&plan));
        Ok(execute_stream(plan, context)?)
    }

    fn context(&self, state: &SessionState) -> Result<Arc<TaskContext>, Error> {
        let memory_pool = Arc::clone(&self.memory) as _;
        let mut runtime = RuntimeEnv { memory_pool, ..state.runtime_env().as_ref().clone() };
        if let Some(space) = self.space.clone().filter(|_| self.can_spill) {
            let disk = DiskManagerBuilder::default().with_temp_file_factory(Arc::new(space));
            runtime.disk_manager = Arc::new(disk.build()?);
        }
        Ok(Arc::new(TaskContext::from(state).with_runtime(Arc::new(runtime))))
    }

    /// Returns the next batch, restarting the query as often as necessary and allowed.
    async fn advance(running: Running) -> Result<Option<(RecordBatch, Running)>, DataFusionError> {
        let (mut run, mut rows) = running;
        loop {
            // Besides the next batch, watch for two early reasons to restart. A scan may find its rows too long, and
            // then `Err` has the number of rows that fit in a batch. Or an aggregate that keeps sets of distinct values
            // may be refused memory, in which case only another plan can help.
            let next = tokio::select! {
                biased;
                fitting_rows = run.batch.exceeded(), if !run.has_returned_rows => Err(fitting_rows),
                () = run.memory.sets_refused(), if !run.has_returned_rows && !run.prefers_spilling => {
                    Ok(Err(run.out_of_memory()))
                }
                next = rows.try_next() => Ok(next),
            };
            match next {
                Err(fitting_rows) => run.batch = run.batch.with_rows(fitting_rows),
                Ok(Ok(batch)) if run.gaps.sides.may_return() => {
                    run.has_returned_rows = true;
                    run.restarts = 0;
                    run.memory.settle_on_plan();
                    return Ok(batch.map(|batch| (batch, (run, rows))));
                }
                Ok(Ok(_)) => {
                    // A partition has failed to read a rollup or summary, but another partition's rows have arrived
                    // before that error. Discard these rows and restart, which would be impossible after returning
                    // them.
                    run.recover(DataFusionError::Execution("a rollup or summary cannot be read".to_owned()))?;
                }
                Ok(Err(error)) => run.recover(error).map_err(|error| run.with_advice(error))?,
            }
            drop(rows);
            release(&run.plan, &run.memory).await;
            rows = run.start().await?;
        }
    }

    /// Prepares another attempt, or returns the error for the user.
    fn recover(&mut self, error: DataFusionError) -> Result<(), DataFusionError> {
        if self.plan.coordinator().is_some_and(|coordinator| coordinator.has_failed()) {
            return Err(error);
        }
        self.apply_remedy(error).or_else(|error| self.copy_steps(error))
    }

    /// Changes the next attempt so that it may avoid `error`. If nothing can help, returns the error for the user.
    fn apply_remedy(&mut self, error: DataFusionError) -> Result<(), DataFusionError> {
        let is_exhausted = matches!(root_of(&error), DataFusionError::ResourcesExhausted(_));
        let obstacle = self.space.as_ref().and_then(SpillSpace::obstacle);
        if let Some(obstacle) = obstacle.filter(|_| is_exhausted || self.can_spill) {
            return Err(obstacle.error(self.engine.config.memory_bytes).into());
        }
        if !is_exhausted {
            return self.engine.prepare_restart(error, &self.gaps, &mut self.restarts);
        }
        let error = self.out_of_memory();
        if self.has_returned_rows || !self.can_spill {
            return Err(error);
        }
        // The remedies for a lack of memory, in order: use the plan that spills, let a join without an equality hold
        // its other side, and use tiny batches.
        if !self.prefers_spilling {
            self.prefers_spilling = true;
            self.memory.settle_on_plan();
        } else if self.memory.has_refused_loop()
            && let Some(sides) = self.plan.get().and_then(|plan| HeldSides::after(self.held_sides, &plan))
        {
            self.held_sides = Some(sides);
            self.memory.settle_on_plan();
        } else if self.memory.has_spilled() && self.batch.rows > LAST_BATCH_ROWS {
            self.batch = self.batch.with_rows(LAST_BATCH_ROWS);
        } else {
            return Err(error);
        }
        Ok(())
    }

    /// Stops sharing the `WITH` steps that only aggregate: in the next attempt, each use gets its own copy. Returns the
    /// error for the user if that cannot help.
    ///
    /// A shared step computes every aggregate for the groups of all its uses, so a cast can fail in a value that no use
    /// reads. A copy computes only what its own use reads.
    fn copy_steps(&mut self, error: DataFusionError) -> Result<(), DataFusionError> {
        if self.has_returned_rows || self.sharing != Sharing::All || !*self.has_shared_step.get_mut() {
            return Err(error);
        }
        let error = Error::from(error);
        if error.kind != ErrorKind::Sql {
            return Err(error.into());
        }
        self.sharing = Sharing::UnlessAggregated;
        Ok(())
    }

    /// Tells how to end a recursion in time, if `error` is an overflow in a query that has one.
    fn with_advice(&self, error: DataFusionError) -> DataFusionError {
        let Statement::Sql(sql) = &self.statement else { return error };
        let DataFusionError::ArrowError(cause, _) = root_of(&error) else { return error };
        if !matches!(**cause, ArrowError::ArithmeticOverflow(_)) || !sql.to_ascii_lowercase().contains("recursive") {
            return error;
        }
        let error = Error::from(error);
        let advice = "a recursion can run on past a LIMIT outside it, so give its step a bound, as in WHERE n < 1000";
        Error { message: format!("{}; {advice}", error.message), ..error }.into()
    }

    /// Returns an out-of-memory error that names the limit, which some of DataFusion's own errors do not.
    fn out_of_memory(&self) -> DataFusionError {
        DataFusionError::ResourcesExhausted(self.memory.to_string())
    }
}

/// Waits until the previous attempt has released its memory. Cancelled tasks end only when they next yield.
async fn release(plan: &CurrentPlan, memory: &QueryMemory) {
    // A hash join keeps its hash table in the plan, so the plan must be dropped too.
    plan.clear();
    for _ in (0..RELEASE_CHECKS_MAX).take_while(|_| memory.reserved() > 0) {
        tokio::time::sleep(RELEASE_INTERVAL).await;
    }
}

/// Delays the first rows until they amount to [`HELD_BYTES`], so that the query can still restart until then.
fn held_back(mut rows: SendableRecordBatchStream) -> SendableRecordBatchStream {
    let schema = rows.schema();
    let all = async move {
        let mut held = Vec::new();
        let mut bytes = 0;
        while bytes < HELD_BYTES {
            let Some(batch) = rows.try_next().await? else { return Ok(stream::iter(held).boxed()) };
            bytes += batch_bytes(&batch);
            held.push(Ok(batch));
        }
        Ok::<_, DataFusionError>(stream::iter(held).chain(rows).boxed())
    };
    Box::pin(RecordBatchStreamAdapter::new(schema, stream::once(all).try_flatten()))
}
