//! The query engine: the state that all queries share (functions, limits, caches), and the ways to start a query. The
//! library DataFusion plans and executes the SQL.
//!
//! Rows come from two places: listeners and the warehouse. A scan can read a rollup or a summary in place of the stored
//! rows.
pub(crate) mod as_of;
pub(crate) mod condition;
pub(crate) mod evaluator;
mod fallback;
mod lent;
mod listing;
mod placement;
pub(crate) mod reports;
pub(crate) mod result;
mod run;
mod series;

use crate::error::{Error, is_missing_object};
use crate::functions;
use crate::memory::spill::Spill;
use crate::output::Batches;
use crate::permissions::Permissions;
use crate::plan::aggregate_cache::AggregateCache;
use crate::plan::distribution::Cluster;
use crate::plan::idioms::lateral::UnnestPerRow;
use crate::plan::idioms::replace::ReplacedColumns;
use crate::plan::idioms::unsigned::SignedOperands;
use crate::plan::idioms::using::MergedKeys;
use crate::plan::plan_cache::PlanCache;
use crate::plan::reports::TimeFrame;
use crate::plan::rules::{self, Arithmetic, integers};
use crate::plan::workarounds::dependencies::WithoutKeys;
use crate::plan::workarounds::qualifiers::Requalify;
use crate::plan::{fields, guards, orderings, window_fields, workarounds};
use crate::scan::hot::external::{External, MessageSource};
use crate::scan::hot::{Hot, LocalSource, Source};
use crate::scan::objects::OnlyStore;
use crate::scan::peers::Peers;
use crate::scan::restricted::barrier;
use crate::scan::snapshot::{CATALOG, SCHEMA};
use crate::scan::store::cache::RangeCache;
use crate::scan::store::shared_listings::ListingServer;
use crate::scan::store::{Gaps, SharedStore, Stage};
use crate::trace::{SpanScan, SpanSource};
use crate::walk::{Pass, PhysicalPass, WalkPlan};
use as_of::AsOf;
use datafusion::error::DataFusionError;
use datafusion::execution::disk_manager::{DiskManagerBuilder, DiskManagerMode};
use datafusion::execution::runtime_env::{RuntimeEnv, RuntimeEnvBuilder};
use datafusion::execution::session_state::{SessionState, SessionStateBuilder};
use datafusion::logical_expr::planner::ExprPlanner;
use datafusion::prelude::SessionConfig;
use evaluator::Evaluator;
use futures::FutureExt;
use futures::future::BoxFuture;
use metlog_model::hot::Decoder;
use object_store::ObjectStore;
use object_store::path::Path;
use reports::ReportSource;
use result::ResultRows;
use run::Run;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Memory for object footers, which are cached across queries.
const FOOTERS_BYTES_MAX: usize = 32 << 20;

/// The plan cache gets `cache_bytes` divided by this number, in addition to the `cache_bytes` that the cache of partial
/// aggregates gets.
const PLANS_FRACTION: usize = 4;

/// How many times a query may restart because a listed object is gone, or a rollup or summary is unreadable.
const RESTARTS_MAX: usize = 2;

/// DataFusion runs a plan in parallel streams, called partitions. Their number is limited so that each gets at least
/// this much of the query's memory, but there are always at least two.
const PARTITION_BYTES_MIN: usize = 32 << 20;

/// A sort sets memory aside for merging: a partition's memory divided by this number, but no more than DataFusion's
/// default.
const MERGE_FRACTION: usize = 32;

/// A query waits for a slow server for at most `time_max` divided by this number.
const PEER_WAIT_FRACTION: u32 = 10;

/// The limits on each query's memory, rows and time, and on the number of concurrent queries.
#[derive(Debug, Clone)]
pub struct Config {
    /// Memory per query, in bytes: for grouping, joining and sorting, and for a result that is collected.
    /// Batches passing through an operator or function are not counted; see [`crate::Pool`].
    pub memory_bytes: usize,
    /// Memory for caching partial aggregates (aggregates over a part of the rows) from one query to the next, in bytes;
    /// 0 for none.
    pub cache_bytes: usize,
    /// Maximum number of rows in a result.
    pub rows_max: usize,
    /// Maximum time from the start to the last row.
    pub time_max: Duration,
    /// Maximum wait for the store to list objects or start reading one.
    pub store_wait: Duration,
    /// Maximum concurrent HTTP queries; others wait, within their time limit.
    pub concurrency: usize,
    /// The setting `statsd.idle_after`, before which no silent gauge ends.
    pub idle_after: Duration,
}

impl Config {
    fn peer_wait_max(&self) -> Duration {
        self.store_wait.min(self.time_max / PEER_WAIT_FRACTION)
    }
}

