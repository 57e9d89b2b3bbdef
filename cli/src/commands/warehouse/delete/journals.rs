//! Has the listeners [flush](metlog_store::flush) their journals before an erasure, and names those that did not.
use crate::config::Config;
use crate::failure::Failure;
use crate::output::logs;
use crate::startup::fleet;
use metlog_fleet::{Fleet, Flushed};
use metlog_listener::last_segment;
use metlog_model::fleet::announcement_key;
use metlog_model::table::Table;
use metlog_runtime::error::with_causes;
use metlog_store::Store;
use metlog_store::flush::ErasedSeries;
use std::collections::BTreeSet;
use std::sync::Once;
use std::time::{Duration, Instant};

/// After this long, the user is told which listeners are awaited.
const QUIET_TIME: Duration = Duration::from_secs(5);
/// The most names in that message.
const NAMES_MAX: usize = 10;

/// The journals that may have rows of a table.
pub(super) struct Journals<'j> {
    config: &'j Config,
    warehouse: &'j Store,
    table: Table,
    /// A line for each listener that may still have rows.
    pub(super) problems: BTreeSet<String>,
    /// See [`Flushed::series_since`].
    pub(super) series_since: Option<i64>,
}

impl<'j> Journals<'j> {
    pub(super) fn new(config: &'j Config, warehouse: &'j Store, table: Table) -> Journals<'j> {
        Journals { config, warehouse, table, problems: BTreeSet::new(), series_since: None }
    }

    /// Flushes the journals, and has their listeners forget `series`.
    pub(super) async fn flush(&mut self, series: &ErasedSeries) {
        match flush_announced(self.config, self.warehouse, self.table, series).await {
            Ok(flushed) => self.note(flushed, |name, reason| {
                let key = announcement_key(name);
                format!("listener {name}: {reason}. If its host is retired, delete `{key}` from the warehouse")
            }),
            Err(error) => {
                self.problems.insert(format!("the listeners cannot be asked to store their rows: {error}"));
            }
        }

        let data = &self.config.listener.data;
        if self.config.fleet.is_none() && !matches!(last_segment(data), Ok(None)) && data.join("journal").exists() {
            let line = |reason: &str| format!("the listener of {}: {reason}", data.display());
            match flush_unlisted(self.config, self.table, series).await {
                Ok(flushed) => self.note(flushed, |_, reason| line(reason)),
                Err(error) => {
                    self.problems.insert(line(&error.to_string()));
                }
            }
        }
    }

    fn note(&mut self, flushed: Flushed, line: impl Fn(&str, &str) -> String) {
        self.problems.extend(flushed.unreached.iter().map(|(name, reason)| line(name, reason)));
        self.series_since = self.series_since.into_iter().chain(flushed.series_since).min();
    }
}

/// Flushes the listener of this configuration, whose fleet is turned off.
async fn flush_unlisted(config: &Config, table: Table, series: &ErasedSeries) -> Result<Flushed, Failure> {
    if !fleet::unlisted_directory(config).exists() {
        return Err(Failure::failed("it has not run with this release, so it cannot be asked to store its rows"));
    }
    flush_announced(config, &fleet::open_unlisted(config)?, table, series).await
}

/// Flushes the listeners that are announced in `store`.
async fn flush_announced(
    config: &Config,
    store: &Store,
    table: Table,
    series: &ErasedSeries,
) -> Result<Flushed, Failure> {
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
    let flushed = fleet.flush(table == Table::Metrics, series.clone(), &on_wait).await;
    flushed.map_err(|error| Failure::failed(with_causes(&error)))
}
