//! Tests the whole pipeline into an S3 server that checks signatures (`sink/s3-tests/server.rs`), and back out through
//! SQL.
use crate::running::{NOBODY, Running, run, stdout_of, until};
use parking_lot::Mutex;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use tempfile::TempDir;

/// A local S3 server with one bucket, `bucket`, and the requests that it has logged.
struct Server {
    process: Child,
    address: String,
    root: TempDir,
    requests: Arc<Mutex<Vec<String>>>,
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

impl Server {
    fn new() -> Server {
        let root = tempfile::tempdir().unwrap();
        std::fs::create_dir(root.path().join("bucket")).unwrap();
        // The server is a binary of another package, which only the test stage `s3` builds.
        let server = Path::new(env!("CARGO_BIN_EXE_metlog")).with_file_name("s3-server");
        assert!(server.exists(), "the S3 server is not built: run `cargo xtask test s3`");
        let mut command = Command::new(server);
        command.arg(root.path()).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = command.spawn().unwrap();
        let mut lines = BufReader::new(process.stdout.take().unwrap()).lines();
        let address = lines.next().unwrap().unwrap();
        let requests = Arc::<Mutex<Vec<String>>>::default();
        let seen = Arc::clone(&requests);
        std::thread::spawn(move || lines.map_while(Result::ok).for_each(|line| seen.lock().push(line)));
        Server { process, address, root, requests }
    }

    /// Sends a control request to the test server, and waits until the server has logged the request.
    fn tell(&self, path: &str) {
        let request = format!("OPTIONS {path}");
        let mut stream = TcpStream::connect(&self.address).unwrap();
        stream.write_all(format!("{request} HTTP/1.1\r\nhost: localhost\r\n\r\n").as_bytes()).unwrap();
        until("the request is printed", || self.requests.lock().contains(&request));
    }

    /// The requests since the last call, excluding writes and the periodic listing of saved alert rules.
    fn reads(&self) -> Vec<String> {
        // Requests are logged in order, so once this marker is logged, all earlier requests are too.
        self.tell("/mark");
        let seen = std::mem::take(&mut *self.requests.lock());
        let is_read = |line: &String| line.starts_with("GET ") || line.starts_with("HEAD ");
        seen.into_iter().filter(|line| is_read(line) && !line.contains("saved")).collect()
    }

