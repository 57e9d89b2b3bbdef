//! Limits on HTTP connections: their number is capped, and none may idle or stop reading forever.
//!
//! File descriptors are reserved for the journal: [`raise_descriptor_limit`] requests as many as the system allows, and
//! connections use only a share of them.
//!
//! Each port has a `Roster` of its open connections, in which a `Peer` stands for one connection. If the port is full,
//! the roster either refuses a new connection or *evicts* (closes) an old one, preferably an idle one. `TimedBody`
//! limits how long a client may take to send a body, and `TimedWriter` how long it may leave a response unread.
mod log;
mod roster;

use super::tls::{HTTP2_ALPN, Tls};
use axum::Router;
use axum::body::Body;
use axum::extract::connect_info::ConnectInfo;
use axum::http::{Version, header};
use futures::TryFutureExt;
use futures::future::BoxFuture;
use http_body_util::BodyExt;
use hyper::body::{Body as HttpBody, Frame, Incoming, SizeHint};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use metlog_runtime::budget::Budget;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use roster::{Entry, Peer, Roster};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Sleep, sleep};
use tokio_rustls::server::TlsStream;
use tower::ServiceExt;

/// The read buffer of an HTTP/1 connection, and so the largest request head. A URL may have 64 KiB.
const HTTP1_BUFFER_BYTES: usize = 96 << 10;
/// Length of the HTTP/2 client preface, in bytes.
const HTTP2_PREFACE_BYTES: usize = 24;
/// The first bytes of a TLS connection: the type of a handshake record, and the major version.
const TLS_HANDSHAKE: &[u8] = b"\x16\x03";
/// Maximum concurrent requests per HTTP/2 connection.
const HTTP2_STREAMS_MAX: u32 = 64;
/// How much of a request an HTTP/2 client may send before the server has read any of it.
const HTTP2_WINDOW_BYTES: u32 = 1 << 20;
/// Maximum header size of an HTTP/2 request.
const HTTP2_HEADERS_BYTES_MAX: u32 = 16 << 10;

/// One port may use this fraction of the file descriptors. There are about a dozen ports, and the journal needs
/// descriptors too.
const PORT_FRACTION: usize = 20;
// The bounds of a port's default number of connections.
const CONNECTIONS_MIN: usize = 16;
const CONNECTIONS_MAX: usize = 512;
/// The descriptor limit that is assumed if the system does not report one.
const DESCRIPTORS_ASSUMED: usize = 1_024;
/// Refused connections are logged at most this often.
const WARN_EVERY: Duration = Duration::from_secs(10);
/// The pause after a connection could not be accepted, such as for lack of descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Limits on clients.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// The maximum number of open connections. Beyond that, idle connections are closed to admit new ones.
    pub connections: usize,
    /// Timeout for a request head, and therefore for the next request on a connection.
    pub head: Duration,
    /// Timeout for receiving a request body.
    pub body: Duration,
    /// How long a client may go without reading any of a response.
    pub unread: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        let connections = (descriptor_limit() / PORT_FRACTION).clamp(CONNECTIONS_MIN, CONNECTIONS_MAX);
        let half_a_minute = Duration::from_secs(30);
        Limits { connections, head: half_a_minute, body: half_a_minute, unread: half_a_minute }
    }
}

/// How many files and sockets this process may have open.
pub fn descriptor_limit() -> usize {
    getrlimit(Resource::RLIMIT_NOFILE)
        .map_or(DESCRIPTORS_ASSUMED, |(soft, _)| usize::try_from(soft).unwrap_or(usize::MAX))
}

/// Raises the file descriptor limit as far as the system allows, and returns it.
pub fn raise_descriptor_limit() -> usize {
    if let Ok((soft, hard)) = getrlimit(Resource::RLIMIT_NOFILE)
        && soft < hard
    {
        // Ask for at most 2^20 descriptors, the default ceiling of Linux.
        let _ = setrlimit(Resource::RLIMIT_NOFILE, hard.min(1 << 20), hard);
    }
    descriptor_limit()
}

/// Logs refused connections at a limited rate, however many there are.
#[derive(Debug, Default)]
pub struct TurnedAway {
    /// The number of connections refused since the last warning.
    count: AtomicU64,
    logged_at: parking_lot::Mutex<Option<Instant>>,
}

impl TurnedAway {
    /// Records a connection for which there was no capacity.
    pub fn note(&self, what: &str, peer: Option<SocketAddr>) {
        self.note_cause(what, "too many connections", peer);
    }

