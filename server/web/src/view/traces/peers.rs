//! Finds *peers* (the databases, caches, queues and outside hosts that services call), and links to the calls.
use crate::part::measure;
use crate::query::ViewError;
use crate::request::RequestContext;
use metlog_incidents::Peer;
use metlog_model::time::{MINUTE, SECOND};
use metlog_reports::range::Range;

/// The approximate number of time buckets in a range. A host that is called may really be a traced service. To find
/// out, a few calls to the host, each from another bucket, are looked up in their traces.
const BUCKETS: i64 = 16;

/// Returns the peers in a time range that are not services. `caller` limits the result to one service's peers.
pub(in crate::view) async fn dependencies(
    request: &RequestContext,
    range: &Range,
    caller: Option<&str>,
) -> Result<Vec<Peer>, ViewError> {
    let reader = request.incident_reader();
    let bucket = MINUTE.max(range.bucket_seconds(BUCKETS) * SECOND);
    Ok(metlog_incidents::dependencies(&reader, range.start..range.end, caller, bucket).await?)
}

/// Returns the URL that lists the calls to a peer in a range. `more` is empty, or SQL that begins with `and`.
pub(in crate::view) fn link(peer: &Peer, request: &RequestContext, range: &Range, more: &str) -> String {
    measure::link(request, range, "/explore", &[("sql", &peer.listing(more))])
}
