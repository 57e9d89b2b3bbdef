//! Builds what only `metlog` has from the configuration: the server with SQL, and the compactor.
pub mod compactor;
pub mod server;

pub use metlog_daemon::startup::{fleet, footprint, heaps, mesh, signals, sinks};
