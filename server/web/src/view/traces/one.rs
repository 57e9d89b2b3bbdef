//! The page of one trace, stored or uploaded: a header, followed by the view that the URL selects (waterfall, flame graph, statistics,
//! calls or call graph).
use super::source::{Source, TraceName};
use super::waterfall::Plot;
use super::{DIFF, calls, downloads, flame, format, minimap, statistics, tabs, upload, waterfall};
use crate::cell::time;
use crate::part::block;
use crate::partial;
use crate::request::RequestContext;
use crate::text::visible;
use crate::view::messages::of_trace::Logs;
use crate::view::page::Page;
use axum::extract::Path;
use axum::http::StatusCode;
use maud::{Html, html};
use metlog_engine::trace::Status;
use metlog_reports::number::{counted, grouped};
use metlog_traces::find::Outline;

/// The views of a trace, each with the value of the URL parameter `way` and a label.
const WAYS: [(&str, &str); 5] = [
    ("", "Waterfall"),
    ("flame", "Flame graph"),
    ("statistics", "Statistics"),
    ("calls", "Calls"),
    ("graph", "Call graph"),
];

pub(super) async fn show(Path(text): Path<String>, request: RequestContext) -> Page {
    let name = TraceName::parse(&text);
    let title = name.as_ref().map_or(text.clone(), |name| name.id.short());
    let mut page = request.page(format!("Trace {title}")).in_section("Traces");
    page.script("traces.js");
    page.now(tabs(&request));
    let name = match name {
        Ok(name) => name,
        Err(error) => {
            page.status(StatusCode::BAD_REQUEST);
            page.now(block::error(&error));
            return page;
        }
    };
    let source = match Source::from_name(&request, &name) {
        Ok(source) => source,
        Err(error) => return upload::gone(&request, &error),
    };

    // Look up the trace before streaming starts, because the result determines the HTTP status.
    match partial::collect(source.outline(&request, name.id)).await {
        (Ok(Some(outline)), partial) => parts(&mut page, &request, &source, Outline { partial, ..outline }).await,
        (Ok(None), Some(reason)) => {
            page.status(StatusCode::SERVICE_UNAVAILABLE);
            page.now(html! { (block::partial(Some(&reason))) (block::empty("The trace was not found in what could be read.", "Try again later.")) });
        }
        (Ok(None), None) => {
            page.status(StatusCode::NOT_FOUND);
            page.now(block::empty(
                "There is no such trace.",
                "Its spans may not have arrived yet. Try reloading the page.",
            ));
        }
        (Err(error), _) => page.now(block::error(&error)),
    }
    page
}

/// Adds the header and the selected view to the page. `partial::collect` runs a future, and also returns the reason if
/// its queries could not read all rows.
async fn parts(page: &mut Page, request: &RequestContext, source: &Source, outline: Outline) {
    let plot = Plot::new(request, &outline);

    // Show the spans even if the trace's messages cannot be read.
    let (logs, of_logs) = partial::collect(Logs::read(request, &outline.trace)).await;
    let failed = html! { @if let Err(error) = &logs {
        p.banner.warn { "The messages of this trace could not be read: " (visible(&error.message)) }
    } };
    let logs = logs.unwrap_or_else(|_| Logs::none(&outline.trace));
    page.now(head(request, source, &outline, &plot, &logs));
    let shown = async {
        match request.get("way").unwrap_or_default() {
            "flame" => Ok(flame::show(request, &outline, &plot)),
            "statistics" => statistics::show(request, source, &outline).await,
            "calls" => Ok(calls::table(&outline, &plot)),
            "graph" => Ok(calls::graph(request, &outline)),
            _ => waterfall::show(request, source, &outline, &plot, &logs)
                .await
                .map(|rows| html! { (failed) (minimap::show(request, &outline, &plot)) (rows) }),
        }
    };
    let (shown, reason) = partial::collect(shown).await;
    // Skip the banner if the header already says that the result is partial.
    let reason = reason.or(of_logs).filter(|_| outline.partial.is_none());
    let shown = shown.unwrap_or_else(|error| block::error(&error));
    page.now(html! { section.card.trace { (block::partial(reason.as_deref())) (shown) } });
}

fn head(request: &RequestContext, source: &Source, outline: &Outline, plot: &Plot, logs: &Logs) -> Html {
    let trace = &outline.trace;
    let root = trace.root().map(|root| &trace.spans[root]);
    let services: std::collections::BTreeSet<&str> = trace.spans.iter().map(|span| span.service.as_str()).collect();
    let errors = trace.spans.iter().filter(|span| span.status == Status::Error).count();
    let orphans = plot.nodes.iter().filter(|node| node.is_orphan).count();
    let warned = trace.spans.iter().filter(|span| !span.warnings.is_empty()).count();
    let depth = plot.nodes.iter().map(|node| node.depth + 1).max().unwrap_or_default();
    let is_moved = request.get("skew") == Some("on");
    let way = request.get("way").unwrap_or_default();
    let name = source.name(trace.id);
    let path = format!("{}/export", name.path());
    html! {
        section.card.trace-head {
            p.title {
                @match root {
                    Some(root) => { strong { (visible(&root.service)) ": " (visible(&root.name)) } },
                    None => { strong { "No root yet" } },
                }
                " " span.note.mono { (trace.id.short()) }
            }
            p {
                (time((trace.start() / 1_000).cast_signed())) " · " (format::nanos(trace.end().saturating_sub(trace.start()))) " · "
                (counted(outline.total, "span")) " · " (counted(services.len() as u64, "service")) " · depth " (depth)
                @if errors > 0 { " · " span.badge.bad { (counted(errors as u64, "error")) } }
                @if orphans > 0 { " · " span.badge.warn title="Spans whose parent has not arrived" { (grouped(orphans as u64)) " with a missing parent" } }
            }
            @if let Source::Uploaded(file) = source { (upload::note(request, file)) }
            (block::partial(outline.partial.as_deref()))
            @if outline.total > trace.spans.len() as u64 {
                p.banner.warn { "Showing the first " (grouped(trace.spans.len() as u64)) " of " (grouped(outline.total)) " spans." }
            }
            @if request.get("raw") == Some("on") {
                p.banner.warn { "Spans are shown without adjustments. " a href=(request.here_with(&[("raw", "")])) { "Adjust them" } }
            } @else if warned > 0 || is_moved {
                p.banner.warn {
                    (grouped(warned as u64)) (if warned == 1 { " span has" } else { " spans have" }) " warnings. "
                    @if is_moved { "Clock skew is corrected. " a href=(request.here_with(&[("skew", "")])) { "Show times as sent" } }
                    @else { a href=(request.here_with(&[("skew", "on")])) { "Correct clock skew" } }
                    " · " a href=(request.here_with(&[("raw", "on"), ("skew", "")])) { "Turn off all adjustments" }
                }
            }
            nav.tabs aria-label="Views of this trace" {
                @for (name, title) in WAYS {
                    a href=(request.here_with(&[("way", name), ("at", ""), ("focus", "")])) aria-current=[(way == name).then_some("page")] { (title) }
                }
            }
            p.files {
                a href=(logs.link(request, None)) { "Related messages" } " "
                a href=(request.link(DIFF, &[("trace", &name.to_string())])) { "Compare with another trace" } " "
                (downloads(|format| request.link(&path, &[("format", format)])))
            }
        }
    }
}
