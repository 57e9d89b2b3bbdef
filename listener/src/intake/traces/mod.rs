//! Servers that accept Jaeger, Zipkin and Milo spans.
//!
//! A request's outer structure is validated before it is journaled, and its single spans afterwards. The request is
//! acknowledged once it is on disk.
mod jaeger_grpc;
mod jaeger_http;
mod scribe;
mod zipkin;

pub(crate) use jaeger_grpc::JAEGER_GRPC;
pub(crate) use jaeger_http::JAEGER_HTTP;
pub(crate) use scribe::{MILO, SCRIBE};
pub(super) use zipkin::ZIPKIN;

use super::body::Body;
use super::failure::{Failure, Reasons};
use super::peer::peer_of;
use super::submit::{Room, Submit, Whole};
use crate::pipeline::Source;
use axum::extract::Request;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};

/// Maximum uncompressed request size, in bytes.
pub(super) const REQUEST_BYTES_MAX: usize = 20 << 20;

const JAEGER_REASONS: Reasons = Reasons { unreadable: "jaeger_unreadable", ..Reasons::GENERAL };

/// Why a request's body cannot be read in the expected format.
#[derive(Debug, thiserror::Error)]
enum Unreadable {
    #[error("not a valid PostSpansRequest")]
    JaegerProto,
    #[error("not a valid Thrift batch: {}", .0.reason())]
    JaegerThrift(metlog_formats::thrift::Error),
    #[error("not a list of log entries")]
    Scribe,
    #[error("not a JSON list: {0}")]
    ZipkinJson(String),
    #[error("not a list of Thrift spans")]
    ZipkinThrift,
    #[error("not a valid ListOfSpans")]
    ZipkinProto,
}

/// A kind of request, and how its bytes are converted for the journal.
#[derive(Debug, Clone, Copy)]
pub(super) struct RequestFormat {
    /// The journal record code.
    code: u8,
    reasons: Reasons,
    /// Validates a body, and returns the bytes to journal.
    to_journal: fn(Vec<u8>) -> Result<Vec<u8>, Unreadable>,
    /// Whether the bytes to journal have any spans, in which case an identical request must be a retry.
    has_spans: fn(&[u8]) -> bool,
}

/// Journals a request, and returns once the request is on disk.
async fn take(
    submit: &Submit,
    format: RequestFormat,
    body: Body,
    source: Source,
    room: Room,
) -> Result<Whole, Failure> {
    let prepare = move |room: &mut Room| {
        let bytes = body.inflate(room)?;
        // Reserve memory for the body, and for the copy that `to_journal` may make.
        room.grow(2 * bytes.len())?;
        (format.to_journal)(bytes).map_err(|error| Failure::Invalid(error.to_string()))
    };
    submit.submit_request(format.code, source, room, format.has_spans, prepare).await
}

/// Reads and accepts an HTTP request: 202 once it is on disk, 400 if none of it is acceptable, 503 with a retry delay.
async fn take_http(submit: &Submit, request: Request, format: RequestFormat) -> Response {
    let read_and_take = |request: Request| async move {
        let source = peer_of(&request);
        let (body, room) = Body::read(submit, request, REQUEST_BYTES_MAX).await?;
        take(submit, format, body, source, room).await
    };
    match submit.attempt(format.reasons, request, read_and_take).await {
        Err(failure) => failure_response(&failure),
        Ok(outcome) if outcome.accepted == 0 && !outcome.rejected.is_empty() => {
            failure_response(&Failure::Invalid(refused(&outcome)))
        }
        Ok(_) => StatusCode::ACCEPTED.into_response(),
    }
}

/// Describes what was rejected.
fn refused(outcome: &Whole) -> String {
    let reasons = outcome.rejected.iter().map(|(reason, count)| format!("{count} {reason}"));
    format!("no span was accepted: {}", reasons.collect::<Vec<_>>().join(", "))
}

fn failure_response(failure: &Failure) -> Response {
    let prefix = if matches!(failure, Failure::Invalid(_)) { "Unable to process request body: " } else { "" };
    failure.respond_with(format!("{prefix}{failure}\n").into_response())
}

/// The body's content type, in lower case and without parameters.
fn content_type(request: &Request) -> Option<String> {
    let declared = request.headers().get(header::CONTENT_TYPE)?.to_str().ok()?;
    Some(declared.split(';').next()?.trim().to_ascii_lowercase())
}
