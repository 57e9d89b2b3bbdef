//! Answers the TCP connections that other nodes of the mesh make to this one. All protocols share one port, and are
//! told apart by the first four bytes of a connection.
//!
//! | first bytes | response |
//! |---|---|
//! | `MLT1` | what the kernel knows of the connection, for a TCP probe |
//! | `MLI1` | this node's name, zone and rack |
//! | `PRI ` | gRPC over HTTP/2 |
//! | `GET ` or `HEAD` | an empty HTTP response |
use super::grpc;
use crate::discovery::introduced::WHO;
use crate::probe::tcp::GREETING;
use crate::probe::tcp_info::{defer_accept, tcp_info};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::sync::mpsc::{self, Sender};
use tokio::time::timeout;

/// The most connections that are handled at once, not counting those passed on to gRPC. Others wait in the kernel.
const CONNECTIONS_MAX: usize = 512;
/// A connection is closed this long after it was accepted, unless it has been passed on to gRPC.
const SILENCE_MAX: Duration = Duration::from_secs(5);
/// The most connections that wait for the gRPC server to take them.
const GRPC_WAITING_MAX: usize = 64;
/// Reading the head of an HTTP request stops after about this many bytes.
const HEAD_BYTES_MAX: usize = 8_192;

/// Accepts and answers connections for ever. `introduction` is the response to a request for this node's name.
pub async fn respond(listener: TcpListener, introduction: Arc<[u8]>) {
    // Most probes only connect and reset, without sending data. Have the kernel hold back each connection until it has
    // data, so that those probes do not wake this process.
    if let Err(error) = defer_accept(&listener, SILENCE_MAX.as_secs() as i32) {
        tracing::debug!(%error, "mesh: TCP_DEFER_ACCEPT is not available");
    }
    // One permit for each connection that may be handled at once.
    let places = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let (to_grpc, connections) = mpsc::channel(GRPC_WAITING_MAX);
    tokio::join!(grpc::serve(connections), async {
        loop {
            let Ok(place) = places.clone().acquire_owned().await else { return };
            match listener.accept().await {
                Ok((stream, _)) => {
                    let to_grpc = to_grpc.clone();
                    let introduction = introduction.clone();
                    tokio::spawn(async move {
                        let _ = timeout(SILENCE_MAX, one(stream, to_grpc, &introduction)).await;
                        drop(place);
                    });
                }
                // Accepting can fail for a while, for example with too many open files, so pause and try again.
                Err(error) => {
                    tracing::warn!("mesh: a connection was not accepted: {error}");
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
            }
        }
    });
}

/// Answers one connection, in the protocol that its first four bytes select.
async fn one(mut stream: TcpStream, to_grpc: Sender<TcpStream>, introduction: &[u8]) -> io::Result<()> {
    let mut first = [0; GREETING.len()];
    while (1..first.len()).contains(&stream.peek(&mut first).await?) {
        // `peek` cannot wait for more bytes, so poll. Only a malicious peer sends a partial prefix and waits, and the
        // caller limits the total time.
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    match &first {
        &GREETING => {
            stream.read_exact(&mut first).await?;
            // Nothing was sent yet, so all retransmissions are SYN-ACKs.
            let info = tcp_info(&stream)?;
            let response = [GREETING, info.retransmits.to_le_bytes(), info.idle_millis.to_le_bytes()];
            stream.write_all(response.as_flattened()).await?;
            // Wait for the prober to close the connection.
            let _ = stream.read(&mut first).await;
            Ok(())
        }
        &WHO => {
            stream.read_exact(&mut first).await?;
            stream.write_all(introduction).await
        }
        b"PRI " => to_grpc.send(stream).await.map_err(|_| io::ErrorKind::BrokenPipe.into()),
        b"GET " | b"HEAD" => http(stream).await,
        _ => Ok(()),
    }
}

/// Reads one request, and responds that the node is up.
async fn http(mut stream: TcpStream) -> io::Result<()> {
    let mut head = Vec::new();
    let mut part = [0; 1_024];
    while !head.windows(4).any(|four| four == b"\r\n\r\n") && head.len() < HEAD_BYTES_MAX {
        match stream.read(&mut part).await? {
            0 => return Ok(()),
            read => head.extend_from_slice(&part[..read]),
        }
    }
    stream.write_all(b"HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n").await?;
    stream.shutdown().await
}
