//! Span halves: in Milo and Zipkin, client and server each report their side of a span under the same id. Readers see a
//! single span.
use super::{Attribute, Span, SpanId, SpanKind, Status, Trace, value_of};
use std::cmp::Ordering;
use std::collections::{HashMap, HashSet};
use std::ops::Range;

/// Most rows that become one span: each join goes through all that was joined before.
const PIECES_MAX: usize = 16;

/// Joins halves for which `is_half` holds: spans with the same id, one client and one server, or without a kind. The
/// joined span takes the client's times if present, the server's service (it did the work), and everything that either
/// reported. A span without a kind or a duration, as Milo's roots are, lasts as long as its children.
pub fn join(trace: &mut Trace, is_half: impl Fn(&Span) -> bool) {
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

/// Such a span has only the time at which it was received.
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

fn is_open(span: &Span) -> bool {
    !matches!(span.kind, SpanKind::Client | SpanKind::Server)
}

fn is_untimed(span: &Span) -> bool {
    is_open(span) && span.duration() == 0
}

/// The times of the piece that knows best. Those of two hosts are never mixed, because their clocks differ.
///
/// Searches rank traces without loading them, so `joined_summaries` in `find/sql.rs` has this rule in SQL.
fn times(one: &Span, other: &Span) -> Range<u64> {
    let rank = |span: &Span| (span.duration() > 0, span.kind == SpanKind::Client, span.kind == SpanKind::Server);
    match rank(one).cmp(&rank(other)) {
        Ordering::Greater => one.start..one.end,
        Ordering::Less => other.start..other.end,
        Ordering::Equal if one.start == 0 => other.start..other.end,
        Ordering::Equal => one.start.min(or_max(other.start))..one.end.max(other.end),
    }
}

fn fits(one: &Span, other: &Span) -> bool {
    one.parent_id == other.parent_id && (one.kind != other.kind || is_open(one))
}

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
    // Both are already sorted; on a tie, the server's events come first.
    joined.events.sort_by_key(|event| event.time);
    joined.links.extend(client.links);
    joined.warnings.extend(client.warnings);
    *whole = joined;
}

/// The attribute that names the caller on a joined span.
pub const CLIENT: &str = "client.service";

/// An unset time must not count as the earliest.
fn or_max(time: u64) -> u64 {
    if time == 0 { u64::MAX } else { time }
}
