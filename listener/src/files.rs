//! Log files as an input: one thread follows the files, and writes their lines straight into the journal.
//!
//! Each journal record holds messages together with the read positions after those messages, so that a crash neither
//! loses nor repeats a line. Unlike sockets, files can wait, so they are not read while the journal is short of room.
//!
//! An input is one entry of `[[listener.files]]`, and is identified by its index. The thread repeats these steps:
//!
//! 1. Scan: the `Follower` looks for files with new lines.
//! 2. Read those lines into a `Bulk`, which packs messages into datagrams, and journal them one record at a time.
//! 3. Publish the status, and rest until the next scan.
//!
//! The status has several kinds of trouble. A *problem* lasts as long as its cause, such as a file that cannot be read.
//! A *failure* is a problem that needs someone to act, unlike a file that has yet to be written. A *notice* reports a
//! past event, such as a lost file. Notices, and problems that are not failures, are shown as *warnings*.
use crate::kubernetes::Pods;
use crate::pipeline::{Inlet, Pipeline};
use crate::positions::Positions;
use crate::undated::Undated;
use crate::{clock, config};
use metlog_logs::files::{Changes, Follower, Input, Lag, LogPlan, Options, Summary};
use metlog_logs::pack::Bulk;
use metlog_logs::parse::{Parsed, Throttle};
use metlog_model::losses::UNKNOWN_POD;
use metlog_rules::Fields;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeSet, VecDeque};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// A record is closed at this size, or at `RECORD_FRACTION` of the journal's budget if that is less.
const RECORD_BYTES: usize = 512 << 10;
const RECORD_FRACTION: u64 = 16;
/// Lines are read in steps of this fraction of a record, since a short line takes many times its size as a message.
const STEP_FRACTION: usize = 64;
/// Files that stay open may use this fraction of the descriptors.
const DESCRIPTOR_FRACTION: usize = 4;
/// How often a waiting thread checks whether it can go on, or should stop.
const POLL: Duration = Duration::from_millis(50);
/// How often the status is updated during a backlog.
const PUBLISH_EVERY: Duration = Duration::from_secs(1);
/// Between scans, the thread checks this often whether the listener is stopping.
const SLEEP_MAX: Duration = Duration::from_millis(250);
/// How many notices of lost or skipped files the status keeps.
const NOTICES_MAX: usize = 100;

/// The state of `[[listener.files]]`: what users see at `/api/files`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FilesStatus {
    /// Each file, with the amount that is not in the journal yet.
    pub files: Vec<Lag>,
    /// For each log, where its lines have their time, level and text, and what was assumed.
    pub plans: Vec<LogPlan>,
    /// True while reading waits for room in the journal.
    pub is_waiting: bool,
    /// Describes the files that cannot be read now, and the lines that were lost or not understood since the start.
    pub problems: Vec<String>,
    /// The files and senders with lines that had no readable time, and so got the time of reading; most lines first.
    pub undated: Vec<Undated>,
    /// The time between checks for new lines, in ms, which grows with the number of files.
    pub check_interval_ms: u64,
    /// Set once reading has finished, if the files are read only once.
    #[serde(skip)]
    pub finished: Option<FilesFinished>,
    /// The problems that keep a file from being read.
    #[serde(skip)]
    pub(crate) failures: Vec<String>,
    /// The warnings about files that are lost, skipped or waiting.
    #[serde(skip)]
    pub(crate) warnings: Vec<String>,
}

/// The outcome of reading files once.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FilesFinished {
    /// A summary of each file.
    pub summaries: Vec<Summary>,
    /// Why files were not read to their ends.
    pub failures: Vec<String>,
    /// Other problems that the user should know about.
    pub warnings: Vec<String>,
}

/// New settings for the thread that follows files; `None` once the thread has taken them.
pub(crate) type Next = Arc<Mutex<Option<config::Options>>>;

/// The state of the thread that follows the files.
pub(crate) struct Files {
    next: Next,
    pipeline: Arc<Pipeline>,
    /// The number of the pipeline's worker that journals the lines.
    worker: usize,
    end: Arc<AtomicBool>,
    status: Arc<Mutex<FilesStatus>>,
    /// Finds the files, and reads and parses their new lines.
    follower: Follower,
    /// Tracks which read positions have changed since the last record.
    changes: Changes,
    /// The messages that were read, and are not in the journal yet.
    bulk: Bulk,
    /// For each input, its name in warnings, and the throttle that limits the warnings about its lines.
    inputs: Vec<(String, Throttle)>,
    /// For each input, its constant fields.
    fields: Vec<Fields>,
    /// The current problems that have been logged already.
    logged: BTreeSet<String>,
    /// The log files for which the warning about lines without a level has been written.
    logged_levels: BTreeSet<PathBuf>,
    /// Notices of lost or skipped files, oldest first.
    notices: VecDeque<String>,
    /// Why the last scan failed.
    scan_failure: Option<String>,
    /// True if the files are read to their ends once, instead of being followed.
    reads_once: bool,
    /// Whether the settings come from a command line, so that advice names options instead of keys.
    advises_options: bool,
}

