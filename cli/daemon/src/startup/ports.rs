//! The addresses that expose data, from the configuration, and why one cannot be bound.
use super::port_owner::{Protocol, not_bound};
use crate::config::Config;
use crate::failure::Failure;
use metlog_http::BindError;

/// What it takes to bind `query.listen` and `query.flight`.
pub fn config(config: &Config) -> metlog_http::Config {
    metlog_http::Config {
        listen: config.query.listen.clone(),
        flight: config.query.flight.clone(),
        access: config.access.clone(),
        hostname: config.listener.hostname.clone(),
        budget: config.listener.budget.clone(),
    }
}

/// Why an address is not served, with a hint if it is in use.
pub fn not_started(error: BindError) -> Failure {
    match error {
        BindError::Address { key, address, source } => {
            let flag = if key == metlog_http::HTTP_KEY { "--http" } else { "" };
            not_bound(key, flag, Protocol::Tcp, address, &source)
        }
        BindError::Tls(_) | BindError::Fleet(_) => Failure::failed(error),
    }
}
