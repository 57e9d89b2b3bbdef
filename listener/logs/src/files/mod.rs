//! Follows log files through rotations, and yields each message once.
//!
//! A *log* is a path such as `app.log`. Over time a log has many files: the current one, and its rotations such as
//! `app.log.1` and `app.log.2.gz`.
//!
//! A *scan* expands the patterns (`inputs`), finds each path's name and settings (`naming`), lists the files that may
//! belong to the logs (`listing`) and matches them with the tracked entries (`identify`). Then the files with unread
//! lines take turns (`queue`, `read`). A restart at any point is harmless, because a position never passes a line whose
//! message has not been yielded.
//!
//! `table` reads the same files for a query, without positions.
//!
//! An *input* is a group of paths and patterns with the same settings. An *entry* is the tracked state of one file,
//! including its *position*: how far the file has been read. *Keys* say under which names structured lines have their
//! time, severity and text.
mod catch_up;
mod changes;
mod content;
mod entry;
mod identify;
mod inputs;
mod inventory;
mod listing;
mod missed;
mod names;
mod naming;
mod planning;
mod pods;
mod queue;
mod read;
mod run;
mod scanned;
mod seam;
mod start;
mod summary;
mod table;
#[cfg(test)]
mod tests;
mod text;
mod unsettled;
mod writers;
mod zones;

pub use changes::{Change, Changes};
pub(crate) use entry::FileV1;
pub use entry::Tracked;
pub use inputs::{Input, Pattern, expand};
pub use inventory::{Inventory, Outdated};
pub use naming::{Identity, Naming, is_name_of};
pub(crate) use planning::Extent;
pub use pods::{Container, ContainerName};
pub use start::Start;
pub use summary::{LogPlan, Summary};
pub use table::{FileTable, Findings, Redact, Redaction, WantedParts};
pub use text::require_text;
pub(crate) use zones::Examined;

use crate::docker;
use crate::parse::{Keys, Parser};
use entry::{Entry, Role};
use identify::{Cache, Identification, Scope};
use inputs::{Problems, Watched};
use listing::{Candidate, Log, directory_of, is_denied};
use pods::{Describe, Treatment};
use queue::Turn;
use read::Reading;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, HashSet, VecDeque};
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use unsettled::Unsettled;
use writers::Writers;

/// How long the position in a pattern's file is kept after the file is gone, in case its volume is mounted again.
const FORGET_AFTER: Duration = Duration::from_secs(3_600);
/// How often a scan starts over because files were renamed or truncated during it. The last attempt skips those files.
const SCAN_ATTEMPTS: usize = 10;
/// The shortest and the longest pause between scans.
const REST_MIN: Duration = Duration::from_millis(200);
const REST_MAX: Duration = Duration::from_secs(5);
/// Within `REST_MIN` and `REST_MAX`, the pause after a scan is this many times as long as the scan took.
const REST_FACTOR: u32 = 10;

/// What to read, and how.
#[derive(Debug, Clone, Default)]
pub struct Options {
    /// The logs.
    pub inputs: Vec<Input>,
    /// Files and directories that are never read, even if they are named.
    pub excluded: Vec<PathBuf>,
    /// Whether more lines are expected. If so, an unterminated last line is read only once its file has been quiet.
    pub follow: bool,
    /// How many files stay open between scans, so that they can be read to their end if they are deleted.
    pub open_max: usize,
}

/// How far behind the reading of a file is.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Lag {
    /// Where the file is, or was last seen.
    pub path: String,
    /// The file's size at the last scan.
    pub bytes: u64,
    /// How many of those bytes are unread. For a compressed file, this is 0 only once the file has been read to its
    /// end.
    pub lag_bytes: u64,
}

/// Reads the messages of a set of logs.
pub struct Follower {
    options: Options,
    /// One parser for each input.
    parsers: Vec<Parser>,
    /// The user's keys for each input. A container's own keys override them.
    keys: Vec<Keys>,
    /// For each input, the time before which the messages of its first scan are skipped.
    cutoffs: Vec<Option<i64>>,
    /// How many of the first inputs only supply settings for the files of the others.
    settings_only: usize,
    /// The logs that the last scan found.
    watched: Watched,
    /// The name and the settings of each of the watched logs.
    identities: Vec<Identity>,
    naming: Naming,
    tracked: Tracked,
    /// The indexes of the entries read since the last [`Changes::take`]. `None` if a scan may have changed any entry.
    touched: Option<BTreeSet<usize>>,
    /// Samples of compressed files, kept from one scan to the next.
    cache: Cache,
    /// The entries still to be read before the next scan.
    queue: VecDeque<Turn>,
    /// The file whose turn it is.
    reading: Option<Reading>,
    /// The callback that looks up a Kubernetes container's fields and settings.
    describe: Option<Describe>,
    docker: docker::Containers,
    /// How the messages of the file that is being read are handled.
    treatment: Treatment,
    /// See [`Follower::take_given_up`].
    given_up: u64,
    /// Whether there is more to read, which takes another scan.
    has_more: bool,
    skips_binary_files: bool,
    /// How long the last scan took.
    scan_time: Duration,
    notices: Vec<String>,
    problems: Problems,
    /// Tells whether a program may still complete a file's last line.
    writers: Writers,
}

