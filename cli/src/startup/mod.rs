//! Builds the components that `metlog` has and `metlog-agent` lacks: the server with SQL, the server's part in
//! distributed queries, and the compactor.
pub(crate) mod cluster;
pub(crate) mod compactor;
pub(crate) mod recorded;
pub(crate) mod server;

pub(crate) use metlog_daemon::startup::{fleet, footprint, heaps, mesh, signals, sinks};
