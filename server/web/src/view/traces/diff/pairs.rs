//! Pairs the spans of two traces.
//!
//! Two spans are a pair if their parents are, and they have the same service, name and kind. Repeated calls are paired
//! in order of time, so a third `get` is only in one trace if the other has two:
//!
//! ```text
//! A: checkout [get, get, get, pay]      B: checkout [get, get, pay, mail]
//!    checkout, get, get, get (only in A), pay, mail (only in B)
//! ```
use metlog_engine::trace::tree::Node;
use metlog_engine::trace::{Span, Trace};
use std::collections::{HashMap, VecDeque};

/// A trace and its tree.
#[derive(Clone, Copy)]
pub(super) struct Tree<'t> {
    pub(super) trace: &'t Trace,
    pub(super) nodes: &'t [Node],
}

impl<'t> Tree<'t> {
    pub(super) fn span(self, node: usize) -> &'t Span {
        &self.trace.spans[self.nodes[node].span]
    }

    /// Returns the nodes in a range that have no ancestor in it.
    fn topmost(self, nodes: std::ops::Range<usize>) -> Vec<usize> {
        let mut found = Vec::new();
        let mut at = nodes.start;
        while at < nodes.end {
            found.push(at);
            at += 1 + self.nodes[at].descendants;
        }
        found
    }

    fn children(self, node: Option<usize>) -> Vec<usize> {
        node.map(|node| self.topmost(node + 1..node + 1 + self.nodes[node].descendants)).unwrap_or_default()
    }
}

/// A span's node in each trace. At least one trace has the span.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Pair {
    pub(super) nodes: [Option<usize>; 2],
    pub(super) depth: usize,
}

/// Returns every span of both traces once, each below its parent.
pub(super) fn of(trees: [Tree<'_>; 2]) -> Vec<Pair> {
    let roots = trees.map(|tree| tree.topmost(0..tree.nodes.len()));
    let mut left = match (&roots[0][..], &roots[1][..]) {
        // A root's name often has an ID, which must not set whole traces apart.
        ([a], [b]) => vec![Pair { nodes: [Some(*a), Some(*b)], depth: 0 }],
        _ => siblings(trees, &roots, 0),
    };
    left.reverse();

    let mut pairs = Vec::new();
    while let Some(pair) = left.pop() {
        pairs.push(pair);
        let children = [0, 1].map(|side| trees[side].children(pair.nodes[side]));
        left.extend(siblings(trees, &children, pair.depth + 1).into_iter().rev());
    }
    pairs
}

/// Pairs siblings. They keep the first trace's order, and one that only the second has follows its predecessor there.
fn siblings(trees: [Tree<'_>; 2], nodes: &[Vec<usize>; 2], depth: usize) -> Vec<Pair> {
    let operation = |side: usize, node: usize| {
        let span = trees[side].span(node);
        (&span.service, &span.name, span.kind.word())
    };
    let mut pairs: Vec<Pair> = nodes[0].iter().map(|node| Pair { nodes: [Some(*node), None], depth }).collect();
    let mut unpaired: HashMap<_, VecDeque<usize>> = HashMap::new();
    for (place, node) in nodes[0].iter().enumerate() {
        unpaired.entry(operation(0, *node)).or_default().push_back(place);
    }

    let mut ranks: Vec<usize> = (1..=pairs.len()).collect();
    let mut rank = 0;
    for node in &nodes[1] {
        if let Some(place) = unpaired.get_mut(&operation(1, *node)).and_then(VecDeque::pop_front) {
            pairs[place].nodes[1] = Some(*node);
            rank = ranks[place];
        } else {
            pairs.push(Pair { nodes: [None, Some(*node)], depth });
            ranks.push(rank);
        }
    }

    let mut ranked = Vec::from_iter(ranks.into_iter().zip(pairs));
    ranked.sort_by_key(|(rank, _)| *rank);
    ranked.into_iter().map(|(_, pair)| pair).collect()
}
