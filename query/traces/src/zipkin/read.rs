//! The handlers for the read API of Zipkin: names, trace search, lookup by id, dependencies and autocompletion.
use super::json;
use crate::error::Error;
use crate::find::{Search, Traces, literal, within};
use crate::jaeger::envelope::status_of;
use crate::jaeger::parameters::{Parameters, now};
use crate::lazy::Mapped;
use crate::trace::TraceId;
use crate::visible::Visible;
use axum::extract::Path;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use metlog_read::columns::{Columns, text};
use metlog_read::conventions::{Callee, callee_sql};
use serde::Serialize;
use serde_json::json;
use std::collections::BTreeSet;

/// How far back a request looks if it gives no `lookback`, in milliseconds.
const LOOKBACK_MILLIS: u64 = 86_400_000;

/// The number of traces that a search returns if the request gives no `limit`.
const LIMIT: u64 = 10;
/// The largest `limit` that is accepted.
const LIMIT_MAX: u64 = 10_000;

/// Browsers are allowed to cache lists of names only if there are more services than this.
const SERVICES_FEW: usize = 3;

/// Maximum number of autocomplete values.
const VALUES_MAX: usize = 1_000;

/// An error response: the HTTP status, and a line of plain text.
pub(super) struct ApiError(StatusCode, String);

impl ApiError {
    fn bad(message: impl Into<String>) -> ApiError {
        ApiError(StatusCode::BAD_REQUEST, message.into())
    }
}

impl From<Error> for ApiError {
    fn from(error: Error) -> ApiError {
        ApiError(status_of(error.kind), error.to_string())
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        (self.0, [(header::CONTENT_TYPE, "text/plain; charset=utf-8")], self.1).into_response()
    }
}

fn written(body: &impl Serialize) -> Response {
    axum::Json(body).into_response()
}

/// Responds with a list of names. Browsers may cache the list for five minutes, unless there are only a few services.
/// Few services suggest a new installation, whose names are still changing.
fn names(names: BTreeSet<String>, services: usize) -> Response {
    let mut response = written(&json!(names));
    if services > SERVICES_FEW {
        let value = HeaderValue::from_static("max-age=300, must-revalidate");
        response.headers_mut().insert(header::CACHE_CONTROL, value);
    }
    response
}

async fn texts(traces: &Traces, sql: String) -> Result<BTreeSet<String>, Error> {
    let mut found = BTreeSet::new();
    for batch in &traces.sql(sql).await?.batches {
        let column = Columns(batch).texts("value")?;
        found.extend((0..batch.num_rows()).map(|row| text(&column, row).to_owned()));
    }
    Ok(found)
}

async fn service_names(traces: &Traces) -> Result<BTreeSet<String>, Error> {
    Ok(traces.services().await?.into_iter().map(|name| name.to_lowercase()).collect())
}

pub(super) async fn services(Visible(traces): Visible) -> Result<Response, ApiError> {
    let list = |traces: Traces| async move {
        let found = service_names(&traces).await?;
        let count = found.len();
        Ok(names(found, count))
    };
    Ok(traces.allow_partial(list).await?.into_response())
}

/// Responds with the lower-case names that a query finds.
async fn list_names(traces: Traces, query: String) -> Result<Response, ApiError> {
    let list = |traces: Traces| async move {
        let found = texts(&traces, query).await?;
        let found = found.iter().filter(|name| !name.is_empty()).map(|name| name.to_lowercase()).collect();
        Ok(names(found, service_names(&traces).await?.len()))
    };
    Ok(traces.allow_partial(list).await?.into_response())
}

/// Responds with the sorted values that a query finds.
async fn list_values(traces: Traces, query: String) -> Result<Response, ApiError> {
    let list = |traces: Traces| async move { Ok(written(&texts(&traces, query).await?)) };
    Ok(traces.allow_partial(list).await?.into_response())
}

fn service(parameters: &Parameters) -> Result<&str, ApiError> {
    parameters.get("serviceName").ok_or_else(|| ApiError::bad("Required parameter 'serviceName' is not present."))
}

