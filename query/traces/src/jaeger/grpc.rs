//! Serves `jaeger.api_v3.QueryService` over gRPC, on the same addresses as the HTTP APIs. gRPC clients speak HTTP/2
//! from the first byte, without an upgrade from HTTP/1.
use super::grpc_messages::{
    DependenciesResponse, Dependency, FindTraceSummariesResponse, FindTracesRequest, GetDependenciesRequest,
    GetOperationsRequest, GetOperationsResponse, GetServicesRequest, GetServicesResponse, GetTraceRequest, Operation,
    ServiceSummary, TraceQueryParameters, TraceSummary,
};
use super::parameters::{LIMIT, LIMIT_MAX, trace_id};
use super::texts::TRACE_NOT_FOUND;
use crate::adjust::Adjustments;
use crate::error::{Error, ErrorKind};
use crate::find::{Found, Search, Summary, Traces, shown_service};
use crate::output::MaybePartial;
use crate::visible::{Source, Visible};
use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use axum::routing::{MethodRouter, post};
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use metlog_api::partial::grpc_response;
use metlog_model::span::proto::TracesData;
use prost::Message;
use tonic::codec::CompressionEncoding::Gzip;
use tonic::server::Grpc;
use tonic::{Code, Status};
use tonic_prost::ProstCodec;

/// The number of spans in one streamed message, chosen to fit the usual 4 MiB limit of gRPC clients.
const SPANS_A_MESSAGE: usize = 1_000;

/// The maximum number of trace summaries in one streamed message.
const SUMMARIES_A_MESSAGE: usize = 500;

type Streamed<T> = BoxStream<'static, Result<T, Status>>;

/// Every method of the service, with its handler.
fn methods() -> [(&'static str, MethodRouter<Source>); 6] {
    [
        ("GetTrace", post(|visible, request| streaming(visible, request, get_trace))),
        ("FindTraces", post(|visible, request| streaming(visible, request, find_traces))),
        ("FindTraceSummaries", post(|visible, request| streaming(visible, request, find_summaries))),
        ("GetServices", post(|visible, request| unary(visible, request, get_services))),
        ("GetOperations", post(|visible, request| unary(visible, request, get_operations))),
        ("GetDependencies", post(|visible, request| unary(visible, request, get_dependencies))),
    ]
}

/// Returns the names of the `jaeger.api_v3.QueryService` methods that are served. The OpenAPI description omits gRPC.
pub fn grpc_methods() -> Vec<&'static str> {
    methods().into_iter().map(|(name, _)| name).collect()
}

pub(super) fn paths() -> Router<Source> {
    let mut router = Router::new();
    for (name, handler) in methods() {
        router = router.route(&format!("/jaeger.api_v3.QueryService/{name}"), handler);
    }
    router
}

fn unauthenticated() -> Response {
    Status::unauthenticated("authentication is required").into_http::<tonic::body::Body>().map(Body::new)
}

async fn unary<Q, A, F>(
    visible: Result<Visible, Response>,
    request: Request,
    call: impl Fn(Traces, Q) -> F + Send + Sync + Clone + 'static,
) -> Response
where
    Q: Message + Default + Send + 'static,
    A: Message + Send + 'static,
    F: Future<Output = Result<MaybePartial<A>, Status>> + Send + 'static,
{
    let Ok(Visible(traces)) = visible else { return unauthenticated() };
    let codec = ProstCodec::<A, Q>::default();
    let mut server = Grpc::new(codec).accept_compressed(Gzip).send_compressed(Gzip);
    let answer = tower::service_fn(move |request: tonic::Request<Q>| {
        let result = call(traces.clone(), request.into_inner());
        async move { result.await.map(grpc_response) }
    });
    server.unary(answer, request).await.map(Body::new)
}

async fn streaming<Q, A, F>(
    visible: Result<Visible, Response>,
    request: Request,
    call: impl Fn(Traces, Q) -> F + Send + Sync + Clone + 'static,
) -> Response
where
    Q: Message + Default + Send + 'static,
    A: Message + Send + 'static,
    F: Future<Output = Result<Streamed<A>, Status>> + Send + 'static,
{
    let Ok(Visible(traces)) = visible else { return unauthenticated() };
    let codec = ProstCodec::<A, Q>::default();
    let mut server = Grpc::new(codec).accept_compressed(Gzip).send_compressed(Gzip);
    let answer = tower::service_fn(move |request: tonic::Request<Q>| {
        let result = call(traces.clone(), request.into_inner());
        async move { result.await.map(tonic::Response::new) }
    });
    server.server_streaming(answer, request).await.map(Body::new)
}

/// The gRPC status for a query error.
fn failed(error: &Error) -> Status {
    let code = match error.kind {
        ErrorKind::Request | ErrorKind::Limit => Code::InvalidArgument,
        ErrorKind::ReadOnly | ErrorKind::Forbidden => Code::PermissionDenied,
        ErrorKind::Timeout => Code::DeadlineExceeded,
        ErrorKind::Storage => Code::Unavailable,
        ErrorKind::Sql | ErrorKind::Internal => Code::Internal,
    };
    Status::new(code, error.to_string())
}

fn messages(found: Found, is_raw: bool) -> Streamed<TracesData> {
    let adjustments = if is_raw { Adjustments::NONE } else { Adjustments::JAEGER };
    let pieces = found.otlp_in_pieces(adjustments, SPANS_A_MESSAGE);
    let send = move |piece| {
        // Capture `found`, so that its memory stays reserved until the client has read the last piece.
        let _ = &found;
        Ok(piece)
    };
    stream::iter(pieces).map(send).boxed()
}

