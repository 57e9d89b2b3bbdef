//! OTLP over HTTP: `POST /v1/traces`, `/v1/logs` and `/v1/metrics`, protobuf or JSON, compressed or not.
//!
//! A response uses the request's format. 429 and 503 say when to retry; other errors are final.
use super::{Form, PartialSuccess, REQUEST_BYTES_MAX, Received, export, partial, rejected_name, response};
use crate::intake::body;
use crate::intake::connections::service::{Server, Service};
use crate::intake::cors;
use crate::intake::failure::Failure;
use crate::intake::grpc::{Code, Status};
use crate::intake::inflate::{Encoding, UNSUPPORTED};
use crate::intake::submit::Submit;
use axum::extract::connect_info::ConnectInfo;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::middleware::from_fn_with_state;
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodRouter, post};
use axum::{Extension, Router};
use metlog_formats::otlp::Signal;
use serde_json::json;
use std::net::SocketAddr;

/// This server's entry in `SERVERS`.
pub static HTTP: Server = Server {
    key: "otlp_http",
    name: "listener.otlp_http",
    default_port: 4318,
    service: |submit| Service::Http(router(submit)),
};

const PROTOBUF: HeaderValue = HeaderValue::from_static("application/x-protobuf");
const JSON: HeaderValue = HeaderValue::from_static("application/json");

/// The handlers of one signal's path.
fn methods(signal: Signal) -> MethodRouter<Submit> {
    let handler = move |state, peer, request| async move { handle_export(state, peer, request, signal).await };
    post(handler).fallback(|headers: HeaderMap| async move {
        let form = form_of(&headers).unwrap_or(Form::Json);
        let mut refused = refusal(form, StatusCode::METHOD_NOT_ALLOWED, Code::Unimplemented, "POST an OTLP request");
        refused.headers_mut().insert(header::ALLOW, HeaderValue::from_static("POST"));
        refused
    })
}

fn router(submit: Submit) -> Router {
    let routes = [
        ("/v1/traces", methods(Signal::Traces)),
        ("/v1/logs", methods(Signal::Logs)),
        ("/v1/metrics", methods(Signal::Metrics)),
    ];
    crate::intake::openapi::OTLP
        .register(Router::new(), Router::route, routes)
        .fallback(|headers: HeaderMap| async move {
            let paths = "not found: the paths are /v1/traces, /v1/logs and /v1/metrics";
            refusal(form_of(&headers).unwrap_or(Form::Json), StatusCode::NOT_FOUND, Code::NotFound, paths)
        })
        .layer(from_fn_with_state(submit.cors_origins.clone(), cors::open_posts))
        .with_state(submit)
}

/// The body's declared format; `None` if unsupported.
fn form_of(headers: &HeaderMap) -> Option<Form> {
    let content_type = headers.get(header::CONTENT_TYPE)?.to_str().ok()?;
    match content_type.split(';').next()?.trim().to_ascii_lowercase().as_str() {
        "application/x-protobuf" | "application/protobuf" => Some(Form::Protobuf),
        "application/json" => Some(Form::Json),
        _ => None,
    }
}

async fn handle_export(
    State(submit): State<Submit>,
    peer: Option<Extension<ConnectInfo<SocketAddr>>>,
    request: Request,
    signal: Signal,
) -> Response {
    let source = peer.map(|Extension(ConnectInfo(address))| address);
    let (head, body) = request.into_parts();
    let Some(form) = form_of(&head.headers) else {
        let types = "the content type must be application/x-protobuf or application/json";
        return refusal(Form::Json, StatusCode::UNSUPPORTED_MEDIA_TYPE, Code::InvalidArgument, types);
    };
    let Some(encoding) = Encoding::from_headers(&head.headers) else {
        return refusal(form, StatusCode::UNSUPPORTED_MEDIA_TYPE, Code::InvalidArgument, UNSUPPORTED);
    };
    let (bytes, room) = match body::read(&submit, &head, body, REQUEST_BYTES_MAX).await {
        Ok(read) => read,
        Err(failure) => return failure_response(form, failure),
    };
    match export(&submit, Received { signal, form, encoding, bytes }, source, room).await {
        Err(failure) => failure_response(form, failure),
        Ok(outcome) if form == Form::Protobuf => {
            ([(header::CONTENT_TYPE, PROTOBUF)], response(&outcome)).into_response()
        }
        Ok(outcome) => {
            let body = match partial(&outcome) {
                Some(PartialSuccess { rejected, message }) => {
                    json!({"partialSuccess": {rejected_name(signal): rejected.to_string(), "errorMessage": message}})
                }
                None => json!({}),
            };
            ([(header::CONTENT_TYPE, JSON)], body.to_string()).into_response()
        }
    }
}

fn failure_response(form: Form, failure: Failure) -> Response {
    status_response(form, failure.status(), &failure.into())
}

fn refusal(form: Form, status: StatusCode, code: Code, message: &str) -> Response {
    status_response(form, status, &Status::new(code, message))
}

/// An error as `google.rpc.Status`.
fn status_response(form: Form, http: StatusCode, status: &Status) -> Response {
    let mut response = match form {
        Form::Protobuf => (http, [(header::CONTENT_TYPE, PROTOBUF)], status.to_protobuf()).into_response(),
        Form::Json => {
            let body = json!({"code": status.code as i32, "message": status.message});
            (http, [(header::CONTENT_TYPE, JSON)], body.to_string()).into_response()
        }
    };
    if let Some(retry) = status.retry {
        response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from(retry.as_secs().max(1)));
    }
    response
}
