//! OTLP over HTTP: `POST /v1/traces`, `/v1/logs` and `/v1/metrics`, protobuf or JSON, compressed or not.
//!
//! A response uses the request's format. 503 says when to retry; other errors are final.
use super::{Form, PartialSuccess, REFUSAL_REASONS, REQUEST_BYTES_MAX, export, partial, rejected_name, response};
use crate::intake::body::Body;
use crate::intake::cors;
use crate::intake::failure::Failure;
use crate::intake::grpc::{self, Code, Status};
use crate::intake::peer::peer_of;
use crate::intake::submit::{Submit, Whole};
use axum::Router;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::middleware::from_fn_with_state;
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodRouter, post};
use metlog_formats::otlp::Signal;
use serde_json::json;

const PROTOBUF: HeaderValue = HeaderValue::from_static("application/x-protobuf");
const JSON: HeaderValue = HeaderValue::from_static("application/json");
const CONTENT_TYPES: &str = "the content type must be application/x-protobuf or application/json";
const NOT_FOUND: &str = "not found: the paths are /v1/traces, /v1/logs and /v1/metrics";

/// The handlers of one signal's path.
fn methods(signal: Signal) -> MethodRouter<Submit> {
    let handler = move |state, request| handle_export(state, request, signal);
    post(handler).fallback(|headers: HeaderMap| async move {
        let form = form_of(&headers).unwrap_or(Form::Json);
        let mut refused = refusal(form, StatusCode::METHOD_NOT_ALLOWED, Code::Unimplemented, "POST an OTLP request");
        refused.headers_mut().insert(header::ALLOW, HeaderValue::from_static("POST"));
        refused
    })
}

/// The routes for HTTP, and the response to any unknown path.
pub(super) fn router(submit: &Submit) -> Router<Submit> {
    let routes = [
        ("/v1/traces", methods(Signal::Traces)),
        ("/v1/logs", methods(Signal::Logs)),
        ("/v1/metrics", methods(Signal::Metrics)),
    ];
    crate::intake::openapi::OTLP
        .register(Router::new(), Router::route, routes)
        .fallback(not_found)
        .layer(from_fn_with_state(submit.clone(), cors::open_posts))
}

async fn not_found(State(submit): State<Submit>, request: Request) -> Response {
    if grpc::is_call(&request) {
        submit.note_wrong_path(&request, "this address takes only OTLP's traces, logs and metrics");
        return grpc::unimplemented(&request);
    }
    submit.note_wrong_path(&request, NOT_FOUND);
    refusal(form_of(request.headers()).unwrap_or(Form::Json), StatusCode::NOT_FOUND, Code::NotFound, NOT_FOUND)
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

async fn handle_export(State(submit): State<Submit>, request: Request, signal: Signal) -> Response {
    let form = form_of(request.headers()).unwrap_or(Form::Json);
    match submit.attempt(REFUSAL_REASONS, request, |request| take(&submit, request, signal)).await {
        Err(failure) => status_response(form, failure.status(), &failure.into()),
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

/// Reads a request, and returns once it is on disk.
async fn take(submit: &Submit, request: Request, signal: Signal) -> Result<Whole, Failure> {
    let source = peer_of(&request);
    let form = form_of(request.headers()).ok_or(Failure::Unsupported(CONTENT_TYPES))?;
    let (body, room) = Body::read(submit, request, REQUEST_BYTES_MAX).await?;
    export(submit, signal, form, body, source, room).await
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