async fn get_trace(traces: Traces, request: GetTraceRequest) -> Result<Streamed<TracesData>, Status> {
    let id = trace_id(&request.trace_id).map_err(|error| Status::invalid_argument(error.to_string()))?;
    let found = traces.load(&[id]).await.map_err(|error| failed(&error))?;
    if found.is_empty() {
        return Err(Status::not_found(TRACE_NOT_FOUND));
    }
    Ok(messages(found, request.raw_traces))
}

async fn find_traces(traces: Traces, request: FindTracesRequest) -> Result<Streamed<TracesData>, Status> {
    let query = request.query.unwrap_or_default();
    let (ids, _) = traces.search(&parse_search(&query)?).await.map_err(|error| failed(&error))?;
    let found = traces.load(&ids).await.map_err(|error| failed(&error))?;
    Ok(messages(found, query.raw_traces))
}

async fn find_summaries(
    traces: Traces,
    request: FindTracesRequest,
) -> Result<Streamed<FindTraceSummariesResponse>, Status> {
    let query = request.query.unwrap_or_default();
    let (ids, _) = traces.search(&parse_search(&query)?).await.map_err(|error| failed(&error))?;
    let summaries = traces.summaries(&ids, true).await.map_err(|error| failed(&error))?;
    let pieces = summaries.chunks(SUMMARIES_A_MESSAGE);
    let messages = pieces.map(|piece| FindTraceSummariesResponse { summaries: piece.iter().map(summary).collect() });
    Ok(stream::iter(Vec::from_iter(messages)).map(Ok).boxed())
}

async fn get_services(traces: Traces, _: GetServicesRequest) -> Result<MaybePartial<GetServicesResponse>, Status> {
    let list = |traces: Traces| async move { Ok(GetServicesResponse { services: traces.shown_services().await? }) };
    traces.allow_partial(list).await.map_err(|error| failed(&error))
}

async fn get_operations(
    traces: Traces,
    request: GetOperationsRequest,
) -> Result<MaybePartial<GetOperationsResponse>, Status> {
    let filled = |text: &'_ str| (!text.is_empty()).then(|| text.to_owned());
    let service = filled(&request.service);
    let kind = filled(&request.span_kind);
    let list = |traces: Traces| async move {
        let found = traces.operations(service.as_deref(), kind.as_deref()).await?;
        let operations = found.into_iter().map(|of| Operation { name: of.name, span_kind: of.kind });
        Ok(GetOperationsResponse { operations: operations.collect() })
    };
    traces.allow_partial(list).await.map_err(|error| failed(&error))
}

async fn get_dependencies(
    traces: Traces,
    request: GetDependenciesRequest,
) -> Result<MaybePartial<DependenciesResponse>, Status> {
    let (Some(from), Some(until)) = (request.start_time, request.end_time) else {
        return Err(Status::invalid_argument("start_time and end_time are required"));
    };
    let (found, _) = traces.dependencies(from.nanos(), until.nanos()).await.map_err(|error| failed(&error))?;
    let dependency = |of: crate::trace::Dependency| Dependency {
        parent: shown_service(&of.parent).to_owned(),
        child: shown_service(&of.child).to_owned(),
        call_count: of.calls,
    };
    Ok(MaybePartial::new(DependenciesResponse { dependencies: found.into_iter().map(dependency).collect() }, None))
}

fn parse_search(query: &TraceQueryParameters) -> Result<Search, Status> {
    let (Some(from), Some(until)) = (&query.start_time_min, &query.start_time_max) else {
        return Err(Status::invalid_argument("start_time_min and start_time_max are required"));
    };
    let from = from.nanos();
    let until = until.nanos();
    if from > until {
        return Err(Status::invalid_argument("start_time_min must be before start_time_max"));
    }
    let limit = match query.search_depth {
        0 => LIMIT,
        depth => usize::try_from(depth)
            .ok()
            .filter(|depth| *depth <= LIMIT_MAX)
            .ok_or_else(|| Status::invalid_argument(format!("search_depth must be from 1 to {LIMIT_MAX}")))?,
    };
    let filled = |text: &str| (!text.is_empty()).then(|| text.to_owned());
    let mut tags: Vec<(String, String)> = query.attributes.clone().into_iter().collect();
    tags.sort();
    Ok(Search {
        service: filled(&query.service_name),
        operation: filled(&query.operation_name),
        tags,
        from,
        until,
        duration_min: query.duration_min.as_ref().map(|duration| duration.nanos()).filter(|nanos| *nanos > 0),
        duration_max: query.duration_max.as_ref().map(|duration| duration.nanos()).filter(|nanos| *nanos > 0),
        limit,
        ..Search::default()
    })
}

fn summary(of: &Summary) -> TraceSummary {
    let count = |count: u64| i32::try_from(count).unwrap_or(i32::MAX);
    let services = of.services.iter().map(|service| ServiceSummary {
        name: shown_service(&service.name).to_owned(),
        span_count: count(service.spans),
        error_span_count: count(service.errors),
    });
    TraceSummary {
        trace_id: of.id.to_string(),
        root_service_name: of.root_service.clone(),
        root_operation_name: of.root_name.clone(),
        min_start_time_unix_nano: of.start,
        max_end_time_unix_nano: of.end,
        span_count: count(of.spans),
        error_span_count: count(of.errors),
        orphan_span_count: count(of.orphans),
        services: services.collect(),
    }
}
