//! Intake: how data enters the listener.
//!
//! This file binds the fire-and-forget sockets, such as statsd's and syslog's. Each socket has its own thread, which
//! feeds the pipeline directly. The registry of formats in `metlog_formats` decides which sockets exist, and the
//! configuration decides where they listen. Protocols that send a response, such as HTTP and gRPC, are in the
//! submodules, and reach the pipeline through `submit`.
mod backlog;
pub(crate) mod bagheera;
pub(crate) mod bind;
pub(crate) mod body;
mod cors;
mod derived;
pub(crate) mod ending;
pub(crate) mod failure;
mod former;
pub(crate) mod grpc;
pub(crate) mod http;
pub(crate) mod inflate;
pub(crate) mod openapi;
mod otlp;
mod peer;
mod permissions;
mod receive;
pub(crate) mod remote_write;
mod response;
pub mod sampling;
pub(crate) mod scrape;
pub(crate) mod server;
mod service;
mod shippers;
mod split;
mod stream;
pub(crate) mod submit;
mod syslog;
mod traces;

pub(crate) use receive::SocketState;

use crate::config::{At, Config, Listen, Options};
use crate::pipeline::{Ingest, Inlet};
use bind::Bound;
use ending::Ending;
use metlog_formats::{Socket, Transport};
use metlog_net::PortTls;
use std::sync::{Arc, Once};
use std::thread::JoinHandle;

/// A bound socket.
#[derive(Debug)]
pub(crate) struct Source {
    /// The socket's entry in the format registry.
    pub socket: Socket,
    /// The bound address, as text.
    pub address: String,
    kind: SourceKind,
    /// Set for a socket of syslog.
    syslog: Option<syslog::Collector>,
}

#[derive(Debug)]
enum SourceKind {
    /// A UDP or Unix datagram socket.
    Datagrams(Bound),
    /// A listening TCP or Unix stream socket.
    Lines(socket2::Socket),
}

/// Binds all configured sockets. An optional default address in use by another program is skipped and described in
/// `left_out`.
///
/// # Errors
/// The first bind failure, with its address.
pub(crate) fn bind_all(config: &Config, options: &Options, left_out: &mut Vec<String>) -> std::io::Result<Vec<Source>> {
    let mut sources = Vec::new();
    let raise_backlog = Once::new();
    // Bind the configured addresses first, so that a default never takes an address that was asked for.
    let (defaults, configured): (Vec<_>, Vec<_>) = config.sockets.iter().partition(|listen| listen.is_default);
    for listen in configured.into_iter().chain(defaults) {
        match bind_one(listen, config, options, &raise_backlog, &mut sources) {
            Err(error) if listen.is_default && error.kind() == std::io::ErrorKind::AddrInUse => {
                let At::Addresses(addresses) = &listen.at else { return Err(error) };
                left_out.extend(addresses.iter().map(|address| server::in_use(listen.socket.key, *address)));
            }
            bound => bound?,
        }
    }
    Ok(sources)
}

/// Binds the sockets of one input, and adds them to `sources`. `raise_backlog` guards raising the queue length of Unix
/// datagram sockets.
fn bind_one(
    listen: &Listen,
    config: &Config,
    options: &Options,
    raise_backlog: &Once,
    sources: &mut Vec<Source>,
) -> std::io::Result<()> {
    let socket = listen.socket;
    let unix = &options.unix;
    let zone = options.syslog_time_zone.as_deref().unwrap_or("UTC");
    let is_syslog = socket.code == metlog_formats::syslog::CODE;
    let collector = || is_syslog.then(|| syslog::Collector::new(zone, &config.hostname));
    let mut add = |address, kind| sources.push(Source { socket, address, kind, syslog: collector() });
    match (&listen.at, socket.transport) {
        (At::Path(path), Transport::UnixLines) => {
            let listener = bind::unix_stream(path, unix)?;
            let address = format!("unix:{}", path.display());
            add(address, SourceKind::Lines(listener));
        }
        (At::Path(path), _) => {
            raise_backlog.call_once(backlog::ensure);
            let bound = bind::unix(path, unix, config.receive_buffer)?;
            add(bound.address.clone(), SourceKind::Datagrams(bound));
        }
        (At::Addresses(addresses), Transport::TcpLines) => {
            for address in addresses {
                let listener = bind::tcp(*address)?;
                let bound = listener.local_addr().ok().and_then(|bound| bound.as_socket()).unwrap_or(*address);
                add(bound.to_string(), SourceKind::Lines(listener));
            }
        }
        (At::Addresses(addresses), _) => {
            for address in addresses {
                for bound in bind::udp(*address, addresses, config.workers.max(1), config.receive_buffer)? {
                    add(bound.address.clone(), SourceKind::Datagrams(bound));
                }
            }
        }
    }
    Ok(())
}

impl Source {
    /// False for a stream socket.
    pub(crate) fn receives_datagrams(&self) -> bool {
        matches!(self.kind, SourceKind::Datagrams(_))
    }

    /// Starts receiving in a thread of its own, until `end` asks it to stop. The thread passes its input to the worker
    /// with the index `worker` in the pipeline `ingest`. A datagram socket adds its statistics to `states`.
    ///
    /// # Errors
    /// If the thread cannot be spawned.
    pub(crate) fn start(
        self,
        ingest: Arc<Ingest>,
        worker: usize,
        states: &mut Vec<Arc<SocketState>>,
        end: Ending,
        tls: &PortTls,
    ) -> std::io::Result<JoinHandle<()>> {
        let Source { socket, address, kind, syslog } = self;
        let thread = std::thread::Builder::new().name(format!("{}-{worker}", socket.name));
        match kind {
            SourceKind::Datagrams(bound) => {
                let receive_buffer = bound.receive_buffer;
                let state = Arc::new(SocketState { address, receive_buffer, kernel_dropped: 0.into() });
                states.push(Arc::clone(&state));
                let inlet = Inlet::for_input(worker, socket.key);
                thread.spawn(move || receive::receive(&ingest, inlet, socket.code, &bound, &state, end, syslog))
            }
            SourceKind::Lines(listener) => {
                let tls = if socket.transport == Transport::TcpLines { tls.for_input(socket.key) } else { None };
                thread.spawn(move || {
                    if let Err(error) = stream::accept(&ingest, worker, &socket, listener, end, tls.as_ref(), syslog) {
                        tracing::error!("{} on {address}: {error}", socket.name);
                    }
                })
            }
        }
    }
}
