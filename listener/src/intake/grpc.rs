//! Unary gRPC calls over HTTP/2: framing, compression and status.
//!
//! Messages stay as bytes for the caller to decode. Memory is reserved before a message is read, which is why this is
//! not a generated service.
use super::body;
use super::failure::Failure;
use super::inflate::Encoding;
use super::submit::{Room, Submit};
use axum::body::{Body, Bytes};
use axum::extract::Request;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use base64::prelude::{BASE64_STANDARD_NO_PAD, Engine};
use http_body_util::StreamBody;
use hyper::body::Frame;
use metlog_formats::otlp::proto::{put_bytes, put_message, put_number};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use std::convert::Infallible;
use std::time::Duration;

/// The message prefix: a compression flag and the length.
const PREFIX_BYTES: usize = 5;
// The values of the compression flag.
const UNCOMPRESSED: u8 = 0;
const COMPRESSED: u8 = 1;

// Field numbers of `google.rpc.Status`, and of the messages in its details.
const STATUS_CODE: u32 = 1;
const STATUS_MESSAGE: u32 = 2;
const STATUS_DETAILS: u32 = 3;
const ANY_TYPE_URL: u32 = 1;
const ANY_VALUE: u32 = 2;
const RETRY_INFO_DELAY: u32 = 1;
const DURATION_SECONDS: u32 = 1;

/// The ASCII characters that are percent-encoded in a status message. Non-ASCII bytes always are.
const ESCAPED: &AsciiSet = &CONTROLS.add(b'%');

/// The gRPC status codes used here.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(i32)]
pub(crate) enum Code {
    /// The request is invalid.
    InvalidArgument = 3,
    /// The requested path does not exist.
    NotFound = 5,
    /// The message is too long.
    ResourceExhausted = 8,
    /// The method or compression is not supported.
    Unimplemented = 12,
    /// Busy or unavailable for now. This is the one code after which all exporters retry.
    Unavailable = 14,
}

/// How a call failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Status {
    /// The status code.
    pub code: Code,
    /// A description for logs.
    pub message: String,
    /// A retry may succeed after this delay.
    pub retry: Option<Duration>,
}

impl Status {
    /// A non-retryable status.
    pub(crate) fn new(code: Code, message: impl Into<String>) -> Status {
        Status { code, message: message.into(), retry: None }
    }

    /// Encodes the status as `google.rpc.Status`, with `RetryInfo` if the call can be retried.
    pub(crate) fn to_protobuf(&self) -> Vec<u8> {
        let mut status = Vec::new();
        put_number(STATUS_CODE, self.code as u64, &mut status);
        put_bytes(STATUS_MESSAGE, self.message.as_bytes(), &mut status);
        if let Some(retry) = self.retry {
            // Each closure writes the content of one nested message: Any { RetryInfo { Duration } }.
            let _ = put_message(STATUS_DETAILS, &mut status, |any| {
                put_bytes(ANY_TYPE_URL, b"type.googleapis.com/google.rpc.RetryInfo", any);
                put_message(ANY_VALUE, any, |info| {
                    put_message(RETRY_INFO_DELAY, info, |delay| {
                        put_number(DURATION_SECONDS, retry.as_secs().max(1), delay);
                        Ok::<(), Infallible>(())
                    })
                })
            });
        }
        status
    }

    fn headers(&self) -> HeaderMap {
        let mut headers = HeaderMap::new();
        headers.insert(STATUS, HeaderValue::from(self.code as i32));
        let text = utf8_percent_encode(&self.message, ESCAPED).to_string();
        if let Ok(text) = HeaderValue::try_from(text) {
            headers.insert(MESSAGE, text);
        }
        let details = BASE64_STANDARD_NO_PAD.encode(self.to_protobuf());
        if let Ok(details) = HeaderValue::try_from(details) {
            headers.insert(DETAILS, details);
        }
        headers
    }
}

impl From<Failure> for Status {
    fn from(failure: Failure) -> Status {
        let code = match failure.status() {
            StatusCode::PAYLOAD_TOO_LARGE => Code::ResourceExhausted,
            StatusCode::UNSUPPORTED_MEDIA_TYPE => Code::Unimplemented,
            StatusCode::SERVICE_UNAVAILABLE => Code::Unavailable,
            _ => Code::InvalidArgument,
        };
        Status { code, message: failure.to_string(), retry: failure.retry_after() }
    }
}

