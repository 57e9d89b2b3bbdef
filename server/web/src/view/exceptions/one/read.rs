//! Reads the occurrences of one exception.
use crate::query::{ResultSet, ViewError};
use crate::request::RequestContext;
use metlog_engine::trace::TraceId;
use metlog_reports::exceptions::{Exception, Source};
use serde::Deserialize;

/// A version, a host or an environment, with the number of occurrences or users there.
#[derive(Deserialize)]
pub(super) struct Share {
    pub(super) name: String,
    pub(super) n: u64,
}

#[derive(Deserialize)]
struct Traced {
    timestamp: i64,
    trace: String,
}

fn occurrences(request: &RequestContext, exception: &Exception, source: Source) -> String {
    exception.occurrences(source, &(request.range.start..request.range.end))
}

/// Counts the users that the exception's messages and spans name, in each environment that has any.
pub(super) async fn users(request: &RequestContext, exception: &Exception) -> Result<Vec<Share>, ViewError> {
    let each = [Source::Messages, Source::Spans]
        .map(|source| format!("select environment, user_name from ({})", occurrences(request, exception, source)));
    let rows = each.join(" union all ");
    let sql = format!("select environment as name, count(distinct user_name) as n from ({rows}) group by 1");
    request.query(&format!("select * from ({sql}) where n > 0 order by name")).await?.parse()
}

/// Reads the payload and the fields of the exception's last occurrence.
pub(super) async fn last(request: &RequestContext, exception: &Exception) -> Result<ResultSet, ViewError> {
    let last = exception.last..exception.last + 1;
    let rows = exception.occurrences(exception.source(), &last);
    request.query(&format!("select payload, fields from ({rows}) limit 1")).await
}

/// Reads the most frequent values of `version` or `host` among the occurrences.
pub(super) async fn shares(
    request: &RequestContext,
    exception: &Exception,
    column: &str,
    limit: usize,
) -> Result<Vec<Share>, ViewError> {
    let rows = occurrences(request, exception, exception.source());
    let sql = format!("select {column} as name, count(*) as n from ({rows}) group by 1 order by 2 desc, 1");
    request.query(&format!("{sql} limit {limit}")).await?.parse()
}

/// Reads the IDs and times of the latest traces that contain the exception.
pub(super) async fn traces(
    request: &RequestContext,
    exception: &Exception,
    limit: usize,
) -> Result<Vec<(TraceId, i64)>, ViewError> {
    let each = [Source::Messages, Source::Spans].map(|source| {
        format!("select timestamp, trace from ({}) where trace != ''", occurrences(request, exception, source))
    });
    // Read ten rows for each wanted trace. A trace can have the exception in a message and several spans, but seldom in
    // more than ten rows.
    let sql = format!("select * from ({}) order by timestamp desc limit {}", each.join(" union all "), 10 * limit);
    let mut listed: Vec<(TraceId, i64)> = Vec::new();
    for row in request.query(&sql).await?.parse::<Traced>()? {
        let id = TraceId::parse(&row.trace).filter(|id| listed.iter().all(|(other, _)| other != id));
        listed.extend(id.map(|id| (id, row.timestamp)));
    }
    listed.truncate(limit);
    Ok(listed)
}
