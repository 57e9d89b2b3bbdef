//! Remembers which paths and patterns have been scanned, because `start_at` applies only to a log's first scan, and the
//! rotations that exist by then are not read.
//!
//! What was denied does not count as scanned. A pattern may reach a directory that stays closed, such as `lost+found`,
//! so the pattern as a whole counts as scanned, except for the paths that have been *closed* since its first scan.
use super::Follower;
use super::inputs::{MATCHING, Watched, has_wildcard};
use super::listing::is_denied;
use super::unsettled::Unsettled;
use std::collections::HashSet;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

/// Separates a pattern from one of its closed paths, which are stored among the scanned ones. No path has a NUL.
const SEPARATOR: char = '\0';

/// Stored among the scanned paths once a scan has looked for logs that exist only compressed. In a state without it,
/// such files have no entries, however old they are.
const ARCHIVED_LOGS: &str = "archived logs";

/// A directory or a link that a pattern has never been allowed to search.
struct Closed {
    pattern: PathBuf,
    path: PathBuf,
}

impl Closed {
    fn from_stored(stored: &Path) -> Option<Closed> {
        let (pattern, path) = stored.to_str()?.split_once(SEPARATOR)?;
        Some(Closed { pattern: pattern.into(), path: path.into() })
    }

    fn to_stored(&self) -> PathBuf {
        format!("{}{SEPARATOR}{}", self.pattern.display(), self.path.display()).into()
    }

    /// The indexes of the logs that the pattern has found under the path, which shows that the path is open now.
    fn logs(&self, watched: &Watched) -> Vec<usize> {
        let resolved = self.path.canonicalize().unwrap_or_else(|_| self.path.clone());
        let is_under = |at: &usize| {
            watched.reasons[*at].pattern.as_ref() == Some(&self.pattern)
                && watched.logs[*at].paths().iter().any(|path| path.starts_with(&resolved))
        };
        if is_denied(&self.path) { Vec::new() } else { (0..watched.logs.len()).filter(is_under).collect() }
    }
}

impl Follower {
    /// For each log, whether it or its pattern has been scanned before.
    pub(super) fn known_logs(&self) -> Vec<bool> {
        // An entry from a state file of version 1 does not show that its log's rotations have been seen.
        let entries = self.tracked.files.iter().filter(|entry| entry.imported.is_empty());
        let known = entries.flat_map(|entry| entry.log.paths()).chain(&self.tracked.logs);
        let known: HashSet<_> = known.map(|path| path.as_os_str()).collect();
        let opened: HashSet<usize> = self.closed().iter().flat_map(|closed| closed.logs(&self.watched)).collect();
        let knows_archived_logs = self.tracked.logs.contains(Path::new(ARCHIVED_LOGS));
        let mut is_known = Vec::new();
        for (at, (log, reason)) in self.watched.logs.iter().zip(&self.watched.reasons).enumerate() {
            let is_new_to_pattern = opened.contains(&at) || (reason.is_archived && !knows_archived_logs);
            let pattern = reason.pattern.as_ref().filter(|_| !is_new_to_pattern);
            is_known.push(log.paths().into_iter().chain(pattern).any(|path| known.contains(path.as_os_str())));
        }
        is_known
    }

    /// Records the logs and patterns as scanned, as far as they could be searched.
    pub(super) fn remember_scanned(&mut self, is_known: &[bool], unsettled: &Unsettled) {
        for closed in self.closed() {
            let has_opened = !is_denied(&closed.path) && !is_unlisted(&closed.path);
            if has_opened || !closed.logs(&self.watched).is_empty() {
                self.tracked.logs.remove(&closed.to_stored());
                self.note_closed(&closed.pattern, &closed.path);
            }
        }
        for (_, pattern) in self.watched.patterns.clone() {
            self.tracked.logs.insert(ARCHIVED_LOGS.into());
            if !self.tracked.logs.contains(&pattern) {
                self.note_closed(&pattern, Path::new(""));
                self.tracked.logs.insert(pattern);
            }
        }
        for ((log, reason), is_known) in self.watched.logs.iter().zip(&self.watched.reasons).zip(is_known) {
            if reason.pattern.is_none() && !unsettled.has(&log.name) && (*is_known || !is_denied(&log.name)) {
                self.tracked.logs.extend(log.paths().into_iter().cloned());
            }
        }
    }

    fn closed(&self) -> Vec<Closed> {
        self.tracked.logs.iter().filter_map(|stored| Closed::from_stored(stored)).collect()
    }

    /// Records the paths under `root` that the pattern may not search.
    fn note_closed(&mut self, pattern: &Path, root: &Path) {
        for path in closed_paths(pattern).into_iter().filter(|path| path.starts_with(root)) {
            self.tracked.logs.insert(Closed { pattern: pattern.to_owned(), path }.to_stored());
        }
    }
}

/// The directories and links at which the search for a pattern is denied. Each leading part of the pattern is expanded
/// by itself, because `glob` reports no denial for a name without a wildcard.
fn closed_paths(pattern: &Path) -> Vec<PathBuf> {
    let mut closed = Vec::new();
    // Whether the pattern goes on with a wildcard, for which a directory must be listed.
    let mut needs_listing = false;
    for part in pattern.ancestors() {
        for found in glob::glob_with(&part.to_string_lossy(), MATCHING).into_iter().flatten() {
            match found {
                Ok(path) if is_denied(&path) || (needs_listing && is_unlisted(&path)) => closed.push(path),
                Err(error) if error.error().kind() == ErrorKind::PermissionDenied => closed.push(error.path().into()),
                _ => (),
            }
        }
        needs_listing = part.file_name().is_some_and(|name| has_wildcard(&name.to_string_lossy()));
    }
    closed
}

/// Whether permission is missing to list a directory.
fn is_unlisted(path: &Path) -> bool {
    path.read_dir().is_err_and(|error| error.kind() == ErrorKind::PermissionDenied)
}
