//! Reads and decompresses request bodies within the memory budget. Each request has a `Room`, a memory reservation that
//! must grow before the request's buffers do.
use super::failure::{Failure, Unavailable};
use super::inflate::{Encoding, UNSUPPORTED, inflate};
use super::split;
use super::submit::{BUSY_WAIT, Room, Submit};
use axum::body::Body as Incoming;
use axum::extract::{ConnectInfo, Request};
use axum::http::header;
use axum::http::request::Parts;
use futures::StreamExt;
use std::net::SocketAddr;

/// Maximum size after decompression of a body at `/api/messages` or from a log shipper.
pub(super) const BODY_BYTES_MAX: usize = 20 << 20;
/// Maximum messages per request at `/api/messages`.
pub(super) const ITEMS_MAX: usize = 1_000_000;
/// The number of copies of a body in memory: the body itself, its journal record and its rows.
const COPIES: usize = 3;
/// Memory per message besides its text: its position in the body, its source and its outcome.
const ITEM_BYTES: usize = 80;
/// Memory reserved before any of the body has arrived. `Content-Length` is not trusted: a few clients that announce
/// large bodies and send nothing must not lock out the others.
const FIRST_BYTES: usize = 1 << 10;

/// A request's body, as it was sent.
pub(super) struct Body {
    bytes: Vec<u8>,
    encoding: Encoding,
    bytes_max: usize,
}

impl Body {
    /// Reads a body that has at most `bytes_max` bytes, both before and after decompression.
    pub(super) async fn read(submit: &Submit, request: Request, bytes_max: usize) -> Result<(Body, Room), Failure> {
        let (head, body) = request.into_parts();
        let encoding = Encoding::from_headers(&head.headers).ok_or(Failure::Unsupported(UNSUPPORTED))?;
        let (bytes, room) = read(submit, &head, body, bytes_max).await?;
        Ok((Body { bytes, encoding, bytes_max }, room))
    }

    /// A body whose encoding is not given by `Content-Encoding`.
    pub(super) fn new(bytes: Vec<u8>, encoding: Encoding, bytes_max: usize) -> Body {
        Body { bytes, encoding, bytes_max }
    }

    /// True if no bytes were sent.
    pub(super) fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// True if `Content-Encoding` names Snappy.
    pub(super) fn is_snappy(&self) -> bool {
        self.encoding == Encoding::Snappy
    }

    /// Decompresses the body.
    pub(super) fn inflate(self, room: &mut Room) -> Result<Vec<u8>, Failure> {
        inflate(self.encoding, self.bytes, self.bytes_max, room)
    }

    /// Decompresses the body, and reserves the memory to journal it.
    pub(super) fn into_bytes(self, room: &mut Room) -> Result<Vec<u8>, Failure> {
        let body = self.inflate(room)?;
        room.grow(COPIES * body.len())?;
        Ok(body)
    }

    /// Like [`Body::into_bytes`], and also converts UTF-16 to UTF-8.
    pub(super) fn into_text(self, room: &mut Room) -> Result<Vec<u8>, Failure> {
        self.into_bytes(room).map(split::to_utf8)
    }
}

/// Splits a body into messages, and reserves the memory to journal them.
pub(super) fn split_within<'t>(text: &'t [u8], items_max: usize, room: &mut Room) -> Result<Vec<&'t [u8]>, Failure> {
    let items = split::messages(text, items_max)?;
    room.grow(COPIES * text.len() + ITEM_BYTES * items.len())?;
    Ok(items)
}

/// Reads a body of at most `bytes_max`, and reserves memory as the bytes arrive.
///
/// # Errors
/// If the body is too long or incomplete, or there is no memory for it.
pub(crate) async fn read(
    submit: &Submit,
    head: &Parts,
    body: Incoming,
    bytes_max: usize,
) -> Result<(Vec<u8>, Room), Failure> {
    let length =
        head.headers.get(header::CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse::<usize>().ok());
    let check = |bytes: usize| {
        if bytes > bytes_max {
            Err(Failure::TooLong(bytes_max))
        } else if bytes > submit.body_bytes_max() {
            Err(Failure::OverBudget)
        } else {
            Ok(())
        }
    };
    check(length.unwrap_or_default())?;
    let mut room = submit.begin(FIRST_BYTES)?;
    let mut upload = submit.uploads.begin(head.extensions.get::<ConnectInfo<SocketAddr>>().map(|peer| peer.ip()));
    let expected = length.unwrap_or(bytes_max.min(submit.body_bytes_max()));
    let reserve = |capacity: usize| -> Result<(), Failure> {
        check(capacity)?;
        if !upload.resize(capacity) {
            return Err(Unavailable::Busy(BUSY_WAIT).into());
        }
        room.grow(capacity)?;
        Ok(())
    };
    let bytes = collect(body, expected, reserve, |error| Failure::CutOff(error.to_string())).await?;
    Ok((bytes, room))
}

/// Collects a body into a buffer. Before the buffer grows, `reserve` is called with the new capacity. The capacity
/// exceeds `expected` only by bytes that have arrived.
///
/// # Errors
/// The error from `reserve`, or the result of `read_error` if the body does not arrive whole.
pub(crate) async fn collect<E>(
    body: Incoming,
    expected: usize,
    mut reserve: impl FnMut(usize) -> Result<(), E>,
    read_error: fn(axum::Error) -> E,
) -> Result<Vec<u8>, E> {
    let mut bytes = Vec::new();
    let mut frames = body.into_data_stream();
    while let Some(frame) = frames.next().await {
        let frame = frame.map_err(read_error)?;
        let needed = bytes.len() + frame.len();
        if needed > bytes.capacity() {
            // Leave room for as much again, so that the buffer seldom grows.
            let capacity = (2 * needed).min(expected).max(needed);
            reserve(capacity)?;
            bytes.reserve_exact(capacity - bytes.len());
        }
        bytes.extend_from_slice(&frame);
    }
    Ok(bytes)
}
