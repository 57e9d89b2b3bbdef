//! Span halves: in Milo and Zipkin, client and server each report their side of a span under the same id. Readers see a
//! single span.
use super::{Attribute, Span, SpanId, SpanKind, Status, Trace, value_of};
use std::collections::{HashMap, HashSet};

/// Most rows that become one span: each join goes through all that was joined before.
const PIECES_MAX: usize = 16;

/// Joins halves for which `is_half` holds: spans with the same id, one client and one server, or without a kind. The
/// joined span takes the client's times if present (they enclose the server's), the server's service (it did the work),
/// and everything that either reported.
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
    trace.spans = whole;
}

fn fits(one: &Span, other: &Span) -> bool {
    let is_open = |span: &Span| !matches!(span.kind, SpanKind::Client | SpanKind::Server);
    one.parent_id == other.parent_id && (one.kind != other.kind || is_open(one))
}

fn add(whole: &mut Span, half: Span) {
    let half_is_server = half.kind == SpanKind::Server;
    let (server, client) = if half_is_server { (half, whole.clone()) } else { (whole.clone(), half) };
    let mut joined = server;
    joined.start = if client.start == 0 { joined.start } else { client.start.min(or_max(joined.start)) };
    joined.end = joined.end.max(client.end);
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
