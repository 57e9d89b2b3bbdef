//! Which rows are a service's *requests* (work that it serves) or *calls* (what it asks of others), and which are
//! errors. A *filter* here is text in metlog's filter language, not SQL.
use std::sync::LazyLock;

/// The filter for messages that are errors.
pub const ERRORS: &str = "severity<=error";
/// The filter for spans that are requests: server and consumer spans, and root spans that are not calls. The three
/// excluded names are root spans that the instrumentation of Node.js creates for connections opened outside a request.
pub const REQUESTS: &str = "(kind=server or kind=consumer or (parent_span_id=\"\" and kind!=client \
     and kind!=producer and name!=tcp.connect and name!=tls.connect and name!=dns.lookup))";
/// The SQL condition for spans that are calls. In Node.js, a failed `tcp.connect` root span is the only sign of a
/// client that cannot connect, so it counts too.
pub(crate) const CALLS: &str =
    "(kind in ('client', 'producer') or (name = 'tcp.connect' and parent_span_id = '' and status = 'error'))";
/// The filter for the lines of access logs. A status alone does not make such a line: many programs log a status only
/// if it is bad, so all their requests would seem to fail.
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

/// The last segments of the routes of health checks and of scrapes for metrics, separated by `|`.
pub(crate) const PROBES: &str = "health|healthy|healthz|_health|health.php|healthcheck|health-check|health_check|\
     health/check|health/db|health/live|health/started|health/startup|health/**|health/{*path}|healthz/live|livez|\
     liveness|ready|readyz|readiness|ping|_ping|metrics|prometheus";
static ENDINGS: LazyLock<Vec<&str>> = LazyLock::new(|| PROBES.split('|').collect());
/// gRPC's standard service for health checks.
pub(crate) const GRPC_HEALTH: &str = "grpc.health.v1.Health";

/// True if an operation is a health check or a scrape, for which no user waits. `GET /api/health` is one, but neither
/// `GET /health-plans`, `GET /patients/{id}/health` nor `POST /metrics`.
pub(crate) fn is_probe(operation: &str) -> bool {
    let route = operation.split('?').next().unwrap_or_default().trim_end_matches('/').to_ascii_lowercase();
    let is_plain = |start: &str| {
        let writes = matches!(start.split_once(' '), Some(("post" | "put" | "patch" | "delete", _)));
        // Some frameworks leave out a route's first slash.
        matches!(start, "" | "get " | "head ") || (start.ends_with('/') && !writes && !start.contains(['{', '<', ':']))
    };
    ENDINGS.iter().filter_map(|probe| route.strip_suffix(probe)).any(is_plain) || operation.contains(GRPC_HEALTH)
}

/// Returns true if a metric with `samples` samples should be used instead of `spans` request spans, because the spans
/// cover only some requests. Spans have more detail, so they are preferred while the two counts are similar.
pub fn is_more_complete(samples: f64, spans: f64) -> bool {
    samples > 2.0 * spans
}
