//! Reads the occurrences of one exception.
use crate::part::messages::message::USER_KEYS;
use crate::query::{ResultSet, ViewError};
use crate::request::RequestContext;
use metlog_engine::trace::TraceId;
use metlog_reports::exceptions::{self, Exception, Source};
use serde::Deserialize;

/// A version or a host, with the number of occurrences there.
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
    exceptions::occurrences(source, &exception.service, &exception.id, &(request.range.start..request.range.end))
}

/// Counts the users that the exception's messages name.
pub(super) async fn users(request: &RequestContext, exception: &Exception) -> Result<u64, ViewError> {
    let user = USER_KEYS.map(|key| format!("nullif(fields['{key}'], '')")).join(", ");
    let rows = occurrences(request, exception, Source::Messages);
    let found = request.query(&format!("select count(distinct coalesce({user})) as n from ({rows})")).await?;
    Ok(found.rows().map(|row| row["n"].count()).sum())
}

/// Reads the payload and the fields of the exception's last occurrence.
pub(super) async fn last(request: &RequestContext, exception: &Exception) -> Result<ResultSet, ViewError> {
    let last = exception.last..exception.last + 1;
    let rows = exceptions::occurrences(exception.source(), &exception.service, &exception.id, &last);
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
