//! Draws a small overview of a whole trace, above the waterfall (the timeline with a row for each span).
//!
//! The waterfall shows only [`ROWS`] rows at a time, and can be zoomed in time. The minimap draws spans as thin lines,
//! and marks the rows and the time that the waterfall shows.
use super::colour;
use super::waterfall::{Plot, ROWS, number};
use crate::request::RequestContext;
use maud::{Html, html};
use metlog_traces::find::Outline;

/// The most lines that are drawn. In a longer trace, evenly spaced rows are picked.
const LINES_MAX: usize = 240;
const HEIGHT: f64 = 72.0;

/// The most clickable sections, each of which jumps to that part of the waterfall.
const PARTS: usize = 20;

pub(super) fn show(request: &RequestContext, outline: &Outline, plot: &Plot) -> Html {
    let count = plot.rows.len();
    if count < 4 {
        return html! {};
    }
    let lines = count.min(LINES_MAX);
    let step = HEIGHT / lines as f64;
    let y = |row: usize| row as f64 / count as f64 * HEIGHT;
    let parts = if count > ROWS { PARTS.min(count / ROWS + 1) } else { 0 };
    html! {
        svg.minimap viewBox=(format!("0 0 1000 {HEIGHT}")) preserveAspectRatio="none" role="group" aria-label="The whole trace" data-nanos=(plot.nanos) {
            @for line in 0..lines {
                @let row = line * count / lines;
                @let span = &outline.trace.spans[plot.nodes[plot.rows[row]].span];
                @let from = plot.x(span.start);
                rect class={ "span-bar " (colour(&span.service)) } x=(number(from.min(998.0))) y=(number(line as f64 * step)) width=(number((plot.x(span.end) - from).max(2.0))) height=(number((step * 0.8).max(0.4))) {}
            }
            @for part in 0..parts {
                @let first = part * count / parts;
                a href=(request.here_with(&[("at", &first.to_string()), ("span", "")])) {
                    rect.jump x="0" y=(number(y(first))) width="1000" height=(number(HEIGHT / parts as f64)) { title { "From row " (first + 1) } }
                }
            }
            @if plot.is_zoomed() {
                @let from = plot.x(plot.start + plot.zoom.0);
                @let to = plot.x(plot.start + plot.zoom.1);
                rect.zoomed x=(number(from)) y="0" width=(number((to - from).max(2.0))) height=(HEIGHT) {}
            }
            @if count > ROWS { rect.window x="0" y=(number(y(plot.first))) width="1000" height=(number((ROWS as f64 / count as f64 * HEIGHT).max(2.0))) {} }
        }
    }
}