impl Default for Config {
    fn default() -> Config {
        Config {
            memory_bytes: 256 * 1024 * 1024,
            cache_bytes: 32 * 1024 * 1024,
            rows_max: 1_000_000,
            time_max: Duration::from_secs(30),
            store_wait: Duration::from_secs(5),
            concurrency: 4,
            idle_after: Duration::from_secs(300),
        }
    }
}

/// Runs SQL over one warehouse, and over the rows that a listener has not stored there yet.
#[derive(Clone)]
pub struct Engine {
    config: Config,
    state: Arc<SessionState>,
    store: SharedStore,
    aggregates: Arc<AggregateCache>,
    pub(crate) plans: Arc<PlanCache>,
    /// Supplies the rows that this server's listener has not stored yet.
    source: Option<Arc<dyn Source>>,
    /// The other listeners, whose unstored rows are read too.
    peers: Option<Arc<dyn Peers>>,
    cluster: Option<Arc<dyn Cluster>>,
    /// Further rows for the table `messages`, such as the lines of log files.
    external: Option<Arc<External>>,
    /// Defines the tables in the schema `reports`. The evaluator runs the reports in PromQL.
    reports: Option<(Arc<dyn ReportSource>, Option<Evaluator>)>,
    frame: TimeFrame,
    spill: Option<Spill>,
    is_for_influxdb: bool,
    /// Whether queries start with the plan that spills to disk, without trying the in-memory plan first.
    prefers_spilling: bool,
    as_of: Option<AsOf>,
    /// See [`crate::Query::of_period`].
    period_start: Option<i64>,
    /// Set for the queries of a [`crate::Round`], such as those of one web page. Queries with the same number share
    /// their listings of the store.
    basis_number: Option<u64>,
}

impl Engine {
    /// Creates an engine for the tables under `prefix` in `store`. `hot` supplies the rows that are not stored yet;
    /// without it, only stored rows are visible.
    ///
    /// # Errors
    /// [`crate::ErrorKind::Internal`] if DataFusion refuses its configuration.
    pub fn new(
        config: Config,
        store: Arc<dyn ObjectStore>,
        prefix: Path,
        hot: Option<(Arc<dyn Hot>, Decoder)>,
    ) -> Result<Engine, Error> {
        let source = hot.map(|(hot, decoder)| Arc::new(LocalSource { hot, decoder }) as Arc<dyn Source>);
        Engine::with_source(config, store, prefix, source)
    }

    /// Creates an engine that gets the rows that are not stored yet from `source`. In a worker process, the source is
    /// the server.
    pub(crate) fn with_source(
        config: Config,
        store: Arc<dyn ObjectStore>,
        prefix: Path,
        source: Option<Arc<dyn Source>>,
    ) -> Result<Engine, Error> {
        let runtime = RuntimeEnvBuilder::new()
            .with_disk_manager_builder(DiskManagerBuilder::default().with_mode(DiskManagerMode::Disabled))
            .with_object_store_registry(Arc::new(OnlyStore(Arc::clone(&store))))
            .with_metadata_cache_limit(FOOTERS_BYTES_MAX)
            .build_arc()?;
        let aggregates = AggregateCache::new(config.cache_bytes);
        let plans = PlanCache::new(config.cache_bytes / PLANS_FRACTION);
        let store = SharedStore::new(store, prefix, runtime.cache_manager.get_file_metadata_cache());
        Ok(Engine {
            state: Arc::new(state(runtime, &config).build()),
            config,
            store,
            aggregates,
            plans,
            source,
            peers: None,
            cluster: None,
            external: None,
            reports: None,
            frame: TimeFrame::default(),
            spill: None,
            is_for_influxdb: false,
            prefers_spilling: false,
            as_of: None,
            period_start: None,
            basis_number: None,
        })
    }

    /// Declares that the warehouse is this local directory.
    ///
    /// Objects that are added or deleted by hand are then noticed at once. That holds even for an hour whose objects
    /// have been merged, where a stored list of the objects would otherwise be trusted.
    pub fn with_directory(mut self, directory: PathBuf) -> Engine {
        self.store.set_directory(directory);
        self
    }

    /// Includes the rows that these listeners have not stored yet.
    pub fn with_peers(mut self, peers: Option<Arc<dyn Peers>>) -> Engine {
        self.peers = peers;
        self
    }

    /// Adds the rows of `source` to the table `messages`.
    pub fn with_messages(mut self, source: Arc<dyn MessageSource>) -> Engine {
        self.external = Some(Arc::new(External(source)));
        self
    }

