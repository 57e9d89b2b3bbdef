//! Exports results as files. CSV is written so that a spreadsheet does not execute any cell as a formula.
use crate::part::chart_kinds::{self, Numbers};
use crate::part::save::described::PREFIX;
use crate::query::{ResultSet, ViewError};
use crate::request::RequestContext;
use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use arrow::error::ArrowError;
use axum::body::Bytes;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use metlog_api::responses::explained;
use metlog_engine::output::{Format, Writer};
use metlog_engine::{Error, ErrorKind, OutputBuffer, Query, Streamed};
use metlog_reports::chart::{Description, Keys, Kind};
use metlog_reports::spreadsheet::{BYTE_ORDER_MARK, for_people, with_schema};
use metlog_reports::statement::{Language, Statement};
use std::sync::Arc;
use tokio::sync::watch;

/// The format name for a CSV file that a person opens. See [`metlog_reports::spreadsheet`].
const SPREADSHEET: &str = "spreadsheet";

/// The offered formats, each with the name used by `metlog query --format` and a title.
pub(super) const FORMATS: [(&str, &str); 5] =
    [(SPREADSHEET, "CSV"), ("json", "JSON"), ("ndjson", "NDJSON"), ("arrow", "Arrow"), ("parquet", "Parquet")];

/// Serves `GET /explore/export?format=csv&sql=…`. In place of `sql`, the URL can have `promql`, or a chart's settings
/// with the prefix `query.`, as in `query.kind=measure`.
pub(super) async fn download(request: RequestContext) -> Result<Response, ViewError> {
    let name = request.get("format").unwrap_or("csv");
    let made = async { file(&request, numbers(&request).await?, name).await };
    made.await.map_err(|error| ViewError { message: format!("{}\n", error.message), ..error })
}

/// Looks up a format by the name used in URLs.
fn format_of(name: &str) -> Option<Format> {
    let name = if name == "csv" { SPREADSHEET } else { name };
    name.parse().ok().filter(|_| FORMATS.iter().any(|(offered, _)| *offered == name))
}

/// The source of a download's rows: a running query, or batches in memory.
enum Rows {
    Streamed(Box<Streamed>),
    Read(std::vec::IntoIter<RecordBatch>),
}

/// Returns the rows that the URL asks for, or their query.
async fn numbers(request: &RequestContext) -> Result<Numbers, ViewError> {
    // No link has an empty end of the range. A script with an unset variable does, and must not get the default.
    let is_unset = |(key, value): &&(String, String)| matches!(key.as_str(), "from" | "to") && value.is_empty();
    if let Some((end, _)) = request.parameters.iter().find(is_unset) {
        return Err(ViewError::new(format!("`{end}` has no value: write a time such as 2026-01-02 or -1d")));
    }

    let keys = Keys::from_fields(&request.parameters, PREFIX);
    let chart = keys.get("kind").map(|_| Description::from_keys(&keys)).transpose()?;
    let prepared = match &chart {
        // The chart's own query has only the rows that a page shows.
        Some(Description { kind: Kind::List(list), .. }) => {
            Statement { language: Language::Sql, text: list.sql("") }.over(&request.range)
        }
        Some(chart) => return chart_kinds::numbers(request, chart).await,
        None => super::statement(request).over(&request.range),
    };
    Ok(Numbers::Query(prepared.into()))
}

/// Starts the query, if there is one. Also returns the schema.
async fn rows(request: &RequestContext, numbers: Numbers) -> Result<(Rows, SchemaRef), ViewError> {
    let prepared = match numbers {
        Numbers::Query(prepared) => prepared,
        Numbers::Read(ResultSet { schema, batches, .. }) => return Ok((Rows::Read(batches.into_iter()), schema)),
    };
    let pool = request.site.pool.as_ref().ok_or_else(|| ViewError::new("SQL is not available"))?;
    let streamed = pool.query_stream(request.query_of(&prepared, Query::streamed).await?, watch::Sender::default());
    // Fail on a partial result, because a file cannot carry a warning.
    let streamed = streamed.await?.complete()?;
    let schema = Arc::clone(&streamed.schema);
    Ok((Rows::Streamed(Box::new(streamed)), schema))
}

/// Responds with a file in the format that has this `name`.
pub(in crate::view) async fn file(
    request: &RequestContext,
    numbers: Numbers,
    name: &str,
) -> Result<Response, ViewError> {
    let unknown = || ViewError::new("format must be csv, spreadsheet, json, ndjson, arrow or parquet");
    let format = format_of(name).ok_or_else(unknown)?;
    let (rows, schema) = rows(request, numbers).await?;
    let readable = (name == SPREADSHEET).then(|| for_people(&schema, request.calendar()));
    let schema = readable.clone().unwrap_or(schema);
    let (start, extension) = if name == SPREADSHEET { (BYTE_ORDER_MARK, "csv") } else { ("", name) };
    let out = OutputBuffer::starting_with(start);
    let writer = Writer::new(format, &schema, out.clone()).map_err(|error| ViewError::new(error.to_string()))?;
    // An error aborts the transfer, so that a partial file is not mistaken for a complete one.
    let chunks = futures::stream::try_unfold(Some(State { rows, readable, writer, out }), |state| async move {
        let Some(state) = state else { return Ok(None) };
        state.next().await.map(Some)
    });
    let name = format!("attachment; filename=\"metlog.{extension}\"");
    let headers = [
        (header::CONTENT_TYPE, format.media_type().to_owned()),
        (header::CONTENT_DISPOSITION, name),
        (header::CACHE_CONTROL, "no-store".to_owned()),
        (header::CONTENT_SECURITY_POLICY, metlog_read::headers::API_POLICY.to_owned()),
    ];
    Ok((headers, explained(chunks)).into_response())
}

/// A download in progress.
struct State {
    rows: Rows,
    /// The schema [`for_people`], if the rows must be converted to it.
    readable: Option<SchemaRef>,
    writer: Writer<OutputBuffer>,
    out: OutputBuffer,
}

impl State {
    /// Returns the file's next chunk, and the state unless that chunk is the last.
    async fn next(mut self) -> Result<(Bytes, Option<State>), Error> {
        let unwritable =
            |error: ArrowError| Error::new(ErrorKind::Sql, format!("the result cannot be written: {error}"));
        let next = match &mut self.rows {
            Rows::Streamed(streamed) => streamed.next().await?,
            Rows::Read(batches) => batches.next(),
        };
        let Some(mut batch) = next else { return Ok((self.writer.finish().map_err(unwritable)?.take().into(), None)) };
        if let Some(schema) = &self.readable {
            batch = with_schema(&batch, schema).map_err(unwritable)?;
        }
        self.writer.write(&batch).map_err(unwritable)?;
        Ok((self.out.take().into(), Some(self)))
    }
}
