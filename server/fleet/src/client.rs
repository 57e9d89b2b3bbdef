//! Connections to peers, and the calling side of the [protocol](crate::protocol).
//!
//! Calls are signed, so that the token need not be sent. A listener of an earlier release accepts only the token
//! itself, and cannot prove its identity. The token is sent to such a listener only if both of these hold:
//!
//! - On the same connection, the listener has refused a signature in the way that earlier releases do.
//! - The listener is not *in doubt*. It is in doubt if, since its last announcement, a connection has failed or it has
//!   been silent for long. Its process may then have ended, and another program could have taken its port.
use crate::announcement::Announcement;
use crate::config::{Config, Error, TlsConfig};
use crate::protocol::{CONTROL_BYTES_MAX, Call, MESSAGE_BYTES_MAX, Request};
use crate::service::OTHER_TOKEN;
use crate::token::Token;
use crate::trust::{self, Trust};
use arrow_flight::flight_service_client::FlightServiceClient;
use arrow_flight::{FlightData, Ticket};
use axum::http::Uri;
use hyper_util::rt::TokioIo;
use metlog_read::Permissions;
use metlog_store::secret::redact;
use parking_lot::Mutex;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName};
use tokio_rustls::rustls::{ClientConfig, RootCertStore};
use tonic::metadata::AsciiMetadataValue;
use tonic::transport::{Channel, Endpoint};
use tonic::{Status, Streaming};

/// The HTTP/2 flow-control window of one response: how much a peer may send ahead of the reader.
const WINDOW_BYTES: u32 = 512 << 10;
/// The flow-control window of a connection. A peer allows 64 responses per connection. Responses that nobody reads must
/// not use up this window and hold up the others, so it is larger than all their windows together.
const CONNECTION_WINDOW_BYTES: u32 = 65 * WINDOW_BYTES;
/// The interval and the timeout of HTTP/2 pings on a connection that has an open response.
const KEEP_ALIVE: Duration = Duration::from_secs(10);
const IN_DOUBT: &str =
    "it is of an earlier release and was unreachable, so it gets no token until it announces itself again";
const TOO_OLD: &str = "it is of an earlier release and needs the token itself: upgrade it, or set fleet.send_token";

/// Creates the clients with which one server calls its peers, and holds their shared TLS settings.
pub(crate) struct Dialer {
    pub(crate) config: Config,
    tls: Option<Tls>,
}

#[derive(Clone)]
struct Tls {
    connector: TlsConnector,
    name: Option<ServerName<'static>>,
}

impl Tls {
    fn load(TlsConfig { ca, name }: &TlsConfig) -> Result<Tls, Error> {
        let unusable = |error: &dyn std::fmt::Display| Error::Tls(format!("{}: {error}", ca.display()));
        let certificates = CertificateDer::pem_file_iter(ca).and_then(Iterator::collect::<Result<Vec<_>, _>>);
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(certificates.map_err(|error| unusable(&error))?);
        if roots.is_empty() {
            return Err(unusable(&"no PEM certificate found"));
        }
        let builder = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()));
        let builder = builder.with_safe_default_protocol_versions().map_err(|error| Error::Tls(error.to_string()))?;
        let mut config = builder.with_root_certificates(roots).with_no_client_auth();
        config.alpn_protocols = vec![b"h2".to_vec()];
        let name = name.clone().map(ServerName::try_from).transpose();
        let name = name.map_err(|_| Error::Tls("`name` is not a host name".to_owned()))?;
        Ok(Tls { connector: Arc::new(config).into(), name })
    }
}

impl Dialer {
    pub(crate) fn new(config: Config) -> Result<Dialer, Error> {
        Ok(Dialer { tls: config.tls.as_ref().map(Tls::load).transpose()?, config })
    }

    /// Returns a channel for signed calls, which connects on first use. The caller must have checked `address` with
    /// `trust::judge`.
    pub(crate) fn channel(&self, address: SocketAddr) -> Channel {
        let tls = self.tls.clone();
        let limit = self.config.timeout;
        let connector = tower::service_fn(move |_: Uri| connect_within(limit, address, tls.clone()));
        endpoint().connect_with_connector_lazy(connector)
    }

