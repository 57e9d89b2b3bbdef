//! Streams a query's result as HTML: scan progress, then the rows, then a summary and a chart.
//!
//! The pieces are sent in the order in which they become known. The style sheet moves the summary and the chart above
//! the rows.
use super::local_times::Zoned;
use crate::cell::Cell;
use crate::part::source::Origin;
use crate::part::suggest::suggest_for;
use crate::part::table::{kind, trace_link};
use crate::part::{block, save};
use crate::query::{ResultSet, ViewError};
use crate::request::RequestContext;
use crate::text::visible;
use crate::view::layout::fixed_range;
use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use axum::body::{Body, Bytes};
use axum::http::header;
use axum::response::{IntoResponse, Response};
use futures::stream::{BoxStream, StreamExt};
use maud::{Html, html};
use metlog_engine::{Query, Scanned};
use metlog_reports::number::{bytes, counted, grouped, span};
use metlog_reports::parameter::Filled;
use metlog_reports::statement::{Language, Prepared, Statement};
use std::convert::Infallible;
use std::time::{Duration, Instant};
use tokio::sync::{mpsc, watch};

/// The most rows that are shown. Further rows are counted, and included in downloads.
const SHOWN_MAX: usize = 1_000;

/// No further batches are kept for the chart once it has this many rows.
const DRAWN_MAX: usize = 20_000;

/// The limit on the bytes of HTML for rows, and separately on the bytes of rows kept for the chart. Both take the
/// server's memory.
const BYTES_MAX: usize = 4 << 20;

/// How often progress is reported.
const TELL_INTERVAL: Duration = Duration::from_millis(250);

/// The most pieces of HTML that wait for the client to read them.
const PIECES_MAX: usize = 8;

/// Serves the result without the page around it, for the script of the query editor to insert.
pub(super) async fn alone(request: RequestContext) -> Response {
    let statement = super::statement(&request);
    let pieces = stream(request, statement).map(|piece| Ok::<_, Infallible>(Bytes::from(piece)));
    let headers = [(header::CONTENT_TYPE, "text/html; charset=utf-8"), (header::CACHE_CONTROL, "no-store")];
    (headers, Body::from_stream(pieces)).into_response()
}

/// Runs a query and streams its output. Dropping the stream cancels the query.
pub(super) fn stream(request: RequestContext, statement: Statement) -> BoxStream<'static, String> {
    let (pieces, told) = mpsc::channel(PIECES_MAX);
    let running = async move { run(&request, &statement, &pieces).await };
    // Merge the query into the stream, so that reading the stream drives the query and dropping the stream cancels it.
    let running = futures::stream::once(running).filter_map(|()| async { None });
    let told = futures::stream::unfold(told, |mut told| async { told.recv().await.map(|piece| (piece, told)) });
    futures::stream::select(told, running).boxed()
}

type Pieces = mpsc::Sender<String>;

async fn run(request: &RequestContext, typed: &Statement, pieces: &Pieces) {
    let zoned = Zoned::new(typed, request.calendar());
    let statement = &zoned.statement;
    if zoned.has_changed() {
        say(pieces, html! { p.note.zoned { "Times without a zone were read in " (request.calendar().name()) "." } })
            .await;
    }

    let prepared = statement.over(&request.range).in_zone(request.calendar());
    let began = Instant::now();
    if let Err(error) = try_run(request, statement, &prepared, began, pieces).await {
        say(pieces, failed(&zoned, &prepared.filled, error, began.elapsed())).await;
        say(pieces, about_parameters(request, statement, &prepared.filled)).await;
    }
}

/// Sends a piece of HTML. A failure is ignored, since it means that the client has left and the query is about to be
/// dropped.
async fn say(pieces: &Pieces, html: impl Into<String>) {
    let _ = pieces.send(html.into()).await;
}

async fn try_run(
    request: &RequestContext,
    statement: &Statement,
    prepared: &Prepared,
    began: Instant,
    pieces: &Pieces,
) -> Result<(), ViewError> {
    let pool = request.pool()?;
    let (told, progress) = watch::channel(Scanned::default());
    let mut ticks = tokio::time::interval(TELL_INTERVAL);
    ticks.tick().await;
    let query = request.query_of(prepared, Query::streamed).await?;
    let mut beginning = std::pin::pin!(pool.query_stream(query, told));
    let begun = loop {
        tokio::select! {
            begun = &mut beginning => break begun?,
            _ = ticks.tick() => {
                let scanned = *progress.borrow();
                say(pieces, running(began, scanned, 0)).await;
            }
        }
    };
    let mut partial = None;
    let mut streamed = begun.report(|reason| partial = Some(reason.to_owned()));
    let mut kept = ResultSet { schema: streamed.schema.clone(), batches: Vec::new(), partial };
    let mut count = 0;
    let mut kept_bytes = 0;
    let mut shown = Shown::default();
    say(pieces, head(&streamed.schema)).await;
    let ended = loop {
        let next = tokio::select! {
            next = streamed.next() => next,
            _ = ticks.tick() => {
                let scanned = *progress.borrow();
                let so_far = running(began, scanned, count);
                // While the table is still open, progress has to be sent as a table row.
                let row = html! { tr.progress { td colspan=(kept.schema.fields().len().max(1)) { (so_far) } } };
                say(pieces, if shown.has_room() { row } else { so_far }).await;
                continue;
            }
        };
        let Ok(Some(batch)) = next else { break next };
        if shown.has_room() {
            say(pieces, shown.add(&batch)).await;
        }
        if count < DRAWN_MAX && kept_bytes < BYTES_MAX {
            kept_bytes +=
                batch.columns().iter().filter_map(|it| it.to_data().get_slice_memory_size().ok()).sum::<usize>();
            kept.batches.push(batch.clone());
        }
        count += batch.num_rows();
    };
    if shown.has_room() {
        say(pieces, FOOT).await;
    }
    ended?;
    let scanned = *progress.borrow();
    say(pieces, done(request, statement, &kept, count, shown.rows, began.elapsed(), scanned)).await;
    Ok(())
}

