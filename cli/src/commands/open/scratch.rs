//! A temporary directory that is removed when the command ends, even if SIGINT, SIGTERM or SIGHUP ends it.
use crate::client::runtime;
use crate::failure::Failure;
use parking_lot::Mutex;
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tempfile::TempDir;
use tokio::signal::unix::{SignalKind, signal};

/// How many times removal is tried, since other threads may create files while the directory is being removed.
const REMOVAL_ATTEMPTS: usize = 10;
/// By the shell's convention, the exit code after a signal is this number plus the signal's number.
const EXIT_CODE_OF_SIGNALS: i32 = 128;

/// A temporary directory that is removed on drop. SIGINT, SIGTERM and SIGHUP remove it too, and then end the process.
pub(super) struct Scratch {
    directory: TempDir,
    /// The user ID of this process.
    pub user: u32,
    /// The signals that were passed to [`Scratch::leave_to_caller`].
    left_to_caller: Arc<Mutex<Vec<SignalKind>>>,
}

impl Scratch {
    /// Creates the directory in `TMPDIR`, accessible only to this user.
    ///
    /// # Errors
    /// If the directory cannot be created, or the signal handlers cannot be installed.
    pub(super) fn new() -> Result<Scratch, Failure> {
        let runtime = runtime()?;
        let mut kinds = vec![SignalKind::interrupt(), SignalKind::terminate()];
        kinds.extend(Some(SignalKind::hangup()).filter(|hangup| !is_ignored(*hangup)));
        let watch = |kind: SignalKind| signal(kind).map(|signal| (kind, signal));
        let signals = runtime.block_on(async { kinds.into_iter().map(watch).collect::<io::Result<Vec<_>>>() });
        let private = std::fs::Permissions::from_mode(0o700);
        let directory = tempfile::Builder::new().prefix("metlog-").permissions(private).tempdir();
        let directory =
            directory.map_err(|error| Failure::failed(format!("no temporary directory: {error}: set TMPDIR")))?;
        let left_to_caller = Arc::<Mutex<Vec<SignalKind>>>::default();
        for (kind, mut signal) in signals.map_err(Failure::failed)? {
            let path = directory.path().to_owned();
            let left_to_caller = Arc::clone(&left_to_caller);
            runtime.spawn(async move {
                while signal.recv().await.is_some() {
                    if !left_to_caller.lock().contains(&kind) {
                        remove_and_exit(&path, kind);
                    }
                }
            });
        }
        let thread = std::thread::Builder::new().name("signals".into());
        thread.spawn(move || runtime.block_on(std::future::pending::<()>())).map_err(Failure::failed)?;
        let user = directory.path().metadata().map_err(Failure::failed)?.uid();
        Ok(Scratch { directory, user, left_to_caller })
    }

    /// The path of the temporary directory.
    pub(super) fn path(&self) -> &Path {
        self.directory.path()
    }

    /// The directory for the stored rows when `--data` is not given.
    pub(super) fn data(&self) -> PathBuf {
        self.path().join("data")
    }

    /// Makes these signals no longer remove the directory and end the process, so that the caller can handle them.
    pub(super) fn leave_to_caller(&self, kinds: &[SignalKind]) {
        self.left_to_caller.lock().extend(kinds);
    }
}

/// Whether the process was started with this signal ignored, as under `nohup`.
fn is_ignored(kind: SignalKind) -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| u64::from_str_radix(line.strip_prefix("SigIgn:")?.trim(), 16).ok());
    mask.is_some_and(|mask| mask & (1 << (kind.as_raw_value() - 1)) != 0)
}

fn remove_and_exit(path: &Path, kind: SignalKind) -> ! {
    for _ in 0..REMOVAL_ATTEMPTS {
        if std::fs::remove_dir_all(path).err().is_none_or(|error| error.kind() != ErrorKind::DirectoryNotEmpty) {
            break;
        }
    }
    std::process::exit(EXIT_CODE_OF_SIGNALS + kind.as_raw_value())
}
