//! Matches the files on disk with the known entries: first by inode, then by content. Unmatched files are new.
//!
//! ```text
//! rename         app.log -> app.log.1        same inode and content: the entry follows the file
//! copytruncate   app.log copied, emptied     the inode's content differs: the entry moves to the copy
//! compress       app.log.1 -> app.log.1.gz   new inode, same content: the entry moves to the archive
//! ```
//!
//! An inode counts only if the content matches too, because files are truncated and inode numbers reused. Content alone
//! counts only once the original is gone, because different logs can be identical.
//!
//! **The rule.** A file that a path or pattern matches belongs to another log only if its inode or content was seen
//! under that log's path, if that log has `missed` the file, or if the file extends the name of a live log beside it
//! and is no newer. Any other such file is a log of its own.
//!
//! An [`Entry`] records a file from earlier scans, and a [`Candidate`] is a file that this scan found. A log is given
//! by its index. The file at that path is *named*, and also *live* unless it is named like another log's rotation. The
//! entry whose file was at that path in the last scan is *current*. A log's *family* is the entries that are read for
//! that log. A [`Stamp`] is a file's size and modification time. A [`Sample`] is a file's first bytes and the bytes
//! before an offset; a [`Position`] is an offset with the checksums of that sample.
mod roles;

use super::content::{Position, Sample, is_start_of};
use super::entry::{Entry, Role, Tracked};
use super::listing::{Candidate, FileId, Log, Stamp};
use super::missed::Rotations;
use super::names::{are_related, is_named_after, is_usual_rotation, looks_rotated};
use super::writers::BUFFER_BYTES;
use metlog_model::rotation::originals;
use std::collections::{HashMap, HashSet};
use std::ffi::OsStr;
use std::io;
use std::path::{Path, PathBuf};

/// How much of a copy is compared with its original while following files, when every scan may repeat the comparison.
const COMPARED_BYTES: u64 = 64 << 10;

/// The offset at which to take a sample of the end of a file, whatever its size.
const END: u64 = u64::MAX;

/// Samples of compressed files, which are expensive to take, by file, stamp and offset.
pub(super) type Cache = HashMap<(FileId, Stamp, u64), Sample>;

/// The file that matches an entry, and the sample for the entry's new position, or `None` to keep the old position.
type Match = (Candidate, Option<Sample>);

/// Maps the name and the link target of each log to the log's index.
pub(super) struct Scope<'l>(HashMap<&'l OsStr, usize>);

impl<'l> Scope<'l> {
    pub(super) fn new(logs: &'l [Log]) -> Scope<'l> {
        // Go backwards, so that the first of several logs with the same path wins.
        let paths = logs.iter().enumerate().rev().flat_map(|(at, log)| log.paths().map(|path| (path.as_os_str(), at)));
        Scope(paths.collect())
    }

    pub(crate) fn log_of(&self, entry: &Entry) -> Option<usize> {
        entry.log.paths().into_iter().find_map(|path| self.log_at(path))
    }

    fn log_at(&self, path: &Path) -> Option<usize> {
        self.0.get(path.as_os_str()).copied()
    }
}

/// The result of identifying the files of one scan.
pub(super) struct Identified {
    pub tracked: Tracked,
    /// Notices for the user, each with the path of the file or log that it concerns.
    pub notices: Vec<(PathBuf, String)>,
    /// The files that were truncated during the scan. The results for these files are not valid.
    pub truncated: Vec<Candidate>,
    /// Why some new files could not be compared with the files that they may be copies of.
    pub failures: Vec<String>,
    /// Whether a file that was read has been found nowhere.
    pub has_losses: bool,
}

/// The working state while the files of one scan are identified.
pub(crate) struct Identification<'s> {
    logs: &'s [Log],
    /// For each log, whether it has been scanned before. The rotations of a new log are not read.
    is_known: &'s [bool],
    scope: Scope<'s>,
    cache: &'s mut Cache,
    /// How much of a file that the user named is compared before it counts as a copy.
    compared_bytes: u64,
    tracked: Tracked,
    /// The files that have no entry yet, by their device and inode numbers.
    unclaimed: HashMap<(u64, u64), Candidate>,
    /// The files that no inode has matched, by path: the file at that path, and its rotations.
    by_path: HashMap<PathBuf, Vec<(u64, u64)>>,
    /// All rotations and compressed files that no inode has matched.
    archives: Vec<(u64, u64)>,
    /// The files that were copies at the last scan.
    copies: HashSet<(u64, u64)>,
    /// For each log, the indexes of its entries with [`Role::Read`].
    families: Vec<Vec<usize>>,
    /// The logs for which a new rotation was compared with the live file.
    compared: HashSet<usize>,
    /// For each log, whether its path leads to a file.
    exists: Vec<bool>,
    /// The logs that have been scanned before, by the file names in their paths.
    by_name: HashMap<&'s OsStr, Vec<usize>>,
    /// The logs that had entries before this scan.
    followed: HashSet<usize>,
    /// The starts of the named files that no inode has matched. Taken once an entry needs them.
    starts: Option<Vec<(FileId, Sample)>>,
    rotations: Rotations,
    /// The logs whose lost files may be among the new files that cannot be read yet.
    waiting: HashSet<usize>,
    /// The files of which this scan was not allowed to take a sample.
    denied: HashSet<FileId>,
    failures: Vec<String>,
    notices: Vec<(PathBuf, String)>,
}

