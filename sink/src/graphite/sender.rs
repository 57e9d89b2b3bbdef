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
//! A slow carbon gets smaller batches and more time to close. The wait in step 1 grows by the same time, so a proxy
//! that was mistaken for a slow carbon times out before the next write.
//!
//! # Example
//!
//! With `confirm_after` at 4 s and HAProxy in front of carbon:
//!
//! | carbon | HAProxy closes after | outcome |
//! |---|---|---|
//! | is healthy | 4.01 s | confirmed |
//! | refuses connections | 3 s | an error, and nothing was written |
//! | does not answer | 20 s | an error, and the batch is unconfirmed |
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
// The initial size of a batch, and the limits within which the size adapts to the receiver's speed.
const BATCH_BYTES_FIRST: u64 = 1 << 20;
const BATCH_BYTES_MIN: u64 = 64 << 10;
const BATCH_BYTES_MAX: u64 = 64 << 20;

/// What is known about whether the receiver closes connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Closing {
    /// The receiver may be one that never closes, so the sender waits only briefly for the close.
    Unknown,
    /// The receiver is expected to close. The sender waits the whole `write_timeout` for the close, so that a proxy
    /// that cannot reach carbon times out first.
    Expected,
    /// The receiver has confirmed a batch to this process, so a missing close means an outage.
    Seen,
}

/// Sends batches, and adapts their size and time limits to how the receiver has behaved.
#[derive(Debug, Clone)]
pub struct Sender {
    pub config: Config,
    /// How long a new connection waits before the write.
    confirm_after: Duration,
    /// Whether the receiver adds up the points that it gets, so that no batch may be sent twice.
    pub receiver_sums: bool,
    /// The size of a batch that the receiver can confirm in time.
    pub batch_bytes: u64,
    pub closing: Closing,
    /// Whether the last close took longer than the batch's size explains.
    was_slow: bool,
    /// Extra time for a slow receiver. The next connection adds it both to the wait before the write and to the time
    /// allowed for the close.
    extra_time: Duration,
}

impl Sender {
    pub fn new(config: Config, confirm_after: Duration, receiver_sums: bool) -> Sender {
        Sender {
            config,
            confirm_after,
            receiver_sums,
            batch_bytes: BATCH_BYTES_FIRST,
            closing: Closing::Unknown,
            was_slow: false,
            extra_time: Duration::ZERO,
        }
    }

    /// Connects, writes a batch that is in memory, and waits for its confirmation. The result is that of
    /// [`Sender::confirm`].
    pub async fn send(&mut self, batch: &[u8]) -> Result<bool, SinkError> {
        let mut connection = self.connect().await?;
        connection.write(batch).await?;
        self.confirm(&mut connection).await
    }

    /// Connects, and waits `confirm_after` plus any extra time. Fails if the receiver closes during that wait.
    pub async fn connect(&mut self) -> Result<Connection, SinkError> {
        let extra_time = std::mem::take(&mut self.extra_time);
        let mut connection = Connection::open(&self.config).await?;
        if timeout(self.confirm_after + extra_time, connection.closed()).await.is_ok() {
            let reason = "closed before the write: a proxy cannot reach carbon, or has a timeout below `confirm_after`";
            return Err(connection.error(reason));
        }
        connection.extra_time = extra_time;
        Ok(connection)
    }

    /// Ends a connection, and returns true if its batch is confirmed. False means that the receiver leaves the
    /// connection open, and has never confirmed a batch.
    pub async fn confirm(&mut self, connection: &mut Connection) -> Result<bool, SinkError> {
        // A close after `usual_delay` makes later batches smaller, and a close after `allowed_delay` confirms nothing.
        // The sender stops waiting for the close after `wait_max`.
        let reading_time = Duration::from_secs_f64(connection.bytes as f64 / SLOWEST_BYTES_PER_SECOND);
        let usual_delay = (PROMPT + reading_time).min(DELAY_MAX);
        let allowed_delay = usual_delay + connection.extra_time;
        let wait_max =
            allowed_delay.max(if self.closing == Closing::Unknown { SILENT_AFTER } else { self.config.write_timeout });
        let ended_at = Instant::now();
        let closed = timeout(wait_max, connection.end()).await;
        // A slow receiver delays the write as well as the close, so both times count.
        let delay = connection.writing_time + ended_at.elapsed();
        match closed {
            Ok(closed) => closed?,
            // No close came in time, and this receiver has never confirmed a batch, so it may be one that never closes.
            Err(_) if self.closing != Closing::Seen => {
                self.closing = Closing::Unknown;
                return Ok(false);
            }
            // This receiver has closed connections before, so the timeout is judged as a delay below.
            Err(_) => (),
        }
        self.adapt(connection.bytes, delay, usual_delay, wait_max);
        if delay > allowed_delay {
            let reason =
                format!("no confirmation within {allowed_delay:.1?}: carbon is slow, or a proxy cannot reach it");
            return Err(connection.error(reason));
        }
        connection.check_for_reset().await?;
        self.closing = Closing::Seen;
        Ok(true)
    }

