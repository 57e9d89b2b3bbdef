//! `GET /health/ready`: whether a load balancer should send queries to this server.
use crate::gate::Gate;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Extension, Json, Router};
use futures::TryStreamExt;
use metlog_read::Permissions;
use metlog_runtime::openapi::Description;
use metlog_store::{MISSING_KEY, Store};
use serde_json::json;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Mutex;

/// The OpenAPI description of this file's route.
pub const OPENAPI: Description = Description::new(include_str!("ready.json"));

const STORE_WAIT: Duration = Duration::from_secs(3);
/// How long the result of a store check is reused. The route needs no credentials, so without reuse anyone could flood
/// the store with requests.
const REUSE_TIME: Duration = Duration::from_secs(1);

struct Check {
    ended_at: Instant,
    problem: Option<String>,
}

struct Readiness {
    store: Store,
    gate: Gate,
    last: Mutex<Option<Check>>,
}

/// Returns the readiness route of a server with this warehouse.
pub fn routes(store: Store, gate: Gate) -> Router {
    let readiness = Arc::new(Readiness { store, gate, last: Mutex::default() });
    OPENAPI.register(Router::new(), Router::route, [("/health/ready", get(ready))]).with_state(readiness)
}

/// Responds with 503 if the server is stopping or cannot read its warehouse. As with `/health`, only users who may read
/// all data get the reason.
async fn ready(permissions: Option<Extension<Permissions>>, State(readiness): State<Arc<Readiness>>) -> Response {
    let problem = readiness.problem().await;
    let status = if problem.is_none() { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    let shown = problem.filter(|_| permissions.is_some_and(|permissions| !permissions.is_restricted()));
    (status, Json(json!({"ok": status.is_success(), "problems": shown.as_slice()}))).into_response()
}

impl Readiness {
    async fn problem(&self) -> Option<String> {
        if self.gate.is_closed() {
            return Some("the server is stopping".to_owned());
        }
        if self.store.folder.as_ref().is_some_and(|folder| !folder.is_dir()) {
            return Some("the warehouse's directory is gone".to_owned());
        }
        let mut last = self.last.lock().await;
        if let Some(check) = last.as_ref().filter(|check| check.ended_at.elapsed() < REUSE_TIME) {
            return check.problem.clone();
        }
        // Check the store with a listing, since only a listing tells a missing bucket from a missing object. List the
        // directory `MISSING_KEY`, which holds the records of lost files, for two reasons: queries list it too, so the
        // server has the permission, and it is usually empty, so the listing is cheap.
        let mut listing = self.store.objects.list(Some(&self.store.path(MISSING_KEY)));
        let problem = match metlog_store::timeout(STORE_WAIT, listing.try_next()).await {
            Ok(outcome) => outcome.err().map(|error| format!("the warehouse cannot be read: {error}")),
            Err(_) => Some(format!("the warehouse has not responded within {STORE_WAIT:?}")),
        };
        *last = Some(Check { ended_at: Instant::now(), problem: problem.clone() });
        problem
    }
}
