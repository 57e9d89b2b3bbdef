//! Runs the SQL and the scans behind a Graphite request with the user's permissions. Queries run in separate worker
//! processes: the server sends them there ([`OfPool`]), and code that is already in a worker runs them directly
//! ([`OfEngine`]). Only that code can scan series. This file also has helpers that read the result's columns.
use arrow::array::{Array, AsArray, ListArray, RecordBatch, StringArray};
use futures::FutureExt;
use futures::future::BoxFuture;
use metlog_engine::output::MaybePartial;
use metlog_engine::{Engine, Pool, Query, SeriesScan};
pub(crate) use metlog_model::sql::string as quoted;
use metlog_read::error::{Error, ErrorKind, too_late};
use metlog_read::permissions::Permissions;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::time::{Instant, timeout_at};

/// Runs SQL on behalf of one user.
pub(crate) trait MetricSource: Send + Sync {
    /// Runs a query and returns all rows.
    fn rows(&self, sql: String) -> BoxFuture<'_, Result<MaybePartial<Vec<RecordBatch>>, Error>>;
    /// Returns a key that is equal for users who may see the same rows. Such users share one cached index of series
    /// names.
    fn reader(&self) -> &str;
    /// Returns the memory budget that limits the size of the index of names. The default is no limit, for a process
    /// whose memory the kernel limits.
    fn budget_bytes(&self) -> u64 {
        u64::MAX
    }
}

/// Returns whether a request that timed out should be run again on this server alone, with a new time limit.
///
/// When servers share the work of a query, a slow server elsewhere may have caused the timeout. The query engine then
/// reruns the query alone, but only within the time that the query was given. All queries of a Graphite request share
/// one time limit, so a late query may have no time left for that rerun. The caller therefore does the rerun itself.
pub(crate) fn deserves_run_alone<T>(pool: &Pool, result: &Result<T, Error>) -> bool {
    pool.is_distributed() && result.as_ref().is_err_and(|error| error.kind == ErrorKind::Timeout)
}

/// Runs the queries of one request in the pool's workers.
pub(crate) struct OfPool {
    pool: Arc<Pool>,
    permissions: Permissions,
    reader: String,
    /// When the request's time limit ends. All queries of the request share that limit.
    deadline: Instant,
}

impl OfPool {
    /// Creates a source for one user, and starts the request's time limit.
    pub(crate) fn new(pool: Arc<Pool>, permissions: Permissions) -> OfPool {
        let deadline = Instant::now() + pool.config().query.time_max;
        OfPool { pool, reader: reader(&permissions), permissions, deadline }
    }

    async fn run_until(&self, deadline: Instant, query: Query) -> Result<MaybePartial<Vec<RecordBatch>>, Error> {
        let timed_out = || too_late(self.pool.config().query.time_max);
        // Do not start a query whose time is already up, because cancelling a running query ends its worker process.
        if Instant::now() >= deadline {
            return Err(timed_out());
        }
        let result = timeout_at(deadline, self.pool.query(query)).await;
        Ok(result.map_err(|_| timed_out())??.map(|rows, _| rows.batches))
    }
}

impl MetricSource for OfPool {
    fn rows(&self, sql: String) -> BoxFuture<'_, Result<MaybePartial<Vec<RecordBatch>>, Error>> {
        let query = Query::batches(sql, &self.permissions);
        async move {
            let result = self.run_until(self.deadline, query.clone()).await;
            if !deserves_run_alone(&self.pool, &result) {
                return result;
            }
            self.run_until(self.deadline + self.pool.config().query.time_max, query.alone()).await
        }
        .boxed()
    }

    fn reader(&self) -> &str {
        &self.reader
    }

    fn budget_bytes(&self) -> u64 {
        self.pool.config().budget.bytes_max()
    }
}

/// Runs the queries of one request inside a worker, on the worker's own engine.
pub(crate) struct OfEngine {
    engine: Engine,
    permissions: Permissions,
    reader: String,
    deadline: std::time::Instant,
}

impl OfEngine {
    /// Creates a source for one user, whose queries must all finish by `deadline`.
    pub(crate) fn new(engine: Engine, permissions: Permissions, deadline: std::time::Instant) -> OfEngine {
        OfEngine { engine, reader: reader(&permissions), permissions, deadline }
    }

