//! What every port needs, whatever it serves: a listening socket, TLS, and limits on its connections.
#![cfg_attr(test, allow(clippy::unwrap_used))]
mod connections;
pub mod inherited;
mod tls;

pub use connections::{
    BodyLimit, Connection, Limits, ServeStream, Stream, TurnedAway, descriptor_limit, raise_descriptor_limit, serve,
    serve_grpc, serve_streams,
};
pub use tls::{Blocking, PortTls, Renewal, Tls, TlsConfig, TlsError};

use socket2::Type;
use std::io;
use std::net::{SocketAddr, TcpListener};

/// A non-blocking socket that listens at an address: the [inherited](inherited::inherit_sockets) socket if there is
/// one, or else a new socket.
///
/// # Errors
/// Kernel errors.
pub fn listen_tcp(address: SocketAddr) -> io::Result<TcpListener> {
    let listener = match inherited::at(Type::STREAM, address).next() {
        Some(socket) => socket?.into(),
        None => TcpListener::bind(address).inspect_err(|error| inherited::explain(error, Type::STREAM, address))?,
    };
    listener.set_nonblocking(true)?;
    Ok(listener)
}
