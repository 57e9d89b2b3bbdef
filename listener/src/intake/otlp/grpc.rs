//! OTLP over gRPC: the `Export` method of the trace, logs and metrics services.
use super::{Form, REFUSAL_REASONS, REQUEST_BYTES_MAX, export, response};
use crate::intake::failure::Failure;
use crate::intake::grpc::{Status, receive, respond};
use crate::intake::peer::peer_of;
use crate::intake::submit::{Submit, Whole};
use axum::Router;
use axum::extract::{Request, State};
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use metlog_formats::otlp::Signal;

pub(super) fn router() -> Router<Submit> {
    let service = |service: &str| format!("/opentelemetry.proto.collector.{service}/Export");
    let handler = |signal| post(move |state, request| handle_export(state, request, signal));
    Router::new()
        .route(&service("trace.v1.TraceService"), handler(Signal::Traces))
        .route(&service("logs.v1.LogsService"), handler(Signal::Logs))
        .route(&service("metrics.v1.MetricsService"), handler(Signal::Metrics))
}

async fn handle_export(State(submit): State<Submit>, request: Request, signal: Signal) -> Response {
    match submit.attempt(REFUSAL_REASONS, request, |request| take(&submit, request, signal)).await {
        Ok(outcome) => respond(&response(&outcome)),
        Err(failure) => Status::from(failure).into_response(),
    }
}

/// Reads a call's request, and returns once it is on disk.
async fn take(submit: &Submit, request: Request, signal: Signal) -> Result<Whole, Failure> {
    let source = peer_of(&request);
    let (body, room) = receive(submit, request, REQUEST_BYTES_MAX).await?;
    export(submit, signal, Form::Protobuf, body, source, room).await
}
