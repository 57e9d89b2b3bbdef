//! The routes that monitoring systems poll: `/health`, `/api/warehouse` and Prometheus's `/metrics`. The route
//! `/api/reload` is registered here too.
use crate::certificate;
use crate::error::Unrestricted;
use crate::reload::{self, Pending, Reloading};
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Extension, Json, Router};
use metlog_listener::{Health, Listener};
use metlog_model::losses::Kind;
use metlog_model::merge_status::MergeStatus;
use metlog_model::warehouse_status::WarehouseStatus;
use metlog_read::Permissions;
use metlog_runtime::openapi::Description;
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The OpenAPI description of this file's routes.
pub(crate) const OPENAPI: Description = Description::new(include_str!("monitoring.json"));

/// What a process reports besides its listener's state.
pub trait Process: Send + Sync + 'static {
    /// Returns the warehouse's status from a compactor's last pass, and the progress of merging.
    fn warehouse(&self) -> (WarehouseStatus, MergeStatus);

    /// Returns additional metrics for `/metrics`, in Prometheus's text format.
    fn metrics_text(&self) -> Option<String> {
        None
    }

    /// Returns an additional problem for `/health`, which a restart would not cure.
    fn problem(&self) -> Option<String> {
        None
    }
}

/// Returns the warnings for `/health` that need the configuration, given the warehouse's status.
pub type Warnings = Arc<dyn Fn(&WarehouseStatus) -> Vec<String> + Send + Sync>;

/// The components of this process that the routes report on.
#[derive(Clone)]
struct Monitored {
    listener: Option<Listener>,
    process: Arc<dyn Process>,
}

/// Returns the monitoring routes. `listener` is `None` for a server that receives no messages.
pub(crate) fn routes(listener: Option<Listener>, process: Arc<dyn Process>) -> Router {
    let routes = [
        ("/health", get(health)),
        ("/metrics", get(metrics)),
        ("/api/warehouse", get(warehouse_status)),
        (reload::PATH, post(reload::reload)),
    ];
    OPENAPI.register(Router::new(), Router::route, routes).with_state(Monitored { listener, process })
}

/// Serves `/health`, with the status 503 if the listener is unhealthy. The route needs no credentials, but only users
/// with access to all loggers get the problems, the warnings and the earlier losses.
async fn health(
    permissions: Option<Extension<Permissions>>,
    reloading: Reloading,
    warnings: Option<Extension<Warnings>>,
    State(monitored): State<Monitored>,
) -> Response {
    let hides_details = permissions.is_none_or(|permissions| permissions.is_restricted());
    let (warehouse, merging) = monitored.process.warehouse();
    let warnings = warnings.map(|Extension(warnings)| warnings(&warehouse)).unwrap_or_default();
    let failure = warehouse.error.map(|error| format!("compaction failed: {error}"));
    let without_listener = || Health { ok: true, problems: Vec::new(), warnings: Vec::new() };
    let mut health = monitored.listener.as_ref().map_or_else(without_listener, Listener::health);
    let is_stopping = health.is_stopping();
    // An invalid certificate is listed as a problem, but leaves `ok` true. A failed health check would cause a restart,
    // which would not renew the certificate.
    for certificate in reloading.iter().flat_map(|process| process.certificates()) {
        health.problems.extend(certificate.problem());
        health.warnings.extend(certificate.warning());
    }
    health.warnings.extend(reloading.as_ref().and_then(|process| process.warning()));
    // A configuration file that a reload has refused leaves `ok` true as well. The process still works with its earlier
    // settings, whereas a restart with that file would fail.
    let Pending { problems, warning } = reloading.map(|process| process.pending()).unwrap_or_default();
    health.problems.extend(problems.into_iter().chain(monitored.process.problem()));
    health.warnings.extend(merging.loss_warning().into_iter().chain(failure).chain(warning));
    health.warnings.extend(warnings);
    let status = if health.ok { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    if hides_details {
        health.problems.clear();
        health.warnings.clear();
    }
    let mut health = json!(health);
    if let Some(listener) = &monitored.listener {
        if is_stopping {
            health["stopping"] = true.into();
        }
        let at_start = listener.ledger_at_start();
        let earlier = BTreeMap::from(Kind::ALL.map(|kind| (kind.name(), kind.total(at_start))));
        if !hides_details && earlier.values().any(|count| *count > 0) {
            health["losses_before_start"] = json!(earlier);
        }
    }
    (status, Json(health)).into_response()
}

async fn warehouse_status(_: Unrestricted, State(monitored): State<Monitored>) -> Response {
    let (status, merging) = monitored.process.warehouse();
    let mut status = json!(status);
    status["merging"] = json!(merging);
    Json(status).into_response()
}

async fn metrics(
    _: Unrestricted,
    reloading: Reloading,
    State(Monitored { listener, process }): State<Monitored>,
) -> Response {
    let certificates = reloading.and_then(|process| certificate::metrics_text(&process.certificates()));
    let texts = [listener.map(|listener| listener.metrics_text()), process.metrics_text(), certificates];
    let now = chrono::Utc::now().timestamp_micros();
    let (status, merging) = process.warehouse();
    let warehouse = crate::warehouse::metrics_text(&status, &merging, now);
    let text: String = texts.into_iter().flatten().chain([warehouse]).collect();
    ([(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], text).into_response()
}
