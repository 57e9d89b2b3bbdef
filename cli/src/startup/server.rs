//! Builds the HTTP server, its query pool and its alerts from the configuration.
use super::recorded::Recorded;
use crate::config::{AlertConfig, CompactorHost, Config};
use crate::failure::Failure;
use metlog_alerts::{Alerts, NotificationLog, Receivers, SavedRules, StoreSamples};
use metlog_daemon::startup::path_tags;
use metlog_daemon::startup::ports;
use metlog_daemon::startup::reload::Reloader;
use metlog_engine::{Pool, PoolConfig, Spill, memory_within};
use metlog_listener::Listener;
use metlog_reports::saved::Library;
use metlog_reports::tables::ReportTables;
use metlog_server::{HiddenRoute, Server};
use metlog_store::Store;
use metlog_web::Site;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::task::JoinSet;

/// The least memory that any query needs.
const QUERY_BYTES_MIN: usize = 16 << 20;
/// The lower bound of the default for `query.memory`, unless half of the memory budget (`limits.memory`) is less.
const DEFAULT_QUERY_BYTES_MIN: usize = 256 << 20;
/// The upper bound of the default for `query.memory`.
const DEFAULT_QUERY_BYTES_MAX: usize = 4 << 30;
/// Within those bounds, a query by default reserves the budget divided by this number, so that four queries take half
/// of the budget.
const DEFAULT_QUERY_FRACTION: u64 = 8;
/// The smallest budget in which intake can continue while a query runs.
const BUDGET_BYTES_MIN: u64 = 128 << 20;
/// The cache of partial aggregates gets a query's memory divided by this number.
const CACHE_FRACTION: usize = 8;

/// Returns the most memory that a query on a server may use. One query may reserve at most half of the budget.
fn query_bytes_max(budget_bytes: u64) -> usize {
    memory_within(budget_bytes / 2).max(QUERY_BYTES_MIN)
}

fn default_query_bytes(budget_bytes: u64) -> usize {
    let share = memory_within(budget_bytes / DEFAULT_QUERY_FRACTION);
    share.clamp(DEFAULT_QUERY_BYTES_MIN, DEFAULT_QUERY_BYTES_MAX).min(query_bytes_max(budget_bytes))
}

/// Returns the limits of the query engine. Unless `query.memory` is set, a query's memory follows the budget.
pub(crate) fn engine_config(config: &Config) -> metlog_engine::Config {
    let query = &config.query;
    let memory_bytes = query.memory_bytes.unwrap_or_else(|| default_query_bytes(config.listener.budget.bytes_max()));
    metlog_engine::Config {
        memory_bytes,
        cache_bytes: if query.cache { memory_bytes / CACHE_FRACTION } else { 0 },
        rows_max: query.rows_max,
        time_max: query.time_max,
        store_wait: query.store_wait,
        concurrency: query.concurrency,
        idle_after: config.listener.statsd_windows.idle_after,
    }
}

/// Returns where and how much queries may spill. On the journal's disk, room is left for the journal's whole budget.
pub(crate) fn spill(config: &Config) -> Spill {
    let data = &config.listener.data;
    let default = || if data.is_dir() { data.clone() } else { std::env::temp_dir() };
    let directory = config.query.spill_directory.clone().unwrap_or_else(default);
    let device = |path: &Path| path.metadata().ok().map(|metadata| metadata.dev());
    let is_beside_journal = device(&data.join("journal")).is_some_and(|journal| Some(journal) == device(&directory));
    let journal_bytes = if is_beside_journal { config.listener.journal.budget_bytes } else { 0 };
    Spill::new(directory, config.query.spill_bytes, journal_bytes)
}

