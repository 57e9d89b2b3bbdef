//! The *reserve*: a file that only takes up disk space. When the disk is full, the file is deleted to make room for the
//! sinks' receipts and the next segment. Once those are written, delivered segments can be deleted, which frees more
//! space.
use parking_lot::Mutex;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

/// Enough for receipts and a state of a few thousand series.
const RESERVE_BYTES: usize = 4 << 20;
/// The largest size of the reserve. The size of a state file is bounded too.
const RESERVE_BYTES_MAX: usize = 256 << 20;
/// Delay before retrying on a full disk.
const RESTORE_INTERVAL: Duration = Duration::from_secs(1);

/// The reserve file.
#[derive(Debug)]
pub struct Reserve {
    path: PathBuf,
    /// The size that the file should have.
    bytes: AtomicUsize,
    /// See [`Reserve::is_given_up`].
    given_up: AtomicBool,
    /// When [`Reserve::restore_at_times`] last tried to create the file.
    tried_at: Mutex<Option<Instant>>,
}

/// True if the disk is full or the user's quota is used up.
fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

impl Reserve {
    /// Creates the file immediately, if there is space.
    pub fn new(data: &Path) -> Reserve {
        let reserve = Reserve {
            path: data.join("reserve"),
            bytes: AtomicUsize::new(RESERVE_BYTES),
            given_up: AtomicBool::new(false),
            tried_at: Mutex::default(),
        };
        reserve.restore();
        reserve
    }

    /// Does work that needs disk space; if the disk is full, deletes the file and tries once more.
    ///
    /// # Errors
    /// Errors from `work`.
    pub fn with<T>(&self, mut work: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        let result = work();
        if !result.as_ref().is_err_and(is_full) {
            return result;
        }
        let is_deleted = std::fs::remove_file(&self.path).is_ok();
        if !is_deleted {
            return result;
        }
        tracing::warn!("the disk is full: {} was deleted to free space", self.path.display());
        self.given_up.store(true, Ordering::Relaxed);
        work()
    }

    /// True from when the file was deleted, or could not be created, until it exists again. Meanwhile no message may be
    /// journaled, because the released space is only for work that frees more space.
    pub(crate) fn is_given_up(&self) -> bool {
        self.given_up.load(Ordering::Relaxed)
    }

    /// Like [`Reserve::restore`], but rate-limited, because each failed attempt fills the disk for a moment.
    pub(crate) fn restore_at_times(&self) {
        let mut tried_at = self.tried_at.lock();
        if tried_at.is_none_or(|at| at.elapsed() >= RESTORE_INTERVAL) {
            *tried_at = Some(Instant::now());
            self.restore();
        }
    }

    /// Grows the reserve, so that this many bytes can be written on a full disk.
    pub(crate) fn want(&self, bytes: u64) {
        let bytes = usize::try_from(bytes).unwrap_or(RESERVE_BYTES).clamp(RESERVE_BYTES, RESERVE_BYTES_MAX);
        // Never shrink: a state that was large once will be large again.
        let previous_bytes = self.bytes.fetch_max(bytes, Ordering::Relaxed);
        if previous_bytes < bytes {
            self.restore();
        }
    }

    /// Creates the file again. A partial file would not help, so an incomplete one is deleted.
    pub fn restore(&self) {
        let bytes = self.bytes.load(Ordering::Relaxed);
        let length = self.path.metadata().map_or(0, |file| file.len());
        let unfinished = self.path.with_extension("new");
        let mut has_full_size = length == bytes as u64;
        if !has_full_size {
            let written = std::fs::write(&unfinished, vec![0; bytes]);
            let renamed = written.and_then(|()| std::fs::rename(&unfinished, &self.path));
            has_full_size = renamed.is_ok();
        }
        let _ = std::fs::remove_file(&unfinished);
        // Keep a smaller file if a larger one does not fit.
        if has_full_size || length >= RESERVE_BYTES as u64 {
            self.given_up.store(false, Ordering::Relaxed);
        } else {
            let _ = std::fs::remove_file(&self.path);
            self.given_up.store(true, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_given_up_once_and_made_again() {
        let folder = tempfile::tempdir().unwrap();
        let reserve = Reserve::new(folder.path());
        let full = || io::Error::from(io::ErrorKind::StorageFull);
        let mut attempts = 0;
        let result = reserve.with(|| {
            attempts += 1;
            if attempts == 1 { Err(full()) } else { Ok(attempts) }
        });
        assert_eq!(result.unwrap(), 2);
        assert!(!folder.path().join("reserve").exists() && reserve.is_given_up());
        assert!(reserve.with(|| Err::<(), _>(full())).is_err());
        reserve.restore();
        assert!(!reserve.is_given_up());
        assert!(Reserve::new(&folder.path().join("nowhere")).is_given_up(), "no room from the start");
        assert_eq!(folder.path().join("reserve").metadata().unwrap().len(), RESERVE_BYTES as u64);
    }
}