    /// Adapts the next batch to the `delay` with which the receiver closed after a batch of `bytes` bytes. A close is
    /// slow if it comes after `usual_delay`, and a `delay` of `wait_max` or more means that the sender may have seen no
    /// close.
    ///
    /// After a slow close, the next batch is half as large, and may get extra time. After a large batch with a quick
    /// close, the next batch grows by half.
    fn adapt(&mut self, bytes: u64, delay: Duration, usual_delay: Duration, wait_max: Duration) {
        let is_slow = delay > usual_delay;
        let was_over_half_full = 2 * bytes > self.batch_bytes;
        let has_time_to_spare = 3 * delay < DELAY_MAX;
        if is_slow {
            self.batch_bytes = (self.batch_bytes / 2).max(BATCH_BYTES_MIN);
            // A single very late close is most likely a proxy's, and a longer wait would only delay the next batch.
            if delay < wait_max && (delay < DELAY_MAX || self.was_slow) {
                self.extra_time = delay * 3 / 2;
            }
        } else if was_over_half_full && has_time_to_spare {
            self.batch_bytes = (self.batch_bytes * 3 / 2).min(BATCH_BYTES_MAX);
        }
        self.was_slow = is_slow;
    }
}

/// The connection of one batch.
#[derive(Debug)]
pub struct Connection {
    config: Config,
    stream: TcpStream,
    /// The time that connecting took, which is at least one round trip.
    connect_time: Duration,
    /// The time that the receiver took to accept the bytes. Time spent reading the local disk is not included.
    writing_time: Duration,
    /// How much longer than `confirm_after` this connection waited before the write.
    extra_time: Duration,
    /// The number of bytes written so far.
    bytes: u64,
}

impl Connection {
    /// Resolves carbon's host name, and connects.
    pub async fn open(config: &Config) -> Result<Connection, SinkError> {
        let Config { address, connect_timeout, .. } = config;
        let started = Instant::now();
        let stream = timeout(*connect_timeout, TcpStream::connect(address))
            .await
            .unwrap_or_else(|_| Err(io::Error::other(format!("timed out after {connect_timeout:?}"))))
            .map_err(|error| SinkError::retry(format!("connect to {address}: {error}")))?;
        // Without this timeout, the sender would not notice that the host of a receiver that never closes has died.
        #[cfg(target_os = "linux")]
        let _ = SockRef::from(&stream).set_tcp_user_timeout(Some(config.write_timeout));
        let _ = stream.set_nodelay(true);
        Ok(Connection {
            config: config.clone(),
            stream,
            connect_time: started.elapsed(),
            writing_time: Duration::ZERO,
            extra_time: Duration::ZERO,
            bytes: 0,
        })
    }

    /// Writes all the bytes. A large write may take long, but must make progress within `write_timeout`.
    pub async fn write(&mut self, mut bytes: &[u8]) -> Result<(), SinkError> {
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
    pub async fn closed(&mut self) -> Result<(), SinkError> {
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
    pub async fn has_moved(&self) -> bool {
        let found = timeout(self.config.connect_timeout, lookup_host(self.config.address.as_str())).await;
        let (Ok(Ok(mut found)), Ok(peer)) = (found, self.stream.peer_addr()) else { return false };
        !found.any(|address| address.ip() == peer.ip() || address.ip().is_unspecified())
    }

    /// A temporary error that names carbon's address.
    pub fn error(&self, reason: impl Display) -> SinkError {
        SinkError::retry(format!("write to {}: {reason}", self.config.address))
    }
}
