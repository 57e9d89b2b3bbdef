//! Which rows are a service's requests or calls, and which are errors.

/// The filter for messages that are errors.
pub const ERRORS: &str = "severity<=error";
/// The filter for spans that are requests: those that a service served, or that begin a trace with its own work.
/// Node's instrumentation begins one for each connection that is opened outside a request.
pub const REQUESTS: &str = "(kind=server or kind=consumer or (parent_span_id=\"\" and kind!=client \
     and kind!=producer and name!=tcp.connect and name!=tls.connect and name!=dns.lookup))";
/// Calls, in SQL. Node reports a client that cannot connect only with a root span of its own.
pub(crate) const CALLS: &str =
    "(kind in ('client', 'producer') or (name = 'tcp.connect' and parent_span_id = '' and status = 'error'))";
/// The filter for the lines of access logs. A status alone is not enough: many programs log one only if it is bad.
pub const ACCESSES: &str = "fields.status>=100 fields.status<600 (fields.method~\"\" or fields.client~\"\" \
     or fields.duration_ms~\"\" or fields.request_method~\"\" or fields.remote_addr~\"\")";
/// The filter for those of them that failed.
pub const FAILED_ACCESSES: &str = "fields.status>=500";

/// Such a line's duration in SQL; null unless it is a believable number.
pub const ACCESS_MS: &str = "case when try_cast(fields['duration_ms'] as double) between 0 and 1e12 \
     then try_cast(fields['duration_ms'] as double) end";

/// The same in whole nanoseconds, as a span has it.
pub fn access_nanos() -> String {
    format!("cast(round(1e6 * {ACCESS_MS}) as bigint)")
}

/// The words by which health checks and scrapes are known.
pub(crate) const PROBES: [&str; 11] = [
    "health",
    "healthz",
    "healthcheck",
    "livez",
    "liveness",
    "ready",
    "readyz",
    "readiness",
    "ping",
    "metrics",
    "prometheus",
];

/// True if an operation is a health check or a scrape, for which no user waits.
pub(crate) fn is_probe(operation: &str) -> bool {
    let mut words = operation.split(|letter: char| !letter.is_ascii_alphanumeric());
    words.any(|word| PROBES.iter().any(|probe| probe.eq_ignore_ascii_case(word)))
}

/// True if a metric with so many samples is to be believed rather than so many request spans, which are then only a
/// selection. Spans tell more, so they are preferred while they are about as many.
pub fn is_more_complete(samples: f64, spans: f64) -> bool {
    samples > 2.0 * spans
}
