//! Draws a trace as a waterfall, with a row and a bar for each span. The critical path (the chain of work that
//! determines the trace's duration) is highlighted, and a span's details expand below its row.
//!
//! Only a page of consecutive rows is rendered at a time. The page's position, the zoom and the collapsed spans
//! are kept in the URL.
//!
//! The layout comes from the trace's *outline*, which has the spans without their attributes, events and links. The
//! *full* spans are read only for that page of rows.
use super::source::Source;
use super::{colour, detail, format, lines};
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::text::{visible, visible_plain};
use crate::view::messages::of_trace::{Line, Logs};
use maud::{Html, html};
use metlog_engine::trace::critical_path::{self, Section};
use metlog_engine::trace::tree::{self, Node};
use metlog_engine::trace::{Span, SpanId, Status};
use metlog_reports::number::grouped;
use metlog_traces::find::Outline;
use std::collections::{HashMap, HashSet};

/// The number of rows in a page.
pub(super) const ROWS: usize = 200;

/// Deeper rows are not indented further.
pub(super) const INDENTED_MAX: usize = 24;

/// The number of parts into which the time labels above the bars divide the visible time.
const QUARTERS: u128 = 4;

/// The full width of a bar's track, in `viewBox` units.
const WIDTH: f64 = 1_000.0;

/// The layout of a trace, and which rows and times the URL selects.
pub(super) struct Plot {
    /// The tree of spans, flattened in display order. Includes the spans below a collapsed one.
    pub(super) nodes: Vec<Node>,
    /// Indices into `nodes` of the rows that have no collapsed ancestor.
    pub(super) rows: Vec<usize>,
    /// The critical path, as stretches of time that each belong to one span.
    pub(super) path: Vec<Section>,
    /// Spans whose descendants are hidden.
    closed: HashSet<SpanId>,
    /// The index in `rows` of the page's first row.
    pub(super) first: usize,
    /// The trace's start, in nanoseconds since 1970.
    pub(super) start: u64,
    /// The trace's duration.
    pub(super) nanos: u64,
    /// The time range that the bars show, in nanoseconds since the start; the whole trace unless zoomed in.
    pub(super) zoom: (u64, u64),
}

impl Plot {
    pub(super) fn new(request: &RequestContext, outline: &Outline) -> Plot {
        let trace = &outline.trace;
        let nodes = tree::of(trace);
        let listed = request.get("closed").unwrap_or_default().split(',');
        let closed: HashSet<SpanId> = listed.filter_map(SpanId::parse).filter(|id| !id.is_none()).collect();
        let depth_max = request.get("depth").and_then(|depth| depth.parse::<usize>().ok());
        let mut rows = Vec::with_capacity(nodes.len());
        let mut at = 0;
        while at < nodes.len() {
            rows.push(at);
            let is_closed = closed.contains(&trace.spans[nodes[at].span].span_id)
                || depth_max.is_some_and(|depth_max| nodes[at].depth >= depth_max);
            at += 1 + if is_closed { nodes[at].descendants } else { 0 };
        }
        let start = trace.start();
        let nanos = trace.end().saturating_sub(start).max(1);
        let zoom = request.get("zoom").and_then(|zoom| zoomed(zoom, nanos)).unwrap_or((0, nanos));
        let asked = request.get("at").and_then(|at| at.parse::<usize>().ok());
        let row_of = |id: SpanId| rows.iter().position(|node| outline.ids[nodes[*node].span] == id);
        let of_span = request.get("span").and_then(SpanId::parse).and_then(row_of);
        let wanted = asked.unwrap_or_else(|| of_span.map_or(0, |row| row.saturating_sub(ROWS / 4)));
        let first = wanted.min(rows.len().saturating_sub(1));
        Plot { nodes, rows, path: critical_path::of(trace), closed, first, start, nanos, zoom }
    }

    /// Returns the rows of the page, as indices into `nodes`.
    fn page(&self) -> &[usize] {
        &self.rows[self.first..(self.first + ROWS).min(self.rows.len())]
    }

    /// Returns a timestamp's position within the whole trace, from 0 to [`WIDTH`].
    pub(super) fn x(&self, at: u64) -> f64 {
        at.saturating_sub(self.start) as f64 / self.nanos as f64 * WIDTH
    }

    /// Returns a timestamp's position within the zoomed range. A time outside the range gives less than 0 or more than
    /// [`WIDTH`].
    fn x_zoomed(&self, at: u64) -> f64 {
        let (from, to) = self.zoom;
        (at.saturating_sub(self.start) as f64 - from as f64) / (to - from) as f64 * WIDTH
    }

    pub(super) fn is_zoomed(&self) -> bool {
        self.zoom != (0, self.nanos)
    }
}

/// Parses `FROM-TO` in nanoseconds since the trace's start, if the range is within the trace.
fn zoomed(text: &str, nanos: u64) -> Option<(u64, u64)> {
    let (from, to) = text.split_once('-')?;
    let from = from.parse().ok()?;
    let to = to.parse::<u64>().ok()?.min(nanos);
    (from < to).then_some((from, to))
}