pub(super) async fn span_names(Visible(traces): Visible, parameters: Parameters) -> Result<Response, ApiError> {
    let of = literal(&service(&parameters)?.to_lowercase());
    list_names(traces, format!("select distinct name as value from spans where lower(service) = {of}")).await
}

pub(super) async fn remote_services(Visible(traces): Visible, parameters: Parameters) -> Result<Response, ApiError> {
    let of = literal(&service(&parameters)?.to_lowercase());
    let callee = callee_sql(&[Callee::Service]);
    let query = format!("select distinct {callee} as value from spans where lower(service) = {of} and {callee} != ''");
    list_names(traces, query).await
}

/// Parses a numeric parameter.
fn number(parameters: &Parameters, name: &str) -> Result<Option<u64>, ApiError> {
    let wrong = |text: &str| ApiError::bad(format!("{name}: '{text}' is not an integer"));
    parameters.filled(name).map(|text| text.parse().map_err(|_| wrong(text))).transpose()
}

pub(super) async fn traces(Visible(traces): Visible, parameters: Parameters) -> Result<Response, ApiError> {
    let end = number(&parameters, "endTs")?.unwrap_or(now() / 1_000_000);
    let lookback = number(&parameters, "lookback")?.unwrap_or(LOOKBACK_MILLIS);
    let limit = number(&parameters, "limit")?.unwrap_or(LIMIT);
    if !(1..=LIMIT_MAX).contains(&limit) {
        return Err(ApiError::bad(format!("limit must be from 1 to {LIMIT_MAX}")));
    }
    let micros = |name| Ok::<_, ApiError>(number(&parameters, name)?.map(|micros| micros.saturating_mul(1_000)));
    let duration_min = micros("minDuration")?;
    let duration_max = micros("maxDuration")?;
    if duration_max.is_some() && duration_min.is_none() {
        return Err(ApiError::bad("maxDuration is only valid with minDuration"));
    }
    if duration_min.zip(duration_max).is_some_and(|(min, max)| max < min) {
        return Err(ApiError::bad("maxDuration < minDuration"));
    }
    let lower = |column: &str, name: &str| {
        let selected = parameters.filled(name).filter(|value| *value != "all");
        selected.map(|value| format!("lower({column}) = {}", literal(&value.to_lowercase())))
    };
    let mut more: Vec<String> = Vec::new();
    more.extend(lower("service", "serviceName"));
    more.extend(lower("name", "spanName"));
    more.extend(lower(&callee_sql(&[Callee::Service]), "remoteServiceName"));
    more.extend(parameters.filled("annotationQuery").into_iter().flat_map(annotations));
    let search = Search {
        more,
        from: end.saturating_sub(lookback).saturating_mul(1_000_000),
        until: end.saturating_mul(1_000_000),
        duration_min,
        duration_max,
        limit: usize::try_from(limit).unwrap_or(usize::MAX),
        ..Search::default()
    };
    let (ids, _) = traces.search(&search).await?;
    let found = traces.load(&ids).await?;
    Ok(written(&Mapped(&found.traces(), json::trace)))
}

/// Translates an `annotationQuery` such as `error and http.method=GET` into SQL conditions. A term with a value matches
/// a tag. A term without a value matches an annotation (Zipkin's word for a span's event), or a tag with any value.
fn annotations(query: &str) -> Vec<String> {
    let terms = query.split(" and ").map(str::trim).filter(|term| !term.is_empty());
    let condition = |term: &str| match term.split_once('=') {
        Some((key, value)) => format!("({})", tag_condition(key.trim(), &format!("= {}", literal(value.trim())))),
        None => {
            format!("({} or array_has(event_names(events), {}))", tag_condition(term, "is not null"), literal(term))
        }
    };
    terms.map(condition).collect()
}

/// Applies an SQL test, such as `= 'GET'`, to each place from which `json::tags` can take the tag `key`.
fn tag_condition(key: &str, test: &str) -> String {
    let name = literal(key);
    let derived = match key {
        "error" => format!(" or (status = 'error' and coalesce(nullif(status_message, ''), 'true') {test})"),
        "otel.scope.name" => format!(" or nullif(scope_name, '') {test}"),
        "otel.scope.version" => format!(" or nullif(scope_version, '') {test}"),
        _ => String::new(),
    };
    format!("attributes[{name}] {test} or resource_attributes[{name}] {test}{derived}")
}

