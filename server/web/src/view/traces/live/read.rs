//! Reads the spans that arrived last.
use crate::query::ViewError;
use crate::request::RequestContext;
use metlog_read::filter::Filter;
use metlog_reports::range::timestamp;
use serde::Deserialize;

pub(super) const SPANS: usize = 100;

/// Only spans that arrived within this many µs are read.
const BACK_MICROS: i64 = 600_000_000;
/// The limit on how long ago these spans began, which is longer because a span can begin well before it arrives.
const BEGUN_MICROS: i64 = 86_400_000_000;

#[derive(Deserialize)]
pub(super) struct Span {
    pub(super) received_at: i64,
    pub(super) service: String,
    pub(super) name: String,
    pub(super) kind: String,
    pub(super) duration_nanos: u64,
    pub(super) status: String,
    pub(super) trace_id: String,
    pub(super) span_id: String,
}

pub(super) async fn newest(request: &RequestContext, filter: &Filter) -> Result<Vec<Span>, ViewError> {
    let sql = format!(
        "select received_at, service, name, kind, duration_nanos, status, trace_id, span_id from spans \
         where received_at >= {} and timestamp >= {} and ({}) \
         order by received_at desc, start_unix_nanos desc limit {SPANS}",
        timestamp(request.now - BACK_MICROS),
        timestamp(request.now - BEGUN_MICROS),
        filter.to_sql()
    );
    request.query(&sql).await?.parse()
}
