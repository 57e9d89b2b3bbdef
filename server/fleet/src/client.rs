//! Connections to peers, and the calling side of the [protocol](crate::protocol).
//!
//! Calls are signed, so that the token itself is never sent.
use crate::announcement::Announcement;
use crate::config::{Config, Error, TlsConfig};
use crate::protocol::{CONTROL_BYTES_MAX, Call, MESSAGE_BYTES_MAX, Request};
use crate::token::Token;
use crate::trust::{self, Trust};
use arrow_flight::flight_service_client::FlightServiceClient;
use arrow_flight::{FlightData, Ticket};
use axum::http::Uri;
use hyper_util::rt::TokioIo;
use metlog_read::Permissions;
use metlog_store::secret::redact;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName};
use tokio_rustls::rustls::{ClientConfig, RootCertStore};
use tonic::transport::{Channel, Endpoint};
use tonic::{Status, Streaming};

/// The HTTP/2 flow-control window of one response: how much a peer may send ahead of the reader.
const WINDOW_BYTES: u32 = 512 << 10;
/// The flow-control window of a connection. A peer allows 64 responses per connection. Responses that nobody reads must
/// not use up this window and hold up the others, so it is larger than all their windows together.
const CONNECTION_WINDOW_BYTES: u32 = 65 * WINDOW_BYTES;
/// The interval and the timeout of HTTP/2 pings on a connection that has an open response.
const KEEP_ALIVE: Duration = Duration::from_secs(10);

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
        #[expect(deprecated, reason = "object_store brings ring, and one TLS stack is enough")]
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
        lazy_channel(address, self.tls.clone(), self.config.timeout)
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
            token,
            tls: self.tls.clone(),
            timeout: self.config.timeout,
            queries: OnceLock::new(),
            tails: OnceLock::new(),
        })
    }
}

/// A client for one process of one listener.
pub(crate) struct Client {
    listener: String,
    instance: String,
    address: SocketAddr,
    token: Option<Token>,
    tls: Option<Tls>,
    timeout: Duration,
    /// The connection for all calls except live tails.
    queries: OnceLock<Channel>,
    /// A separate connection for live tails, the streams of newly received messages. These stay open, and would use up
    /// the calls that one connection allows.
    tails: OnceLock<Channel>,
}

trait Io: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Io for T {}

impl Client {
    /// Makes a call with a reader's `permissions`, and returns the response stream. The caller must apply a timeout.
    pub(crate) async fn call(&self, call: Call, permissions: &Permissions) -> Result<Streaming<FlightData>, Status> {
        let (channel, bytes_max) = match call {
            Call::Status | Call::Wake | Call::Snapshot => (&self.queries, CONTROL_BYTES_MAX),
            Call::Rows { .. } => (&self.queries, MESSAGE_BYTES_MAX),
            Call::Tail(_) => (&self.tails, MESSAGE_BYTES_MAX),
        };

        let loggers = permissions.loggers().map(|loggers| loggers.iter().cloned().collect());
        let selects_rows = matches!(call, Call::Rows { .. } | Call::Tail(_));
        let services = selects_rows.then(|| Arc::new(permissions.services().clone()));
        let ticket =
            Request { listener: self.listener.clone(), instance: self.instance.clone(), loggers, services, call };
        let ticket = serde_json::to_vec(&ticket).map_err(|error| Status::internal(error.to_string()))?;

        let signature = self.token.as_ref().and_then(|token| token.sign(self.address, &ticket));
        let mut request = tonic::Request::new(Ticket::new(ticket));
        if let Some(signature) = signature {
            request.metadata_mut().insert("authorization", signature);
        }

        let channel = channel.get_or_init(|| lazy_channel(self.address, self.tls.clone(), self.timeout));
        let mut client = FlightServiceClient::new(channel.clone()).max_decoding_message_size(bytes_max);
        Ok(client.do_get(request).await?.into_inner())
    }
}

/// Creates a channel to the checked address and no other: the endpoint's name is never resolved, and proxies are not
/// used. It connects on first use.
fn lazy_channel(address: SocketAddr, tls: Option<Tls>, limit: Duration) -> Channel {
    let connector = tower::service_fn(move |_: Uri| connect_within(limit, address, tls.clone()));
    Endpoint::from_static("http://metlog")
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .http2_keep_alive_interval(KEEP_ALIVE)
        .keep_alive_timeout(KEEP_ALIVE)
        .connect_with_connector_lazy(connector)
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