    /// Returns a client for an announced listener, which connects on first use. If the address must not be called, the
    /// error is the verdict of `trust::judge`.
    pub(crate) fn client(&self, announcement: &Announcement) -> Result<Client, Trust> {
        let token = match trust::judge(&self.config, announcement.address, announcement.host == *trust::HOST) {
            Trust::WithToken => self.config.token.clone(),
            Trust::Anonymous => None,
            refusal @ (Trust::Elsewhere | Trust::Refused) => return Err(refusal),
        };
        Ok(Client {
            listener: announcement.name.clone(),
            instance: announcement.instance.clone(),
            address: announcement.address,
            needs_token: token.is_some() && !announcement.verifies_signatures,
            is_in_doubt: Arc::default(),
            token,
            tls: self.tls.clone(),
            timeout: self.config.timeout,
            queries: Slot::default(),
            tails: Slot::default(),
        })
    }
}

/// A client for one process of one listener.
pub(crate) struct Client {
    listener: String,
    instance: String,
    address: SocketAddr,
    token: Option<Token>,
    /// Whether the peer is of an earlier release, which needs the token because it cannot verify signatures.
    needs_token: bool,
    /// See [`Client::set_in_doubt`].
    is_in_doubt: Arc<AtomicBool>,
    tls: Option<Tls>,
    timeout: Duration,
    /// The connection for all calls except live tails.
    queries: Slot,
    /// A separate connection for live tails, the streams of newly received messages. These stay open, and would use up
    /// the calls that one connection allows.
    tails: Slot,
}

trait Io: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Io for T {}

impl Client {
    /// Records whether the peer's process may have ended, so that another program could now have its address.
    pub(crate) fn set_in_doubt(&self, is_in_doubt: bool) {
        self.is_in_doubt.store(is_in_doubt, Ordering::SeqCst);
    }

    /// Makes a call with a reader's `permissions`, and returns the response stream. The caller must apply a timeout.
    pub(crate) async fn call(&self, call: Call, permissions: &Permissions) -> Result<Streaming<FlightData>, Status> {
        let (slot, bytes_max) = match call {
            Call::Status | Call::Snapshot => (&self.queries, CONTROL_BYTES_MAX),
            Call::Rows { .. } => (&self.queries, MESSAGE_BYTES_MAX),
            Call::Tail(_) => (&self.tails, MESSAGE_BYTES_MAX),
        };
        let loggers = permissions.loggers().map(|loggers| loggers.iter().cloned().collect());
        let selects_rows = matches!(call, Call::Rows { .. } | Call::Tail(_));
        let services = selects_rows.then(|| Arc::new(permissions.services().clone()));
        let ticket =
            Request { listener: self.listener.clone(), instance: self.instance.clone(), loggers, services, call };
        let ticket = serde_json::to_vec(&ticket).map_err(|error| Status::internal(error.to_string()))?;
        let connection = self.connection(slot);
        match self.call_over(&connection, &ticket, bytes_max).await {
            Err(_) if connection.is_spent() => self.call_over(&self.connection(slot), &ticket, bytes_max).await,
            outcome => outcome,
        }
    }

    /// Sends a ticket, which is an encoded [`Request`], with a signature. Sends the ticket again with the token itself
    /// only under the two conditions at the top of this file.
    async fn call_over(
        &self,
        connection: &Connection,
        ticket: &[u8],
        bytes_max: usize,
    ) -> Result<Streaming<FlightData>, Status> {
        if !connection.takes_token.load(Ordering::SeqCst) {
            let signature = self.token.as_ref().and_then(|token| token.sign(self.address, ticket));
            match connection.send(ticket, signature, bytes_max).await {
                Err(refusal) if self.needs_token && refusal.message() == OTHER_TOKEN => (),
                outcome => return outcome,
            }
            if self.is_in_doubt.load(Ordering::SeqCst) {
                return Err(Status::unavailable(IN_DOUBT));
            }
            connection.takes_token.store(true, Ordering::SeqCst);
        }
        let bearer = self.token.as_ref().and_then(Token::bearer).ok_or_else(|| Status::unauthenticated(TOO_OLD))?;
        connection.send(ticket, Some(bearer), bytes_max).await
    }

