//! Tests the Graphite sink against a real carbon. The points that the sink sends, in either protocol, are read back
//! from carbon's database files (*whisper* files).
//!
//! Needs a Python environment with the packages `carbon` and `whisper`, whose folder is in `METLOG_TEST_VENV`;
//! `cargo xtask setup` makes one. Run these tests with `--ignored`.
use metlog_model::window::Window;
use metlog_sink::conformance::sample_batch;
use metlog_sink::graphite::{Config, Graphite, Protocol};
use metlog_sink::{Batch, Next, Sink};
use std::fs;
use std::io::Write;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tempfile::TempDir;

const SECOND: i64 = 1_000_000;

/// A Python script that reads lines of `<metric> <seconds since 1970>`, and prints each stored value or `None`. Its
/// argument is the directory of the whisper files.
const READ_BACK: &str = r#"
import os, sys, whisper
from carbon.util import TaggedSeries
for line in sys.stdin:
    metric, at = line.rsplit(None, 1)
    at = int(at)
    path = os.path.join(sys.argv[1], TaggedSeries.encode(metric, os.sep, hash_only=True) + ".wsp")
    value = None
    if os.path.exists(path):
        (start, _, _), values = whisper.fetch(path, at - 1, at)
        value = values[0] if values and start == at else None
    print(value)
"#;

/// The points that etsy's statsd sends for a window of `sample_batch`, and whose names are the same in both namespaces.
const COMMON_POINTS: [(&str, f64); 12] = [
    ("stats.timers.golden.count_90", 7.0),
    ("stats.timers.golden.mean_90", 496.0),
    ("stats.timers.golden.upper_90", 844.0),
    ("stats.timers.golden.sum_squares_90", 2_048_242.0),
    ("stats.timers.golden.std", 260.560_333_704_115_46),
    ("stats.timers.golden.lower", 120.0),
    ("stats.timers.golden.count_ps", 0.8),
    ("stats.timers.golden.median", 524.5),
    ("stats.timers.quiet.count", 0.0),
    ("stats.gauges.depth", -1.5),
    ("stats.sets.who.count", 2.0),
    ("stats.timers.golden.mean", 558.25),
];
/// The window's other points, in the default namespace.
const COUNTERS: [(&str, f64); 4] = [
    ("stats.counters.hits.count;env=prod_eu;flag=true", 13.0),
    ("stats.counters.hits.rate;env=prod_eu;flag=true", 1.3),
    ("stats.counters.statsd.metrics_received.count", 25.0),
    ("stats.statsd.numStats", 9.0),
];
/// The points of [`COUNTERS`], in statsd's legacy namespace.
const LEGACY_COUNTERS: [(&str, f64); 4] = [
    ("stats_counts.hits;env=prod_eu;flag=true", 13.0),
    ("stats.hits;env=prod_eu;flag=true", 1.3),
    ("stats_counts.statsd.metrics_received", 25.0),
    ("statsd.numStats", 9.0),
];

/// Which of statsd's two naming schemes the sink uses.
#[derive(Clone, Copy, PartialEq)]
enum Namespace {
    Default,
    Legacy,
}

fn venv() -> PathBuf {
    let Some(venv) = std::env::var_os("METLOG_TEST_VENV") else {
        panic!("METLOG_TEST_VENV is not set: run `cargo xtask setup`, which makes the Python environment of this test");
    };
    PathBuf::from(venv)
}

fn is_up(port: u16) -> bool {
    TcpStream::connect(("127.0.0.1", port)).is_ok()
}

/// A port below the ephemeral range, so that it stays free while carbon restarts. It is not bound here: a child that
/// another test is spawning would keep the socket open for a moment, and be mistaken for carbon.
fn free_port() -> u16 {
    static TAKEN: AtomicU16 = AtomicU16::new(0);
    // Each process starts in its own block of 20 ports, so that concurrent test runs rarely collide.
    let first = 17_000 + (std::process::id() % 100) as u16 * 20;
    std::iter::repeat_with(|| first + TAKEN.fetch_add(1, Ordering::Relaxed)).find(|port| !is_up(*port)).expect("a port")
}

