//! Scribe: the `Log` call over framed Thrift in the binary protocol. The reply is OK when all entries are on disk, and
//! TRY_LATER when none is.
//!
//! A *frame* is a 4-byte length followed by one call or reply. A call has a header, with the name of the method and a
//! sequence number that the reply repeats, and then the arguments. The one argument of `Log` is a list of entries,
//! which is journaled as it is.
use super::{REQUEST_BYTES_MAX, RequestFormat, Unreadable, take};
use crate::intake::body::Body;
use crate::intake::failure::{Failure, Reasons, Unavailable};
use crate::intake::inflate::Encoding;
use crate::intake::service::{Server, Service};
use crate::intake::submit::uploads::Upload;
use crate::intake::submit::{BUSY_WAIT, Room, Submit};
use futures::FutureExt;
use metlog_formats::scribe;
use metlog_formats::thrift::write::{Writer, call, code};
use metlog_formats::thrift::{Binary, Call, Error, FieldType, Protocol};
use metlog_net::Stream;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

/// This server's entry in `SERVERS`.
pub(crate) static SCRIBE: Server = Server { key: "scribe", name: "listener.scribe", default_port: 1463, service };

/// The entry in `SERVERS` for a second Scribe server, on the collector port of the Milo tracer.
pub(crate) static MILO: Server = Server { key: "milo", name: "listener.milo", default_port: 2100, service };

/// Maximum wait for the next call.
const IDLE: Duration = Duration::from_secs(600);
/// Timeout for receiving the rest of a call once it has started, and for writing its reply.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);
// The result codes of `Log`.
const OK: i32 = 0;
const TRY_LATER: i32 = 1;
// Thrift's exception codes.
const UNKNOWN_METHOD: i32 = 1;
const PROTOCOL_ERROR: i32 = 7;

// Thrift field IDs: the argument of `Log`, the return value of any call, and the fields of an exception.
const LOG_ENTRIES: i16 = 1;
const RETURN_VALUE: i16 = 0;
const EXCEPTION_MESSAGE: i16 = 1;
const EXCEPTION_KIND: i16 = 2;
/// The bit that is set in the first byte of a call with a strict header, which starts with the protocol's version.
const STRICT_BIT: u8 = 0x80;

/// The size of the length that precedes each frame.
const LENGTH_BYTES: usize = 4;
/// The memory that is reserved before a frame is read.
const FIRST_BYTES: usize = 64 << 10;
/// A frame's buffer doubles as data arrives, starting at this size.
const STEP_BYTES_MIN: usize = 16 << 10;
/// The number of copies of a call in memory: its frame, its journal record and its rows.
const COPIES: usize = 3;

/// Tells `take`, which journals the requests of all tracing protocols, how to check and count a list of entries.
const LOG: RequestFormat = RequestFormat {
    code: scribe::CODE,
    reasons: Reasons { unreadable: "scribe_unreadable", ..Reasons::GENERAL },
    has_spans: scribe::has_spans,
    to_journal: |bytes| if scribe::is_list(&bytes) { Ok(bytes) } else { Err(Unreadable::Scribe) },
};

/// The handler that the server runs for each connection.
fn service(submit: Submit) -> Service {
    Service::Stream(Arc::new(move |stream, peer| {
        let submit = submit.clone();
        async move {
            if let Err(error) = serve(stream, peer, submit).await {
                tracing::debug!("listener.scribe from {peer}: {error}");
            }
        }
        .boxed()
    }))
}

/// Serves a connection's calls one after another. Returns `Ok` if the client closes the connection or stays idle, and
/// an error if the connection must be cut.
async fn serve(mut stream: Stream, peer: SocketAddr, submit: Submit) -> std::io::Result<()> {
    let note_refusal = |failure: &Failure| submit.note_refusal(LOG.reasons, Some(peer), "Log", failure);
    loop {
        let Ok(length) = timeout(IDLE, stream.read_u32()).await else { return Ok(()) };
        let length = match length {
            Ok(length) => length as usize,
            Err(error) if error.kind() == std::io::ErrorKind::UnexpectedEof => return Ok(()),
            Err(error) => return Err(error),
        };
        let call = take_call(&mut stream, length, peer, &submit).await;
        let Taken { frame, outcome } = call.inspect_err(note_refusal).map_err(std::io::Error::other)?;
        let response = match outcome.inspect_err(note_refusal) {
            Ok(response) => response,
            Err(failure) if failure.retry_after().is_some() => Reply::Result(TRY_LATER),
            Err(Failure::Invalid(_)) => Reply::Exception(PROTOCOL_ERROR, "bad arguments".to_owned()),
            Err(failure) => Reply::Exception(PROTOCOL_ERROR, failure.to_string()),
        };
        reply(&mut stream, &frame, response).await?;
    }
}

/// A frame is not this long, so its sender speaks another protocol.
const OTHER_PROTOCOL_BYTES_MIN: usize = 0x0A00_0000;

/// A call that can be answered.
struct Taken {
    /// At least the call's header.
    frame: Vec<u8>,
    outcome: Result<Reply, Failure>,
}

