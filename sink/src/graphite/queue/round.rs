//! A round: one connection to carbon, and the evidence that carbon has read all that was written to it.
//!
//! Carbon acknowledges nothing, but it closes a connection when it has read to its end. So a round ends its own side,
//! and waits for that. A proxy also closes connections, when it gives up on a dead or frozen carbon. To tell the two
//! apart, a round opens a second connection, the **witness**, and sends nothing on it. A crash or a proxy's timeout
//! closes both, whereas a carbon that has read everything, however slowly, closes only the first.
use crate::SinkError;
use crate::graphite::config::Config;
use crate::graphite::connect::{connect, is_open};
use socket2::{SockRef, TcpKeepalive};
use std::fmt::Display;
use std::io;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

/// How long the witness must outlive the other connection, on top of the time by which it is younger.
const WITNESS_MARGIN: Duration = Duration::from_millis(250);
/// Buffers on the way hide carbon's progress. So a stalled round waits as long as a very slow carbon would take to read
/// all that was written, within these bounds.
const SLOWEST_BYTES_PER_SECOND: u64 = 8 << 10;
const PATIENCE_MIN: Duration = Duration::from_secs(20);
const PATIENCE_MAX: Duration = Duration::from_secs(300);
/// How often the kernel asks whether carbon's host still knows the witness.
const KEEPALIVE: Duration = Duration::from_secs(5);
const CLOSED_EARLY: &str = "the connection was closed before carbon confirmed that it had read everything";

pub struct Round<'r> {
    stream: TcpStream,
    watch: Watch<'r>,
    margin: Duration,
}

/// Decides how long to wait for carbon.
struct Watch<'r> {
    config: &'r Config,
    witness: TcpStream,
    written_bytes: u64,
    on_stall: &'r (dyn Fn(SinkError) + Sync),
}

impl<'r> Round<'r> {
    /// Looks carbon's name up, and connects. `on_stall` is told when the round goes on waiting after `write_timeout`.
    pub async fn open(config: &'r Config, on_stall: &'r (dyn Fn(SinkError) + Sync)) -> Result<Round<'r>, SinkError> {
        let stream = connect(&config.address, config.connect_timeout).await?;
        let connected = Instant::now();
        let peer = stream.peer_addr().map_err(|error| failed(config, error))?;
        let witness = connect(&peer.to_string(), config.connect_timeout).await?;
        let keepalive = TcpKeepalive::new().with_time(KEEPALIVE).with_interval(KEEPALIVE);
        SockRef::from(&witness).set_tcp_keepalive(&keepalive).map_err(|error| failed(config, error))?;
        let watch = Watch { config, witness, written_bytes: 0, on_stall };
        Ok(Round { stream, watch, margin: WITNESS_MARGIN + connected.elapsed() })
    }

    pub async fn write(&mut self, mut bytes: &[u8]) -> Result<(), SinkError> {
        while !bytes.is_empty() {
            let count = self.watch.wait_for(self.stream.write(bytes)).await?;
            self.watch.written_bytes += count as u64;
            bytes = &bytes[count..];
        }
        Ok(())
    }

    /// Ready if the peer closes the connection before the round has ended it.
    pub async fn broken(&mut self) -> SinkError {
        match closed(&mut self.stream).await {
            Ok(()) => failed(self.watch.config, CLOSED_EARLY),
            Err(error) => failed(self.watch.config, error),
        }
    }

    /// Succeeds if carbon has read everything. Returns the witness, which will show if carbon crashes later.
    pub async fn confirm(mut self) -> Result<TcpStream, SinkError> {
        let config = self.watch.config;
        if !is_open(&self.stream) {
            return Err(failed(config, CLOSED_EARLY));
        }
        self.stream.shutdown().await.map_err(|error| failed(config, error))?;
        self.watch.wait_for(closed(&mut self.stream)).await?;
        let _ = timeout(self.margin, closed(&mut self.watch.witness)).await;
        // If the peer closed while the last lines were still on their way, a reset has followed by now.
        if !is_open(&self.watch.witness) || !matches!(self.stream.take_error(), Ok(None)) {
            return Err(failed(config, CLOSED_EARLY));
        }
        Ok(self.watch.witness)
    }
}

impl Watch<'_> {
    async fn wait_for<T>(&mut self, step: impl Future<Output = io::Result<T>>) -> Result<T, SinkError> {
        let config = self.config;
        let mut step = std::pin::pin!(step);
        if let Ok(done) = timeout(config.write_timeout, &mut step).await {
            return done.map_err(|error| failed(config, error));
        }
        let stalled = |time: Duration| failed(config, format!("no progress within {time:?}"));
        (self.on_stall)(stalled(config.write_timeout));
        let to_read = Duration::from_secs(self.written_bytes / SLOWEST_BYTES_PER_SECOND);
        let patience = to_read.clamp(PATIENCE_MIN, PATIENCE_MAX);
        tokio::select! {
            done = step => done.map_err(|error| failed(config, error)),
            _ = closed(&mut self.witness) => Err(failed(config, CLOSED_EARLY)),
            () = sleep(patience) => Err(stalled(config.write_timeout + patience)),
        }
    }
}

/// Waits until the peer closes a connection. Carbon sends nothing, and what another server sends is discarded.
pub async fn closed(stream: &mut TcpStream) -> io::Result<()> {
    while stream.read(&mut [0; 256]).await? > 0 {}
    Ok(())
}

fn failed(config: &Config, why: impl Display) -> SinkError {
    SinkError::retry(format!("write to {}: {why}", config.address))
}
