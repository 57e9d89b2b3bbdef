//! Tells whether a last line without a newline may still be completed, however long its file has been quiet.
//!
//! A program that buffers its output leaves half a line in the file until its buffer is full again, which can take hours.
use super::entry::Entry;
use std::collections::HashSet;
use std::fs::DirEntry;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// The usual buffers are multiples of this size.
pub const BUFFER_BYTES: u64 = 4_096;
/// A file that ends where a buffer would is taken for abandoned after this long.
const BUFFER_WAIT: Duration = Duration::from_secs(3_600);
/// How long the list of open files is used.
const LIST_AGAIN_AFTER: Duration = Duration::from_secs(5);
/// In the mode of a descriptor's link.
const WRITABLE: u32 = 0o200;

/// The files that are open for writing, as far as this user may see.
#[derive(Debug, Default)]
pub struct Writers {
    paths: Option<HashSet<PathBuf>>,
    expired_at: Option<Instant>,
}

impl Writers {
    /// Forgets the list if it is old.
    pub fn expire(&mut self, now: Instant) {
        if self.expired_at.is_none_or(|at| now.duration_since(at) >= LIST_AGAIN_AFTER) {
            *self = Writers { paths: None, expired_at: Some(now) };
        }
    }

    /// Why more is expected in this file, if it is.
    pub fn reason_to_wait(&mut self, entry: &Entry) -> Option<&'static str> {
        if self.paths.get_or_insert_with(open_for_writing).contains(entry.path()) {
            return Some("a program still has the file open");
        }
        // Other users' programs are hidden, unless this is root.
        let modified = UNIX_EPOCH + Duration::from_secs(entry.stamp.modified.0.max(0).unsigned_abs());
        let is_recent = SystemTime::now().duration_since(modified).unwrap_or_default() < BUFFER_WAIT;
        let is_buffered = entry.grew_by_buffers || entry.stamp.size.is_multiple_of(BUFFER_BYTES);
        (entry.is_current && is_recent && is_buffered).then_some("it ends where a program's buffer would")
    }
}

fn open_for_writing() -> HashSet<PathBuf> {
    let list = |directory: PathBuf| directory.read_dir().into_iter().flatten().flatten();
    let is_writable = |link: &DirEntry| link.metadata().is_ok_and(|it| it.permissions().mode() & WRITABLE != 0);
    let descriptors = list("/proc".into()).flat_map(|process| list(process.path().join("fd")));
    descriptors.filter(is_writable).filter_map(|link| link.path().read_link().ok()).collect()
}
