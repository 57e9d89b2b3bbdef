//! Lets `metlog reload --config FILE` reach the processes that were started with that file, without an API token.
//!
//! Each process listens on an abstract Unix socket that is named after the file's path. So the command need not read
//! the file, which by now may be invalid or name another HTTP address than the one in use. Connecting is the whole
//! request, and the response is the outcome as JSON.
//!
//! ```text
//! metlog-reload-<hash of the path>-<random id of the process>
//! ```
use metlog_http::access::token;
use metlog_http::reload::{NotReloaded, Reload, Reloaded};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{self, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::net::{UnixListener, UnixStream};

const TIMEOUT: Duration = Duration::from_secs(60);
const RESPONSE_BYTES_MAX: u64 = 1 << 20;
/// The pause after `accept` has failed, for example because no file descriptor is free.
const ACCEPT_AGAIN: Duration = Duration::from_millis(100);
const ROOT: u32 = 0;

/// Returns the common prefix of the socket names of all processes that run with `file`.
fn prefix(file: &Path) -> String {
    format!("metlog-reload-{}-", short_hash(&file.to_string_lossy()))
}

/// Returns the file's absolute path in two forms: as written, and with symbolic links in the directory resolved. A link
/// in the last component is not resolved, because Kubernetes updates a mounted file by pointing such a link elsewhere,
/// so the resolved path would change with every update.
fn paths(file: &Path) -> io::Result<BTreeSet<PathBuf>> {
    let written = std::path::absolute(file)?;
    let directory = written.parent().and_then(|directory| directory.canonicalize().ok());
    let followed = directory.map(|directory| directory.join(written.file_name().unwrap_or_default()));
    Ok(followed.into_iter().chain([written]).collect())
}

pub(crate) fn short_hash(text: &str) -> String {
    token::hash(text)[..12].iter().map(|byte| format!("{byte:02x}")).collect()
}

/// A process's reload sockets, one for each of the [`paths`] that the configuration file had at start-up.
pub(super) struct Sockets {
    file: PathBuf,
    listeners: Vec<(PathBuf, UnixListener)>,
    own_user: u32,
}

impl Sockets {
    /// Binds the sockets. Connections queue until [`Sockets::serve`] is called. Needs a Tokio runtime.
    pub(super) fn bind(file: &Path) -> io::Result<Sockets> {
        let process = short_hash(&token::generate());
        let mut listeners = Vec::new();
        for path in paths(file)? {
            let listener = net::UnixListener::bind_addr(&SocketAddr::from_abstract_name(prefix(&path) + &process)?)?;
            listener.set_nonblocking(true)?;
            listeners.push((path, UnixListener::from_std(listener)?));
        }
        Ok(Sockets { file: file.to_owned(), listeners, own_user: UnixStream::pair()?.0.peer_cred()?.uid() })
    }

    /// Accepts reload requests from root and from this process's own user, for as long as the runtime lives.
    pub(super) fn serve(self, process: Arc<dyn Reload>) {
        let users = [ROOT, self.own_user];
        for (path, listener) in self.listeners {
            let file = self.file.clone();
            let process = Arc::clone(&process);
            tokio::spawn(async move {
                loop {
                    match listener.accept().await {
                        Ok((stream, _)) if stream.peer_cred().is_ok_and(|peer| users.contains(&peer.uid())) => {
                            // Errors can be ignored: the reload logs its outcome, even if the caller has gone.
                            let _ = tokio::time::timeout(TIMEOUT, respond(stream, &path, &file, Arc::clone(&process)))
                                .await;
                        }
                        Ok(_) => (),
                        Err(_) => tokio::time::sleep(ACCEPT_AGAIN).await,
                    }
                }
            });
        }
    }
}

/// Reloads, and writes the outcome to `stream`. `asked_for` is the path that the socket is named after. The request is
/// refused if a symbolic link has changed since start-up, so that `file` no longer leads to that path.
async fn respond(mut stream: UnixStream, asked_for: &Path, file: &Path, process: Arc<dyn Reload>) -> io::Result<()> {
    let outcome = match paths(file)?.contains(asked_for) {
        true => tokio::task::spawn_blocking(move || process.reload()).await?,
        false => Err(NotReloaded(format!("the server reads {}, which no longer leads to this file", file.display()))),
    };
    stream.write_all(&serde_json::to_vec(&outcome)?).await
}

/// The responses of all processes on this host that run with one file.
#[derive(Debug, Default)]
pub(crate) struct Responses {
    /// The outcome from each process that accepted this user's request.
    pub outcomes: Vec<Result<Reloaded, NotReloaded>>,
    /// The number of processes that refused this user.
    pub refusals: usize,
}

/// Reloads each process on this host that runs with the file.
///
/// # Errors
/// If one of the processes does not respond.
pub(crate) fn reload_all(file: &Path) -> io::Result<Responses> {
    let table = std::fs::read("/proc/net/unix")?;
    let table = String::from_utf8_lossy(&table);
    let written = std::path::absolute(file)?;
    let mut paths = Vec::from_iter(paths(file)?);
    // A process may have two sockets. Prefer the one for the path as written, which stays valid when a symbolic link
    // changes. That socket is sorted last, so that it overwrites the other in `by_process`.
    paths.sort_by_key(|path| *path == written);
    let mut by_process = BTreeMap::new();
    for prefix in paths.iter().map(|path| prefix(path)) {
        let names = table.lines().filter_map(|line| Some(line.rsplit_once(" @")?.1));
        by_process.extend(names.filter_map(|name| Some((name.strip_prefix(&prefix)?, name))));
    }
    let mut responses = Responses::default();
    for name in by_process.into_values() {
        // The process may have exited since the table was read.
        let Ok(stream) = net::UnixStream::connect_addr(&SocketAddr::from_abstract_name(name)?) else { continue };
        stream.set_read_timeout(Some(TIMEOUT))?;
        let mut response = Vec::new();
        stream.take(RESPONSE_BYTES_MAX).read_to_end(&mut response)?;
        match response.is_empty() {
            true => responses.refusals += 1,
            false => responses.outcomes.push(serde_json::from_slice(&response)?),
        }
    }
    Ok(responses)
}
