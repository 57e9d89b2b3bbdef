//! Reads request bodies within the memory budget.
use super::failure::Failure;
use super::submit::{BUSY_WAIT, Room, Submit, Unavailable};
use axum::body::Body;
use axum::extract::ConnectInfo;
use axum::http::header;
use axum::http::request::Parts;
use futures::StreamExt;
use std::net::SocketAddr;

/// Memory taken before any of the body has arrived. `Content-Length` is only a claim: a few clients that announce large
/// bodies and send nothing must not lock out the others.
const FIRST_BYTES: usize = 1 << 10;

/// Reads a body of at most `bytes_max`. It takes memory for requests as it arrives.
///
/// # Errors
/// [`Failure`].
pub async fn read(submit: &Submit, head: &Parts, body: Body, bytes_max: usize) -> Result<(Vec<u8>, Room), Failure> {
    let length =
        head.headers.get(header::CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse::<usize>().ok());
    let check = |bytes: usize| match bytes {
        _ if bytes > bytes_max => Err(Failure::TooLong(bytes_max)),
        _ if bytes > submit.body_bytes_max() => Err(Failure::OverBudget),
        _ => Ok(()),
    };
    check(length.unwrap_or_default())?;
    let mut room = submit.begin(FIRST_BYTES)?;
    let mut upload = submit.uploads.begin(head.extensions.get::<ConnectInfo<SocketAddr>>().map(|peer| peer.ip()));
    let mut bytes = Vec::new();
    let mut frames = body.into_data_stream();
    while let Some(frame) = frames.next().await {
        let frame = frame.map_err(|error| Failure::Invalid(error.to_string()))?;
        check(bytes.len() + frame.len())?;
        if bytes.len() + frame.len() > bytes.capacity() {
            let needed = bytes.len() + frame.len();
            let capacity = (2 * needed).min(length.unwrap_or(bytes_max.min(submit.body_bytes_max()))).max(needed);
            if !upload.resize(capacity) {
                return Err(Unavailable::Busy(BUSY_WAIT).into());
            }
            room.grow(capacity)?;
            bytes.reserve_exact(capacity - bytes.len());
        }
        bytes.extend_from_slice(&frame);
    }
    Ok((bytes, room))
}
