//! The routes that report on a running listener.
//!
//! They show its ledger, senders, rejected input, addresses, sinks, and the log files that it follows.
use crate::error::{self, Unrestricted, bad_request, forbidden};
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use metlog_listener::Listener;
use metlog_read::Permissions;
use metlog_runtime::openapi::Description;
use serde::Deserialize;
use serde_json::json;

/// The OpenAPI description of [`routes`].
pub(crate) const OPENAPI: Description = Description::new(include_str!("status.json"));

/// Returns the routes that report on this listener.
pub(crate) fn routes(listener: Listener) -> Router {
    let routes = [
        ("/api/ledger", get(ledger)),
        ("/api/senders", get(senders)),
        ("/api/rejected", get(rejected)),
        ("/api/addresses", get(addresses)),
        ("/api/sinks", get(sinks)),
        ("/api/files", get(files)),
    ];
    OPENAPI.register(Router::new(), Router::route, routes).with_state(listener)
}

/// Returns a bounded sample of rejected input, newest first.
async fn rejected(permissions: Permissions, State(listener): State<Listener>) -> Response {
    // A reader's access is granted by the messages' logger names. Rejected input has no known logger, so only admins
    // may see it.
    if let Err(error) = permissions.require_admin() {
        return forbidden(&error);
    }
    Json(listener.rejected()).into_response()
}

async fn ledger(_: Unrestricted, State(listener): State<Listener>) -> Response {
    Json(listener.dated_ledger()).into_response()
}

/// The parameters of `/api/senders`: all senders, or one by its hex id.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct SendersQuery {
    sender: Option<String>,
    /// If set, the response also lists the sender's sequence numbers from this one on that are synced to disk.
    synced_from: Option<u64>,
}

async fn senders(
    permissions: Permissions,
    State(listener): State<Listener>,
    query: Result<Query<SendersQuery>, QueryRejection>,
) -> Response {
    let query = match query {
        Ok(Query(query)) => query,
        Err(rejection) => return bad_request(&rejection.body_text(), json!({})),
    };
    let mut senders = listener.senders();
    match &query.sender {
        // An ID is random, so only the sender itself knows it, and those who may see its row anyway.
        Some(sender) => senders.retain(|row| row.sender == *sender),
        None => senders.retain(|row| permissions.sees_logger(&row.logger)),
    }
    let Some(from) = query.synced_from else { return Json(senders).into_response() };
    let Some(id) = query.sender.and_then(|sender| u64::from_str_radix(&sender, 16).ok()) else {
        return bad_request("`synced_from` needs `sender`, a hexadecimal ID", json!({}));
    };
    let mut rows = json!(senders);
    if let Some(row) = rows.get_mut(0) {
        let Some(synced) = listener.synced_sequences(id, from).await else {
            return error::response(StatusCode::SERVICE_UNAVAILABLE, "request", "the journal cannot be synced");
        };
        row["synced"] = synced.into();
    }
    Json(rows).into_response()
}

/// Lists this listener's bound addresses, so that a sender that asks this server how many of its messages arrived can
/// check that it sends to the same one. The receive buffer tells the sender how much it may send at once.
async fn addresses(_: Permissions, State(listener): State<Listener>) -> Response {
    let row = |(name, address): (String, String)| {
        let mut row = json!({"name": name, "address": address});
        if let Some(bytes) = listener.receive_buffer(&address).filter(|_| name == "metlog") {
            row["receive_buffer"] = bytes.into();
        }
        row
    };
    let bound: Vec<_> = listener.addresses().into_iter().map(row).collect();
    Json(bound).into_response()
}

/// The log files that are followed, each with its lag.
async fn files(_: Unrestricted, State(listener): State<Listener>) -> Response {
    Json(listener.files()).into_response()
}

/// The progress of each sink, and of the journal.
async fn sinks(_: Unrestricted, State(listener): State<Listener>) -> Response {
    Json(json!({"sinks": listener.sinks(), "journal": listener.journal()})).into_response()
}
