//! Tests a complete listener, with real sockets and an in-memory store. This file has the shared helpers, and the basic
//! tests of datagrams.
//!
//! - A *kill* is simulated by copying a running listener's data folder, and starting a new listener on the copy.
#![allow(clippy::unwrap_used)]
mod compression;
mod damage;
mod files;
mod formats;
mod http;
mod large_records;
mod losses;
mod memory;
mod options;
mod otlp;
mod privacy;
mod probe;
mod redeliver;
mod refusals;
mod registry;
mod remote_write;
mod retries;
mod set_aside;
mod submit;
mod syslog;
mod tls;
mod upgrade;

use arrow::array::{Array, AsArray, RecordBatch};
use arrow::datatypes::Float64Type;
use futures::future::BoxFuture;
use metlog_formats::{Socket, Transport};
use metlog_listener::config::{At, Config, JournalConfig, Listen, WindowConfig};
use metlog_listener::metric::Metric;
use metlog_listener::{ColdSegment, Listener};
use metlog_model::table::{Table, metrics_rows};
use metlog_model::wire::v1::{Draft, Encoder, SigningKey};
use metlog_sink::{AnySink, Batch, Next, Receipt, Role, Sink, SinkError};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::net::UdpSocket;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// Size of a segment file's header, before the first record.
const FILE_HEAD_BYTES: u64 = 16;
/// How long to wait for what must happen. It may take dozens of syncs, after a sink's backoff of up to 30 s.
const PATIENCE: Duration = Duration::from_secs(90);
/// The number of messages that every datagram from `wire` says its client has dropped so far.
const DROPPED_BY_CLIENT: u64 = 5;

/// A store that keeps its batches in memory. Clones share their state.
#[derive(Clone, Default)]
struct Store {
    /// The batches, by segment number. A batch that is delivered again replaces the earlier one.
    segments: Arc<Mutex<BTreeMap<u64, Batch>>>,
    /// While true, every write fails, and the listener retries.
    down: Arc<AtomicBool>,
}

impl Sink for Store {
    fn name(&self) -> &'static str {
        "store"
    }
    fn role(&self) -> Role {
        Role::Store
    }
    fn write<'a>(&'a mut self, batch: &'a Batch) -> BoxFuture<'a, Result<Receipt, SinkError>> {
        Box::pin(async move {
            if self.down.load(Ordering::Relaxed) {
                return Err(SinkError { next: Next::Retry(None), message: "down".into() });
            }
            self.segments.lock().insert(batch.segment, batch.clone());
            Ok(Receipt::default())
        })
    }
}

impl Store {
    fn messages(&self) -> Vec<RecordBatch> {
        self.rows(Table::Messages)
    }
    fn rows(&self, table: Table) -> Vec<RecordBatch> {
        self.segments.lock().values().flat_map(|batch| batch.rows[table].clone()).collect()
    }
    /// The payloads of all stored messages, sorted.
    fn payloads(&self) -> Vec<String> {
        texts(&self.messages(), "payload")
    }
    /// The total count of a metric over all stored windows.
    fn count_of(&self, name: &str) -> f64 {
        let segments = self.segments.lock();
        let windows = segments.values().flat_map(|batch| batch.windows.iter().map(|window| &**window));
        count_of(&metrics_rows(windows).unwrap(), name)
    }
}

/// All values of a text column, sorted.
fn texts(batches: &[RecordBatch], column: &str) -> Vec<String> {
    let mut found = Vec::new();
    for batch in batches {
        let values = batch.column_by_name(column).unwrap().as_string::<i32>();
        found.extend(values.iter().map(|text| text.unwrap().to_owned()));
    }
    found.sort();
    found
}

/// The sum of the column `count` over the rows of one metric.
fn count_of(metrics: &RecordBatch, name: &str) -> f64 {
    let names = metrics.column_by_name("name").unwrap().as_string::<i32>();
    let counts = metrics.column_by_name("count").unwrap().as_primitive::<Float64Type>();
    (0..names.len()).filter(|at| names.value(*at) == name).map(|at| counts.value(at)).sum()
}

/// Every socket of every format: UDP and TCP on free ports, and Unix sockets beside the data folder. The UDP socket for
/// statsd gets two addresses.
fn sockets(data: &Path) -> Vec<Listen> {
    // Some machines have no IPv6.
    let second = if UdpSocket::bind("[::1]:0").is_ok() { "[::1]:0" } else { "127.0.0.2:0" };
    let at = |socket: Socket| match (socket.transport, socket.key) {
        (Transport::UnixDatagram, key) => At::Path(data.with_extension(key.trim_end_matches("_unix"))),
        (Transport::UnixLines, key) => At::Path(data.with_extension(key)),
        (_, "statsd") => At::Addresses(vec!["127.0.0.1:0".parse().unwrap(), second.parse().unwrap()]),
        _ => At::Addresses(vec!["127.0.0.1:0".parse().unwrap()]),
    };
    metlog_formats::sockets().into_iter().map(|socket| Listen { socket, at: at(socket), is_default: false }).collect()
}

