//! Keeps what metlog writes from *other accounts*: those that are neither a file's owner nor in its group.
//!
//! New files are private because of the process's umask, which also covers libraries and child processes. What an
//! earlier release has left is *closed* at the top: other accounts lose their permissions for a directory, and so cannot
//! reach anything below it, however many objects that is.
use crate::config::Config;
use crate::failure::Failure;
use metlog_listener::config::At;
use metlog_model::table::Table;
use nix::sys::stat::{Mode, umask};
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

/// The permission bits of other accounts.
const OTHERS: u32 = 0o007;
/// The bit that lets other accounts reach a name in a directory, without listing it.
const OTHERS_SEARCH: u32 = 0o001;
/// The bit that marks a directory which all accounts share, such as `/tmp`.
const STICKY: u32 = 0o1000;

/// The names in a data directory, up to their first dot. State files of `serve` have a port after `alerts-serve-`.
const IN_DATA: [&str; 19] = [
    "journal",
    "set_aside",
    "warehouse",
    "graphite",
    "constant_fields",
    "lock",
    "reserve",
    "replaying",
    "receipts",
    "losses",
    "owner",
    "hostnames",
    "stored_keys",
    "checkpoint",
    "sampling",
    "pods",
    "privacy",
    "unlisted",
    "alerts",
];
/// The names in a warehouse besides those of the tables, likewise.
const IN_WAREHOUSE: [&str; 15] = [
    "merged",
    "catalog",
    "history",
    "iceberg",
    "trace_index",
    "trace_summaries",
    "saved",
    "sessions",
    "damaged",
    "listeners",
    "servers",
    "alerts",
    "_owners",
    "_probe",
    "_created-to-keep-one-copy",
];

/// The umask that the process was started with.
static INHERITED_UMASK: OnceLock<u32> = OnceLock::new();

/// Adds other accounts to the process's umask. Call this before any thread starts.
pub fn restrict_umask() {
    INHERITED_UMASK.get_or_init(|| {
        let inherited = umask(Mode::S_IRWXO);
        umask(inherited | Mode::S_IRWXO);
        inherited.bits()
    });
}

/// Keeps the listener's Unix sockets as open as the inherited umask leaves them, because they exist for other accounts'
/// programs, and hold no data. A new data directory that is to have a socket lets those accounts reach it.
pub(crate) fn keep_sockets_reachable(config: &mut Config) {
    let unix = &mut config.intake.unix;
    if unix.mode.is_none() && unix.group.is_none() {
        unix.mode = INHERITED_UMASK.get().map(|mask| 0o777 & !mask);
    }

    let data = absolute(&config.listener.data);
    let sockets = socket_paths(config);
    let new = Vec::from_iter(data.ancestors().take_while(|directory| !directory.exists()));
    for directory in new.into_iter().filter(|directory| sockets.iter().any(|path| path.starts_with(directory))) {
        // The listener reports a data directory that cannot be created.
        let _ = metlog_runtime::atomic_file::create_directory(directory)
            .and_then(|()| change_mode(directory, |mode| mode | OTHERS_SEARCH));
    }
}

/// Closes the data directory and a local warehouse. Logs what stays open.
pub fn close_directories(config: &Config) {
    let sockets = socket_paths(config);
    close(&config.listener.data, &sockets, |name| IN_DATA.contains(&name) || name.starts_with("alerts-serve-"));
    if let Some(warehouse) = config.sinks.parquet.directory() {
        close(&warehouse, &sockets, |name| IN_WAREHOUSE.contains(&name) || Table::from_name(name).is_some());
    }
}

/// Refuses to write as root into a directory of another user, whose servers could not use what root creates there.
/// `what` is what the directory is called.
///
/// # Errors
/// Also if the directory does not exist.
pub fn refuse_root(directory: &Path, what: &str) -> Result<(), Failure> {
    let failed = |why: &dyn std::fmt::Display| Failure::failed(format!("{}: {why}", directory.display()));
    let owner = directory.metadata().map_err(|error| failed(&error))?.uid();
    if owner != 0 && fs::metadata("/proc/self").is_ok_and(|process| process.uid() == 0) {
        return Err(failed(&format!("run this as the {what}'s owner, not as root: sudo -u '#{owner}' metlog …")));
    }
    Ok(())
}

/// Closes the entries of a directory that are metlog's own, and then the directory itself, unless other accounts have a
/// use for it: a socket, or an entry that is not metlog's.
fn close(directory: &Path, sockets: &[PathBuf], is_own: impl Fn(&str) -> bool) {
    let directory = absolute(directory);
    let has_socket = |directory: &Path| sockets.iter().any(|socket| socket.starts_with(directory));
    let Ok(metadata) = directory.metadata() else { return };
    let mut is_shared = metadata.mode() & STICKY != 0 || has_socket(&directory);
    let mut failures = Vec::new();

    for entry in fs::read_dir(&directory).into_iter().flatten().flatten() {
        let path = entry.path();
        if !path.metadata().is_ok_and(|metadata| metadata.mode() & OTHERS != 0) {
            continue;
        }
        let name = entry.file_name();
        let name = name.to_string_lossy();
        if has_socket(&path) || !name.trim_start_matches('.').split('.').next().is_some_and(&is_own) {
            is_shared = true;
        } else if let Err(error) = change_mode(&path, |mode| mode & !OTHERS) {
            failures.push((path, error));
        }
    }

    let is_closed =
        metadata.mode() & OTHERS == 0 || (!is_shared && change_mode(&directory, |mode| mode & !OTHERS).is_ok());
    if !is_closed && let Some((path, error)) = failures.first() {
        tracing::warn!("every account can read {}, whose permissions cannot be changed: {error}", path.display());
    }
}

fn change_mode(path: &Path, change: impl FnOnce(u32) -> u32) -> io::Result<()> {
    fs::set_permissions(path, Permissions::from_mode(change(path.metadata()?.mode() & 0o7777)))
}

fn socket_paths(config: &Config) -> Vec<PathBuf> {
    let paths = config.listener.sockets.iter().filter_map(|listen| match &listen.at {
        At::Path(path) => Some(absolute(path)),
        At::Addresses(_) => None,
    });
    paths.collect()
}

/// The path from the root, with the links resolved in the part of it that exists.
fn absolute(path: &Path) -> PathBuf {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let resolved = |existing: &Path| Some(existing.canonicalize().ok()?.join(path.strip_prefix(existing).ok()?));
    path.ancestors().find_map(resolved).unwrap_or_else(|| path.clone())
}