/// A carbon-cache process, with a temporary folder for its configuration and its data.
struct Carbon {
    folder: TempDir,
    plaintext_port: u16,
    pickle_port: u16,
    process: Option<Child>,
}

impl Drop for Carbon {
    fn drop(&mut self) {
        self.kill();
    }
}

impl Carbon {
    fn start() -> Carbon {
        let folder = tempfile::tempdir().expect("a folder");
        let line = free_port();
        let pickle = free_port();
        let query = free_port();
        let root = folder.path().display();
        let carbon = format!(
            "[cache]\nSTORAGE_DIR = {root}\nLOCAL_DATA_DIR = {root}/whisper\nCONF_DIR = {root}\nLOG_DIR = {root}/log\n\
             PID_DIR = {root}\nMAX_CREATES_PER_MINUTE = inf\nMAX_UPDATES_PER_SECOND = inf\nENABLE_TAGS = False\n\
             LINE_RECEIVER_INTERFACE = 127.0.0.1\nLINE_RECEIVER_PORT = {line}\n\
             PICKLE_RECEIVER_INTERFACE = 127.0.0.1\nPICKLE_RECEIVER_PORT = {pickle}\n\
             CACHE_QUERY_INTERFACE = 127.0.0.1\nCACHE_QUERY_PORT = {query}\n"
        );
        fs::write(folder.path().join("carbon.conf"), carbon).expect("carbon.conf");
        let schemas = "[all]\npattern = .*\nretentions = 10s:1d\n";
        fs::write(folder.path().join("storage-schemas.conf"), schemas).expect("storage-schemas.conf");
        let mut carbon = Carbon { folder, plaintext_port: line, pickle_port: pickle, process: None };
        carbon.run();
        carbon
    }

    /// Starts or restarts the process, and waits until it accepts connections.
    fn run(&mut self) {
        // A killed instance leaves its PID file behind, which would stop the next instance from starting.
        let _ = fs::remove_file(self.folder.path().join("carbon-cache-a.pid"));
        let log = fs::File::create(self.folder.path().join("output.txt")).expect("a file for its output");
        let process = Command::new(venv().join("bin/python"))
            .arg(venv().join("bin/carbon-cache.py"))
            .arg(format!("--config={}", self.folder.path().join("carbon.conf").display()))
            .args(["--nodaemon", "start"])
            .current_dir(self.folder.path())
            .stdout(log.try_clone().expect("a second handle"))
            .stderr(log)
            .spawn()
            .expect("carbon-cache of METLOG_TEST_VENV; `cargo xtask setup` makes it");
        self.process = Some(process);
        self.wait_until("carbon listens", |carbon| is_up(carbon.plaintext_port) && is_up(carbon.pickle_port));
    }

    fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            let _ = process.kill();
            let _ = process.wait();
        }
    }

    /// Polls until the condition holds. Panics with carbon's output after 300 attempts, 100 ms apart.
    fn wait_until(&self, what: &str, holds: impl Fn(&Carbon) -> bool) {
        for _ in 0..300 {
            if holds(self) {
                return;
            }
            std::thread::sleep(Duration::from_millis(100));
        }
        let output = fs::read_to_string(self.folder.path().join("output.txt")).unwrap_or_default();
        panic!("timed out waiting until {what}. carbon says:\n{output}");
    }

    fn sink(&self, protocol: Protocol, namespace: Namespace) -> Graphite {
        let port = if protocol == Protocol::Plaintext { self.plaintext_port } else { self.pickle_port };
        let legacy_namespace = namespace == Namespace::Legacy;
        let config = Config { protocol, legacy_namespace, ..Config::new(format!("127.0.0.1:{port}")) };
        Graphite::new(Config { prefix: "dc1.{hostname}".into(), ..config })
    }

    /// The stored value of each metric in `expected` at the time `at`, in seconds since 1970.
    fn values(&self, expected: &[(String, f64)], at: i64) -> Vec<Option<f64>> {
        let mut python = Command::new(venv().join("bin/python"))
            .args(["-c", READ_BACK])
            .arg(Path::new(self.folder.path()).join("whisper"))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("python of METLOG_TEST_VENV");
        let asked: String = expected.iter().map(|(metric, _)| format!("{metric} {at}\n")).collect();
        python.stdin.take().expect("its input").write_all(asked.as_bytes()).expect("asked");
        let output = python.wait_with_output().expect("its output");
        String::from_utf8_lossy(&output.stdout).lines().map(|line| line.parse().ok()).collect()
    }

    /// Waits until carbon has stored the window's [`COMMON_POINTS`] and `counters`. A wrong value fails at once.
    fn wait_until_stored(&self, window: &Window, counters: &[(&str, f64)]) {
        let names = COMMON_POINTS.iter().chain(counters);
        let expected: Vec<_> = names.map(|(name, value)| (format!("dc1.host_example.{name}"), *value)).collect();
        let all: Vec<_> = expected.iter().map(|(_, value)| Some(*value)).collect();
        let at = window.end / SECOND;
        self.wait_until("every point is in its whisper file", |carbon| {
            let found = carbon.values(&expected, at);
            for (stored, (name, value)) in found.iter().zip(&expected) {
                let differs = stored.is_some_and(|stored| stored != *value);
                assert!(!differs, "{name}: {stored:?} instead of {value}");
            }
            found == all
        });
    }
}

