//! Serves `/api/metrics/…` of the v1 API: the call rates, error rates and durations that the Monitor tab of Jaeger's UI
//! shows. These are computed directly from spans. This file also serves `/api/quality-metrics`.
use super::envelope::{ApiError, Envelope, written};
use super::parameters::{Parameters, now};
use super::texts;
use crate::find::{Point, RedQuery, Series, Traces};
use crate::permissions::Permissions;
use crate::trace::SpanKind;
use crate::visible::Visible;
use axum::response::Response;
use chrono::{DateTime, SecondsFormat, Utc};
use serde::Serialize;
use serde_json::json;

const LOOKBACK_NANOS: u64 = 3_600 * 1_000_000_000;
const STEP_NANOS: u64 = 5 * 1_000_000_000;
const STEP_MIN_MILLIS: u64 = 1;

#[derive(Serialize)]
struct Family {
    name: String,
    r#type: &'static str,
    help: String,
    metrics: Vec<Metric>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Metric {
    labels: Vec<Label>,
    metric_points: Vec<MetricPoint>,
}

#[derive(Serialize)]
struct Label {
    name: &'static str,
    value: String,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct MetricPoint {
    gauge_value: Gauge,
    timestamp: String,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Gauge {
    double_value: f64,
}

/// One of the Monitor tab's metrics: the name, the help text, and a function that computes one value of the chart. The
/// function gets a [`Point`], which sums up the spans of one interval, and that interval's length in nanoseconds.
struct Measure {
    name: &'static str,
    help: String,
    value: fn(&Point, u64) -> Option<f64>,
    /// True for a share, which is scaled by sampling unless the request says otherwise.
    is_share: bool,
}

pub(super) async fn latencies(Visible(traces): Visible, parameters: Parameters) -> Result<Response, ApiError> {
    let wrong = |error: String| ApiError::bad(format!("unable to parse param 'quantile': {error}"));
    let text = parameters.get("quantile").unwrap_or_default();
    let quantile = texts::number(text).map_err(|error| wrong(error.to_string()))?;
    if !(0.0..=1.0).contains(&quantile) {
        return Err(wrong(format!("{quantile} is not from 0 to 1")));
    }
    let measure = Measure {
        name: "latencies",
        help: format!("{quantile:.2}th quantile latency"),
        value: |point, _| point.quantile.map(|nanos| nanos / 1e6),
        is_share: false,
    };
    measured(traces, &parameters, Some(quantile), &measure).await
}

pub(super) async fn calls(Visible(traces): Visible, parameters: Parameters) -> Result<Response, ApiError> {
    let value = |point: &Point, step: u64| Some(point.calls / (step as f64 / 1e9));
    let measure = Measure { name: "call_rate", help: "calls/sec".to_owned(), value, is_share: false };
    measured(traces, &parameters, None, &measure).await
}

pub(super) async fn errors(Visible(traces): Visible, parameters: Parameters) -> Result<Response, ApiError> {
    let value = |point: &Point, _| Some(point.errors / point.calls.max(1.0));
    let help = "error rate, computed as a fraction of errors/sec over calls/sec".to_owned();
    let measure = Measure { name: "error_rate", help, value, is_share: true };
    measured(traces, &parameters, None, &measure).await
}

async fn measured(
    traces: Traces,
    parameters: &Parameters,
    quantile: Option<f64>,
    measure: &Measure,
) -> Result<Response, ApiError> {
    let services: Vec<String> = parameters.all("service").map(str::to_owned).collect();
    if services.is_empty() {
        return Err(ApiError::bad("unable to parse param 'service': please provide at least one service name"));
    }
    let by_operation = parameters.read("groupByOperation", texts::truth)?.unwrap_or_default();
    let mut kinds = Vec::new();
    for name in parameters.all("spanKind") {
        let known = || SpanKind::ALL.into_iter().find(|kind| kind.word() == name);
        let kind = if name == "unspecified" { Some(SpanKind::Unspecified) } else { known() };
        let kind = kind.filter(|_| !name.is_empty()).ok_or_else(|| {
            ApiError::bad(format!("unable to parse param 'spanKind': unsupported span kind: '{name}'"))
        })?;
        kinds.push(kind.word().to_owned());
    }
    if kinds.is_empty() {
        kinds.push(SpanKind::Server.word().to_owned());
    }
    let until = parameters.millis("endTs")?.unwrap_or_else(now);
    let lookback = parameters.millis("lookback")?.unwrap_or(LOOKBACK_NANOS);
    let step = parameters.millis("step")?.filter(|step| *step > 0).unwrap_or(STEP_NANOS);
    // `ratePer` is only validated, because rates are always computed per step.
    parameters.millis("ratePer")?;
    let asked = parameters.read("scaled", texts::truth)?.filter(|_| quantile.is_none());
    let is_scaled = asked.unwrap_or(measure.is_share);
    // By default, the help text is Jaeger's own.
    let scaled = if asked == Some(true) { ", scaled by sampling probability" } else { "" };
    let query = RedQuery {
        is_scaled,
        services,
        kinds,
        by_operation,
        from: until.saturating_sub(lookback),
        until,
        step,
        quantile,
    };
    let found = traces.red(&query).await?;
    let (kind, group) =
        if by_operation { ("service_operation", "service & operation") } else { ("service", "service") };
    let family = Family {
        name: format!("{kind}_{}", measure.name),
        r#type: "GAUGE",
        help: format!("{}, grouped by {group}{scaled}", measure.help),
        metrics: found.series.into_iter().map(|series| metric(series, step, measure)).collect(),
    };
    Ok(written(&family, parameters))
}

fn metric(series: Series, step: u64, measure: &Measure) -> Metric {
    let service = Label { name: "service_name", value: crate::find::shown_service(&series.service).to_owned() };
    let operation = series.operation.map(|value| Label { name: "operation", value });
    let points = series.points.iter().filter_map(|point| {
        let double_value = (measure.value)(point, step)?;
        Some(MetricPoint { gauge_value: Gauge { double_value }, timestamp: rfc3339(point.at) })
    });
    Metric { labels: [Some(service), operation].into_iter().flatten().collect(), metric_points: points.collect() }
}

fn rfc3339(nanos: u64) -> String {
    let time = DateTime::<Utc>::from_timestamp_nanos(i64::try_from(nanos).unwrap_or(i64::MAX));
    time.to_rfc3339_opts(SecondsFormat::AutoSi, true)
}

pub(super) async fn minstep(_: Permissions, parameters: Parameters) -> Response {
    written(&Envelope::new(STEP_MIN_MILLIS, 0), &parameters)
}

/// Returns an empty report, because metlog does not measure trace quality. Jaeger returns fixed sample data here.
pub(super) async fn quality(_: Permissions, parameters: Parameters) -> Response {
    let body = json!({
        "traceQualityDocumentationLink": "https://github.com/jaegertracing/jaeger-analytics-java#trace-quality-metrics",
        "bannerText": {"value": "Trace quality is not measured", "styling": {}},
        "scores": [],
        "metrics": [],
        "clients": [],
    });
    written(&body, &parameters)
}
