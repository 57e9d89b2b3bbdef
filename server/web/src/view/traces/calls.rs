//! Two views of a trace, as in the Milo tracing system: the call table (each span with its self time, the time not
//! spent in child spans), and the call graph (the trace's services and the calls between them).
use super::map::draw;
use super::waterfall::Plot;
use super::{colour, format};
use crate::part::bars::track;
use crate::part::scroll::ScrollTable;
use crate::request::RequestContext;
use crate::text::visible;
use maud::{Html, html};
use metlog_engine::trace::Dependency;
use metlog_engine::trace::{Value, tree, value_of};
use metlog_reports::number::grouped;
use metlog_traces::find::Outline;
use metlog_traces::halves;
use std::collections::BTreeMap;

/// The most calls that the table lists.
const CALLS_MAX: usize = 1_000;

pub(super) fn table(outline: &Outline, plot: &Plot) -> Html {
    let longest = plot.nanos;
    html! {
        p.note { "Calls in start order, nested under their callers." }
        @let table = ScrollTable::new("Calls", "data spans").texts(["call", "service"])
            .numbers(["after", "duration", "self"]).texts(["status"]);
        (table.show(html! { @for node in plot.nodes.iter().take(CALLS_MAX) {
            @let span = &outline.trace.spans[node.span];
            tr {
                th scope="row" class={ "who d" (node.depth.min(24)) } { (visible(&span.name)) }
                td { span class={ "service " (colour(&span.service)) } { (visible(&span.service)) } }
                td.n data-label="after" { (format::nanos(span.start.saturating_sub(plot.start))) }
                td.n { (format::nanos(span.duration())) (track(span.duration() as f64 / longest as f64)) }
                td.n data-label="self" { (format::nanos(node.self_nanos)) (track(node.self_nanos as f64 / longest as f64)) }
                td { @if span.status.word() == "error" { span.badge.bad { "error" } } @else { (span.status.word()) } }
            }
        } }))
        @if plot.nodes.len() > CALLS_MAX { p.note { "The first " (grouped(CALLS_MAX as u64)) " of " (grouped(plot.nodes.len() as u64)) " calls." } }
    }
}

pub(super) fn graph(request: &RequestContext, outline: &Outline) -> Html {
    let nodes = tree::of(&outline.trace);
    let mut edges: BTreeMap<(String, String), (u64, u64)> = BTreeMap::new();
    for node in &nodes {
        let child = &outline.trace.spans[node.span];
        // In Zipkin, a client and a server can report one call under the same span ID. A span that was merged from
        // these two reports names its caller, even if the span is the root.
        let caller = match (value_of(&child.attributes, halves::CLIENT), node.parent) {
            (Some(Value::Text(client)), _) => client,
            (_, Some(parent)) => &outline.trace.spans[nodes[parent].span].service,
            _ => continue,
        };
        if child.service != *caller {
            let (calls, errors) = edges.entry((caller.clone(), child.service.clone())).or_default();
            *calls += 1;
            *errors += u64::from(child.status.word() == "error");
        }
    }
    let edges = edges.into_iter().map(|((parent, child), (calls, errors))| Dependency { parent, child, calls, errors });
    let shows_shares = true;
    draw(request, &Vec::from_iter(edges), &BTreeMap::new(), shows_shares)
}
