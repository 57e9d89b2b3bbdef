//! The HTTP server, which combines the routes of `metlog-http` with the query APIs, alerts and the web UI.
//!
//! **Invariant.** Every route on an address that exposes data is behind [`metlog_http::access`].
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod alerts;
mod incidents;
mod keep;
mod live;
mod openapi;
mod prometheus_rules;
mod reports;
mod routes;
mod server;
mod servers;

pub use live::live_state;
pub use openapi::openapi_document;
pub use server::{HiddenRoute, Server};
