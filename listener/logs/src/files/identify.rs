//! Matches the files on disk with the known entries: first by inode, then by content. Unmatched files are new.
//!
//! ```text
//! rename         app.log -> app.log.1        same inode and content: the entry follows the file
//! copytruncate   app.log copied, emptied     the inode's content differs: the entry moves to the copy
//! compress       app.log.1 -> app.log.1.gz   new inode, same content: the entry moves to the archive
//! ```
//!
//! An inode counts only if the content matches too, because files are truncated and inode numbers reused. Content alone
//! counts only among a log's rotations, and only once the original is gone, because different logs can be identical.
//!
//! An [`Entry`] records a file from earlier scans, and a [`Candidate`] is a file that this scan found. A *log* is a
//! watched path, given by its index. The file at that path is *named*, and also *live* unless it is another log's
//! rotation. The entry whose file was at that path in the last scan is *current*. A log's *family* is the entries that
//! are read for that log. A [`Stamp`] is a file's size and modification time. A [`Sample`] is a file's first bytes and
//! the bytes before an offset; a [`Position`] is an offset with the checksums of that sample.
use super::content::{Position, Sample, is_start_of};
use super::entry::{Entry, Role, Tracked};
use super::listing::{Candidate, FileId, Log, Stamp, are_related};
use super::writers::BUFFER_BYTES;
use crate::parse::Plan;
use metlog_model::rotation::originals;
use std::collections::{HashMap, HashSet};
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// How much of a copy is compared with its original while following files, when every scan may repeat the comparison.
const COMPARED_BYTES: u64 = 64 << 10;

/// The offset at which to take a sample of the end of a file, whatever its size.
const END: u64 = u64::MAX;

/// Samples of compressed files, which are expensive to take, by file, stamp and offset.
pub type Cache = HashMap<(FileId, Stamp, u64), Sample>;

/// The file that matches an entry, and the sample for the entry's new position, or `None` to keep the old position.
type Match = (Candidate, Option<Sample>);

/// Maps the name and the link target of each log to the log's index.
pub struct Scope<'l>(HashMap<&'l OsStr, usize>);

impl<'l> Scope<'l> {
    pub fn new(logs: &'l [Log]) -> Scope<'l> {
        // Go backwards, so that the first of several logs with the same path wins.
        let paths = logs.iter().enumerate().rev().flat_map(|(at, log)| log.paths().map(|path| (path.as_os_str(), at)));
        Scope(paths.collect())
    }

    pub fn log_of(&self, entry: &Entry) -> Option<usize> {
        entry.log.paths().into_iter().find_map(|path| self.log_at(path))
    }

    fn log_at(&self, path: &Path) -> Option<usize> {
        self.0.get(path.as_os_str()).copied()
    }
}

/// The result of identifying the files of one scan.
pub struct Identified {
    pub tracked: Tracked,
    /// Notices for the user, each with the path of the file or log that it concerns.
    pub notices: Vec<(PathBuf, String)>,
    /// The files that were truncated during the scan. The results for these files are not valid.
    pub truncated: Vec<Candidate>,
}

/// The working state while the files of one scan are identified.
pub struct Identification<'s> {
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
    notices: Vec<(PathBuf, String)>,
}

