//! systemd's journal as an input: one thread runs `journalctl` on each of systemd's files that has new entries, and
//! writes the output straight into metlog's own journal.
//!
//! As with log files, each record holds messages together with the read positions after those messages, and reading
//! pauses while metlog's journal is short of room.
use crate::config::JournaldConfig;
use crate::pipeline::{Inlet, Pipeline};
use crate::positions::Positions;
use crate::problems::{Level, Problems, Subject};
use crate::{clock, files};
use metlog_logs::journald::{Journal, Unread};
use metlog_logs::pack::Bulk;
use metlog_logs::parse::Parsed;
use std::io::{self, ErrorKind, Read};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// How often a waiting thread checks whether it should stop.
const POLL: Duration = Duration::from_millis(100);
/// How often positions are journaled if they have only moved past entries that are not selected.
const POSITIONS_EVERY: Duration = Duration::from_secs(60);
/// The time between scans grows by this much for each file that the last scan read, since each file needs a
/// `journalctl` process.
const PAUSE_PER_FILE: Duration = Duration::from_millis(50);
const PAUSE_MIN: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// A process that writes nothing for this long has failed.
const SILENCE_MAX: Duration = Duration::from_secs(30);
const BUFFER_BYTES: usize = 64 << 10;

// The subjects under which problems are reported. Each report replaces the previous one of its subject.
const PROGRAM: Subject = (Level::Failure, "journalctl");
const FILES: Subject = (Level::Failure, "journald files");
const LOSSES: Subject = (Level::Warning, "journald losses");
const ROOM: Subject = (Level::Warning, "journald room");

/// The state of the thread that follows systemd's journal.
struct Journald {
    pipeline: Arc<Pipeline>,
    /// The index of the pipeline's buffers that this thread uses.
    worker: usize,
    /// Set when the listener stops.
    end: Arc<AtomicBool>,
    problems: Arc<Problems>,
    /// Finds the new entries in systemd's files, and parses them.
    reader: Journal,
    /// The messages that were read, and are not in metlog's journal yet.
    bulk: Bulk,
    /// When [`Journald::store`] last ran.
    stored_at: Option<Instant>,
    /// The listener stopped while a record waited for room, so no later positions may be stored.
    has_given_up: bool,
}

/// Starts the thread, which resumes from the positions in metlog's journal and runs until `end` is set.
pub(crate) fn start(
    config: JournaldConfig,
    pipeline: Arc<Pipeline>,
    worker: usize,
    end: Arc<AtomicBool>,
    problems: Arc<Problems>,
) -> io::Result<JoinHandle<()>> {
    let positions = pipeline.active.with_ordered(|ordered| ordered.senders.positions.clone());
    let mut reader = Journal::new(config.directory, config.selection, positions.journald(), positions.old_cursor());
    reader.set_start(config.start, clock::wall());
    let bulk = Bulk::new(&pipeline.config.hostname);
    let mut journald = Journald { pipeline, worker, end, problems, reader, bulk, stored_at: None, has_given_up: false };
    std::thread::Builder::new().name("journald".into()).spawn(move || journald.run())
}

/// Adds a parsed entry to the pending messages. A statistic is a complete datagram already, and is added unchanged.
fn add(bulk: &mut Bulk, parsed: Parsed<'_>) {
    match parsed {
        Parsed::Text(record) | Parsed::Json(record, _) => bulk.push(record),
        Parsed::Statistic(text) => bulk.push_datagram(text.as_bytes()),
    }
}

impl Journald {
    /// Scans and journals until the listener stops.
    fn run(&mut self) {
        // If the data directory was restored from a backup, the warehouse may have later positions than the journal.
        // Skip ahead to those positions, so that no entry is stored twice.
        for positions in self.pipeline.outbox.checkpoints.wait_for_stored(&self.end) {
            self.reader.catch_up(positions.journald());
        }
        if !self.wait_for_journalctl() {
            return;
        }
        self.clear_problems(PROGRAM);
        while let Some(files) = self.read_new_entries() {
            if self.bulk.bytes() > 0 || self.stored_at.is_none_or(|at| at.elapsed() >= POSITIONS_EVERY) {
                self.store();
            }
            self.report(FILES, self.reader.failures());
            self.report(LOSSES, self.reader.warnings());
            self.sleep((PAUSE_PER_FILE * files).clamp(PAUSE_MIN, PAUSE_MAX));
            if self.has_ended() {
                // Take the messages that are waiting for more lines: systemd's journal may be gone by the next run.
                self.reader.finish(&mut |parsed| add(&mut self.bulk, parsed));
                break;
            }
        }
        self.store();
    }

    /// Waits until `journalctl` can run; false if the listener stops first. Without new entries, nothing else would
    /// reveal a failure.
    fn wait_for_journalctl(&mut self) -> bool {
        loop {
            let outcome = self.read(Command::new("journalctl").arg("--version").stdin(Stdio::null()), |_, _| true);
            let Err(error) = outcome else { return true };
            if self.has_ended() {
                return false;
            }
            self.report(PROGRAM, [error.to_string()]);
            self.sleep(PAUSE_MAX);
        }
    }

    fn has_ended(&self) -> bool {
        self.end.load(Ordering::Relaxed)
    }

    fn sleep(&self, duration: Duration) {
        let until = Instant::now() + duration;
        while Instant::now() < until && !self.has_ended() {
            std::thread::sleep(POLL);
        }
    }

