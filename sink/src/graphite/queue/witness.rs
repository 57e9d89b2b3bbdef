//! Finds out whether the receiver will confirm a round, without putting the round's own connection at risk.
//!
//! Some receivers take only one connection, or never close any, and a frozen carbon looks the same. Ending the round's
//! connection would cut the former off, and make the latter get its lines twice. So an empty connection, the **scout**,
//! is ended first. If the receiver closes that one and leaves the witness open, it behaves like a running carbon.
use crate::graphite::connect::{connect, is_open};
use metlog_runtime::backoff::Backoff;
use socket2::{SockRef, TcpKeepalive};
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// How long the witness must outlive another connection, on top of the time that it took to connect.
const MARGIN: Duration = Duration::from_millis(250);
/// How often the kernel asks whether carbon's host still knows the witness.
const KEEPALIVE: Duration = Duration::from_secs(5);
/// How long the first scout waits. Each further one waits twice as long, since a receiver that never closes may keep a
/// descriptor for each.
const SCOUT_PATIENCE: Duration = Duration::from_secs(20);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(60));

/// A connection on which nothing is sent. It stays open until carbon crashes, or something times out.
#[derive(Debug)]
pub struct Witness {
    stream: TcpStream,
    margin: Duration,
}

impl Witness {
    /// Returns once a scout has been answered, which may be never. No scout is sent before `start`.
    pub async fn find(peer: SocketAddr, connect_timeout: Duration, start: Instant) -> Witness {
        let address = peer.to_string();
        let mut patience = SCOUT_PATIENCE;
        let mut backoff = BACKOFF;
        loop {
            if let Some(mut witness) = Witness::open(&address, connect_timeout).await {
                sleep_until(start).await;
                while witness.is_open() {
                    match timeout(patience, scout(&address, connect_timeout)).await {
                        Ok(Ok(())) if witness.survives().await => return witness,
                        Ok(_) => sleep(backoff.next_wait()).await,
                        Err(_) => patience *= 2,
                    }
                }
            }
            sleep(backoff.next_wait()).await;
        }
    }

    async fn open(address: &str, connect_timeout: Duration) -> Option<Witness> {
        let started = Instant::now();
        let stream = connect(address, connect_timeout).await.ok()?;
        let keepalive = TcpKeepalive::new().with_time(KEEPALIVE).with_interval(KEEPALIVE);
        SockRef::from(&stream).set_tcp_keepalive(&keepalive).ok()?;
        Some(Witness { stream, margin: MARGIN + started.elapsed() })
    }

    /// True if whatever has just closed another connection does not close this one too.
    pub async fn survives(&mut self) -> bool {
        self.lasts_until(Instant::now() + self.margin).await
    }

    pub async fn lasts_until(&mut self, end: Instant) -> bool {
        tokio::time::timeout_at(end, self.closed()).await.is_err() && self.is_open()
    }

    pub fn is_open(&self) -> bool {
        is_open(&self.stream)
    }

    pub async fn closed(&mut self) {
        let _ = closed(&mut self.stream).await;
    }
}

async fn scout(address: &str, connect_timeout: Duration) -> io::Result<()> {
    let mut stream = connect(address, connect_timeout).await.map_err(io::Error::other)?;
    stream.shutdown().await?;
    closed(&mut stream).await
}

/// Waits until the peer closes a connection. Carbon sends nothing, and what another server sends is discarded.
pub async fn closed(stream: &mut TcpStream) -> io::Result<()> {
    while stream.read(&mut [0; 256]).await? > 0 {}
    Ok(())
}
