//! `POST /api/messages`: Metlog JSON over HTTP, for clients that want a response: one message, an array, or lines.
//! With the parameter `format`, the body is any other kind of log.
//!
//! 200 means that the accepted messages are journaled and synced: they survive a kill and a power cut, and are stored
//! once. The body says how many were accepted, and which were not and why.
use super::bagheera;
use super::body::{self, Unread};
use super::convert::{self, Unconverted};
use super::inflate::{Encoding, Refused, UNSUPPORTED, inflate};
use super::remote_write::{self, ActiveSeries};
use super::split::{self, Unsplit};
use super::submit::{Room, SEND_LESS, Submit, Submitted, TOO_LARGE, Unavailable};
use crate::config::submit::SubmitConfig;
use crate::pipeline::{Source, Trust};
use crate::undated::Protocol;
use axum::Router;
use axum::extract::connect_info::ConnectInfo;
use axum::extract::{Request, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use metlog_formats::metlog_json;
use metlog_logs::parse::{Counts, Parser};
use serde_json::json;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// Maximum body size after decompression.
pub(super) const BODY_BYTES_MAX: usize = 20 << 20;
/// Maximum messages per request.
const ITEMS_MAX: usize = 1_000_000;
/// Copies of a body in memory: itself, its journal record and its rows.
const COPIES: usize = 3;
/// Memory per message beside its text: its place in the body, its source and its outcome.
const ITEM_BYTES: usize = 80;
/// The response to what Fluent Bit sends by default.
const NO_MESSAGEPACK: &str = "MessagePack is not supported: send JSON or lines of text";
/// The response to any other path.
const NOT_FOUND: &str = "not found: send messages to /api/messages; /api at the web UI's address lists all paths";
/// Maximum number of rejections listed individually.
const LISTED_MAX: usize = 100;

/// This intake's routes.
pub fn router(submit: Submit, config: Arc<SubmitConfig>, series: Arc<ActiveSeries>) -> Router {
    let methods = post(messages).fallback(|| async {
        let answer = refusal(StatusCode::METHOD_NOT_ALLOWED, "POST Metlog JSON: one message, an array, or lines");
        ([(header::ALLOW, "POST")], answer).into_response()
    });
    let samples = remote_write::methods(submit.clone(), Arc::clone(&config), series);
    super::openapi::MESSAGES
        .register(Router::new(), Router::route, [("/api/messages", methods), ("/api/v1/write", samples)])
        .with_state((submit.clone(), Arc::clone(&config)))
        .merge(super::shippers::router(submit.clone(), Arc::clone(&config)))
        .merge(bagheera::router(submit, config))
        .fallback(|| async { refusal(StatusCode::NOT_FOUND, NOT_FOUND) })
}

pub(super) fn refusal(status: StatusCode, message: &str) -> Response {
    (status, axum::Json(json!({"error": {"kind": "request", "message": message}}))).into_response()
}

fn later(status: StatusCode, message: &str, wait: Duration) -> Response {
    ([(header::RETRY_AFTER, wait.as_secs().max(1).to_string())], refusal(status, message)).into_response()
}

async fn messages(State((submit, config)): State<(Submit, Arc<SubmitConfig>)>, request: Request) -> Response {
    if let Err(denied) = config.allow_any(request.headers(), bagheera::now_seconds()) {
        return bagheera::refused(denied);
    }
    let source = peer_of(&request);
    let counts = Arc::new(OnceLock::<(Counts, u64)>::new());
    let counted = Arc::clone(&counts);
    let submitted = async {
        let options = convert::options(request.uri().query().unwrap_or_default())?;
        if request.headers().get(header::CONTENT_TYPE).is_some_and(|kind| kind == "application/msgpack") {
            return Err(Failed::Permanent(StatusCode::UNSUPPORTED_MEDIA_TYPE, NO_MESSAGEPACK.to_owned()));
        }
        let (body, room) = Body::read(&submit, request, BODY_BYTES_MAX).await?;
        let journal = move |submit: &Submit, room: &mut Room| {
            let text = body.into_text(room)?;
            let converted: (Vec<Vec<u8>>, Parser);
            let items = match options {
                None => split_within(&text, ITEMS_MAX, room)?,
                Some(options) => {
                    converted = convert::messages(text, options, ITEMS_MAX, room)?;
                    counted.get_or_init(|| (converted.1.counts, converted.1.undated()));
                    converted.0.iter().map(Vec::as_slice).collect()
                }
            };
            Ok::<_, Failed>(submit.journal(metlog_json::RECORD_CODE, items.into_iter(), source, Trust::Signature)?)
        };
        submit.submit_with(room, journal).await
    };
    let outcome = submitted.await;
    let (counts, undated) = counts.get().copied().filter(|_| outcome.is_ok()).unwrap_or_default();
    submit.ingest.undated.add(Protocol::Http, source, undated);
    let warnings = convert::warnings(&counts);
    outcome.map_or_else(IntoResponse::into_response, |submitted| answer(&submitted, &warnings))
}

/// The sender of a request.
pub(super) fn peer_of(request: &Request) -> Source {
    request.extensions().get::<ConnectInfo<SocketAddr>>().map(|ConnectInfo(address)| *address)
}

/// Why no part of a request was accepted.
#[derive(Debug)]
pub(super) enum Failed {
    /// It would fail again.
    Permanent(StatusCode, String),
    /// It can be retried.
    Unavailable(Unavailable),
}

impl Failed {
    fn too_long(bytes_max: usize) -> Failed {
        Failed::Permanent(StatusCode::PAYLOAD_TOO_LARGE, format!("the body exceeds {bytes_max} bytes"))
    }
}

impl From<Unavailable> for Failed {
    fn from(unavailable: Unavailable) -> Failed {
        match unavailable {
            TOO_LARGE => Failed::Permanent(StatusCode::PAYLOAD_TOO_LARGE, SEND_LESS.to_owned()),
            _ => Failed::Unavailable(unavailable),
        }
    }
}

impl From<Unsplit> for Failed {
    fn from(unsplit: Unsplit) -> Failed {
        let status = match unsplit {
            Unsplit::TooMany(_) => StatusCode::PAYLOAD_TOO_LARGE,
            _ => StatusCode::BAD_REQUEST,
        };
        Failed::Permanent(status, unsplit.to_string())
    }
}

impl From<Unconverted> for Failed {
    fn from(unconverted: Unconverted) -> Failed {
        match unconverted {
            Unconverted::Unavailable(unavailable) => unavailable.into(),
            Unconverted::TooLarge => Failed::Permanent(StatusCode::PAYLOAD_TOO_LARGE, unconverted.to_string()),
            _ => Failed::Permanent(StatusCode::BAD_REQUEST, unconverted.to_string()),
        }
    }
}

impl IntoResponse for Failed {
    fn into_response(self) -> Response {
        match self {
            Failed::Permanent(status, message) => refusal(status, &message),
            Failed::Unavailable(unavailable) => retry_later(unavailable),
        }
    }
}

/// A request's body, as it was sent.
pub(super) struct Body {
    bytes: Vec<u8>,
    encoding: Encoding,
    bytes_max: usize,
}

impl Body {
    /// Reads a body that has at most `bytes_max`, both before and after decompression.
    pub(super) async fn read(submit: &Submit, request: Request, bytes_max: usize) -> Result<(Body, Room), Failed> {
        let (head, body) = request.into_parts();
        let encoding = Encoding::from_headers(&head.headers)
            .ok_or_else(|| Failed::Permanent(StatusCode::UNSUPPORTED_MEDIA_TYPE, UNSUPPORTED.to_owned()))?;
        let (bytes, room) = body::read(submit, &head, body, bytes_max).await.map_err(|unread| match unread {
            Unread::TooLong => Failed::too_long(bytes_max),
            Unread::Unavailable(unavailable) => unavailable.into(),
            Unread::Broken(why) => Failed::Permanent(StatusCode::BAD_REQUEST, why),
        })?;
        Ok((Body { bytes, encoding, bytes_max }, room))
    }

    /// A body that is compressed with Snappy, although no header says so.
    pub(super) fn of_snappy(bytes: Vec<u8>, bytes_max: usize) -> Body {
        Body { bytes, encoding: Encoding::Snappy, bytes_max }
    }

    /// True if `Content-Encoding` names Snappy.
    pub(super) fn is_snappy(&self) -> bool {
        self.encoding == Encoding::Snappy
    }

    /// Decompresses it, and reserves the memory to journal it.
    pub(super) fn into_bytes(self, room: &mut Room) -> Result<Vec<u8>, Failed> {
        let body = inflate(self.encoding, self.bytes, self.bytes_max, room).map_err(|refused| match refused {
            Refused::TooLong => Failed::too_long(self.bytes_max),
            Refused::Unavailable(unavailable) => unavailable.into(),
            Refused::Invalid(why) => {
                Failed::Permanent(StatusCode::BAD_REQUEST, format!("the body cannot be decompressed: {why}"))
            }
        })?;
        room.reach(COPIES * body.len())?;
        Ok(body)
    }

    /// The same, as UTF-8.
    pub(super) fn into_text(self, room: &mut Room) -> Result<Vec<u8>, Failed> {
        self.into_bytes(room).map(split::to_utf8)
    }
}

/// Splits a body into messages, and reserves the memory to journal them.
pub(super) fn split_within<'t>(text: &'t [u8], items_max: usize, room: &mut Room) -> Result<Vec<&'t [u8]>, Failed> {
    let items = split::messages(text, items_max)?;
    room.reach(COPIES * text.len() + ITEM_BYTES * items.len())?;
    Ok(items)
}

