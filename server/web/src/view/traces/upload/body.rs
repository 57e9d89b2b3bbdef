//! Reads an uploaded file from a request, within limits. The body is a browser's form, or the file itself.
use crate::request::RequestContext;
use axum::body::{Bytes, HttpBody};
use axum::extract::Request;
use axum::http::{StatusCode, header};
use futures::StreamExt;
use memchr::memmem;
use metlog_engine::{Error, ErrorKind, ResultMemory};
use metlog_reports::number::bytes;
use std::time::Duration;
use tokio::time::timeout;

/// The size of the largest file, if the server has enough memory.
const BYTES_MAX: usize = 64 << 20;
/// The room for a form's boundaries and headers.
const FORM_BYTES: usize = 4 << 10;
/// A file takes up to this many times its size while it is converted to requests.
const CONVERSION_FACTOR: usize = 3;
/// How long a file may take to arrive, since it holds memory meanwhile.
const ARRIVAL_MAX: Duration = Duration::from_secs(300);

/// The most characters that are kept of a file's name.
const NAME_CHARACTERS_MAX: usize = 100;
/// The name of a file that came without one.
const UNNAMED: &str = "pasted text";

/// Why a file is not opened.
pub(super) struct Refusal {
    pub(super) status: StatusCode,
    pub(super) cause: String,
}

impl Refusal {
    pub(super) fn invalid(cause: String) -> Refusal {
        Refusal { status: StatusCode::BAD_REQUEST, cause }
    }

    pub(super) fn too_large(cause: String) -> Refusal {
        Refusal { status: StatusCode::PAYLOAD_TOO_LARGE, cause: format!("{cause}. Split it, or send it to a port") }
    }
}

impl From<Error> for Refusal {
    fn from(error: Error) -> Refusal {
        match error.kind {
            ErrorKind::Limit => Refusal::too_large("reading it needs more than half of `limits.memory`".to_owned()),
            _ => Refusal { status: StatusCode::SERVICE_UNAVAILABLE, cause: error.message },
        }
    }
}

/// A file as it was sent.
pub(super) struct Sent {
    pub(super) name: String,
    pub(super) content: Bytes,
}

/// Returns the size of the largest file that this server takes.
pub(super) fn bytes_max(request: &RequestContext) -> usize {
    BYTES_MAX.min(request.site.uploads.bytes_max())
}

/// Reads the file, and reserves `memory` for it and for its conversion.
pub(super) async fn read(
    request: &RequestContext,
    posted: Request,
    memory: &mut ResultMemory,
) -> Result<Sent, Refusal> {
    let file_bytes_max = bytes_max(request);
    let too_large = || Refusal::too_large(format!("it is larger than {}", bytes(file_bytes_max as u64)));
    let kind = posted.headers().get(header::CONTENT_TYPE).and_then(|kind| kind.to_str().ok());
    let boundary = kind.and_then(boundary).map(str::to_owned);

    let body = posted.into_body();
    let length = body.size_hint().exact().map_or(file_bytes_max, |length| length as usize);
    let mut received = match length <= file_bytes_max + FORM_BYTES {
        true => memory
            .grow((length * CONVERSION_FACTOR) as u64)
            .await
            .map(|()| Vec::with_capacity(length))
            .map_err(Refusal::from),
        false => Err(too_large()),
    };

    // A refused body is read to its end too. Otherwise a browser shows a broken connection instead of the cause.
    let mut pieces = body.into_data_stream();
    let arrival = timeout(ARRIVAL_MAX, async {
        while let Some(piece) = pieces.next().await {
            let piece = piece?;
            match &mut received {
                Ok(all) if all.len() + piece.len() > length => received = Err(too_large()),
                Ok(all) => all.extend_from_slice(&piece),
                Err(_) => (),
            }
        }
        Ok::<(), axum::Error>(())
    });
    let has_arrived = matches!(arrival.await, Ok(Ok(())));
    let body = Bytes::from(received?);
    if !has_arrived {
        return Err(Refusal::invalid(format!("it did not arrive whole within {} s", ARRIVAL_MAX.as_secs())));
    }

    match boundary {
        Some(boundary) => of_form(&body, &boundary).ok_or_else(|| Refusal::invalid("it is empty".to_owned())),
        None => Ok(Sent { name: UNNAMED.to_owned(), content: body }),
    }
}

/// Returns the boundary between the fields, if the content type is that of a form with files.
fn boundary(content_type: &str) -> Option<&str> {
    let mut parameters = content_type.strip_prefix("multipart/form-data")?.split(';');
    Some(parameters.find_map(|parameter| parameter.trim().strip_prefix("boundary="))?.trim_matches('"'))
}

/// Returns the chosen file of a form, or else the pasted text.
fn of_form(body: &Bytes, boundary: &str) -> Option<Sent> {
    let delimiter = format!("\r\n--{boundary}");
    let mut start = 0;
    for end in memmem::find_iter(body, &delimiter) {
        let field = &body[start..end];
        start = end + delimiter.len();
        let Some(blank_line) = memmem::find(field, b"\r\n\r\n") else { continue };
        let headers = String::from_utf8_lossy(&field[..blank_line]);
        let content = &field[blank_line + 4..];

        let name = headers.split_once("filename=\"").and_then(|(_, rest)| rest.split('"').next());
        if !content.is_empty() && (name.is_some() || headers.contains("name=\"json\"")) {
            let name = name.filter(|name| !name.is_empty()).unwrap_or(UNNAMED);
            return Some(Sent {
                name: name.chars().take(NAME_CHARACTERS_MAX).collect(),
                content: body.slice_ref(content),
            });
        }
    }
    None
}