/// Reads a call whose frame has this length, and journals its entries. An error ends the connection without a reply.
async fn take_call(stream: &mut Stream, length: usize, peer: SocketAddr, submit: &Submit) -> Result<Taken, Failure> {
    // The first bytes of TLS, and of any text such as HTTP's, read as such a length.
    if length >= OTHER_PROTOCOL_BYTES_MIN {
        return Err(Failure::NotFound("this address takes only Scribe's framed Thrift"));
    }
    if length > REQUEST_BYTES_MAX {
        return Err(Failure::TooLong(REQUEST_BYTES_MAX));
    }
    let can_fit = length <= submit.body_bytes_max();
    let room = if can_fit { submit.begin(FIRST_BYTES).map_err(Failure::from) } else { Err(Failure::OverBudget) };
    let mut room = match room {
        Ok(room) => room,
        // If there is no memory for the call, skip its bytes, so that replies still match their calls.
        Err(failure) => return Ok(Taken { frame: in_time(skip_frame(stream, length)).await?, outcome: Err(failure) }),
    };
    let upload = submit.uploads.begin(Some(peer.ip()));
    let frame = in_time(read(stream, length, &mut room, upload)).await?.ok_or(Unavailable::Busy(BUSY_WAIT))?;
    let outcome = match method(&frame).map_err(|error| Failure::Invalid(error.reason().to_owned()))? {
        Method::Unknown => Ok(Reply::Exception(UNKNOWN_METHOD, "unknown method".to_owned())),
        Method::Log { start, end } => {
            let entries = Body::new(frame[start..end].to_vec(), Encoding::Identity, REQUEST_BYTES_MAX);
            let taken = take(submit, LOG, entries, Some(peer), room).await;
            // Reply OK even if some entries were rejected: those are counted, and a retry would be rejected too.
            taken.map(|_| Reply::Result(OK))
        }
    };
    Ok(Taken { frame, outcome })
}

/// Waits for the rest of a call, for at most [`CALL_TIMEOUT`].
async fn in_time<T>(reading: impl Future<Output = std::io::Result<T>>) -> Result<T, Failure> {
    let read = timeout(CALL_TIMEOUT, reading).await.unwrap_or_else(|elapsed| Err(elapsed.into()));
    read.map_err(|error| Failure::CutOff(format!("the call did not arrive whole: {error}")))
}

/// Bytes kept from the head of a call that is skipped.
const HEAD_BYTES: usize = 256;

/// Skips a frame of this length, and returns its first bytes, which a reply needs.
async fn skip_frame(stream: &mut Stream, length: usize) -> std::io::Result<Vec<u8>> {
    let mut head = vec![0; length.min(HEAD_BYTES)];
    stream.read_exact(&mut head).await?;
    let mut remaining = length - head.len();
    let mut discarded = [0; 4096];
    while remaining > 0 {
        let wanted = remaining.min(discarded.len());
        remaining -= stream.read_exact(&mut discarded[..wanted]).await?;
    }
    Ok(head)
}

/// Reads a frame, reserving memory as data arrives; `None` if there is no memory. `room` is the call's reservation.
/// `upload` also counts the bytes against the client's address, so that one stalled client cannot take all memory.
async fn read(
    stream: &mut Stream,
    length: usize,
    room: &mut Room,
    mut upload: Upload<'_>,
) -> std::io::Result<Option<Vec<u8>>> {
    let mut frame = Vec::new();
    while frame.len() < length {
        let step = (length - frame.len()).min(frame.len().max(STEP_BYTES_MIN));
        if !upload.resize(frame.len() + step) || room.grow(frame.len() + step).is_err() {
            return Ok(None);
        }
        let at = frame.len();
        frame.resize(at + step, 0);
        stream.read_exact(&mut frame[at..]).await?;
    }
    if room.grow(COPIES * length).is_err() {
        return Ok(None);
    }
    Ok(Some(frame))
}

enum Method {
    /// A `Log` call, with the byte range of its list of entries in the frame.
    Log {
        start: usize,
        end: usize,
    },
    Unknown,
}

/// Finds out which method a frame calls.
fn method(frame: &[u8]) -> Result<Method, Error> {
    let mut reader = Binary::new(frame);
    if reader.call()?.name != b"Log" {
        return Ok(Method::Unknown);
    }
    let mut last_field_id = 0;
    while let Some((id, kind)) = reader.field(&mut last_field_id)? {
        let start = frame.len() - reader.rest().len();
        reader.skip(kind)?;
        if (id, kind) == (LOG_ENTRIES, FieldType::List) {
            return Ok(Method::Log { start, end: frame.len() - reader.rest().len() });
        }
    }
    Err(Error::Malformed)
}

/// The reply to a call: a result code, or an exception with its code and message.
enum Reply {
    Result(i32),
    Exception(i32, String),
}

/// Replies to the call that `frame` begins with, using the same kind of header (strict or not).
async fn reply(stream: &mut Stream, frame: &[u8], response: Reply) -> std::io::Result<()> {
    let Ok(Call { name, sequence, .. }) = Binary::new(frame).call() else {
        return Err(std::io::Error::other("the call has no header"));
    };
    let is_strict = frame.first().is_some_and(|first| first & STRICT_BIT != 0);
    let mut writer = Writer::default();
    // A placeholder for the frame's length, which is filled in below.
    writer.i32(0);
    match response {
        Reply::Result(result) => {
            writer.call(name, call::REPLY, sequence, is_strict).field(code::I32, RETURN_VALUE).i32(result);
        }
        Reply::Exception(kind, text) => {
            writer.call(name, call::EXCEPTION, sequence, is_strict);
            writer
                .field(code::BYTES, EXCEPTION_MESSAGE)
                .string(text.as_bytes())
                .field(code::I32, EXCEPTION_KIND)
                .i32(kind);
        }
    }
    let mut bytes = std::mem::take(&mut writer.stop().bytes);
    let length = (bytes.len() - LENGTH_BYTES) as u32;
    bytes[..LENGTH_BYTES].copy_from_slice(&length.to_be_bytes());
    timeout(CALL_TIMEOUT, stream.write_all(&bytes)).await?
}