    /// The contents of `[sink.parquet]` and its options table.
    fn config(&self, secret: &str) -> String {
        format!(
            "url = \"s3://bucket/ware/house\"\n[sink.parquet.options]\nendpoint = \"http://{}\"\nregion = \"us-east-1\"\n\
             access_key_id = \"key\"\nsecret_access_key = \"{secret}\"\n",
            self.address
        )
    }
}

#[test]
#[ignore = "needs the S3 server that `cargo xtask test s3` builds"]
fn what_is_stored_in_a_bucket_is_found_there() {
    let server = Server::new();
    let mut metlog = Running::up(&server.config("secret"));
    for n in 0..100 {
        metlog
            .send("metlog", &format!("{{\"type\":\"x\",\"payload\":\"{n}\",\"timestamp\":\"2026-01-02T03:00:00Z\"}}"));
    }
    until("all is received", || metlog.ledger()["received"] == 100);
    let counts = "select count(*) as n, count(distinct payload) as d from messages where dt = '2026-01-02'";
    assert_eq!(metlog.ask(counts), serde_json::json!([{"n": 100, "d": 100}]));
    metlog.signal("TERM");
    assert_eq!(metlog.wait().code(), Some(0), "{}", metlog.stderr());
    let hour = server.root.path().join("bucket/ware/house/messages/dt=2026-01-02/hour=03");
    assert!(hour.is_dir(), "nothing lies where Hive looks for it");
    let config = metlog.folder.path().join("metlog.toml");
    let config = config.to_str().unwrap();
    let warehouse = ["query", "--config", config, "--warehouse", "s3://bucket/ware/house", "--format", "csv", counts];
    assert_eq!(stdout_of(&warehouse).trim(), "n,d\n100,100");
}

#[test]
#[ignore = "needs the S3 server that `cargo xtask test s3` builds"]
fn servers_of_one_bucket_share_reports() {
    let server = Server::new();
    crate::saving::assert_servers_share_reports(&server.config("secret"));
}

#[test]
#[ignore = "needs the S3 server that `cargo xtask test s3` builds"]
fn a_wrong_secret_is_said_and_nothing_is_lost() {
    let server = Server::new();
    let mut metlog = Running::up(&server.config("wrong"));
    metlog.send("metlog", r#"{"type":"x","payload":"kept"}"#);
    until("it is received", || metlog.ledger()["received"] == 1);
    until("it warns", || metlog.stderr().contains("parquet is not available"));
    assert_eq!(metlog.ledger()["held"], 1);
    metlog.signal("TERM");
    until("it says that it stops", || metlog.stderr().contains("stopping: 1 message is"));
    metlog.signal("INT");
    assert_eq!(metlog.wait().code(), Some(1));
    let config = server.config("secret");
    let mut after =
        Running::start(std::mem::replace(&mut metlog.folder, tempfile::tempdir().unwrap()), &config, &["up"]);
    after.signal("TERM");
    assert_eq!(after.wait().code(), Some(0), "{}", after.stderr());
    let config = after.folder.path().join("metlog.toml");
    let warehouse = ["query", "--config", config.to_str().unwrap(), "--warehouse", "s3://bucket/ware/house"];
    let found = stdout_of(&[&warehouse[..], &["--format", "csv", "select payload from messages"]].concat());
    assert_eq!(found.trim(), "payload\nkept");
}

/// Scenario: a query for the last hour, with a hundred objects and with twenty thousand.
/// Guarantees: the same handful of requests, and fewer when the query is repeated.
#[test]
#[ignore = "needs the S3 server that `cargo xtask test s3` builds"]
fn the_last_hour_costs_a_handful_of_requests() {
    let server = Server::new();
    // Each worker has its own caches. A concurrency of 1 makes every query use the same worker.
    let settings = "[query]\nconcurrency = 1\n[warehouse]\ncompactor = \"none\"\n";
    let mut metlog = Running::up(&format!("{}{settings}", server.config("secret")));
    metlog.send("metlog", r#"{"type":"x","payload":"now","timestamp":"2026-01-02T03:00:00Z"}"#);
    until("it is received", || metlog.ledger()["received"] == 1);
    until("it is stored", || metlog.ledger()["stored"] == 1);
    let table = server.root.path().join("bucket/ware/house/messages");
    let hour = table.join("dt=2026-01-02/hour=03");
    let stored = std::fs::read_dir(&hour).unwrap().next().unwrap().unwrap().path();
    let last_hour = "select count(payload) as n from messages where timestamp >= '2026-01-02T03:00:00Z'";
    let mut counts: Vec<usize> = Vec::new();
    for objects in [100, 20_000] {
        for n in 0..objects {
            // Use only one hour of each day, because the test server walks every directory for a new listing.
            let folder = table.join(format!("dt=2025-{:02}-{:02}/hour=00", 1 + n / 28 % 12, 1 + n % 28));
            let object = folder.join(format!("other-{n:012}.parquet"));
            std::fs::create_dir_all(&folder).unwrap();
            if !object.exists() {
                std::fs::hard_link(&stored, object).unwrap();
            }
        }
        // Make the test server reuse its listings. On a busy machine, fresh listings are so slow that they expire in
        // metlog's cache before the query ends.
        server.tell("/freeze");
        let requests_of_query = || {
            server.reads();
            assert_eq!(metlog.ask(last_hour), serde_json::json!([{"n": 1}]));
            // The listener looks for an erasure's request whether or not a query runs.
            let reads = server.reads().into_iter().filter(|request| !request.contains("flush-request"));
            let (of_fleet, requests): (Vec<_>, Vec<_>) = reads.partition(|request| request.contains("listeners"));
            assert!(of_fleet.len() <= 1 && requests.len() <= 8, "{objects}: {of_fleet:#?} {requests:#?}");
            requests
        };
        let mut first = Vec::new();
        until("any earlier listing has expired", || {
            first = requests_of_query();
            first.iter().any(|request| request.contains("list-type"))
        });
        until("a repeated query finds the listings in its cache", || requests_of_query().len() <= 2);
        counts.push(first.len());
    }
    assert!(counts[1] <= counts[0], "{counts:?}");
    metlog.signal("TERM");
    assert_eq!(metlog.wait().code(), Some(0), "{}", metlog.stderr());
}

/// Returns the configuration of a store at an address where nothing is listening.
fn away() -> String {
    format!(
        "url = \"s3://bucket/ware/house\"\n[sink.parquet.options]\nendpoint = \"http://{NOBODY}\"\nregion = \"x\"\n\
         access_key_id = \"key\"\nsecret_access_key = \"secret\"\nallow_http = \"true\"\n"
    )
}

/// Scenario: the store is down, and few of the pending rows fit in memory.
/// Guarantees: SQL sees all rows of all tables, including those only in the journal.
#[test]
fn what_is_only_in_the_journal_is_seen() {
    let mut metlog = Running::up(&format!("memory = \"1MiB\"\n---\n{}", away()));
    let payload = "x".repeat(4_000);
    let segments = || {
        let metrics = metlog.get("/metrics").1;
        metrics.lines().find_map(|line| line.strip_prefix("metlog_journal_segments ")?.parse::<u64>().ok()).unwrap()
    };
    for round in 1..=4 {
        let before = segments();
        for n in 0..250 {
            metlog.send("metlog", &format!("{{\"type\":\"t\",\"payload\":\"{round} {n} {payload}\"}}"));
        }
        metlog.send("statsd", "hits:1|c");
        until("a round is received", || metlog.ledger()["received"] == round * 251);
        until("a segment is sealed", || segments() > before);
    }
    let counts = "select (select count(*) from messages) as m, (select count(distinct payload) from messages) as d, \
                  (select cast(sum(count) as bigint) from metrics where name = 'hits') as h";
    let at_hand = || -> serde_json::Value {
        let query = ["query", "--server", &metlog.http(), "--format", "json", "--partial", counts];
        serde_json::from_slice(&run(&query).stdout).unwrap()
    };
    until("windows are closed", || at_hand()[0]["h"] == 4);
    assert_eq!(at_hand(), serde_json::json!([{"m": 1000, "d": 1000, "h": 4}]));
    metlog.kill();
}

/// Scenario: the store goes down while a segment is on its way.
/// Guarantees: a query fails; the prompt, and whoever asks for the rows at hand, get the held rows, marked as partial.
#[test]
fn what_is_held_is_seen_while_the_store_is_away() {
    let mut metlog = Running::up(&away());
    metlog.send("metlog", r#"{"type":"x","payload":"held"}"#);
    until("it is received", || metlog.ledger()["received"] == 1);
    let sql = "select payload from messages";
    assert_eq!(metlog.post_sql(sql).0, 503);
    let query = |more: &[&str]| {
        let ours = ["query", "--server", &metlog.http(), "--format", "csv", sql];
        run(&[&ours[..], more].concat())
    };
    let lenient = query(&["--partial"]);
    assert_eq!(String::from_utf8_lossy(&lenient.stdout), "payload\nheld\n");
    let said = String::from_utf8_lossy(&lenient.stderr).into_owned();
    assert!(said.contains("partial result: stored rows are missing"), "{said}");
    let failed = query(&[]);
    assert_eq!((failed.status.code(), failed.stdout.len()), (Some(1), 0));

    let home = tempfile::tempdir().unwrap();
    let mut prompt = crate::running::metlog();
    prompt.args(["query", "--server", &metlog.http()]);
    prompt.env("HOME", home.path()).env_remove("XDG_STATE_HOME").env("TERM", "xterm");
    let mut terminal = crate::terminal::Terminal::spawn(prompt);
    for keys in [&format!("{sql};\n"), "\\q\n"] {
        terminal.expect("\x1b[?2004h");
        terminal.type_keys(keys);
    }
    let (_, shown) = terminal.finish();
    assert!(shown.contains("partial result: stored rows are missing") && shown.contains("| held"), "{shown}");
    assert_eq!(metlog.get("/health").0, 200, "messages are taken");
    metlog.kill();
}
