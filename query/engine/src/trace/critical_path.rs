//! The critical path: at each moment, the one span that the trace's completion was waiting on.
//!
//! Works backwards from the root's end: the parent was blocked by the child that ended last, and before that child
//! started, by the last sibling to end before it. Time not covered by any child belongs to the span itself.
use super::Trace;
use super::tree::Children;

/// A section of the path: a span and a time range.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Section {
    /// The span's index in the trace.
    pub span: usize,
    /// In nanoseconds since 1970.
    pub start: u64,
    /// In nanoseconds since 1970.
    pub end: u64,
}

/// A span being visited, clipped to its ancestors.
struct Frame {
    span: usize,
    start: u64,
    /// The end of its unassigned time; moves towards `start`.
    cursor: u64,
    /// Its children, clipped and sorted by ascending end time.
    left: Vec<(u64, u64, usize)>,
}

/// The path under the trace's root, from start to end; empty for a trace without spans.
pub fn of(trace: &Trace) -> Vec<Section> {
    let Some(root) = trace.root() else { return Vec::new() };
    let spans = &trace.spans;
    let children = Children::of(spans);
    let mut is_seen = vec![false; spans.len()];
    let mut frame = |span: usize, start: u64, end: u64| {
        let mut left: Vec<(u64, u64, usize)> = Vec::new();
        for child in &children.of_span[span] {
            // A parent cycle is walked only once.
            if !is_seen[*child] && *child != root {
                let clipped = (spans[*child].end.min(end), spans[*child].start.max(start), *child);
                if clipped.1 < clipped.0 {
                    left.push(clipped);
                    is_seen[*child] = true;
                }
            }
        }
        left.sort_unstable();
        Frame { span, start, cursor: end, left }
    };
    let mut sections = Vec::new();
    let mut stack = vec![frame(root, spans[root].start, spans[root].end.max(spans[root].start))];
    while let Some(top) = stack.last_mut() {
        let next = std::iter::from_fn(|| top.left.pop()).find(|(end, ..)| *end <= top.cursor);
        let until = next.map_or(top.start, |(end, ..)| end);
        if until < top.cursor {
            sections.push(Section { span: top.span, start: until, end: top.cursor });
        }
        match next {
            Some((end, start, child)) => {
                top.cursor = start;
                stack.push(frame(child, start, end));
            }
            None => {
                stack.pop();
            }
        }
    }
    sections.reverse();
    sections
}
