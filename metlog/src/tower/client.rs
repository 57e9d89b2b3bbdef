//! The `tower` layer for HTTP clients, which traces outgoing requests.
use super::exchange::{Exchange, is_grpc, method_names};
use super::headers;
use super::server::describe_grpc;
use super::service::traced_service;
use crate::SpanKind;
use crate::client::Client;
use crate::trace::{ClientRef, Format, Span};
use http::{Request, Uri};

/// Traces outgoing requests. Each request gets the trace headers, and a span that is a child of the current span and
/// lasts until the response's body ends. Statuses of 400 and above are errors. Before [`init`](crate::init), requests
/// pass unchanged.
///
/// ```
/// use tower::ServiceBuilder;
///
/// # let http = tower::service_fn(|_: http::Request<String>| async { Ok::<_, std::io::Error>(http::Response::new(String::new())) });
/// let client = ServiceBuilder::new().layer(metlog::tower::ClientLayer::new()).service(http);
/// ```
#[derive(Debug, Clone)]
pub struct ClientLayer {
    client: Option<Client>,
    formats: Vec<Format>,
}

impl Default for ClientLayer {
    fn default() -> ClientLayer {
        ClientLayer { client: None, formats: vec![Format::W3c] }
    }
}

impl ClientLayer {
    /// Sends through the process-wide client, once [`init`](crate::init) has been called.
    pub fn new() -> ClientLayer {
        ClientLayer::default()
    }

    /// Sends through this client.
    pub fn with_client(client: Client) -> ClientLayer {
        ClientLayer { client: Some(client), ..ClientLayer::default() }
    }

    /// Sets the header formats. Default: W3C.
    pub fn formats(mut self, formats: impl Into<Vec<Format>>) -> ClientLayer {
        self.formats = formats.into();
        self
    }

    fn begin<B>(&self, request: &mut Request<B>) -> Exchange {
        let client = self.client.as_ref().map_or(ClientRef::Global, Client::downgrade);
        let (method_name, method) = method_names(request.method());
        let span = Span::start_here(client.clone(), method_name);
        let is_grpc = is_grpc(request.headers());
        if span.is_recording() {
            span.kind(SpanKind::Client).attribute("http.request.method", method_name);
            describe_url(&span, request.uri());
            if is_grpc {
                describe_grpc(&span, request.uri().path());
            }
        }
        let client_exists = client.with(|_| ()).is_some();
        if client_exists {
            headers::write(span.context(), request.headers_mut(), &self.formats);
        }
        Exchange::begin(span, client, None, method, is_grpc)
    }
}

/// Adds the URL's path, host and port to the span. The query is left out, because it may hold secrets.
fn describe_url(span: &Span, uri: &Uri) {
    span.attribute("url.path", uri.path());
    if let Some(host) = uri.host() {
        span.attribute("server.address", host);
    }
    if let Some(port) = uri.port_u16() {
        span.attribute("server.port", i64::from(port));
    }
}

traced_service! {
    /// A service wrapped by a [`ClientLayer`].
    ClientService, ClientLayer
}
