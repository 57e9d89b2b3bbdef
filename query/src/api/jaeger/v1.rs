//! v1 `/api/…`: traces, search, services, operations, dependencies, uploads.
use super::envelope::{ApiError, Envelope, Problem, partial, written};
use super::json::{TraceJson, trace as write};
use super::parameters::{Parameters, Wanted, now, trace_id};
use super::{Service, texts};
use crate::permissions::Permissions;
use crate::trace::adjust::Adjustments;
use crate::trace::find::Found;
use crate::trace::{Trace, TraceId, otlp};
use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::Response;
use serde::Serialize;
use std::collections::BTreeMap;

/// Maximum size of an upload body.
pub(super) const BODY_BYTES_MAX: usize = 64 << 20;

/// The default lookback for dependencies, in nanoseconds.
const LOOKBACK_NANOS: u64 = 24 * 3_600 * 1_000_000_000;

pub(super) async fn trace(
    State(service): State<Service>,
    permissions: Permissions,
    Path(id): Path<String>,
    parameters: Parameters,
) -> Result<Response, ApiError> {
    let id = trace_id(&id).map_err(ApiError::bad)?;
    // The times are only optimisation hints for Jaeger's stores, but must still be valid.
    parameters.moment("start", 1_000)?;
    parameters.moment("end", 1_000)?;
    let adjustments = parameters.adjustments()?;
    let found = service.traces(permissions).load(&[id]).await?;
    if found.is_empty() {
        return Err(ApiError::not_found());
    }
    Ok(written(&envelope(found, adjustments), &parameters))
}

pub(super) async fn search(
    State(service): State<Service>,
    permissions: Permissions,
    parameters: Parameters,
) -> Result<Response, ApiError> {
    let wanted = Wanted::read(&parameters, now())?;
    let traces = service.traces(permissions);
    let is_search = wanted.ids.is_empty();
    let (ids, reason) = if is_search { traces.search(&wanted.search).await? } else { (wanted.ids.clone(), None) };
    let found = traces.load(&ids).await?;
    let missing: Vec<TraceId> = if is_search { Vec::new() } else { found.missing() };
    let mut envelope = envelope(found, wanted.adjustments).but(partial(reason));
    for id in missing {
        let problem = Problem { code: None, msg: texts::TRACE_NOT_FOUND.to_owned(), trace_id: Some(id.short()) };
        envelope = envelope.but(Some(problem));
    }
    Ok(written(&envelope, &parameters))
}

fn envelope(found: Found, adjustments: Adjustments) -> Envelope<Vec<TraceJson>> {
    let traces = found.traces().into_iter().map(|mut trace| {
        adjustments.apply(&mut trace);
        write(&trace, found.cut.iter().cloned().collect())
    });
    Envelope::of(traces.collect(), 0).but(partial(found.partial.clone()))
}

pub(super) async fn archive(
    State(service): State<Service>,
    permissions: Permissions,
    Path(id): Path<String>,
    parameters: Parameters,
) -> Result<Response, ApiError> {
    let id = trace_id(&id).map_err(ApiError::bad)?;
    let found = service.traces(permissions).summaries(&[id], false).await?;
    if found.is_empty() {
        return Err(ApiError::not_found());
    }
    // All traces are kept permanently, so there is nothing to copy.
    let done = Envelope { errors: Some(Vec::new()), ..Envelope::of(Vec::<()>::new(), 0) };
    Ok(written(&done, &parameters))
}

pub(super) async fn services(
    State(service): State<Service>,
    permissions: Permissions,
    parameters: Parameters,
) -> Result<Response, ApiError> {
    let names = service.traces(permissions).services().await?;
    let total = names.len();
    Ok(written(&Envelope::of(names, total), &parameters))
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct OperationJson {
    name: String,
    span_kind: String,
}

pub(super) async fn operations(
    State(service): State<Service>,
    permissions: Permissions,
    parameters: Parameters,
) -> Result<Response, ApiError> {
    let name = parameters.filled("service").ok_or_else(|| ApiError::bad("parameter 'service' is required"))?;
    let found = service.traces(permissions).operations(Some(name), parameters.filled("spanKind")).await?;
    let total = found.len();
    let operations = found.into_iter().map(|of| OperationJson { name: of.name, span_kind: of.kind });
    Ok(written(&Envelope::of(operations.collect::<Vec<_>>(), total), &parameters))
}

pub(super) async fn operations_of_service(
    State(service): State<Service>,
    permissions: Permissions,
    Path(name): Path<String>,
    parameters: Parameters,
) -> Result<Response, ApiError> {
    let found = service.traces(permissions).operations(Some(&name), None).await?;
    let mut names: Vec<String> = found.into_iter().map(|operation| operation.name).collect();
    names.dedup();
    let total = names.len();
    Ok(written(&Envelope::of(names, total), &parameters))
}

pub(super) async fn transform(_: Permissions, parameters: Parameters, body: Bytes) -> Result<Response, ApiError> {
    let spans = otlp::read(&body).map_err(|error| ApiError::bad(format!("cannot unmarshal OTLP: {error}")))?;
    let traces = Trace::assemble(spans).iter().map(|trace| write(trace, Vec::new())).collect::<Vec<_>>();
    Ok(written(&Envelope::of(traces, 0), &parameters))
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct DependencyJson {
    parent: String,
    child: String,
    call_count: u64,
}

pub(super) async fn dependencies(
    State(service): State<Service>,
    permissions: Permissions,
    parameters: Parameters,
) -> Result<Response, ApiError> {
    let until = parameters.millis("endTs")?.unwrap_or_else(now);
    let lookback = parameters.millis("lookback")?.unwrap_or(LOOKBACK_NANOS);
    let (found, reason) = service.traces(permissions).dependencies(until.saturating_sub(lookback), until).await?;
    let of = parameters.filled("service");
    let mut calls: BTreeMap<(String, String), u64> = BTreeMap::new();
    for dependency in found {
        if of.is_none_or(|service| dependency.parent == service || dependency.child == service) {
            *calls.entry((dependency.parent, dependency.child)).or_default() += dependency.calls;
        }
    }
    let dependencies =
        calls.into_iter().map(|((parent, child), call_count)| DependencyJson { parent, child, call_count });
    Ok(written(&Envelope::of(dependencies.collect::<Vec<_>>(), 0).but(partial(reason)), &parameters))
}

pub(super) async fn no_such_path() -> ApiError {
    ApiError { status: StatusCode::NOT_FOUND, message: "no such path".to_owned() }
}
