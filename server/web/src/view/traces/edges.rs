//! Counts and lists the calls between services, for the map and for a service's card of dependencies.
use super::traces;
use crate::query::ViewError;
use crate::request::RequestContext;
use metlog_engine::trace::Dependency;
use metlog_incidents::version::ENVIRONMENT_OF_SPAN;
use metlog_model::sql::string;
use metlog_reports::range::Range;

/// The service that called the span `callee` of [`with_callers`].
const CALLER: &str = "coalesce(case when callee.kind = 'server' then own.client end, parent.other, parent.client)";

/// Counts the calls between services in the page's environment, and says if rows are missing. Those that do not involve
/// the page's service may be incomplete. The engine's counts are quicker, but cover all environments.
pub(in crate::view) async fn counts(
    request: &RequestContext,
    range: &Range,
) -> Result<(Vec<Dependency>, Option<String>), ViewError> {
    if request.scope.environment.is_none() {
        let [from, to] = [range.start, range.end].map(|at| u64::try_from(at).unwrap_or_default().saturating_mul(1_000));
        return Ok(traces(request)?.dependencies(from, to.saturating_sub(1)).await?);
    }

    let counts = "count(*) as calls, count(*) filter (where callee.status = 'error') as errors";
    let columns = format!("{CALLER} as parent, callee.service as child, {counts}");
    let sql = with_callers(request, &range.condition("timestamp"), &columns);
    let found = request.query(&format!("{sql}where {CALLER} is not null group by 1, 2")).await?;
    let all = found
        .rows()
        .map(|row| (row["parent"].text(), row["child"].text(), row["calls"].count(), row["errors"].count()));
    Ok((all.map(|(parent, child, calls, errors)| Dependency { parent, child, calls, errors }).collect(), None))
}

/// Returns the query for the spans that count as calls from one service to another, optionally only the failed calls.
pub(in crate::view) fn calls(request: &RequestContext, caller: &str, callee: &str, are_failed: bool) -> String {
    let more = if are_failed { " and callee.status = 'error'" } else { "" };
    let columns =
        "callee.timestamp, callee.trace_id, callee.name, callee.status, callee.duration_nanos / 1e6 as duration_ms";
    let sql = with_callers(request, "timestamp >= :from and timestamp < :to", columns);
    format!("{sql}where callee.service = {} and {CALLER} = {}{more}\norder by 1 desc", string(callee), string(caller))
}

/// Returns a query, up to its `where`, for the spans of the traces that pass through the page's service and
/// environment.
///
/// The caller of a span is normally the service of the parent span. In Zipkin, however, a client and a server report
/// one call under the same span ID. So the query's `owners` lists, for each span ID, the service that reported it as a
/// client and the service that reported it otherwise. A server span whose ID has a client was called by that client.
fn with_callers(request: &RequestContext, time: &str, columns: &str) -> String {
    let names = [("service", &request.scope.service), (ENVIRONMENT_OF_SPAN, &request.scope.environment)];
    let named =
        names.into_iter().filter_map(|(value, name)| Some(format!(" and {value} = {}", string(name.as_ref()?))));

    format!(
        "with callee as (select * from spans where {time} and trace_id in (\n  \
           select trace_id from spans where {time}{})),\n\
         -- A client and its server may share a span ID.\n\
         owners as (\n  \
           select trace_id, span_id, min(service) filter (where kind = 'client') as client, min(service) filter (where kind != 'client') as other\n  \
           from callee group by 1, 2)\n\
         select {columns}\nfrom callee\n\
         left join owners own on own.trace_id = callee.trace_id and own.span_id = callee.span_id\n\
         left join owners parent on parent.trace_id = callee.trace_id and parent.span_id = callee.parent_span_id\n",
        String::from_iter(named)
    )
}
