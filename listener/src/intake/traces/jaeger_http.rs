//! Jaeger's collector over HTTP: `POST /api/traces` with a Thrift `Batch` in the binary protocol.
use super::{JAEGER_REASONS, RequestFormat, Unreadable, content_type, take_http};
use crate::intake::failure::Failure;
use crate::intake::peer::peer_of;
use crate::intake::service::{Server, Service};
use crate::intake::submit::Submit;
use axum::Router;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use metlog_formats::jaeger;

/// This server's entry in `SERVERS`.
pub(crate) static JAEGER_HTTP: Server =
    Server { key: "jaeger_http", name: "listener.jaeger_http", default_port: 14268, service };

const BATCH: RequestFormat = RequestFormat {
    code: jaeger::CODE,
    reasons: JAEGER_REASONS,
    has_spans: |_| true,
    to_journal: |bytes| jaeger::request::batch(&bytes).map_err(Unreadable::JaegerThrift),
};

fn service(submit: Submit) -> Service {
    let router = crate::intake::openapi::JAEGER
        .register(Router::new(), Router::route, [("/api/traces", post(traces))])
        // Jaeger's clients can also fetch strategies from the collector. The OpenAPI description lists this path with
        // the sampling server.
        .route("/api/sampling", get(crate::intake::sampling::strategy))
        .fallback(not_found);
    Service::Http(router.with_state(submit))
}

async fn not_found(State(submit): State<Submit>, request: Request) -> StatusCode {
    submit.note_wrong_path(&request, "this address takes only Jaeger's Thrift, at /api/traces");
    StatusCode::NOT_FOUND
}

async fn traces(State(submit): State<Submit>, request: Request) -> Response {
    let cause = match content_type(&request).as_deref() {
        Some("application/x-thrift" | "application/vnd.apache.thrift.binary") => {
            return take_http(&submit, request, BATCH).await;
        }
        None => "Cannot parse content type: mime: no media type".to_owned(),
        Some(other) => format!("Unsupported content type: {other}"),
    };
    let failure = Failure::Invalid(cause);
    submit.note_refusal(JAEGER_REASONS.for_request(&request), peer_of(&request), request.uri().path(), &failure);
    failure.respond_with(format!("{failure}\n").into_response())
}
