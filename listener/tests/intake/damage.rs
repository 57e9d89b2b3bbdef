//! Tests the journal and the delivery under faults: kills, corrupt records, a full journal, a changed configuration
//! and failing sinks. Every accepted message is stored once, or else is counted as set aside.
//!
//! A segment's checkpoint is its first record.
use super::*;
use metlog_sink::AnySink;
use std::io::Write;
use std::net::TcpStream;
use std::sync::atomic::AtomicU64;

/// Copies the folder as a kill would leave it: the journal and receipts as they were at one moment.
pub(crate) fn killed(data: &Path, to: &Path) {
    std::fs::create_dir_all(to.join("journal")).unwrap();
    // A running listener may seal or delete a segment between two reads; two equal passes show that it did not.
    let begun = Instant::now();
    let files = loop {
        match (read_folder(data), read_folder(data)) {
            (Ok(first), Ok(second)) if first == second => break first,
            (first, _) => assert!(begun.elapsed() < PATIENCE, "the folder keeps changing: {:?}", first.err()),
        }
    };
    for (name, bytes) in files {
        std::fs::write(to.join(name), bytes).unwrap();
    }
}

/// The receipts and the journal's files, by relative path.
fn read_folder(data: &Path) -> std::io::Result<BTreeMap<PathBuf, Vec<u8>>> {
    let mut names = vec![PathBuf::from("receipts.json")];
    for entry in std::fs::read_dir(data.join("journal"))? {
        names.push(Path::new("journal").join(entry?.file_name()));
    }
    names.into_iter().map(|name| std::fs::read(data.join(&name)).map(|bytes| (name, bytes))).collect()
}

/// Runs several rounds of concurrent senders, with a kill after each round, then restarts and stores everything.
/// `send` gets the address of `server`, the round and the sender's number, and returns the items that the listener has
/// acknowledged. Returns the acknowledged items of all rounds, sorted.
pub(crate) async fn answered_over_kills<S>(
    store: &Store,
    configured: impl Fn(&Path) -> Config,
    server: &str,
    rounds: usize,
    senders: usize,
    send: S,
) -> Vec<String>
where
    S: Fn(&str, usize, usize) -> Vec<String> + Send + Sync + 'static,
{
    let folder = tempfile::tempdir().unwrap();
    let mut data = folder.path().join("data0");
    let mut answered = Vec::new();
    let send = Arc::new(send);
    for round in 0..rounds {
        let listener = start(configured(&data), store);
        let to = address(&listener, server);
        let mut threads = Vec::new();
        for sender in 0..senders {
            let to = to.clone();
            let send = Arc::clone(&send);
            threads.push(std::thread::spawn(move || send(&to, round, sender)));
        }
        for thread in threads {
            answered.extend(thread.join().unwrap());
        }
        store.down.store(true, Ordering::Relaxed);
        let next = folder.path().join(format!("data{}", round + 1));
        killed(&data, &next);
        stop_at_once(&listener).await;
        store.down.store(false, Ordering::Relaxed);
        data = next;
    }
    let listener = start(configured(&data), store);
    let ledger = listener.ledger();
    assert!(ledger.is_balanced(), "{ledger:?}");
    assert_eq!(stop(&listener).await, 0);
    answered.sort();
    answered
}

/// Stops a listener and returns the folder that a kill at this moment would have left.
async fn kill(listener: &Listener, data: &Path) -> PathBuf {
    let copy = data.with_file_name("copy");
    killed(data, &copy);
    stop_at_once(listener).await;
    copy
}

/// Flips a bit in a segment's checkpoint, which covers byte 60 of the file. Returns the file's new bytes.
fn corrupt_checkpoint(segment: &Path) -> Vec<u8> {
    let mut bytes = std::fs::read(segment).unwrap();
    bytes[60] ^= 1;
    std::fs::write(segment, &bytes).unwrap();
    bytes
}

/// The journal's segments, except for the one that is being written.
fn sealed_segments(data: &Path) -> Vec<PathBuf> {
    let mut sealed = segments(data);
    sealed.pop();
    sealed
}

