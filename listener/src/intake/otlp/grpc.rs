//! OTLP over gRPC: the `Export` method of the trace, logs and metrics services.
use super::{Form, REQUEST_BYTES_MAX, Received, export, response};
use crate::intake::connections::service::{Server, Service};
use crate::intake::grpc::{Call, Status, receive, respond, unimplemented};
use crate::intake::submit::Submit;
use axum::extract::connect_info::ConnectInfo;
use axum::extract::{Request, State};
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use axum::{Extension, Router};
use metlog_formats::otlp::Signal;
use std::net::SocketAddr;

/// This server's entry in `SERVERS`.
pub static GRPC: Server = Server {
    key: "otlp_grpc",
    name: "listener.otlp_grpc",
    default_port: 4317,
    service: |submit| Service::Grpc(router(submit)),
};

fn router(submit: Submit) -> Router {
    let service = |service: &str| format!("/opentelemetry.proto.collector.{service}/Export");
    let handler =
        |signal| post(move |state, peer, request| async move { handle_export(state, peer, request, signal).await });
    Router::new()
        .route(&service("trace.v1.TraceService"), handler(Signal::Traces))
        .route(&service("logs.v1.LogsService"), handler(Signal::Logs))
        .route(&service("metrics.v1.MetricsService"), handler(Signal::Metrics))
        .fallback(unimplemented)
        .with_state(submit)
}

async fn handle_export(
    State(submit): State<Submit>,
    peer: Option<Extension<ConnectInfo<SocketAddr>>>,
    request: Request,
    signal: Signal,
) -> Response {
    let source = peer.map(|Extension(ConnectInfo(address))| address);
    let Call { message, encoding, room } = match receive(&submit, request, REQUEST_BYTES_MAX).await {
        Ok(call) => call,
        Err(status) => return status.into_response(),
    };
    let received = Received { signal, form: Form::Protobuf, encoding, bytes: message };
    match export(&submit, received, source, room).await {
        Ok(outcome) => respond(&response(&outcome)),
        Err(failure) => Status::from(failure).into_response(),
    }
}