impl<'s> Identification<'s> {
    /// Matches `candidates` with the entries in `tracked`, and adds entries for new files. With `compares_wholly`,
    /// a named file is compared in full before it counts as a copy.
    pub fn run(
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
        let mut this = Identification {
            logs,
            is_known,
            scope: Scope::new(logs),
            cache,
            compared_bytes: if compares_wholly { u64::MAX } else { COMPARED_BYTES },
            tracked,
            unclaimed,
            by_path: HashMap::new(),
            archives: Vec::new(),
            copies,
            families: vec![Vec::new(); logs.len()],
            compared: HashSet::new(),
            notices: Vec::new(),
        };
        this.match_entries(&[Role::Read, Role::Ignored], Self::match_inode);
        this.index_unclaimed();
        // A copy takes over from its original once that is truncated, so originals choose first.
        this.match_entries(&[Role::Read], Self::match_content);
        this.match_entries(&[Role::Read], Self::match_shorter_copy);
        this.match_entries(&[Role::Copy], Self::match_inode);
        this.match_entries(&[Role::Ignored, Role::Copy], Self::match_content);
        for at in 0..this.tracked.files.len() {
            this.join_family(at);
        }
        let new = this.unclaimed.values().filter(|candidate| candidate.log().is_some());
        for candidate in live_then_oldest(new) {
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
    }

    /// Adds the entry `at` to the family of its log, if its file is read.
    fn join_family(&mut self, at: usize) {
        let entry = &self.tracked.files[at];
        if entry.role == Role::Read
            && let Some(log) = self.scope.log_of(entry)
        {
            self.families[log].push(at);
        }
    }

    /// The unclaimed files whose names allow them to be the entry's file under a new inode.
    fn possible_copies(&self, entry: &Entry) -> Vec<Candidate> {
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
        live_then_oldest(own.chain(others.filter(|other| paths.iter().any(|path| are_related(path, &other.path)))))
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
        candidates.sort_by_key(|candidate| (candidate.is_live(), self.copies.contains(&candidate.id.number())));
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
        self.possible_copies(entry).into_iter().filter(|candidate| !candidate.is_live()).find_map(|candidate| {
            let end = self.sample(&candidate, entry.position.offset).ok()?;
            (end.offset < entry.position.offset && end.starts_like(&entry.position)).then_some((candidate, Some(end)))
        })
    }

    /// Adds an entry for a new file, unless it is too early to decide the file's role.
    fn add(&mut self, candidate: Candidate) {
        let role = match candidate.rotation_of {
            Some(log) => self.role_of_rotation(&candidate, log),
            None => Some(Role::Read),
        };
        let (Some(role), Some(log)) = (role, candidate.log()) else { return };
        let is_compressed = self.sample(&candidate, 0).is_ok_and(|start| start.is_compressed);
        // Old archives may be huge and rarely change again, so their inode is enough to recognise them.
        let needs_end = role == Role::Copy || (role == Role::Ignored && !is_compressed);
        let end = if needs_end { self.sample(&candidate, END).ok() } else { None };
        let position = end.map(|end| end.position()).unwrap_or_default();
        let heritage = if role == Role::Read { self.latest_plan(log) } else { Plan::default() };
        let log = self.logs[log].clone();
        let found = Some(candidate);
        self.tracked.files.push(Entry { log, role, position, heritage, is_compressed, found, ..Entry::default() });
        self.join_family(self.tracked.files.len() - 1);
    }

    /// The latest plan (where lines have their time, level and text) of the files of `log`, for a new file to inherit.
    fn latest_plan(&self, log: usize) -> Plan {
        let family = self.families[log].iter().map(|at| &self.tracked.files[*at]);
        let last = family.filter(|entry| entry.latest_plan().is_some()).max_by_key(|entry| entry.place_in_log());
        last.and_then(Entry::latest_plan).cloned().unwrap_or_default()
    }

    /// Decides whether a new rotation of `log` is read, ignored or a copy. `None` means that it is too early to tell.
    fn role_of_rotation(&mut self, candidate: &Candidate, log: usize) -> Option<Role> {
        let family: Vec<Entry> = self.families[log].iter().map(|at| self.tracked.files[*at].clone()).collect();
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
            && let Some(original) = family.iter().find(|entry| self.is_copy_of(candidate, end, entry, log))
        {
            // Until the original has been read, it could be truncated unnoticed, leaving only this copy.
            return (original.position.offset >= end.offset).then_some(Role::Copy);
        }
        // The new file may be a rotation of a file that was empty when it was last seen.
        let has_lost_empty = family.iter().any(|entry| entry.found.is_none() && entry.position.offset == 0);
        // The new file is no rotation if the live file still has what was read before the last scan (`is_anchored`).
        let unrotated =
            family.iter().find(|entry| entry.is_current && entry.is_anchored && is_live(entry) && !has_lost_empty);
        match (end, unrotated) {
            _ if is_named => Some(Role::Read),
            (Err(error), _) if error.kind() == ErrorKind::Unsupported => {
                self.notices.push((candidate.path.clone(), format!("skipped: {error}")));
                Some(Role::Ignored)
            }
            (Err(_), Some(_)) => None,
            // A file that starts like the live one is read: with a common header, a truncation may have been missed.
            (Ok(end), Some(live)) if !end.starts_like(&live.position) => Some(Role::Ignored),
            _ => Some(Role::Read),
        }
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

    /// Whether `candidate`, whose last bytes are `end`, is a copy of the file of `entry`, which belongs to `log`. The
    /// original must be live or unlisted, be no younger than the copy, and have the copy's content.
    fn is_copy_of(&self, candidate: &Candidate, end: &Sample, entry: &Entry, log: usize) -> bool {
        let is_named = candidate.named.is_some();
        (is_live_file_of(entry, log) || entry.found.is_none())
            && entry.found.as_ref().map_or(entry.id, |found| found.id).created <= candidate.id.created
            && has_content(entry, &end.position())
            && !(is_named && entry.open().is_some_and(|original| self.differs(candidate, original)))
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

    /// Updates the matched entries, drops or reports the lost ones, and checks for truncations during the scan.
    fn finish(mut self, candidates: &[Candidate]) -> Identified {
        let mut exists = vec![false; self.logs.len()];
        let mut truncated = Vec::new();
        for log in candidates.iter().filter_map(|candidate| candidate.named) {
            exists[log] = true;
        }
        let listed: HashSet<_> = candidates.iter().map(|candidate| candidate.id.number()).collect();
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
            } else if self.scope.log_of(&entry).is_some_and(|log| exists[log]) {
                // A file counts as lost only once its log exists again: until then, the volume may just be unmounted.
                self.report_loss(entry);
                continue;
            } else {
                entry.file = None;
            }
            self.tracked.files.push(entry);
        }
        Identified { tracked: self.tracked, notices: self.notices, truncated }
    }

    /// Adds a notice about a lost file, if lines may have been lost with the file.
    fn report_loss(&mut self, entry: Entry) {
        let is_rotation = originals(&entry.log.name).iter().any(|path| self.scope.log_at(path).is_some());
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
        if !needs_check || entry.role != Role::Read || !found.is_live() || entry.is_compressed {
            return false;
        }
        self.sample(found, entry.position.offset).is_ok_and(|sample| !sample.matches(&entry.position))
    }

    /// Updates an entry from the file that it has matched. A file that was not read starts to be read once it is named,
    /// unless it is a copy and not live.
    fn update(&self, entry: &mut Entry, found: &Candidate) {
        if let Some(log) = found.named {
            if entry.role == Role::Ignored || (entry.role == Role::Copy && found.is_live()) {
                let log = self.logs[log].clone();
                let is_compressed = entry.is_compressed;
                *entry = Entry { log, is_compressed, found: Some(found.clone()), ..Entry::default() };
            } else if found.is_live() {
                entry.log = self.logs[log].clone();
            }
        }
        entry.id = found.id;
        set_stamp(entry, Some(found.stamp));
        // A file that this run does not name is still the current one of its log.
        entry.is_current = match self.scope.log_of(entry) {
            Some(log) => found.named == Some(log),
            None => found.path == entry.log.target,
        };
        entry.is_anchored = entry.position.offset > 0;
    }

    /// Takes a sample of a file, from the cache if the file is compressed.
    fn sample(&mut self, candidate: &Candidate, offset: u64) -> io::Result<Sample> {
        let key = (candidate.id, candidate.stamp, offset);
        if let Some(sample) = self.cache.get(&key) {
            return Ok(sample.clone());
        }
        let sample = Sample::take(&candidate.open()?, offset)?;
        if sample.is_compressed {
            self.cache.insert(key, sample.clone());
        }
        Ok(sample)
    }
}

/// Whether the entry has matched the file that the path of `log` leads to.
fn is_live_file_of(entry: &Entry, log: usize) -> bool {
    entry.found.as_ref().is_some_and(|found| found.named == Some(log))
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
