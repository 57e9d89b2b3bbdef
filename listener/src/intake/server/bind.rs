//! Binds the servers' addresses: configured ones must be free; defaults in use by another program are skipped.
use super::{Server, find_by_key};
use crate::config::{Config, Serve};
use std::io;
use std::net::SocketAddr;
use tokio::net::TcpListener;

/// A server's bound address.
#[derive(Debug)]
pub(crate) struct BoundServer {
    /// The server's registry entry.
    pub server: &'static Server,
    /// The non-blocking socket.
    pub listener: TcpListener,
    /// The bound address.
    pub address: SocketAddr,
}

/// Binds the configured addresses, then the free defaults. Defaults in use are described in `left_out`. Call this
/// within a Tokio runtime.
///
/// # Errors
/// Names the first configured address that cannot be bound.
pub(crate) fn bind_all(config: &Config, left_out: &mut Vec<String>) -> io::Result<Vec<BoundServer>> {
    let mut bound = Vec::new();
    let (defaults, configured): (Vec<_>, Vec<_>) = config.servers.iter().partition(|serve| serve.is_default);
    for Serve { key, addresses, is_default } in configured.into_iter().chain(defaults) {
        let Some(server) = find_by_key(key) else { continue };
        for address in addresses {
            match listen(*address) {
                Ok((listener, address)) => bound.push(BoundServer { server, listener, address }),
                Err(error) if *is_default && error.kind() == io::ErrorKind::AddrInUse => {
                    left_out.push(in_use(key, *address));
                }
                Err(error) => return Err(io::Error::new(error.kind(), format!("TCP {address}: {error}"))),
            }
        }
    }
    // Listings show the servers in registry order.
    bound.sort_by_key(|bound| super::SERVERS.iter().position(|server| std::ptr::eq(*server, bound.server)));
    Ok(bound)
}

/// The warning for a default address in use by another program.
pub(crate) fn in_use(key: &str, address: SocketAddr) -> String {
    format!(
        "listener.{key}: not listening on {address}: already in use; set `{key}` in [listener] to change or disable it"
    )
}

fn listen(address: SocketAddr) -> io::Result<(TcpListener, SocketAddr)> {
    let listener = TcpListener::from_std(metlog_net::listen_tcp(address)?)?;
    let address = listener.local_addr()?;
    Ok((listener, address))
}