/// Responds that nothing was accepted, and when to retry.
pub(super) fn retry_later(unavailable: Unavailable) -> Response {
    match unavailable {
        TOO_LARGE => refusal(StatusCode::PAYLOAD_TOO_LARGE, SEND_LESS),
        Unavailable::Busy(wait) => later(
            StatusCode::TOO_MANY_REQUESTS,
            "too many concurrent requests: nothing was accepted, retry later",
            wait,
        ),
        Unavailable::Full(wait) => {
            later(StatusCode::SERVICE_UNAVAILABLE, "the journal is full: nothing was accepted, retry later", wait)
        }
        Unavailable::Stopping => {
            later(StatusCode::SERVICE_UNAVAILABLE, "the listener is stopping: retry later", Duration::from_secs(5))
        }
    }
}

/// 200 if anything was accepted, or the body had no messages; 400 if all of them were refused.
pub(super) fn answer(submitted: &Submitted, warnings: &[String]) -> Response {
    let Submitted { accepted, rejected } = submitted;
    let listed: Vec<_> =
        rejected.iter().take(LISTED_MAX).map(|(at, reason)| json!({"index": at, "reason": reason})).collect();
    let status = if *accepted == 0 && !rejected.is_empty() { StatusCode::BAD_REQUEST } else { StatusCode::OK };
    let mut body = json!({"accepted": accepted, "rejected": rejected.len(), "errors": listed});
    if !warnings.is_empty() {
        body["warnings"] = json!(warnings);
    }
    (status, axum::Json(body)).into_response()
}
