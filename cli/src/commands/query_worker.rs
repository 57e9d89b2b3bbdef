//! `metlog query-worker`: the child process in which a server runs queries, and the pool that starts such workers.
//!
//! The command is hidden from the help, because only a server can use it: stdin is the channel to the server.
use crate::allocator;
use crate::config::Config;
use crate::failure::Failure;
use crate::startup::server::{engine_config, pool_config, spill};
use crate::startup::sinks::open_url;
use metlog_cluster::Relay;
use metlog_daemon::startup::reload::Reloader;
use metlog_engine::{DEFAULT_EVALUATOR, Evaluator, Hot, Launch, ObjectCache, Opened, Pool, StoreOptions, run_worker};
use metlog_fleet::Fleet;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

/// The cache for data from a remote warehouse gets at most `limits.memory` divided by this number.
const CACHE_FRACTION: u64 = 8;

/// If a query may use less memory than this, the worker's allocator commits pages on demand. That is slower, but leaves
/// more of the memory limit to the query.
const SMALL_QUERY_BYTES: usize = 128 << 20;

/// What a worker needs to open and read the warehouse's store. The options may hold secrets, so they are sent through
/// the worker's stdin, and not on its command line.
#[derive(Serialize, Deserialize)]
struct Store {
    url: String,
    options: Vec<(String, String)>,
    promql: metlog_promql::Settings,
}

/// Extracts the settings of the PromQL evaluator from the configuration.
pub(crate) fn promql_settings(config: &Config) -> metlog_promql::Settings {
    let replica_label = config.query.replica_label.clone();
    metlog_promql::Settings { replica_label, idle_after: config.listener.statsd_windows.idle_after }
}

/// Creates the server's pool of query workers. `directory` is the warehouse's directory, if the warehouse is local.
///
/// Queries also see hot rows. `hot` gives those of this process's listener, and `fleet` those of all other listeners.
/// `relay` connects to other servers, which can take over parts of a query.
///
/// # Errors
/// If the disk cache cannot be created.
pub(crate) fn pool(
    config: &Config,
    directory: Option<PathBuf>,
    hot: Option<Arc<dyn Hot>>,
    fleet: Option<Fleet>,
    relay: Option<&Relay>,
) -> Result<Arc<Pool>, Failure> {
    // Alert rules need to know the replica label too.
    promql_settings(config).install();
    let mut options = StoreOptions { spill: Some(spill(config)), ..StoreOptions::default() };
    options.cluster = relay.map(|relay| Arc::new(relay.clone()) as _);
    if let Some(fleet) = fleet {
        tokio::spawn(fleet.refresh());
        options.peers = Some(Arc::new(fleet));
    }
    options.cache = object_cache(config, directory.is_some())?.map(Arc::new);
    options.directory = directory;
    let pool = Pool::with_options(pool_config(config), launch(config)?, hot, options);
    if let Some(relay) = relay {
        relay.lend_from(&pool);
    }
    Ok(pool)
}

/// Makes the pool's workers take the store's new credentials at a reload.
///
/// # Errors
/// If there is no warehouse.
pub(crate) fn follow_credentials(pool: &Arc<Pool>, config: &Config, reloader: &Reloader) -> Result<(), Failure> {
    let pool = Arc::downgrade(pool);
    let url = config.sinks.parquet.require_url()?.to_owned();
    let promql = promql_settings(config);
    reloader.add(move |change| {
        let Some((pool, options)) = pool.upgrade().zip(change.store_options.clone()) else { return Ok(None) };
        let store = Store { url: url.clone(), options, promql: promql.clone() };
        let store = serde_json::to_value(store).map_err(Failure::failed)?;
        Ok(Some(Box::new(move || pool.replace_store(store))))
    });
    Ok(())
}

fn object_cache(config: &Config, is_local: bool) -> Result<Option<ObjectCache>, Failure> {
    let budget = config.listener.budget.clone();
    let data = &config.listener.data;
    let memory_bytes = config.query.object_cache_bytes.min(budget.bytes_max() / CACHE_FRACTION);
    let cache = ObjectCache::in_memory(memory_bytes, budget);
    if is_local || config.query.disk_cache_bytes == 0 {
        return Ok((memory_bytes > 0).then_some(cache));
    }
    let cache = std::fs::create_dir_all(data).and_then(|()| cache.with_disk(data, config.query.disk_cache_bytes));
    let failure =
        |error| Failure::failed(format!("query.disk_cache: cannot create a file in {}: {error}", data.display()));
    cache.map(Some).map_err(failure)
}

/// Returns the program, environment and store settings with which the server starts a worker.
fn launch(config: &Config) -> Result<Launch, Failure> {
    let parquet = &config.sinks.parquet;
    let url = parquet.require_url()?.to_owned();
    let store = Store { url, options: parquet.options.clone(), promql: promql_settings(config) };
    let is_small = engine_config(config).memory_bytes < SMALL_QUERY_BYTES;
    Ok(Launch {
        // The running binary itself, even if the file at its path has since been replaced.
        program: PathBuf::from("/proc/self/exe"),
        arguments: vec!["query-worker".into()],
        // The worker's memory limit counts the memory that the allocator has committed (made writable), whether or not
        // it is in use. These variables of the allocator, mimalloc, keep that close to what the worker really uses:
        // - The allocator must not commit a gibibyte up front. The limit is added to what the worker has at its start,
        //   so a query could use that gibibyte beyond its limit.
        // - Blocks above 16 MiB get their own mapping, which stops counting when it is freed. Otherwise a growing hash
        //   table would be charged for every size that it has outgrown.
        // - With little memory, that threshold is 16 KiB, so nearly all blocks get their own mapping, and pages are
        //   committed only when needed. That is slower, but leaves more of the limit to the query.
        environment: vec![
            ("MIMALLOC_ARENA_EAGER_COMMIT".into(), "0".into()),
            ("MIMALLOC_ARENA_MAX_OBJECT_SIZE".into(), if is_small { "16KiB" } else { "16MiB" }.into()),
            ("MIMALLOC_PAGE_COMMIT_ON_DEMAND".into(), u8::from(is_small).to_string()),
        ],
        store: serde_json::to_value(store).unwrap_or_default(),
    })
}

/// Runs queries until the server is gone.
pub(crate) fn run() -> ExitCode {
    let evaluators: [(&str, Evaluator); 2] =
        [(DEFAULT_EVALUATOR, metlog_promql::evaluate), (metlog_graphite::EVALUATOR, metlog_graphite::evaluate)];
    let decoder = Arc::new(metlog_listener::decode_segment);
    match run_worker(open, decoder, &evaluators, Some(metlog_cluster::join), allocator::release) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("query-worker: {error}");
            ExitCode::FAILURE
        }
    }
}

fn open(store: &Value) -> Result<Opened, String> {
    let Store { url, options, promql } = Store::deserialize(store).map_err(|error| error.to_string())?;
    promql.install();
    let store = open_url(&url, &options).map_err(|failure| failure.to_string())?;
    Ok(Opened { store: store.objects, prefix: store.prefix })
}