/// The sample windows, one per batch, shifted to now because carbon keeps only one day.
fn batches() -> [Batch; 2] {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("a clock").as_secs() as i64;
    let sample = sample_batch().expect("a batch");
    [0, 1].map(|nth| {
        // Two consecutive windows of ten seconds, about a minute ago, aligned with carbon's ten-second steps.
        let end = (now / 10 * 10 - 60 + 10 * nth) * SECOND;
        let window = Window { end, ..(*sample.windows[nth as usize]).clone() };
        Batch { segment: nth as u64, windows: vec![Arc::new(window)], ..sample.clone() }
    })
}

/// Sends two windows to a new carbon, and checks that all their points are stored.
async fn check(protocol: Protocol, namespace: Namespace, counters: &[(&str, f64)]) {
    let carbon = Carbon::start();
    let mut sink = carbon.sink(protocol, namespace);
    for batch in batches() {
        sink.write(&batch).await.expect("written");
        carbon.wait_until_stored(&batch.windows[0], counters);
    }
}

#[tokio::test]
#[ignore = "needs carbon and whisper in the Python environment METLOG_TEST_VENV"]
async fn points_are_stored_with_the_plaintext_protocol() {
    check(Protocol::Plaintext, Namespace::Default, &COUNTERS).await;
}

#[tokio::test]
#[ignore = "needs carbon and whisper in the Python environment METLOG_TEST_VENV"]
async fn points_are_stored_with_the_pickle_protocol() {
    check(Protocol::Pickle, Namespace::Default, &COUNTERS).await;
}

#[tokio::test]
#[ignore = "needs carbon and whisper in the Python environment METLOG_TEST_VENV"]
async fn points_are_stored_in_the_legacy_namespace() {
    check(Protocol::Plaintext, Namespace::Legacy, &LEGACY_COUNTERS).await;
}

/// Guarantees: after carbon is killed and restarted, the same sink delivers the window that failed meanwhile.
#[tokio::test]
#[ignore = "needs carbon and whisper in the Python environment METLOG_TEST_VENV"]
async fn windows_survive_an_outage() {
    for protocol in [Protocol::Plaintext, Protocol::Pickle] {
        let mut carbon = Carbon::start();
        let mut sink = carbon.sink(protocol, Namespace::Default);
        let [first, second] = batches();
        sink.write(&first).await.expect("written");
        // Every counter but `numStats`.
        let counters = &COUNTERS[..3];
        // Wait before the kill, which would lose the points that carbon has read but still holds in memory.
        carbon.wait_until_stored(&first.windows[0], counters);
        carbon.kill();
        let error = sink.write(&second).await.expect_err("carbon is down");
        assert_eq!(error.next, Next::Retry(None));
        carbon.run();
        sink.write(&second).await.expect("written");
        for batch in [first, second] {
            carbon.wait_until_stored(&batch.windows[0], counters);
        }
    }
}
