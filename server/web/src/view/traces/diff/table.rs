//! Renders two traces side by side, with a row for each pair of spans.
use super::Side;
use super::pairs::{self, Pair};
use crate::part::scroll::ScrollTable;
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::text::{cell, visible};
use crate::view::traces::waterfall::{INDENTED_MAX, ROWS, number};
use crate::view::traces::{colour, format};
use maud::{Html, html};
use metlog_engine::trace::{Span, Status};
use metlog_reports::number::{counted, grouped};
use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};

/// The most differing attributes that are listed for one pair.
const DIFFERENCES_MAX: usize = 100;

/// The full width of a bar's track, in `viewBox` units.
const WIDTH: f64 = 1_000.0;

/// The two traces, and what is known of the spans on this page.
struct Compared<'c> {
    request: &'c RequestContext,
    sides: &'c [Side; 2],
    /// The full spans, by their places in the outlines.
    details: [HashMap<usize, Span>; 2],
    /// When each trace starts.
    starts: [u64; 2],
    /// The duration of the longer trace.
    nanos: u64,
}

pub(super) async fn show(request: &RequestContext, sides: &[Side; 2]) -> Result<Html, ViewError> {
    let mut all = pairs::of(sides.each_ref().map(Side::tree));
    let lacking = |side: usize| all.iter().filter(|pair| pair.nodes[side].is_none()).count() as u64;
    let (only_a, only_b) = (lacking(1), lacking(0));
    let is_ranked = request.get("sort") == Some("change");
    if is_ranked {
        all.sort_by_key(|pair| Reverse(self_nanos(sides, pair)[0].abs_diff(self_nanos(sides, pair)[1])));
        all.iter_mut().for_each(|pair| pair.depth = 0);
    }

    let first = request.get("at").and_then(|at| at.parse().ok()).filter(|at: &usize| *at < all.len()).unwrap_or(0);
    let end = all.len().min(first + ROWS);
    let [a, b] = sides;
    let places = [0, 1].map(|side| {
        Vec::from_iter(all[first..end].iter().filter_map(|pair| Some(sides[side].nodes[pair.nodes[side]?].span)))
    });
    let of_a = a.source.details(request, &a.outline, &places[0]).await?;
    let of_b = b.source.details(request, &b.outline, &places[1]).await?;
    let starts = sides.each_ref().map(|side| side.outline.trace.start());
    let compared = Compared { request, sides, details: [of_a, of_b], starts, nanos: a.nanos().max(b.nanos()).max(1) };

    let at = |first: usize| request.here_with(&[("at", &first.to_string())]);
    let table = ScrollTable::new("Spans of both traces", "data spans diff").texts(["span"]);
    let table = table.numbers(["A", "B", "change", "change in self time"]).texts(["A above B"]);
    Ok(html! {
        p {
            (counted(all.len() as u64 - only_a - only_b, "span")) " in both, " (grouped(only_a)) " only in A, " (grouped(only_b)) " only in B. "
            a href=(request.here_with(&[("sort", if is_ranked { "" } else { "change" }), ("at", "")])) {
                (if is_ranked { "Show as a tree" } else { "Largest changes first" })
            }
        }
        (table.show(html! { @for pair in &all[first..end] { (compared.row(pair)) } }))
        @if all.len() > ROWS { p.pages {
            @if first > 0 { a.button rel="prev" href=(at(first.saturating_sub(ROWS))) { "Previous" } }
            span.note { "Rows " (grouped(first as u64 + 1)) " to " (grouped(end as u64)) " of " (grouped(all.len() as u64)) }
            @if end < all.len() { a.button rel="next" href=(at(end)) { "Next" } }
        } }
        p.note {
            "Spans are paired by their parent, service, name and kind, and repeated ones in order of time. "
            "Self time is the time not spent in children."
        }
    })
}

/// Returns a span's self time in each trace, which is 0 in a trace that lacks the span.
fn self_nanos(sides: &[Side; 2], pair: &Pair) -> [u64; 2] {
    [0, 1].map(|side| pair.nodes[side].map_or(0, |node| sides[side].nodes[node].self_nanos))
}

/// Renders how much longer B took than A.
pub(super) fn change([a, b]: [u64; 2]) -> Html {
    html! {
        @if b > a { span.slower { "+" (format::nanos(b - a)) } }
        @else if b < a { span.faster { "−" (format::nanos(a - b)) } }
        @else { "0" }
    }
}

