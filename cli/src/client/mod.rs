//! The commands' side of a running server: requests to its HTTP API, and datagrams to its intake.
pub mod arrival;
pub mod transport;

pub use metlog_daemon::client::{ApiClient, TextOffset, root_cause, runtime};
