//! Response handling that all APIs share. A large buffered body counts against the server's memory budget for results
//! until it is sent. If a streamed body fails, the error is sent as its last line.
use axum::body::{Body, Bytes, HttpBody};
use axum::extract::{Request, State};
use axum::http::{HeaderValue, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use futures::{Stream, StreamExt, stream};
use metlog_engine::ResultBudget;
use metlog_read::error::{Error, ErrorKind};
use std::io;
use std::time::Duration;
use tokio::sync::oneshot;

/// Bodies up to this size are not counted, because the server sets other memory aside for small buffers.
const COUNTED_BYTES_MIN: u64 = 1 << 20;

/// A counted body is handed to the connection in pieces of this size.
const PIECE_BYTES: usize = 128 << 10;

/// The longest wait for the connection to take the error line of a failed stream, before the transfer is aborted.
const TAKE_WAIT_MAX: Duration = Duration::from_secs(5);
/// The time that the connection then gets to send the error line.
const SEND_WAIT: Duration = Duration::from_millis(100);

/// Bytes together with a value that is dropped when the connection is done with them. The value is a memory
/// reservation, or a channel's sender whose drop tells that the bytes were taken.
struct Keeping<T> {
    bytes: Bytes,
    _kept: T,
}

impl<T> AsRef<[u8]> for Keeping<T> {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Middleware that reserves memory for each large buffered body until the body is sent. Otherwise, clients that do not
/// read could make the server hold any number of such bodies.
pub async fn within_budget(State(budget): State<ResultBudget>, request: Request, next: Next) -> Response {
    let response = next.run(request).await;
    let Some(length) = response.body().size_hint().exact().filter(|length| *length > COUNTED_BYTES_MIN) else {
        return response;
    };
    let memory = match budget.admit(length) {
        Ok(memory) => memory,
        Err(error) => return (StatusCode::SERVICE_UNAVAILABLE, axum::Json(error.to_json())).into_response(),
    };
    let (mut head, body) = response.into_parts();
    let Ok(bytes) = axum::body::to_bytes(body, usize::MAX).await else {
        let error = Error::new(ErrorKind::Internal, "the response could not be written");
        return (StatusCode::INTERNAL_SERVER_ERROR, axum::Json(error.to_json())).into_response();
    };
    head.headers.insert(header::CONTENT_LENGTH, HeaderValue::from(length));
    // A TLS connection copies whatever it is given, so small pieces avoid a second copy of the whole body.
    let bytes = Bytes::from_owner(Keeping { bytes, _kept: memory });
    let starts = (0..bytes.len()).step_by(PIECE_BYTES);
    let pieces = starts.map(move |start| io::Result::Ok(bytes.slice(start..bytes.len().min(start + PIECE_BYTES))));
    Response::from_parts(head, Body::from_stream(stream::iter(pieces)))
}

/// Builds a streamed body from `chunks`. If the stream fails, the error is sent as a last line of JSON and the transfer
/// is aborted, so that no client mistakes the body for complete.
pub fn explained(chunks: impl Stream<Item = Result<Bytes, Error>> + Send + 'static) -> Body {
    // True if the body so far ends in the middle of a line, so that an error needs a line break before it.
    let mut is_in_line = false;
    Body::from_stream(chunks.flat_map(move |chunk| match chunk {
        Ok(chunk) => {
            is_in_line = chunk.last().map_or(is_in_line, |last| *last != b'\n');
            stream::iter([Ok(chunk)]).left_stream()
        }
        Err(error) => abort(&error, is_in_line).right_stream(),
    }))
}

fn abort(error: &Error, is_in_line: bool) -> impl Stream<Item = io::Result<Bytes>> + use<> {
    let line = format!("{}{}\n", if is_in_line { "\n" } else { "" }, error.to_json());
    let (kept, dropped) = oneshot::channel::<()>();
    let line = Bytes::from_owner(Keeping { bytes: line.into(), _kept: kept });
    let failure = async {
        // A body error closes the connection without flushing its buffer, so wait until the error line has gone out.
        let _ = tokio::time::timeout(TAKE_WAIT_MAX, dropped).await;
        tokio::time::sleep(SEND_WAIT).await;
        Err(io::Error::other("the result is truncated"))
    };
    stream::iter([Ok(line)]).chain(stream::once(failure))
}
