//! How commands talk to a running server: with requests to its HTTP API, and with datagrams to its listener.
pub(crate) mod arrival;
pub(crate) mod transport;

pub(crate) use metlog_daemon::client::{ApiClient, TextOffset, root_cause, runtime};

use crate::arguments::ServerOptions;
use crate::config;
use crate::failure::Failure;
use metlog_daemon::client::reachable;
use metlog_model::wire::limits::PORT_METLOG;

/// Where the listener that `--config` describes takes messages, or else one with the default settings.
///
/// # Errors
/// If the file is invalid, or has no such address.
pub(crate) fn listener_address(options: &ServerOptions) -> Result<String, Failure> {
    let Some(file) = &options.config else { return Ok(format!("127.0.0.1:{PORT_METLOG}")) };
    let config = config::look_into(Some(file))?;
    let address = config.listener.addresses("metlog").first();
    let address = address.ok_or_else(|| Failure::usage("the configuration has no `listener.metlog`: pass --to"))?;
    Ok(reachable(&address.to_string()))
}