/// Reads the full spans of the page of rows, and renders the waterfall.
///
/// # Errors
/// If the spans cannot be read.
pub(super) async fn show(
    request: &RequestContext,
    source: &Source,
    outline: &Outline,
    plot: &Plot,
    logs: &Logs,
) -> Result<Html, ViewError> {
    let places: Vec<usize> = plot.page().iter().map(|node| plot.nodes[*node].span).collect();
    let details = source.details(request, outline, &places).await?;
    Ok(html! {
        (pages(request, plot))
        (ruler(request, plot))
        (rows(request, source, outline, plot, &details, logs))
        @if logs.is_cut {
            p.banner.warn { "Only the " (grouped(logs.lines.len() as u64)) " most severe messages of this trace were read." }
        }
        (pages(request, plot))
        p.note { "Keys: j and k move between spans, Enter opens one, h and l collapse and expand. To zoom in, drag across the minimap or click a time above the bars. The line within a bar marks the critical path." }
    })
}

/// Renders the page of rows. `details` has the full spans for these rows, by their places in the outline.
fn rows(
    request: &RequestContext,
    source: &Source,
    outline: &Outline,
    plot: &Plot,
    details: &HashMap<usize, Span>,
    logs: &Logs,
) -> Html {
    let mut sections: HashMap<usize, Vec<Section>> = HashMap::new();
    for section in &plot.path {
        sections.entry(section.span).or_default().push(*section);
    }
    let chosen = request.get("span").and_then(SpanId::parse);
    let mut messages = lines::by_span(outline, logs, plot.nodes.first().map_or(0, |root| root.span));
    html! {
        h2.sr { "Spans" }
        ol.waterfall {
            @for node in plot.page() {
                @let place = plot.nodes[*node].span;
                @let own = sections.get(&place).map(Vec::as_slice).unwrap_or_default();
                @let full = details.get(&place);
                @let failures = full.map(lines::failures).unwrap_or_default();
                @let lines = failures.iter().chain(messages.remove(&place).unwrap_or_default()).collect();
                @let is_open = chosen == Some(outline.ids[place]);
                (row(request, source, outline, plot, logs, Row { node: *node, path: own, full, lines, is_open }))
            }
        }
    }
}

/// What one span's row shows.
struct Row<'r> {
    node: usize,
    /// The span's sections of the critical path.
    path: &'r [Section],
    full: Option<&'r Span>,
    /// The messages and exceptions to list below the row.
    lines: Vec<&'r Line>,
    is_open: bool,
}

fn row(request: &RequestContext, source: &Source, outline: &Outline, plot: &Plot, logs: &Logs, row: Row<'_>) -> Html {
    let Row { node, path, full, lines, is_open } = row;
    let at = &plot.nodes[node];
    let span = &outline.trace.spans[at.span];
    let is_closed = plot.closed.contains(&span.span_id);
    let id = outline.ids[at.span].to_string();
    let title = format!("{}: {}, {}", span.service, span.name, format::nanos(span.duration()));
    let is_error = span.status == Status::Error;
    html! {
        li id={ "span-" (id) } class=(if is_error { "row error" } else { "row" }) {
            @if at.children > 0 {
                a class={ "fold d" (at.depth.min(INDENTED_MAX)) } href=(folded(request, plot, span.span_id)) data-fold=(if is_closed { "closed" } else { "open" }) {
                    span aria-hidden="true" { (if is_closed { "▸" } else { "▾" }) }
                    span.sr { (if is_closed { "Show" } else { "Hide" }) " children of " (visible_plain(&span.name)) }
                }
            }
            details open[is_open] {
                summary {
                    span class={ "who d" (at.depth.min(INDENTED_MAX)) } {
                        span class={ "service " (colour(&span.service)) } { (visible(&span.service)) }
                        " " (visible(&span.name))
                        @if is_error { " " span.badge.bad { "error" } }
                        @if !span.warnings.is_empty() { " " span.badge.warn title=(visible_plain(&span.warnings.join("; "))) { "⚠" } }
                        @if at.is_orphan { " " span.badge.warn { "parent missing" } }
                        @if is_closed { " " span.note { "+" (grouped(at.descendants as u64)) } }
                    }
                    span.bar-cell {
                        (bar(plot, span, path, &lines))
                        span.took { (format::nanos(span.duration())) }
                    }
                    span.sr { (visible_plain(&title)) }
                }
                @match full {
                    Some(full) => (detail::show(request, source, span, full, at, plot, logs)),
                    None => p.note { "The details of this span are no longer available." },
                }
            }
            (lines::show(request, logs, lines, plot.start, &format!("d{}", at.depth.min(INDENTED_MAX))))
        }
    }
}

