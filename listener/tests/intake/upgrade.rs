//! Tests that the listener starts from a data folder of version 0.1 without losing anything, and that it starts from a
//! folder of either version in which one file is damaged.
//!
//! The fixture is the folder of a listener of version 0.1 that was killed while its store was down. The fixture's
//! `ledger.json` and `senders.json` are what that listener reported just before the kill.
use super::*;
use arrow::datatypes::Float64Type;
use serde_json::Value;

const FIXTURE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/v0.1");

fn copy_fixture_to(data: &Path) {
    std::fs::create_dir_all(data.join("journal")).unwrap();
    std::fs::copy(Path::new(FIXTURE).join("receipts.json"), data.join("receipts.json")).unwrap();
    for entry in std::fs::read_dir(Path::new(FIXTURE).join("journal")).unwrap() {
        let entry = entry.unwrap();
        std::fs::copy(entry.path(), data.join("journal").join(entry.file_name())).unwrap();
    }
}

fn fixture_json(name: &str) -> Value {
    serde_json::from_slice(&std::fs::read(Path::new(FIXTURE).join(name)).unwrap()).unwrap()
}

/// A gauge's stored values.
fn gauge_values(store: &Store, name: &str) -> Vec<f64> {
    let segments = store.segments.lock();
    let windows = segments.values().flat_map(|batch| batch.windows.iter().map(|window| &**window));
    let rows = metrics_rows(windows).unwrap();
    let names = rows.column_by_name("name").unwrap().as_string::<i32>().clone();
    let values = rows.column_by_name("value").unwrap().as_primitive::<Float64Type>().clone();
    (0..names.len()).filter(|at| names.value(*at) == name).map(|at| values.value(at)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_lost_from_a_data_folder_of_version_0_1() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let data = folder.path().join("data");
    copy_fixture_to(&data);
    store.down.store(true, Ordering::Relaxed);
    // The fixture is old, so its gauge must not be forgotten as idle.
    let mut keeping_gauges = config(&data);
    keeping_gauges.statsd_windows.idle_after = Duration::from_secs(100 * 365 * 86_400);
    let listener = start(keeping_gauges.clone(), &store);

    // The ledger and the list of senders are as they were before the kill.
    let ledger = listener.ledger();
    let before = fixture_json("ledger.json");
    let counts = [ledger.received, ledger.rejected, ledger.dropped, ledger.stored, ledger.set_aside, ledger.held];
    let counts_before =
        ["received", "rejected", "dropped", "stored", "set_aside", "held"].map(|key| before[key].as_u64().unwrap());
    assert_eq!(counts, counts_before);
    let [received_before, _, _, stored_before, _, held_before] = counts_before;
    assert!(ledger.is_balanced() && ledger.missing == 0);
    let senders = listener.senders();
    let senders_before = fixture_json("senders.json");
    assert_eq!((senders.len(), &Value::from(&*senders[0].sender)), (1, &senders_before[0]["sender"]));
    assert_eq!(&Value::from(senders[0].datagrams), &senders_before[0]["datagrams"]);

    // A gauge continues from its previous value.
    send(&address(&listener, "statsd"), ["depth:+5|g"]);
    until("the gauge's delta is received", || listener.ledger().received == received_before + 1).await;
    store.down.store(false, Ordering::Relaxed);
    assert_eq!(stop(&listener).await, 0);
    let ledger = listener.ledger();
    assert!(ledger.is_balanced(), "{ledger:?}");
    assert_eq!(ledger.stored, stored_before + held_before + 1);

    // The store now has the messages and statsd values that were waiting in the fixture's journal.
    let mut payloads: Vec<String> = (0..20).map(|n| format!("held {n}")).collect();
    payloads.extend((0..5).map(|n| format!("later {n}")));
    payloads.extend(["last".into(), "paid".into()]);
    payloads.sort();
    assert_eq!(store.payloads(), payloads);
    assert_eq!((store.count_of("hits"), store.count_of("app.hits"), store.count_of("t")), (5.0, 8.0, 4.0));
    assert_eq!(store.count_of("who"), 2.0);
    assert_eq!(gauge_values(&store, "depth"), [10.0, 15.0]);

    // A second start finds nothing left to store.
    drop(listener);
    let listener = start(keeping_gauges, &store);
    assert!(listener.ledger().is_balanced() && listener.ledger().held == 0, "{:?}", listener.ledger());
    stop(&listener).await;
}

#[derive(Debug, Clone, Copy)]
enum Damage {
    Deleted,
    Emptied,
    /// The byte in the middle of the file is inverted.
    Corrupted,
}

fn damage_file(path: &Path, damage: Damage) {
    let mut bytes = std::fs::read(path).unwrap();
    match damage {
        Damage::Deleted => std::fs::remove_file(path).unwrap(),
        Damage::Emptied => std::fs::write(path, b"").unwrap(),
        // A file is empty if the kill came just after the file was created.
        Damage::Corrupted if bytes.is_empty() => (),
        Damage::Corrupted => {
            let middle = bytes.len() / 2;
            bytes[middle] ^= 0xFF;
            std::fs::write(path, &bytes).unwrap();
        }
    }
}

/// Damages each file of a data folder in each way, every time in a fresh copy that `copy_to` makes. The listener must
/// start, store all that it holds, and have a balanced ledger that counts at least `received_min` messages.
async fn check_each_damaged_file(copy_to: impl Fn(&Path), received_min: u64) {
    let names: Vec<PathBuf> = {
        let folder = tempfile::tempdir().unwrap();
        copy_to(folder.path());
        let files = std::fs::read_dir(folder.path().join("journal")).unwrap();
        files.map(|file| Path::new("journal").join(file.unwrap().file_name())).collect()
    };
    for name in names.into_iter().chain(["receipts.json".into()]) {
        for damage in [Damage::Deleted, Damage::Emptied, Damage::Corrupted] {
            let folder = tempfile::tempdir().unwrap();
            let store = Store::default();
            let data = folder.path().join("data");
            copy_to(&data);
            damage_file(&data.join(&name), damage);
            let case = format!("{} {damage:?}", name.display());
            let listener = start(config(&data), &store);
            assert!(listener.ledger().is_balanced(), "{case}: {:?}", listener.ledger());
            assert_eq!(stop(&listener).await, 0);
            let ledger = listener.ledger();
            assert!(ledger.is_balanced() && ledger.received >= received_min, "{case}: {ledger:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_folder_of_version_0_1_starts_and_balances() {
    // The fixture has received 65 messages. Those of the last segment are counted in no other file, and may be lost.
    let received_min = 62;
    check_each_damaged_file(copy_fixture_to, received_min).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_folder_of_this_version_starts_and_balances() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let data = folder.path().join("data");
    let copy = folder.path().join("copy");
    let listener = start(config(&data), &store);
    send(&address(&listener, "metlog"), (0..20).map(json));
    until("the first messages are stored", || listener.ledger().stored == 20).await;
    until("the stored segment is deleted", || segments(&data).len() == 1).await;
    store.down.store(true, Ordering::Relaxed);
    // Each round leaves a sealed segment in the journal, from 10 messages and 3 statsd lines.
    for round in 1..=3u64 {
        send(&address(&listener, "metlog"), (0..10).map(json));
        send(&address(&listener, "statsd"), ["hits:1|c\ndepth:+1|g\nbad"]);
        until("the round is received", || listener.ledger().received == 20 + round * 13).await;
        until("the round's segment is sealed", || segments(&data).len() as u64 > round).await;
    }
    until("each segment has a state file", || segments(&data).iter().all(|path| path.with_extension("state").exists()))
        .await;
    super::damage::killed(&data, &copy);
    listener.stop(std::future::ready(())).await;
    let copy_to = |data: &Path| {
        std::fs::create_dir_all(data).unwrap();
        super::damage::killed(&copy, data);
    };
    // No damage may make the listener forget the messages that it has stored.
    let received_min = 20;
    check_each_damaged_file(copy_to, received_min).await;
}
