//! Opens a file of traces: the form, the decoding, and the page that lists the file's traces. The pages of each trace
//! are those of stored traces.
mod body;

use super::source::{self, Source};
use super::{DIFF, list, tabs};
use crate::part::block;
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::site::uploads::{KEPT_HOURS, Upload};
use crate::text::visible;
use crate::view::page::Page;
use axum::extract::{Path, Request};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Redirect, Response};
use body::{Refusal, Sent};
use maud::{Html, html};
use metlog_formats::trace_file::{FORMATS, Requests};
use metlog_reports::number::{bytes, counted, grouped};
use metlog_traces::find::{Order, TraceFile};
use std::cmp::Reverse;
use std::sync::Arc;
use tokio::task::spawn_blocking;

/// The number of traces on a page of a file's list.
const TRACES_A_PAGE: usize = 200;

/// Rows take up to this many times their size while their buffers grow, and while their traces are summarised.
const DECODING_FACTOR: usize = 3;

/// Returns the path of the list of an upload's traces.
pub(super) fn path(upload: &Upload) -> String {
    format!("/traces/upload/{}", upload.key)
}

/// Renders the form, and the user's earlier uploads. `compared` names a trace with which the file is to be compared.
pub(super) fn form(request: &RequestContext, compared: &str) -> Html {
    let action = request.link("/traces/upload", &[("trace", compared)]);
    let earlier = request.site.uploads.of_user(&request.rights, request.now);
    html! {
        form.upload method="post" action=(action) enctype="multipart/form-data" data-upload {
            p.note { (FORMATS) ", up to " (bytes(body::bytes_max(request) as u64)) ". It is not added to the stored spans." }
            input type="file" name="file" aria-label="Trace file";
            textarea name="json" rows="4" aria-label="Trace as JSON" placeholder="… or paste it here" {}
            button type="submit" { "Open" }
        }
        @if !earlier.is_empty() { p.files.earlier { "Your files:" @for upload in &earlier {
            " " a href=(address(request, upload, compared)) { (visible(&upload.name)) }
        } } }
    }
}

/// Returns where an upload is opened: a file with one trace needs no list.
fn address(request: &RequestContext, upload: &Arc<Upload>, compared: &str) -> String {
    let [only] = upload.traces.summaries() else { return request.link(&path(upload), &[("trace", compared)]) };
    let name = Source::Uploaded(Arc::clone(upload)).name(only.id);
    match compared {
        "" => request.link(&name.path(), &[]),
        _ => request.link(DIFF, &[("trace", compared), ("trace", &name.to_string())]),
    }
}

pub(super) async fn receive(request: RequestContext, posted: Request) -> Response {
    let compared = request.get("trace").unwrap_or_default();
    let Refusal { status, cause } = match open(&request, posted).await {
        Ok(upload) => return Redirect::to(&address(&request, &upload, compared)).into_response(),
        Err(refusal) => refusal,
    };

    // Refresh and Permalink lead from here to `start`.
    let mut page = form_page(
        &request,
        html! { div.fault role="alert" { p {
            strong { "The file could not be opened: " } (visible(&cause)) "."
        } } },
    );
    page.status(status);
    page.into_response()
}

/// The form on a page of its own.
pub(super) async fn start(request: RequestContext) -> Page {
    form_page(&request, html! {})
}

/// The page for an address whose upload is gone.
pub(super) fn gone(request: &RequestContext, error: &ViewError) -> Page {
    let mut page = form_page(request, block::error(error));
    page.status(StatusCode::NOT_FOUND);
    page
}

fn form_page(request: &RequestContext, notice: Html) -> Page {
    let mut page = request.page("Open a trace file").in_section("Traces");
    page.script("traces.js");
    page.now(html! { (tabs(request)) (notice) });
    page.now(block::card("file", "Open a trace file", "", form(request, request.get("trace").unwrap_or_default())));
    page
}

