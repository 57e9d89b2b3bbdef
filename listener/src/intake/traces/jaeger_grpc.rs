//! Jaeger's collector over gRPC: `PostSpans`, and the strategies of its sampling manager.
use super::{JAEGER_REASONS, REQUEST_BYTES_MAX, RequestFormat, Unreadable, refused, take};
use crate::intake::failure::Failure;
use crate::intake::grpc::{Code, Status, receive, respond, unimplemented};
use crate::intake::peer::peer_of;
use crate::intake::service::{Server, Service};
use crate::intake::submit::{Submit, Whole};
use axum::Router;
use axum::extract::{Request, State};
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use metlog_formats::jaeger;

/// This server's entry in `SERVERS`.
pub(crate) static JAEGER_GRPC: Server =
    Server { key: "jaeger_grpc", name: "listener.jaeger_grpc", default_port: 14250, service };

const POST_SPANS: RequestFormat = RequestFormat {
    code: jaeger::CODE,
    reasons: JAEGER_REASONS,
    has_spans: |_| true,
    to_journal: |bytes| if jaeger::request::is_post_spans(&bytes) { Ok(bytes) } else { Err(Unreadable::JaegerProto) },
};

fn service(submit: Submit) -> Service {
    let router = Router::new()
        .route("/jaeger.api_v2.CollectorService/PostSpans", post(post_spans))
        .route(crate::intake::sampling::GRPC_PATH, post(crate::intake::sampling::grpc))
        .fallback(not_found);
    Service::Http(router.with_state(submit))
}

async fn not_found(State(submit): State<Submit>, request: Request) -> Response {
    submit.note_wrong_path(&request, "this address takes only Jaeger's gRPC");
    unimplemented(&request)
}

/// Reads a call's spans, and returns once they are on disk.
async fn take_call(submit: &Submit, request: Request) -> Result<Whole, Failure> {
    let source = peer_of(&request);
    let (message, room) = receive(submit, request, REQUEST_BYTES_MAX).await?;
    // An empty request has no spans to journal, and no bytes by which the decoder could identify its format.
    if message.is_empty() {
        return Ok(Whole::default());
    }
    take(submit, POST_SPANS, message, source, room).await
}

async fn post_spans(State(submit): State<Submit>, request: Request) -> Response {
    match submit.attempt(JAEGER_REASONS, request, |request| take_call(&submit, request)).await {
        Ok(outcome) if outcome.accepted == 0 && !outcome.rejected.is_empty() => {
            Status::new(Code::InvalidArgument, refused(&outcome)).into_response()
        }
        Ok(_) => respond(b""),
        Err(failure) => Status::from(failure).into_response(),
    }
}
