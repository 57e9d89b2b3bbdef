//! Puts together the routes that need no SQL.
use crate::monitoring::{self, Process};
use crate::{fleet, status, tail};
use axum::Router;
use metlog_fleet::Fleet;
use metlog_listener::Listener;
use std::sync::Arc;

/// Returns the routes for monitoring, for the state of `listener` and `fleet`, and for the live tail. The tail shows
/// the messages of `listener` and of the peers in `tailed`.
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
