//! Builds the concrete sinks from the configuration: the only place that names them.
use crate::config::{ParquetConfig, SinksConfig, variables};
use crate::failure::Failure;
use metlog_sink::Sink;
use metlog_sink::graphite::Graphite;
use metlog_sink::http::Http;
use metlog_sink::parquet::Parquet;
use metlog_sink::store::{Store, open_store};

/// Opens the warehouse's store, with options from the environment. Sends no requests to a remote store.
///
/// # Errors
/// If the URL or an option is invalid, or a folder cannot be created.
pub fn open_warehouse(config: &ParquetConfig) -> Result<Store, Failure> {
    open_url(&config.url, &config.options)
}

/// Opens the store at a URL, with options from the environment.
///
/// # Errors
/// Same as [`open_warehouse`].
pub fn open_url(url: &str, options: &[(String, String)]) -> Result<Store, Failure> {
    open_store(url, options, variables()).map_err(|error| Failure::usage(format!("sink.parquet: {error}")))
}

/// The sink whose receipt marks a message as stored.
pub fn store(config: &SinksConfig, warehouse: Store) -> Box<dyn Sink> {
    Box::new(Parquet::new(config.parquet.objects.clone(), warehouse))
}

/// All configured sinks.
///
/// # Errors
/// If a sink refuses its configuration.
pub fn open(config: &SinksConfig, warehouse: Store) -> Result<Vec<Box<dyn Sink>>, Failure> {
    let mut sinks: Vec<Box<dyn Sink>> = vec![store(config, warehouse)];
    if let Some(graphite) = &config.graphite {
        sinks.push(Box::new(Graphite::new(graphite.clone())));
    }
    if let Some(http) = &config.http {
        let refused = |error| Failure::usage(format!("sink.http: {error}"));
        sinks.push(Box::new(Http::new(http.clone()).map_err(refused)?));
    }
    if !config.kafka.brokers.is_empty() {
        let refused = |error| Failure::usage(format!("sink.kafka: {error}"));
        sinks.push(metlog_sink::kafka::open(config.kafka.clone()).map_err(refused)?);
    }
    Ok(sinks)
}
