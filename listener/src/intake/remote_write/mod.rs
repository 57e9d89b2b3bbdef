//! `POST /api/v1/write`: Prometheus's remote write 1.0 and 2.0.
//!
//! 204 means that every sample is on disk. After 400 the valid samples are on disk, and the `…-Written` headers count
//! them. Senders retry after 503.
//!
//! A request has samples and *metadata*: the type, help text and unit of each metric. `prometheus::prepare` splits the
//! request into one record for each (`Prepared`). Meanwhile it asks an `Admission` whether each series is within the
//! limit on active series, and which metadata is new. A `Room` is the memory that is reserved for the request.
mod active;
mod valid;

pub(crate) use active::{ActiveSeries, Admission};

use super::body::Body;
use super::failure::{Failure, Reasons, Unavailable};
use super::peer::peer_of;
use super::response::refusal;
use super::submit::{Room, Submit};
use crate::clock::wall_seconds;
use crate::config::scale::decoded_bytes_max;
use crate::config::submit::SubmitConfig;
use crate::pipeline::{Source, Trust};
use active::ACTIVE_MINUTES;
use axum::extract::Request;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodRouter, post};
use metlog_formats::prometheus::scrape::REPEATED_SERIES;
use metlog_formats::prometheus::{self, CODE, Invalid, Prepared, ROW_BYTES_MAX, Version};
use metlog_formats::prometheus::{EXEMPLAR, LABEL_BYTES_MAX, NATIVE_HISTOGRAM, TOO_MANY_SERIES};
use std::sync::{Arc, OnceLock};

/// Maximum body size after decompression.
const BODY_BYTES_MAX: usize = 20 << 20;
const REASONS: Reasons = Reasons { too_long: "remote_write_too_long", unreadable: "remote_write_unreadable" };
const CONTENT_TYPES: &str = "the content type must be application/x-protobuf, \
    optionally with proto=prometheus.WriteRequest or proto=io.prometheus.write.v2.Request";

/// The handlers for `/api/v1/write`.
pub(crate) fn methods<S>(submit: Submit, config: Arc<SubmitConfig>, active: Arc<ActiveSeries>) -> MethodRouter<S>
where
    S: Clone + Send + Sync + 'static,
{
    let handle = move |request: Request| async move { respond(&submit, &config, active, request).await };
    post(handle).fallback(|| async {
        ([(header::ALLOW, "POST")], refusal(StatusCode::METHOD_NOT_ALLOWED, "POST a remote write request"))
    })
}

/// Handles one request, and adds the headers that count the written samples.
async fn respond(submit: &Submit, config: &SubmitConfig, active: Arc<ActiveSeries>, request: Request) -> Response {
    let outcome = submit.attempt(REASONS, request, |request| write(submit, config, active, request)).await;
    let (samples, response) = outcome.unwrap_or_else(|failure| (0, failure.into_response()));
    let written = [
        ("x-prometheus-remote-write-samples-written", samples),
        ("x-prometheus-remote-write-histograms-written", 0),
        ("x-prometheus-remote-write-exemplars-written", 0),
    ];
    (written.map(|(name, count)| (name, HeaderValue::from(count))), response).into_response()
}

/// The declared version. Senders of 1.0 may leave out the content type.
fn version(headers: &HeaderMap) -> Option<Version> {
    let Some(declared) = headers.get(header::CONTENT_TYPE) else { return Some(Version::First) };
    let mut parts = declared.to_str().ok()?.split(';').map(str::trim);
    if !parts.next()?.eq_ignore_ascii_case("application/x-protobuf") {
        return None;
    }
    let proto = parts.filter_map(|part| part.split_once('=')).find(|(name, _)| name.eq_ignore_ascii_case("proto"));
    match proto.map(|(_, message)| message.trim_matches('"')) {
        None | Some("prometheus.WriteRequest") => Some(Version::First),
        Some("io.prometheus.write.v2.Request") => Some(Version::Second),
        Some(_) => None,
    }
}