impl<'s> Identification<'s> {
    /// Matches `candidates` with the entries in `tracked`, and adds entries for new files. With `compares_wholly`,
    /// a named file is compared in full before it counts as a copy.
    pub(super) fn run(
        logs: &'s [Log],
        is_known: &'s [bool],
        candidates: &[Candidate],
        mut tracked: Tracked,
        cache: &'s mut Cache,
        compares_wholly: bool,
    ) -> Identified {
        for entry in &mut tracked.files {
            entry.found = None;
            entry.is_unsettled = false;
        }
        // The furthest positions choose first: an entry that has read only a header would match other files too.
        tracked.files.sort_by_key(|entry| std::cmp::Reverse(entry.position.offset));
        let unclaimed = candidates.iter().map(|candidate| (candidate.id.number(), candidate.clone())).collect();
        let copies = tracked.files.iter().filter(|entry| entry.role == Role::Copy);
        let copies = copies.map(|entry| entry.id.number()).collect();
        let mut exists = vec![false; logs.len()];
        for log in candidates.iter().filter_map(|candidate| candidate.named) {
            exists[log] = true;
        }
        let scope = Scope::new(logs);
        let followed = tracked.files.iter().filter_map(|entry| scope.log_of(entry)).collect();
        let mut this = Identification {
            logs,
            is_known,
            scope,
            cache,
            compared_bytes: if compares_wholly { u64::MAX } else { COMPARED_BYTES },
            tracked,
            unclaimed,
            by_path: HashMap::new(),
            archives: Vec::new(),
            copies,
            families: vec![Vec::new(); logs.len()],
            compared: HashSet::new(),
            exists,
            by_name: HashMap::new(),
            followed,
            starts: None,
            rotations: Rotations::default(),
            waiting: HashSet::new(),
            denied: HashSet::new(),
            failures: Vec::new(),
            notices: Vec::new(),
        };
        this.match_entries(&[Role::Read, Role::Ignored], Self::match_inode);
        for at in 0..this.tracked.files.len() {
            this.follow_skip(at);
        }
        this.index_unclaimed();
        // A copy takes over from its original once that is truncated, so originals choose first.
        this.match_entries(&[Role::Read], Self::match_content);
        this.match_entries(&[Role::Read], Self::match_shorter_copy);
        this.match_entries(&[Role::Copy], Self::match_inode);
        this.match_entries(&[Role::Ignored, Role::Copy], Self::match_content);
        for at in 0..this.tracked.files.len() {
            this.join_family(at);
        }
        for candidate in live_then_oldest(this.unclaimed.values()) {
            this.add(candidate);
        }
        this.finish(candidates)
    }