impl Files {
    /// Starts the thread, which resumes from the positions in the journal and runs until `end` is set. `next` must hold
    /// the first settings. `pods` describes the containers of Kubernetes that the files belong to.
    pub(crate) fn start(
        next: Next,
        pods: Option<Arc<Pods>>,
        pipeline: Arc<Pipeline>,
        worker: usize,
        end: Arc<AtomicBool>,
        status: Arc<Mutex<FilesStatus>>,
    ) -> std::io::Result<JoinHandle<()>> {
        let positions = pipeline.active.with_ordered(|ordered| ordered.senders.positions.clone());
        // `tracked` has the position in each known file, and `unreadable` counts the positions that cannot be decoded.
        let (changes, tracked, unreadable) = Changes::restore(positions.files());
        if unreadable > 0 {
            tracing::error!(
                "listener.files: {unreadable} positions cannot be read: their files start from the beginning"
            );
        }
        // A pattern that matched metlog's own files would feed the journal back into itself.
        let excluded = ["journal", "set_aside", "warehouse"].map(|name| pipeline.config.data.join(name)).to_vec();
        let open_max = metlog_net::descriptor_limit() / DESCRIPTOR_FRACTION;
        let mut follower = Follower::new(Options { inputs: Vec::new(), excluded, follow: true, open_max }, tracked);
        if let Some(pods) = pods {
            follower.set_containers(move |name| Some(pods.describe(name, Instant::now())));
        }
        let bulk = Bulk::with_streams(&pipeline.config.hostname);
        let logged = BTreeSet::new();
        let notices = VecDeque::new();
        let mut files = Files {
            next,
            pipeline,
            worker,
            end,
            status,
            follower,
            changes,
            bulk,
            inputs: Vec::new(),
            fields: Vec::new(),
            logged,
            logged_levels: BTreeSet::new(),
            notices,
            scan_failure: None,
            reads_once: false,
            advises_options: false,
        };
        std::thread::Builder::new().name("log files".into()).spawn(move || files.run())
    }

    /// Skips the lines that another copy of the data directory has already stored, as after a restore from a backup.
    /// The warehouse keeps the positions of those lines, so this first waits for its response.
    fn skip_stored_lines(&mut self) {
        for positions in self.pipeline.outbox.checkpoints.wait_for_stored(&self.end) {
            let (_, stored_positions, _) = Changes::restore(positions.files());
            match self.follower.catch_up(stored_positions) {
                Ok(unmatched) => {
                    for log in unmatched {
                        tracing::warn!(
                            "listener.files: {}: a copy of the data directory has read other content there, so any \
                             lines that both have are stored twice",
                            log.display()
                        );
                    }
                }
                Err(error) => self.notices.push_back(format!("lines that are stored may be read again: {error}")),
            }
        }
    }

    /// The thread's body: scans, reads and publishes until the listener stops.
    fn run(&mut self) {
        self.take_settings();
        self.skip_stored_lines();
        while !self.has_ended() {
            self.take_settings();
            // Scans go on while the journal is full, so that deleted files stay open and the lag is current.
            self.scan_failure = self.follower.scan(Instant::now()).err().map(|error| error.to_string());
            let is_journaled = self.read_lines();
            let is_waiting = !is_journaled;
            self.publish(is_waiting);
            let has_more = is_journaled && self.scan_failure.is_none() && self.follower.has_more();
            if self.reads_once && is_journaled && !has_more {
                self.finish();
            }
            self.sleep(if has_more { Duration::ZERO } else { self.follower.rest() });
        }
    }

    /// Sleeps for `duration`, or until there are new settings or the listener stops.
    fn sleep(&self, duration: Duration) {
        let until = Instant::now() + duration;
        while Instant::now() < until && !self.is_interrupted() {
            std::thread::sleep(until.saturating_duration_since(Instant::now()).min(SLEEP_MAX));
        }
    }

