//! The engine: what is set up once (functions, limits, the footer cache), and how one query runs.
pub(crate) mod result;

use crate::error::Error;
use crate::functions;
use crate::output::Batches;
use crate::permissions::Permissions;
use crate::plan::aggregate_cache::{self, AggregateCache};
use crate::plan::explain;
use crate::plan::failed_cast::RowSearch;
use crate::plan::{prepare, single_stage, window_memory};
use crate::scan::hot::{Hot, LocalSource, Source};
use crate::scan::partial;
use crate::scan::snapshot::{CATALOG, SCHEMA, Snapshot};
use crate::scan::store::Gaps;
use crate::scan::store::listings::Listings;
use crate::scan::warehouse::{OnlyStore, Warehouse};
use crate::trace::find::SpanSource;
use datafusion::execution::disk_manager::{DiskManagerBuilder, DiskManagerMode};
use datafusion::execution::memory_pool::{GreedyMemoryPool, MemoryPool};
use datafusion::execution::runtime_env::{RuntimeEnv, RuntimeEnvBuilder};
use datafusion::execution::session_state::{SessionState, SessionStateBuilder};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_plan::{ExecutionPlan, execute_stream};
use datafusion::prelude::SessionConfig;
use futures::FutureExt;
use futures::future::BoxFuture;
use metlog_schemas::hot::Decoder;
use object_store::ObjectStore;
use object_store::path::Path;
use result::{Bounds, ResultRows};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// Memory for object footers, which are cached across queries.
const FOOTERS_BYTES_MAX: usize = 32 << 20;

/// Query limits.
#[derive(Debug, Clone)]
pub struct Config {
    /// Memory per query, in bytes: for grouping, joining and sorting, data read back from the journal, and the result.
    /// Batches passing through an operator or function are not counted; see [`crate::Pool`].
    pub memory_bytes: usize,
    /// Memory for partial aggregates that are kept from one query to the next, in bytes; 0 for none.
    pub cache_bytes: usize,
    /// Maximum number of rows in a result.
    pub rows_max: usize,
    /// Maximum time from the start to the last row.
    pub time_max: Duration,
    /// Maximum wait for the store to list objects or start reading one.
    pub store_wait: Duration,
    /// Maximum concurrent HTTP queries; others wait, within their time limit.
    pub concurrency: usize,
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
        }
    }
}

/// Runs SQL over one warehouse and, if there is one, the listener that fills it.
pub struct Engine {
    config: Config,
    state: SessionState,
    store: Arc<dyn ObjectStore>,
    prefix: Path,
    listings: Arc<Listings>,
    aggregates: Arc<AggregateCache>,
    source: Option<Arc<dyn Source>>,
}

impl Engine {
    /// `prefix` is the location of the table folders in `store`. Without `hot`, only stored rows are visible.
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

