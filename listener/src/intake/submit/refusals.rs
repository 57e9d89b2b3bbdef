//! Counts and logs the refused requests of all protocols. Otherwise a refusal would show only in the sender's own log.
//!
//! A refusal is *final* if the request would fail again. Its data is then lost, and the ledger counts one rejected
//! message, since the number of messages in the request is often unknown. The other refusals ask for a retry, and stay
//! out of the ledger, which would otherwise count their messages twice.
use super::Submit;
use crate::intake::failure::{Failure, Reasons};
use crate::intake::peer::peer_of;
use crate::pipeline::Source;
use axum::extract::Request;
use axum::http::{Method, header};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Each reason is logged at most this often.
const LOG_INTERVAL: Duration = Duration::from_secs(60);
/// How much of a request's path, and of the cause of its refusal, is logged.
const LOGGED_CHARS_MAX: usize = 200;
/// The start of the paths of gRPC's own services, such as health checks, which carry no data.
const GRPC_SERVICES: &str = "/grpc.";
/// How the content types begin that exporters send, and scanners do not.
const EXPORTERS_TYPES: [&str; 4] =
    ["application/x-protobuf", "application/grpc", "application/x-thrift", "application/x-ndjson"];
/// How the content types begin that scanners send, and exporters do not.
const SCANNERS_TYPES: [&str; 3] = ["application/x-www-form-urlencoded", "multipart/form-data", "text/html"];

fn has_type(request: &Request, starts: &[&str]) -> bool {
    let content_type = request.headers().get(header::CONTENT_TYPE).map_or(&[][..], |value| value.as_bytes());
    starts.iter().any(|start| content_type.starts_with(start.as_bytes()))
}

impl Reasons {
    /// The reasons for one request, whose unreadable body is a stranger's if no exporter would have sent its headers.
    pub(in crate::intake) fn for_request(self, request: &Request) -> Reasons {
        let has = |name| request.headers().contains_key(name);
        // Remote write may lack a content type, but is always compressed.
        let is_strangers =
            !has(header::CONTENT_ENCODING) && (!has(header::CONTENT_TYPE) || has_type(request, &SCANNERS_TYPES));
        if is_strangers { Reasons { unreadable: "wrong_content", ..self } } else { self }
    }
}

/// The refusals since the start, by reason.
#[derive(Debug, Default)]
pub(super) struct Refusals(Mutex<BTreeMap<&'static str, Tally>>);

#[derive(Debug, Default)]
struct Tally {
    count: u64,
    logged_at: Option<Instant>,
}

impl Refusals {
    /// Counts a refusal. Returns the reason's count if this refusal is to be logged.
    fn add(&self, reason: &'static str) -> Option<u64> {
        let mut tallies = self.0.lock();
        let tally = tallies.entry(reason).or_default();
        tally.count += 1;
        if tally.logged_at.is_some_and(|at| at.elapsed() < LOG_INTERVAL) {
            return None;
        }
        tally.logged_at = Some(Instant::now());
        Some(tally.count)
    }
}

impl Submit {
    /// The number of requests that were refused since the start, by reason.
    pub(crate) fn refused_requests(&self) -> Vec<(&'static str, u64)> {
        self.refusals.0.lock().iter().map(|(reason, tally)| (*reason, tally.count)).collect()
    }

    /// Passes a request to `handle`, and notes its failure. `handle` must do all that can fail, from the first check of
    /// the headers on.
    pub(in crate::intake) async fn attempt<T, F: Future<Output = Result<T, Failure>>>(
        &self,
        reasons: Reasons,
        request: Request,
        handle: impl FnOnce(Request) -> F,
    ) -> Result<T, Failure> {
        let source = peer_of(&request);
        let uri = request.uri().clone();
        let reasons = reasons.for_request(&request);
        handle(request).await.inspect_err(|failure| self.note_refusal(reasons, source, uri.path(), failure))
    }

    /// Notes a request for a path that this address does not serve, if the request may have carried data. `advice` says
    /// what the address does serve.
    pub(in crate::intake) fn note_wrong_path(&self, request: &Request, advice: &'static str) {
        let path = request.uri().path();
        if matches!(*request.method(), Method::POST | Method::PUT) && !path.starts_with(GRPC_SERVICES) {
            // JSON is an exporter's too at the port of a single protocol, such as OTLP's.
            let is_for_one_protocol = self.input.is_some_and(|input| input != "http");
            let is_exporter = has_type(request, &EXPORTERS_TYPES)
                || (is_for_one_protocol && has_type(request, &["application/json"]));
            let failure = if is_exporter { Failure::Misdirected(advice) } else { Failure::NotFound(advice) };
            self.note_refusal(Reasons::GENERAL, peer_of(request), path, &failure);
        }
    }

    /// Counts a refused request, and logs it at a limited rate.
    pub(in crate::intake) fn note_refusal(&self, reasons: Reasons, source: Source, path: &str, failure: &Failure) {
        let reason = failure.reason(reasons);
        let is_final = failure.retry_after().is_none();
        // An empty request loses nothing, and the ledger has already counted each message of an unsigned one.
        if is_final && !matches!(failure, Failure::Empty | Failure::Unsigned) {
            self.refuse(reason, source, format!("{path}: {failure}").as_bytes());
        }
        tracing::info!(reason, is_final, "refused");
        let Some(count) = self.refusals.add(reason) else { return };
        let input = self.input.unwrap_or("http");
        let sender = source.map(|peer| format!(" from {}", peer.ip())).unwrap_or_default();
        let description = self.describe(path, failure);
        tracing::warn!("listener.{input}: refused a request{sender}{description} ({reason}, {count} so far)");
    }

    /// The path and the cause of a refusal, for the log. Privacy rules have not seen the request, so with such rules
    /// nothing of it is quoted.
    fn describe(&self, path: &str, failure: &Failure) -> String {
        let shortened = |text: &str| text.chars().take(LOGGED_CHARS_MAX).collect::<String>();
        if self.ingest.privacy_rules().is_empty() {
            let cause = shortened(&failure.to_string()).replace(char::is_control, " ");
            format!(" to {:?}: {cause}", shortened(path))
        } else if matches!(failure, Failure::Invalid(_)) {
            ": it is not valid, as the response explains".to_owned()
        } else {
            format!(": {failure}")
        }
    }
}