fn journal_bytes(listener: &Listener) -> u64 {
    let text = listener.metrics_text();
    text.lines().find_map(|line| line.strip_prefix("metlog_journal_bytes ")?.parse().ok()).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_kill_loses_nothing_and_doubles_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let mut data = folder.path().join("data0");
    let mut sent = 0;
    let mut listener = start(config(&data), &store);
    for round in 1..6 {
        store.down.store(round % 2 == 0, Ordering::Relaxed);
        let lines: Vec<String> = (sent..sent + 200).map(json).collect();
        for part in lines.chunks(20) {
            send(&address(&listener, "metlog"), part);
            send(&address(&listener, "statsd"), ["hits:1|c\nt:3|ms"; 5]);
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        sent += 200;
        // Besides its JSON messages, each round has 100 statsd values: 50 of `hits` and 50 of `t`.
        let received = (sent + round * 100) as u64;
        until("a round is received", || listener.ledger().received == received).await;
        let ledger = listener.ledger();
        assert!(ledger.is_balanced(), "{ledger:?}");
        // A killed listener delivers nothing more.
        store.down.store(true, Ordering::Relaxed);
        let next = folder.path().join(format!("data{round}"));
        killed(&data, &next);
        let held = stop_at_once(&listener).await;
        assert!(held <= received);
        data = next;
        store.down.store(false, Ordering::Relaxed);
        listener = start(config(&data), &store);
        let ledger = listener.ledger();
        assert!(ledger.is_balanced() && ledger.received == received, "{ledger:?}, expected {received}");
    }
    assert_eq!(stop(&listener).await, 0);
    let expected: Vec<String> = (0..sent).map(|n| format!("p{n:05}")).collect();
    assert_eq!(store.payloads(), expected);
    assert_eq!((store.count_of("hits"), store.count_of("t")), (250.0, 250.0));
    let ledger = listener.ledger();
    assert!(ledger.is_balanced() && ledger.stored == (sent + 500) as u64, "{ledger:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_listener_starts_on_a_damaged_journal_and_reports_the_damage() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let data = folder.path().join("data");
    store.down.store(true, Ordering::Relaxed);
    let mut one_segment = config(&data);
    one_segment.journal.roll_after = Duration::from_secs(60);
    let listener = start(one_segment.clone(), &store);
    for n in 0..3 {
        send(&address(&listener, "metlog"), [json(n)]);
        until("the message is received", || listener.ledger().received == n as u64 + 1).await;
    }
    let copy = kill(&listener, &data).await;
    let segment = segments(&copy).remove(0);
    let mut bytes = std::fs::read(&segment).unwrap();
    // Corrupt the second of the three messages, and leave an incomplete record at the end.
    let middle = bytes.windows(6).position(|window| window == b"p00001").unwrap();
    bytes[middle] ^= 1;
    bytes.extend_from_slice(b"half a record");
    std::fs::write(&segment, &bytes).unwrap();
    store.down.store(false, Ordering::Relaxed);
    one_segment.data.clone_from(&copy);
    let listener = start(one_segment, &store);
    let ledger = listener.ledger();
    assert!(ledger.is_balanced(), "{ledger:?}");
    assert_eq!((ledger.received, ledger.set_aside), (3, 1));
    let metrics = listener.metrics_text();
    assert!(metrics.contains("metlog_journal_torn_tails 1\n"), "{metrics}");
    assert!(metrics.contains("metlog_journal_corrupt_records_total 1\n"), "{metrics}");
    assert_eq!(std::fs::read_dir(copy.join("set_aside")).unwrap().count(), 1);
    stop(&listener).await;
    assert_eq!(store.payloads(), ["p00000", "p00002"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_journal_drops_and_counts_datagrams_until_there_is_room_again() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let data = folder.path().join("data");
    store.down.store(true, Ordering::Relaxed);
    let mut small = config(&data);
    small.journal.budget_bytes = 20_000;
    let listener = start(small, &store);
    for (n, part) in (0..1_000).map(json).collect::<Vec<_>>().chunks(100).enumerate() {
        send(&address(&listener, "metlog"), part);
        until("the next 100 messages are received", || listener.ledger().received == (n as u64 + 1) * 100).await;
    }
    // Health depends on the last append, and a small batch may still have fitted. So end with a message that cannot.
    send(&address(&listener, "metlog"), [format!(r#"{{"type":"t","payload":"{}"}}"#, "x".repeat(10_000))]);
    until("the large message is received", || listener.ledger().received == 1_001).await;
    let full = listener.ledger();
    assert!(full.is_balanced() && full.dropped > 100 && full.held > 50, "{full:?}");
    assert!(!listener.health().ok);
    store.down.store(false, Ordering::Relaxed);
    until("the held messages are stored", || listener.ledger().held == 0).await;
    // Space is released once the files are deleted, which happens after the receipts.
    until("there is room again", || journal_bytes(&listener) < 10_000).await;
    send(&address(&listener, "metlog"), [json(7)]);
    until("the last message is received", || listener.ledger().received == 1_002).await;
    assert!(listener.health().ok);
    stop(&listener).await;
    assert_eq!(store.payloads().len() as u64, full.held + 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_corrupt_checkpoint_costs_no_message() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let data = folder.path().join("data");
    store.down.store(true, Ordering::Relaxed);
    let mut one_segment = config(&data);
    one_segment.journal.roll_after = Duration::from_secs(60);
    let listener = start(one_segment.clone(), &store);
    send(&address(&listener, "metlog"), (0..3).map(json));
    send(&address(&listener, "statsd"), ["hits:4|c"]);
    until("all input is received", || listener.ledger().received == 4).await;
    let copy = kill(&listener, &data).await;
    corrupt_checkpoint(&segments(&copy)[0]);
    store.down.store(false, Ordering::Relaxed);
    one_segment.data.clone_from(&copy);
    let listener = start(one_segment, &store);
    let ledger = listener.ledger();
    // The corrupt record counts as a fifth message.
    assert!(ledger.is_balanced() && ledger.received == 5 && ledger.set_aside == 1, "{ledger:?}");
    let metrics = listener.metrics_text();
    assert!(metrics.contains("metlog_journal_unreadable_segments 0\n"), "{metrics}");
    assert!(metrics.contains("metlog_journal_corrupt_records_total 1\n"), "{metrics}");
    assert_eq!(std::fs::read_dir(copy.join("set_aside")).unwrap().count(), 1, "the corrupt record is kept");
    stop(&listener).await;
    assert_eq!((store.payloads().len(), store.count_of("hits")), (3, 4.0));
}

/// Corrupts the first of several segments, after many earlier messages were stored.
#[tokio::test(flavor = "multi_thread")]
async fn a_corrupt_checkpoint_in_an_older_segment_leaves_the_ledger_right() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let data = folder.path().join("data");
    let listener = start(config(&data), &store);
    send(&address(&listener, "metlog"), (0..50).map(json));
    until("the first messages are stored", || listener.ledger().stored == 50).await;
    until("the stored segments are deleted", || segments(&data).len() == 1).await;
    store.down.store(true, Ordering::Relaxed);
    for n in 1..=2 {
        send(&address(&listener, "metlog"), (50..53).map(json));
        until("three more messages are received", || listener.ledger().received == 50 + n * 3).await;
        until("another segment is sealed", || segments(&data).len() as u64 > n).await;
    }
    let copy = kill(&listener, &data).await;
    corrupt_checkpoint(&segments(&copy)[0]);
    store.down.store(false, Ordering::Relaxed);
    let listener = start(config(&copy), &store);
    until("the held messages are stored", || listener.ledger().held == 0).await;
    let ledger = listener.ledger();
    assert!(ledger.is_balanced(), "{ledger:?}");
    // The corrupt record counts as one message.
    assert_eq!((ledger.received, ledger.stored, ledger.set_aside), (57, 56, 1));
    stop(&listener).await;
    assert_eq!(store.payloads().len(), 56);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_configuration_changes_nothing_that_was_accepted_before() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let data = folder.path().join("data");
    store.down.store(true, Ordering::Relaxed);
    let mut before = config(&data);
    before.memory_bytes = 0;
    before.statsd_windows.flush_interval = Duration::from_secs(1);
    let listener = start(before.clone(), &store);
    for n in 1..=3 {
        send(&address(&listener, "statsd"), ["hits:1|c\nt:5|ms"; 4]);
        until("eight more values are received", || listener.ledger().received == n * 8).await;
    }
    let copy = kill(&listener, &data).await;
    let mut after = Config { hostname: "renamed".into(), data: copy, ..before };
    after.statsd_windows =
        WindowConfig { flush_interval: Duration::from_millis(500), series_max: 1, ..after.statsd_windows };
    let listener = start(after, &store);
    store.down.store(false, Ordering::Relaxed);
    stop(&listener).await;
    let ledger = listener.ledger();
    assert!(ledger.is_balanced() && ledger.stored == 24, "{ledger:?}");
    assert_eq!((store.count_of("hits"), store.count_of("t")), (12.0, 12.0));
    let segments = store.segments.lock();
    let windows: Vec<_> = segments.values().flat_map(|batch| &batch.windows).filter(|w| w.values > 0).collect();
    // The windows have the host name and the length (1 s, in µs) of the earlier configuration.
    assert!(windows.iter().all(|window| &*window.hostname == "host"), "{windows:?}");
    assert!(windows.iter().all(|window| window.length == 1_000_000), "{windows:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tcp_sender_waits_while_the_journal_is_full() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let data = folder.path().join("data");
    store.down.store(true, Ordering::Relaxed);
    let mut small = config(&data);
    small.journal.budget_bytes = 600_000;
    let listener = start(small, &store);
    let to = address(&listener, "statsd_tcp");
    let sender = std::thread::spawn(move || {
        let mut stream = TcpStream::connect(to).unwrap();
        let lines = "a.name.that.is.rather.long.and.fills.the.journal:1|c\n".repeat(1_000);
        for _ in 0..40 {
            stream.write_all(lines.as_bytes()).unwrap();
        }
    });
    // Streams are not read once less than 256 KiB of the budget is left.
    until("the journal is full", || listener.journal().bytes > 600_000 - 256 * 1024).await;
    let full = listener.ledger();
    assert!(full.is_balanced() && full.dropped == 0 && full.received < 40_000, "{full:?}");
    store.down.store(false, Ordering::Relaxed);
    until("all lines are received", || listener.ledger().received == 40_000).await;
    sender.join().unwrap();
    stop(&listener).await;
    let ledger = listener.ledger();
    assert_eq!((ledger.stored, ledger.dropped), (40_000, 0));
    assert_eq!(store.count_of("a.name.that.is.rather.long.and.fills.the.journal"), 40_000.0);
}

/// A sink named `other` that refuses every write, and asks for a retry after 400 ms.
#[derive(Clone, Default)]
struct Busy {
    attempts: Arc<Mutex<Vec<Instant>>>,
}

impl Sink for Busy {
    fn name(&self) -> &'static str {
        "other"
    }
    fn role(&self) -> Role {
        Role::Copy
    }
    fn write<'a>(&'a mut self, _: &'a Batch) -> BoxFuture<'a, Result<Receipt, SinkError>> {
        self.attempts.lock().push(Instant::now());
        let again = Next::Retry(Some(Duration::from_millis(400)));
        Box::pin(std::future::ready(Err(SinkError { next: again, message: "busy".into() })))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_busy_sink_gets_the_delay_it_asks_for_and_removing_the_sink_frees_the_journal() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let busy = Busy::default();
    let data = folder.path().join("data");
    let sinks: Vec<AnySink> = vec![AnySink::other(store.clone()), AnySink::other(busy.clone())];
    let listener =
        Listener::start(config(&data), Default::default(), sinks, &tokio::runtime::Handle::current()).unwrap();
    for n in 1..=3 {
        send(&address(&listener, "metlog"), (0..200).map(json));
        until("the messages are stored", || listener.ledger().stored == n * 200).await;
    }
    until("the busy sink has been retried three times", || busy.attempts.lock().len() > 3).await;
    assert!(listener.health().ok && listener.health().problems.len() == 1, "{:?}", listener.health());
    // Stopping seals one more segment. The stop waits only until the store has that segment.
    let before = segments(&data).len();
    let hurry = until("the store has everything", || segments(&data).len() > before && listener.waiting().len() < 2);
    let waiting = listener.stop(hurry).await.waiting;
    assert_eq!(waiting, ["other"]);
    let attempts = busy.attempts.lock().clone();
    assert!(attempts.windows(2).all(|pair| pair[1] - pair[0] >= Duration::from_millis(400)), "{attempts:?}");
    drop(listener);
    let listener = start(config(&data), &store);
    // The busy sink is gone now. A segment stays until the next receipt if its successor's state was not yet written.
    until("the segments that nobody waits for are deleted", || journal_bytes(&listener) < 10_000).await;
    assert!(listener.ledger().is_balanced() && listener.ledger().stored == 600, "{:?}", listener.ledger());
    stop(&listener).await;
    assert_eq!(store.payloads().len(), 600);
}

/// A sink that takes windows as they close, as Graphite does, and counts their values. Writes fail until `up` is set.
#[derive(Clone, Default)]
struct Windows {
    values: Arc<AtomicU64>,
    asked: Arc<AtomicBool>,
    up: Arc<AtomicBool>,
}

impl Sink for Windows {
    fn name(&self) -> &'static str {
        "windows"
    }
    fn role(&self) -> Role {
        Role::Windows
    }
    fn write<'a>(&'a mut self, batch: &'a Batch) -> BoxFuture<'a, Result<Receipt, SinkError>> {
        self.asked.store(true, Ordering::Relaxed);
        let written = if self.up.load(Ordering::Relaxed) {
            self.values.fetch_add(batch.value_count(), Ordering::Relaxed);
            Ok(Receipt::default())
        } else {
            Err(SinkError::retry("down"))
        };
        Box::pin(std::future::ready(written))
    }
}

/// Scenario: two datagrams of four values arrive while the windows sink is down, and the segments with the second
/// datagram's window are corrupted. Guarantees: the sink gets the earlier and later windows, and the store gets all.
#[tokio::test(flavor = "multi_thread")]
async fn a_windows_sink_skips_corrupt_segments() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let windows = Windows::default();
    let data = folder.path().join("data");
    let sinks: Vec<AnySink> = vec![AnySink::other(store.clone()), AnySink::other(windows.clone())];
    // Nothing sealed stays in memory, so undelivered data is read back.
    let forgetful = Config { memory_bytes: 0, ..config(&data) };
    let listener = Listener::start(forgetful, Default::default(), sinks, &tokio::runtime::Handle::current()).unwrap();
    let statsd = address(&listener, "statsd");
    let hits = ["hits:1|c\nhits:1|c\nhits:1|c\nhits:1|c"];
    send(&statsd, hits);
    until("the first windows are offered", || windows.asked.load(Ordering::Relaxed)).await;
    let offered = sealed_segments(&data);
    send(&statsd, hits);
    // Once the second datagram is stored, its window has closed, in one of the newly sealed segments.
    until("the second datagram is stored", || listener.ledger().stored == 8).await;
    let mut damaged = sealed_segments(&data);
    damaged.retain(|segment| !offered.contains(segment));
    // A segment that was sealed while its window was being built stays in memory until the next seal.
    send(&address(&listener, "metlog"), [json(0)]);
    until("another segment is sealed", || listener.ledger().stored == 9).await;
    let bytes: Vec<Vec<u8>> = damaged.iter().map(|segment| corrupt_checkpoint(segment)).collect();
    windows.up.store(true, Ordering::Relaxed);
    until("the sink is past the corrupt segments", || listener.waiting().is_empty()).await;
    assert_eq!(windows.values.load(Ordering::Relaxed), 4, "only the first datagram's values arrive");
    // At least one corrupt segment is set aside, and each such file has the bytes that the segment had.
    let set_aside = |segment: &PathBuf| std::fs::read(data.join("set_aside").join(segment.file_name().unwrap())).ok();
    let kept: Vec<_> =
        damaged.iter().map(set_aside).zip(bytes).filter_map(|(kept, bytes)| Some((kept?, bytes))).collect();
    assert!(!kept.is_empty() && kept.iter().all(|(kept, bytes)| kept == bytes));
    send(&statsd, ["hits:1|c\nhits:1|c"]);
    until("the later values arrive", || windows.values.load(Ordering::Relaxed) == 6).await;
    assert_eq!(stop(&listener).await, 0);
    let ledger = listener.ledger();
    assert!(ledger.is_balanced() && ledger.stored == 11 && ledger.set_aside == 0, "{ledger:?}");
}

/// A copy sink, like HTTP or Kafka.
struct Mirror(Store);

impl Sink for Mirror {
    fn name(&self) -> &'static str {
        "mirror"
    }
    fn role(&self) -> Role {
        Role::Copy
    }
    fn write<'a>(&'a mut self, batch: &'a Batch) -> BoxFuture<'a, Result<Receipt, SinkError>> {
        self.0.write(batch)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_corrupt_record_that_a_copy_sink_misses_is_counted() {
    let folder = tempfile::tempdir().unwrap();
    let mirror = Store::default();
    let data = folder.path().join("data");
    mirror.down.store(true, Ordering::Relaxed);
    let sinks: Vec<AnySink> = vec![AnySink::other(Store::default()), AnySink::other(Mirror(mirror.clone()))];
    let listener =
        Listener::start(config(&data), Default::default(), sinks, &tokio::runtime::Handle::current()).unwrap();
    for n in 0..2 {
        send(&address(&listener, "metlog"), [json(n)]);
        until("the message is stored", || listener.ledger().stored == n as u64 + 1).await;
    }
    for segment in segments(&data) {
        let mut bytes = std::fs::read(&segment).unwrap();
        if let Some(at) = bytes.windows(6).position(|window| window == b"p00001") {
            bytes[at] ^= 1;
            std::fs::write(&segment, bytes).unwrap();
        }
    }
    mirror.down.store(false, Ordering::Relaxed);
    let metric = "metlog_sink_set_aside_total{sink=\"mirror\"} 1\n";
    until("the corrupt record is counted", || listener.metrics_text().contains(metric)).await;
    stop(&listener).await;
    assert_eq!(mirror.payloads(), ["p00000"]);
}
