//! Serves Jaeger's `/api/v3/…`, which returns traces as OTLP JSON. Parameters are accepted in both camel case and snake
//! case.
//!
//! Unlike in Jaeger, spans are returned as they were sent, so that OTLP round-trips unchanged. `rawTraces=false` asks
//! for Jaeger's adjustments, which are repairs such as correcting clock skew.
use super::envelope::{as_error, status_of, written};
use super::parameters::{LIMIT, LIMIT_MAX, Parameters, trace_id};
use super::texts;
use crate::adjust::Adjustments;
use crate::error::Error;
use crate::find::{Found, Order, Search, Traces, shown_service};
use crate::lazy::otlp_json;
use crate::visible::Visible;
use axum::extract::Path;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use serde::Serialize;
use serde_json::json;
use std::collections::BTreeMap;
use std::fmt::Display;

/// An error, which is sent in the format of Jaeger's gRPC gateway: `{"error": {"httpCode": …, "message": …}}`.
#[derive(Debug)]
pub(super) struct Failure(StatusCode, String);

impl Failure {
    fn bad(message: impl Into<String>) -> Failure {
        Failure(StatusCode::BAD_REQUEST, message.into())
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        Failure(status_of(error.kind), error.to_string())
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        let Failure(status, message) = self;
        as_error(status, &json!({"error": {"httpCode": status.as_u16(), "message": message}}))
    }
}

/// Returns a parameter's value, given the camel-case name. The snake-case spelling is accepted too.
fn get<'p>(parameters: &'p Parameters, camel: &str) -> Option<&'p str> {
    let mut snake = String::new();
    for letter in camel.chars() {
        if letter.is_ascii_uppercase() {
            snake.push('_');
        }
        snake.push(letter.to_ascii_lowercase());
    }
    parameters.filled(camel).or_else(|| parameters.filled(&snake))
}

fn read<T, E: Display>(
    parameters: &Parameters,
    name: &str,
    read: impl Fn(&str) -> Result<T, E>,
) -> Result<Option<T>, Failure> {
    let wrong = |error: E| Failure::bad(format!("malformed parameter {name}: {error}"));
    get(parameters, name).map(read).transpose().map_err(wrong)
}

#[derive(Serialize)]
struct ServicesJson {
    services: Vec<String>,
}

pub(super) async fn services(Visible(traces): Visible, parameters: Parameters) -> Result<Response, Failure> {
    let found = traces.allow_partial(|traces| async move { traces.shown_services().await }).await?;
    Ok(found.map(|services, _| written(&ServicesJson { services }, &parameters)).into_response())
}

pub(super) async fn operations(Visible(traces): Visible, parameters: Parameters) -> Result<Response, Failure> {
    let name = parameters.filled("service");
    let kind = get(&parameters, "spanKind");
    let read = |traces: Traces| async move { traces.operations(name, kind).await };
    let found = traces.allow_partial(read).await?;
    let operation = |of: crate::find::Operation| {
        let kind = if of.kind.is_empty() { "internal".to_owned() } else { of.kind };
        json!({"name": of.name, "spanKind": kind})
    };
    let found = found.map(|found, _| found.into_iter().map(operation).collect::<Vec<_>>());
    Ok(found.map(|operations, _| written(&json!({ "operations": operations }), &parameters)).into_response())
}

pub(super) async fn trace(
    Visible(traces): Visible,
    Path(id): Path<String>,
    parameters: Parameters,
) -> Result<Response, Failure> {
    let id = trace_id(&id).map_err(|error| Failure::bad(format!("malformed parameter trace_id: {error}")))?;
    read(&parameters, "startTime", texts::moment)?;
    read(&parameters, "endTime", texts::moment)?;
    let is_raw = read(&parameters, "rawTraces", texts::truth)?.unwrap_or(true);
    let found = traces.load(&[id]).await?;
    result(found, is_raw, &parameters)
}