    /// Publishes the outcome for files that were read once, then waits for a stop or for new settings.
    fn finish(&mut self) {
        let failures = self.follower.problems().iter().chain(&self.scan_failure).cloned().collect();
        let warnings = self.notices.drain(..).collect();
        self.status.lock().finished = Some(FilesFinished { summaries: self.follower.summaries(), failures, warnings });
        while !self.is_interrupted() {
            std::thread::sleep(POLL);
        }
    }

    /// Switches to the files of the new settings, if there are any. Everything read so far is already in the journal.
    fn take_settings(&mut self) {
        let Some(options) = self.next.lock().take() else { return };
        let name = |input: &Input| Vec::from_iter(input.paths.iter().map(|path| path.to_string_lossy())).join(", ");
        self.inputs = options.files.iter().map(|input| (name(input), Throttle::default())).collect();
        self.follower.set_settings_only(options.files_for_settings);
        self.follower.set_inputs(options.files);
        self.follower.set_services(options.file_services);
        self.follower.set_keys(options.file_keys);
        self.follower.set_starts(options.file_starts, clock::wall());
        self.follower.set_follow(!options.reads_files_once);
        if self.reads_once {
            // The user has seen which files were read once, but cannot check the files that appear from now on, so skip
            // any that are binary.
            self.follower.skip_binary_files();
        }
        self.reads_once = options.reads_files_once;
        // Only a command line reads files once.
        self.advises_options |= self.reads_once;
        self.fields = options.file_fields;
    }

    /// The constant fields of an input.
    fn fields_of(&self, input: Option<usize>) -> &[(String, String)] {
        input.and_then(|input| self.fields.get(input)).map_or(&[], Vec::as_slice)
    }

    /// True if the listener is stopping, or new settings are waiting.
    fn is_interrupted(&self) -> bool {
        self.has_ended() || self.next.lock().is_some()
    }

    fn has_ended(&self) -> bool {
        self.end.load(Ordering::Relaxed)
    }

    /// Journals the lines that the last scan found; false if some of them have to wait.
    fn read_lines(&mut self) -> bool {
        let bytes_max = record_bytes(&self.pipeline);
        let mut published_at = Instant::now();
        let mut has_more = true;
        while has_more {
            // Asking for 0 bytes checks only that the journal has the headroom that files must leave to other inputs.
            // When reading once, wait for that here instead of returning: after another scan, a compressed file would
            // be decompressed from its start.
            while self.reads_once && !self.has_ended() && !self.pipeline.ingest.has_room_for_files(0) {
                std::thread::sleep(POLL);
            }
            if self.has_ended() || !self.pipeline.ingest.has_room_for_files(0) {
                return false;
            }
            let now = clock::wall();
            let input = self.follower.next_input();
            has_more = self.fill_record(input, bytes_max, now);
            if !self.journal(input) {
                return false;
            }
            // A backlog must not keep new settings waiting.
            has_more &= !self.is_interrupted();
            if published_at.elapsed() >= PUBLISH_EVERY {
                let is_waiting = false;
                self.publish(is_waiting);
                published_at = Instant::now();
            }
        }
        true
    }

    /// Reads lines into `bulk`, starting with `input`, until `bulk` has `bytes_max` or the constant fields change.
    /// Returns true if there is more to read. `now` is the time for lines that have none, and advances by 1 µs per
    /// line, so that such lines keep their order.
    fn fill_record(&mut self, input: Option<usize>, bytes_max: usize, mut now: i64) -> bool {
        let mut has_more = true;
        while has_more && self.bulk.bytes() < bytes_max {
            // All messages of a record have the same constant fields.
            let next = self.follower.next_input();
            if next != input && self.fields_of(next) != self.fields_of(input) {
                break;
            }
            has_more = self.follower.step_over(bytes_max / STEP_FRACTION, &mut now, &mut |parsed| match parsed {
                Parsed::Text(record) | Parsed::Json(record, _) => self.bulk.push(record),
                Parsed::Statistic(text) => self.bulk.push_datagram(text.as_bytes()),
            });
        }
        has_more
    }

    /// Journals the messages that were read, and the positions; false if the listener stops first.
    fn journal(&mut self, input: Option<usize>) -> bool {
        // Count before the positions move past these messages, so that a crash cannot hide their loss.
        let given_up = self.follower.take_given_up();
        if given_up > 0 {
            self.pipeline.ingest.reject(UNKNOWN_POD, given_up, None, b"");
            self.pipeline.ingest.journal_counts();
        }

        let datagrams = self.bulk.take();
        let changes = self.changes.take(&mut self.follower);
        if datagrams.is_empty() && changes.is_empty() {
            return true;
        }
        let positions = Positions::encode(&changes);
        let inlet = Inlet { fields: self.fields_of(input), ..self.worker.into() };
        while !self.pipeline.ingest.offer_files(inlet, &positions, &datagrams) {
            if self.has_ended() {
                return false;
            }
            self.status.lock().is_waiting = true;
            std::thread::sleep(POLL);
        }
        true
    }