/// Fails unless the memory budget has room for a query beside intake.
///
/// # Errors
/// If `limits.memory` is so small that only a listener without SQL can work in it.
pub(crate) fn require_memory_for_queries(config: &Config) -> Result<(), Failure> {
    let budget_bytes = config.listener.budget.bytes_max();
    if budget_bytes >= BUDGET_BYTES_MIN {
        return Ok(());
    }
    Err(Failure::usage(format!(
        "limits.memory is {}MiB, but queries need at least 128MiB, in a cgroup of 256MiB; \
         less is only for `metlog listen` and metlog-agent",
        budget_bytes >> 20
    )))
}

/// Returns the limits for a server's pool of query workers. Lowers `query.memory`, with a warning, if the budget is too
/// small for it.
pub(crate) fn pool_config(config: &Config) -> PoolConfig {
    let budget = config.listener.budget.clone();
    let mut query = engine_config(config);
    let most = query_bytes_max(budget.bytes_max());
    if query.memory_bytes > most {
        let [wanted, given] = [query.memory_bytes, most].map(|bytes| bytes >> 20);
        tracing::warn!(
            "query.memory is {given} MiB instead of {wanted}: a query may use at most half of limits.memory"
        );
        query.memory_bytes = most;
        query.cache_bytes = query.cache_bytes.min(most / CACHE_FRACTION);
    }
    PoolConfig { query, budget, ..PoolConfig::default() }
}

/// Binds `query.listen` and `query.flight`.
///
/// # Errors
/// If an address is in use, or the certificate or the sub-path is unusable.
pub(crate) async fn bind(config: &Config) -> Result<Server, Failure> {
    let mut server = Server::bind(ports::config(config)).await.map_err(ports::not_started)?;
    if let Some(sub_path) = config.web.sub_path.clone()
        && let Err(HiddenRoute(route)) = server.serve_under(sub_path)
    {
        return Err(Failure::usage(format!("web.url: the path would hide the route {route}: choose another")));
    }
    Ok(server)
}

