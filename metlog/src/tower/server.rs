//! The `tower` layer for HTTP servers, which times, counts and traces incoming requests.
use super::exchange::{Exchange, MetricNames, is_grpc, method_names};
use super::headers;
use super::service::traced_service;
use crate::SpanKind;
use crate::client::Client;
use crate::trace::{ClientRef, Span};
use http::{Extensions, HeaderMap, Method, Request, Uri};
use metlog_wire::short::truncated;
use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;

/// The most bytes of a path or user agent that a span records.
const CLIPPED_BYTES: usize = 400;

/// A request without its body, as passed to [`Layer::route`].
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct Head<'r> {
    /// The request's method.
    pub method: &'r Method,
    /// The request's URI.
    pub uri: &'r Uri,
    /// The request's headers.
    pub headers: &'r HeaderMap,
    /// Extensions added by outer layers and the router.
    pub extensions: &'r Extensions,
}

/// A function that finds a request's route template; see [`Layer::route`].
type Route = dyn for<'r> Fn(&Head<'r>) -> Option<Cow<'r, str>> + Send + Sync;

/// A layer for servers: see the [module](super).
#[derive(Clone)]
pub struct Layer {
    client: Option<Client>,
    metric_names: Arc<MetricNames>,
    route: Option<Arc<Route>>,
}

impl Default for Layer {
    fn default() -> Layer {
        Layer { client: None, metric_names: metric_names("http"), route: None }
    }
}

fn metric_names(prefix: &str) -> Arc<MetricNames> {
    let prefix = if prefix.is_empty() { String::new() } else { format!("{prefix}.") };
    Arc::new(MetricNames { timer: format!("{prefix}request"), prefix })
}

impl Layer {
    /// Sends through the process-wide client, once [`init`](crate::init) has been called.
    pub fn new() -> Layer {
        Layer::default()
    }

    /// Sends through this client.
    pub fn with_client(client: Client) -> Layer {
        Layer { client: Some(client), ..Layer::default() }
    }

    /// Sets the prefix of the metric names. Default: `http`.
    pub fn prefix(mut self, prefix: &str) -> Layer {
        self.metric_names = metric_names(prefix);
        self
    }

    /// Sets the function that finds a sampled request's route template, after which the request's span is named. The
    /// function must return a template such as `/users/{id}`, never a concrete path, so that the number of span names
    /// stays bounded. Default: none.
    pub fn route<F>(mut self, route: F) -> Layer
    where
        F: for<'r> Fn(&Head<'r>) -> Option<Cow<'r, str>> + Send + Sync + 'static,
    {
        self.route = Some(Arc::new(route));
        self
    }

    /// Starts a request's span, as a child of the caller's span if the headers name one. The returned `Exchange`
    /// follows the request until its response ends, and then ends the span and sends the metrics.
    fn begin<B>(&self, request: &mut Request<B>) -> Exchange {
        let client = self.client.as_ref().map_or(ClientRef::Global, Client::downgrade);
        // `method_name` is for the span, as in `GET`, and `method` is for the counter's name, as in `get`.
        let (method_name, method) = method_names(request.method());
        let (parent, baggage) = headers::extract(request.headers());
        // Baggage is key-value pairs that travel with a trace. A child span takes its baggage from its parent's
        // context, so only a root span is given the baggage directly.
        let span = match parent {
            Some(parent) => {
                Span::start_with(client.clone(), Some(&parent.with_baggage(baggage)), Vec::new(), method_name)
            }
            None => Span::start_with(client.clone(), None, baggage, method_name),
        };
        let is_grpc = is_grpc(request.headers());
        if span.is_recording() {
            self.describe(&span, method_name, is_grpc, request);
        }
        Exchange::begin(span, client, Some(self.metric_names.clone()), method, is_grpc)
    }

    /// Sets the span's kind and attributes from the request, and names the span after its gRPC method or its route.
    fn describe<B>(&self, span: &Span, method_name: &str, is_grpc: bool, request: &Request<B>) {
        let method = request.method();
        let uri = request.uri();
        let headers = request.headers();
        let extensions = request.extensions();
        span.kind(SpanKind::Server)
            .attribute("http.request.method", method_name)
            .attribute("url.path", clip(uri.path()));
        if let Some(agent) = headers.get(http::header::USER_AGENT).and_then(|agent| agent.to_str().ok()) {
            span.attribute("user_agent.original", clip(agent));
        }
        if is_grpc {
            describe_grpc(span, uri.path());
        } else if let Some(route) =
            self.route.as_ref().and_then(|route| route(&Head { method, uri, headers, extensions }))
        {
            span.rename(&format!("{method_name} {route}")).attribute("http.route", &*route);
        }
    }
}

/// Truncates a value that the HTTP client chooses, so that it cannot crowd the other attributes out of the datagram.
fn clip(text: &str) -> &str {
    truncated(text, CLIPPED_BYTES)
}

/// Names a gRPC call's span after its path, such as `pkg.Service/Method`, and adds the `rpc.…` attributes.
pub(super) fn describe_grpc(span: &Span, path: &str) {
    let name = path.trim_start_matches('/');
    let (service, method) = name.rsplit_once('/').unwrap_or(("", name));
    span.rename(name).attribute("rpc.system", "grpc");
    span.attribute("rpc.service", service).attribute("rpc.method", method);
}

impl fmt::Debug for Layer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Layer")
            .field("client", &self.client)
            .field("counted", &self.metric_names)
            .finish_non_exhaustive()
    }
}

// The macro defines the `tower` service, which calls `Layer::begin` for each request.
traced_service! {
    /// A service wrapped by a [`Layer`].
    Service, Layer
}
