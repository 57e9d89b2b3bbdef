//! Computes a trace's critical path: for each moment, the one span that the trace's completion was waiting on.
//!
//! The algorithm works backwards from the root's end. A parent is taken to have waited for the child that ended last.
//! Before that child began, the parent waited for the last child that had ended by then, and so on. Time that no such
//! child covers belongs to the parent.
//!
//! ```text
//! root   0 ................................ 10
//! a         1 ....... 4
//! b                        6 ....... 9
//! path   root 0-1, a 1-4, root 4-6, b 6-9, root 9-10
//! ```
use super::Trace;
use super::tree::Children;

/// A stretch of time during which one span is on the critical path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Section {
    /// The span's index in the trace.
    pub span: usize,
    /// When the section begins, in nanoseconds since 1970.
    pub start: u64,
    /// When the section ends, in nanoseconds since 1970.
    pub end: u64,
}

/// A span that is being visited, clipped to the time range of its ancestors.
struct Frame {
    span: usize,
    start: u64,
    /// The end of the time that is not yet assigned to a section. Moves towards `start`.
    cursor: u64,
    /// The unvisited children as (end, start, index), clipped to this span and sorted by end.
    left: Vec<(u64, u64, usize)>,
}

/// Returns the critical path under the trace's root, in order of time. The path is empty for a trace without spans.
pub fn of(trace: &Trace) -> Vec<Section> {
    let Some(root) = trace.root() else { return Vec::new() };
    let spans = &trace.spans;
    let children = Children::from_spans(spans);
    let mut is_seen = vec![false; spans.len()];
    let mut frame = |span: usize, start: u64, end: u64| {
        let mut left: Vec<(u64, u64, usize)> = Vec::new();
        for child in &children.of_span[span] {
            // Visit each span only once, in case the parent ids form a cycle.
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
