//! The handlers of Jaeger's v1 HTTP API: traces, search, services, operations, dependencies and uploads.
use super::envelope::{ApiError, Envelope, Problem, marked, written};
use super::json::{TraceJson, trace as write};
use super::parameters::{Parameters, TracesRequest, now, trace_id};
use super::texts;
use crate::adjust::Adjustments;
use crate::error::Error;
use crate::find::{Found, Traces, shown_service};
use crate::otlp;
use crate::permissions::Permissions;
use crate::trace::Dependency;
use crate::trace::{Trace, TraceId};
use crate::visible::{Source, Visible};
use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::Response;
use serde::Serialize;
use std::collections::BTreeMap;

/// Maximum size of an upload body.
pub(super) const BODY_BYTES_MAX: usize = 64 << 20;

/// Memory to reserve per byte of an upload. The parsed tree of values is about this many times the size of the body.
const BYTES_PER_BODY_BYTE: u64 = 24;

/// How far back dependencies are searched if the request gives no `lookback`, in nanoseconds.
const LOOKBACK_NANOS: u64 = 24 * 3_600 * 1_000_000_000;

pub(super) async fn trace(
    Visible(traces): Visible,
    Path(id): Path<String>,
    parameters: Parameters,
) -> Result<Response, ApiError> {
    let id = trace_id(&id)?;
    // Jaeger takes these times as hints for where to look. They are not used here, but must still be valid.
    parameters.moment("start", 1_000)?;
    parameters.moment("end", 1_000)?;
    let adjustments = parameters.adjustments()?;
    let mut is_missing = false;
    let found = traces.allow_partial(|traces| async move { traces.load(&[id]).await }).await?;
    let found = found.map(|found, _| {
        is_missing = found.is_empty();
        envelope(found, adjustments)
    });
    if is_missing {
        // If some data could not be read, the trace may be in that data, so fail instead of reporting 404.
        found.complete()?;
        return Err(ApiError::not_found());
    }
    Ok(marked(found, &parameters))
}

pub(super) async fn search(Visible(traces): Visible, parameters: Parameters) -> Result<Response, ApiError> {
    let request = TracesRequest::read(&parameters, now())?;
    let found = traces.allow_partial(|traces| find(traces, request)).await?;
    Ok(marked(found, &parameters))
}

async fn find(traces: Traces, request: TracesRequest) -> Result<Envelope<TracesJson>, Error> {
    let is_search = request.ids.is_empty();
    let ids = if is_search { traces.search(&request.search).await?.0 } else { request.ids };
    let found = traces.load(&ids).await?;
    let missing: Vec<TraceId> = if is_search || found.partial.is_some() { Vec::new() } else { found.missing() };
    let mut envelope = envelope(found, request.adjustments);
    for id in missing {
        let problem = Problem { code: None, msg: texts::TRACE_NOT_FOUND.to_owned(), trace_id: Some(id.short()) };
        envelope.errors.get_or_insert_default().push(problem);
    }
    Ok(envelope)
}

#[derive(Serialize)]
#[serde(transparent)]
struct TracesJson {
    traces: Vec<TraceJson>,
    /// Keeps the traces' memory reserved until the response has been serialised.
    #[serde(skip)]
    _found: Found,
}

fn envelope(found: Found, adjustments: Adjustments) -> Envelope<TracesJson> {
    let traces = found.traces().into_iter().map(|mut trace| {
        adjustments.apply(&mut trace);
        write(&trace, found.cut.iter().cloned().collect())
    });
    let traces = traces.collect();
    Envelope::new(TracesJson { traces, _found: found }, 0)
}

pub(super) async fn archive(
    Visible(traces): Visible,
    Path(id): Path<String>,
    parameters: Parameters,
) -> Result<Response, ApiError> {
    let id = trace_id(&id)?;
    let found = traces.summaries(&[id], false).await?;
    if found.is_empty() {
        return Err(ApiError::not_found());
    }
    // Archiving has nothing to copy, because metlog has no separate archive. The trace expires like any other.
    let done = Envelope { errors: Some(Vec::new()), ..Envelope::new(Vec::<()>::new(), 0) };
    Ok(written(&done, &parameters))
}