    /// Updates the status, and logs new problems.
    fn publish(&mut self, is_waiting: bool) {
        self.notices.extend(self.follower.take_notices());
        if self.reads_once {
            // Problems are reported only once, when reading has finished.
            let files = self.follower.lags();
            *self.status.lock() = FilesStatus { files, plans: self.plans(), is_waiting, ..FilesStatus::default() };
            return;
        }
        let problems = self.follower.problems().iter().chain(&self.scan_failure).chain(&self.notices);
        let rules = self.pipeline.ingest.privacy_rules();
        let unprotected = self.follower.privacy_warnings(|logger| rules.protects(logger));
        let problems: BTreeSet<String> = problems.cloned().chain(unprotected).collect();
        let failures: BTreeSet<String> = self.follower.failures().iter().chain(&self.scan_failure).cloned().collect();
        let with_prefix = |problem: &String| format!("listener.files: {problem}");
        let warnings = problems.difference(&failures).map(with_prefix).collect();
        let failures = failures.iter().map(with_prefix).collect();
        for problem in problems.difference(&self.logged) {
            tracing::warn!("listener.files: {problem}");
        }
        // Keep only the newest notices.
        self.notices.drain(..self.notices.len().saturating_sub(NOTICES_MAX));
        self.logged = problems.clone();
        let mut problems = Vec::from_iter(problems);
        problems.extend(self.parser_warnings());
        problems.extend(self.missing_levels());
        let undated = self.follower.undated().into_iter().map(undated_row).collect();
        let check_interval_ms = self.follower.rest().as_millis() as u64;
        *self.status.lock() = FilesStatus {
            files: self.follower.lags(),
            plans: self.plans(),
            is_waiting,
            problems,
            undated,
            check_interval_ms,
            finished: None,
            failures,
            warnings,
        };
    }

    /// The parsers' warnings about lines, which are also logged at a limited rate.
    fn parser_warnings(&mut self) -> Vec<String> {
        let mut problems = Vec::new();
        for (parser, (name, throttle)) in self.follower.parsers().iter().zip(&mut self.inputs) {
            for remark in parser.warnings() {
                let problem = format!("{name}: {}", options_as_keys(&remark.to_string()));
                if throttle.admits(&remark, Instant::now()) {
                    tracing::warn!("listener.files: {problem}");
                }
                problems.push(problem);
            }
        }
        problems
    }

    /// How each log is parsed, with advice that names either command-line options or configuration keys.
    fn plans(&self) -> Vec<LogPlan> {
        let mut plans = self.follower.plans();
        if !self.advises_options {
            for line in plans.iter_mut().flat_map(|log| &mut log.plan) {
                *line = options_as_keys(line);
            }
        }
        plans
    }

    /// Returns a problem for each log file in which only some lines have a level. Each file's problem is also logged
    /// once.
    fn missing_levels(&mut self) -> Vec<String> {
        let logged = std::mem::take(&mut self.logged_levels);
        let mut problems = Vec::new();
        for (path, remark) in self.follower.missing_levels() {
            let problem = format!("{}: {}", path.display(), options_as_keys(&remark.to_string()));
            if !logged.contains(path) {
                tracing::warn!("listener.files: {problem}");
            }
            self.logged_levels.insert(path.to_owned());
            problems.push(problem);
        }
        problems
    }
}

/// The status row for a file with lines that had no readable time.
fn undated_row((path, lines, advice): (&Path, u64, &str)) -> Undated {
    let advice = format!("in [[listener.files]], {}", options_as_keys(advice));
    Undated { source: path.to_string_lossy().into_owned(), lines, advice }
}

/// The size at which a record of messages from logs is closed.
pub(crate) fn record_bytes(pipeline: &Pipeline) -> usize {
    RECORD_BYTES.min((pipeline.writer.budget_bytes() / RECORD_FRACTION) as usize).max(1)
}

/// Replaces the options of `metlog replay` in `text` by the configuration's keys: `--time-zone` becomes `time_zone`.
fn options_as_keys(text: &str) -> String {
    let mut words = Vec::new();
    for word in text.split(' ') {
        let is_option = word.trim_start_matches('(').starts_with("--");
        words.push(if is_option { word.replacen("--", "", 1).replace('-', "_") } else { word.to_owned() });
    }
    words.join(" ")
}
