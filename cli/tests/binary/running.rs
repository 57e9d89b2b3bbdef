//! Runs `metlog up` or `metlog listen` with its own folder and free ports, for the tests in this folder.
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use regex::Regex;
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpStream, UdpSocket};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::sync::atomic::{AtomicU16, AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// How long a test waits for anything before it fails.
pub(crate) const PATIENCE: Duration = Duration::from_secs(60);

/// An address where nothing listens. A port that was bound and released would not do: it could be taken again, or stay
/// open in a forked child.
pub(crate) const NOBODY: &str = "127.0.0.1:1";

/// Returns a command for the binary under test, without the developer's log filter and signing key.
pub(crate) fn metlog() -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_metlog"));
    command.env_remove("METLOG_LOG").env_remove("METLOG_KEY").env_remove("METLOG_KEY_ID");
    command
}

/// Runs a subcommand to completion.
pub(crate) fn run(arguments: &[&str]) -> Output {
    metlog().args(arguments).output().unwrap()
}

/// Runs a subcommand with input on stdin.
pub(crate) fn with_stdin(arguments: &[&str], input: &[u8]) -> Output {
    let mut command = metlog();
    command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut process = command.spawn().unwrap();
    process.stdin.take().unwrap().write_all(input).unwrap();
    process.wait_with_output().unwrap()
}

