//! A round: one connection to carbon, and the evidence that carbon has read all that was written to it.
//!
//! Carbon acknowledges nothing, but it closes a connection when it has read to its end. So a round ends its own side,
//! and waits for that. A proxy also closes connections, when it gives up on a dead or frozen carbon. To tell the two
//! apart, a round opens a second connection, the **witness**, and sends nothing on it. A crash or a proxy's timeout
//! closes both, whereas a carbon that has read everything, however slowly, closes only the first.
use super::witness::{Witness, closed};
use crate::SinkError;
use crate::graphite::config::Config;
use crate::graphite::connect::{connect, is_open};
use socket2::SockRef;
use std::fmt::Display;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpStream, lookup_host};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

/// Buffers on the way hide carbon's progress. So a stalled round waits as long as a very slow carbon would take to read
/// all that was written, within these bounds.
const SLOWEST_BYTES_PER_SECOND: u64 = 8 << 10;
const PATIENCE_MIN: Duration = Duration::from_secs(20);
const PATIENCE_MAX: Duration = Duration::from_secs(300);
/// See [`Round::watch_host`]. It is less than the time whose windows are repeated after a broken connection.
const HOST_PATIENCE: Duration = Duration::from_secs(45);
pub const CLOSED_EARLY: &str = "the connection was closed before carbon confirmed that it had read everything";

pub struct Round<'r> {
    stream: TcpStream,
    watch: Watch<'r>,
    peer: SocketAddr,
    /// The search for a witness, which goes on while lines are written.
    search: JoinSet<Witness>,
}

/// Decides how long to wait for carbon.
struct Watch<'r> {
    config: &'r Config,
    written_bytes: u64,
    on_stall: &'r (dyn Fn(SinkError) + Sync),
}

impl<'r> Round<'r> {
    /// Looks carbon's name up, and connects, for at least this `length` of time. `on_stall` is told when the round goes
    /// on waiting after `write_timeout`.
    pub async fn open(
        config: &'r Config,
        length: Duration,
        on_stall: &'r (dyn Fn(SinkError) + Sync),
    ) -> Result<Round<'r>, SinkError> {
        let stream = connect(&config.address, config.connect_timeout).await?;
        let peer = stream.peer_addr().map_err(|error| failed(config, error))?;
        let mut search = JoinSet::new();
        search.spawn(Witness::find(peer, config.connect_timeout, Instant::now() + length));
        Ok(Round { stream, watch: Watch { config, written_bytes: 0, on_stall }, peer, search })
    }

    pub async fn write(&mut self, mut bytes: &[u8]) -> Result<(), SinkError> {
        while !bytes.is_empty() {
            let count = self.watch.wait_for(self.stream.write(bytes)).await?;
            self.watch.written_bytes += count as u64;
            bytes = &bytes[count..];
        }
        Ok(())
    }

    /// Waits until the receiver is ready to confirm, or has closed the connection. It may be cancelled.
    pub async fn witness(&mut self) -> Result<Witness, SinkError> {
        let config = self.watch.config;
        loop {
            let witness = tokio::select! {
                biased;
                ended = closed(&mut self.stream) => match ended {
                    Ok(()) => return Err(failed(config, CLOSED_EARLY)),
                    Err(error) => return Err(failed(config, error)),
                },
                Some(found) = self.search.join_next() => found.map_err(|error| failed(config, error))?,
            };
            if witness.is_open() {
                return Ok(witness);
            }
            // It has timed out during a long write.
            self.search.spawn(Witness::find(self.peer, config.connect_timeout, Instant::now()));
        }
    }

    /// True if carbon's name no longer leads to the peer.
    pub async fn has_moved(&self) -> bool {
        let config = self.watch.config;
        match timeout(config.connect_timeout, lookup_host(config.address.as_str())).await {
            Ok(Ok(mut found)) => !found.any(|it| it.ip() == self.peer.ip() || it.ip().is_unspecified()),
            _ => false,
        }
    }

    /// Has the kernel break the connection if the peer's host stops taking data. Without receipts, nothing else tells.
    pub fn watch_host(&self) {
        #[cfg(target_os = "linux")]
        let _ = SockRef::from(&self.stream).set_tcp_user_timeout(Some(HOST_PATIENCE));
    }

    /// Ends the connection, and succeeds if carbon has read everything.
    pub async fn confirm(mut self, witness: &mut Witness) -> Result<(), SinkError> {
        let config = self.watch.config;
        if !is_open(&self.stream) {
            return Err(failed(config, CLOSED_EARLY));
        }
        self.stream.shutdown().await.map_err(|error| failed(config, error))?;
        tokio::select! {
            ended = self.watch.wait_for(closed(&mut self.stream)) => ended?,
            () = witness.closed() => return Err(failed(config, CLOSED_EARLY)),
        }
        // If the peer closed while the last lines were still on their way, a reset has followed by now.
        if !witness.survives().await || !matches!(self.stream.take_error(), Ok(None)) {
            return Err(failed(config, CLOSED_EARLY));
        }
        Ok(())
    }
}

impl Watch<'_> {
    async fn wait_for<T>(&self, step: impl Future<Output = io::Result<T>>) -> Result<T, SinkError> {
        let config = self.config;
        let mut step = std::pin::pin!(step);
        if let Ok(done) = timeout(config.write_timeout, &mut step).await {
            return done.map_err(|error| failed(config, error));
        }
        (self.on_stall)(stalled(config, config.write_timeout));
        let to_read = Duration::from_secs(self.written_bytes / SLOWEST_BYTES_PER_SECOND);
        let patience = to_read.clamp(PATIENCE_MIN, PATIENCE_MAX);
        match timeout(patience, step).await {
            Ok(done) => done.map_err(|error| failed(config, error)),
            Err(_) => Err(stalled(config, config.write_timeout + patience)),
        }
    }
}

pub fn stalled(config: &Config, time: Duration) -> SinkError {
    failed(config, format!("no progress within {time:?}"))
}

pub fn failed(config: &Config, why: impl Display) -> SinkError {
    SinkError::retry(format!("write to {}: {why}", config.address))
}
