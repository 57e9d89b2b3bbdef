//! `GET /api/incidents`: what is wrong with the services that the user may read.
use axum::extract::{self, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use futures::FutureExt;
use metlog_alerts::Alerts;
use metlog_engine::{Permissions, Pool, Query};
use metlog_http::error;
use metlog_incidents::{Incident, Loss, Member, Phrase, Severity};
use metlog_reports::incidents::Reader;
use metlog_reports::number::iso;
use metlog_reports::range::{FROM, Range};
use metlog_reports::statement::Prepared;
use metlog_runtime::openapi::Description;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

/// The OpenAPI description of `/api/incidents`.
pub(crate) const OPENAPI: Description = Description::new(include_str!("incidents.json"));

/// Returns the route `/api/incidents`, whose queries run in `pool`.
pub(crate) fn routes(pool: Arc<Pool>, alerts: Option<Arc<Alerts>>) -> Router {
    OPENAPI.register(Router::new(), Router::route, [("/api/incidents", get(incidents))]).with_state((pool, alerts))
}

async fn incidents(
    State((pool, alerts)): State<(Arc<Pool>, Option<Arc<Alerts>>)>,
    user: Permissions,
    parameters: extract::Query<BTreeMap<String, String>>,
) -> Response {
    let from = parameters.get("from").map_or(FROM, String::as_str);
    let to = parameters.get("to").map_or("now", String::as_str);
    let now = chrono::Utc::now().timestamp_micros();
    let range = match Range::read(from, to, now) {
        Ok(range) => range,
        Err(why) => return error::response(StatusCode::BAD_REQUEST, "request", &why),
    };
    let partial = Arc::new(OnceLock::<String>::new());
    let run = |prepared: Prepared| {
        let query = prepared.query(Query::batches, &user);
        let pool = Arc::clone(&pool);
        let partial = Arc::clone(&partial);
        async move { Ok(pool.query(query?).await?.report(|why| _ = partial.set(why.to_owned())).batches) }.boxed()
    };
    let baselines = alerts.as_deref().map(Alerts::baselines);
    let reader = Reader { run: Box::new(run), baselines, user: &user, is_partial: &|| partial.get().is_some() };
    match reader.incidents(&range).await {
        Ok(all) => {
            let partial = partial.get();
            Json(json!({ "incidents": Value::from_iter(all.iter().map(to_json)), "partial": partial })).into_response()
        }
        Err(why) if why.kind == metlog_engine::ErrorKind::Request => {
            error::response(StatusCode::BAD_REQUEST, "request", &why.message)
        }
        Err(why) => error::response(StatusCode::SERVICE_UNAVAILABLE, "storage", &why.message),
    }
}

fn to_json(incident: &Incident) -> Value {
    let member = |member: &Member| {
        let Member { name, symptom, since, until, .. } = member;
        json!({ "name": name, "symptom": symptom.name(), "since": iso(*since), "until": until.map(iso) })
    };
    let claim = |phrase: &Phrase| {
        let link = phrase.link.as_ref()?;
        let parameters = Value::from_iter(link.parameters.iter().cloned());
        Some(json!({ "text": phrase.text, "path": link.path, "parameters": parameters }))
    };
    let loss = |loss: &Loss| json!({ "place": loss.place, "operation": loss.operation, "ms": loss.ms });
    json!({
        "cause": incident.cause,
        "environment": incident.environment,
        "state": incident.state(),
        "severity": incident.severity().map(Severity::name),
        "since": iso(incident.since),
        "until": incident.until.map(iso),
        "sentence": incident.text(),
        "affected": Value::from_iter(incident.members.iter().map(member)),
        "claims": Value::from_iter(incident.sentence.iter().filter_map(claim)),
        "lost_time": Value::from_iter(incident.losses.iter().map(loss)),
    })
}
