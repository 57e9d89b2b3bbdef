//! Prometheus's routes `rules` and `alerts`, which Grafana's alert list reads.
use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use metlog_alerts::Alerts;
use metlog_engine::Permissions;
use metlog_runtime::openapi::Description;
use serde_json::{Value, json};
use std::sync::Arc;

/// The OpenAPI description of the routes.
pub(crate) const OPENAPI: Description = Description::new(include_str!("prometheus_rules.json"));

pub(crate) fn routes(evaluated: Option<Arc<Alerts>>) -> Router {
    let routes = [("/prometheus/api/v1/rules", get(rules)), ("/prometheus/api/v1/alerts", get(alerts))];
    OPENAPI.register(Router::new(), Router::route, routes).with_state(evaluated)
}

fn success(data: Value) -> Response {
    Json(json!({ "status": "success", "data": data })).into_response()
}

async fn rules(
    State(evaluated): State<Option<Arc<Alerts>>>,
    user: Permissions,
    Query(parameters): Query<Vec<(String, String)>>,
) -> Response {
    let values = |name: &str| {
        Vec::from_iter(parameters.iter().filter(|(key, value)| key == name && !value.is_empty()).map(|(_, it)| &**it))
    };
    let is_wanted = |name: &str, value: &Value| values(name).is_empty() || values(name).iter().any(|it| value == it);
    let kind = match values("type").first().map(|kind| kind.to_lowercase()).as_deref() {
        None => None,
        Some("alert") => Some("alerting"),
        Some("record") => Some("recording"),
        Some(_) => {
            let why = "invalid parameter \"type\": must be alert or record";
            let body = json!({ "status": "error", "errorType": "bad_data", "error": why });
            return (StatusCode::BAD_REQUEST, Json(body)).into_response();
        }
    };
    let mut groups = evaluated.map(|it| it.prometheus_groups(&user)).unwrap_or_default();
    groups.retain_mut(|group| {
        let is_group_wanted = is_wanted("rule_group[]", &group["name"]) && is_wanted("file[]", &group["file"]);
        let Some(rules) = group["rules"].as_array_mut() else { return false };
        rules.retain(|rule| kind.is_none_or(|kind| rule["type"] == kind) && is_wanted("rule_name[]", &rule["name"]));
        if values("exclude_alerts") == ["true"] {
            rules.iter_mut().filter_map(|rule| rule.get_mut("alerts")).for_each(|alerts| *alerts = json!([]));
        }
        is_group_wanted && !rules.is_empty()
    });
    success(json!({ "groups": groups }))
}

async fn alerts(State(evaluated): State<Option<Arc<Alerts>>>, user: Permissions) -> Response {
    let groups = evaluated.map(|it| it.prometheus_groups(&user)).unwrap_or_default();
    let rules = groups.iter().filter_map(|group| group["rules"].as_array()).flatten();
    success(json!({ "alerts": Vec::from_iter(rules.filter_map(|rule| rule["alerts"].as_array()).flatten()) }))
}
