//! Tells systemd that the process has started. With `Type=notify`, `systemctl start` waits for that, and fails if the
//! process exits first. The protocol is one datagram: see sd_notify(3).
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};

/// Reports that the process is ready, if a service manager has asked for that. Call this once all ports are served.
pub fn notify() {
    let Some(socket) = std::env::var_os("NOTIFY_SOCKET").filter(|socket| !socket.is_empty()) else { return };
    let address = match socket.as_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name),
        None => SocketAddr::from_pathname(&socket),
    };
    if let Err(error) = address.and_then(|address| UnixDatagram::unbound()?.send_to_addr(b"READY=1\n", &address)) {
        tracing::warn!("cannot tell the service manager at {} that metlog is ready: {error}", socket.display());
    }
}
