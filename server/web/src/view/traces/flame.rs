//! Draws a trace as a flame graph.
//!
//! Spans share a box if they have the same service and name, and their parents share a box. A box's width is the total
//! self time of its spans and all their descendants, so concurrent spans add up and never hide each other. For example,
//! two parallel `get` calls of 90 ms, under a root span of 100 ms, give:
//!
//! ```text
//! [ root: 190 ms, self 10 ms             ]
//! [ get ×2: 180 ms                     ]
//! ```
use super::waterfall::{Plot, number};
use super::{colour, format};
use crate::request::RequestContext;
use crate::text::visible_plain;
use maud::{Html, html};
use metlog_engine::trace::tree::Node;
use metlog_engine::trace::{Span, SpanId};
use metlog_reports::number::grouped;
use metlog_traces::find::Outline;
use std::collections::HashMap;

/// Boxes narrower than this, in thousandths of the width, are left out.
const NARROW: f64 = 0.4;
/// The most boxes that are drawn.
const BOXES_MAX: usize = 4_000;
/// The height of one level of boxes, in `viewBox` units.
const HEIGHT: f64 = 20.0;
/// Deeper boxes are left out.
const DEPTH_MAX: usize = 60;
/// The approximate width of a character, in thousandths of the graph's width.
const LETTER: f64 = 7.0;

/// One box of the graph. Times are in nanoseconds.
#[derive(Debug, Default)]
struct Frame {
    /// The index in the trace of the box's first span.
    span: usize,
    parent: Option<usize>,
    depth: usize,
    spans: u64,
    /// The self time of the box's spans.
    own: f64,
    /// The box's width: `own` plus the `total` of each child box.
    total: f64,
    /// The position of the box's left edge.
    left: f64,
}

/// Merges spans into boxes, and positions the boxes. Every box comes after its parent.
fn frames(spans: &[Span], nodes: &[Node]) -> Vec<Frame> {
    let mut frames = Vec::<Frame>::new();
    let mut of_node = Vec::<usize>::with_capacity(nodes.len());
    let mut known = HashMap::new();
    for node in nodes {
        let span = &spans[node.span];
        let parent = node.parent.map(|parent| of_node[parent]);
        let at = *known.entry((parent, &span.service, &span.name)).or_insert_with(|| {
            frames.push(Frame { span: node.span, parent, depth: node.depth, ..Frame::default() });
            frames.len() - 1
        });
        frames[at].spans += 1;
        frames[at].own += node.self_nanos as f64;
        of_node.push(at);
    }
    for at in (0..frames.len()).rev() {
        frames[at].total += frames[at].own;
        if let Some(parent) = frames[at].parent {
            frames[parent].total += frames[at].total;
        }
    }
    // `next[i]` is where the next child of box `i` begins. The last entry is for the next root.
    let roots = frames.len();
    let mut next = vec![0.0; roots + 1];
    for (at, frame) in frames.iter_mut().enumerate() {
        let parent = frame.parent.unwrap_or(roots);
        frame.left = next[parent];
        next[at] = next[parent];
        next[parent] += frame.total;
    }
    frames
}

pub(super) fn show(request: &RequestContext, outline: &Outline, plot: &Plot) -> Html {
    let spans = &outline.trace.spans;
    let frames = frames(spans, &plot.nodes);
    let focus = request.get("focus").and_then(SpanId::parse);
    let focused = focus.and_then(|id| frames.iter().find(|frame| spans[frame.span].span_id == id));
    let (left, total, above) = match focused {
        Some(frame) => (frame.left, frame.total, frame.depth),
        None => (0.0, frames.iter().map(|frame| frame.own).sum(), 0),
    };
    let x = |at: f64| ((at - left) / total.max(1.0)).clamp(0.0, 1.0) * 1_000.0;
    let boxes = frames.iter().filter_map(|frame| {
        let from = x(frame.left);
        let to = x(frame.left + frame.total);
        let depth = frame.depth.checked_sub(above)?;
        (to - from >= NARROW && depth < DEPTH_MAX).then_some((frame, from, to - from, depth))
    });
    let boxes: Vec<_> = boxes.take(BOXES_MAX).collect();
    let depth = boxes.iter().map(|(.., depth)| depth + 1).max().unwrap_or(1);
    html! {
        p.note {
            @if focused.is_some() { a.button href=(request.here_with(&[("focus", "")])) { "Show the whole trace" } " " }
            "Calls of the same operation are merged, and concurrent calls add up. "
            (grouped(boxes.iter().map(|(frame, ..)| frame.spans).sum::<u64>())) " of " (grouped(spans.len() as u64)) " spans are drawn. Click a box to zoom in."
        }
        svg.flame viewBox=(format!("0 0 1000 {}", depth as f64 * HEIGHT)) role="group" aria-label="Flame graph" {
            @for (frame, from, width, depth) in &boxes {
                @let span = &spans[frame.span];
                @let y = *depth as f64 * HEIGHT;
                @let name = if frame.spans > 1 { format!("{} ×{}", span.name, grouped(frame.spans)) } else { span.name.clone() };
                a href=(request.here_with(&[("focus", &span.span_id.to_string())])) {
                    rect class={ "box " (colour(&span.service)) } x=(number(*from)) y=(number(y)) width=(number((width - 0.6).max(0.3))) height=(HEIGHT - 1.0) {
                        title { (visible_plain(&span.service)) ": " (visible_plain(&name)) ", " (format::nanos(frame.total as u64)) ", self " (format::nanos(frame.own as u64)) }
                    }
                    @if *width > 4.0 * LETTER {
                        text x=(number(from + 4.0)) y=(number(y + 14.0)) { (format::cut(&name, (width / LETTER) as usize)) }
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use metlog_engine::trace::{Trace, tree};

    #[test]
    fn concurrent_spans_lie_side_by_side() {
        let span = |(id, parent, name, end): (u64, u64, &str, u64)| Span {
            span_id: SpanId(id),
            parent_id: SpanId(parent),
            name: name.into(),
            end,
            ..Span::default()
        };
        let spans = [(1, 0, "root", 100), (2, 1, "get", 90), (3, 1, "put", 90), (4, 1, "get", 10), (5, 3, "get", 5)];
        let trace = Trace { spans: spans.map(span).to_vec(), ..Trace::default() };
        let found: Vec<_> =
            frames(&trace.spans, &tree::of(&trace)).iter().map(|of| (of.spans, of.left, of.total)).collect();
        assert_eq!(found, [(1, 0.0, 200.0), (2, 0.0, 100.0), (1, 100.0, 90.0), (1, 100.0, 5.0)]);
    }
}
