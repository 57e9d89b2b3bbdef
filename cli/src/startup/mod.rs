//! Builds what only `metlog` has from the configuration: the server with SQL, its part in distributed queries,
//! and the compactor.
pub mod cluster;
pub mod compactor;
pub mod server;

pub use metlog_daemon::startup::{fleet, footprint, heaps, mesh, signals, sinks};
