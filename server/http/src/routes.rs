//! Puts together the routes that need no SQL.
use crate::monitoring::{self, Process};
use crate::{fleet, status, tail};
use axum::Router;
use metlog_fleet::Fleet;
use metlog_listener::Listener;
use std::sync::Arc;

/// The routes of monitoring, of the listener's state if there is one, and of the fleet's. The live tail has the
/// messages of the listener and of `tailed`.
pub fn router(
    listener: Option<&Listener>,
    fleet: Option<Fleet>,
    tailed: Option<Fleet>,
    process: Arc<dyn Process>,
) -> Router {
    let mut api = monitoring::routes(listener.cloned(), process);
    if let Some(listener) = listener {
        api = api.merge(status::routes(listener.clone()));
    }
    if listener.is_some() || tailed.is_some() {
        api = api.merge(tail::routes(listener.cloned(), tailed)).merge(metlog_read::filter::router());
    }
    api.merge(fleet.map(fleet::routes).unwrap_or_default())
}