impl Follower {
    /// Resumes from `tracked`. Nothing is read before the first [`Follower::scan`].
    pub fn new(mut options: Options, tracked: Tracked) -> Follower {
        options.excluded = options.excluded.iter().map(|path| Log::resolve(path).target).collect();
        Follower {
            parsers: options.inputs.iter().map(|input| Parser::new(input.parse.clone())).collect(),
            options,
            keys: Vec::new(),
            cutoffs: Vec::new(),
            settings_only: 0,
            watched: Watched::default(),
            identities: Vec::new(),
            naming: Naming::default(),
            tracked,
            touched: None,
            cache: Cache::new(),
            queue: VecDeque::new(),
            reading: None,
            describe: None,
            docker: docker::Containers::default(),
            treatment: Treatment::Pass,
            given_up: 0,
            has_more: false,
            skips_binary_files: false,
            scan_time: Duration::ZERO,
            notices: Vec::new(),
            problems: Problems::default(),
            writers: Writers::default(),
        }
    }

    /// Replaces the inputs as a restart would, except that open files stay open. Takes effect at the next
    /// [`Follower::scan`].
    pub fn set_inputs(&mut self, inputs: Vec<Input>) {
        self.parsers = inputs.iter().map(|input| Parser::new(input.parse.clone())).collect();
        self.options.inputs = inputs;
        self.keys.clear();
        self.cutoffs.clear();
        self.watched = Watched::default();
        self.queue.clear();
        self.reading = None;
        for entry in &mut self.tracked.files {
            entry.input = None;
            entry.zone_check = None;
        }
    }

    /// Sets the `service.name` of each input's messages, in the order of the inputs. See [`Parser::set_service`].
    pub fn set_services(&mut self, services: impl IntoIterator<Item = Option<String>>) {
        for (parser, service) in self.parsers.iter_mut().zip(services) {
            parser.set_service(service);
        }
    }

    /// Sets the keys of each input, in the order of the inputs. See [`Parser::set_keys`].
    pub fn set_keys(&mut self, keys: impl IntoIterator<Item = Keys>) {
        self.keys = keys.into_iter().collect();
    }

    /// Sets how many of the first inputs are not searched for files. Such an input only supplies its settings to the
    /// files that it matches and that a later input finds.
    pub fn set_settings_only(&mut self, count: usize) {
        self.settings_only = count;
    }

    /// Changes [`Options::follow`] from the next scan on.
    pub fn set_follow(&mut self, follow: bool) {
        self.options.follow = follow;
    }

    /// From now on, new files that are not text are reported instead of read.
    pub fn skip_binary_files(&mut self) {
        self.skips_binary_files = true;
    }

