//! Shows the traces in an uploaded OTLP or Jaeger file, without storing them.
use super::waterfall::{self, Plot, ROWS};
use super::{calls, colour, flame, format, tabs};
use crate::part::block;
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::text::visible;
use crate::view::messages::of_trace::Logs;
use crate::view::page::Page;
use axum::body::Bytes;
use axum::http::StatusCode;
use maud::{Html, html};
use metlog_engine::trace::Trace;
use metlog_reports::number::counted;
use metlog_traces::find::Outline;
use metlog_traces::jaeger::read_traces;
use metlog_traces::otlp;

/// The size of the largest file that is accepted.
pub(super) const BODY_BYTES_MAX: usize = 64 << 20;

/// The most traces that are shown from one file.
const TRACES_MAX: usize = 20;

/// The most failed spans that are listed for one trace.
const ROWS_MAX: usize = 500;

pub(super) async fn show(request: RequestContext, body: Bytes) -> Page {
    let mut page = request.page("Traces from a file");
    page.now(tabs(&request));
    match read(&body) {
        Ok(traces) if traces.is_empty() => page.now(block::empty("The file has no spans.", "")),
        Ok(traces) => {
            for trace in traces.into_iter().take(TRACES_MAX) {
                page.now(one(&request, trace));
            }
        }
        Err(error) => {
            page.status(StatusCode::BAD_REQUEST);
            page.now(block::error(&error));
        }
    }
    page
}

/// Parses OTLP or Jaeger JSON, detected by content. The body is either the file itself or a `json=…` form field.
fn read(body: &[u8]) -> Result<Vec<Trace>, ViewError> {
    let body = body.strip_prefix(b"json=").unwrap_or(body);
    let value: serde_json::Value =
        serde_json::from_slice(body).map_err(|error| ViewError::new(format!("the file is not valid JSON: {error}")))?;
    if value.get("data").is_some() {
        return read_traces(&value).map_err(ViewError::new);
    }
    let spans =
        otlp::read(body).map_err(|why| ViewError::new(format!("the file is neither OTLP nor Jaeger JSON: {why}")))?;
    Ok(Trace::assemble(spans))
}

fn one(request: &RequestContext, mut trace: Trace) -> Html {
    trace.spans.sort_by_key(|span| span.start);
    let ids = trace.spans.iter().map(|span| span.span_id).collect();
    let total = trace.spans.len() as u64;
    let outline = Outline { trace, ids, total, partial: None };
    let mut plot = Plot::new(request, &outline);
    plot.is_stored = false;
    let title = outline.trace.root().map(|root| &outline.trace.spans[root]);
    html! {
        section.card.trace {
            p.title {
                @if let Some(root) = title { strong { (visible(&root.service)) ": " (visible(&root.name)) } }
                " " span.note.mono { (outline.trace.id.short()) } " " (format::nanos(plot.nanos)) ", " (counted(total, "span"))
            }
            (waterfall::rows(request, &outline, &plot, &outline.trace.spans, &Logs::none(&outline.trace)))
            @if plot.rows.len() > ROWS { p.note { "The waterfall shows the first " (ROWS) " spans." } }
            (flame::show(request, &outline, &plot))
            ul.notes { @for span in outline.trace.spans.iter().filter(|span| span.status.word() == "error").take(ROWS_MAX) {
                li { span class={ "service " (colour(&span.service)) } { (visible(&span.service)) } " " (visible(&span.name)) " " (visible(&span.status_message)) }
            } }
            (calls::table(&outline, &plot))
        }
    }
}
