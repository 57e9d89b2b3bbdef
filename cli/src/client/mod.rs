//! How commands talk to a running server: with requests to its HTTP API, and with datagrams to its listener.
pub(crate) mod arrival;
pub(crate) mod transport;

pub(crate) use metlog_daemon::client::{ApiClient, TextOffset, root_cause, runtime};
