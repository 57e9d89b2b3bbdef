//! Has the listeners [flush](metlog_store::flush) their journals before an erasure, and names those that did not.
use crate::config::Config;
use crate::failure::Failure;
use crate::output::logs;
use crate::startup::fleet;
use metlog_fleet::{Fleet, Unflushed};
use metlog_listener::last_segment;
use metlog_model::fleet::announcement_key;
use metlog_model::table::Table;
use metlog_runtime::error::with_causes;
use metlog_store::Store;
use std::sync::Once;
use std::time::{Duration, Instant};

/// After this long, the user is told which listeners are awaited.
const QUIET_TIME: Duration = Duration::from_secs(5);
/// The most names in that message.
const NAMES_MAX: usize = 10;

/// Flushes the journals that may have rows of `table`. Returns a line for each that may still have some.
pub(super) async fn flush(config: &Config, warehouse: &Store, table: Table) -> Vec<String> {
    let mut problems = match flush_announced(config, warehouse, table).await {
        Ok(unflushed) => Vec::from_iter(unflushed.iter().map(|(name, reason)| {
            let key = announcement_key(name);
            format!("listener {name}: {reason}. If its host is retired, delete `{key}` from the warehouse")
        })),
        Err(error) => vec![format!("the listeners cannot be asked to store their rows: {error}")],
    };

    let data = &config.listener.data;
    if config.fleet.is_none() && !matches!(last_segment(data), Ok(None)) && data.join("journal").exists() {
        let reasons = flush_unlisted(config, table).await.unwrap_or_else(|error| vec![error.to_string()]);
        problems.extend(reasons.iter().map(|reason| format!("the listener of {}: {reason}", data.display())));
    }
    problems
}

/// Flushes the listener of this configuration, whose fleet is turned off. Returns the reasons if that fails.
async fn flush_unlisted(config: &Config, table: Table) -> Result<Vec<String>, Failure> {
    if !fleet::unlisted_directory(config).exists() {
        return Ok(vec!["it has not run with this release, so it cannot be asked to store its rows".to_owned()]);
    }
    Ok(flush_announced(config, &fleet::open_unlisted(config)?, table).await?.into_values().collect())
}

/// Flushes the listeners that are announced in `store`.
async fn flush_announced(config: &Config, store: &Store, table: Table) -> Result<Unflushed, Failure> {
    let peers = config.fleet.as_ref().map(|fleet| fleet.peers.clone()).unwrap_or_default();
    let fleet = Fleet::new(peers, store.clone(), None).map_err(Failure::failed)?;

    let started = Instant::now();
    let said = Once::new();
    let on_wait = |names: &[&str]| {
        if started.elapsed() > QUIET_TIME {
            let shown = names[..names.len().min(NAMES_MAX)].join(", ");
            let more = if names.len() > NAMES_MAX { ", …" } else { "" };
            said.call_once(|| logs::say(&format!("waiting for listeners to store their rows: {shown}{more}")));
        }
    };
    fleet.flush(table == Table::Metrics, &on_wait).await.map_err(|error| Failure::failed(with_causes(&error)))
}
