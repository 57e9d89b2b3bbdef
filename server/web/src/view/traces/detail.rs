//! Renders the details of a span: times, attributes, events, links in both directions, warnings, and a link to the
//! span's messages.
use super::format;
use super::links::spans_linking_to;
use super::source::Source;
use super::waterfall::{Plot, ROWS};
use crate::request::RequestContext;
use crate::text::{block, cell, has_lines, headline, visible};
use crate::view::messages::of_trace::Logs;
use maud::{Html, html};
use metlog_engine::trace::tree::Node;
use metlog_engine::trace::{Attribute, Span, value_of};
use metlog_model::table::Table;
use metlog_read::filter::{Operator, term};
use metlog_reports::chart::all_of;

/// The most events that are listed for one span.
const EVENTS_MAX: usize = 500;

/// The most attributes or links in one list.
const LISTED_MAX: usize = 500;

/// Renders the details. `span` is the complete span as it was sent. `outlined` is the reduced copy that the trace's
/// timeline (the waterfall) draws, whose times may be corrected for clock skew.
pub(super) fn show(
    request: &RequestContext,
    source: &Source,
    outlined: &Span,
    span: &Span,
    node: &Node,
    plot: &Plot,
    logs: &Logs,
) -> Html {
    let trace_start = plot.start;
    // In a long trace, the parent can be on another page of the waterfall. The link must then load the page with the
    // parent, and not only jump to an anchor.
    let is_windowed = plot.rows.len() > ROWS;
    let of_parent = is_windowed.then(|| request.here_with(&[("span", &span.parent_id.to_string()), ("at", "")]));
    let warnings: Vec<&String> = outlined.warnings.iter().chain(&span.warnings).collect();
    let id = span.span_id;
    let linking = spans_linking_to(span);
    let filter = all_of([request.scope.in_environment(Table::Spans), term("name", Operator::Equal, &span.name)]);
    html! {
        div.detail {
            @for warning in warnings { p.banner.warn { (visible(warning)) } }
            @if !span.status_message.is_empty() { p.banner.bad { (headline(&span.status_message)) } }
            dl.facts {
                dt { "start" } dd { "+" (format::nanos(outlined.start.saturating_sub(trace_start))) }
                dt { "duration" } dd { (format::nanos(span.duration())) }
                dt { "self" } dd { (format::nanos(node.self_nanos)) }
                dt { "kind" } dd { (if span.kind.word().is_empty() { "not given" } else { span.kind.word() }) }
                dt { "status" } dd { (if span.status.word().is_empty() { "not set" } else { span.status.word() }) }
                dt { "span" } dd.mono { (id) }
                @if !span.is_root() { dt { "parent" } dd.mono { a href={ (of_parent.unwrap_or_default()) "#span-" (span.parent_id) } { (span.parent_id) } } }
                @if !span.scope.name.is_empty() { dt { "scope" } dd { (visible(&span.scope.name)) " " (visible(&span.scope.version)) } }
                @if !span.trace_state.is_empty() { dt { "trace state" } dd.mono { (visible(&span.trace_state)) } }
                dt { "source" } dd { (span.source) }
            }
            p.files {
                a href=(logs.link(request, Some(id))) { "Messages of this span" } " "
                a href=(request.link("/traces", &[("service", &span.service), ("filter", &filter)])) { "Similar spans" } " "
                a href=(request.link("/explore", &[("sql", &linking)])) { "Spans that link here" }
            }
            (attributes("Attributes", &span.attributes))
            (events(span, trace_start))
            @if !span.links.is_empty() {
                h3 { "Links" }
                ul.links { @for link in span.links.iter().take(LISTED_MAX) { li {
                    @let is_parent = value_of(&link.attributes, "opentracing.ref_type").is_some_and(|of| of.to_text() == "child_of");
                    (if is_parent { "child of " } else { "follows from " })
                    a.mono href=(request.link(&source.name(link.trace_id).path(), &[("span", &link.span_id.to_string())])) { (link.trace_id.short()) " / " (link.span_id) }
                    (inline(&link.attributes))
                } } }
                (more(span.links.len(), LISTED_MAX))
            }
            (attributes("Resource", &span.resource.attributes))
            (attributes("Scope", &span.scope.attributes))
        }
    }
}

fn more(count: usize, listed: usize) -> Html {
    html! { @if count > listed { p.note { "and " (count - listed) " more" } } }
}

fn value(text: &str) -> Html {
    if has_lines(text) { block(text) } else { cell(text) }
}

fn inline(attributes: &[Attribute]) -> Html {
    html! {
        @for of in attributes.iter().take(LISTED_MAX) { " " span.note { (visible(&of.key)) "=" } (value(&of.value.to_text())) }
        (more(attributes.len(), LISTED_MAX))
    }
}

fn attributes(title: &str, attributes: &[Attribute]) -> Html {
    html! {
        @if !attributes.is_empty() {
            h3 { (title) }
            table.attributes { tbody { @for attribute in attributes.iter().take(LISTED_MAX) { tr {
                th scope="row" { (visible(&attribute.key)) }
                td { (value(&attribute.value.to_text())) }
            } } } }
            (more(attributes.len(), LISTED_MAX))
        }
    }
}

fn events(span: &Span, trace_start: u64) -> Html {
    html! {
        @if !span.events.is_empty() {
            h3 { "Events" }
            table.attributes { tbody { @for event in span.events.iter().take(EVENTS_MAX) { tr {
                th scope="row" { "+" (format::nanos(event.time.saturating_sub(trace_start))) }
                td { strong { (visible(&event.name)) } (inline(&event.attributes)) }
            } } } }
            (more(span.events.len(), EVENTS_MAX))
        }
    }
}
