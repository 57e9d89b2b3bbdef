//! Sends a batch over a connection of its own, and finds out whether carbon has read the batch.
//!
//! Carbon sends no acknowledgements, but closes a connection once it has read to the end. A proxy that cannot reach
//! carbon also accepts data and closes, but only when its own timeout expires. The sender tells the two apart by the
//! time of the close:
//!
//! 1. Connect, and wait `confirm_after` without writing. A close in that time loses nothing.
//! 2. Write the batch, and shut down the sending side of the connection.
//! 3. Count the batch as *confirmed* only if the receiver closes promptly.
//!
//! A late close may be that of a slow carbon, which has the batch, or that of a proxy, which has lost it. A repeat
//! would only delay a slow carbon further, so such a batch is not an error: it is *in doubt*.
//!
//! # Example
//!
//! With `confirm_after` at 4 s and HAProxy in front of carbon:
//!
//! | carbon | HAProxy closes after | outcome |
//! |---|---|---|
//! | is healthy | 4.01 s | confirmed |
//! | refuses connections | 3 s | an error, and nothing was written |
//! | does not answer | 20 s | a late close |
use super::config::Config;
use crate::SinkError;
use socket2::SockRef;
use std::fmt::Display;
use std::io;
use std::mem::MaybeUninit;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, lookup_host};
use tokio::time::{Instant, sleep, timeout};

/// How soon the receiver must close after a small batch. Together with the default `confirm_after` of 4 s, this is less
/// than a proxy's usual timeout of 5 s.
const PROMPT: Duration = Duration::from_millis(750);
/// The slowest reading speed that is expected of carbon. A batch gets extra time to close in proportion to its size.
const SLOWEST_BYTES_PER_SECOND: f64 = 32_768.0;
/// The most time to close that a batch gets because of its size. The limit is below the 16 s after the write at which
/// HAProxy, with default settings, gives up on a silent host.
const DELAY_MAX: Duration = Duration::from_secs(14);
/// If a receiver with unknown behaviour has not closed after this time, it is assumed never to close connections.
const SILENT_AFTER: Duration = Duration::from_secs(4);
/// The most bytes that may still be in the buffers of kernels and proxies after a write has ended.
const BUFFERED_BYTES_MAX: u64 = 16 << 20;
/// The size of the kernel's send buffer. With a larger buffer, a write would see a slow carbon's progress too rarely.
const SEND_BUFFER_BYTES: usize = 256 << 10;

/// How the receiver reacted to the end of a batch that was written whole.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Close {
    /// The receiver closed promptly, which confirms the batch.
    Prompt,
    /// The receiver closed in good order, but as late as a proxy that gives up.
    Late,
    /// The receiver left the connection open, and has never confirmed a batch.
    Never,
}

/// What is known about whether the receiver closes connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Closing {
    /// The receiver may be one that never closes, so the sender waits only briefly for the close.
    Unknown,
    /// The receiver is expected to close. The sender waits the whole `write_timeout` for the close, so that a proxy
    /// that cannot reach carbon times out first.
    Expected,
    /// The receiver has confirmed a batch to this process, so a missing close means an outage.
    Seen,
}

/// Sends batches, and remembers whether the receiver closes connections.
#[derive(Debug, Clone)]
pub(super) struct Sender {
    pub config: Config,
    /// How long a new connection waits before the write.
    confirm_after: Duration,
    pub closing: Closing,
}

impl Sender {
    pub(super) fn new(config: Config, confirm_after: Duration) -> Sender {
        Sender { config, confirm_after, closing: Closing::Unknown }
    }

    /// Connects, writes a batch that is in memory, and waits for the close.
    pub(super) async fn send(&mut self, batch: &[u8]) -> Result<Close, SinkError> {
        let mut connection = self.connect().await?;
        connection.write(batch).await?;
        self.confirm(&mut connection).await
    }

    /// Connects, and waits `confirm_after`. Fails if the receiver closes during that wait.
    pub(super) async fn connect(&self) -> Result<Connection, SinkError> {
        let mut connection = Connection::open(&self.config).await?;
        if timeout(self.confirm_after, connection.closed()).await.is_ok() {
            let reason = "closed before the write: a proxy cannot reach carbon, or has a timeout below `confirm_after`";
            return Err(connection.error(reason));
        }
        Ok(connection)
    }

    /// Ends a connection, and waits for the receiver to close it. Fails if the connection breaks, or if a receiver that
    /// has confirmed batches does not close at all.
    pub(super) async fn confirm(&mut self, connection: &mut Connection) -> Result<Close, SinkError> {
        let buffered_bytes = connection.bytes.min(BUFFERED_BYTES_MAX);
        let reading_time = Duration::from_secs_f64(buffered_bytes as f64 / SLOWEST_BYTES_PER_SECOND);
        let allowed_delay = (PROMPT + reading_time).min(DELAY_MAX);
        let wait_max = allowed_delay.max(match self.closing {
            Closing::Unknown => SILENT_AFTER,
            Closing::Expected | Closing::Seen => self.config.write_timeout.saturating_add(reading_time),
        });
        let ended_at = Instant::now();
        match timeout(wait_max, connection.end()).await {
            Ok(closed) => closed?,
            Err(_) if self.closing == Closing::Seen => {
                return Err(connection.error(format!("no confirmation within {wait_max:.1?}")));
            }
            Err(_) => {
                self.closing = Closing::Unknown;
                return Ok(Close::Never);
            }
        }
        // A proxy without carbon may delay the write instead of the close, so both times count.
        let delay = connection.writing_time + ended_at.elapsed();
        connection.check_for_reset().await?;
        if delay <= allowed_delay {
            self.closing = Closing::Seen;
            return Ok(Close::Prompt);
        }
        if self.closing == Closing::Unknown {
            self.closing = Closing::Expected;
        }
        Ok(Close::Late)
    }

