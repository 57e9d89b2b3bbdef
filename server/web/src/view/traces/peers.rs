//! The databases, caches, queues and outside hosts that services call, and links to those calls.
use crate::part::measure;
use crate::query::ViewError;
use crate::request::RequestContext;
use metlog_incidents::Peer;
use metlog_model::time::{MINUTE, SECOND};
use metlog_reports::range::Range;

/// Each bucket of time offers one call by which to tell a host from a service, so a range is cut into about so many.
const BUCKETS: i64 = 16;

/// The peers in a time range that are no services: those of one `caller`, or of all.
pub(in crate::view) async fn dependencies(
    request: &RequestContext,
    range: &Range,
    caller: Option<&str>,
) -> Result<Vec<Peer>, ViewError> {
    let reader = request.incident_reader();
    let bucket = MINUTE.max(range.bucket_seconds(BUCKETS) * SECOND);
    Ok(metlog_incidents::dependencies(&reader, range.start..range.end, caller, bucket).await?)
}

/// The URL that lists the calls to a peer in a range. `more` is empty, or SQL that begins with `and`.
pub(in crate::view) fn link(peer: &Peer, request: &RequestContext, range: &Range, more: &str) -> String {
    measure::link(request, range, "/explore", &[("sql", &peer.listing(more))])
}
