//! Builds the components that `metlog` has and `metlog-agent` lacks: the server with SQL, the server's part in
//! distributed queries, and the compactor.
pub mod cluster;
pub mod compactor;
pub mod server;

pub use metlog_daemon::startup::{fleet, footprint, heaps, mesh, signals, sinks};
