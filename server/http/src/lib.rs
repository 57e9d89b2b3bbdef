//! The HTTP routes that need no SQL: authentication, a listener's status, the live tail, and the unstored rows that
//! peers read. The crate also has the readiness check and the Iceberg catalog, which only servers with SQL add.
//!
//! **Invariant.** Every route on an address that exposes data is behind [`access`].
#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod access;
mod bind_error;
pub mod certificate;
pub mod error;
mod fleet;
mod gate;
mod hot;
pub mod iceberg;
mod monitoring;
pub mod openapi;
mod ports;
pub mod ready;
pub mod reload;
mod routes;
mod status;
mod sub_path;
pub mod tail;
mod warehouse;

pub use bind_error::BindError;
pub use fleet::{PeerPort, announce_unlisted};
pub use gate::Gate;
pub use hot::hot_rows;
pub use monitoring::{Process, Warnings};
pub use ports::{Config, HTTP_KEY, Ports, is_query_path};
pub use routes::router;
pub use sub_path::{InvalidSubPath, SubPath};
