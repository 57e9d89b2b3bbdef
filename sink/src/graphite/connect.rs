//! The connection of a sink without a queue: kept open, checked before each use, and recovered by resending what the
//! previous one may have swallowed.
//!
//! TCP does not tell a writer what was read. Three things compensate: a close by the peer is detected before each
//! write; the kernel aborts the connection if the peer's kernel does not acknowledge data within the write timeout; and
//! recent writes are kept and resent first on the next connection. A point that arrives twice overwrites itself.
use super::config::Config;
use crate::SinkError;
use bytes::Bytes;
use socket2::SockRef;
use std::collections::VecDeque;
use std::io;
use std::mem::MaybeUninit;
use std::time::{Duration, Instant};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::time::timeout;

/// How long written lines are kept, counted back from the last successful write. Longer than the kernel waits for an
/// acknowledgement, and longer than a healthy carbon leaves bytes unread.
const KEPT_FOR: Duration = Duration::from_secs(60);
/// Maximum bytes kept; the oldest are dropped first.
const KEPT_BYTES_MAX: usize = 32 * 1024 * 1024;

/// A connection to carbon, with the recent writes that it sends again if it turns out to be broken.
#[derive(Debug)]
pub struct Connection {
    address: String,
    connect_timeout: Duration,
    write_timeout: Duration,
    stream: Option<TcpStream>,
    /// Written on this connection or an earlier one, and possibly not read.
    kept: VecDeque<KeptWrite>,
}

/// The lines of one write, kept to be sent again.
#[derive(Debug)]
struct KeptWrite {
    written_at: Instant,
    bytes: Bytes,
}

impl Connection {
    /// Connects on the first write.
    pub fn new(config: &Config) -> Connection {
        Connection {
            address: config.address.clone(),
            connect_timeout: config.connect_timeout,
            write_timeout: config.write_timeout,
            stream: None,
            kept: VecDeque::new(),
        }
    }

    /// Connects if no connection is open; the next write uses it.
    pub async fn open(&mut self) -> Result<(), SinkError> {
        self.stream = match self.stream.take().filter(is_open) {
            Some(stream) => Some(stream),
            None => Some(self.connect().await?),
        };
        Ok(())
    }

    /// Writes all of it, or fails if there is no progress within the timeouts; then nothing counts as written.
    pub async fn write(&mut self, bytes: Bytes) -> Result<(), SinkError> {
        // Taken out so that a failed or cancelled write does not leave a connection stopped mid-line.
        let mut stream = match self.stream.take().filter(is_open) {
            Some(stream) => stream,
            None => self.connect().await?,
        };
        self.write_to(&mut stream, &bytes).await?;
        self.stream = Some(stream);
        self.keep(bytes, Instant::now());
        Ok(())
    }

    #[cfg(test)]
    pub(super) fn is_closed(&self) -> bool {
        !self.stream.as_ref().is_some_and(is_open)
    }

    async fn write_to(&self, stream: &mut TcpStream, bytes: &[u8]) -> Result<(), SinkError> {
        let failed = |said: &dyn std::fmt::Display| SinkError::retry(format!("write to {}: {said}", self.address));
        let mut rest = bytes;
        while !rest.is_empty() {
            // Each part has its own timeout: a large write may take long, but must make progress.
            match timeout(self.write_timeout, stream.write(rest)).await {
                Ok(Ok(0)) => return Err(failed(&"closed")),
                Ok(written) => rest = &rest[written.map_err(|error| failed(&error))?..],
                Err(_) => return Err(failed(&format!("no progress within {:?}", self.write_timeout))),
            }
        }
        Ok(())
    }

    /// Opens a connection and re-sends the kept lines on it.
    async fn connect(&mut self) -> Result<TcpStream, SinkError> {
        let mut stream = connect(&self.address, self.connect_timeout).await?;
        #[cfg(target_os = "linux")]
        SockRef::from(&stream).set_tcp_user_timeout(Some(self.write_timeout)).map_err(SinkError::retry)?;
        let repeated: Vec<u8> = self.kept.iter().flat_map(|write| write.bytes.iter().copied()).collect();
        if !repeated.is_empty() {
            tracing::info!(bytes = repeated.len(), "graphite: re-sending lines that the last connection may have lost");
            self.write_to(&mut stream, &repeated).await?;
            // This connection may swallow them too.
            self.kept.iter_mut().for_each(|write| write.written_at = Instant::now());
        }
        Ok(stream)
    }

    fn keep(&mut self, bytes: Bytes, now: Instant) {
        self.kept.push_back(KeptWrite { written_at: now, bytes });
        let mut total: usize = self.kept.iter().map(|write| write.bytes.len()).sum();
        let too_old = |at: &Instant| now.duration_since(*at) > KEPT_FOR;
        while let Some(KeptWrite { written_at, bytes }) = self.kept.front()
            && (too_old(written_at) || total > KEPT_BYTES_MAX)
        {
            total -= bytes.len();
            self.kept.pop_front();
        }
    }
}

/// Looks an address up, and connects to it.
pub async fn connect(address: &str, time_max: Duration) -> Result<TcpStream, SinkError> {
    let failed = |error: io::Error| SinkError::retry(format!("connect to {address}: {error}"));
    let late = |_| Err(io::Error::new(io::ErrorKind::TimedOut, format!("timed out after {time_max:?}")));
    let stream = timeout(time_max, TcpStream::connect(address)).await.unwrap_or_else(late).map_err(failed)?;
    stream.set_nodelay(true).map_err(failed)?;
    Ok(stream)
}

/// True if the connection is still open. It asks the kernel directly, since the runtime may not know yet. Carbon never
/// sends anything, so readable means closed; data from any other server is left unread.
pub fn is_open(stream: &TcpStream) -> bool {
    let mut byte = [MaybeUninit::uninit()];
    match SockRef::from(stream).peek(&mut byte) {
        Ok(count) => count > 0,
        Err(error) => error.kind() == io::ErrorKind::WouldBlock,
    }
}