pub(super) async fn search(Visible(traces): Visible, parameters: Parameters) -> Result<Response, Failure> {
    let search = parse_search(&parameters)?;
    let is_raw = read(&parameters, "query.rawTraces", texts::truth)?.unwrap_or(true);
    let (ids, _) = traces.search(&search).await?;
    result(traces.load(&ids).await?, is_raw, &parameters)
}

fn result(found: Found, is_raw: bool, parameters: &Parameters) -> Result<Response, Failure> {
    if found.is_empty() {
        return Err(Failure(StatusCode::NOT_FOUND, "No traces found".to_owned()));
    }
    let adjustments = if is_raw { Adjustments::NONE } else { Adjustments::JAEGER };
    let data = found.otlp(adjustments);
    Ok(written(&BTreeMap::from([("result", otlp_json(&data))]), parameters))
}

pub(super) async fn summaries(Visible(traces): Visible, parameters: Parameters) -> Result<Response, Failure> {
    let search = parse_search(&parameters)?;
    let (ids, _) = traces.search(&search).await?;
    let summaries = traces.summaries(&ids, true).await?;
    let summary = |summary: crate::find::Summary| {
        let services = summary.services.iter();
        let services = services
            .map(|of| json!({"name": shown_service(&of.name), "spanCount": of.spans, "errorSpanCount": of.errors}))
            .collect::<Vec<_>>();
        json!({
            "traceId": summary.id.to_string(),
            "rootServiceName": summary.root_service,
            "rootOperationName": summary.root_name,
            "minStartTimeUnixNano": summary.start.to_string(),
            "maxEndTimeUnixNano": summary.end.to_string(),
            "spanCount": summary.spans,
            "errorSpanCount": summary.errors,
            "orphanSpanCount": summary.orphans,
            "services": services,
        })
    };
    let summaries: Vec<_> = summaries.into_iter().map(summary).collect();
    Ok(written(&json!({ "summaries": summaries }), &parameters))
}

fn parse_search(parameters: &Parameters) -> Result<Search, Failure> {
    let from = read(parameters, "query.startTimeMin", texts::moment)?;
    let until = read(parameters, "query.startTimeMax", texts::moment)?;
    let (Some(from), Some(until)) = (from, until) else {
        return Err(Failure::bad("query.startTimeMin and query.startTimeMax are required"));
    };
    if from > until {
        return Err(Failure::bad("query.startTimeMin must be before query.startTimeMax"));
    }
    let depth = match read(parameters, "query.searchDepth", texts::integer)? {
        Some(depth) => Some(depth),
        None => read(parameters, "query.numTraces", texts::integer)?,
    };
    let limit = usize::try_from(depth.unwrap_or(LIMIT as i64)).ok().filter(|limit| (1..=LIMIT_MAX).contains(limit));
    let limit = limit
        .ok_or_else(|| Failure::bad(format!("malformed parameter query.searchDepth: must be from 1 to {LIMIT_MAX}")))?;
    let nanos = |name| -> Result<Option<u64>, Failure> {
        let found = read(parameters, name, texts::duration)?;
        Ok(found.and_then(|nanos| u64::try_from(nanos).ok()).filter(|nanos| *nanos > 0))
    };
    let tags = read(parameters, "query.attributes", |json| serde_json::from_str::<BTreeMap<String, String>>(json))?;
    let filter =
        read(parameters, "query.filter", |text| crate::filter::Filter::parse(metlog_model::table::Table::Spans, text))?;
    let duration_min = nanos("query.durationMin")?;
    let duration_max = nanos("query.durationMax")?;
    if duration_min.zip(duration_max).is_some_and(|(min, max)| max < min) {
        return Err(Failure::bad("query.durationMax must not be less than query.durationMin"));
    }
    Ok(Search {
        service: get(parameters, "query.serviceName").map(str::to_owned),
        operation: get(parameters, "query.operationName").map(str::to_owned),
        tags: tags.unwrap_or_default().into_iter().collect(),
        filter,
        from,
        until,
        duration_min,
        duration_max,
        order: Order::Newest,
        limit,
        ..Search::default()
    })
}
