//! Describes a protocol's server, such as OTLP's or Zipkin's, for the list `SERVERS`, and passes connections to it.
use super::roster::Peer;
use super::{Limits, accept_each};
use crate::intake::submit::Submit;
use crate::intake::tls::Tls;
use axum::Router;
use futures::future::BoxFuture;
use metlog_runtime::budget::Budget;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWrite};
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

/// Serves one connection until it ends.
pub type ServeStream = Arc<dyn Fn(Stream, SocketAddr) -> BoxFuture<'static, ()> + Send + Sync>;

/// A connection, with or without TLS.
pub type Stream = Box<dyn Connection>;

/// The trait bounds of a connection.
pub trait Connection: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> Connection for S {}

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
        match ((self.service)(submit), tls) {
            (Service::Http(router), tls) => super::serve(listener, router, self.name, limits, budget, tls).await,
            (Service::Stream(serve), tls) => {
                let name = self.name;
                let served = move |stream, peer: Arc<Peer>| {
                    let serve = Arc::clone(&serve);
                    let tls = tls.clone();
                    async move {
                        // The protocol's calls are not visible from here, so the connection never counts as idle.
                        let _busy = peer.busy();
                        let Some(tls) = tls else { return serve(Box::new(stream), peer.address).await };
                        if let Some(stream) = super::handshake(&tls, stream, &peer, name, limits).await {
                            serve(Box::new(stream), peer.address).await;
                        }
                    }
                };
                accept_each(listener, name, limits, budget, served).await;
            }
        }
    }
}