impl Compared<'_> {
    fn row(&self, pair: &Pair) -> Html {
        let spans = [0, 1].map(|side| pair.nodes[side].map(|node| self.sides[side].tree().span(node)));
        let Some(named) = spans[0].or(spans[1]) else { return html! {} };
        let renamed = spans[1].filter(|span| (&span.service, &span.name) != (&named.service, &named.name));
        html! { tr {
            td class={ "name d" (pair.depth.min(INDENTED_MAX)) } {
                (operation(named))
                @if let Some(renamed) = renamed { " → " (operation(renamed)) }
                @if spans[1].is_none() { " " span.badge.warn { "only in A" } }
                @if spans[0].is_none() { " " span.badge.warn { "only in B" } }
                (self.differences(pair))
            }
            td.n data-label="A" { (self.duration(0, pair)) }
            td.n data-label="B" { (self.duration(1, pair)) }
            td.n data-label="change" { (change(spans.map(|span| span.map_or(0, Span::duration)))) }
            td.n data-label="self" { (change(self_nanos(self.sides, pair))) }
            td.times { (self.bars(named, spans)) }
        } }
    }

    /// Renders a span's duration in one trace, as a link to the span in its waterfall.
    fn duration(&self, side: usize, pair: &Pair) -> Html {
        let Some(node) = pair.nodes[side] else { return html! { "–" } };
        let Side { source, outline, nodes } = &self.sides[side];
        let span = &outline.trace.spans[nodes[node].span];
        let id = outline.ids[nodes[node].span].to_string();
        html! {
            @if span.status == Status::Error { span.badge.bad { "error" } " " }
            a href=(self.request.link(&source.name(outline.trace.id).path(), &[("span", &id)])) { (format::nanos(span.duration())) }
        }
    }

    /// Draws both spans on one scale, each from the start of its trace.
    fn bars(&self, named: &Span, spans: [Option<&Span>; 2]) -> Html {
        let x = |nanos: u64| nanos as f64 / self.nanos as f64 * WIDTH;
        html! { svg class={ "bar-track " (colour(&named.service)) } viewBox="0 0 1000 16" preserveAspectRatio="none" aria-hidden="true" {
            @for (side, span) in spans.into_iter().enumerate() { @if let Some(span) = span {
                @let from = x(span.start.saturating_sub(self.starts[side])).min(WIDTH - 4.0);
                rect.span-bar x=(number(from)) y=(1 + 8 * side) width=(number(x(span.duration()).max(4.0))) height="6" {}
            } }
        } }
    }

    /// Lists the attributes, of a span or its resource, that differ between the traces.
    fn differences(&self, pair: &Pair) -> Html {
        let full = [0, 1].map(|side| self.details[side].get(&self.sides[side].nodes[pair.nodes[side]?].span));
        let [Some(a), Some(b)] = full else { return html! {} };
        let mut values: BTreeMap<String, [Option<String>; 2]> = BTreeMap::new();
        for (side, span) in [a, b].into_iter().enumerate() {
            let own = span.attributes.iter().map(|attribute| ("", attribute));
            for (prefix, attribute) in
                own.chain(span.resource.attributes.iter().map(|attribute| ("resource ", attribute)))
            {
                values.entry(format!("{prefix}{}", attribute.key)).or_default()[side] = Some(attribute.value.to_text());
            }
            if !span.status_message.is_empty() {
                values.entry("status message".to_owned()).or_default()[side] = Some(span.status_message.clone());
            }
        }
        values.retain(|_, [a, b]| a != b);

        let value = |value: &Option<String>| value.as_deref().map_or_else(|| html! { span.null { "not given" } }, cell);
        html! { @if !values.is_empty() { details {
            summary { (counted(values.len() as u64, "differing attribute")) }
            ul { @for (key, [a, b]) in values.iter().take(DIFFERENCES_MAX) {
                li { span.note { (visible(key)) } " " (value(a)) " → " (value(b)) }
            } }
            @if values.len() > DIFFERENCES_MAX { p.note { "and " (values.len() - DIFFERENCES_MAX) " more" } }
        } } }
    }
}

fn operation(span: &Span) -> Html {
    html! { span class={ "service " (colour(&span.service)) } { (visible(&span.service)) } " " (visible(&span.name)) }
}
