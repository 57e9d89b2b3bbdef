//! Zipkin clients let a server reuse the client's span id. Readers need unique ids, so the server span gets a new one
//! and becomes a child of the client span.
use crate::trace::{SpanId, SpanKind, Trace};
use std::collections::{HashMap, HashSet};

/// Assigns the smallest free id to each server span that shares its id with a client span, and makes the server span a
/// child of the client span. The children of the shared id move to the server span, except for those that only the
/// client's service can have created.
pub(super) fn separate(trace: &mut Trace) {
    let clients = trace.spans.iter().filter(|span| span.kind == SpanKind::Client);
    let clients: HashMap<SpanId, String> = clients.map(|span| (span.span_id, span.service.clone())).collect();
    if clients.is_empty() {
        return;
    }
    let mut used: HashSet<SpanId> = trace.spans.iter().map(|span| span.span_id).collect();
    let mut candidate = 1;
    // Maps the shared id to the server's new id and service.
    let mut servers: HashMap<SpanId, (SpanId, String)> = HashMap::new();
    let mut renamed = HashSet::new();
    for (at, span) in trace.spans.iter_mut().enumerate() {
        if span.kind != SpanKind::Server || !clients.contains_key(&span.span_id) {
            continue;
        }
        while used.contains(&SpanId(candidate)) {
            candidate += 1;
        }
        let shared = span.span_id;
        let new = SpanId(candidate);
        used.insert(new);
        servers.entry(shared).or_insert_with(|| (new, span.service.clone()));
        span.parent_id = shared;
        span.span_id = new;
        span.warnings.push(format!("This span shared the ID {shared} with its client's span; it is shown as {new}"));
        renamed.insert(at);
    }
    for (_, span) in trace.spans.iter_mut().enumerate().filter(|(at, _)| !renamed.contains(at)) {
        let Some((server, service)) = servers.get(&span.parent_id) else { continue };
        // A child created by the client's own service stays with the client.
        let is_of_client = clients.get(&span.parent_id) == Some(&span.service) && *service != span.service;
        if !is_of_client {
            span.parent_id = *server;
        }
    }
}
