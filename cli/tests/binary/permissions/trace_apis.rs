//! The permission test's requests to Jaeger's and Zipkin's query APIs, each with the expected outcome.
use super::Expect::{NotTheirs, Nothing, Rows};
use super::Line;

pub(super) const JAEGER: &[Line] = &[
    ("GET /api/traces", Rows, "/api/traces?service=sync"),
    ("GET /api/traces", NotTheirs, "/api/traces?service=browserid"),
    ("GET /api/traces", Rows, "/api/traces?filter=kind%3Dserver"),
    ("GET /api/traces", Rows, "/api/traces?traceID=11&traceID=22"),
    ("GET /api/traces/{id}", Rows, "/api/traces/11"),
    ("GET /api/traces/{id}", NotTheirs, "/api/traces/22"),
    ("POST /api/archive/{id}", Nothing, "/api/archive/22 "),
    ("GET /api/services", NotTheirs, "/api/services"),
    ("GET /api/services/{service}/operations", NotTheirs, "/api/services/browserid/operations"),
    ("GET /api/operations", NotTheirs, "/api/operations?service=browserid"),
    ("POST /api/transform", Nothing, r#"/api/transform {"resourceSpans": []}"#),
    ("GET /api/dependencies", NotTheirs, "/api/dependencies"),
    ("GET /api/deep-dependencies", NotTheirs, "/api/deep-dependencies?service=sync"),
    (
        "GET /api/metrics/latencies",
        NotTheirs,
        "/api/metrics/latencies?service=browserid&quantile=0.5&groupByOperation=true",
    ),
    ("GET /api/metrics/calls", NotTheirs, "/api/metrics/calls?service=browserid&groupByOperation=true"),
    ("GET /api/metrics/errors", NotTheirs, "/api/metrics/errors?service=browserid&groupByOperation=true"),
    ("GET /api/metrics/minstep", Nothing, "/api/metrics/minstep"),
    ("GET /api/quality-metrics", Nothing, "/api/quality-metrics"),
    ("GET /api/v3/services", NotTheirs, "/api/v3/services"),
    ("GET /api/v3/operations", NotTheirs, "/api/v3/operations?service=browserid"),
    (
        "GET /api/v3/traces",
        Rows,
        "/api/v3/traces?query.startTimeMin=2020-01-01T00:00:00Z&query.startTimeMax=2120-01-01T00:00:00Z",
    ),
    ("GET /api/v3/traces/{id}", Rows, "/api/v3/traces/11"),
    (
        "GET /api/v3/trace-summaries",
        NotTheirs,
        "/api/v3/trace-summaries?query.startTimeMin=2020-01-01T00:00:00Z&query.startTimeMax=2120-01-01T00:00:00Z",
    ),
];

pub(super) const ZIPKIN: &[Line] = &[
    ("GET /api/v2/services", NotTheirs, "/api/v2/services"),
    ("GET /api/v2/spans", NotTheirs, "/api/v2/spans?serviceName=browserid"),
    ("GET /api/v2/remoteServices", NotTheirs, "/api/v2/remoteServices?serviceName=browserid"),
    ("GET /api/v2/traces", Rows, "/api/v2/traces"),
    ("GET /api/v2/traces", NotTheirs, "/api/v2/traces?serviceName=browserid"),
    ("GET /api/v2/trace/{id}", Rows, "/api/v2/trace/11"),
    ("GET /api/v2/trace/{id}", NotTheirs, "/api/v2/trace/22"),
    ("GET /api/v2/trace/", Nothing, "/api/v2/trace/"),
    ("GET /api/v2/traceMany", Rows, "/api/v2/traceMany?traceIds=11,22"),
    ("GET /api/v2/dependencies", NotTheirs, "/api/v2/dependencies?endTs=4000000000000&lookback=4000000000000"),
    ("GET /api/v2/autocompleteKeys", NotTheirs, "/api/v2/autocompleteKeys"),
    ("GET /api/v2/autocompleteValues", NotTheirs, "/api/v2/autocompleteValues?key=who"),
];