    /// Indexes the unclaimed files by path. When thousands of files are rotated at once, comparing each entry with all
    /// of them would be too slow.
    fn index_unclaimed(&mut self) {
        for (number, candidate) in &self.unclaimed {
            for path in originals(&candidate.path).into_iter().chain([candidate.path.clone()]) {
                self.by_path.entry(path).or_default().push(*number);
            }
            if candidate.is_archive() {
                self.archives.push(*number);
            }
        }
        if self.unclaimed.is_empty() {
            return;
        }
        let logs = self.logs;
        for (at, log) in logs.iter().enumerate().filter(|(at, _)| self.is_known[*at]) {
            let names: HashSet<_> = log.paths().into_iter().filter_map(|path| path.file_name()).collect();
            for name in names {
                self.by_name.entry(name).or_default().push(at);
            }
        }
    }

    /// Adds the entry `at` to the family of its log, if its file is read.
    fn join_family(&mut self, at: usize) {
        let entry = &self.tracked.files[at];
        if entry.role != Role::Read {
            return;
        }
        let log = self.scope.log_of(entry);
        if let Some(log) = log {
            self.families[log].push(at);
        }
        // Only new files are compared with the known rotations.
        if !self.unclaimed.is_empty()
            && let Some(found) = entry.found.as_ref().filter(|found| found.path != entry.log.target)
            && let Some(log) = log.or(found.rotation_of)
        {
            self.rotations.add(log, &self.logs[log].target, found);
        }
    }

    /// Keeps `start_at` from skipping new lines, if the file of the entry `at` was rotated before any of it could be
    /// read. Nothing is known of that file's content, so the skip moves to the oldest new rotation that can have it.
    fn follow_skip(&mut self, at: usize) {
        let entry = &self.tracked.files[at];
        // A compressed file is skipped whole, up to `END`, and is not written to again.
        let Some(skip) = entry.previous.skipped.filter(|skip| (1..END).contains(&skip.until)) else { return };
        let is_renamed = entry.found.as_ref().is_some_and(|found| found.path != entry.log.target);
        let is_deleted_but_open = entry.found.is_none() && entry.file.is_some();
        if entry.position.offset > 0 || entry.is_compressed || is_renamed || is_deleted_but_open {
            return;
        }
        let copies = self.unclaimed.values().filter(|file| {
            // A compressor may round the modification time down to seconds.
            file.stamp.modified.0 >= entry.stamp.modified.0
                && (file.stamp.size >= skip.until || file.uncompressed_path().is_some())
                && is_usual_rotation(&file.path, &entry.log.target)
                && file.rotation_of.is_none_or(|log| !self.is_namesake(log, entry))
        });
        let copy = copies.min_by_key(|file| (file.stamp.modified, &file.path)).cloned();
        // A copy whose original still has the same content is only a backup so far.
        let copy = copy.filter(|copy| !entry.found.as_ref().is_some_and(|found| begins_with(found, copy)));
        let entry = &mut self.tracked.files[at];
        if let Some(copy) = copy {
            let cause = "it was rotated before it could be read";
            let notice =
                format!("{cause}, so start_at skips the first {} bytes of {}", skip.until, copy.path.display());
            self.notices.push((entry.log.name.clone(), notice));
            self.unclaimed.remove(&copy.id.number());
            self.unclaimed.extend(entry.found.replace(copy).map(|live| (live.id.number(), live)));
            entry.file = None;
        } else if entry.found.as_ref().is_some_and(|found| found.stamp.size < skip.until) {
            entry.previous.skipped = None;
        } else if entry.file.is_none()
            && entry.lines == 0
            && let Some(found) = &entry.found
            && (found.stamp.size != skip.until || found.stamp != entry.stamp)
            && found.open().is_ok()
        {
            let cause =
                format!("it changed before it could be read, and start_at skips its first {} bytes", skip.until);
            let notice = format!("{cause}: if it was truncated meanwhile, the new lines among them are lost");
            self.notices.push((entry.log.name.clone(), notice));
        }
    }

