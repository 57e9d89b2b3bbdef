//! systemd's journal as an input: one thread reads the output of `journalctl` straight into our own journal.
//!
//! As with log files, each record holds messages together with the cursor after them, and reading waits for room.
use crate::config::JournaldConfig;
use crate::pipeline::Pipeline;
use crate::positions::Positions;
use crate::problems::Problems;
use crate::{clock, files};
use metlog_logs::journald::Entries;
use metlog_logs::pack::Bulk;
use metlog_logs::parse::Parsed;
use std::io::{self, ErrorKind, Read};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// How long messages are collected for one record, and how often a waiting thread checks whether it should stop.
const POLL: Duration = Duration::from_millis(200);
/// A cursor that has only moved past entries that are not selected is journaled this often.
const CURSOR_EVERY: Duration = Duration::from_secs(60);
/// The wait before `journalctl` is started again. Once it has run for as long, its last failure is over.
const RETRY: Duration = Duration::from_secs(3);
const BUFFER_BYTES: usize = 64 << 10;
/// The subjects of problems.
const PROCESS: &str = "journalctl";
const GAP: &str = "journald gap";
const CUT: &str = "journald cut";

struct Journald {
    directory: Option<PathBuf>,
    pipeline: Arc<Pipeline>,
    worker: usize,
    end: Arc<AtomicBool>,
    problems: Arc<Problems>,
    entries: Entries,
    bulk: Bulk,
    /// The last cursor that was journaled, and when.
    journaled: (Option<String>, Instant),
}

/// Starts the thread, from the cursor in the journal. It runs until `end` is set.
pub fn start(
    config: JournaldConfig,
    pipeline: Arc<Pipeline>,
    worker: usize,
    end: Arc<AtomicBool>,
    problems: Arc<Problems>,
) -> io::Result<JoinHandle<()>> {
    let cursor = pipeline.active.with_ordered(|ordered| ordered.senders.positions.cursor().map(str::to_owned));
    let entries = Entries::new(config.selection, cursor.clone());
    let bulk = Bulk::new(&pipeline.config.hostname);
    let directory = config.directory;
    let journaled = (cursor, Instant::now());
    let mut journald = Journald { directory, pipeline, worker, end, problems, entries, bulk, journaled };
    std::thread::Builder::new().name("journald".into()).spawn(move || journald.run())
}

impl Journald {
    fn run(&mut self) {
        while !self.has_ended() {
            if let Err(error) = self.follow() {
                self.problems.set(PROCESS, Some(format!("listener.journald: journalctl failed: {error}")));
            }
            self.journal();
            let until = Instant::now() + RETRY;
            while Instant::now() < until && !self.has_ended() {
                std::thread::sleep(POLL);
            }
        }
    }

    fn has_ended(&self) -> bool {
        self.end.load(Ordering::Relaxed)
    }

    /// Reads the output of one process, until it fails or the listener stops.
    fn follow(&mut self) -> io::Result<()> {
        let mut process = Journalctl::start(self.directory.as_ref(), self.entries.cursor())?;
        self.entries.restart();
        let mut buffer = vec![0; BUFFER_BYTES];
        let bytes_max = files::record_bytes(&self.pipeline);
        let started = Instant::now();
        while !self.has_ended() {
            let read = match process.output.read(&mut buffer) {
                Ok(0) => return Err(process.failure()),
                Ok(read) => read,
                Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => 0,
                Err(error) => return Err(error),
            };
            self.entries.feed(&buffer[..read], clock::wall(), &mut |parsed| match parsed {
                Parsed::Text(record) | Parsed::Json(record, _) => self.bulk.push(record),
                Parsed::Statistic(text) => self.bulk.push_datagram(text.as_bytes()),
            });
            let wait = if self.bulk.bytes() == 0 { CURSOR_EVERY } else { POLL };
            if self.bulk.bytes() >= bytes_max || self.journaled.1.elapsed() >= wait {
                self.journal();
            }
            let warning = process.warning();
            if started.elapsed() >= RETRY {
                self.problems.set(PROCESS, warning.map(|text| format!("listener.journald: journalctl: {text}")));
            }
        }
        Ok(())
    }

    /// Journals the messages that were read, and the cursor, unless the listener stops while there is no room.
    fn journal(&mut self) {
        let Some(cursor) = self.entries.cursor().filter(|it| Some(*it) != self.journaled.0.as_deref()) else { return };
        let positions = Positions::encode_cursor(cursor);
        let datagrams = self.bulk.take();
        // Whatever happens next: this cursor must not be journaled later without these messages.
        self.journaled = (Some(cursor.to_owned()), Instant::now());
        while !self.pipeline.ingest.offer_files(self.worker, &positions, &datagrams) && !self.has_ended() {
            self.problems.set(PROCESS, Some("listener.journald: waiting for room in metlog's journal".to_owned()));
            std::thread::sleep(POLL);
        }
        let gap = "listener.journald: the last entry that was read is gone: systemd may have deleted unread ones";
        self.problems.set(GAP, self.entries.has_gap().then(|| gap.to_owned()));
        let cut = "listener.journald: entries with more than 2 MiB were cut";
        self.problems.set(CUT, (self.entries.truncated() > 0).then(|| cut.to_owned()));
    }
}

/// A process that follows the journal. It writes to sockets, since reading a pipe cannot time out, and it exits once
/// they are closed, even by a kill.
struct Journalctl {
    child: Child,
    output: UnixStream,
    errors: UnixStream,
    warning: String,
}

impl Journalctl {
    fn start(directory: Option<&PathBuf>, cursor: Option<&str>) -> io::Result<Journalctl> {
        let (output, stdout) = UnixStream::pair()?;
        let (errors, stderr) = UnixStream::pair()?;
        output.set_read_timeout(Some(POLL))?;
        errors.set_nonblocking(true)?;
        let mut command = Command::new("journalctl");
        // Without `--merge`, following leaves out earlier boots, even after a cursor.
        command.args(["--output=export", "--all", "--follow", "--no-tail", "--merge"]);
        command.args(cursor.map(|cursor| format!("--cursor={cursor}")));
        if let Some(directory) = directory {
            command.arg("--directory").arg(directory);
        }
        // Ctrl+C is for the listener, which would take the exit for a failure.
        command.process_group(0).stdin(Stdio::null()).stdout(OwnedFd::from(stdout)).stderr(OwnedFd::from(stderr));
        Ok(Journalctl { child: command.spawn()?, output, errors, warning: String::new() })
    }

    /// The last line that it has written to stderr.
    fn warning(&mut self) -> Option<&str> {
        let mut bytes = Vec::new();
        // This ends with an error once there is no more for now.
        let _ = (&self.errors).take(BUFFER_BYTES as u64).read_to_end(&mut bytes);
        if let Some(line) = String::from_utf8_lossy(&bytes).lines().rfind(|line| !line.trim().is_empty()) {
            line.trim().clone_into(&mut self.warning);
        }
        Some(self.warning.as_str()).filter(|warning| !warning.is_empty())
    }

    /// Why its output has ended.
    fn failure(&mut self) -> io::Error {
        let _ = self.child.kill();
        let status = self.child.wait().map_or_else(|error| error.to_string(), |status| status.to_string());
        io::Error::other(self.warning().map_or(status, str::to_owned))
    }
}

impl Drop for Journalctl {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
