//! Finds *peers* (the databases, caches, queues and outside hosts that services call), and links to the calls.
use crate::part::measure;
use crate::query::ViewError;
use crate::request::RequestContext;
use metlog_incidents::Peer;
use metlog_model::table::Table;
use metlog_model::time::{MINUTE, SECOND};
use metlog_read::filter::{Operator, environment, term};
use metlog_reports::chart::all_of;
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

/// The calls to a peer: all, or those of one service or in one environment.
#[derive(Clone, Copy)]
pub(in crate::view) struct Calls<'c> {
    pub(in crate::view) peer: &'c Peer,
    pub(in crate::view) caller: Option<&'c str>,
    pub(in crate::view) environment: Option<&'c str>,
}

impl Calls<'_> {
    /// Returns the URL that lists those in a range that match the filter `more`, in the order `sort`.
    pub(in crate::view) fn link(self, request: &RequestContext, range: &Range, more: &str, sort: &str) -> String {
        let terms = [
            self.caller.map(|name| term("service", Operator::Equal, name)),
            self.environment.map(|name| environment::search(Table::Spans, name)),
            Some(self.peer.search()),
            Some(more.to_owned()),
        ];
        let search = all_of(terms.into_iter().flatten());

        measure::link(request, range, "/traces", &[("filter", &search), ("results", "spans"), ("sort", sort)])
    }
}
