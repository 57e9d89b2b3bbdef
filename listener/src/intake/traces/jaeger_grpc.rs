//! Jaeger's collector over gRPC: `PostSpans`, and the strategies of its sampling manager.
use super::{REQUEST_BYTES_MAX, RequestFormat, Unreadable, refused, take};
use crate::intake::connections::service::{Server, Service};
use crate::intake::grpc::{Call, Code, Status, receive, respond, unimplemented};
use crate::intake::peer::peer_of;
use crate::intake::submit::Submit;
use axum::Router;
use axum::extract::{Request, State};
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use metlog_formats::jaeger;

/// This server's entry in `SERVERS`.
pub static JAEGER_GRPC: Server = Server {
    key: "jaeger_grpc",
    name: "listener.jaeger_grpc",
    default_port: 14250,
    service: |submit| Service::Grpc(router(submit)),
};

const POST_SPANS: RequestFormat = RequestFormat {
    code: jaeger::CODE,
    unreadable: "jaeger_unreadable",
    has_spans: |_| true,
    to_journal: |bytes| if jaeger::request::is_post_spans(&bytes) { Ok(bytes) } else { Err(Unreadable::JaegerProto) },
};

fn router(submit: Submit) -> Router {
    Router::new()
        .route("/jaeger.api_v2.CollectorService/PostSpans", post(post_spans))
        .route(crate::intake::sampling::GRPC_PATH, post(crate::intake::sampling::grpc))
        .fallback(unimplemented)
        .with_state(submit)
}

async fn post_spans(State(submit): State<Submit>, request: Request) -> Response {
    let source = peer_of(&request);
    let Call { message, encoding, room } = match receive(&submit, request, REQUEST_BYTES_MAX).await {
        Ok(call) => call,
        Err(status) => return status.into_response(),
    };
    // An empty request has no spans to journal, and no bytes by which the decoder could identify its format.
    if message.is_empty() {
        return respond(b"");
    }
    match take(&submit, POST_SPANS, encoding, message, source, room).await {
        Ok(outcome) if outcome.accepted == 0 && !outcome.rejected.is_empty() => {
            Status::new(Code::InvalidArgument, refused(&outcome)).into_response()
        }
        Ok(_) => respond(b""),
        Err(failure) => Status::from(failure).into_response(),
    }
}