    fn report(&self, subject: Subject, problems: impl IntoIterator<Item = String>) {
        self.problems.set(subject, problems.into_iter().map(|problem| format!("listener.journald: {problem}")));
    }

    fn clear_problems(&self, subject: Subject) {
        self.report(subject, []);
    }

    /// Parses a piece of `journalctl`'s output, and stores the messages once they take `bytes_max`. Returns false if no
    /// more output is wanted.
    fn consume_output(&mut self, bytes: &[u8], bytes_max: usize) -> bool {
        let has_more = self.reader.feed(bytes, clock::wall(), &mut |parsed| add(&mut self.bulk, parsed));
        if self.bulk.bytes() >= bytes_max {
            self.store();
        }
        has_more
    }

    /// Reads the new entries of all files. Returns how many files had new entries; `None` if the listener stops first.
    fn read_new_entries(&mut self) -> Option<u32> {
        let bytes_max = files::record_bytes(&self.pipeline);
        let mut files = 0;
        self.reader.scan(Instant::now());
        while let Some(Unread { file, cursor, .. }) = self.reader.next_file() {
            let mut command = Command::new("journalctl");
            // Pass the open file as stdin, since after a rotation its path leads to another file.
            command.args(["--output=export", "--all", "--file=/dev/stdin", "--cursor", &cursor]).stdin(file);
            let outcome = self.read(&mut command, |journald, bytes| journald.consume_output(bytes, bytes_max));
            if self.has_ended() {
                return None;
            }
            self.reader.close_file(outcome);
            files += 1;
        }
        // End the scan, and take the messages that no further line has continued for a while.
        self.reader.conclude(&mut |parsed| add(&mut self.bulk, parsed));
        Some(files)
    }

    /// Runs a command, and passes its output to `consume` until the output ends, `consume` returns false, or the
    /// listener stops.
    fn read(&mut self, command: &mut Command, mut consume: impl FnMut(&mut Self, &[u8]) -> bool) -> io::Result<()> {
        let failed = |error: io::Error| io::Error::other(format!("journalctl failed: {error}"));
        let mut process = Journalctl::start(command).map_err(failed)?;
        let mut buffer = vec![0; BUFFER_BYTES];
        let mut last_output_at = Instant::now();
        while !self.has_ended() {
            match process.output.read(&mut buffer) {
                Ok(0) => return process.outcome().map_err(failed),
                Ok(length) => {
                    let wants_more = consume(self, &buffer[..length]);
                    if !wants_more {
                        break;
                    }
                    last_output_at = Instant::now();
                }
                Err(_) if last_output_at.elapsed() >= SILENCE_MAX => return Err(failed(ErrorKind::TimedOut.into())),
                Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => (),
                Err(error) => return Err(failed(error)),
            }
        }
        Ok(())
    }

    /// Journals the messages that were read, and the positions, unless the listener stops while there is no room.
    fn store(&mut self) {
        let datagrams = self.bulk.take();
        // The changes of the positions since the last record.
        let changes = self.reader.take_changes();
        self.stored_at = Some(Instant::now());
        if datagrams.is_empty() && changes.is_empty() {
            return;
        }
        let positions = Positions::encode(&changes);
        while !self.has_given_up {
            let inlet = Inlet::for_input(self.worker, "journald");
            let is_stored = self.pipeline.ingest.offer_files(inlet, &positions, &datagrams);
            if is_stored {
                break;
            }
            self.has_given_up = self.has_ended();
            self.report(ROOM, ["waiting for room in metlog's journal".to_owned()]);
            std::thread::sleep(POLL);
        }
        self.clear_problems(ROOM);
    }
}

/// A running `journalctl`. Its output goes to sockets, since a read from a pipe cannot time out.
struct Journalctl {
    child: Child,
    output: UnixStream,
    errors: UnixStream,
}

impl Journalctl {
    fn start(command: &mut Command) -> io::Result<Journalctl> {
        let (output, stdout) = UnixStream::pair()?;
        let (errors, stderr) = UnixStream::pair()?;
        output.set_read_timeout(Some(POLL))?;
        errors.set_nonblocking(true)?;
        // Use a separate process group: Ctrl+C would otherwise end the child too, which would be reported as a failure.
        let child = command.process_group(0).stdout(OwnedFd::from(stdout)).stderr(OwnedFd::from(stderr)).spawn();
        // Drop the command's copies of the sockets, or the output would never reach its end.
        command.stdout(Stdio::null()).stderr(Stdio::null());
        Ok(Journalctl { child: child?, output, errors })
    }

    /// Waits for the exit, once the output has ended. On failure, the error holds the last line of stderr.
    fn outcome(&mut self) -> io::Result<()> {
        let status = self.child.wait()?;
        if status.success() {
            return Ok(());
        }
        let mut bytes = Vec::new();
        // The read ends with an error if another process still has the socket open.
        let _ = (&self.errors).take(BUFFER_BYTES as u64).read_to_end(&mut bytes);
        let text = String::from_utf8_lossy(&bytes);
        let last = text.lines().map(str::trim).rfind(|line| !line.is_empty());
        Err(io::Error::other(last.map_or_else(|| status.to_string(), str::to_owned)))
    }
}

impl Drop for Journalctl {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