/// Renders the time labels above the bars. They divide the visible time into quarters, and each is a link that zooms
/// into the quarter that it starts.
fn ruler(request: &RequestContext, plot: &Plot) -> Html {
    let (from, to) = plot.zoom;
    let at = |part: u64| from + (u128::from(to - from) * u128::from(part) / QUARTERS).min(u128::from(u64::MAX)) as u64;
    let into = |part: u64| request.here_with(&[("zoom", &format!("{}-{}", at(part), at(part + 1)))]);
    html! {
        div.ruler {
            span { @if plot.is_zoomed() { a.button href=(request.here_with(&[("zoom", "")])) { "Reset zoom" } } }
            span.marks {
                @for part in 0..QUARTERS as u64 {
                    @if at(part) < at(part + 1) {
                        a href=(into(part)) title="Zoom in from here" { (format::nanos(at(part))) span.sr { " to " (format::nanos(at(part + 1))) ": zoom in" } }
                    } @else { span { (format::nanos(at(part))) } }
                }
                span { (format::nanos(to)) }
            }
        }
    }
}

/// Returns the start and width of a bar, clipped to the zoomed range and at least `least` wide. Returns `None` for a
/// bar outside the range.
fn clipped(plot: &Plot, start: u64, end: u64, least: f64) -> Option<(f64, f64)> {
    let from = plot.x_zoomed(start);
    let to = plot.x_zoomed(end.max(start));
    if to < 0.0 || from > WIDTH {
        return None;
    }
    let from = from.clamp(0.0, WIDTH - least);
    Some((from, (to.min(WIDTH) - from).max(least)))
}

fn bar(plot: &Plot, span: &Span, path: &[Section], lines: &[&Line]) -> Html {
    html! {
        svg class={ "bar-track " (colour(&span.service)) } viewBox="0 0 1000 16" preserveAspectRatio="none" aria-hidden="true" {
            @if let Some((from, width)) = clipped(plot, span.start, span.end, 2.0) {
                rect.span-bar x=(number(from)) y="3" width=(number(width)) height="10" {}
            }
            @for (from, width) in path.iter().filter_map(|section| clipped(plot, section.start, section.end, 1.0)) {
                rect.critical x=(number(from)) y="11" width=(number(width)) height="3" {}
            }
            @for line in lines {
                @if let Some((from, width)) = clipped(plot, line.at, line.at, 5.0) {
                    rect class={ "moment v" (line.severity) } x=(number(from)) y="0" width=(number(width)) height="16" {}
                }
            }
        }
    }
}

/// Returns the current URL with a span's collapsed state toggled.
fn folded(request: &RequestContext, plot: &Plot, id: SpanId) -> String {
    let mut closed: Vec<String> = plot.closed.iter().filter(|other| **other != id).map(ToString::to_string).collect();
    if !plot.closed.contains(&id) {
        closed.push(id.to_string());
    }
    closed.sort();
    request.here_with(&[("closed", &closed.join(",")), ("at", &plot.first.to_string())])
}

fn pages(request: &RequestContext, plot: &Plot) -> Html {
    let count = plot.rows.len();
    if count <= ROWS {
        return html! {};
    }
    let at = |first: usize| request.here_with(&[("at", &first.to_string()), ("span", "")]);
    html! {
        p.pages {
            @if plot.first > 0 { a.button rel="prev" href=(at(plot.first.saturating_sub(ROWS))) { "Previous" } }
            span.note { "Rows " (grouped(plot.first as u64 + 1)) " to " (grouped((plot.first + ROWS).min(count) as u64)) " of " (grouped(count as u64)) }
            @if plot.first + ROWS < count { a.button rel="next" href=(at(plot.first + ROWS)) { "Next" } }
        }
    }
}

pub(super) fn number(value: f64) -> String {
    format!("{value:.2}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_zoom_is_a_time_within_the_trace() {
        assert_eq!(zoomed("10-20", 100), Some((10, 20)));
        assert_eq!(zoomed("10-200", 100), Some((10, 100)));
        for wrong in ["", "10", "20-10", "10-10", "a-b", "-5-10", "100-200", "10-20-30"] {
            assert_eq!(zoomed(wrong, 100), None, "{wrong}");
        }
    }

    #[test]
    fn bars_end_where_the_zoom_does() {
        let plot = Plot {
            nodes: Vec::new(),
            rows: Vec::new(),
            path: Vec::new(),
            closed: HashSet::new(),
            first: 0,
            start: 1_000,
            nanos: 100,
            zoom: (20, 40),
        };
        assert!(plot.is_zoomed());
        assert_eq!(clipped(&plot, 1_000, 1_100, 2.0), Some((0.0, WIDTH)));
        assert_eq!(clipped(&plot, 1_030, 1_035, 2.0), Some((500.0, 250.0)));
        assert_eq!(clipped(&plot, 1_040, 1_040, 2.0), Some((WIDTH - 2.0, 2.0)));
        assert_eq!(clipped(&plot, 1_000, 1_019, 2.0), None);
        assert_eq!(clipped(&plot, 1_041, 1_100, 2.0), None);
    }
}