/// A configuration with every socket but no HTTP server, in which segments and windows end within a second.
fn config(data: &Path) -> Config {
    Config {
        name: "test".into(),
        hostname: "host".into(),
        data: data.to_owned(),
        sockets: sockets(data),
        http: Vec::new(),
        tls: None,
        budget: metlog_runtime::budget::Budget::default(),
        submit: metlog_listener::SubmitConfig::default(),
        servers: Vec::new(),
        sampling: metlog_listener::sampling::SamplingConfig::default(),
        workers: 2,
        receive_buffer: 4 << 20,
        keys: Vec::new(),
        replay_window: Duration::from_secs(60),
        journal: JournalConfig {
            sync_interval: Duration::from_millis(50),
            budget_bytes: 1 << 30,
            roll_after: Duration::from_millis(300),
            roll_bytes: 1 << 20,
        },
        statsd_windows: WindowConfig {
            flush_interval: Duration::from_millis(200),
            percentiles: vec![90.0],
            idle_after: Duration::from_secs(2),
            series_max: 1_000,
            tags_max: 10,
            memory_bytes: Some(1 << 30),
        },
        json_tags: Vec::new(),
        gauge_deltas: metlog_formats::statsd::GaugeDeltas::Auto,
        privacy: Vec::new(),
        memory_bytes: 1 << 20,
    }
}

fn start(config: Config, store: &Store) -> Listener {
    Listener::start(config, Default::default(), vec![AnySink::other(store.clone())], &tokio::runtime::Handle::current())
        .unwrap()
}

/// The first address to which the socket or server with this name is bound.
fn address(listener: &Listener, name: &str) -> String {
    let (_, address) = listener.addresses().into_iter().find(|(found, _)| found == name).unwrap();
    address
}

/// Sends datagrams over UDP.
fn send(to: &str, datagrams: impl IntoIterator<Item = impl AsRef<[u8]>>) {
    let socket = UdpSocket::bind(if to.starts_with('[') { "[::1]:0" } else { "127.0.0.1:0" }).unwrap();
    for datagram in datagrams {
        socket.send_to(datagram.as_ref(), to).unwrap();
    }
}

