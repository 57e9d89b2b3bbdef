//! Exports results as files. The CSV variant opens in a spreadsheet without executing any cell.
use crate::query::ViewError;
use crate::request::RequestContext;
use axum::body::Bytes;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use metlog_engine::api::responses::explained;
use metlog_engine::output::{Format, Writer};
use metlog_engine::{Error, ErrorKind, Query, Streamed};
use std::io::{self, Write};
use std::sync::{Arc, Mutex, PoisonError};
use tokio::sync::watch;

/// CSV with a byte order mark, without which Excel misreads UTF-8. Programs that ask for `csv` get none.
const SPREADSHEET: &str = "spreadsheet";

/// The offered formats: names as in `metlog query --format`, and titles.
pub(super) const FORMATS: [(&str, &str); 5] =
    [(SPREADSHEET, "CSV"), ("json", "JSON"), ("ndjson", "NDJSON"), ("arrow", "Arrow"), ("parquet", "Parquet")];

/// `GET /explore/export?format=csv&sql=…`, or `promql=…`.
pub(super) async fn download(request: RequestContext) -> Response {
    let refused = |status: StatusCode, why: String| {
        (status, [(header::CONTENT_TYPE, "text/plain; charset=utf-8")], why).into_response()
    };
    let name = request.get("format").unwrap_or("csv");
    let Some(format) = format_of(name) else {
        return refused(
            StatusCode::BAD_REQUEST,
            "format must be csv, spreadsheet, json, ndjson, arrow or parquet\n".to_owned(),
        );
    };
    match file(&request, name, format).await {
        Ok(response) => response,
        Err(error) => refused(error.status(), format!("{}\n", error.message)),
    }
}

/// Looks up a format by its name in URLs.
fn format_of(name: &str) -> Option<Format> {
    let name = if name == "csv" { SPREADSHEET } else { name };
    name.parse().ok().filter(|_| FORMATS.iter().any(|(offered, _)| *offered == name))
}

async fn file(request: &RequestContext, name: &str, format: Format) -> Result<Response, ViewError> {
    let pool = request.site.pool.as_ref().ok_or_else(|| ViewError::new("SQL is not available"))?;
    let query = request.query_of(&super::statement(request).over(&request.range), Query::streamed).await?;
    let streamed = pool.query_stream(query, watch::Sender::default());
    // A file has no place to say that rows are missing.
    let streamed = streamed.await?.complete()?;
    let (start, extension) = if name == SPREADSHEET { ("\u{feff}", "csv") } else { ("", name) };
    let out = Shared(Arc::new(Mutex::new(start.into())));
    let writer =
        Writer::new(format, &streamed.schema, out.clone()).map_err(|error| ViewError::new(error.to_string()))?;
    let state = Some(State { streamed, writer, out, format });
    let chunks = futures::stream::unfold(state, |state| async {
        let mut state = state?;
        match state.next().await {
            Ok((bytes, false)) => Some((Ok(bytes), Some(state))),
            Ok((bytes, true)) => Some((Ok(bytes), None)),
            // Abort the transfer, so that a partial file is not mistaken for a complete one.
            Err(error) => Some((Err(error), None)),
        }
    });
    let name = format!("attachment; filename=\"metlog.{extension}\"");
    let headers = [
        (header::CONTENT_TYPE, format.media_type().to_owned()),
        (header::CONTENT_DISPOSITION, name),
        (header::CACHE_CONTROL, "no-store".to_owned()),
        (header::CONTENT_SECURITY_POLICY, crate::headers::API_POLICY.to_owned()),
    ];
    Ok((headers, explained(chunks)).into_response())
}

struct State {
    streamed: Streamed,
    writer: Writer<Shared>,
    out: Shared,
    format: Format,
}

impl State {
    /// The file's next chunk, and whether it is the last.
    async fn next(&mut self) -> Result<(Bytes, bool), Error> {
        let unwritable = |error| Error::new(ErrorKind::Sql, format!("the result cannot be written: {error}"));
        match self.streamed.next().await? {
            Some(batch) => {
                self.writer.write(&batch).map_err(unwritable)?;
                Ok((self.out.take(), false))
            }
            None => {
                let empty = Writer::new(self.format, &self.streamed.schema, Shared::default()).map_err(unwritable)?;
                std::mem::replace(&mut self.writer, empty).finish().map_err(unwritable)?;
                Ok((self.out.take(), true))
            }
        }
    }
}

/// A writer's most recent output.
#[derive(Clone, Default)]
struct Shared(Arc<Mutex<Vec<u8>>>);

impl Shared {
    fn take(&self) -> Bytes {
        Bytes::from(std::mem::take(&mut *self.0.lock().unwrap_or_else(PoisonError::into_inner)))
    }
}

impl Write for Shared {
    fn write(&mut self, more: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).extend_from_slice(more);
        Ok(more.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
