//! Follows log files through rotations, and yields each line once.
//!
//! A scan lists the files that may belong to the logs (`listing`) and matches them with what is known (`identify`).
//! Then the files with unread lines are read in turn. It makes no difference whether the process restarted in between.
mod content;
mod entry;
mod identify;
mod listing;

pub(crate) use entry::FileV1;
pub use entry::Tracked;

use crate::lines::{Encoding, Line};
use crate::parse::Previous;
use content::{Changed, Reader};
use entry::{Entry, Role};
use identify::{Cache, Identification, Scope};
use listing::{Candidate, Log, directory_of};
use std::collections::{BTreeSet, HashSet, VecDeque};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// An unterminated last line of a rotated file is taken once the file has not grown for this long.
const ROTATED_QUIET: Duration = Duration::from_secs(1);
/// A rotated file stays open for this long after its last write.
const KEEP_OPEN: Duration = Duration::from_secs(5);
/// How often a scan starts over because files were renamed or truncated during it.
const SCAN_ATTEMPTS: usize = 100;

/// What to read, and how.
#[derive(Debug, Clone, Default)]
pub struct Options {
    /// The logs.
    pub paths: Vec<PathBuf>,
    /// Files that are never read, even if they are named.
    pub excluded: Vec<PathBuf>,
    /// More lines are expected, so an unterminated last line is not taken yet.
    pub follow: bool,
    /// For files that do not reveal their own.
    pub encoding: Encoding,
}

/// A line, and where it is from.
#[derive(Debug)]
pub struct FileLine<'f> {
    /// The line.
    pub line: Line,
    /// The log that it belongs to, even if it was read from a rotation.
    pub log: &'f Path,
    /// For the parser; stored with the file's position.
    pub previous: &'f mut Previous,
}

/// A file being read.
struct Reading {
    entry: usize,
    reader: Reader,
    takes_unterminated: bool,
}

/// Reads the lines of a set of logs.
pub struct Follower {
    options: Options,
    tracked: Tracked,
    cache: Cache,
    /// The entries still to be read before the next scan, and whether an unterminated line is taken from them.
    queue: VecDeque<(usize, bool)>,
    reading: Option<Reading>,
    is_disturbed: bool,
    notices: Vec<String>,
    problems: BTreeSet<String>,
}

impl Follower {
    /// Resumes from `tracked`. Nothing is read before the first [`Follower::scan`].
    pub fn new(mut options: Options, tracked: Tracked) -> Follower {
        options.excluded = options.excluded.iter().map(|path| Log::resolve(path).target).collect();
        options.paths.retain(|path| !options.excluded.contains(&Log::resolve(path).target));
        Follower {
            options,
            tracked,
            cache: Cache::new(),
            queue: VecDeque::new(),
            reading: None,
            is_disturbed: false,
            notices: Vec::new(),
            problems: BTreeSet::new(),
        }
    }

    /// The positions after the last line returned.
    pub fn tracked(&self) -> &Tracked {
        &self.tracked
    }

    /// Takes the events that the user should know about, such as lost files.
    pub fn take_notices(&mut self) -> Vec<String> {
        std::mem::take(&mut self.notices)
    }

    /// The files that could not be read since the last scan, each with its reason.
    pub fn problems(&self) -> &BTreeSet<String> {
        &self.problems
    }

    /// True if a file was rotated after the last scan, so that another is needed to read the rest.
    pub fn is_disturbed(&self) -> bool {
        self.is_disturbed
    }

    /// Looks for new lines, which [`Follower::next_line`] then returns.
    ///
    /// # Errors
    /// If a directory cannot be read.
    pub fn scan(&mut self, now: Instant) -> io::Result<()> {
        (self.reading, self.is_disturbed) = (None, false);
        self.queue.clear();
        self.problems.clear();
        for _ in 0..SCAN_ATTEMPTS {
            let logs: Vec<Log> = self.options.paths.iter().map(|path| Log::resolve(path)).collect();
            let before = self.list(&logs)?;
            let identified = Identification::run(&logs, &before, self.tracked.clone(), &mut self.cache);
            let after = self.list(&logs)?;
            let is_stable = before.iter().map(|it| (&it.path, it.id)).eq(after.iter().map(|it| (&it.path, it.id)));
            if let Some((tracked, notices)) = identified.filter(|_| is_stable) {
                self.tracked = tracked;
                self.notices.extend(notices);
                let present: HashSet<_> = after.iter().map(|it| (it.id, it.stamp)).collect();
                self.cache.retain(|(id, stamp, _), _| present.contains(&(*id, *stamp)));
                self.problems.extend(self.options.paths.iter().filter_map(|path| problem_of(path)));
                self.enqueue(&logs, now);
                return Ok(());
            }
        }
        self.is_disturbed = true;
        Ok(())
    }

    fn list(&self, logs: &[Log]) -> io::Result<Vec<Candidate>> {
        let scope = Scope::new(logs);
        // A link may have led to another directory before.
        let ours = self.tracked.files.iter().filter(|entry| scope.log_of(entry).is_some());
        let directories: Vec<&Path> = ours.map(|entry| directory_of(&entry.log.target)).collect();
        let inodes = self.tracked.files.iter().map(|entry| entry.id.inode).collect();
        listing::list(logs, &directories, &inodes, &self.options.excluded)
    }