pub(super) async fn services(Visible(traces): Visible, parameters: Parameters) -> Result<Response, ApiError> {
    let names = traces.allow_partial(|traces| async move { traces.shown_services().await }).await?;
    Ok(marked(names.map(|names, _| counted(names)), &parameters))
}

fn counted<T: Serialize>(items: Vec<T>) -> Envelope<Vec<T>> {
    let total = items.len();
    Envelope::new(items, total)
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct OperationJson {
    name: String,
    span_kind: String,
}

pub(super) async fn operations(Visible(traces): Visible, parameters: Parameters) -> Result<Response, ApiError> {
    let name = parameters.filled("service").ok_or_else(|| ApiError::bad("parameter 'service' is required"))?;
    let kind = parameters.filled("spanKind");
    let list = |traces: Traces| async move {
        let found = traces.operations(Some(name), kind).await?;
        Ok(counted(found.into_iter().map(|of| OperationJson { name: of.name, span_kind: of.kind }).collect()))
    };
    Ok(marked(traces.allow_partial(list).await?, &parameters))
}

pub(super) async fn operations_of_service(
    Visible(traces): Visible,
    Path(name): Path<String>,
    parameters: Parameters,
) -> Result<Response, ApiError> {
    let list = |traces: Traces| async move {
        let found = traces.operations(Some(&name), None).await?;
        let mut names: Vec<String> = found.into_iter().map(|operation| operation.name).collect();
        names.dedup();
        Ok(counted(names))
    };
    Ok(marked(traces.allow_partial(list).await?, &parameters))
}

/// Converts uploaded OTLP traces to Jaeger's JSON, without storing them.
pub(super) async fn transform(
    State(source): State<Source>,
    _: Permissions,
    parameters: Parameters,
    body: Bytes,
) -> Result<Response, ApiError> {
    let mut memory = source.memory();
    memory.grow(body.len() as u64 * BYTES_PER_BODY_BYTE).await?;
    let spans = otlp::read(&body).map_err(|error| ApiError::bad(format!("cannot unmarshal OTLP: {error}")))?;
    let traces = Trace::assemble(spans).iter().map(|trace| write(trace, Vec::new())).collect::<Vec<_>>();
    Ok(written(&Envelope::new(traces, 0), &parameters))
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct DependencyJson {
    parent: String,
    child: String,
    call_count: u64,
}

pub(super) async fn dependencies(Visible(traces): Visible, parameters: Parameters) -> Result<Response, ApiError> {
    let until = parameters.millis("endTs")?.unwrap_or_else(now);
    let lookback = parameters.millis("lookback")?.unwrap_or(LOOKBACK_NANOS);
    let read = |traces: Traces| async move { traces.dependencies(until.saturating_sub(lookback), until).await };
    let found = traces.allow_partial(read).await?;
    Ok(marked(found.map(|(found, _), _| calls(found, parameters.filled("service"))), &parameters))
}

/// Sums the calls between each pair of services. If `of` is given, only calls from or to that service are kept.
fn calls(found: Vec<Dependency>, of: Option<&str>) -> Envelope<Vec<DependencyJson>> {
    let mut calls: BTreeMap<(String, String), u64> = BTreeMap::new();
    for dependency in found {
        let parent = shown_service(&dependency.parent);
        let child = shown_service(&dependency.child);
        if of.is_none_or(|service| parent == service || child == service) {
            *calls.entry((parent.to_owned(), child.to_owned())).or_default() += dependency.calls;
        }
    }
    let dependencies =
        calls.into_iter().map(|((parent, child), call_count)| DependencyJson { parent, child, call_count });
    Envelope::new(dependencies.collect(), 0)
}

pub(super) async fn no_such_path() -> ApiError {
    ApiError { status: StatusCode::NOT_FOUND, message: "no such path".to_owned() }
}