    fn connection(&self, slot: &Slot) -> Arc<Connection> {
        let mut slot = slot.lock();
        slot.take_if(|connection| connection.is_spent());
        Arc::clone(slot.get_or_insert_with(|| Arc::new(self.dial())))
    }

    /// Creates a connection to the checked address and no other: the endpoint's name is never resolved, and proxies are
    /// not used.
    fn dial(&self) -> Connection {
        let address = self.address;
        let tls = self.tls.clone();
        let limit = self.timeout;
        let is_single_use = self.needs_token;
        let attempts = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&attempts);
        let is_in_doubt = Arc::clone(&self.is_in_doubt);
        let connector = tower::service_fn(move |_: Uri| {
            let is_spent = is_single_use && counted.fetch_add(1, Ordering::SeqCst) > 0;
            let tls = tls.clone();
            let is_in_doubt = Arc::clone(&is_in_doubt);
            async move {
                if is_spent {
                    return Err(io::Error::other("the connection to it was interrupted"));
                }
                let connected = connect_within(limit, address, tls).await;
                is_in_doubt.fetch_or(connected.is_err(), Ordering::SeqCst);
                connected
            }
        });
        let channel = endpoint().connect_with_connector_lazy(connector);
        Connection { channel, attempts, takes_token: AtomicBool::new(false) }
    }
}

/// Holds a connection, which is created on first use and replaced once it is [spent](Connection::is_spent).
type Slot = Mutex<Option<Arc<Connection>>>;

/// A gRPC channel to a peer. A channel normally reconnects by itself, possibly to another process. A channel that may
/// carry the token is therefore allowed to connect only once.
struct Connection {
    channel: Channel,
    /// How often the channel has tried to connect. Only counted if the channel may carry the token.
    attempts: Arc<AtomicUsize>,
    /// True once the peer has refused a signature in the way that listeners of earlier releases do.
    takes_token: AtomicBool,
}

impl Connection {
    /// True if a channel that is allowed only one connection has tried to connect again, and so must be replaced.
    fn is_spent(&self) -> bool {
        self.attempts.load(Ordering::SeqCst) > 1
    }

    async fn send(
        &self,
        ticket: &[u8],
        authorization: Option<AsciiMetadataValue>,
        bytes_max: usize,
    ) -> Result<Streaming<FlightData>, Status> {
        let mut request = tonic::Request::new(Ticket::new(ticket.to_vec()));
        if let Some(authorization) = authorization {
            request.metadata_mut().insert("authorization", authorization);
        }
        let mut client = FlightServiceClient::new(self.channel.clone()).max_decoding_message_size(bytes_max);
        Ok(client.do_get(request).await?.into_inner())
    }
}

fn endpoint() -> Endpoint {
    Endpoint::from_static("http://metlog")
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .http2_keep_alive_interval(KEEP_ALIVE)
        .keep_alive_timeout(KEEP_ALIVE)
}

async fn connect_within(limit: Duration, address: SocketAddr, tls: Option<Tls>) -> io::Result<TokioIo<Box<dyn Io>>> {
    timeout(limit, connect(address, tls)).await?
}

async fn connect(address: SocketAddr, tls: Option<Tls>) -> io::Result<TokioIo<Box<dyn Io>>> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    let Some(Tls { connector, name }) = tls else { return Ok(TokioIo::new(Box::new(stream))) };
    let name = name.unwrap_or_else(|| address.ip().to_canonical().into());
    Ok(TokioIo::new(Box::new(connector.connect(name, stream).await?)))
}

/// Why a call failed, in one short line.
pub(crate) fn describe(status: &Status) -> String {
    let causes = std::iter::successors(std::error::Error::source(status), |error| error.source());
    let text = causes.last().map_or_else(|| status.message().to_owned(), ToString::to_string);
    redact(&text).chars().take_while(|c| !c.is_control()).take(200).collect()
}