    /// Sets the callback that describes a container whose log the kubelet keeps. The callback runs whenever a log has
    /// new lines, so it must not block.
    pub fn set_containers(&mut self, describe: impl Fn(ContainerName<'_>) -> Option<Container> + Send + 'static) {
        self.describe = Some(Box::new(describe));
    }

    /// The positions after the messages that were yielded.
    pub fn tracked(&self) -> &Tracked {
        &self.tracked
    }

    /// The parser of each input, which holds that input's counts.
    pub fn parsers(&self) -> &[Parser] {
        &self.parsers
    }

    /// Takes the events that the user should know about, such as lost files.
    pub fn take_notices(&mut self) -> Vec<String> {
        std::mem::take(&mut self.notices)
    }

    /// The number of messages that were skipped since the last call, because their container was
    /// [given up](Container::is_given_up).
    pub fn take_given_up(&mut self) -> u64 {
        std::mem::take(&mut self.given_up)
    }

    /// The files that could not be read since the last scan, each with its reason.
    pub fn problems(&self) -> &BTreeSet<String> {
        &self.problems.all
    }

    /// The [`Follower::problems`] that need someone to act, unlike a file that has yet to be written.
    pub fn failures(&self) -> &BTreeSet<String> {
        &self.problems.failures
    }

    /// The [`Identity::privacy_warning`] of each log that is being read.
    pub fn privacy_warnings(&self, has_rules: impl Fn(&str) -> bool) -> Vec<String> {
        let entries = self.tracked.files.iter().filter(|entry| entry.input.is_some());
        entries.filter_map(|entry| self.identity_of(entry)?.privacy_warning(&has_rules)).collect()
    }

    /// The lag of each file that is being read.
    pub fn lags(&self) -> Vec<Lag> {
        let entries = self.tracked.files.iter().enumerate().filter(|(_, entry)| entry.input.is_some());
        entries.map(|(at, entry)| self.lag(at, entry)).collect()
    }

    /// The lag of the entry with the index `at`.
    fn lag(&self, at: usize, entry: &Entry) -> Lag {
        let bytes = entry.stamp.size;
        let fetched = self.reading.as_ref().map_or(0, |reading| reading.fetched_bytes_of(at));
        // A compressed file keeps a lag of one byte until its last line has been read.
        let read = if entry.is_compressed { fetched.min(bytes.saturating_sub(1)) } else { entry.position.offset };
        let lag_bytes = if entry.has_unread() { bytes - read } else { 0 };
        Lag { path: entry.path().to_string_lossy().into_owned(), bytes, lag_bytes }
    }

    /// For each log with messages that were given the time of reading: the log's path, the number of such messages, and
    /// [`Parser::advice`].
    pub fn undated(&self) -> Vec<(&Path, u64, &'static str)> {
        let mut logs = BTreeMap::new();
        for entry in self.tracked.files.iter().filter(|entry| entry.tally.more.undated > 0) {
            let Some(input) = entry.input else { continue };
            let (lines, _) = logs.entry(entry.log.name.as_path()).or_insert((0, self.parsers[input].advice()));
            *lines += entry.tally.more.undated;
        }
        logs.into_iter().map(|(path, (lines, advice))| (path, lines, advice)).collect()
    }

    /// Whether another scan is needed to read the rest, because a file was rotated after the last scan or used up its
    /// turn.
    pub fn has_more(&self) -> bool {
        self.has_more
    }

    /// How long to wait for new lines before the next scan.
    pub fn rest(&self) -> Duration {
        (self.scan_time * REST_FACTOR).clamp(REST_MIN, REST_MAX)
    }

    /// Looks for new lines, which [`Follower::step`] then reads.
    ///
    /// # Errors
    /// If a directory cannot be read.
    pub fn scan(&mut self, now: Instant) -> io::Result<()> {
        self.reading = None;
        self.has_more = true;
        self.touched = None;
        self.queue.clear();
        self.writers.expire(now);
        let started = Instant::now();
        for attempt in 1..=SCAN_ATTEMPTS {
            let before = self.find_files()?;
            let is_done = self.identify_and_enqueue(&before, attempt, now)?;
            if is_done {
                break;
            }
        }
        // Load Docker's details for the containers of the watched logs, and forget all other containers.
        let new_problems = self.docker.keep(self.watched.logs.iter().map(|log| log.name.as_path()));
        // Without `follow`, any problem means that lines are missing, so a missing name is only a notice.
        if self.options.follow {
            self.problems.all.extend(self.docker.problems().cloned());
        } else {
            self.notices.extend(new_problems);
        }
        self.note_zone_errors();
        self.scan_time = started.elapsed();
        Ok(())
    }

    /// Finds the logs, and lists their files.
    fn find_files(&mut self) -> io::Result<Vec<Candidate>> {
        let Options { inputs, excluded, .. } = &self.options;
        self.problems = Problems::default();
        let entries = &self.tracked.files;
        self.watched = Watched::find(inputs, self.settings_only, excluded, entries, &self.watched, &mut self.problems);
        // If some inputs only supply settings, only those inputs decide the names and settings of the files.
        self.naming = if self.settings_only > 0 {
            Naming::from_inputs(&inputs[..self.settings_only.min(inputs.len())])
        } else {
            Naming::from_watched(inputs, &self.watched)
        };
        self.identities = self.watched.logs.iter().map(|log| self.naming.identify_resolved(log)).collect();
        self.list()
    }

    /// The identity of the entry's owner, or else of the path under which its file was first read.
    fn identity_of(&self, entry: &Entry) -> Option<Cow<'_, Identity>> {
        match &entry.owner {
            Some(owner) => Some(Cow::Owned(self.naming.identify_rotation(&entry.log, owner))),
            None => self.identities.get(self.watched.index_of(&entry.log)?).map(Cow::Borrowed),
        }
    }

