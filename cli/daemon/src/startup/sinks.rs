//! Opens a listener's sinks.
//!
//! The first sink is always the store. It writes Parquet files to the warehouse or, with `[sink.forward]`, sends the
//! data to gateways. Optional sinks such as Graphite and Kafka follow.
use crate::config::{Config, ParquetConfig, variables};
use crate::failure::Failure;
use metlog_listener::config::scale::is_small;
use metlog_listener::{StartError, last_segment, lock_data, note_hostname};
use metlog_runtime::boxed;
use metlog_sink::AnySink;
use metlog_sink::forward::{self, Forward};
use metlog_sink::parquet::{Owner, Parquet};
use metlog_store::{Store, open_store, warnings};

/// The Parquet sink also writes an index for finding traces, and merges that index's objects in memory. If the memory
/// budget is small, the objects of one such merge may take at most the budget divided by this number.
const INDEX_FRACTION: u64 = 16;

/// Opens the warehouse's store, with options from the environment. Sends no requests to a remote store.
///
/// # Errors
/// If no warehouse is configured, the URL or an option is invalid, or a folder cannot be created.
pub fn open_warehouse(config: &ParquetConfig) -> Result<Store, Failure> {
    open_url(config.require_url()?, &config.options)
}

/// Opens the warehouse's store for a process that only writes. A host with `[sink.forward]` has no warehouse, and gets
/// an empty store.
///
/// # Errors
/// Same as [`open_warehouse`].
pub(crate) fn open_warehouse_if_any(config: &Config) -> Result<Store, Failure> {
    if config.sinks.forward.is_some() { Ok(forward::empty_store()) } else { open_warehouse(&config.sinks.parquet) }
}

/// Opens the store at a URL, with options from the environment.
///
/// # Errors
/// Same as [`open_warehouse`].
pub fn open_url(url: &str, options: &[(String, String)]) -> Result<Store, Failure> {
    report_ignored_credentials(url, options);
    open_store(url, options, variables()).map_err(|error| Failure::usage(format!("sink.parquet: {error}")))
}

/// Logs the credentials in the environment that the store will not use.
pub(crate) fn report_ignored_credentials(url: &str, options: &[(String, String)]) {
    for warning in warnings(url, options, &variables().collect::<Vec<_>>()) {
        tracing::warn!("sink.parquet: {warning}");
    }
}

/// Opens all configured sinks, the store first, ready to deliver the received messages that wait in the data directory.
/// Replaces `listener.name` with the name under which this data directory is known in the warehouse.
///
/// # Errors
/// If the data directory cannot be used, or a sink refuses its configuration.
#[boxed(?Send)]
pub async fn open_for_writing(config: &mut Config, warehouse: Store) -> Result<Vec<AnySink>, Failure> {
    let others = open_optional(config)?;
    Ok(with_others(open_store_for_writing(config, warehouse).await?, others))
}

/// Like [`open_for_writing`], for the store alone.
///
/// # Errors
/// If the data directory cannot be used.
#[boxed(?Send)]
pub async fn open_store_for_writing(config: &mut Config, warehouse: Store) -> Result<AnySink, Failure> {
    let folder = config.listener.data.clone();
    let unusable = |source| Failure::failed(StartError::Data { folder: folder.clone(), source });
    let _lock = lock_data(&folder).map_err(unusable)?;
    note_hostname(&folder, &config.listener.hostname);

    let profile = super::fleet::profile(config);
    let listener = &mut config.listener;
    let last_segment = last_segment(&listener.data).map_err(unusable)?;

    if let Some(forward) = &config.sinks.forward {
        let profile = profile.follow_carbon(|profile| serde_json::json!(profile)).await;
        let mut store = open_forward(forward, &listener.name)?.with_profile(profile);
        listener.name = store.settle(&listener.data, last_segment).await.map_err(unusable)?.to_owned();
        return Ok(AnySink::Gateways(Box::new(store)));
    }

    let owner = Owner::settle(&listener.name, &listener.data, last_segment, &warehouse).await.map_err(unusable)?;
    listener.name = owner.name().to_owned();
    let mut store = Parquet::new(config.sinks.parquet.objects.clone(), warehouse).owned_by(owner);
    if is_small(&listener.budget) {
        store = store.merging_index_up_to(listener.budget.bytes_max() / INDEX_FRACTION);
    }
    // Unless `warehouse.replace_after` is set, a new warehouse gets a mark that allows small objects to be deleted once
    // they have been merged into large ones.
    let store = store.marking_new_warehouse(config.warehouse.follows_default);
    Ok(AnySink::Parquet(Box::new(store)))
}

/// Opens all configured sinks, the store first, for probing only. The data directory is not touched.
///
/// # Errors
/// If a sink refuses its configuration.
pub fn open(config: &Config, warehouse: Store) -> Result<Vec<AnySink>, Failure> {
    let others = open_optional(config)?;
    let store = match &config.sinks.forward {
        Some(forward) => AnySink::Gateways(Box::new(open_forward(forward, &config.listener.name)?)),
        None => AnySink::Parquet(Box::new(Parquet::new(config.sinks.parquet.objects.clone(), warehouse))),
    };
    Ok(with_others(store, others))
}

fn open_forward(config: &forward::Config, name: &str) -> Result<Forward, Failure> {
    Forward::new(config, name).map_err(|error| Failure::usage(format!("sink.forward: {error}")))
}

fn open_optional(config: &Config) -> Result<Vec<AnySink>, Failure> {
    let mut sinks = Vec::new();
    for (name, sink) in config.sinks.optional() {
        sinks.push(sink.open(&config.listener).map_err(|error| Failure::usage(format!("sink.{name}: {error}")))?);
    }
    Ok(sinks)
}

fn with_others(store: AnySink, mut others: Vec<AnySink>) -> Vec<AnySink> {
    others.insert(0, store);
    others
}