/// Waits until a condition holds. Panics with the description `what` if that takes longer than `PATIENCE`.
async fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let begun = Instant::now();
    while !holds() {
        assert!(begun.elapsed() < PATIENCE, "not within {PATIENCE:?}: {what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// A JSON message with a numbered payload: `p00007` for 7.
fn json(n: usize) -> String {
    format!(r#"{{"type":"t","payload":"p{n:05}","fields":{{"n":{n}}}}}"#)
}

/// The segments in a folder's journal, oldest first.
fn segments(data: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(data.join("journal")).unwrap().map(|entry| entry.unwrap().path());
    let is_begun = |path: &PathBuf| path.metadata().is_ok_and(|file| file.len() > FILE_HEAD_BYTES);
    let segment_files = entries.filter(|path| path.extension().is_some_and(|extension| extension == "mlj"));
    // The next segment's file is created in advance, and does not count until it has a record.
    let mut found: Vec<PathBuf> = segment_files.filter(is_begun).collect();
    found.sort();
    found
}

/// The time in µs since 1970 UTC.
fn now() -> i64 {
    std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap().as_micros() as i64
}

/// A datagram with one message in the clients' binary wire format, signed if there is a key. Each sender numbers its
/// datagrams from 0, and `sequence` is that number.
fn wire(sender: u64, sequence: u64, payload: &str, key: Option<SigningKey>) -> Vec<u8> {
    let mut encoder = Encoder::new(1_432, sender, 1, "h", "l", key);
    let now = now();
    let draft = Draft { timestamp: now, r#type: "t", payload, ..Draft::default() };
    encoder.push(now, &draft, [].into_iter(), [].into_iter()).unwrap();
    encoder.finish(sequence, DROPPED_BY_CLIENT).to_vec()
}

/// Stops a listener once its sinks have everything. Returns the number of messages that are still held.
async fn stop(listener: &Listener) -> u64 {
    listener.stop(std::future::pending()).await.held
}

/// Stops a listener without waiting for its sinks. Returns the number of messages that are still held.
async fn stop_at_once(listener: &Listener) -> u64 {
    listener.stop(std::future::ready(())).await.held
}

/// Asserts that the listener reports every one of its own metrics, and a receive buffer for each datagram socket.
fn assert_every_metric_is_reported(listener: &Listener) {
    let text = listener.metrics_text();
    for metric in Metric::ALL {
        assert!(text.contains(&format!("# TYPE {} ", metric.name())), "{metric:?} is not in {text}");
    }
    let granted = text.lines().filter(|line| line.starts_with("metlog_socket_receive_buffer_bytes{"));
    let granted: Vec<u64> = granted.map(|line| line.rsplit(' ').next().unwrap().parse().unwrap()).collect();
    let sockets = listener
        .addresses()
        .into_iter()
        .filter(|(name, _)| !["statsd_tcp", "statsd_unix_stream", "syslog_tcp"].contains(&name.as_str()))
        .count();
    assert!(granted.len() == sockets && granted.iter().all(|bytes| *bytes > 0), "{granted:?} of {sockets}");
}

#[tokio::test(flavor = "multi_thread")]
async fn valid_input_from_udp_tcp_and_unix_sockets_is_stored_and_the_rest_is_rejected() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let data = folder.path().join("data");
    let listener = start(config(&data), &store);

    // Messages over UDP.
    let metlog = address(&listener, "metlog");
    send(&metlog, (0..100).map(json));
    // Datagram 2 comes twice, and datagram 1 comes late.
    send(&metlog, [wire(1, 0, "w0", None), wire(1, 2, "w2", None), wire(1, 2, "w2", None), wire(1, 1, "w1", None)]);
    send(&metlog, ["", "{", "nonsense"]);
    // A count of 4 at a sample rate of 0.5 stands for 8.
    send(&metlog, [r#"{"type":"counter","logger":"app","payload":"4","fields":{"name":"hits","rate":0.5}}"#]);

    // A message and a statsd value in Unix datagrams.
    let unix = std::os::unix::net::UnixDatagram::unbound().unwrap();
    unix.send_to(json(100).as_bytes(), data.with_extension("metlog")).unwrap();
    unix.send_to(b"a:5|c", data.with_extension("statsd")).unwrap();

    // Two values, a bad line and an event to each UDP address of statsd. An event is stored as a message.
    let is_statsd = |(name, _): &(String, String)| name == "statsd";
    let statsd: Vec<String> = listener.addresses().into_iter().filter(is_statsd).map(|(_, address)| address).collect();
    for to in &statsd {
        send(to, ["a:1|c\nbad\na:2|c", "_e{1,2}:t|xy"]);
    }

    // Statsd over TCP and over a Unix stream, each with a line that is split between two writes.
    let mut tcp = std::net::TcpStream::connect(address(&listener, "statsd_tcp")).unwrap();
    std::io::Write::write_all(&mut tcp, b"a:10|c\na:2").unwrap();
    std::io::Write::write_all(&mut tcp, b"0|c").unwrap();
    drop(tcp);
    let mut stream = std::os::unix::net::UnixStream::connect(data.with_extension("statsd_unix_stream")).unwrap();
    std::io::Write::write_all(&mut stream, b"b:1|c\nb:").unwrap();
    std::io::Write::write_all(&mut stream, b"2|c\nbad\n").unwrap();
    drop(stream);

    // JSON messages, wire datagrams, invalid datagrams and the JSON counter.
    let metlog_messages = 101 + 4 + 3 + 1;
    // In the Unix datagram, over UDP, over TCP and in the Unix stream.
    let statsd_lines = 1 + statsd.len() as u64 * 4 + 2 + 3;
    let expected = metlog_messages + statsd_lines;
    until("all input is received", || listener.ledger().received == expected).await;
    let ledger = listener.ledger();
    assert!(ledger.is_balanced(), "{ledger:?}");
    assert_eq!(ledger.rejected_by_reason.get("duplicate"), Some(&1));
    // The duplicate, the Unix stream's bad line, the invalid datagrams, and a bad line for each UDP address.
    assert_eq!(ledger.rejected, 1 + 1 + 3 + statsd.len() as u64);
    assert_eq!((ledger.lost, ledger.dropped_by_clients), (0, DROPPED_BY_CLIENT));
    assert_every_metric_is_reported(&listener);

    assert_eq!(stop(&listener).await, 0);
    let ledger = listener.ledger();
    assert!(ledger.is_balanced() && ledger.held == 0, "{ledger:?}");
    let payloads = store.payloads();
    // JSON messages, wire messages and events.
    assert_eq!(payloads.len(), 101 + 3 + statsd.len(), "{payloads:?}");
    // 5 in the Unix datagram, 10 and 20 over TCP, and 1 and 2 for each UDP address.
    assert_eq!(store.count_of("a"), 35.0 + 3.0 * statsd.len() as f64);
    assert_eq!((store.count_of("app.hits"), store.count_of("b")), (8.0, 3.0));
    let sender = &listener.senders()[0];
    assert_eq!((sender.datagrams, sender.late, sender.duplicates), (3, 1, 1));
    assert_eq!((sender.lost, sender.dropped), (0, DROPPED_BY_CLIENT));
}

/// The number of messages in a cold segment.
fn messages_in_cold_segment(segment: &dyn ColdSegment) -> usize {
    let mut bytes = vec![0; segment.bytes().unwrap() as usize];
    let mut read = 0;
    while read < bytes.len() {
        read += segment.read_at(&mut bytes[read..], read as u64).unwrap();
    }
    let rows = metlog_listener::decode_segment(&segment.description(), &bytes).unwrap();
    rows[Table::Messages].iter().map(RecordBatch::num_rows).sum()
}

/// Offers everything that is set aside to a store, without other sinks.
async fn redeliver_to(
    config: &Config,
    store: impl Sink + 'static,
) -> std::io::Result<Vec<metlog_listener::Redelivered>> {
    metlog_listener::redeliver(config, &config.name, &mut AnySink::other(store), &mut []).await
}

/// The number of messages that a query would see: the listener's hot rows, which it still holds in memory or in cold
/// segments, and the stored rows of all earlier segments.
fn visible_messages(listener: &Listener, store: &Store) -> usize {
    let hot = listener.hot();
    let stored: usize = {
        let segments = store.segments.lock();
        let before = segments.range(..hot.first_segment);
        before.flat_map(|(_, batch)| &batch.rows[Table::Messages]).map(RecordBatch::num_rows).sum()
    };
    let cold: usize = hot.cold.iter().map(|segment| messages_in_cold_segment(&**segment)).sum();
    let in_memory: usize = hot.batches[Table::Messages].iter().map(RecordBatch::num_rows).sum();
    stored + cold + in_memory
}

#[tokio::test(flavor = "multi_thread")]
async fn a_query_sees_each_message_exactly_once_on_its_way_to_the_store() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let data = folder.path().join("data");
    let listener = start(config(&data), &store);
    let mut previous = 0;
    for round in 1..=50 {
        send(&address(&listener, "metlog"), (0..20).map(json));
        let sent = round * 20;
        until("the round's messages are visible", || {
            let visible = visible_messages(&listener, &store);
            assert!((previous..=sent).contains(&visible), "{visible} of {sent} are visible, after {previous}");
            previous = visible;
            visible == sent
        })
        .await;
    }
    stop(&listener).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn with_keys_only_signed_datagrams_are_accepted_and_no_replay_even_after_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let data = folder.path().join("data");
    let key = |secret: &[u8]| SigningKey { id: "k".into(), secret: secret.to_vec() };
    let mut with_key = config(&data);
    with_key.keys = vec![key(b"secret")];
    let listener = start(with_key.clone(), &store);
    let good = wire(1, 0, "good", Some(key(b"secret")));
    let to = address(&listener, "metlog");
    send(&to, [good.clone(), wire(1, 1, "unsigned", None), wire(1, 2, "wrong", Some(key(b"other"))), good.clone()]);
    // A JSON message counts as unsigned too.
    send(&to, [json(1)]);
    until("all datagrams are received", || listener.ledger().received == 5).await;
    let reasons = listener.ledger().rejected_by_reason;
    assert_eq!((reasons["unsigned"], reasons["bad_signature"], reasons["duplicate"]), (2, 1, 1));
    stop(&listener).await;
    drop(listener);
    let listener = start(with_key, &store);
    send(&address(&listener, "metlog"), [good]);
    until("the replay is received", || listener.ledger().received == 6).await;
    assert_eq!(listener.ledger().rejected_by_reason["duplicate"], 2);
    stop(&listener).await;
    assert_eq!(store.payloads(), ["good"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn datagrams_that_the_kernel_drops_are_counted() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let mut tight = config(&folder.path().join("data"));
    tight.receive_buffer = 4_096;
    tight.workers = 1;
    let listener = start(tight, &store);
    let to = address(&listener, "metlog");
    let mut sent = 0;
    until("the kernel drops a datagram", || {
        send(&to, (0..500).map(json));
        sent += 500;
        listener.ledger().dropped_by_kernel > 0
    })
    .await;
    until("each datagram is received or dropped", || {
        let ledger = listener.ledger();
        ledger.received + ledger.dropped_by_kernel == sent
    })
    .await;
    stop(&listener).await;
}