    /// Identifies the files that were listed in `before`, and queues them. If some files have moved since the listing,
    /// does nothing and returns false. On the last attempt, only the moved files are left for the next scan.
    fn identify_and_enqueue(&mut self, before: &[Candidate], attempt: usize, now: Instant) -> io::Result<bool> {
        let logs = &self.watched.logs;
        let is_known = self.known_logs();
        // Without `follow`, a suspected copy is compared in full. With it, every scan might repeat that comparison.
        let compares_wholly = !self.options.follow;
        let mut identified =
            Identification::run(logs, &is_known, before, self.tracked.clone(), &mut self.cache, compares_wholly);
        // A lost file may have been copied or moved after the patterns were expanded, so expand them once more.
        if identified.has_losses && attempt == 1 {
            return Ok(false);
        }
        // The identification is valid only if a second listing shows the same files under the same paths.
        let after = self.list()?;
        let is_same = |(a, b): (&Candidate, &Candidate)| a.id == b.id && a.path.as_os_str() == b.path;
        let is_stable = before.len() == after.len() && before.iter().zip(&after).all(is_same);
        let unsettled = if is_stable && identified.truncated.is_empty() {
            Unsettled::default()
        } else if attempt == SCAN_ATTEMPTS {
            Unsettled::find(logs, [before, after.as_slice()], &self.tracked.files, &identified)
        } else {
            return Ok(false);
        };
        // Keep the old entries of the unsettled files, and the new entries of all others.
        unsettled.revert(&self.tracked.files, &mut identified);
        // Report the directory, because naming each short-lived file would flood the log.
        for log in logs.iter().filter(|log| unsettled.has(&log.name)) {
            let directory = directory_of(&log.name).display();
            self.problems.note(format!("{directory}: some files are renamed or removed during every scan: they wait"));
        }
        for failure in identified.failures {
            self.problems.fail(failure);
        }
        self.tracked = identified.tracked;
        self.has_more = false;
        self.notices.extend(identified.notices.iter().map(|(path, notice)| format!("{}: {notice}", path.display())));
        let present: HashSet<_> = after.iter().map(|file| (file.id, file.stamp)).collect();
        self.cache.retain(|(id, stamp, _), _| present.contains(&(*id, *stamp)));
        // In logs that are scanned for the first time, mark the old messages that the user does not want.
        self.mark_skipped(&is_known);
        self.remember_scanned(&is_known, &unsettled);
        self.forget_missing(now);
        self.enqueue(now);
        Ok(true)
    }

    /// Lists the files that may belong to the watched logs.
    fn list(&self) -> io::Result<Vec<Candidate>> {
        let scope = Scope::new(&self.watched.logs);
        // Also search the old targets' directories, because a link may have pointed elsewhere before.
        let watched = self.tracked.files.iter().filter(|entry| scope.log_of(entry).is_some());
        let directories: Vec<&Path> = watched.map(|entry| directory_of(&entry.log.target)).collect();
        let inodes = self.tracked.files.iter().map(|entry| entry.id.inode).collect();
        listing::list(&self.watched.logs, &directories, &inodes, &self.options.excluded)
    }

    /// Drops the entries of patterns' files that are gone for good.
    fn forget_missing(&mut self, now: Instant) {
        self.tracked.files.retain_mut(|entry| {
            // A file that moved during the scan may only seem to be missing.
            if entry.is_unsettled && entry.missing_since.is_none() {
                return true;
            }
            // Only a missing file that a pattern had matched is ever forgotten.
            if !entry.is_missing() || self.watched.reason_of(&entry.log).is_none_or(|reason| reason.pattern.is_none()) {
                entry.missing_since = None;
                return true;
            }
            // A file in a closed directory is not gone.
            if is_denied(&entry.log.name) {
                return true;
            }
            if entry.missing_since.is_none() && entry.role == Role::Read && entry.has_unread() {
                let path = entry.log.name.display();
                let offset = entry.position.offset;
                self.notices.push(format!("{path}: the file is gone: the data after byte {offset} was not read"));
            }
            let missing_since = *entry.missing_since.get_or_insert(now);
            now.duration_since(missing_since) < FORGET_AFTER
        });
    }
}

/// The path of a log as its messages carry it: absolute, and with links to directories resolved.
pub(crate) fn resolved(path: &Path) -> PathBuf {
    Log::resolve(path).name
}
