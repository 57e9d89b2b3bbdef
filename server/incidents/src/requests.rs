//! Which rows are a service's requests or calls, and which are errors.

/// The filter for messages that are errors.
pub const ERRORS: &str = "severity<=error";
/// The filter for spans that are requests: server and consumer spans, and root spans of a service's own work. The named
/// exceptions are the root spans that Node's instrumentation creates for connections opened outside a request.
pub const REQUESTS: &str = "(kind=server or kind=consumer or (parent_span_id=\"\" and kind!=client \
     and kind!=producer and name!=tcp.connect and name!=tls.connect and name!=dns.lookup))";
/// The SQL condition for spans that are calls. Node reports a client that cannot connect only with a `tcp.connect` root
/// span.
pub(crate) const CALLS: &str =
    "(kind in ('client', 'producer') or (name = 'tcp.connect' and parent_span_id = '' and status = 'error'))";
/// The filter for the lines of access logs. A status alone is not enough: many programs log one only if it is bad.
pub const ACCESSES: &str = "fields.status>=100 fields.status<600 (fields.method~\"\" or fields.client~\"\" \
     or fields.duration_ms~\"\" or fields.request_method~\"\" or fields.remote_addr~\"\")";
/// The filter for the access log lines whose request failed.
pub const FAILED_ACCESSES: &str = "fields.status>=500";

/// The SQL for an access log line's duration in ms. The result is null unless the field is a plausible number.
pub const ACCESS_MS: &str = "case when try_cast(fields['duration_ms'] as double) between 0 and 1e12 \
     then try_cast(fields['duration_ms'] as double) end";

/// Returns the SQL for an access log line's duration in whole nanoseconds, which is the unit of spans.
pub fn access_nanos() -> String {
    format!("cast(round(1e6 * {ACCESS_MS}) as bigint)")
}

/// The last segments of the routes of health checks and scrapes, separated by `|`.
pub(crate) const PROBES: &str = "health|healthz|_health|healthcheck|health-check|health_check|health/check|health/live|\
     health/**|livez|liveness|ready|readyz|readiness|ping|_ping|metrics|prometheus";
/// gRPC's standard service for health checks.
pub(crate) const GRPC_HEALTH: &str = "grpc.health.v1.Health";

/// True if an operation is a health check or a scrape, for which no user waits. `GET /api/health` is one, but neither
/// `GET /health-plans` nor `GET /api/health/records`.
pub(crate) fn is_probe(operation: &str) -> bool {
    let route = operation.trim_end_matches('/').to_ascii_lowercase();
    let mut starts = PROBES.split('|').filter_map(|probe| route.strip_suffix(probe));
    // Some frameworks leave out a route's first slash.
    starts.any(|start| start.ends_with('/') || matches!(start, "" | "get " | "head "))
        || operation.contains(GRPC_HEALTH)
}

/// Returns true if a metric with `samples` samples should be used instead of `spans` request spans, because the spans
/// cover only some requests. Spans have more detail, so they are preferred while the two counts are similar.
pub fn is_more_complete(samples: f64, spans: f64) -> bool {
    samples > 2.0 * spans
}