    fn note_cause(&self, what: &str, cause: &str, peer: Option<SocketAddr>) {
        let count = self.count.fetch_add(1, Ordering::Relaxed) + 1;
        let mut logged_at = self.logged_at.lock();
        if logged_at.is_none_or(|at| at.elapsed() > WARN_EVERY) {
            *logged_at = Some(Instant::now());
            self.count.store(0, Ordering::Relaxed);
            let peer = peer.map_or_else(String::new, |peer| format!(", most recently from {peer}"));
            tracing::warn!("{what}: {cause}, {count} closed{peer}");
        }
    }
}

/// Serves a router until the listener stops, over TLS if configured; `name` is for logs.
pub async fn serve(
    listener: TcpListener,
    router: Router,
    name: &'static str,
    limits: Limits,
    budget: Budget,
    tls: Option<Tls>,
) {
    let mismatched = Arc::new(TurnedAway::default());
    let serve = move |stream: TcpStream, peer: Arc<Peer>| {
        let router = router.clone();
        let tls = tls.clone();
        let mismatched = Arc::clone(&mismatched);
        async move {
            let mut first = [0u8; 3];
            let Ok(Ok(())) = tokio::time::timeout(limits.head, peek_exact(&stream, &mut first)).await else { return };
            // The protocol below refuses a client that is wrong about TLS, but an exporter says little of that.
            if first.starts_with(TLS_HANDSHAKE) != tls.is_some() {
                let cause = if tls.is_some() {
                    "a client does not use TLS, but this address does"
                } else {
                    "a client uses TLS, but this address does not"
                };
                mismatched.note_cause(name, cause, Some(peer.address));
            }
            let Some(tls) = tls else {
                // Without TLS, gRPC uses HTTP/2 from the first byte. No HTTP/1.1 method starts like its preface.
                return match &first {
                    b"PRI" => serve_plain_http2(stream, &peer, router, limits).await,
                    _ => serve_http1(stream, &peer, router, limits).await,
                };
            };
            let Some(stream) = handshake(&tls, stream, &peer, name, limits).await else { return };
            let (_, session) = stream.get_ref();
            if session.alpn_protocol() == Some(HTTP2_ALPN) {
                serve_http2(stream, &peer, router, limits).await
            } else {
                serve_http1(stream, &peer, router, limits).await
            }
        }
    };
    accept_each(listener, name, limits, budget, serve).await;
}

/// Serves a router over HTTP/2 from the first byte, as gRPC requires.
pub async fn serve_grpc(
    listener: TcpListener,
    router: Router,
    name: &'static str,
    limits: Limits,
    budget: Budget,
    tls: Option<Tls>,
) {
    let serve = move |stream, peer| {
        let router = router.clone();
        let tls = tls.clone();
        async move {
            let Some(tls) = tls else { return serve_plain_http2(stream, &peer, router, limits).await };
            let Some(stream) = handshake(&tls, stream, &peer, name, limits).await else { return };
            serve_http2(stream, &peer, router, limits).await;
        }
    };
    accept_each(listener, name, limits, budget, serve).await;
}

/// Serves one connection until it ends.
pub type ServeStream = Arc<dyn Fn(Stream, SocketAddr) -> BoxFuture<'static, ()> + Send + Sync>;

/// A connection, with or without TLS.
pub type Stream = Box<dyn Connection>;

/// The trait bounds of a connection.
pub trait Connection: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> Connection for S {}

/// Serves a protocol other than HTTP, whose `handler` enforces its own deadlines.
pub async fn serve_streams(
    listener: TcpListener,
    handler: ServeStream,
    name: &'static str,
    limits: Limits,
    budget: Budget,
    tls: Option<Tls>,
) {
    let serve = move |stream, peer: Arc<Peer>| {
        let handler = Arc::clone(&handler);
        let tls = tls.clone();
        async move {
            // The protocol's calls are not visible from here, so the connection never counts as idle.
            let _busy = peer.busy();
            let Some(tls) = tls else { return handler(Box::new(stream), peer.address).await };
            if let Some(stream) = handshake(&tls, stream, &peer, name, limits).await {
                handler(Box::new(stream), peer.address).await;
            }
        }
    };
    accept_each(listener, name, limits, budget, serve).await;
}

/// Performs the TLS handshake; `None` if it does not succeed in time.
async fn handshake(
    tls: &Tls,
    stream: TcpStream,
    peer: &Arc<Peer>,
    name: &'static str,
    limits: Limits,
) -> Option<TlsStream<TcpStream>> {
    let accepted = tokio::time::timeout(limits.head, tls.accept(stream)).await.ok()?;
    accepted.inspect_err(|error| tracing::info!(from = %peer.address, %error, "{name}: no TLS handshake")).ok()
}