const STATUS: HeaderName = HeaderName::from_static("grpc-status");
const MESSAGE: HeaderName = HeaderName::from_static("grpc-message");
const DETAILS: HeaderName = HeaderName::from_static("grpc-status-details-bin");
const ENCODING: HeaderName = HeaderName::from_static("grpc-encoding");
const ACCEPTED: HeaderName = HeaderName::from_static("grpc-accept-encoding");
const CONTENT_TYPE: HeaderValue = HeaderValue::from_static("application/grpc");

/// Reads a call's single message, which has at most `bytes_max` bytes, both before and after decompression.
///
/// # Errors
/// If the message is too long, incomplete or compressed in an unknown way, or there is no memory for it.
pub(super) async fn receive(
    submit: &Submit,
    request: Request,
    bytes_max: usize,
) -> Result<(body::Body, Room), Failure> {
    let (head, body) = request.into_parts();
    let (mut bytes, room) = body::read(submit, &head, body, bytes_max + PREFIX_BYTES).await?;
    let malformed = || Failure::Invalid("the call must contain exactly one complete message".to_owned());
    let (prefix, message) = bytes.split_first_chunk::<PREFIX_BYTES>().ok_or_else(malformed)?;
    let [compressed, length @ ..] = *prefix;
    if u32::from_be_bytes(length) as usize != message.len() {
        return Err(malformed());
    }
    let encoding_name = head.headers.get(ENCODING).and_then(|name| name.to_str().ok()).unwrap_or_default();
    let encoding = match compressed {
        UNCOMPRESSED => Some(Encoding::Identity),
        COMPRESSED => Encoding::from_name(encoding_name).filter(|encoding| *encoding != Encoding::Identity),
        _ => return Err(malformed()),
    };
    let encoding = encoding.ok_or(Failure::Unsupported("`grpc-encoding` must be gzip, zstd, snappy or identity"))?;
    bytes.drain(..PREFIX_BYTES);
    Ok((body::Body::new(bytes, encoding, bytes_max), room))
}

/// The response to a successful call.
pub(crate) fn respond(message: &[u8]) -> Response {
    let mut framed = Vec::with_capacity(PREFIX_BYTES + message.len());
    framed.push(UNCOMPRESSED);
    framed.extend_from_slice(&(message.len() as u32).to_be_bytes());
    framed.extend_from_slice(message);
    // The message is followed by trailers that report success.
    let trailers = HeaderMap::from_iter([(STATUS, HeaderValue::from(0))]);
    let frames = [Frame::data(Bytes::from(framed)), Frame::trailers(trailers)].map(Ok::<_, Infallible>);
    let mut response = Response::new(Body::new(StreamBody::new(futures::stream::iter(frames))));
    response.headers_mut().extend([(header::CONTENT_TYPE, CONTENT_TYPE), accept_encoding_header()]);
    response
}

impl IntoResponse for Status {
    fn into_response(self) -> Response {
        let mut headers = self.headers();
        headers.extend([(header::CONTENT_TYPE, CONTENT_TYPE), accept_encoding_header()]);
        (StatusCode::OK, headers).into_response()
    }
}

/// True if the request is a gRPC call.
pub(crate) fn is_call(request: &Request) -> bool {
    request.headers().get(header::CONTENT_TYPE).is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"))
}

/// The response for a path that no service handles.
pub(crate) fn unimplemented(request: &Request) -> Response {
    if is_call(request) {
        Status::new(Code::Unimplemented, format!("no such method: {}", request.uri().path())).into_response()
    } else {
        (StatusCode::UNSUPPORTED_MEDIA_TYPE, "this address only serves gRPC\n").into_response()
    }
}

fn accept_encoding_header() -> (HeaderName, HeaderValue) {
    (ACCEPTED, HeaderValue::from_static("identity,gzip,zstd,snappy"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_is_written_as_others_read_it() {
        let status =
            Status { code: Code::Unavailable, message: "voll: 100 %, é".into(), retry: Some(Duration::from_secs(10)) };
        let headers = status.headers();
        assert_eq!(headers[STATUS], "14");
        assert_eq!(headers[MESSAGE], "voll: 100 %25, %C3%A9");
        let expected = b"\x08\x0e\x12\x0fvoll: 100 %, \xc3\xa9\x1a\x30\x0a\x28type.googleapis.com/google.rpc.RetryInfo\x12\x04\x0a\x02\x08\x0a";
        assert_eq!(status.to_protobuf(), expected);
        assert_eq!(BASE64_STANDARD_NO_PAD.decode(&headers[DETAILS]).unwrap(), expected);
    }
}