    /// Whether `log` is followed apart from the log of the entry, but has the same file name.
    fn is_namesake(&self, log: usize, entry: &Entry) -> bool {
        self.followed.contains(&log)
            && self.scope.log_of(entry) != Some(log)
            && self.logs[log].target.file_name() == entry.log.target.file_name()
    }

    /// The new files that a path or pattern has found anywhere, and that begin like the file of the entry.
    fn copies_elsewhere(&mut self, entry: &Entry) -> Vec<Candidate> {
        // If nothing has been read, only the entry's open file can show what the content was.
        let position = match &entry.file {
            Some(file) if entry.position.offset == 0 => Sample::take(file, END).unwrap_or_default().position(),
            _ => entry.position,
        };
        if entry.role != Role::Read || position.offset == 0 || self.scope.log_of(entry).is_none() {
            return Vec::new();
        }
        let starts = self.starts.take().unwrap_or_else(|| self.take_starts());
        let alike = starts.iter().filter(|(_, start)| start.starts_like(&position));
        let copies = live_then_oldest(alike.filter_map(|(id, start)| {
            let file = self.unclaimed.get(&id.number())?;
            if entry.log.paths().iter().any(|path| is_named_after(&file.path, path)) {
                return file.rotation_of.is_none_or(|log| !self.is_namesake(log, entry)).then_some(file);
            }
            // Under any other name, a file that is not compressed may as well be a new log with the same banner.
            let has_just_gone = entry.missing_since.is_none();
            let has_new_path = file.named.is_some_and(|log| !self.followed.contains(&log));
            (has_just_gone && has_new_path && start.is_compressed).then_some(file)
        }));
        self.starts = Some(starts);
        copies
    }

    fn take_starts(&mut self) -> Vec<(FileId, Sample)> {
        let named = live_then_oldest(self.unclaimed.values().filter(|file| file.named.is_some()));
        named.iter().filter_map(|file| Some((file.id, self.sample(file, 0).ok()?))).collect()
    }

    /// The unclaimed files that may be the entry's file under a new inode. Those in its own directory come first.
    fn possible_copies(&mut self, entry: &Entry) -> Vec<Candidate> {
        let paths = entry.log.paths();
        // The log's rotations qualify. The file at the log's own path qualifies only for the current entry.
        let own = paths.iter().filter_map(|path| self.by_path.get(*path)).flatten();
        let own = own.filter_map(|number| self.unclaimed.get(number)).filter(|candidate| {
            !paths.contains(&&candidate.path) || (entry.is_current && candidate.path == entry.log.target)
        });
        // If the user named a rotation as a log, later rotations have changed its number.
        let is_rotation = paths.iter().any(|path| !originals(path).is_empty());
        let archives: &[(u64, u64)] = if is_rotation { &self.archives } else { &[] };
        let others = archives.iter().filter_map(|number| self.unclaimed.get(number));
        let related = others.filter(|other| paths.iter().any(|path| are_related(path, &other.path)));
        let mut copies = live_then_oldest(own.chain(related));
        copies.extend(self.copies_elsewhere(entry));
        copies
    }

    /// Calls `find` for each unmatched entry with one of the `roles`, and stores the result in the entry's `found`.
    fn match_entries(&mut self, roles: &[Role], find: fn(&mut Self, &Entry) -> Option<Match>) {
        for at in 0..self.tracked.files.len() {
            let entry = &self.tracked.files[at];
            if entry.found.is_some() || !roles.contains(&entry.role) {
                continue;
            }
            let entry = entry.clone();
            let Some((candidate, sample)) = find(self, &entry) else { continue };
            self.unclaimed.remove(&candidate.id.number());
            let entry = &mut self.tracked.files[at];
            if !entry.id.is(candidate.id) {
                tracing::info!(file = %candidate.path.display(), log = %entry.log.name.display(), offset = entry.position.offset, "a file is known by its content");
                entry.file = None;
            }
            if let Some(sample) = sample {
                entry.verified = candidate.is_settled.then_some(candidate.stamp);
                entry.position = sample.position();
                entry.is_compressed = sample.is_compressed;
                entry.is_complete = false;
            }
            entry.found = Some(candidate);
        }
    }

