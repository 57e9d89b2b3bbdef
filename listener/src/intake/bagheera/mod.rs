//! `POST /submit/{logger}` and `POST /submit/{logger}/{id}`, in the style of Mozilla's Bagheera server, for clients
//! that cannot send datagrams. The body is Metlog JSON: one message, an array, or one message per line. The content
//! type is ignored, so that browsers' `sendBeacon` works.
//!
//! 201 means journaled and synced; the body is the id. The logger in the URL applies to every message. A supplied id
//! becomes the `submit_id` field; the same document with the same id is not stored again while it is remembered.
//!
//! A *document* is the body of one request, and an *item* is the JSON text of one of its messages. For example:
//!
//! ```text
//! POST /submit/shop/7   {"type":"click"}
//! is journaled as       {"type":"click","logger":"shop","submit_id":"7"}
//! ```
mod repeats;

pub(crate) use repeats::Repeats;

use super::body::{Body, split_within};
use super::cors::{self, PREFLIGHT_SECONDS};
use super::failure::{Failure, Reasons, Unavailable};
use super::peer::peer_of;
use super::response::{own_refusal, refusal};
use super::submit::{Room, Submit};
use crate::clock::wall_seconds;
use crate::config::submit::SubmitConfig;
use crate::pipeline::Trust;
use axum::Router;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::any;
use metlog_formats::metlog_json;
use percent_encoding::percent_decode_str;
use repeats::Begun;
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;

/// Maximum body size after decompression.
const BODY_BYTES_MAX: usize = 1 << 20;
/// Maximum messages per request.
const ITEMS_MAX: usize = 20_000;
/// Maximum length of the logger name in the URL, in bytes.
const LOGGER_BYTES_MAX: usize = 255;
/// Maximum id length, in bytes.
const ID_BYTES_MAX: usize = 64;
/// Retry delay if the same document is already in flight.
const UNDER_WAY_WAIT: Duration = Duration::from_secs(1);

/// The state that the handlers share: permissions, and recent submissions.
#[derive(Debug, Clone)]
struct Intake {
    submit: Submit,
    config: Arc<SubmitConfig>,
    repeats: Repeats,
}

/// This intake's routes; none if it is disabled.
pub(crate) fn router(submit: Submit, config: Arc<SubmitConfig>, repeats: Repeats) -> Router {
    if !config.is_on() {
        return Router::new();
    }
    let intake = Intake { submit, config, repeats };
    crate::intake::openapi::SUBMIT
        .register(Router::new(), Router::route, [("/submit/{*rest}", any(answer))])
        .with_state(intake)
}

/// Handles every method: checks the origin of a web page, dispatches, and adds the CORS headers to the response.
async fn answer(State(intake): State<Intake>, request: Request) -> Response {
    let origin = match intake.config.allow_origin(request.headers()) {
        Ok(origin) => origin,
        Err(denied) => {
            let failure = Failure::from(denied);
            intake.submit.note_refusal(Reasons::GENERAL, peer_of(&request), request.uri().path(), &failure);
            return own_refusal(failure);
        }
    };
    let mut response = match *request.method() {
        Method::OPTIONS => preflight(origin.is_some()),
        Method::POST | Method::PUT => {
            let posted = intake.submit.attempt(Reasons::GENERAL, request, |request| intake.post(request)).await;
            posted.unwrap_or_else(own_refusal)
        }
        _ => refusal(StatusCode::FORBIDDEN, "only POST and PUT are allowed here: nothing can be read or deleted"),
    };
    cors::allow(response.headers_mut(), origin);
    response
}

/// Answers a browser's CORS preflight, which asks whether a page may post. Only an allowed origin gets this far.
fn preflight(has_origin: bool) -> Response {
    if !has_origin {
        return refusal(StatusCode::FORBIDDEN, "OPTIONS is only supported for CORS preflight requests");
    }
    let headers = [
        (header::ACCESS_CONTROL_ALLOW_METHODS, "POST, PUT"),
        (header::ACCESS_CONTROL_ALLOW_HEADERS, "Content-Type, Content-Encoding, Authorization"),
        (header::ACCESS_CONTROL_MAX_AGE, PREFLIGHT_SECONDS),
    ];
    (StatusCode::NO_CONTENT, headers).into_response()
}