    /// The same, with any source of hot rows.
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
        Ok(Engine { config, state: state(runtime)?, store, prefix, listings: Arc::default(), aggregates, source })
    }

    /// The limits it was created with.
    pub fn config(&self) -> &Config {
        &self.config
    }

    /// Plans a query and starts running it. Rows that arrive after this call are not visible.
    ///
    /// # Errors
    /// Any [`crate::ErrorKind`] except [`crate::ErrorKind::Request`]. No part of the query keeps running after an error, or after
    /// the result is dropped.
    pub async fn query(&self, sql: &str) -> Result<ResultRows, Error> {
        self.query_within(sql, &Permissions::everything(), self.config.time_max, true).await
    }

    /// Runs a query with these permissions, in its remaining time. Unless `strict`, unreadable parts of the store are
    /// skipped, and [`ResultRows::partial`] reports that.
    ///
    /// # Errors
    /// Same as [`Engine::query`].
    pub async fn query_within(
        &self,
        sql: &str,
        permissions: &Permissions,
        time: Duration,
        is_strict: bool,
    ) -> Result<ResultRows, Error> {
        let until = Instant::now() + time;
        let gaps = Gaps::new(is_strict);
        let pool: Arc<dyn MemoryPool> = Arc::new(GreedyMemoryPool::new(self.config.memory_bytes));
        let stream = timeout_at(until, self.start(sql, permissions, &gaps, Arc::clone(&pool), until));
        let started = stream.await.map_err(|_| self.too_late())?;
        if gaps.is_stale() {
            self.listings.clear();
        }
        let bounds = Bounds { rows_max: self.config.rows_max, until, time_max: self.config.time_max, pool };
        let (stream, plan) = started?;
        Ok(ResultRows::new(stream, bounds, gaps, Arc::clone(&self.listings), plan))
    }

    async fn start(
        &self,
        sql: &str,
        permissions: &Permissions,
        gaps: &Gaps,
        memory_pool: Arc<dyn MemoryPool>,
        until: Instant,
    ) -> Result<(SendableRecordBatchStream, Arc<dyn ExecutionPlan>), Error> {
        let mut state = self.state.clone();
        let (store, listings) = (Arc::clone(&self.store), Arc::clone(&self.listings));
        let warehouse = Warehouse::new(store, self.prefix.clone(), listings, self.config.store_wait, gaps.clone());
        state.register_catalog_list(Snapshot::catalogs(&warehouse, self.source.as_ref(), permissions)?);
        // Files and their statistics cover other users' rows too.
        state.config_mut().options_mut().explain.logical_plan_only = permissions.is_restricted();
        state.mark_start_execution();
        let logical = prepare::plan(&state, sql).await?;
        explain::check(&logical, permissions)?;
        let plan = window_memory::count_windows(state.create_physical_plan(&logical).await?)?;
        let plan = single_stage::large_aggregates(plan)?;
        let plan = aggregate_cache::apply(plan, &self.aggregates, gaps, state.config().target_partitions())?;
        let plan = partial::leave_out_what_fails(plan, gaps)?;
        let runtime = RuntimeEnv { memory_pool, ..state.runtime_env().as_ref().clone() };
        let context = Arc::new(TaskContext::from(&state).with_runtime(Arc::new(runtime)));
        let rows = execute_stream(Arc::clone(&plan), Arc::clone(&context))?;
        Ok((RowSearch { state, plan: logical, context, until }.watch(rows), plan))
    }

    pub(crate) fn too_late(&self) -> Error {
        crate::error::too_late(self.config.time_max)
    }
}

impl SpanSource for Engine {
    fn rows(&self, sql: String, permissions: Permissions) -> BoxFuture<'_, Result<Batches, Error>> {
        async move {
            let rows = self.query_within(&sql, &permissions, self.config().time_max, false).await?;
            let (schema, gaps) = (rows.schema(), rows.gaps().clone());
            // Unreadable objects show only during the scan.
            let batches = rows.collect().await?;
            Ok(Batches { schema, batches, partial: gaps.reason() })
        }
        .boxed()
    }
}

/// What all queries share. No file formats and no table factories: there is nothing to create or to copy.
fn state(runtime: Arc<RuntimeEnv>) -> Result<SessionState, Error> {
    let mut config = SessionConfig::new()
        .with_information_schema(true)
        .with_create_default_catalog_and_schema(false)
        .with_default_catalog_and_schema(CATALOG, SCHEMA);
    let options = config.options_mut();
    // With one partition there would be no partial aggregates to cache.
    options.execution.target_partitions = options.execution.target_partitions.max(2);
    options.sql_parser.collect_spans = true;
    options.execution.time_zone = Some("UTC".to_owned());
    // Plans stick to the tables' types, which the result formats and other readers also support.
    options.sql_parser.map_string_types_to_utf8view = false;
    options.execution.parquet.schema_force_view_types = false;
    options.execution.parquet.bloom_filter_on_read = true;
    options.execution.parquet.enable_page_index = true;
    let builder = functions::allowed(SessionStateBuilder::new_with_default_features())
        .with_config(config)
        .with_runtime_env(runtime)
        .with_file_formats(Vec::new())
        .with_table_factories(Default::default());
    Ok(builder.build())
}
