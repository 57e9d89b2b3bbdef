//! The SQL behind the links on the card of a service's dependencies.
use metlog_model::sql::string;

/// Returns the `and …` clause that narrows a condition to a service's spans, or to the failed ones.
pub(super) fn from_service(name: &str, are_failed: bool) -> String {
    format!("and service = {}{}", string(name), if are_failed { " and status = 'error'" } else { "" })
}

/// Returns the query for the spans that count as calls from one service to another, optionally only the failed calls.
///
/// The caller of a span is normally the service of the parent span. In Zipkin, however, a client and a server report
/// one call under the same span ID. So the query's `owners` lists, for each span ID, the service that reported it as a
/// client and the service that reported it otherwise. A server span whose ID has a client was called by that client.
pub(super) fn calls(caller: &str, callee: &str, are_failed: bool) -> String {
    let more = if are_failed { " and callee.status = 'error'" } else { "" };
    format!(
        "with in_range as (select * from spans where timestamp >= :from and timestamp < :to),\n\
         callee as (select * from in_range where service = {}),\n\
         -- A client and its server may share a span ID.\n\
         owners as (\n  \
           select trace_id, span_id, min(service) filter (where kind = 'client') as client, min(service) filter (where kind != 'client') as other\n  \
           from in_range where trace_id in (select trace_id from callee) group by 1, 2)\n\
         select callee.timestamp, callee.trace_id, callee.name, callee.status, callee.duration_nanos / 1e6 as duration_ms\n\
         from callee\n\
         left join owners own on own.trace_id = callee.trace_id and own.span_id = callee.span_id\n\
         left join owners parent on parent.trace_id = callee.trace_id and parent.span_id = callee.parent_span_id\n\
         where coalesce(case when callee.kind = 'server' then own.client end, parent.other, parent.client) = {}{more}\n\
         order by 1 desc",
        string(callee),
        string(caller)
    )
}