impl Intake {
    /// Handles a POST or PUT: journals the body's messages, unless the same document was accepted before.
    async fn post(&self, request: Request) -> Result<Response, Failure> {
        let (logger, id) = address(request.uri().path()).map_err(Failure::NotFound)?;
        self.config.allow(&logger, request.headers(), wall_seconds())?;
        let source = peer_of(&request);
        let (body, mut room) = Body::read(&self.submit, request, BODY_BYTES_MAX).await?;
        let body = body.into_text(&mut room)?;
        let items: Vec<_> = split_within(&body, ITEMS_MAX, &mut room)?.into_iter().map(<[u8]>::to_vec).collect();
        if items.is_empty() {
            return Err(Failure::Empty);
        }
        // Only a document with an id can be recognised as a retry. `under_way` marks a new document as in flight:
        // `done` remembers the document, and dropping the mark forgets it, so that a failed request can be retried.
        let under_way = match id.as_deref() {
            None => None,
            Some(id) => match self.repeats.begin(&logger, id, &body) {
                Begun::Repeated => {
                    self.submit.refuse_many("repeated_id", items.len() as u64, source);
                    return Ok(created(id, &[]));
                }
                Begun::UnderWay => return Err(Unavailable::Busy(UNDER_WAY_WAIT).into()),
                Begun::New(under_way) => Some(under_way),
            },
        };
        drop(body);
        let ending = ending(&logger, id.as_deref());
        let items: Vec<_> = items.into_iter().map(|item| with_ending(item, &ending)).collect();
        let submit = self.submit.clone();
        let append = move |submit: &Submit, room: &mut Room| {
            room.charge(metlog_json::RECORD_CODE, items.iter().map(Vec::as_slice))?;
            submit.append_fitting(metlog_json::RECORD_CODE, &items, source, Trust::Authorised).map_err(Failure::from)
        };
        // A separate task keeps running if the client disconnects: the id of anything journaled must be remembered.
        let journaled = tokio::spawn(async move {
            let submitted = submit.run_and_confirm(room, append).await?;
            if submitted.accepted > 0
                && let Some(under_way) = under_way
            {
                under_way.done();
            }
            Ok::<_, Failure>(submitted)
        });
        let submitted = journaled.await.map_err(|_| Unavailable::Stopping)??;
        // With nothing accepted, there is no id to return, so the response lists the rejections instead.
        if submitted.accepted == 0 {
            return Ok(super::response::answer(&submitted));
        }
        Ok(created(&id.unwrap_or_else(new_id), &submitted.rejected))
    }
}

/// 201 with the id. Rejections are reported in headers, since the body is the id.
fn created(id: &str, rejected: &[(usize, &'static str)]) -> Response {
    let mut headers = HeaderMap::new();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain"));
    if let Some((_, reason)) = rejected.first() {
        headers.insert("metlog-rejected", HeaderValue::from(rejected.len()));
        headers.insert("metlog-rejected-reason", HeaderValue::from_static(reason));
    }
    (StatusCode::CREATED, headers, id.to_owned()).into_response()
}

/// Parses the logger and id from a path.
fn address(path: &str) -> Result<(String, Option<String>), &'static str> {
    let mut parts = path.strip_prefix("/submit/").unwrap_or_default().split('/');
    let logger = parts.next().unwrap_or_default();
    let logger = percent_decode_str(logger).decode_utf8().map_err(|_| "the logger is not UTF-8")?;
    if logger.is_empty() || logger.len() > LOGGER_BYTES_MAX || logger.contains(char::is_control) {
        return Err("the logger in the URL must be 1 to 255 bytes long, without control characters");
    }
    let id = parts.next().filter(|id| !id.is_empty());
    if parts.next().is_some() {
        return Err("not found: the paths are /submit/{logger} and /submit/{logger}/{id}");
    }
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.');
    match id {
        Some(id) if id.len() > ID_BYTES_MAX || !id.bytes().all(is_allowed) => {
            Err("the ID must be 1 to 64 characters from a-z A-Z 0-9 - _ ., such as a UUID")
        }
        id => Ok((logger.into_owned(), id.map(str::to_owned))),
    }
}

/// The suffix that replaces each message's closing `}`, to add the logger and the id. The suffix overrides the
/// message's own logger, because the last of duplicate keys wins.
fn ending(logger: &str, id: Option<&str>) -> Vec<u8> {
    let mut ending = format!("\"logger\":{}", json!(logger));
    if let Some(id) = id {
        ending.push_str(&format!(",\"submit_id\":{}", json!(id)));
    }
    ending.push('}');
    ending.into_bytes()
}

/// Appends the members in `ending` to a message. Text that is not a JSON object is left unchanged, and is rejected
/// later. The suffix cannot repair text with a missing bracket, since it starts with a comma and a quote.
fn with_ending(mut item: Vec<u8>, ending: &[u8]) -> Vec<u8> {
    let end = item.trim_ascii_end().len();
    let Some(inner) = item[..end].strip_suffix(b"}") else { return item };
    if !metlog_json::is_json(&item) {
        return item;
    }
    let kept = inner.trim_ascii_end().len();
    let is_empty = item[..kept].trim_ascii() == b"{";
    item.truncate(kept);
    if !is_empty {
        item.push(b',');
    }
    item.extend_from_slice(ending);
    item
}

/// A random UUID, version 4.
fn new_id() -> String {
    // The bits of `xxxxxxxx-xxxx-Vxxx-Nxxx-xxxxxxxxxxxx` that are not random: V is the version, and the top two bits of
    // N are the variant.
    const FIXED_MASK: u128 = 0x00000000_0000_f000_c000_000000000000;
    const VERSION_AND_VARIANT: u128 = 0x00000000_0000_4000_8000_000000000000;
    let random = u128::from_be_bytes(rand::random::<[u8; 16]>());
    let uuid = (random & !FIXED_MASK) | VERSION_AND_VARIANT;
    let hex = format!("{uuid:032x}");
    [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-")
}

#[cfg(test)]
mod tests;