    /// The error for a late close, for a caller that has no other way to report a batch in doubt.
    pub(crate) fn late_error(&self) -> SinkError {
        let address = &self.config.address;
        SinkError::retry(format!("write to {address}: closed late: carbon is slow, or a proxy cannot reach it"))
    }
}

/// The connection of one batch.
#[derive(Debug)]
pub(super) struct Connection {
    config: Config,
    stream: TcpStream,
    /// The time that connecting took, which is at least one round trip.
    connect_time: Duration,
    /// The time that the receiver took to accept the bytes. Time spent reading the local disk is not included.
    writing_time: Duration,
    /// The number of bytes written so far.
    bytes: u64,
}

impl Connection {
    /// Resolves carbon's host name, and connects.
    pub(super) async fn open(config: &Config) -> Result<Connection, SinkError> {
        let Config { address, connect_timeout, .. } = config;
        let started = Instant::now();
        let stream = timeout(*connect_timeout, TcpStream::connect(address))
            .await
            .unwrap_or_else(|_| Err(io::Error::other(format!("timed out after {connect_timeout:?}"))))
            .map_err(|error| SinkError::retry(format!("connect to {address}: {error}")))?;
        // Without this timeout, the sender would not notice that the host of a receiver that never closes has died.
        #[cfg(target_os = "linux")]
        let _ = SockRef::from(&stream).set_tcp_user_timeout(Some(config.write_timeout));
        let _ = SockRef::from(&stream).set_send_buffer_size(SEND_BUFFER_BYTES);
        let _ = stream.set_nodelay(true);
        Ok(Connection {
            config: config.clone(),
            stream,
            connect_time: started.elapsed(),
            writing_time: Duration::ZERO,
            bytes: 0,
        })
    }

    /// Writes all the bytes. A large write may take long, but must make progress within `write_timeout`.
    pub(super) async fn write(&mut self, mut bytes: &[u8]) -> Result<(), SinkError> {
        let write_timeout = self.config.write_timeout;
        let started = Instant::now();
        while !bytes.is_empty() {
            let written = timeout(write_timeout, self.stream.write(bytes)).await;
            let written = written.map_err(|_| self.error(format!("no progress within {write_timeout:?}")))?;
            let count = written.map_err(|error| self.error(error))?;
            self.bytes += count as u64;
            bytes = &bytes[count..];
        }
        self.writing_time += started.elapsed();
        Ok(())
    }

    /// Waits until the receiver closes. Carbon sends nothing, and what another server sends is discarded.
    pub(super) async fn closed(&mut self) -> Result<(), SinkError> {
        while self.stream.read(&mut [0; 256]).await.map_err(|error| self.error(error))? > 0 {}
        Ok(())
    }

    /// Closes this side of the connection, and waits for the receiver to close the other.
    async fn end(&mut self) -> Result<(), SinkError> {
        // A close that came before the end of the batch confirms nothing. Ask the kernel directly, because Tokio may
        // not have noticed the close yet.
        match SockRef::from(&self.stream).peek(&mut [MaybeUninit::uninit()]) {
            Ok(0) => return Err(self.error("the connection was closed before the end of the batch")),
            Err(error) if error.kind() != io::ErrorKind::WouldBlock => return Err(self.error(error)),
            _ => (),
        }
        self.stream.shutdown().await.map_err(|error| self.error(error))?;
        self.closed().await
    }

    /// Fails if the receiver closed while the last lines were in flight. The receiver's kernel answers such lines with
    /// a TCP reset, which arrives within a round trip.
    async fn check_for_reset(&self) -> Result<(), SinkError> {
        sleep(2 * self.connect_time).await;
        match self.stream.take_error() {
            Ok(None) => Ok(()),
            Ok(Some(error)) | Err(error) => Err(self.error(error)),
        }
    }

    /// Whether carbon's host name no longer resolves to the address of this connection.
    pub(super) async fn has_moved(&self) -> bool {
        let found = timeout(self.config.connect_timeout, lookup_host(self.config.address.as_str())).await;
        let (Ok(Ok(mut found)), Ok(peer)) = (found, self.stream.peer_addr()) else { return false };
        !found.any(|address| address.ip() == peer.ip() || address.ip().is_unspecified())
    }

    /// A temporary error that names carbon's address.
    pub(super) fn error(&self, reason: impl Display) -> SinkError {
        SinkError::retry(format!("write to {}: {reason}", self.config.address))
    }
}