    /// Finds the file that has the entry's inode, and still has the content that was read.
    fn match_inode(&mut self, entry: &Entry) -> Option<Match> {
        let candidate = self.unclaimed.get(&entry.id.number()).filter(|found| found.id.is(entry.id))?.clone();
        // `verified` is the stamp at which the content was last compared. An unchanged file needs no new sample.
        let is_verified = entry.verified == Some(candidate.stamp);
        if entry.stamp == candidate.stamp && (is_verified || entry.is_compressed || entry.role != Role::Read) {
            return Some((candidate, None));
        }
        // A named file that began like another log may be a log of its own after all, so each change is compared anew.
        if entry.role == Role::Copy && candidate.named.is_some() {
            return None;
        }
        // With neither content nor a creation time to compare, any file that reuses the inode number would match.
        let is_certain = entry.position.offset > 0 || (entry.role == Role::Read && entry.id.created.is_some());
        if !is_certain && (entry.role != Role::Read || candidate.log().is_none()) {
            return None;
        }
        match self.sample(&candidate, entry.position.offset) {
            Ok(sample) if !sample.matches(&entry.position) => None,
            Ok(sample) if entry.role == Role::Read => Some((candidate, Some(sample))),
            Ok(_) => {
                let end = self.sample(&candidate, END).ok();
                Some((candidate, end))
            }
            // Reading the file will report the error.
            Err(_) => Some((candidate, None)),
        }
    }

    /// Finds a file with another inode that has the entry's content: a copy, or a compressed rotation.
    fn match_content(&mut self, entry: &Entry) -> Option<Match> {
        let mut candidates = self.possible_copies(entry);
        // Try known copies last: an earlier backup has less of the file than the copy that a rotation made.
        candidates.sort_by_key(|file| (!may_be_rotation(file, entry), self.copies.contains(&file.id.number())));
        candidates.into_iter().find_map(|candidate| {
            let sample = self.sample_if_same(entry, &candidate)?;
            Some((candidate, Some(sample)))
        })
    }

    /// The sample for the entry's position in `candidate`, if that file has the entry's content.
    fn sample_if_same(&mut self, entry: &Entry, candidate: &Candidate) -> Option<Sample> {
        // Checking the start first is cheaper than decompressing the whole file.
        let start = self.sample(candidate, 0).ok()?;
        // If nothing has been read, only the entry's open file can show what the content was.
        if entry.position.offset == 0 && entry.file.is_none() {
            return None;
        }
        if entry.position.offset == 0 {
            let end = self.sample(candidate, END).ok()?;
            return (end.offset > 0 && has_content(entry, &end.position())).then_some(start);
        }
        if !start.starts_like(&entry.position) {
            return None;
        }
        let offset = if entry.role == Role::Read { entry.position.offset } else { END };
        self.sample(candidate, offset).ok().filter(|sample| sample.matches(&entry.position))
    }

    /// Finds a copy that ends before the entry's position, and so has nothing new. This happens if lines are written
    /// and read between the copy and the truncation.
    fn match_shorter_copy(&mut self, entry: &Entry) -> Option<Match> {
        // The entry's inode is still there, but has not matched, so its file was truncated.
        let same_inode = self.unclaimed.get(&entry.id.number())?;
        if !entry.is_current || !same_inode.id.is(entry.id) {
            return None;
        }
        self.possible_copies(entry).into_iter().filter(|file| may_be_rotation(file, entry)).find_map(|candidate| {
            let end = self.sample(&candidate, entry.position.offset).ok()?;
            (end.offset < entry.position.offset && end.starts_like(&entry.position)).then_some((candidate, Some(end)))
        })
    }

