//! Finds traces ([`find`]), corrects them for faults such as clock skew ([`adjust`]), and serves them through Jaeger's
//! and Zipkin's query APIs.
#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod adjust;
pub mod find;
pub mod halves;
pub mod jaeger;
mod lazy;
pub mod otlp;
#[cfg(test)]
#[path = "../../engine/src/trace/tests/rows.rs"]
mod rows;
#[cfg(test)]
mod tests;
mod visible;
pub mod zipkin;

pub use lazy::otlp_json;

use axum::Router;
use metlog_engine::{Pool, output, trace};
use metlog_read::{error, filter, permissions};
use std::sync::Arc;

#[cfg(test)]
use metlog_engine::{Batches, Config, Engine, Error, Permissions};

/// Returns the routes of the Jaeger and Zipkin APIs, to be merged into the server's router.
pub fn router(pool: Arc<Pool>) -> Router {
    jaeger::router(Arc::clone(&pool)).merge(zipkin::router(pool))
}
