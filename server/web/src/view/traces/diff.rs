//! The page that compares two traces, span by span. The URL names them, each as a `trace`. With fewer, the page offers
//! traces to choose from.
mod choose;
mod pairs;
mod table;

use super::source::{Source, TraceName};
use super::{DIFF, format, tabs, upload};
use crate::cell::time;
use crate::part::block;
use crate::partial;
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::text::visible;
use crate::view::page::Page;
use axum::http::StatusCode;
use maud::{Html, html};
use metlog_engine::trace::Status;
use metlog_engine::trace::tree::{self, Node};
use metlog_reports::number::{counted, grouped};
use metlog_traces::find::Outline;
use pairs::Tree;

/// One of the two traces.
struct Side {
    source: Source,
    outline: Outline,
    nodes: Vec<Node>,
}

impl Side {
    /// Reads the trace that a name, or the address of its page, stands for. Returns `None` if it is not found.
    async fn read(request: &RequestContext, given: &str) -> Result<Option<Side>, ViewError> {
        let path = given.trim().split(['?', '#']).next().unwrap_or_default();
        let name = TraceName::parse(path.rsplit_once("/traces/").map_or(path, |(_, name)| name))?;
        let source = Source::from_name(request, &name)?;
        let Some(outline) = source.outline(request, name.id).await? else { return Ok(None) };
        Ok(Some(Side { source, nodes: tree::of(&outline.trace), outline }))
    }

    fn tree(&self) -> Tree<'_> {
        Tree { trace: &self.outline.trace, nodes: &self.nodes }
    }

    fn nanos(&self) -> u64 {
        self.outline.trace.end().saturating_sub(self.outline.trace.start())
    }
}

pub(super) async fn show(request: RequestContext) -> Page {
    let mut page = request.page("Two traces").in_section("Traces");
    page.script("traces.js");
    page.now(tabs(&request));
    let given: Vec<&str> = request.all("trace").collect();
    if given.len() > 2 {
        page.now(html! { p.banner.warn { (given.len()) " traces were chosen. These are the first two." } });
    }

    // Read the traces before streaming starts, because the result determines the HTTP status.
    let mut sides = Vec::new();
    for name in given.iter().take(2) {
        let (side, reason) = partial::collect(Side::read(&request, name)).await;
        page.now(block::partial(reason.as_deref()));
        let missing = || ViewError::new(format!("There is no trace {name}. Its spans may not have arrived yet."));
        match side.and_then(|side| side.ok_or_else(missing)) {
            Ok(side) => sides.push(side),
            Err(error) => {
                let is_temporary = error.is_temporary || reason.is_some();
                page.status(if is_temporary { StatusCode::SERVICE_UNAVAILABLE } else { StatusCode::NOT_FOUND });
                page.now(block::error(&error));
            }
        }
    }

    match <[Side; 2]>::try_from(sides) {
        Ok(sides) => {
            page.now(heads(&request, &sides));
            page.later("Span by span", async move { table::show(&request, &sides).await });
        }
        Err(sides) => {
            let body = html! { @for side in &sides { (head(&request, side)) } (choose::form(&request, &given)) };
            page.now(block::card("traces", "Compare two traces", "", body));
            if let Some(first) = sides.first() {
                choose::offer(&mut page, &request, first);
            }
        }
    }
    page
}

fn heads(request: &RequestContext, sides: &[Side; 2]) -> Html {
    let [a, b] = sides.each_ref().map(|side| side.source.name(side.outline.trace.id).to_string());
    let body = html! {
        dl.two-traces { @for (letter, side) in ["A", "B"].into_iter().zip(sides) { dt { (letter) } dd { (head(request, side)) } } }
        p.files {
            span { "From A to B: " (table::change(sides.each_ref().map(Side::nanos))) }
            a href=(request.link(DIFF, &[("trace", &b), ("trace", &a)])) { "Swap A and B" }
            a href=(request.link(DIFF, &[("trace", &a)])) { "Compare A with another trace" }
        }
    };
    block::card("traces", "Compare two traces", "", body)
}

fn head(request: &RequestContext, side: &Side) -> Html {
    let Outline { trace, total, .. } = &side.outline;
    let root = trace.root().map(|root| &trace.spans[root]);
    let errors = trace.spans.iter().filter(|span| span.status == Status::Error).count();
    html! {
        p {
            a href=(request.link(&side.source.name(trace.id).path(), &[])) { strong {
                @match root { Some(root) => { (visible(&root.service)) ": " (visible(&root.name)) }, None => "No root yet" }
            } }
            " " span.note.mono { (format::short_id(trace.id)) } " · " (time((trace.start() / 1_000).cast_signed()))
            " · " (format::nanos(side.nanos())) " · " (counted(*total, "span"))
            @if errors > 0 { " · " span.badge.bad { (counted(errors as u64, "error")) } }
        }
        @if *total > trace.spans.len() as u64 {
            p.banner.warn { "Only its first " (grouped(trace.spans.len() as u64)) " spans are compared." }
        }
        @if let Source::Uploaded(file) = &side.source { (upload::note(request, file)) }
    }
}
