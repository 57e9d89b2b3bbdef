//! Exports one trace, or the results of a search, as Jaeger JSON, OTLP JSON, Parquet or CSV. The CSV is written so that
//! a spreadsheet does not execute any cell as a formula.
use super::source::{Source, TraceName};
use super::{search, traces};
use crate::query::ViewError;
use crate::request::RequestContext;
use axum::extract::Path;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use metlog_engine::output::{Format, Writer};
use metlog_engine::trace::TraceId;
use metlog_reports::number::grouped;
use metlog_traces::adjust::Adjustments;
use metlog_traces::find::Found;
use metlog_traces::jaeger::trace_json;
use metlog_traces::otlp_json;

pub(super) async fn one(Path(text): Path<String>, request: RequestContext) -> Result<Response, ViewError> {
    let name = TraceName::parse(&text)?;
    let source = Source::from_name(&request, &name)?;
    file(&request, &source, &[name.id], &format!("trace-{}", name.id.short())).await
}

/// Exports every trace that the search matches, unless the URL asks for a page with `limit`.
pub(super) async fn found(request: RequestContext) -> Result<Response, ViewError> {
    let mut wanted = search::wanted(&request)?;
    if request.get("limit").is_none() {
        wanted.limit = search::LIMIT_MAX + 1;
    }

    let (ids, _) = traces(&request)?.search(&wanted).await?;
    if ids.len() > search::LIMIT_MAX {
        let most = grouped(search::LIMIT_MAX as u64);
        let advice = "Narrow the search, add `&limit=100` to this address for the first 100, or export spans with SQL";
        return Err(ViewError::new(format!("More than {most} traces match. {advice}.")));
    }
    file(&request, &Source::Stored, &ids, "traces").await
}

/// Loads traces, and fails if they have too many spans to be loaded whole.
async fn whole(request: &RequestContext, source: &Source, ids: &[TraceId]) -> Result<Found, ViewError> {
    let found = source.load(request, ids).await?;
    match found.cut {
        Some(_) => Err(ViewError::new("There are too many spans for this format. Save them as CSV or Parquet.")),
        None => Ok(found),
    }
}

async fn file(request: &RequestContext, source: &Source, ids: &[TraceId], name: &str) -> Result<Response, ViewError> {
    let unwritable = |error: serde_json::Error| ViewError::new(format!("the traces cannot be written: {error}"));
    let (suffix, kind, body) = match request.get("format").unwrap_or("jaeger") {
        "jaeger" => {
            let found = whole(request, source, ids).await?;
            let data: Vec<_> = found.traces().iter().map(|trace| trace_json(trace, Vec::new())).collect();
            // Write the envelope by hand, because a tree of JSON values would take many times the memory of the text.
            let mut body = br#"{"data":"#.to_vec();
            serde_json::to_writer(&mut body, &data).map_err(unwritable)?;
            body.extend(br#","errors":null,"limit":0,"offset":0,"total":0}"#);
            (".json", "application/json", body)
        }
        "otlp" => {
            let found = whole(request, source, ids).await?;
            let body = serde_json::to_vec(&otlp_json(&found.otlp(Adjustments::NONE))).map_err(unwritable)?;
            ("-otlp.json", "application/json", body)
        }
        "csv" => (".csv", "text/csv; charset=utf-8", rows(request, source, ids, Format::Spreadsheet).await?),
        "parquet" => (".parquet", "application/vnd.apache.parquet", rows(request, source, ids, Format::Parquet).await?),
        other => return Err(ViewError::new(format!("unknown format {other}: use jaeger, otlp, csv or parquet"))),
    };
    let disposition = format!("attachment; filename=\"{name}{suffix}\"");
    Ok(([(header::CONTENT_TYPE, kind), (header::CONTENT_DISPOSITION, disposition.as_str())], body).into_response())
}

async fn rows(
    request: &RequestContext,
    source: &Source,
    ids: &[TraceId],
    format: Format,
) -> Result<Vec<u8>, ViewError> {
    let rows = source.rows(request, ids).await?;
    let broken = |error: arrow::error::ArrowError| ViewError::new(format!("the rows cannot be written: {error}"));
    let mut writer = Writer::new(format, &rows.schema, Vec::new()).map_err(broken)?;
    for batch in &rows.batches {
        writer.write(batch).map_err(broken)?;
    }
    writer.finish().map_err(broken)
}