    /// Updates the matched entries, drops or reports the lost ones, and checks for truncations during the scan.
    fn finish(mut self, candidates: &[Candidate]) -> Identified {
        let mut truncated = Vec::new();
        let mut has_losses = false;
        let listed: HashSet<_> = candidates.iter().map(|candidate| candidate.id.number()).collect();
        let moved_to = self
            .tracked
            .files
            .iter()
            .filter_map(|entry| entry.found.as_ref().filter(|file| file.path != entry.log.target));
        let moved_to: HashSet<PathBuf> = moved_to.map(|file| file.path.clone()).collect();
        for mut entry in std::mem::take(&mut self.tracked.files) {
            if let Some(found) = entry.found.clone() {
                if self.was_truncated(&entry, &found) {
                    truncated.push(found.clone());
                }
                self.update(&mut entry, &found);
            } else if has_content(&entry, &entry.position) && !listed.contains(&entry.id.number()) {
                // The file was deleted or moved away, but is still open, and so can be read to its end.
                let stamp =
                    entry.file.as_ref().and_then(|file| file.metadata().ok()).map(|now| Stamp::from_metadata(&now));
                set_stamp(&mut entry, stamp);
                entry.is_current = false;
            } else if self.scope.log_of(&entry).is_some_and(|log| self.exists[log] && !self.waiting.contains(&log)) {
                // A file counts as lost only once its log exists again: until then, the volume may just be unmounted.
                has_losses |= entry.role == Role::Read;
                self.report_loss(entry, &moved_to);
                continue;
            } else {
                entry.file = None;
            }
            self.tracked.files.push(entry);
        }
        Identified { tracked: self.tracked, notices: self.notices, truncated, failures: self.failures, has_losses }
    }

    /// Adds a notice about a lost file, if lines may have been lost with the file. `moved_to` has the paths at which
    /// rotated files were found.
    fn report_loss(&mut self, entry: Entry, moved_to: &HashSet<PathBuf>) {
        // Only a rotation that takes its place shows that a file such as log4j2's `app-1.log` was no live log.
        let is_displaced = moved_to.contains(&entry.log.target);
        let is_log_of = |path: &PathBuf| {
            self.scope.log_at(path).is_some() && (is_displaced || is_usual_rotation(&entry.log.name, path))
        };
        let is_rotation = originals(&entry.log.name).iter().any(is_log_of);
        let was_live = entry.is_current && !is_rotation;
        let offset = entry.position.offset;
        if entry.role == Role::Read && offset > 0 && (was_live || entry.has_unread()) {
            let cause = "the file was truncated or replaced, and no copy was found";
            let notice = format!("{cause}: any data after byte {offset} is lost");
            self.notices.push((entry.log.name, notice));
        }
    }

    /// Whether the entry's live file has lost its content since it was matched. A file whose stamp was verified is
    /// sampled again only if a new rotation was compared with it.
    fn was_truncated(&mut self, entry: &Entry, found: &Candidate) -> bool {
        let is_compared = found.named.is_some_and(|log| self.compared.contains(&log));
        let needs_check = is_compared || entry.verified != Some(found.stamp);
        if !needs_check || entry.role != Role::Read || found.named.is_none() || entry.is_compressed {
            return false;
        }
        self.sample(found, entry.position.offset).is_ok_and(|sample| !sample.matches(&entry.position))
    }

