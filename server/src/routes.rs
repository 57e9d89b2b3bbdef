//! Puts together the routes of the HTTP address: the listener's state, the query APIs and the web UI.
use crate::alerts;
use crate::openapi::openapi_document;
use axum::Router;
use axum::response::Response;
use metlog_alerts::Alerts;
use metlog_api::partial::allow_on_request;
use metlog_api::responses::within_budget;
use metlog_engine::Pool;
use metlog_fleet::Fleet;
use metlog_http::{Gate, Process, error, iceberg, openapi, ready};
use metlog_listener::Listener;
use metlog_model::merge_status::MergeStatus;
use metlog_model::omitted_tags::OmittedTags;
use metlog_model::warehouse_status::WarehouseStatus;
use metlog_store::Store;
use metlog_web::Site;
use std::sync::Arc;
use tokio::sync::watch;
use tokio::sync::watch::Receiver;
use tower_http::compression::predicate::SizeAbove;
use tower_http::compression::{CompressionLayer, CompressionLevel};

/// Smaller bodies are not compressed, because they already fit into one packet.
const PACKET_BYTES: u16 = 1_400;

/// Builds the router.
///
/// The status routes need a listener, and the query routes need `site.pool`, the pool of query workers. `gate` refuses
/// new requests while the server stops. Only the routes that run queries are behind it, and the others keep answering.
pub(crate) fn router(
    listener: Option<&Listener>,
    fleet: Option<Fleet>,
    warehouse: Option<Store>,
    site: Site,
    graphite: metlog_graphite::Config,
    omitted_tags: watch::Receiver<OmittedTags>,
    gate: &Gate,
) -> Router {
    // On a host that cannot run queries, the live tail shows only local messages, and none from the other listeners.
    let peers = fleet.clone().filter(|_| site.pool.is_some());
    let process = Arc::new(Monitored {
        pool: site.pool.clone(),
        alerts: site.alerts.clone(),
        warehouse_status: site.warehouse_status.clone(),
        merge_status: site.merge_status.clone(),
    });
    let mut api = metlog_http::router(listener, fleet, peers, process);
    api = api.merge(openapi::routes(openapi_document)).merge(alerts::routes(site.alerts.clone()));
    let erasure_epoch = erasure_epoch(warehouse.clone());
    if let Some(warehouse) = warehouse {
        api = api.merge(ready::routes(warehouse.clone(), gate.clone())).merge(iceberg::routes(warehouse));
    }
    if let Some(pool) = &site.pool {
        let queries = metlog_api::sql::router(Arc::clone(pool), crate::reports::bind)
            .merge(crate::reports::routes(site.clone()))
            .merge(metlog_traces::router(Arc::clone(pool)))
            .merge(metlog_graphite::router(Arc::clone(pool), graphite, omitted_tags, erasure_epoch))
            .merge(crate::incidents::routes(Arc::clone(pool), site.alerts.clone()))
            .merge(crate::keep::routes(site.alerts.clone()))
            .merge(prometheus_routes(pool))
            .merge(crate::prometheus_rules::routes(site.alerts.clone()));
        api = api.merge(gate.guard(queries)).merge(crate::servers::routes(Arc::clone(pool)));
        api = api.layer(axum::middleware::from_fn(allow_on_request));
    }
    let api = api.fallback(not_found).layer(axum::middleware::map_response(metlog_read::headers::of_api));
    let results = site.pool.as_ref().map(|pool| pool.results().clone()).unwrap_or_default();
    let has_sql = site.pool.is_some();
    let pages = metlog_web::router(site);
    let pages = if has_sql { gate.guard(pages) } else { pages };
    api.merge(pages).layer(axum::middleware::from_fn_with_state(results, within_budget))
}

fn erasure_epoch(warehouse: Option<Store>) -> metlog_graphite::ErasureEpoch {
    let latest = warehouse.map(|store| Arc::new(metlog_alerts::LatestErasure::new(store)));
    Arc::new(move || match latest.clone() {
        Some(latest) => Box::pin(async move { latest.epoch().await }),
        None => Box::pin(std::future::ready(0)),
    })
}

/// Returns Prometheus's API, with large responses compressed for the clients that accept gzip.
fn prometheus_routes(pool: &Arc<Pool>) -> Router {
    // A compressed body has no known length, so it must be counted before it is compressed.
    let budget = axum::middleware::from_fn_with_state(pool.results().clone(), within_budget);
    let gzip = CompressionLayer::new().quality(CompressionLevel::Fastest).compress_when(SizeAbove::new(PACKET_BYTES));
    metlog_promql::router(Arc::clone(pool)).layer(budget).layer(gzip)
}

/// Supplies `/health` and `/metrics` with the state of the warehouse, the query workers and the alerts.
struct Monitored {
    pool: Option<Arc<Pool>>,
    alerts: Option<Arc<Alerts>>,
    warehouse_status: Receiver<WarehouseStatus>,
    merge_status: Receiver<MergeStatus>,
}

impl Process for Monitored {
    fn warehouse(&self) -> (WarehouseStatus, MergeStatus) {
        (self.warehouse_status.borrow().clone(), self.merge_status.borrow().clone())
    }

    fn metrics_text(&self) -> Option<String> {
        let of_rules = self.alerts.as_ref().map(|alerts| alerts.metrics_text()).unwrap_or_default();
        self.pool.as_ref().map(|pool| pool.metrics_text() + &of_rules)
    }

    fn problem(&self) -> Option<String> {
        self.alerts.as_ref()?.routing_problem()
    }
}

async fn not_found() -> Response {
    error::unknown_path(
        "no such path; available: /api (the OpenAPI description), /api/sql, /api/reports, /api/ledger, /api/fleet, /api/senders, /api/rejected, /api/addresses, /api/sinks, /api/files, /api/tail, /api/filter, /api/alerts, /api/traces, /api/services, /api/dependencies, /api/v3, /metrics, /health, /health/ready, /iceberg/v1/config, Prometheus's /prometheus/api/v1/query and others, and Graphite's /render, /metrics/find, /tags, /functions",
    )
}
