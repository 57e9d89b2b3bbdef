//! Decides whether a last line without a newline may still be completed, however long its file has been quiet.
//!
//! A program that buffers its output leaves half a line in the file until its buffer fills again, which can take hours.
use super::entry::Entry;
use std::collections::HashSet;
use std::fs::DirEntry;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// The usual buffers are multiples of this size.
pub(super) const BUFFER_BYTES: u64 = 4_096;
/// A file whose size suggests buffered output counts as abandoned after this long without a write.
const BUFFER_WAIT: Duration = Duration::from_secs(3_600);
/// How long the list of open files is cached.
const LIST_AGAIN_AFTER: Duration = Duration::from_secs(5);
/// The owner's write bit in the mode of a `/proc/PID/fd` link, which is set if the descriptor is open for writing.
const WRITABLE: u32 = 0o200;

/// A cached list of the files that are open for writing, in the processes that this user may inspect.
#[derive(Debug, Default)]
pub(super) struct Writers {
    /// `None` until the list is needed.
    paths: Option<HashSet<PathBuf>>,
    /// When the list was last discarded.
    expired_at: Option<Instant>,
}

impl Writers {
    /// Discards the cached list if it is too old.
    pub(super) fn expire(&mut self, now: Instant) {
        if self.expired_at.is_none_or(|at| now.duration_since(at) >= LIST_AGAIN_AFTER) {
            *self = Writers { paths: None, expired_at: Some(now) };
        }
    }

    /// The reason to expect more output in the entry's file, or `None` if no more is expected.
    pub(crate) fn reason_to_wait(&mut self, entry: &Entry) -> Option<&'static str> {
        let open_paths = self.paths.get_or_insert_with(open_for_writing);
        if open_paths.contains(entry.path()) {
            return Some("a program still has the file open");
        }
        // Only root sees other users' processes, so also look for signs of buffered output.
        let modified = UNIX_EPOCH + Duration::from_secs(entry.stamp.modified.0.max(0).unsigned_abs());
        let is_recent = SystemTime::now().duration_since(modified).unwrap_or_default() < BUFFER_WAIT;
        let is_buffered = entry.grew_by_buffers || entry.stamp.size.is_multiple_of(BUFFER_BYTES);
        (entry.is_current && is_recent && is_buffered).then_some("it ends where a program's buffer would")
    }
}

/// The paths of the files that are open for writing, from the links `/proc/PID/fd/N`. Errors are ignored.
fn open_for_writing() -> HashSet<PathBuf> {
    // The entries of a directory, without those that cannot be read.
    let list = |directory: PathBuf| directory.read_dir().into_iter().flatten().flatten();
    let is_writable =
        |link: &DirEntry| link.metadata().is_ok_and(|metadata| metadata.permissions().mode() & WRITABLE != 0);
    let descriptors = list("/proc".into()).flat_map(|process| list(process.path().join("fd")));
    descriptors.filter(is_writable).filter_map(|link| link.path().read_link().ok()).collect()
}