/// Parses a trace id, which Zipkin requires to be at most 32 lower-case hexadecimal digits.
fn id(text: &str) -> Result<TraceId, ApiError> {
    let is_lower_hex = text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
    let short = || ApiError::bad(format!("{text} should be lower-hex encoded with no prefix"));
    if text.len() > 32 {
        return Err(ApiError::bad("traceId.length > 32"));
    }
    TraceId::parse(text).filter(|_| is_lower_hex).ok_or_else(short)
}

pub(super) async fn no_trace() -> ApiError {
    ApiError::bad("traceId is empty")
}

pub(super) async fn trace(Visible(traces): Visible, Path(text): Path<String>) -> Result<Response, ApiError> {
    let id = id(text.trim())?;
    let found = traces.load(&[id]).await?;
    match found.traces().first() {
        Some(trace) => Ok(written(&json::trace(trace))),
        None => Err(ApiError(StatusCode::NOT_FOUND, format!("{} not found", text.trim()))),
    }
}

pub(super) async fn trace_many(Visible(traces): Visible, parameters: Parameters) -> Result<Response, ApiError> {
    let text = parameters.filled("traceIds").ok_or_else(|| ApiError::bad("traceIds parameter is empty"))?;
    let mut ids: Vec<TraceId> = Vec::new();
    for part in text.split(',') {
        let id = id(part.trim())?;
        if ids.contains(&id) {
            return Err(ApiError::bad(format!("redundant traceId: {}", part.trim())));
        }
        ids.push(id);
    }
    if ids.len() < 2 {
        return Err(ApiError::bad("traceIds parameter requires at least two distinct trace IDs"));
    }
    let found = traces.load(&ids).await?;
    Ok(written(&Mapped(&found.traces(), json::trace)))
}

pub(super) async fn dependencies(Visible(traces): Visible, parameters: Parameters) -> Result<Response, ApiError> {
    let end =
        number(&parameters, "endTs")?.ok_or_else(|| ApiError::bad("Required parameter 'endTs' is not present."))?;
    let lookback = number(&parameters, "lookback")?.unwrap_or(LOOKBACK_MILLIS);
    if end == 0 || lookback == 0 {
        return Err(ApiError::bad("endTs and lookback must be positive"));
    }
    let from = end.saturating_sub(lookback).saturating_mul(1_000_000);
    let until = end.saturating_mul(1_000_000);
    let (found, _) = traces.dependencies(from, until).await?;
    let link = |of: &crate::trace::Dependency| {
        let mut link =
            json!({"parent": of.parent.to_lowercase(), "child": of.child.to_lowercase(), "callCount": of.calls});
        if of.errors > 0 {
            link["errorCount"] = of.errors.into();
        }
        link
    };
    Ok(written(&Mapped(&found, link)))
}

/// Returns the SQL condition for the past day, which is the range that autocompletion searches.
fn last_day() -> String {
    let until = now();
    within(until.saturating_sub(LOOKBACK_MILLIS * 1_000_000), until)
}

pub(super) async fn keys(Visible(traces): Visible) -> Result<Response, ApiError> {
    let query = format!(
        "select distinct unnest(map_keys(attributes)) as value from \
         (select attributes from spans where {} limit 10000) limit {VALUES_MAX}",
        last_day()
    );
    list_values(traces, query).await
}

pub(super) async fn values(Visible(traces): Visible, parameters: Parameters) -> Result<Response, ApiError> {
    let key = parameters.filled("key").ok_or_else(|| ApiError::bad("Required parameter 'key' is not present."))?;
    let key = literal(key);
    let query = format!(
        "select distinct attributes[{key}] as value from spans where {} and attributes[{key}] is not null \
         order by 1 limit {VALUES_MAX}",
        last_day()
    );
    list_values(traces, query).await
}