/// The stdout of a command that must succeed.
#[track_caller]
pub(crate) fn stdout_of(arguments: &[&str]) -> String {
    let output = run(arguments);
    assert!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// Waits until a condition holds.
#[track_caller]
pub(crate) fn until(what: &str, mut is_true: impl FnMut() -> bool) {
    let started = Instant::now();
    while !is_true() {
        assert!(started.elapsed() < PATIENCE, "not within {PATIENCE:?}: {what}");
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// Waits until a client has sent everything. On a busy machine, that can take longer than the client's own `flush`
/// waits.
#[track_caller]
pub(crate) fn flush(client: &metlog::Client) {
    assert!(client.flush_timeout(PATIENCE), "the client has not sent everything within {PATIENCE:?}");
}

/// The peak resident memory of a running process, in bytes.
pub(crate) fn peak_memory(pid: u32) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
    line.trim().trim_end_matches("kB").trim().parse::<u64>().unwrap() << 10
}

/// Counts the objects in a folder of a warehouse, at any depth.
pub(crate) fn objects(folder: &Path) -> usize {
    let Ok(entries) = std::fs::read_dir(folder) else { return 0 };
    entries.map(|entry| entry.unwrap().path()).map(|path| if path.is_dir() { objects(&path) } else { 1 }).sum()
}

/// Sends a signal to a child.
pub(crate) fn signal(process: &Child, which: Signal) {
    kill(Pid::from_raw(process.id().cast_signed()), which).unwrap();
}

/// Extends the lines for `[listener]` to turn off every default address that they do not set, because many tests run
/// concurrently on one host.
fn without_defaults(lines: &str) -> String {
    let sockets = metlog_formats::sockets().into_iter().filter(|socket| socket.yields).map(|socket| socket.key);
    let keys = sockets.chain(metlog_listener::SERVERS.iter().map(|server| server.key));
    let named = |key: &str| lines.lines().any(|line| line.split('=').next().is_some_and(|name| name.trim() == key));
    let off: String = keys.filter(|key| !named(key)).map(|key| format!("{key} = \"\"\n")).collect();
    format!("{lines}{off}")
}

/// A running server. Unless the test kills it, the server must stop cleanly on drop, with all received messages stored.
pub(crate) struct Running {
    pub folder: TempDir,
    /// The text that the server printed at start-up.
    pub start_text: String,
    process: Child,
    /// How many messages the test expects to be rejected.
    rejected: AtomicU64,
}

impl Drop for Running {
    fn drop(&mut self) {
        let is_running = self.process.try_wait().is_ok_and(|status| status.is_none());
        let stop = AssertUnwindSafe(|| {
            if is_running && !std::thread::panicking() {
                self.signal("TERM");
                assert!(self.wait().success(), "{}", self.stderr());
            }
        });
        let stopped = catch_unwind(stop);
        self.kill();
        if let Err(panic) = stopped {
            resume_unwind(panic);
        }
    }
}

impl Running {
    /// Runs `metlog up` with `more` appended to the common configuration, whose last table is `[sink.parquet]`.
    /// Anything before a line of three dashes goes into `[listener]` instead. For example,
    /// `"workers = 2\n---\nroll_after = '1h'\n"` sets `listener.workers` and `sink.parquet.roll_after`.
    pub(crate) fn up(more: &str) -> Running {
        Running::start(tempfile::tempdir().unwrap(), more, &["up"])
    }

    /// Runs `metlog up` on an address that nobody else takes while the server is down: a loopback address made from
    /// this process's ID, and a port below the range that the kernel hands out.
    pub(crate) fn restartable() -> Running {
        static PORT: AtomicU16 = AtomicU16::new(4_700);
        let [_, a, b, c] = std::process::id().to_be_bytes();
        let address = format!("127.{}.{b}.{c}:{}", a + 1, PORT.fetch_add(1, Ordering::Relaxed));
        Running::start(tempfile::tempdir().unwrap(), "", &["up", "--metlog", &address, "--http", &address])
    }

    /// The peak memory of the server process, without its workers.
    pub(crate) fn peak_memory(&self) -> u64 {
        peak_memory(self.process.id())
    }

    /// Runs the command `arguments` in a folder, which can have data from an earlier run. `more` is as for `up`.
    pub(crate) fn start(folder: TempDir, more: &str, arguments: &[&str]) -> Running {
        let config = folder.path().join("metlog.toml");
        let data = folder.path().join("data");
        let (listener, more) = more.split_once("---\n").unwrap_or(("", more));
        // TOML refuses a repeated key, so the common `roll_after` is left out if the test sets its own.
        let roll = if more.contains("roll_after") { "" } else { "roll_after = \"500ms\"\n" };
        // The lines after `[query]` in `more` move into the `[query]` table that the common configuration already has.
        let (more, query) = more.split_once("[query]\n").unwrap_or((more, ""));
        // A long `store_wait` keeps a slow store from making results partial. It is left out if the test names the
        // address `NOBODY`, since a store there never responds.
        let wait = if more.contains(&format!("{NOBODY}\"")) { "" } else { "store_wait = \"30s\"\n" };
        // Carbon tells only whole seconds apart.
        let window = if more.contains("[sink.graphite]") { "1s" } else { "100ms" };
        let listener = without_defaults(listener);
        let text = format!(
            "data = {data:?}\n[listener]\nmetlog = \"127.0.0.1:0\"\nstatsd = \"127.0.0.1:0\"\n{listener}[query]\nlisten = \"127.0.0.1:0\"\n{wait}{query}\
             [statsd]\nflush_interval = \"{window}\"\n[sink.parquet]\n{roll}{more}"
        );
        std::fs::write(&config, text).unwrap();
        let log = std::fs::File::create(folder.path().join("stderr")).unwrap();
        let mut command = metlog();
        command.args(arguments).arg("--config").arg(&config).stdout(Stdio::piped()).stderr(log);
        let mut process = command.spawn().unwrap();
        let mut lines = BufReader::new(process.stdout.take().unwrap()).lines();
        let mut start_text = String::new();
        while !start_text.contains("\n  warehouse") {
            let line = lines.next().unwrap_or_else(|| panic!("it ended: {}", stderr_in(&folder))).unwrap();
            start_text.push_str(&line);
            start_text.push('\n');
        }
        // Drain the rest, so that the pipe never fills or breaks.
        std::thread::spawn(move || lines.for_each(drop));
        Running { folder, start_text, process, rejected: AtomicU64::new(0) }
    }

    /// Returns the address that the start-up text lists under `name`, such as `statsd`.
    pub(crate) fn address(&self, name: &str) -> String {
        let line =
            self.start_text.lines().find_map(|line| line.strip_prefix("  ")?.strip_prefix(name)?.strip_prefix(' '));
        let address = line.and_then(|line| line.split_whitespace().next()).unwrap();
        address.trim_start_matches("http://").to_owned()
    }

    /// The address of the HTTP server.
    pub(crate) fn http(&self) -> String {
        self.address("http")
    }

    /// Sends one datagram to the socket named `to`, such as `metlog` or `statsd`.
    pub(crate) fn send(&self, to: &str, datagram: &str) {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        socket.send_to(datagram.as_bytes(), self.address(to)).unwrap();
    }

    /// Sends a GET request, and returns the response's status and body.
    pub(crate) fn get(&self, path: &str) -> (u16, String) {
        self.exchange(&format!("GET {path} HTTP/1.0\r\nhost: localhost\r\n\r\n"))
    }

    fn exchange(&self, request: &str) -> (u16, String) {
        let mut stream = TcpStream::connect(self.http()).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        stream.write_all(request.as_bytes()).unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        let (head, body) = answer.split_once("\r\n\r\n").unwrap();
        (head.split(' ').nth(1).unwrap().parse().unwrap(), body.to_owned())
    }

    /// Runs a query without spawning a process, for when timing matters, and returns its rows.
    #[track_caller]
    pub(crate) fn ask(&self, sql: &str) -> Value {
        let (status, answer) = self.post_sql(sql);
        assert_eq!(status, 200, "{sql}: {answer}");
        serde_json::from_str(&answer).unwrap()
    }

    /// Posts a query, and returns the response's status and body.
    pub(crate) fn post_sql(&self, sql: &str) -> (u16, String) {
        let body = json!({ "query": sql }).to_string();
        let head = format!("POST /api/sql HTTP/1.0\r\nhost: localhost\r\ncontent-length: {}\r\n\r\n", body.len());
        self.exchange(&(head + &body))
    }

    /// Fetches the server's ledger.
    pub(crate) fn ledger(&self) -> Value {
        serde_json::from_str(&self.get("/api/ledger").1).unwrap()
    }

    /// The rows that `metlog query` prints.
    #[track_caller]
    pub(crate) fn query(&self, sql: &str) -> Value {
        serde_json::from_str(&stdout_of(&["query", "--server", &self.http(), "--format", "json", sql])).unwrap()
    }

    /// Sends a signal, given by its name without `SIG`, such as `TERM` or `KILL`.
    pub(crate) fn signal(&self, name: &str) {
        signal(&self.process, format!("SIG{name}").parse().unwrap());
    }

    /// Kills the server, for tests that leave messages unstored on purpose.
    pub(crate) fn kill(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }

    /// Declares that the server is expected to reject this many more messages, for the check at its exit.
    pub(crate) fn expect_rejected(&self, count: u64) {
        self.rejected.fetch_add(count, Ordering::Relaxed);
    }

    /// The server's process ID.
    pub(crate) fn pid(&self) -> u32 {
        self.process.id()
    }

    /// Kills the server, and restarts it with the same folder and addresses.
    pub(crate) fn kill_and_start(&mut self, more: &str) {
        self.kill();
        self.start_again(more);
    }

    /// Restarts an exited server with the same folder and addresses; see [`Running::restartable`].
    pub(crate) fn start_again(&mut self, more: &str) {
        let metlog = self.address("metlog");
        let http = self.http();
        let folder = std::mem::replace(&mut self.folder, tempfile::tempdir().unwrap());
        *self = Running::start(folder, more, &["up", "--metlog", &metlog, "--http", &http]);
    }

    /// True once the server has exited.
    pub(crate) fn has_ended(&mut self) -> bool {
        self.process.try_wait().unwrap().is_some()
    }

    /// Waits for the server to exit. If the exit code is 0, asserts that everything is stored.
    pub(crate) fn wait(&mut self) -> ExitStatus {
        until("it ends", || self.has_ended());
        let status = self.process.wait().unwrap();
        if status.success() {
            self.assert_all_stored();
        }
        status
    }

    /// Asserts that every received message is stored, apart from the expected rejections. It is not enough that the
    /// ledger's counts add up, because they also do when good data is rejected or set aside as corrupt.
    fn assert_all_stored(&self) {
        let stderr = self.stderr();
        let line = Regex::new(r"stopped: ([\d,]+) messages? received = ([\d,]+) stored").unwrap();
        let counts = line.captures(&stderr).unwrap_or_else(|| panic!("no final ledger: {stderr}"));
        let [received, stored] = [1, 2].map(|at| counts[at].replace(',', "").parse::<u64>().unwrap());
        assert_eq!(stored + self.rejected.load(Ordering::Relaxed), received, "not everything is stored: {stderr}");
    }

    /// What the server has written to stderr so far.
    pub(crate) fn stderr(&self) -> String {
        stderr_in(&self.folder)
    }

    /// The directory of the server's warehouse.
    pub(crate) fn warehouse(&self) -> PathBuf {
        self.folder.path().join("data/warehouse")
    }
}

fn stderr_in(folder: &TempDir) -> String {
    std::fs::read_to_string(folder.path().join("stderr")).unwrap_or_default()
}
