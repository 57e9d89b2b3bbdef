//! Removes the duplicate spans that senders' retries cause. One copy is kept, with a warning.
use crate::trace::{SpanId, Trace};
use std::collections::HashMap;
use std::hash::BuildHasher;

/// Keeps the first of each set of identical spans, and adds a warning to it that says how many copies were removed.
pub(super) fn remove(trace: &mut Trace) {
    let mut ids: HashMap<SpanId, usize> = HashMap::with_capacity(trace.spans.len());
    trace.spans.iter().for_each(|span| *ids.entry(span.span_id).or_default() += 1);
    // Spans are looked up by a hash of the content, because a sender may give one id to any number of different spans.
    let mut firsts: HashMap<u64, usize> = HashMap::new();
    let mut copies: HashMap<usize, usize> = HashMap::new();
    let mut is_kept = vec![true; trace.spans.len()];
    for (at, span) in trace.spans.iter().enumerate().filter(|(_, span)| ids[&span.span_id] > 1) {
        let first = *firsts.entry(ids.hasher().hash_one(format!("{span:?}"))).or_insert(at);
        // `NaN` does not equal itself, so two spans with such a value are both kept.
        if first != at && trace.spans[first] == *span {
            *copies.entry(first).or_default() += 1;
            is_kept[at] = false;
        }
    }
    for (at, count) in copies {
        let copies = if count == 1 { "one identical copy".to_owned() } else { format!("{count} identical copies") };
        trace.spans[at].warnings.push(format!("This span was received more than once; {copies} omitted"));
    }
    let mut kept = is_kept.into_iter();
    trace.spans.retain(|_| kept.next().unwrap_or(true));
}
