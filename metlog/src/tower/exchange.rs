//! Follows an *exchange*, which is one request and its response. The exchange ends its span and sends its metrics
//! exactly once, however the request ends.
//!
//! The [`ResponseFuture`] owns the exchange until the response's head is ready, and then hands it to the response's
//! [`Body`]. A response that is sent to its end is counted with its status, such as 200. If the client disconnects
//! halfway, the body is dropped, and the request is counted with the status 499.
//!
//! Two layers use exchanges. The server layer follows the requests that the application receives, and the client layer
//! follows those that it sends.
use super::body::Body;
use super::exception::Exception;
use crate::Status;
use crate::emitter::Emitter;
use crate::scope::Stack;
use crate::text::InlineText;
use crate::trace::{ClientRef, Span};
use http::{HeaderMap, Method, Response, StatusCode};
use pin_project_lite::pin_project;
use std::fmt::{self, Display, Write};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

/// The status of a request whose client disconnected, as in nginx.
const CLIENT_CLOSED_REQUEST: u16 = 499;
/// The status recorded when the service fails.
const INTERNAL_SERVER_ERROR: u16 = 500;
/// gRPC's status for an unknown method. The name of such a method is arbitrary text from a client, so it must not
/// become a span's name.
const GRPC_UNIMPLEMENTED: u16 = 12;
const GRPC_OK: u16 = 0;
const GRPC_UNKNOWN: u16 = 2;
/// The highest status that gRPC defines.
const GRPC_STATUS_MAX: u16 = 16;
/// The gRPC statuses that are the server's fault: unknown, deadline exceeded, unimplemented, internal, unavailable,
/// data loss.
const GRPC_FAULTS: [u16; 6] = [GRPC_UNKNOWN, 4, GRPC_UNIMPLEMENTED, 13, 14, 15];
/// A metric name of up to this many bytes is formatted on the stack, and a longer one on the heap.
const NAME_BYTES_INLINE: usize = 96;

/// An HTTP method's name in spans and in counters. All non-standard methods get the same names, so that clients cannot
/// create arbitrarily many.
pub(super) fn method_names(method: &Method) -> (&'static str, &'static str) {
    match method.as_str() {
        "GET" => ("GET", "get"),
        "HEAD" => ("HEAD", "head"),
        "POST" => ("POST", "post"),
        "PUT" => ("PUT", "put"),
        "DELETE" => ("DELETE", "delete"),
        "OPTIONS" => ("OPTIONS", "options"),
        "PATCH" => ("PATCH", "patch"),
        "TRACE" => ("TRACE", "trace"),
        "CONNECT" => ("CONNECT", "connect"),
        _ => ("HTTP", "other"),
    }
}

/// True if the headers have gRPC's content type.
pub(super) fn is_grpc(headers: &HeaderMap) -> bool {
    headers.get(http::header::CONTENT_TYPE).is_some_and(|value| value.as_bytes().starts_with(b"application/grpc"))
}

/// The names of a server's metrics. A client layer sends no metrics.
#[derive(Debug)]
pub(super) struct MetricNames {
    /// What every name begins with: empty, or ending in a dot.
    pub prefix: String,
    /// The timer's name, `<prefix>request`.
    pub timer: String,
}

impl MetricNames {
    /// The service's name, which is the client's logger. Each metric is sent a second time with this name in front,
    /// such as `shop.http.request`, so that one service's requests can be queried.
    ///
    /// Returns `None` if a configured prefix already identifies the service, or if the logger is empty or has
    /// characters that statsd would change in a name.
    fn service<'e>(&self, emitter: &'e Emitter) -> Option<&'e str> {
        let logger = emitter.settings.logger.as_str();
        let statsd = emitter.settings.statsd.as_ref()?;
        let is_plain = !logger.is_empty() && logger.chars().all(|c| c.is_alphanumeric() || "_.-".contains(c));
        (is_plain && self.prefix == "http." && statsd.prefix.is_empty()).then_some(logger)
    }
}

/// The state of a request in flight.
#[derive(Debug)]
pub(super) struct Exchange {
    pub span: Span,
    /// A server's request has scopes of its own. An outgoing one stays in its caller's.
    scopes: Option<Stack>,
    /// The metlog client that sends the metrics. This is not the HTTP client.
    pub client: ClientRef,
    /// `None` in a client layer, which sends no metrics.
    pub metric_names: Option<std::sync::Arc<MetricNames>>,
    /// The HTTP method in lower case, for the counter's name.
    pub method: &'static str,
    pub began: Instant,
    /// True if the request has gRPC's content type.
    is_grpc: bool,
    /// The HTTP status; `None` until the response's head arrives or the service fails.
    status: Option<u16>,
    grpc_status: Option<u16>,
    /// The response has gRPC's content type.
    is_grpc_response: bool,
    /// True if the response has reached its end or failed, rather than being abandoned.
    is_complete: bool,
    /// True once the span has ended and the metrics are sent, which must happen only once.
    has_ended: bool,
}

