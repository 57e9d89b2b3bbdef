//! The protocols served over the engine. Nothing outside this directory imports them.
pub mod flight;
pub mod graphite;
pub mod jaeger;
mod partial;
pub mod sql;
pub mod zipkin;

use crate::worker::Pool;
use axum::Router;
use std::sync::Arc;

/// The routes of SQL, Jaeger and Zipkin, to be merged into the server's.
pub fn router(pool: Arc<Pool>) -> Router {
    sql::router(Arc::clone(&pool)).merge(jaeger::router(Arc::clone(&pool))).merge(zipkin::router(pool))
}
