//! Arranges a trace's spans as a tree in the order in which a waterfall chart shows them. Also computes each span's
//! *self time*, during which none of the span's children was running.
use super::{Span, SpanId, Trace};
use std::collections::HashMap;

/// A span's place in the tree.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Node {
    /// The span's index in the trace.
    pub span: usize,
    /// The parent node's index in the tree; `None` for a root or an orphan.
    pub parent: Option<usize>,
    /// The number of ancestors.
    pub depth: usize,
    /// The number of direct children.
    pub children: usize,
    /// The number of descendants, whose nodes directly follow this one.
    pub descendants: usize,
    /// True if the span has a parent id, but is shown at the top level because the parent is missing or part of a
    /// cycle.
    pub is_orphan: bool,
    /// The nanoseconds of the span during which no child was running.
    pub self_nanos: u64,
}

/// Returns a trace's spans in depth-first order, with siblings sorted by start time.
///
/// Every span appears exactly once, whatever its parent id: a cycle is broken at the earliest span. If several spans
/// share an id, the first becomes the parent of that id's children.
pub fn of(trace: &Trace) -> Vec<Node> {
    let spans = &trace.spans;
    let children = Children::from_spans(spans);
    let mut nodes: Vec<Node> = Vec::with_capacity(spans.len());
    let mut is_seen = vec![false; spans.len()];
    for root in &children.roots {
        descend(*root, spans, &children, &mut is_seen, &mut nodes);
    }
    // The remaining spans are in a cycle or descend from one.
    let mut left: Vec<usize> = (0..spans.len()).filter(|at| !is_seen[*at]).collect();
    left.sort_by_key(|at| spans[*at].start);
    for at in left {
        descend(at, spans, &children, &mut is_seen, &mut nodes);
    }
    for at in (0..nodes.len()).rev() {
        if let Some(parent) = nodes[at].parent {
            nodes[parent].descendants += nodes[at].descendants + 1;
            nodes[parent].children += 1;
        }
    }
    nodes
}

fn descend(root: usize, spans: &[Span], children: &Children, is_seen: &mut [bool], nodes: &mut Vec<Node>) {
    let mut left = vec![(root, None, 0)];
    while let Some((at, parent, depth)) = left.pop() {
        if std::mem::replace(&mut is_seen[at], true) {
            continue;
        }
        let below = &children.of_span[at];
        nodes.push(Node {
            span: at,
            parent,
            depth,
            children: 0,
            descendants: 0,
            is_orphan: parent.is_none() && !spans[at].is_root(),
            self_nanos: self_nanos(&spans[at], below.iter().map(|child| &spans[*child])),
        });
        let node = nodes.len() - 1;
        left.extend(below.iter().rev().map(|child| (*child, Some(node), depth + 1)));
    }
}

/// Returns a span's self time: the nanoseconds during which no child was running. Children are clipped to the span.
pub fn self_nanos<'a>(span: &Span, children: impl Iterator<Item = &'a Span>) -> u64 {
    let clipped = children.map(|child| (child.start.max(span.start), child.end.min(span.end)));
    let mut pieces: Vec<(u64, u64)> = clipped.filter(|(start, end)| start < end).collect();
    pieces.sort_unstable();
    let mut covered = 0;
    let mut until = span.start;
    for (start, end) in pieces {
        covered += end.saturating_sub(start.max(until));
        until = until.max(end);
    }
    span.duration().saturating_sub(covered)
}

/// The parent-child relationships of a trace's spans, as indices into the spans.
pub struct Children {
    /// Spans with no parent in the trace, by start time.
    pub roots: Vec<usize>,
    /// Each span's children, by start time.
    pub of_span: Vec<Vec<usize>>,
}

impl Children {
    /// Finds each span's children.
    pub fn from_spans(spans: &[Span]) -> Children {
        let mut places: HashMap<SpanId, usize> = HashMap::with_capacity(spans.len());
        for (at, span) in spans.iter().enumerate() {
            places.entry(span.span_id).or_insert(at);
        }
        let mut of_span: Vec<Vec<usize>> = vec![Vec::new(); spans.len()];
        let mut roots = Vec::new();
        for (at, span) in spans.iter().enumerate() {
            match places.get(&span.parent_id) {
                Some(parent) if !span.is_root() && *parent != at => of_span[*parent].push(at),
                _ => roots.push(at),
            }
        }
        // Stable sort: spans that start together keep their order.
        of_span.iter_mut().for_each(|below| below.sort_by_key(|child| spans[*child].start));
        roots.sort_by_key(|root| spans[*root].start);
        Children { roots, of_span }
    }
}