/// Journals a request. Returns the number of samples on disk, and the response.
async fn write(
    submit: &Submit,
    config: &SubmitConfig,
    active: Arc<ActiveSeries>,
    mut request: Request,
) -> Result<(u64, Response), Failure> {
    config.allow_any(request.headers(), wall_seconds())?;
    let version = version(request.headers()).ok_or(Failure::Unsupported(CONTENT_TYPES))?;
    // Snappy is the protocol's default. zstd is accepted too, because vmagent prefers it.
    let encoding = request.headers_mut().entry(header::CONTENT_ENCODING).or_insert(HeaderValue::from_static("snappy"));
    if !["snappy", "zstd"].iter().any(|name| encoding.as_bytes().eq_ignore_ascii_case(name.as_bytes())) {
        return Err(Failure::Unsupported("the content encoding must be snappy or zstd"));
    }
    let source = peer_of(&request);
    let series_max = active.series_max;
    // `make` runs on another thread and returns only the record, so it leaves the counts of rejected samples here.
    let outcome = Arc::new(OnceLock::new());
    let (body, room) = Body::read(submit, request, BODY_BYTES_MAX).await?;
    let this = submit.clone();
    let left_outcome = Arc::clone(&outcome);
    let make = move |room: &mut Room| {
        let (record, prepared) = prepare(&this, &active, version, body, source, room)?;
        left_outcome.get_or_init(|| prepared);
        Ok::<_, Failure>(record)
    };
    // Samples have timestamps, so an identical request that has any samples can only be a retry.
    let totals = submit.submit_request(CODE, source, room, |samples| !samples.is_empty(), make).await?;
    let problems = match outcome.get() {
        Some(prepared) => report_rejections(submit, prepared, version, source, series_max),
        None => Vec::new(),
    };
    let response = if problems.is_empty() {
        StatusCode::NO_CONTENT.into_response()
    } else {
        let message = format!("{} samples were stored; rejected: {}", totals.accepted, problems.join("; "));
        refusal(StatusCode::BAD_REQUEST, &message)
    };
    Ok((totals.accepted, response))
}

/// Counts the rejected samples of a request, and returns a description of each problem for the response.
fn report_rejections(
    submit: &Submit,
    prepared: &Prepared,
    version: Version,
    source: Source,
    series_max: usize,
) -> Vec<String> {
    let mut problems = Vec::new();
    // `examples` has, for each reason, the name of the first metric that was rejected for it.
    for ((reason, count), (_, name)) in prepared.counts.rejected.iter().zip(&prepared.examples) {
        submit.ingest.reject(reason, *count, source, name.as_bytes());
        // 1.0 does not specify exemplars, and its senders cannot tell a partial write from a failed one.
        if *reason != EXEMPLAR || version != Version::First {
            problems.push(format!("{count} {reason}, first in `{name}`: {}", explain(reason, series_max)));
        }
    }
    problems
}

/// Decodes a request. Returns the record of samples to journal, and the counts of rejected samples. Metadata is
/// journaled here already, in a record of its own.
fn prepare(
    submit: &Submit,
    active: &ActiveSeries,
    version: Version,
    body: Body,
    source: Source,
    room: &mut Room,
) -> Result<(Vec<u8>, Prepared), Failure> {
    let body = body.into_bytes(room)?;
    let mut admission = active.begin().except(submit.dropped_series());
    let bytes_max = decoded_bytes_max(submit.ingest.budget()).min(ROW_BYTES_MAX);
    let prepared = prometheus::prepare_within(version, &body, &mut admission, bytes_max);
    let mut prepared = prepared.map_err(|invalid| match invalid {
        Invalid::TooLarge => {
            let origin = if bytes_max < ROW_BYTES_MAX { ", a quarter of `limits.memory`" } else { "" };
            Failure::TooMany(format!(
                "its samples and their labels exceed {bytes_max} bytes{origin}: send fewer at a time"
            ))
        }
        _ => {
            let why = "the body is not the protobuf message that its content type declares";
            Failure::Invalid(why.to_owned())
        }
    })?;
    // Reserve memory for the body, the record of samples and a copy of that record, and the rows.
    room.grow(body.len() + 2 * prepared.samples.len() + prepared.row_bytes)?;
    journal_metadata(submit, &prepared, admission, source)?;
    Ok((std::mem::take(&mut prepared.samples), prepared))
}

/// Journals the new metadata in `prepared`, if any, and remembers that the metadata is stored.
pub(super) fn journal_metadata(
    submit: &Submit,
    prepared: &Prepared,
    admission: Admission<'_>,
    source: Source,
) -> Result<(), Unavailable> {
    if !prepared.metadata.is_empty() {
        submit.append_items(CODE, std::iter::once(prepared.metadata.as_slice()), source, Trust::Authorised)?;
        admission.commit_metadata();
    }
    Ok(())
}

/// Advice for the operator on samples that were rejected for `reason`.
pub(super) fn explain(reason: &str, series_max: usize) -> String {
    match reason {
        TOO_MANY_SERIES => format!(
            "this listener has reached its limit of {series_max} series with samples in the last {ACTIVE_MINUTES} \
             minutes: drop the label that makes so many, or raise `listener.remote_write_series_max`"
        ),
        NATIVE_HISTOGRAM => "native histograms are not supported: send classic ones".to_owned(),
        REPEATED_SERIES => "the page has the series more than once, and only the first is stored".to_owned(),
        EXEMPLAR => "exemplars are not stored: set `send_exemplars: false`".to_owned(),
        _ => format!(
            "a series needs `__name__`, unique label names, at most {LABEL_BYTES_MAX} bytes of labels in UTF-8, and \
             times from 1970 to 9999"
        ),
    }
}
