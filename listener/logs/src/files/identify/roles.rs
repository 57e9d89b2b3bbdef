//! Gives an entry to each file that has matched none, and decides its log and its [`Role`]: whether the file is read,
//! ignored, or a copy of a file that is read.
use super::{END, Identification, has_content};
use crate::files::content::{Position, Sample, is_start_of};
use crate::files::entry::{Entry, Role};
use crate::files::listing::{Candidate, Log};
use crate::files::names::{extended_log, extends_name, is_usual_rotation};
use crate::parse::Plan;
use metlog_model::rotation::originals;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::sync::Arc;

impl Identification<'_> {
    /// Adds an entry for a new file, unless it belongs to no log, or it is too early to decide the file's role.
    pub(super) fn add(&mut self, candidate: Candidate) {
        // A path that is followed for the first time has old files, which no log has missed.
        let may_be_missed = candidate.named.is_none_or(|log| self.is_known[log]);
        let missed_by = self.rotations.log_of(&candidate).filter(|log| may_be_missed && self.intact(*log).is_none());
        let Some(log) = missed_by.or(candidate.log()) else { return };
        let originals = originals(&candidate.path);
        let namesakes = originals.iter().filter_map(|original| self.by_name.get(original.file_name()?));
        let namesakes: Vec<usize> = namesakes.flatten().copied().collect();
        if self.waits_for_permission(&candidate, &namesakes) {
            return;
        }
        let role = match missed_by.or(candidate.rotation_of) {
            Some(log) => self.role_of_rotation(&candidate, log, missed_by.is_some()),
            None => self.role_elsewhere(&candidate, &namesakes),
        };
        let Some(role) = role else { return };
        let is_compressed = self.sample(&candidate, 0).is_ok_and(|start| start.is_compressed);
        // Old archives may be huge and rarely change again, so their inode is enough to recognise them.
        let needs_end = role == Role::Copy || (role == Role::Ignored && !is_compressed);
        let end = if needs_end { self.sample(&candidate, END).ok() } else { None };
        let position = end.map(|end| end.position()).unwrap_or_default();
        let heritage = if role == Role::Read { self.latest_plan(log) } else { Plan::default() };
        let log = self.logs[log].clone();
        let owner = if role == Role::Read { self.owner_of(&candidate) } else { None };
        let of_log = owner.as_ref().unwrap_or(&log).name.display();
        tracing::info!(file = %candidate.path.display(), log = %of_log, bytes = candidate.stamp.size, "{}", role.explanation());
        let found = Some(candidate);
        let entry = Entry { log, owner, role, position, heritage, is_compressed, found, ..Entry::default() };
        self.tracked.files.push(entry);
        self.join_family(self.tracked.files.len() - 1);
    }

    /// The [`Entry::owner`] of a named file that is about to be read. Adds a notice if only the file's age keeps it from
    /// the log whose name it extends.
    pub(super) fn owner_of(&mut self, file: &Candidate) -> Option<Log> {
        file.named?;
        if let Some(log) = extended_log(&file.path) {
            return Some(Log::resolve(&log));
        }
        let at =
            file.rotation_of.filter(|at| self.logs[*at].paths().iter().any(|log| extends_name(&file.path, log)))?;
        let log = &self.logs[at];
        if self.exists[at] {
            let notice = format!("read as a log of its own, because it is newer than {}", log.name.display());
            self.notices.push((file.path.clone(), notice));
            return None;
        }
        // A log may have no file from its rotation until its next line.
        self.followed.contains(&at).then(|| log.clone())
    }

    /// The latest plan (where lines have their time, level and text) of the files of `log`, for a new file to inherit.
    fn latest_plan(&self, log: usize) -> Plan {
        let last =
            self.family(log).filter(|entry| entry.latest_plan().is_some()).max_by_key(|entry| entry.place_in_log());
        last.and_then(Entry::latest_plan).cloned().unwrap_or_default()
    }

    /// The entries that are read for `log`.
    fn family(&self, log: usize) -> impl Iterator<Item = &Entry> {
        self.families[log].iter().map(|at| &self.tracked.files[*at])
    }

    /// The position in the live file of `log`, if that file shows that the log has not been rotated since the last
    /// scan: it still has what was read before then (`is_anchored`). A file that could not be sampled shows nothing.
    fn intact(&self, log: usize) -> Option<Position> {
        let is_lost_and_empty = |entry: &Entry| entry.found.is_none() && entry.position.offset == 0;
        let is_unchecked = |entry: &Entry| entry.found.as_ref().is_some_and(|found| self.denied.contains(&found.id));
        let may_have_left = |entry: &Entry| entry.is_current && (!is_live_file_of(entry, log) || is_unchecked(entry));
        if self.family(log).any(|entry| is_lost_and_empty(entry) || may_have_left(entry)) {
            return None;
        }
        self.family(log).find(|entry| entry.is_current && entry.is_anchored).map(|entry| entry.position)
    }

    /// Whether a new file may have lines that were already read for one of the logs that it is named after, its
    /// `namesakes`, and a denial prevents the comparison. The denial is then reported, and the file gets no entry yet.
    fn waits_for_permission(&mut self, candidate: &Candidate, namesakes: &[usize]) -> bool {
        if namesakes.is_empty() {
            return false;
        }

        let start = self.sample(candidate, 0).ok();
        // A permission that came during this scan was too late for the comparison with the known files.
        let is_denied = |file: &Candidate| self.denied.contains(&file.id) || denial(file).is_some();
        let is_hidden = is_denied(candidate);
        // Only its owner may read a file that is still being compressed.
        if is_hidden && candidate.uncompressed_path().is_some_and(|original| original.exists()) {
            return false;
        }

        let is_in_doubt = |entry: &&Entry| {
            // An open file is read to its end even after it was compressed and deleted.
            let gives_lines = entry.position.offset > 0 || entry.file.is_some();
            if is_hidden {
                return gives_lines && entry.found.as_ref().is_none_or(is_denied);
            }
            // The entry's file may have been copied and truncated, which only its own content would show.
            let starts_alike = start.as_ref().is_some_and(|start| start.starts_like(&entry.position));
            starts_alike && entry.found.as_ref().is_some_and(is_denied)
        };
        let doubts = namesakes.iter().filter_map(|log| Some((*log, self.family(*log).find(is_in_doubt)?)));
        let (logs, entries): (Vec<usize>, Vec<&Entry>) = doubts.unzip();
        let Some(entry) = entries.first() else { return false };

        let of_entry = || Some(format!("{}, so {} waits", denial(entry.found.as_ref()?)?, candidate.path.display()));
        let failure = denial(candidate).or_else(of_entry);
        self.failures.extend(failure);
        self.waiting.extend(logs);
        true
    }

    /// Decides whether a new named file is read, or is a copy of one of its `namesakes` in another directory, as with
    /// logrotate's `olddir` and `copytruncate`. `None` means that it is too early to tell.
    fn role_elsewhere(&mut self, candidate: &Candidate, namesakes: &[usize]) -> Option<Role> {
        if namesakes.is_empty() || candidate.log().is_some_and(|log| !self.is_known[log]) {
            return Some(Role::Read);
        }
        if candidate.stamp.size == 0 {
            return None;
        }
        let Ok(end) = self.sample(candidate, END) else { return Some(Role::Read) };
        self.compared.extend(namesakes);
        let original = namesakes.iter().find_map(|log| self.original_of(candidate, &end, *log));
        original.map_or(Some(Role::Read), |original| role_of_copy(original, &end))
    }

    /// Decides whether a new file that is named like a rotation of `log` is read, ignored or a copy. `None` means that
    /// it is too early to tell. `is_missed` says that the log has missed the file.
    fn role_of_rotation(&mut self, candidate: &Candidate, log: usize, is_missed: bool) -> Option<Role> {
        let family: Vec<Entry> = self.family(log).cloned().collect();
        self.compared.insert(log);
        let is_live = |entry: &Entry| is_live_file_of(entry, log);
        let is_named = candidate.named.is_some();
        let is_unfinished = self.is_being_compressed(candidate, &family);
        if !is_named && !self.is_known[log] {
            // A rotation that exists at a log's first scan is not read. The exception is an upgrade from version 1 of
            // the state file, which tracked only the file being read, so that later rotations are still unread.
            let modified = |entry: &Entry| entry.found.as_ref().map_or(entry.stamp, |found| found.stamp).modified;
            let precedes = |entry: &Entry| !is_live(entry) && modified(entry) <= candidate.stamp.modified;
            if !family.iter().any(|entry| !entry.imported.is_empty() && precedes(entry)) {
                return if is_unfinished { None } else { Some(Role::Ignored) };
            }
        }
        if candidate.stamp.size == 0 || is_unfinished {
            return None;
        }
        let end = self.sample(candidate, END);
        if let Ok(end) = &end
            && let Some(original) = self.original_of(candidate, end, log)
        {
            return role_of_copy(original, end);
        }
        let is_only_archived = !is_named && !self.exists[log] && family.is_empty();
        if is_only_archived && self.is_known_content(candidate, end.as_ref().ok()) {
            return Some(Role::Ignored);
        }
        let is_usual = self.logs[log].paths().iter().any(|path| is_usual_rotation(&candidate.path, path));
        match (end, self.intact(log)) {
            _ if is_named => Some(Role::Read),
            (Err(error), _) if error.kind() == ErrorKind::Unsupported => {
                self.notices.push((candidate.path.clone(), format!("skipped: {error}")));
                Some(Role::Ignored)
            }
            (Err(_), Some(_)) => None,
            // A file that starts like the live one is read: with a common header, a truncation may have been missed.
            (Ok(end), Some(live)) if !end.starts_like(&live) => Some(Role::Ignored),
            _ if is_missed || is_usual => Some(Role::Read),
            // A file such as `worker-1.log` may be another program's log, which the user has not asked for.
            (_, intact) => {
                if intact.is_none() && family.iter().all(|entry| entry.found.is_none() || is_live(entry)) {
                    let log = self.logs[log].name.display();
                    let notice =
                        format!("not read: no path matches it, and only its name suggests a rotation of {log}");
                    self.notices.push((candidate.path.clone(), notice));
                }
                Some(Role::Ignored)
            }
        }
    }

    /// Whether a new archive is a known file under another name or inode, given the archive's last bytes.
    fn is_known_content(&mut self, archive: &Candidate, end: Option<&Sample>) -> bool {
        let is_same_file = |entry: &Entry| entry.is_compressed && entry.stamp == archive.stamp && entry.found.is_none();
        if self.tracked.files.iter().any(is_same_file) {
            return true;
        }
        let Some(end) = end else { return false };
        let begins_alike = |entry: &&Entry| entry.position.offset > 0 && end.starts_like(&entry.position);
        let alike = Vec::from_iter(self.tracked.files.iter().filter(begins_alike).cloned());
        alike.iter().any(|entry| match entry.found {
            Some(_) => has_content(entry, &end.position()),
            None => self.sample_if_same(entry, archive).is_some(),
        })
    }

    /// Whether `candidate` is a compressed file that is still being written, because its original still exists. If
    /// the user has named the compressed file, this counts only if the original is read and has the same content.
    fn is_being_compressed(&self, candidate: &Candidate, family: &[Entry]) -> bool {
        let Some(original) = candidate.uncompressed_path().filter(|original| original.exists()) else { return false };
        if candidate.named.is_none() {
            return true;
        }
        let is_read = self.scope.log_at(&original).is_some() || family.iter().any(|entry| entry.path() == original);
        is_read && !self.differs(candidate, File::open(original).map(Arc::new))
    }

    /// The entry of `log` whose file `candidate` is a copy of, given the candidate's last bytes. The original must be
    /// live or unlisted, be no younger than the copy, and have the copy's content.
    fn original_of(&self, candidate: &Candidate, end: &Sample, log: usize) -> Option<&Entry> {
        let is_named = candidate.named.is_some();
        self.family(log).find(|entry| {
            (is_live_file_of(entry, log) || entry.found.is_none())
                // Comparing the starts first saves opening the files of most logs.
                && (entry.position.offset == 0 || end.starts_like(&entry.position))
                && entry.found.as_ref().map_or(entry.id, |found| found.id).created <= candidate.id.created
                && has_content(entry, &end.position())
                && !(is_named && entry.open().is_some_and(|original| self.differs(candidate, original)))
        })
    }

    /// Whether `copy` is certainly not a copy of `original`. Returns false while either file is being moved, which
    /// leaves the decision to the next scan.
    fn differs(&self, copy: &Candidate, original: io::Result<Arc<File>>) -> bool {
        let (Ok(copy), Ok(original)) = (copy.open(), original) else { return false };
        match is_start_of(&copy, &original, self.compared_bytes) {
            Ok(is_copy) => !is_copy,
            Err(error) => matches!(error.kind(), ErrorKind::Unsupported | ErrorKind::InvalidInput),
        }
    }
}

/// The failure to report if a file may not be read.
fn denial(file: &Candidate) -> Option<String> {
    let error = file.open().err().filter(|error| error.kind() == ErrorKind::PermissionDenied)?;
    Some(format!("{}: {error}", file.path.display()))
}

/// The role of a copy of the file of `original`, given the copy's last bytes. Until the original has been read that
/// far, it could be truncated unnoticed, leaving only the copy, so it is too early to tell.
fn role_of_copy(original: &Entry, end: &Sample) -> Option<Role> {
    (original.position.offset >= end.offset).then_some(Role::Copy)
}

/// Whether the entry has matched the file that the path of `log` leads to.
fn is_live_file_of(entry: &Entry, log: usize) -> bool {
    entry.found.as_ref().is_some_and(|found| found.named == Some(log))
}
