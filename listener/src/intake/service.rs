//! Describes a protocol's server, such as OTLP's or Zipkin's, for the list `SERVERS`, and passes connections to it.
use super::submit::Submit;
use axum::Router;
use metlog_net::{Limits, ServeStream, Tls, serve, serve_streams};
use metlog_runtime::budget::Budget;
use tokio::net::TcpListener;

/// A server's registry entry.
#[derive(Debug)]
pub struct Server {
    /// The server's key in the configuration's `[listener]`.
    pub key: &'static str,
    /// The server's name in logs.
    pub name: &'static str,
    /// The default loopback port, which is used unless another program has it.
    pub default_port: u16,
    /// Builds the service that handles connections.
    pub service: fn(Submit) -> Service,
}

/// The kind of service that a server provides. Connections are counted and timed the same way for all kinds.
pub enum Service {
    /// Requests over HTTP/1.1 or, as in gRPC, over HTTP/2. A connection's first bytes decide which.
    Http(Router),
    /// Any other protocol; a future serves one connection and enforces its own deadlines.
    Stream(ServeStream),
}

impl std::fmt::Debug for Service {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Service::Http(_) => "Http",
            Service::Stream(_) => "Stream",
        })
    }
}

impl Server {
    /// Serves a bound address until the task ends, over TLS if configured.
    pub(crate) async fn serve(
        &'static self,
        listener: TcpListener,
        submit: Submit,
        limits: Limits,
        budget: Budget,
        tls: Option<Tls>,
    ) {
        match (self.service)(submit) {
            Service::Http(router) => serve(listener, router, self.name, limits, budget, tls).await,
            Service::Stream(handler) => serve_streams(listener, handler, self.name, limits, budget, tls).await,
        }
    }
}
