//! Jaeger's collector over HTTP: `POST /api/traces` with a Thrift `Batch` in the binary protocol.
use super::{RequestFormat, Unreadable, content_type, take_http};
use crate::intake::connections::service::{Server, Service};
use crate::intake::submit::Submit;
use axum::Router;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use metlog_formats::jaeger;

/// This server's entry in `SERVERS`.
pub static JAEGER_HTTP: Server = Server {
    key: "jaeger_http",
    name: "listener.jaeger_http",
    default_port: 14268,
    service: |submit| Service::Http(router(submit)),
};

const BATCH: RequestFormat = RequestFormat {
    code: jaeger::CODE,
    unreadable: "jaeger_unreadable",
    has_spans: |_| true,
    to_journal: |bytes| jaeger::request::batch(&bytes).map_err(Unreadable::JaegerThrift),
};

fn router(submit: Submit) -> Router {
    crate::intake::openapi::JAEGER
        .register(Router::new(), Router::route, [("/api/traces", post(traces))])
        // Jaeger's clients can also fetch strategies from the collector. The OpenAPI description lists this path with
        // the sampling server.
        .route("/api/sampling", get(crate::intake::sampling::strategy))
        .with_state(submit)
}

async fn traces(State(submit): State<Submit>, request: Request) -> Response {
    match content_type(&request).as_deref() {
        Some("application/x-thrift" | "application/vnd.apache.thrift.binary") => {
            take_http(&submit, request, BATCH).await
        }
        None => (StatusCode::BAD_REQUEST, "Cannot parse content type: mime: no media type\n").into_response(),
        Some(other) => (StatusCode::BAD_REQUEST, format!("Unsupported content type: {other}\n")).into_response(),
    }
}