impl Exchange {
    pub(super) fn begin(
        span: Span,
        client: ClientRef,
        metric_names: Option<std::sync::Arc<MetricNames>>,
        method: &'static str,
        is_grpc: bool,
    ) -> Exchange {
        Exchange {
            span,
            scopes: metric_names.is_some().then(Stack::of_request),
            client,
            metric_names,
            method,
            began: Instant::now(),
            is_grpc,
            status: None,
            grpc_status: None,
            is_grpc_response: false,
            is_complete: false,
            has_ended: false,
        }
    }

    /// Records the response's head. A response that cannot have a body ends the exchange.
    pub(super) fn response(&mut self, status: StatusCode, headers: &HeaderMap) {
        self.status = Some(status.as_u16());
        self.is_grpc_response = is_grpc(headers);
        self.record_grpc_status(headers);
        let is_empty = status.is_informational()
            || matches!(status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED)
            || self.method == "head";
        if is_empty {
            self.complete();
        }
    }

    /// Looks for gRPC's status, which is in the trailers, or in the headers of a response without a body.
    pub(super) fn record_grpc_status(&mut self, headers: &HeaderMap) {
        let Some(status) = headers.get("grpc-status") else { return };
        if !self.is_grpc {
            return;
        }
        // As gRPC specifies, an invalid status counts as `unknown`.
        let code: Option<u16> = status.to_str().ok().and_then(|text| text.parse().ok());
        self.grpc_status = Some(code.filter(|code| *code <= GRPC_STATUS_MAX).unwrap_or(GRPC_UNKNOWN));
    }

    /// Ends the exchange, because the response is complete.
    pub(super) fn complete(&mut self) {
        self.is_complete = true;
        self.end();
    }

