//! Joins the *halves* of spans. In Milo and Zipkin, client and server each report their side of a call under the same
//! span id, and users should see a single span.
//!
//! | | id | service | kind | times |
//! |---|---|---|---|---|
//! | half | 7 | web | client | 0 to 20 |
//! | half | 7 | db | server | 2,001 to 2,019, by another clock |
//! | joined | 7 | db | server | 0 to 20 |
use crate::trace::{Attribute, Span, SpanId, SpanKind, Status, Trace, value_of};
use std::cmp::Ordering;
use std::collections::{HashMap, HashSet};
use std::ops::Range;

/// The most rows that are joined into one span. Each join copies everything joined so far, so the cost is quadratic.
const PIECES_MAX: usize = 16;

/// Joins the spans for which `is_half` holds and that have the same id and parent. A client span is not joined to
/// another client span, nor a server span to another server span.
///
/// The joined span has the client's times, if there are any, and the server's service, since the server did the work.
/// It has the attributes, events and links of both halves. A span without a kind or a duration, such as a root from
/// Milo, is stretched to cover its children.
pub fn join(trace: &mut Trace, is_half: impl Fn(&Span) -> bool) {
    // For each span id, the index of the joined span in `whole`, and how many rows have been joined into it.
    let mut places: HashMap<SpanId, (usize, usize)> = HashMap::new();
    let mut whole: Vec<Span> = Vec::with_capacity(trace.spans.len());
    for span in std::mem::take(&mut trace.spans) {
        if !is_half(&span) {
            whole.push(span);
            continue;
        }
        match places.get_mut(&span.span_id) {
            Some((place, pieces)) if *pieces < PIECES_MAX && fits(&whole[*place], &span) => {
                *pieces += 1;
                add(&mut whole[*place], span);
            }
            _ => {
                places.insert(span.span_id, (whole.len(), 1));
                whole.push(span);
            }
        }
    }
    cover_children(&mut whole, &places);
    whole.sort_by_key(|span| span.start);
    trace.spans = whole;
}

/// Gives each *untimed* span the time range of its children. An untimed span has no duration, and is neither a client's
/// nor a server's. Its start says only when it was received.
fn cover_children(spans: &mut [Span], places: &HashMap<SpanId, (usize, usize)>) {
    let mut covered: HashMap<usize, Range<u64>> = HashMap::new();
    for child in spans.iter().filter(|span| !is_untimed(span)) {
        if let Some((parent, _)) = places.get(&child.parent_id).filter(|(place, _)| is_untimed(&spans[*place])) {
            let times = covered.entry(*parent).or_insert(child.start..child.start);
            *times = times.start.min(child.start)..times.end.max(child.end).max(child.start);
        }
    }
    for (place, times) in covered {
        spans[place].start = times.start;
        spans[place].end = times.end;
    }
}

/// True if a span does not say whether it is the client's or the server's side.
fn is_open(span: &Span) -> bool {
    !matches!(span.kind, SpanKind::Client | SpanKind::Server)
}

fn is_untimed(span: &Span) -> bool {
    is_open(span) && span.duration() == 0
}

/// Returns the times of the more reliable of two halves. A half with a duration is preferred, then the client, and then
/// the server. Two equally reliable halves give the range that covers both. The times of client and server are never
/// mixed, because the hosts' clocks differ.
///
/// `joined_summaries` in `find/sql.rs` repeats this rule in SQL, because searches rank traces without loading them.
fn times(one: &Span, other: &Span) -> Range<u64> {
    let rank = |span: &Span| (span.duration() > 0, span.kind == SpanKind::Client, span.kind == SpanKind::Server);
    match rank(one).cmp(&rank(other)) {
        Ordering::Greater => one.start..one.end,
        Ordering::Less => other.start..other.end,
        Ordering::Equal if one.start == 0 => other.start..other.end,
        Ordering::Equal => one.start.min(or_max(other.start))..one.end.max(other.end),
    }
}

/// True if two spans with the same id can be halves of one call.
fn fits(one: &Span, other: &Span) -> bool {
    one.parent_id == other.parent_id && (one.kind != other.kind || is_open(one))
}

/// Merges `half` into `whole`. The server's values win, and the client's fill in what is missing.
fn add(whole: &mut Span, half: Span) {
    let times = times(whole, &half);
    let half_is_server = half.kind == SpanKind::Server;
    let (server, client) = if half_is_server { (half, whole.clone()) } else { (whole.clone(), half) };
    let mut joined = server;
    joined.start = times.start;
    joined.end = times.end;
    if is_open(&joined) && !is_open(&client) {
        joined.kind = client.kind;
    }
    if joined.name.is_empty() {
        joined.name = client.name;
    }
    if joined.service.is_empty() {
        joined.service.clone_from(&client.service);
        joined.resource = client.resource;
    } else if !client.service.is_empty()
        && client.service != joined.service
        && value_of(&joined.attributes, CLIENT).is_none()
    {
        joined.attributes.push(Attribute::text(CLIENT, client.service));
    }
    if client.status == Status::Error && joined.status != Status::Error {
        joined.status = client.status;
        joined.status_message = client.status_message;
    }
    let pair = |attribute: &Attribute| (attribute.key.clone(), attribute.value.to_text());
    let known: HashSet<_> = joined.attributes.iter().map(pair).collect();
    joined.attributes.extend(client.attributes.into_iter().filter(|attribute| !known.contains(&pair(attribute))));
    joined.events.extend(client.events);
    // The sort is stable, so on a tie the server's events come first.
    joined.events.sort_by_key(|event| event.time);
    joined.links.extend(client.links);
    joined.warnings.extend(client.warnings);
    *whole = joined;
}

/// The attribute that names the caller on a joined span.
pub const CLIENT: &str = "client.service";

/// Maps the unset time 0 to the maximum, so that an unset time never counts as the earliest.
fn or_max(time: u64) -> u64 {
    if time == 0 { u64::MAX } else { time }
}
