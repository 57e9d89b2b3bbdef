//! Connects the HTTP and Flight SQL addresses to the configuration and to reloads, and explains failures to bind.
use super::disk;
use super::merging::Merging;
use super::port_owner::{Protocol, not_bound};
use super::reload::{self, Reloader};
use crate::config::Config;
use crate::failure::Failure;
use metlog_http::reload::Reload;
use metlog_http::{BindError, Ports};
use std::sync::Arc;

/// Returns the settings for binding `query.listen` and `query.flight`.
pub fn config(config: &Config) -> metlog_http::Config {
    metlog_http::Config {
        listen: config.query.listen.clone(),
        flight: config.query.flight.clone(),
        access: config.access.clone(),
        hostname: config.listener.hostname.clone(),
        budget: config.listener.budget.clone(),
    }
}

/// Applies the configured groups to the bound ports, and makes reloads update the access rules and the certificate.
/// Also gives `/health` the warnings about settings, the disk and merging. Must be called before the ports are served.
pub fn follow(ports: &mut Ports, config: &Config, reloader: &Arc<Reloader>, merging: Merging) {
    let access = Arc::clone(ports.access());
    access.replace(&config.access, &config.groups);
    reloader.add(move |change| {
        let access = Arc::clone(&access);
        let config = change.config.access.clone();
        let groups = change.config.groups.clone();
        Ok(change.has("access").then(|| Box::new(move || access.replace(&config, &groups)) as _))
    });
    reload::certificate(reloader, "access.tls", ports.tls(), |config| config.access.tls.clone());
    let default_warnings = config.default_warnings.clone();
    let disk = disk::follow(&config.sinks.parquet);
    ports.warn_with(Arc::new(move |warehouse| {
        let warehouse_bytes = warehouse.tables.values().map(|table| table.bytes).sum();
        let disk_warning = disk.borrow().as_ref().and_then(|disk| disk.warning(warehouse_bytes));
        default_warnings.iter().cloned().chain(disk_warning).chain(merging.warning()).collect()
    }));
    if config.source.is_some() {
        ports.reload_with(Arc::clone(reloader) as Arc<dyn Reload>);
    }
}

/// Converts a bind error into a failure. If the address is in use, the message says by which process.
pub fn not_started(error: BindError) -> Failure {
    match error {
        BindError::Address { key, address, source } => {
            let flag = if key == metlog_http::HTTP_KEY { "--http" } else { "" };
            not_bound(key, flag, Protocol::Tcp, address, &source)
        }
        BindError::Tls(_) | BindError::Fleet(_) => Failure::failed(error),
    }
}