    /// Lets queries spill to disk. Without a spill directory, a query that exceeds its memory fails.
    pub fn with_spill(mut self, spill: Option<Spill>) -> Engine {
        self.spill = spill;
        self
    }

    /// Caches the byte ranges that the engine fetches from a remote store, and the rows in which it finds a word.
    pub(crate) fn with_cache(mut self, cache: Arc<dyn RangeCache>) -> Engine {
        self.aggregates.share(Arc::clone(&cache));
        self.store.ranges = (!self.store.is_local()).then(|| Arc::clone(&cache));
        self.store.matches = Some(cache);
        self
    }

    /// Shares listings of the store's objects with the other engines of this server.
    pub(crate) fn with_listing_server(mut self, server: Arc<dyn ListingServer>) -> Engine {
        self.store.listing_server = Some(server);
        self
    }

    /// Returns a copy of the engine that plans queries for clients of the database InfluxDB: see [`crate::plan::iox`].
    pub(crate) fn for_influxdb(&self) -> Engine {
        Engine { is_for_influxdb: true, ..self.clone() }
    }

    /// Returns a copy of the engine for a query that is known not to fit into memory. This is the query's last try, and
    /// a failure of another server must not spoil it, so the query is not distributed.
    pub(crate) fn spilling(&self) -> Engine {
        Engine { prefers_spilling: true, cluster: None, ..self.clone() }
    }

    /// Returns a copy of the engine whose queries run as of a past moment, or share the listings of an earlier query.
    pub(crate) fn at(&self, as_of: Option<AsOf>, basis_number: Option<u64>) -> Engine {
        Engine { as_of, basis_number, ..self.clone() }
    }

    /// Makes queries fail if rows from this time on have expired that they would read.
    pub(crate) fn with_period_start(self, period_start: Option<i64>) -> Engine {
        Engine { period_start, ..self }
    }

    /// Returns a number that only queries of one [`crate::Round`] have in common, and `None` outside a round.
    pub fn round_number(&self) -> Option<u64> {
        self.basis_number
    }

    /// Returns the limits with which the engine was created.
    pub fn config(&self) -> &Config {
        &self.config
    }

    /// Plans a query and starts running it. Rows that arrive after this call are not visible.
    ///
    /// # Errors
    /// Any [`crate::ErrorKind`] except [`crate::ErrorKind::Request`]. No part of the query keeps running after an
    /// error, or after the result is dropped.
    pub async fn query(&self, sql: &str) -> Result<ResultRows, Error> {
        self.query_within(sql, &Permissions::everything(), self.config.time_max, true).await
    }

    /// Runs a query with `permissions`, within `time`. Unless `is_strict` is set, unreadable parts of the store are
    /// skipped, and [`ResultRows::partial`] then says why rows may be missing.
    ///
    /// # Errors
    /// As for [`Engine::query`].
    pub async fn query_within(
        &self,
        sql: &str,
        permissions: &Permissions,
        time: Duration,
        is_strict: bool,
    ) -> Result<ResultRows, Error> {
        self.start_boxed(Statement::Sql(sql.to_owned()), permissions, time, is_strict).await
    }

    /// Starts a statement. The future contains the SQL planner, and is boxed because an unboxed `async fn` would be
    /// compiled again in each crate that awaits it.
    #[inline(never)]
    pub(crate) fn start_boxed<'a>(
        &'a self,
        statement: Statement,
        permissions: &'a Permissions,
        time: Duration,
        is_strict: bool,
    ) -> BoxFuture<'a, Result<ResultRows, Error>> {
        Box::pin(async move {
            let until = Instant::now() + time;
            Run::new(self.clone(), statement, permissions.clone(), Gaps::new(is_strict), until).into_rows().await
        })
    }

    /// Runs a statement to the end and collects its rows. Unreadable parts of the store are skipped, and reported in
    /// the result.
    async fn whole_result(&self, statement: Statement, permissions: Permissions) -> Result<Batches, Error> {
        let mut rows = self.start_boxed(statement, &permissions, self.config.time_max, false).await?;
        let schema = rows.schema();
        // An object turns out to be unreadable only when it is scanned, so ask for `partial` after collecting all rows.
        let batches = rows.remaining().await?;
        Ok(Batches { schema, batches, partial: rows.partial() })
    }

    /// Prepares to run a query again after an object has vanished, or a rollup or summary was unreadable. This uses up
    /// one of `restarts`, and a vanished object also invalidates the cached listings. Returns `error` if it has another
    /// cause, or if no restart is left.
    fn prepare_restart(
        &self,
        error: DataFusionError,
        gaps: &Gaps,
        restarts: &mut usize,
    ) -> Result<(), DataFusionError> {
        // `sides` records the rollups and summaries that could not be read. The next attempt reads their rows instead.
        let has_failed_side = gaps.sides.take_restart();
        if is_missing_object(&error) {
            self.store.invalidate();
        } else if !has_failed_side {
            return Err(error);
        }
        *restarts = restarts.checked_sub(1).ok_or(error)?;
        if *restarts == 0 {
            gaps.sides.enter(Stage::LastAttempt);
        }
        Ok(())
    }
}