fn running(began: Instant, scanned: Scanned, rows: usize) -> Html {
    html! {
        p.progress role="status" {
            "Running for " (format!("{:.1} s", began.elapsed().as_secs_f64()))
            @if scanned.objects > 0 { ", " (counted(scanned.rows, "row")) " and " (bytes(scanned.bytes)) " read from " (counted(scanned.objects, "object")) }
            @if rows > 0 { ", " (counted(rows as u64, "row")) " returned" }
        }
    }
}

fn head(schema: &SchemaRef) -> String {
    let head = html! {
        thead { tr { @for field in schema.fields() {
            th scope="col" class=[field.data_type().is_numeric().then_some("n")] { (visible(field.name())) span.kind { (kind(field.data_type())) } }
        } } }
    };
    format!(
        "<div class=\"scroll rows\" tabindex=\"0\" role=\"region\" aria-label=\"Rows\"><table class=\"data\">{}<tbody>",
        head.into_string()
    )
}

const FOOT: &str = "</tbody></table></div>";

/// How much of the table has been sent.
#[derive(Default)]
struct Shown {
    rows: usize,
    bytes: usize,
}

impl Shown {
    fn has_room(&self) -> bool {
        self.rows < SHOWN_MAX && self.bytes < BYTES_MAX
    }

    /// Returns the HTML of as many rows as fit the limits, followed by the closing tags once the table is full.
    fn add(&mut self, batch: &RecordBatch) -> String {
        let mut html = String::new();
        for at in 0..batch.num_rows() {
            let row = table_row(batch, at).into_string();
            self.rows += 1;
            self.bytes += row.len();
            html += &row;
            if !self.has_room() {
                return html + FOOT;
            }
        }
        html
    }
}

fn table_row(batch: &RecordBatch, row: usize) -> Html {
    html! { tr {
        @for (field, column) in batch.schema_ref().fields().iter().zip(batch.columns()) {
            @let cell = Cell::of(column, row);
            td class=[match cell { _ if column.data_type().is_numeric() => Some("n"), Cell::Time(_) => Some("t"), _ => None }] {
                @match trace_link(field.name(), &cell) { Some(link) => a href=(link) { (cell.show()) }, None => (cell.show()) }
            }
        }
    } }
}

/// Renders the summary and the chart of a finished query. Of its `count` rows, `shown` are in the table, and `kept` has
/// those that were kept for the chart.
fn done(
    request: &RequestContext,
    statement: &Statement,
    kept: &ResultSet,
    count: usize,
    shown: usize,
    took: Duration,
    scanned: Scanned,
) -> Html {
    let file = |format: &str| request.link("/explore/export", &[("format", format), statement.pair()]);
    let is_sql = statement.language == Language::Sql;
    let mut origin = Origin::new(request, statement);
    origin.spans_range =
        !is_sql || statement.language.names(&statement.text).iter().any(|name| matches!(*name, "from" | "to"));
    let [from, to] = fixed_range(request);
    html! {
        div.sum role="status" data-rows=(count) data-ms=(took.as_millis()) data-from=(from) data-to=(to) {
            p {
                strong { (grouped(count as u64)) @if count == 1 { " row" } @else { " rows" } } " in " (span(took.as_secs_f64().max(0.001)))
                @if is_sql && !request.rights.is_restricted() { span.note { " · " (block::scanned(scanned)) } }
            }
            p.files { (save_link(request, statement)) @for (format, title) in super::export::FORMATS { a href=(file(format)) download { (title) } } }
        }
        (block::partial(kept.partial.as_deref()))
        (block::notes(kept))
        @if count > shown { p.banner.warn.cut { "Showing the first " (grouped(shown as u64)) " of " (grouped(count as u64)) " rows. Downloads include all of them." } }
        @if count == 0 { (block::empty("The query returned no rows.", "Check the time range and the conditions.")) }
        @if let Some(chart) = suggest_for(kept, &origin) { div.suggested {
            @if kept.len() < count { p.note { "The chart shows only the first " (grouped(kept.len() as u64)) " rows." } }
            (chart.markup)
        } }
    }
}

fn save_link(request: &RequestContext, statement: &Statement) -> Html {
    let language = if statement.language == Language::Sql { "" } else { statement.language.key() };
    save::links(request, &[("sql", &statement.text), ("language", language)])
}

/// If a failed query has unfilled parameters, explains that only a report can give them values.
fn about_parameters(request: &RequestContext, statement: &Statement, filled: &Filled) -> Html {
    let names = statement.language.names(&filled.sql);
    html! { @if !names.is_empty() { p.banner.parameters {
        "Only a report has values for " @for name in names { code { (statement.language.sigil()) (name) } " " }
        (save_link(request, statement))
    } } }
}

/// Renders an error, with the position mapped back to the query as the user wrote it.
fn failed(zoned: &Zoned, filled: &Filled, error: ViewError, took: Duration) -> Html {
    let place = error.position.map(|(line, column)| zoned.typed_place(filled.place(line, column)));
    html! {
        div.fault role="alert" data-line=[place.map(|(line, _)| line)] data-column=[place.map(|(_, column)| column)] data-ms=(took.as_millis()) {
            p { strong { "Query failed. " } span.message { (visible(&error.message)) } }
            @if let Some((line, column)) = place { p.note { "Line " (line) ", column " (column) } }
            @if error.is_temporary { p.note { "Choose a shorter time range, narrow the query, or run it again." } }
        }
    }
}
