//! How commands talk to a running server: with requests to its HTTP API, and with datagrams to its listener.
pub mod arrival;
pub mod transport;

pub use metlog_daemon::client::{ApiClient, TextOffset, root_cause, runtime};