    /// Marks the span as failed, and adds the exception as an event.
    fn record_exception(&self, exception: &Exception) {
        let Exception { r#type, message } = exception;
        let attributes = [("exception.type", (*r#type).into()), ("exception.message", message.as_str().into())];
        self.span.event_with("exception", &attributes);
        self.span.status(Status::Error, message);
    }

    /// Ends the exchange, because the service or the body failed.
    pub(super) fn failed(&mut self, exception: &Exception) {
        self.record_exception(exception);
        self.status.get_or_insert(INTERNAL_SERVER_ERROR);
        self.is_complete = true;
        self.end();
    }

    /// Ends the span and sends the metrics, at the first call only. An incomplete response counts as abandoned.
    fn end(&mut self) {
        if self.has_ended {
            return;
        }
        self.has_ended = true;
        let status = match self.status {
            Some(status) if self.is_complete => status,
            _ => CLIENT_CLOSED_REQUEST,
        };
        if self.span.is_recording() {
            self.describe(status);
        }
        self.span.end_here();
        if let Some(metric_names) = &self.metric_names {
            let elapsed = self.began.elapsed();
            // As in the other clients, a status outside HTTP's range counts as 0.
            let status = if (100..=599).contains(&status) { status } else { 0 };
            self.client.with(|emitter| self.send_metrics(emitter, metric_names, status, elapsed));
        }
    }

    /// Sends the request's timer and counters under the names that all services share, and again with the service's
    /// name in front; see `MetricNames::service`.
    fn send_metrics(&self, emitter: &Emitter, metric_names: &MetricNames, status: u16, elapsed: Duration) {
        let MetricNames { prefix, timer } = metric_names;
        let elapsed = if emitter.is_timed(timer) { Some(elapsed) } else { None };
        self.send_metrics_under(format_args!("{prefix}"), emitter, status, elapsed);
        if let Some(service) = metric_names.service(emitter) {
            self.send_metrics_under(format_args!("{service}.{prefix}"), emitter, status, elapsed);
        }
    }

    /// Sends the request's metrics with names that begin with `prefix`. `elapsed` is `None` if the timer is disabled.
    fn send_metrics_under(
        &self,
        prefix: fmt::Arguments<'_>,
        emitter: &Emitter,
        status: u16,
        elapsed: Option<Duration>,
    ) {
        let Some(statsd) = &emitter.statsd else { return };
        if let Some(elapsed) = elapsed {
            emitter.timing(metric_name(format_args!("{prefix}request")).as_str(), elapsed, 1.0, "");
        }
        statsd.incr(metric_name(format_args!("{prefix}response.{}.{status}", self.method)).as_str());
        if let Some(status) = self.grpc_status {
            statsd.incr(metric_name(format_args!("{prefix}grpc.{status}")).as_str());
        }
    }

    /// Sets the span's status and status attributes from the response.
    fn describe(&self, status: u16) {
        self.span.attribute("http.response.status_code", i64::from(status));
        // Only a server's layer has metric names. A status of 400 to 499 is the client's fault.
        let is_server = self.metric_names.is_some();
        if status >= 500 || (!is_server && status >= 400) {
            self.span.status_unless_set(Status::Error, &format!("HTTP {status}"));
        }
        // Any client can send gRPC's content type with an arbitrary path. To bound the number of span names, the path
        // stays the span's name only if a gRPC service recognised the method.
        let is_known = match self.grpc_status {
            Some(grpc) => grpc != GRPC_UNIMPLEMENTED,
            None => self.is_grpc_response,
        };
        if is_server && self.is_grpc && !is_known {
            self.span.rename("grpc");
        }
        let Some(grpc) = self.grpc_status else { return };
        self.span.attribute("rpc.grpc.status_code", i64::from(grpc));
        if GRPC_FAULTS.contains(&grpc) || (!is_server && grpc != GRPC_OK) {
            self.span.status_unless_set(Status::Error, &format!("gRPC {grpc}"));
        }
    }
}

/// Formats a metric's name, without allocating unless the name is long.
fn metric_name(parts: fmt::Arguments<'_>) -> InlineText<NAME_BYTES_INLINE> {
    let mut name = InlineText::default();
    let _ = name.write_fmt(parts); // an `InlineText` never fails
    name
}

/// Runs `run` inside the request's span and scope. A panic in `run` ends the request as failed at once, because the
/// exchange may be dropped only much later.
pub(super) fn within<R>(exchange: &mut Option<Exchange>, run: impl FnOnce() -> R) -> R {
    let entered = exchange.as_mut().map(|exchange| (exchange.span.enter(), exchange.scopes.as_mut().map(Stack::enter)));
    // `AssertUnwindSafe` is sound here, because the panic is resumed below, so no code sees half-updated state.
    let outcome = catch_unwind(AssertUnwindSafe(run));
    drop(entered);
    match outcome {
        Ok(result) => result,
        Err(payload) => {
            if let Some(mut exchange) = exchange.take() {
                exchange.failed(&Exception::from_panic(&*payload));
            }
            resume_unwind(payload)
        }
    }
}

/// Ends a request that the client abandoned.
impl Drop for Exchange {
    fn drop(&mut self) {
        self.end();
    }
}

pin_project! {
    /// The response future of a [`Service`](super::Service) or a [`ClientService`](super::ClientService).
    #[derive(Debug)]
    pub struct ResponseFuture<F> {
        // Declared before `future`, so that the request has ended by the time the future is dropped.
        exchange: Option<Exchange>,
        #[pin]
        future: F,
    }
}

impl<F> ResponseFuture<F> {
    pub(super) fn new(future: F, exchange: Option<Exchange>) -> ResponseFuture<F> {
        ResponseFuture { exchange, future }
    }
}

impl<F, B, E> Future for ResponseFuture<F>
where
    F: Future<Output = Result<Response<B>, E>>,
    B: http_body::Body,
    E: Display,
{
    type Output = Result<Response<Body<B>>, E>;

    fn poll(self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.project();
        let polled = ready!(within(this.exchange, || this.future.poll(task)));
        let mut exchange = this.exchange.take();
        Poll::Ready(match polled {
            Ok(response) => {
                if let Some(exchange) = &mut exchange {
                    // A handler can give the cause of a server error as an `Exception` in the response's extensions.
                    if response.status().is_server_error() {
                        if let Some(exception) = response.extensions().get::<Exception>() {
                            exchange.record_exception(exception);
                        }
                    }
                    exchange.response(response.status(), response.headers());
                }
                let length = response.headers().get(http::header::CONTENT_LENGTH);
                let length = length.and_then(|length| length.to_str().ok()?.parse().ok());
                Ok(response.map(|body| Body::new(body, exchange, length)))
            }
            Err(error) => {
                if let Some(mut exchange) = exchange {
                    exchange.failed(&Exception::new(&error));
                }
                Err(error)
            }
        })
    }
}