/// What a query runs: SQL text, or a scan of trace spans that bypasses the SQL planner.
#[derive(Clone)]
pub(crate) enum Statement {
    Sql(String),
    Spans(SpanScan),
}

impl SpanSource for Engine {
    fn rows(&self, sql: String, permissions: Permissions) -> BoxFuture<'_, Result<Batches, Error>> {
        self.whole_result(Statement::Sql(sql), permissions).boxed()
    }

    fn scan(&self, scan: SpanScan, permissions: Permissions) -> BoxFuture<'_, Result<Batches, Error>> {
        self.whole_result(Statement::Spans(scan), permissions).boxed()
    }
}

/// Builds the session state that all queries share. The state has no file formats or table factories, because queries
/// may not create tables or copy to files.
fn state(runtime: Arc<RuntimeEnv>, &Config { memory_bytes, idle_after, .. }: &Config) -> SessionStateBuilder {
    let mut config = SessionConfig::new()
        .with_information_schema(true)
        .with_create_default_catalog_and_schema(false)
        .with_default_catalog_and_schema(CATALOG, SCHEMA);
    let options = config.options_mut();
    // Use at least two partitions. With one, DataFusion aggregates in a single stage, and there would be no partial
    // aggregates to cache.
    let partitions = options.execution.target_partitions.min(memory_bytes / PARTITION_BYTES_MIN).max(2);
    options.execution.target_partitions = partitions;
    let merge_bytes = &mut options.execution.sort_spill_reservation_bytes;
    *merge_bytes = (memory_bytes / partitions / MERGE_FRACTION).min(*merge_bytes);
    // Without repartitioning, a join collects its whole small side before it returns a row. So if that side does not
    // fit in memory, no row has been returned yet, and the query can still restart with a plan that spills to disk. It
    // also saves copying the rows of the large side between partitions.
    options.optimizer.repartition_joins = false;
    // If the sorts of subqueries were removed, `select … from (… order by n) limit 10` would get any ten rows.
    options.sql_parser.enable_subquery_sort_elimination = false;
    // With PostgreSQL's order, the first row of `order by fields['ms'] desc` would be one that lacks the field.
    options.sql_parser.default_null_ordering = "nulls_last".to_owned();
    options.sql_parser.collect_spans = true;
    options.execution.time_zone = Some("UTC".to_owned());
    // Avoid Arrow's view types, such as `Utf8View`, so that plans keep the tables' own types, which the result formats
    // and other readers support.
    options.sql_parser.map_string_types_to_utf8view = false;
    options.execution.parquet.schema_force_view_types = false;
    options.execution.parquet.bloom_filter_on_read = true;
    options.execution.parquet.enable_page_index = true;
    let mut builder = functions::allowed(SessionStateBuilder::new_with_default_features(), idle_after)
        .with_config(config)
        .with_runtime_env(runtime)
        .with_relation_planners(vec![Arc::new(UnnestPerRow), Arc::new(Requalify), Arc::new(WithoutKeys)])
        .with_analyzer_rule(Arc::new(Pass("window_fields", window_fields::extract)))
        .with_analyzer_rule(Arc::new(Pass("rules", |it| it.rewrite_up_with_subqueries(rules::as_coerced))))
        .with_analyzer_rule(Arc::new(Pass("workarounds", |it| it.rewrite_up_with_subqueries(workarounds::as_coerced))))
        .with_analyzer_rule(Arc::new(Pass("wide_sums", |it| it.rewrite_up_with_subqueries(integers::widen_sums))))
        .with_physical_optimizer_rules(orderings::rules())
        .with_physical_optimizer_rule(Arc::new(PhysicalPass("RemoveBarriers", barrier::remove_all)))
        .with_physical_optimizer_rule(Arc::new(PhysicalPass("PushDownFields", fields::push_down)))
        .with_file_formats(Vec::new())
        .with_table_factories(Default::default());
    let planners: [Arc<dyn ExprPlanner>; 4] =
        [Arc::new(Arithmetic), Arc::new(ReplacedColumns), Arc::new(MergedKeys), Arc::new(SignedOperands)];
    builder.expr_planners().get_or_insert_default().extend(planners);
    guards::install(builder)
}