/// Accepts connections within the limits, each served by a task of its own.
async fn accept_each<F>(
    listener: TcpListener,
    name: &'static str,
    limits: Limits,
    budget: Budget,
    serve: impl Fn(TcpStream, Arc<Peer>) -> F,
) where
    F: Future<Output = ()> + Send + 'static,
{
    let mut roster = Roster::new(limits.connections, budget);
    let turned_away = TurnedAway::default();
    loop {
        let (stream, peer) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::debug!("{name}: {error}");
                sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let peer = match roster.admit(peer) {
            Entry::Admitted(peer) => peer,
            Entry::Replaced(peer, evicted) => {
                turned_away.note(name, Some(evicted));
                // Lets the evicted connection close before a flood takes more descriptors.
                tokio::task::yield_now().await;
                peer
            }
            Entry::Refused => {
                turned_away.note(name, Some(peer));
                continue;
            }
        };
        let _ = stream.set_nodelay(true);
        let served = serve(stream, Arc::clone(&peer));
        tokio::spawn(async move {
            tokio::select! {
                () = served => (),
                () = peer.evicted() => (),
            }
        });
    }
}

/// Wraps a router for one connection. Each request gets the client's address and a deadline for its body, and keeps the
/// connection from counting as idle.
fn service(
    peer: Arc<Peer>,
    router: Router,
    limits: Limits,
) -> impl hyper::service::Service<
    hyper::Request<Incoming>,
    Response = axum::response::Response,
    Error = std::convert::Infallible,
    Future = impl Future<Output = Result<axum::response::Response, std::convert::Infallible>> + Send,
> {
    hyper::service::service_fn(move |mut request: hyper::Request<Incoming>| {
        request.extensions_mut().insert(ConnectInfo(peer.address));
        let span = log::span(&request, peer.address);
        let busy = peer.busy();
        let is_http1 = request.version() < Version::HTTP_2;
        let is_sending = !request.headers().contains_key(header::EXPECT);
        let until = Box::pin(sleep(limits.body));
        let limit = BodyLimit { time: limits.body, restarts_on_data: Arc::default() };
        request.extensions_mut().insert(limit.clone());
        let request = request.map(|body| {
            Body::new(TimedBody { body: Some(body), until, limit, has_started: false, is_http1, is_sending })
        });
        // Move the `busy` guard into the response's body, so that the request counts as in progress until that body is
        // dropped. The closure changes no error, and exists only to own the guard.
        let hold = move |error: axum::Error| {
            let _busy = &busy;
            error
        };
        let response = log::answer(span, router.clone().oneshot(request));
        response.map_ok(|response| response.map(|body| Body::new(body.map_err(hold))))
    })
}

/// Serves one connection that speaks HTTP/1.1.
async fn serve_http1<S>(stream: S, peer: &Arc<Peer>, router: Router, limits: Limits)
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let served = hyper::server::conn::http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(limits.head)
        .max_buf_size(HTTP1_BUFFER_BYTES)
        .serve_connection(
            TokioIo::new(TimedWriter::new(stream, limits.unread)),
            service(Arc::clone(peer), router, limits),
        )
        .with_upgrades();
    if let Err(error) = served.await {
        tracing::debug!("{}: {error}", peer.address);
    }
}