    /// Updates an entry from the file that it has matched. A file that was not read starts to be read once it is named,
    /// unless it is a copy with the name of a rotation.
    fn update(&mut self, entry: &mut Entry, found: &Candidate) {
        if let Some(log) = found.named {
            if entry.role == Role::Ignored || (entry.role == Role::Copy && originals(&found.path).is_empty()) {
                let log = self.logs[log].clone();
                let is_compressed = entry.is_compressed;
                let owner = self.owner_of(found);
                *entry = Entry { log, owner, is_compressed, found: Some(found.clone()), ..Entry::default() };
            } else if found.is_live() && self.changes_to(log, entry, found) {
                entry.owner.take_if(|_| !are_related(&entry.log.target, &found.path));
                entry.log = self.logs[log].clone();
            }
        }
        let was_current = entry.is_current;
        entry.id = found.id;
        set_stamp(entry, Some(found.stamp));
        // A file that this run does not name is still the current one of its log.
        entry.is_current = match self.scope.log_of(entry) {
            Some(log) => found.named == Some(log),
            None => found.path == entry.log.target,
        };
        if was_current && !entry.is_current {
            tracing::info!(log = %entry.log.name.display(), to = %found.path.display(), "a log was rotated");
        }
        entry.is_anchored = entry.position.offset > 0;
    }

    /// Whether an entry whose file was `found` at the path of `log` belongs to that log from now on. A rotated file
    /// stays with the log that wrote it, even if a pattern matches its new path. A file that was only renamed does not.
    fn changes_to(&self, log: usize, entry: &Entry, found: &Candidate) -> bool {
        let Some(former) = self.scope.log_of(entry) else { return true };
        let written_at = &entry.log.target;
        former == log
            || found.path == *written_at
            || is_named_after(written_at, &found.path)
            || (!self.exists[former] && !looks_rotated(written_at, &found.path))
    }

    /// Takes a sample of a file, from the cache if the file is compressed.
    fn sample(&mut self, candidate: &Candidate, offset: u64) -> io::Result<Sample> {
        let key = (candidate.id, candidate.stamp, offset);
        if let Some(sample) = self.cache.get(&key) {
            return Ok(sample.clone());
        }
        let file = candidate.open();
        if file.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::PermissionDenied) {
            self.denied.insert(candidate.id);
        }
        let sample = Sample::take(&file?, offset)?;
        if sample.is_compressed {
            self.cache.insert(key, sample.clone());
        }
        Ok(sample)
    }
}

/// Whether a file has a rotation's name, and is not at the path of the entry's log.
fn may_be_rotation(file: &Candidate, entry: &Entry) -> bool {
    let is_named_after_log = entry.log.paths().iter().any(|path| is_named_after(&file.path, path));
    file.path != entry.log.target && (!file.is_live() || is_named_after_log)
}

/// Whether both files can be read, and `file` begins with the content of `copy`.
fn begins_with(file: &Candidate, copy: &Candidate) -> bool {
    let (Ok(file), Ok(copy)) = (file.open(), copy.open()) else { return false };
    is_start_of(&copy, &file, COMPARED_BYTES).unwrap_or(false)
}

/// Stores a changed stamp, notes whether the writer seems to buffer its output, and restarts the entry's idle timers.
fn set_stamp(entry: &mut Entry, stamp: Option<Stamp>) {
    if let Some(stamp) = stamp.filter(|stamp| *stamp != entry.stamp) {
        if stamp.size > entry.stamp.size {
            entry.grew_by_buffers = (stamp.size - entry.stamp.size).is_multiple_of(BUFFER_BYTES);
        }
        entry.stamp = stamp;
        entry.active_at = None;
        entry.unchanged_since = None;
    }
}

/// Sorts files without duplicates: live files first, and then the others in the order in which they were written.
fn live_then_oldest<'c>(candidates: impl Iterator<Item = &'c Candidate>) -> Vec<Candidate> {
    let mut candidates: Vec<&Candidate> = candidates.collect();
    candidates.sort_by_key(|file| (!file.is_live(), file.stamp.modified, file.id.created, &file.path));
    candidates.dedup_by_key(|file| file.id);
    candidates.into_iter().cloned().collect()
}

/// Whether the entry's file has the content that `position` describes.
fn has_content(entry: &Entry, position: &Position) -> bool {
    let file = entry.open().and_then(Result::ok);
    file.and_then(|file| Sample::take(&file, position.offset).ok()).is_some_and(|sample| sample.matches(position))
}
