//! Scans the rows of time series without SQL. This serves the evaluator of PromQL, which gathers all rows before it
//! uses any.
use super::{Engine, RESTARTS_MAX};
use crate::error::{Error, HotError, too_late};
use crate::output::MaybePartial;
use crate::permissions::Permissions;
use crate::scan::series::SeriesScan;
use crate::scan::snapshot::Sources;
use crate::scan::store::Gaps;
use arrow::array::RecordBatch;
use datafusion::error::DataFusionError;
use datafusion::execution::TaskContext;
use datafusion::execution::memory_pool::GreedyMemoryPool;
use datafusion::execution::runtime_env::RuntimeEnv;
use futures::future::{BoxFuture, try_join_all};
use futures::stream::{BoxStream, TryStreamExt, select_all};
use metlog_model::table::Table;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Instant;

type ScannedRows = BoxStream<'static, Result<(Table, RecordBatch), DataFusionError>>;

impl Engine {
    /// Runs `scans` concurrently on one snapshot of the data, and passes each batch to `add`, along with an accumulator
    /// made by `new`.
    ///
    /// A stored file can vanish during the scans, for example because it was merged into another. The scans then
    /// restart with a fresh accumulator, so that no row is added twice.
    ///
    /// # Errors
    /// If `add` or a scan fails, or if part of the data cannot be read.
    pub async fn gather_series<G>(
        &self,
        scans: &[SeriesScan],
        permissions: &Permissions,
        deadline: Instant,
        new: impl Fn() -> G,
        add: impl Fn(&mut G, Table, &RecordBatch) -> Result<(), Error>,
    ) -> Result<G, Error> {
        self.gather_series_at_hand(scans, permissions, deadline, new, add).await?.complete()
    }

    /// Like [`Engine::gather_series`], but goes on without the rows that cannot be read.
    ///
    /// # Errors
    /// If `add` or a scan fails.
    pub async fn gather_series_at_hand<G>(
        &self,
        scans: &[SeriesScan],
        permissions: &Permissions,
        deadline: Instant,
        new: impl Fn() -> G,
        add: impl Fn(&mut G, Table, &RecordBatch) -> Result<(), Error>,
    ) -> Result<MaybePartial<G>, Error> {
        let gaps = Gaps::new(false);
        let mut restarts = RESTARTS_MAX;
        let gather = async {
            loop {
                let mut gathered = new();
                let mut rows = self.start_scans_boxed(scans, permissions, &gaps).await?;
                loop {
                    match rows.try_next().await {
                        Ok(Some((table, rows))) => add(&mut gathered, table, &rows)?,
                        Ok(None) => return Ok(MaybePartial::new(gathered, gaps.reason())),
                        Err(error) => break self.prepare_restart(error, &gaps, &mut restarts)?,
                    }
                }
            }
        };
        tokio::time::timeout_at(deadline.into(), gather).await.map_err(|_| too_late(self.config.time_max))?
    }

    /// Returns the host names that no listener has any more, each with the time at which its gauges end, in µs.
    ///
    /// # Errors
    /// If the server cannot be asked.
    pub fn gone_hosts<'a>(
        &'a self,
        permissions: &'a Permissions,
    ) -> BoxFuture<'a, Result<BTreeMap<String, i64>, Error>> {
        Box::pin(async move {
            let Some(peers) = &self.peers else { return Ok(BTreeMap::new()) };
            // No peer has rows of so early a time, so none is called.
            let snapshot = peers.snapshot(i64::MIN, permissions.clone()).await;
            Ok(snapshot.map_err(|error| DataFusionError::from(HotError(error)))?.coverage.gone_hosts)
        })
    }

    /// Boxes the future of `start_scans`, so that it is not compiled again in each caller of the generic
    /// [`Engine::gather_series`].
    #[inline(never)]
    fn start_scans_boxed<'a>(
        &'a self,
        scans: &'a [SeriesScan],
        permissions: &'a Permissions,
        gaps: &'a Gaps,
    ) -> BoxFuture<'a, Result<ScannedRows, DataFusionError>> {
        Box::pin(self.start_scans(scans, permissions, gaps))
    }

    async fn start_scans(
        &self,
        scans: &[SeriesScan],
        permissions: &Permissions,
        gaps: &Gaps,
    ) -> Result<ScannedRows, DataFusionError> {
        let store = self.store.for_query(self.config.store_wait, self.config.memory_bytes, gaps.clone());
        let sources = Sources::new(store, self.source.clone(), self.peers.clone(), permissions, self.basis_number);
        sources.end_at(scans.iter().map(|scan| scan.times.1).max().unwrap_or(i64::MIN));
        let memory_pool = Arc::new(GreedyMemoryPool::new(self.config.memory_bytes));
        let runtime = Arc::new(RuntimeEnv { memory_pool, ..self.state.runtime_env().as_ref().clone() });
        // These plans call no functions, so the session's function registries need not be copied.
        let scalar = HashMap::new();
        let higher = HashMap::new();
        let aggregate = HashMap::new();
        let window = HashMap::new();
        let config = self.state.config().clone();
        let context =
            Arc::new(TaskContext::new(None, String::new(), config, scalar, higher, aggregate, window, runtime));
        let started = scans.iter().map(|scan| scan.rows(self.state.as_ref(), &sources, permissions, &context));
        let tables: Vec<Table> = scans.iter().map(|scan| scan.table).collect();
        let streams = try_join_all(started).await?.into_iter().zip(tables);
        Ok(Box::pin(select_all(streams.map(|(rows, table)| rows.map_ok(move |rows| (table, rows))))))
    }
}
