//! Receives OTLP traces, logs and metrics, over gRPC and HTTP. Both addresses take both protocols, because
//! SDKs differ in their default, and say little if they meet the other one.
//!
//! A request's outer structure is validated before it is journaled, and its single items afterwards. The request is
//! acknowledged once it is on disk.
mod grpc;
mod http;
mod unique;

use super::body::Body;
use super::failure::{Failure, Reasons};
use super::service::{Server, Service};
use super::submit::{Room, Submit, Whole};
use crate::pipeline::Source;
use metlog_formats::otlp::proto::put_bytes;
use metlog_formats::otlp::proto::put_number;
use metlog_formats::otlp::{self, Signal, json};

/// The entry in `SERVERS` for the usual port of OTLP over gRPC.
pub(crate) static GRPC: Server = Server { key: "otlp_grpc", name: "listener.otlp_grpc", default_port: 4317, service };
/// The entry in `SERVERS` for the usual port of OTLP over HTTP.
pub(super) static HTTP: Server = Server { key: "otlp_http", name: "listener.otlp_http", default_port: 4318, service };

/// Maximum uncompressed request size: what the OpenTelemetry Collector accepts over HTTP.
pub(crate) const REQUEST_BYTES_MAX: usize = 20 << 20;
/// Maximum number of reasons listed in a response.
const REASONS_MAX: usize = 8;
const REFUSAL_REASONS: Reasons = Reasons { too_long: "otlp_too_long", unreadable: "otlp_unreadable" };

/// The memory to reserve while JSON is converted to protobuf, as a multiple of the JSON's size.
const JSON_COPIES: usize = 3;

// Field numbers, which are the same in the responses for all signals.
const RESPONSE_PARTIAL_SUCCESS: u32 = 1;
const PARTIAL_SUCCESS_REJECTED: u32 = 1;
const PARTIAL_SUCCESS_MESSAGE: u32 = 2;

/// A body's format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Form {
    Protobuf,
    Json,
}

fn service(submit: Submit) -> Service {
    Service::Http(http::router(&submit).merge(grpc::router()).with_state(submit))
}

/// Journals a request, and returns once the request is on disk. The result has the numbers of accepted and rejected
/// items (spans, log records or data points).
async fn export(
    submit: &Submit,
    signal: Signal,
    form: Form,
    body: Body,
    source: Source,
    room: Room,
) -> Result<Whole, Failure> {
    // Two identical requests with span IDs or timestamps can only be a retry, so the second is not stored.
    let is_unique = move |request: &[u8]| unique::is_unique(signal, request);
    let metrics_submit = (signal == Signal::Metrics).then(|| submit.clone());
    let prepare = move |room: &mut Room| {
        let request = to_journal(signal, form, body, room)?;
        if let Some(submit) = &metrics_submit {
            // If a reload has changed the labels that the configuration adds, end the gauges that have the old labels
            // before the new points are journaled.
            submit.former_fields.end_series(&submit.ingest, submit.inlet(), &request);
        }
        Ok(request)
    };
    submit.submit_request(signal.code(), source, room, is_unique, prepare).await
}

/// The request as protobuf, with its outer structure validated.
fn to_journal(signal: Signal, form: Form, body: Body, room: &mut Room) -> Result<Vec<u8>, Failure> {
    let mut bytes = body.inflate(room)?;
    if form == Form::Json {
        room.grow(JSON_COPIES * bytes.len())?;
        bytes = json::to_protobuf(signal.request(), &bytes).map_err(|invalid| Failure::Invalid(invalid.0))?;
    }
    match otlp::count(signal, &bytes) {
        Ok(_) => Ok(bytes),
        Err(_) => Err(Failure::Invalid("the body is not a valid protobuf request for this endpoint".to_owned())),
    }
}

/// The part of a response that reports rejected items.
struct PartialSuccess {
    rejected: u64,
    message: String,
}

/// The refusals to report in a response; `None` if there were none.
fn partial(outcome: &Whole) -> Option<PartialSuccess> {
    let rejected = outcome.rejected.iter().map(|(_, count)| count).sum();
    let listed = outcome.rejected.iter().take(REASONS_MAX).map(|(reason, count)| format!("{count} {reason}"));
    let listed = listed.collect::<Vec<_>>().join(", ");
    (rejected > 0).then(|| PartialSuccess { rejected, message: format!("permanently rejected: {listed}") })
}

/// A response in protobuf.
fn response(outcome: &Whole) -> Vec<u8> {
    let mut response = Vec::new();
    if let Some(PartialSuccess { rejected, message }) = partial(outcome) {
        let mut partial = Vec::new();
        put_number(PARTIAL_SUCCESS_REJECTED, rejected, &mut partial);
        put_bytes(PARTIAL_SUCCESS_MESSAGE, message.as_bytes(), &mut partial);
        put_bytes(RESPONSE_PARTIAL_SUCCESS, &partial, &mut response);
    }
    response
}

/// The JSON field name for a signal's rejected count.
fn rejected_name(signal: Signal) -> &'static str {
    match signal {
        Signal::Traces => "rejectedSpans",
        Signal::Logs => "rejectedLogRecords",
        Signal::Metrics => "rejectedDataPoints",
    }
}
