//! Opens the warehouse's store so that a reload can replace the credentials while the store is in use.
use super::Reloader;
use crate::config::{Config, ParquetConfig, variables};
use crate::failure::Failure;
use crate::startup::sinks::report_ignored_credentials;
use metlog_store::{Store, open_renewable};
use std::sync::Arc;

/// Like `open_warehouse`, but returns an empty store for a host with `[sink.forward]`, which has no warehouse.
///
/// # Errors
/// If the URL or an option is invalid, or a directory cannot be created.
pub(crate) fn open_warehouse_if_any(config: &Config, reloader: &Reloader) -> Result<Store, Failure> {
    match config.sinks.forward {
        Some(_) => Ok(metlog_sink::forward::empty_store()),
        None => open_warehouse(&config.sinks.parquet, reloader),
    }
}

/// Opens the warehouse's store, and makes reloads replace the credentials of a remote store.
///
/// # Errors
/// If no warehouse is configured, the URL or an option is invalid, or a directory cannot be created.
pub fn open_warehouse(config: &ParquetConfig, reloader: &Reloader) -> Result<Store, Failure> {
    let url = config.require_url()?.to_owned();
    let open = move |options: &[(String, String)]| {
        report_ignored_credentials(&url, options);
        open_renewable(&url, options, variables()).map_err(|error| Failure::usage(format!("sink.parquet: {error}")))
    };
    let (store, remote) = open(&config.options)?;
    let Some(remote) = remote else { return Ok(store) };
    reloader.add(move |change| {
        let Some(options) = &change.store_options else { return Ok(None) };
        let (_, next) = open(options)?;
        let remote = Arc::clone(&remote);
        Ok(next.map(|next| Box::new(move || remote.replace(&next)) as _))
    });
    Ok(store)
}