    /// Passes the batches of `scans` to `add`, with a collection that `new` makes.
    ///
    /// # Errors
    /// If a scan or `add` fails, or rows cannot be read and the request allows no partial result.
    pub(crate) async fn gather<G>(
        &self,
        scans: &[SeriesScan],
        new: impl Fn() -> G,
        add: impl Fn(&mut G, &RecordBatch) -> Result<(), Error>,
    ) -> Result<G, Error> {
        let add = |gathered: &mut G, _, rows: &RecordBatch| add(gathered, rows);
        let gathered = self.engine.gather_series_at_hand(scans, &self.permissions, self.deadline, new, add).await?;
        gathered.complete_unless_allowed()
    }

    /// See [`Engine::gone_hosts`].
    pub(crate) async fn gone_hosts(&self) -> Result<BTreeMap<String, i64>, Error> {
        self.engine.gone_hosts(&self.permissions).await
    }
}

impl MetricSource for OfEngine {
    fn rows(&self, sql: String) -> BoxFuture<'_, Result<MaybePartial<Vec<RecordBatch>>, Error>> {
        async move {
            let time = self.deadline.saturating_duration_since(std::time::Instant::now());
            self.engine.query_within(&sql, &self.permissions, time, false).await?.collect_maybe_partial().await
        }
        .boxed()
    }

    fn reader(&self) -> &str {
        &self.reader
    }
}

/// Returns the key for [`MetricSource::reader`]. The key is the list of loggers that the user is permitted, since that
/// alone decides which metrics the user may see.
fn reader(permissions: &Permissions) -> String {
    format!("{:?}", permissions.loggers())
}

/// Returns a column of a scan.
pub(crate) fn column<'r, A: 'static>(rows: &'r RecordBatch, name: &str) -> Result<&'r A, Error> {
    let column = rows.column_by_name(name).and_then(|column| column.as_any().downcast_ref());
    column.ok_or_else(|| Error::new(ErrorKind::Internal, format!("a scan of series lacks the column `{name}`")))
}

/// Returns a column of strings, or `None` if the column is missing or has another type.
pub(crate) fn text_of(batch: &RecordBatch, name: &str) -> Option<StringArray> {
    batch.column_by_name(name)?.as_string_opt::<i32>().cloned()
}

/// A column in which each row is a list of strings.
pub(crate) struct Texts(ListArray);

/// Returns a column of lists of strings, or `None` if the column is missing or has another type.
pub(crate) fn list_of(batch: &RecordBatch, name: &str) -> Option<Texts> {
    let list = batch.column_by_name(name)?.as_list_opt::<i32>()?;
    list.values().as_string_opt::<i32>()?;
    Some(Texts(list.clone()))
}

impl Texts {
    /// Returns the strings of one row. A null row gives an empty list.
    pub(crate) fn texts(&self, row: usize) -> Vec<String> {
        if self.0.is_null(row) {
            return Vec::new();
        }
        let values = self.0.value(row);
        let texts = values.as_string_opt::<i32>().map(|texts| texts.iter().flatten().map(str::to_owned).collect());
        texts.unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use metlog_engine::{Launch, PoolConfig};
    use metlog_runtime::budget::{Budget, Use};
    use std::time::Duration;

    #[tokio::test(start_paused = true)]
    async fn queries_of_one_request_share_its_time_limit() {
        let arguments = Default::default();
        let environment = Default::default();
        let store = Default::default();
        // Take all the memory, so that no query can start.
        let config = PoolConfig { budget: Budget::new(1 << 30), ..PoolConfig::default() };
        let _other = config.budget.charge(Use::Queries, config.budget.bytes_max());
        let pool = Pool::new(config, Launch { program: "/".into(), arguments, environment, store }, None);
        let started = Instant::now();
        let time_max = pool.config().query.time_max;
        let rows = OfPool::new(pool, Permissions::everything());
        tokio::time::advance(time_max - Duration::from_secs(1)).await;
        assert_eq!(rows.rows("select 1".into()).await.err().map(|error| error.kind), Some(ErrorKind::Timeout));
        assert_eq!(started.elapsed(), time_max);
    }
}