/// What runs beside a server.
#[derive(Clone, Copy)]
pub(crate) enum Role<'r> {
    /// `metlog up` and `metlog listen` have a listener.
    Listener(&'r Listener),
    /// `metlog serve` has only a place for the results of recording rules, and only if it evaluates rules.
    Serve(Option<&'r Arc<Recorded>>),
}

/// Serves the listener's state if there is a listener, and queries if there is a pool, until the result is dropped.
/// Also starts the alerts and the compactor, if those are this server's job.
///
/// # Errors
/// If the compactor cannot be started.
pub(crate) fn serve(
    mut server: Server,
    config: &Config,
    role: Role<'_>,
    pool: Option<Arc<Pool>>,
    warehouse: Store,
    reloader: &Arc<Reloader>,
) -> Result<JoinSet<()>, Failure> {
    let (listener, store) = match role {
        Role::Listener(listener) => (Some(listener), Some(Box::new(listener.derived_samples()) as StoreSamples)),
        Role::Serve(recorded) => (None, recorded.map(Recorded::store)),
    };
    server = server.with_warehouse(pool.is_some().then(|| warehouse.clone()));
    if listener.is_none() {
        path_tags::follow(config, reloader, path_tags::Role::Reader);
    }
    server = server.with_omitted_tags(config.sinks.graphite.omitted_tags.subscribe());
    let host = if listener.is_some() { CompactorHost::Listener } else { CompactorHost::Serve };
    let merging = super::compactor::start(config, warehouse.clone(), host, pool.is_some(), reloader)?;
    ports::follow(server.ports(), config, reloader, merging.clone());
    // The file that keeps the state of alerts. Several servers without a listener may share a data directory, so their
    // file names include the port.
    let state = config.listener.data.join(match (listener, server.addresses().first()) {
        (None, Some(address)) => format!("alerts-serve-{}.json", address.port()),
        _ => "alerts.json".to_owned(),
    });
    let identity = identity(config, &state);
    let log = NotificationLog::new(Arc::clone(&warehouse.objects), warehouse.prefix.clone(), identity.clone());
    let library = Library::new(Arc::clone(&warehouse.objects), warehouse.prefix.clone(), warehouse.folder.clone());
    let access = Arc::clone(server.ports().access());
    let library = library.with_owners(access);
    if let Some(pool) = &pool {
        pool.set_reports(Arc::new(ReportTables::new(config.web.reports.clone(), library.clone())));
    }
    let saved = SavedRules::new(library.clone());
    let alerts =
        pool.clone().zip(store).and_then(|(pool, store)| start_alerts(config, pool, saved, store, state, reloader));
    if let Some(alerts) = alerts.as_ref().filter(|_| config.fleet.is_some()) {
        alerts.share(log);
    }
    if let Some((alerts, pool)) = alerts.as_ref().zip(pool.clone()) {
        alerts.run_schedules(pool, warehouse.clone(), identity);
    }
    let live = listener.map(|listener| metlog_server::live_state(listener, &config.listener));
    if let Some(alerts) = &alerts {
        let own = live.as_ref().map(Arc::downgrade);
        let peers = pool.as_ref().and_then(|pool| pool.peers()).cloned();
        alerts.follow_erasures(warehouse);
        alerts.watch_incidents(peers, move || Some(own.as_ref()?.upgrade()?.snapshot().ledger.received));
    }
    let site = Site {
        alerts,
        warehouse_status: merging.warehouse,
        merge_status: merging.progress,
        has_only_logs: config.intake.reads_files_once,
        ..Site::new(pool, live, config.web.reports.clone(), config.sinks.parquet.place().to_owned())
            .within_memory(config.listener.budget.bytes_max())
    };
    let idle_after = config.listener.statsd_windows.idle_after;
    let graphite = metlog_graphite::Config { naming: config.sinks.naming.clone(), idle_after };
    Ok(server.serve(listener, site, library, graphite))
}

/// Returns a name that distinguishes this server from all others, even from a replica with the same
/// `listener.hostname`.
fn identity(config: &Config, state: &Path) -> String {
    let configured = &config.listener.hostname;
    let state = std::path::absolute(state).unwrap_or_default();
    match nix::unistd::gethostname() {
        Ok(actual) if actual != configured.as_str() => format!("{configured} {} {}", actual.display(), state.display()),
        _ => format!("{configured} {}", state.display()),
    }
}

/// Starts evaluating the alert rules of the operator's report files and of saved reports. Logs any failure to start.
fn start_alerts(
    config: &Config,
    pool: Arc<Pool>,
    saved: SavedRules,
    store: StoreSamples,
    state: PathBuf,
    reloader: &Reloader,
) -> Option<Arc<Alerts>> {
    saved.set_incident_rule(config.alert.incidents);
    let AlertConfig { receivers, labels, .. } = config.alert.clone();
    let started = Alerts::start(alert_config(config, &state), pool, saved, &receivers, labels, store);
    let alerts = started.inspect_err(|error| tracing::error!(%error, "alerts are not evaluated")).ok()?;
    let running = Arc::downgrade(&alerts);
    reloader.add(move |change| {
        let Some(alerts) = running.upgrade().filter(|_| change.has("alert")) else { return Ok(None) };
        let receivers = Receivers::new(&change.config.alert.url, &change.config.alert.receivers);
        let receivers = receivers.map_err(|error| Failure::usage(format!("alert: {error}")))?;
        let AlertConfig { incidents, labels, .. } = change.config.alert.clone();
        Ok(Some(Box::new(move || {
            alerts.set_labels(labels);
            alerts.replace_receivers(receivers);
            alerts.set_incident_rule(incidents);
        })))
    });
    Some(alerts)
}

fn alert_config(config: &Config, state: &Path) -> metlog_alerts::Config {
    let url = config.alert.url.clone();
    let rules = config.web.reports.clone().unwrap_or_default();
    metlog_alerts::Config { rules, url, state: state.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_memory_of_a_query_follows_the_budget() {
        let budgets = [128, 256, 512, 1_280, 12 << 10, 1 << 20];
        assert_eq!(budgets.map(|budget| default_query_bytes(budget << 20) >> 20), [16, 32, 96, 256, 736, 4_096]);
    }
}