    fn enqueue(&mut self, logs: &[Log], now: Instant) {
        let (scope, mut queue) = (Scope::new(logs), Vec::new());
        for (at, entry) in self.tracked.files.iter_mut().enumerate() {
            let log = scope.log_of(entry).or(entry.found.as_ref().and_then(|found| found.named.or(found.rotation_of)));
            if log.is_none() || entry.role != Role::Read || (entry.found.is_none() && entry.file.is_none()) {
                continue;
            }
            let active_at = entry.active_at.filter(|_| !entry.is_current).unwrap_or(now);
            entry.active_at = Some(active_at);
            let idle = now.duration_since(active_at);
            if self.options.follow && entry.is_current && !entry.is_compressed && entry.file.is_none() {
                entry.file = entry.found.as_ref().and_then(|found| found.open().ok());
            }
            if entry.failed == Some(entry.stamp) {
                continue;
            }
            if entry.has_unread() {
                let takes_unterminated = !self.options.follow || idle >= ROTATED_QUIET;
                queue.push((log, entry.is_current, entry.stamp.modified, at, takes_unterminated));
            } else if idle >= KEEP_OPEN {
                entry.file = None;
            }
        }
        queue.sort_unstable();
        self.queue = queue.into_iter().map(|(.., at, takes_unterminated)| (at, takes_unterminated)).collect();
    }

    /// The next line; `None` once everything that the last scan found has been read.
    pub fn next_line(&mut self) -> Option<FileLine<'_>> {
        let (at, line) = loop {
            if self.reading.is_none() {
                let (at, takes_unterminated) = self.queue.pop_front()?;
                self.open(at, u64::MAX, takes_unterminated);
            }
            if let Some(found) = self.read() {
                break found;
            }
        };
        let entry = &mut self.tracked.files[at];
        Some(FileLine { line, log: &entry.log.name, previous: &mut entry.previous })
    }

    /// Passes on the lines up to `end` of a file of a version 1 state. Returns false if its log is not among the paths.
    pub(crate) fn read_imported(&mut self, index: usize, end: u64, mut each: impl FnMut(FileLine<'_>)) -> bool {
        let Some(at) = self.tracked.files.iter().position(|entry| entry.imported.contains(&index)) else { return true };
        if self.tracked.files[at].active_at.is_none() {
            return false;
        }
        self.open(at, end, true);
        while let Some((at, line)) = self.read() {
            let entry = &mut self.tracked.files[at];
            each(FileLine { line, log: &entry.log.name, previous: &mut entry.previous });
        }
        self.tracked.files[at].is_complete = false;
        true
    }

    fn open(&mut self, at: usize, end: u64, takes_unterminated: bool) {
        let entry = &mut self.tracked.files[at];
        let file = match (&entry.file, &entry.found) {
            (Some(file), _) => Ok(file.clone()),
            (None, Some(found)) => found.open(),
            (None, None) => return,
        };
        let opened = file.and_then(|file| {
            let reader = Reader::open(&file, &entry.position, end, self.options.encoding)?;
            entry.is_compressed = reader.is_compressed();
            entry.file = (self.options.follow && !entry.is_compressed).then_some(file);
            Ok(reader)
        });
        match opened {
            Ok(reader) => self.reading = Some(Reading { entry: at, reader, takes_unterminated }),
            Err(error) => self.fail(at, &error),
        }
    }

    /// The next line of the open file, which is closed if there is none.
    fn read(&mut self) -> Option<(usize, Line)> {
        let reading = self.reading.as_mut()?;
        let (at, entry) = (reading.entry, &mut self.tracked.files[reading.entry]);
        // A file that grows quickly must not keep the others waiting.
        let is_due = entry.is_compressed || entry.position.offset < entry.stamp.size;
        match if is_due { reading.reader.read() } else { Ok(None) } {
            Ok(Some((line, position))) if line.is_terminated || reading.takes_unterminated || entry.is_compressed => {
                entry.position = position;
                return Some((at, line));
            }
            Ok(_) => entry.is_complete = entry.is_compressed,
            Err(error) => self.fail(at, &error),
        }
        self.reading = None;
        None
    }

    fn fail(&mut self, at: usize, error: &io::Error) {
        if error.get_ref().is_some_and(|inner| inner.is::<Changed>()) {
            self.is_disturbed = true;
            return;
        }
        let entry: &mut Entry = &mut self.tracked.files[at];
        let is_permanent = self.options.follow && entry.is_compressed && error.raw_os_error().is_none();
        entry.failed = is_permanent.then_some(entry.stamp);
        let path = entry.found.as_ref().map_or(&entry.log.name, |found| &found.path);
        self.problems.insert(format!("{}: {error}", path.display()));
    }
}

/// Why a path does not lead to a file.
fn problem_of(path: &Path) -> Option<String> {
    let reason = match path.metadata() {
        Ok(metadata) if metadata.is_file() => return None,
        Ok(metadata) if metadata.is_dir() => "it is a directory".to_owned(),
        Ok(_) => "it is not a regular file".to_owned(),
        Err(error) if error.kind() != ErrorKind::NotFound => error.to_string(),
        Err(_) if path.to_string_lossy().contains(['*', '?', '[']) => {
            "no such file; a pattern must be expanded by the shell, and match at least one file".to_owned()
        }
        Err(_) if !directory_of(&Log::resolve(path).name).exists() => "its directory does not exist".to_owned(),
        Err(error) => error.to_string(),
    };
    Some(format!("{}: {reason}", path.display()))
}