/// Waits until a connection's first bytes fill `first`, without consuming them.
async fn peek_exact(stream: &TcpStream, first: &mut [u8]) -> std::io::Result<()> {
    while stream.peek(first).await? < first.len() {
        // Sleep between attempts, because `peek` returns at once if any bytes have arrived.
        sleep(Duration::from_millis(20)).await;
        if stream.peek(&mut first[..1]).await? == 0 {
            return Err(std::io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(())
}

/// Serves an HTTP/2 connection without TLS. The *preface*, the fixed bytes with which a client begins, must arrive in
/// time. With TLS, the handshake has that timeout instead.
async fn serve_plain_http2(stream: TcpStream, peer: &Arc<Peer>, router: Router, limits: Limits) {
    let mut first = [0u8; HTTP2_PREFACE_BYTES];
    let Ok(Ok(())) = tokio::time::timeout(limits.head, peek_exact(&stream, &mut first)).await else { return };
    serve_http2(stream, peer, router, limits).await;
}

/// Serves one connection that speaks HTTP/2. The peer may idle as long as it answers pings.
async fn serve_http2<S>(stream: S, peer: &Arc<Peer>, router: Router, limits: Limits)
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let served = hyper::server::conn::http2::Builder::new(TokioExecutor::new())
        .timer(TokioTimer::new())
        .keep_alive_interval(limits.head)
        .keep_alive_timeout(limits.head)
        .max_concurrent_streams(HTTP2_STREAMS_MAX)
        .initial_stream_window_size(HTTP2_WINDOW_BYTES)
        .initial_connection_window_size(2 * HTTP2_WINDOW_BYTES)
        .max_header_list_size(HTTP2_HEADERS_BYTES_MAX)
        .serve_connection(
            TokioIo::new(TimedWriter::new(stream, limits.unread)),
            service(Arc::clone(peer), router, limits),
        );
    if let Err(error) = served.await {
        tracing::debug!("{}: {error}", peer.address);
    }
}

/// The timeout for a request's body. Every request has one as an extension.
#[derive(Debug, Clone)]
pub struct BodyLimit {
    time: Duration,
    /// Set by a handler through `only_stalling`, and read by the request's [`TimedBody`].
    restarts_on_data: Arc<AtomicBool>,
}

impl BodyLimit {
    /// Applies the timeout only to stalls, so the body may take any time as long as it keeps arriving. Use this only
    /// for an authenticated client.
    pub fn only_stalling(&self) {
        self.restarts_on_data.store(true, Ordering::Relaxed);
    }
}

/// A request body with a deadline.
struct TimedBody {
    /// `None` once the body has ended or failed.
    body: Option<Incoming>,
    /// The timer that fires at the deadline.
    until: Pin<Box<Sleep>>,
    limit: BodyLimit,
    /// False until the handler first reads the body. The timeout restarts then, since waiting in a queue is not the
    /// client's fault.
    has_started: bool,
    is_http1: bool,
    /// False while the client waits for `100 Continue`, which is sent when the handler first reads the body.
    is_sending: bool,
}

impl TimedBody {
    fn restart(&mut self) {
        self.until.as_mut().reset(tokio::time::Instant::now() + self.limit.time);
    }
}

impl HttpBody for TimedBody {
    type Data = bytes::Bytes;
    type Error = Box<dyn std::error::Error + Send + Sync>;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<bytes::Bytes>, Self::Error>>> {
        self.is_sending = true;
        if !self.has_started {
            self.has_started = true;
            self.restart();
        }
        let Some(body) = &mut self.body else { return Poll::Ready(None) };
        let polled = match Pin::new(body).poll_frame(context) {
            Poll::Ready(frame) => Poll::Ready(frame.map(|frame| frame.map_err(Into::into))),
            Poll::Pending => {
                self.until.as_mut().poll(context).map(|()| Some(Err("timed out reading the request body".into())))
            }
        };
        if matches!(polled, Poll::Ready(None | Some(Err(_)))) {
            self.body = None;
        } else if polled.is_ready() && self.limit.restarts_on_data.load(Ordering::Relaxed) {
            self.restart();
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(Incoming::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.body.as_ref().map_or_else(|| SizeHint::with_exact(0), Incoming::size_hint)
    }
}

/// Discards the rest of a body that was answered early, until its deadline. Closing an HTTP/1 connection with unread
/// data resets it, and a client that is still sending would see a broken pipe instead of the response.
impl Drop for TimedBody {
    fn drop(&mut self) {
        if self.is_http1
            && self.is_sending
            && let Some(mut body) = self.body.take().filter(|body| !body.is_end_stream())
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            let discard = async move { while let Some(Ok(_)) = body.frame().await {} };
            let deadline = self.until.deadline();
            runtime.spawn(tokio::time::timeout_at(deadline, discard));
        }
    }
}

/// A stream whose writes fail when the peer reads nothing for too long.
#[derive(Debug)]
struct TimedWriter<S> {
    stream: S,
    unread: Duration,
    /// The timer that runs while a write is blocked.
    waiting: Option<Pin<Box<Sleep>>>,
}

impl<S> TimedWriter<S> {
    fn new(stream: S, unread: Duration) -> TimedWriter<S> {
        TimedWriter { stream, unread, waiting: None }
    }

    /// Passes on the result of a write, or an error if writes have been blocked for the time `unread`.
    fn watch<T>(&mut self, context: &mut Context<'_>, polled: Poll<std::io::Result<T>>) -> Poll<std::io::Result<T>> {
        if polled.is_ready() {
            self.waiting = None;
            return polled;
        }
        let unread = self.unread;
        let waiting = self.waiting.get_or_insert_with(|| Box::pin(sleep(unread)));
        match waiting.as_mut().poll(context) {
            Poll::Pending => Poll::Pending,
            Poll::Ready(()) => {
                tracing::warn!("response aborted: the client read nothing for {unread:?}");
                Poll::Ready(Err(std::io::ErrorKind::TimedOut.into()))
            }
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for TimedWriter<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for TimedWriter<S> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<std::io::Result<usize>> {
        let polled = Pin::new(&mut self.stream).poll_write(context, bytes);
        self.watch(context, polled)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[std::io::IoSlice<'_>],
    ) -> Poll<std::io::Result<usize>> {
        let polled = Pin::new(&mut self.stream).poll_write_vectored(context, slices);
        self.watch(context, polled)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        let polled = Pin::new(&mut self.stream).poll_flush(context);
        self.watch(context, polled)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