/// Decodes the posted file, and adds it to the uploads. Each step first reserves its memory.
async fn open(request: &RequestContext, posted: Request) -> Result<Arc<Upload>, Refusal> {
    let mut working = source::memory(request);
    let Sent { name, content } = body::read(request, posted, &mut working).await?;

    let rights = request.rights.clone();
    let bytes_max = request.site.uploads.bytes_max();
    let (key, requests, needed) = blocking(move || {
        let requests = Requests::from_file(&content).map_err(Refusal::invalid)?;
        let needed = requests.decoded_bytes(bytes_max);
        Ok((Upload::key_of(&rights, &content), requests, needed))
    })
    .await?;
    fits(needed, bytes_max)?;

    working.grow((needed * DECODING_FACTOR) as u64).await?;
    let now = request.now;
    let (traces, omissions) = blocking(move || {
        // The reservation lasts as long as the work, even if the browser has left.
        let _working = working;
        let spans = requests.decode(now).map_err(Refusal::invalid)?;
        Ok((TraceFile::new(spans.rows)?, spans.omissions))
    })
    .await?;
    fits(traces.bytes(), bytes_max)?;

    let mut memory = source::memory(request);
    memory.grow(traces.bytes() as u64).await?;
    let upload = Arc::new(Upload { key, name, traces, omissions, _memory: memory });
    request.site.uploads.add(&request.rights, Arc::clone(&upload), now);
    Ok(upload)
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T, Refusal> + Send + 'static) -> Result<T, Refusal> {
    let failed = |error| Refusal { status: StatusCode::INTERNAL_SERVER_ERROR, cause: format!("{error}") };
    spawn_blocking(work).await.map_err(failed)?
}

fn fits(needed: usize, bytes_max: usize) -> Result<(), Refusal> {
    if needed <= bytes_max {
        return Ok(());
    }
    let [needed, most] = [needed, bytes_max].map(|count| bytes(count as u64));
    Err(Refusal::too_large(format!("its spans need {needed} of memory, and this server keeps {most} for files")))
}

/// Says that a page shows an upload, and what is left out of it.
pub(super) fn note(request: &RequestContext, upload: &Upload) -> Html {
    let traces = counted(upload.traces.summaries().len() as u64, "trace");
    html! {
        p.note {
            "From the uploaded file " a href=(request.link(&path(upload), &[])) { (visible(&upload.name)) } ", with " (traces) ". "
            @if request.rights.user().is_some() { "Only you see it" } @else { "Only its address leads to it" }
            ", until " (KEPT_HOURS) " hours after it was last viewed."
        }
        @if !upload.omissions.is_empty() {
            p.banner.warn { "A part of the file is left out: " (visible(&upload.omissions.join("; "))) "." }
        }
    }
}

/// Lists a file's traces. If the URL names a `trace`, the list offers each for comparison with that.
pub(super) async fn show(Path(key): Path<String>, request: RequestContext) -> Page {
    let upload = match source::uploaded(&request, &key) {
        Ok(upload) => upload,
        Err(error) => return gone(&request, &error),
    };

    let order = request.get("sort").and_then(Order::from_name).unwrap_or(Order::Oldest);
    let mut all = Vec::from_iter(upload.traces.summaries());
    match order {
        Order::Oldest => (),
        Order::Newest => all.reverse(),
        Order::Longest => all.sort_by_key(|trace| Reverse(trace.duration())),
        Order::Shortest => all.sort_by_key(|trace| trace.duration()),
        Order::MostSpans => all.sort_by_key(|trace| Reverse(trace.spans)),
        Order::MostErrors => all.sort_by_key(|trace| Reverse(trace.errors)),
    }
    let count = all.len();
    let first = request.get("offset").and_then(|at| at.parse().ok()).filter(|at: &usize| *at < count).unwrap_or(0);
    let shown: Vec<_> = all.into_iter().skip(first).take(TRACES_A_PAGE).cloned().collect();
    let end = first + shown.len();

    let source = Source::Uploaded(Arc::clone(&upload));
    let at = |first: usize| request.here_with(&[("offset", &first.to_string())]);
    let body = html! {
        (note(&request, &upload))
        @match request.get("trace") {
            Some(compared) => (list::choices(&request, &source, "Traces", &shown, |name| {
                request.link(DIFF, &[("trace", compared), ("trace", name)])
            })),
            None => (list::show(&request, &source, &shown, order)),
        }
        p.pages {
            @if first > 0 { a.button rel="prev" href=(at(first.saturating_sub(TRACES_A_PAGE))) { "Previous" } }
            span.note { (grouped(first as u64 + 1)) " to " (grouped(end as u64)) " of " (grouped(count as u64)) }
            @if end < count { a.button rel="next" href=(at(end)) { "Next" } }
        }
    };

    let mut page = request.page(format!("Traces of {}", upload.name)).in_section("Traces");
    page.now(tabs(&request));
    page.now(block::card("results", "Traces of a file", "", body));
    page
}
