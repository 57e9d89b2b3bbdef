//! The list of servers for protocols that expect a response. This one list drives configuration, binding and start-up.
//! A new server needs a `Server` value and one line in [`SERVERS`]. Datagram formats are listed in `metlog_formats`
//! instead.
mod bind;

pub use super::service::Server;
pub(crate) use bind::{BoundServer, bind_all, in_use};

use super::sampling::SAMPLING;
use super::{otlp, traces};

/// All servers, in listing order.
pub static SERVERS: &[&Server] = &[
    &otlp::GRPC,
    &otlp::HTTP,
    &traces::JAEGER_GRPC,
    &traces::JAEGER_HTTP,
    &traces::ZIPKIN,
    &traces::SCRIBE,
    &traces::MILO,
    &SAMPLING,
];

/// The server with this key.
pub(crate) fn find_by_key(key: &str) -> Option<&'static Server> {
    SERVERS.iter().copied().find(|server| server.key == key)
}
