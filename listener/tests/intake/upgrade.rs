//! Everything an older version left on disk is carried over. The fixture is the data folder of version 0.1, killed
//! while its store was down.
use super::*;
use arrow::datatypes::Float64Type;
use serde_json::Value;

const FIXTURE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/v0.1");

fn copy_to(data: &Path) {
    std::fs::create_dir_all(data.join("journal")).unwrap();
    std::fs::copy(Path::new(FIXTURE).join("receipts.json"), data.join("receipts.json")).unwrap();
    for entry in std::fs::read_dir(Path::new(FIXTURE).join("journal")).unwrap() {
        let entry = entry.unwrap();
        std::fs::copy(entry.path(), data.join("journal").join(entry.file_name())).unwrap();
    }
}

fn answer(name: &str) -> Value {
    serde_json::from_slice(&std::fs::read(Path::new(FIXTURE).join(name)).unwrap()).unwrap()
}

/// A gauge's stored values.
fn gauge(store: &Store, name: &str) -> Vec<f64> {
    let segments = store.segments.lock();
    let windows = segments.values().flat_map(|batch| batch.windows.iter().map(|window| &**window));
    let rows = metrics_rows(windows).unwrap();
    let names = rows.column_by_name("name").unwrap().as_string::<i32>().clone();
    let values = rows.column_by_name("value").unwrap().as_primitive::<Float64Type>().clone();
    (0..names.len()).filter(|at| names.value(*at) == name).map(|at| values.value(at)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_data_folder_of_version_0_1_is_taken_over_whole() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let data = folder.path().join("data");
    copy_to(&data);
    store.down.store(true, Ordering::Relaxed);
    let mut patient = config(&data);
    patient.statsd_windows.idle_after = Duration::from_secs(100 * 365 * 86_400);
    let listener = start(patient.clone(), &store);
    let ledger = listener.ledger();
    let before = answer("ledger.json");
    let now = [ledger.received, ledger.rejected, ledger.dropped, ledger.stored, ledger.set_aside, ledger.held];
    let then =
        ["received", "rejected", "dropped", "stored", "set_aside", "held"].map(|key| before[key].as_u64().unwrap());
    assert_eq!(now, then);
    assert!(ledger.is_balanced() && ledger.missing == 0);
    let senders = listener.senders();
    let senders_before = answer("senders.json");
    assert_eq!((senders.len(), &Value::from(&*senders[0].sender)), (1, &senders_before[0]["sender"]));
    assert_eq!(&Value::from(senders[0].datagrams), &senders_before[0]["datagrams"]);
    // A gauge continues from its previous value.
    send(&address(&listener, "statsd"), ["depth:+5|g"]);
    until("it is received", || listener.ledger().received == then[0] + 1).await;
    store.down.store(false, Ordering::Relaxed);
    assert_eq!(stop(&listener).await, 0);
    let ledger = listener.ledger();
    assert!(ledger.is_balanced(), "{ledger:?}");
    assert_eq!(ledger.stored, then[3] + then[5] + 1);
    let mut payloads: Vec<String> = (0..20).map(|n| format!("held {n}")).collect();
    payloads.extend((0..5).map(|n| format!("later {n}")));
    payloads.extend(["last".into(), "paid".into()]);
    payloads.sort();
    assert_eq!(store.payloads(), payloads);
    assert_eq!((store.count_of("hits"), store.count_of("app.hits"), store.count_of("t")), (5.0, 8.0, 4.0));
    assert_eq!(store.count_of("who"), 2.0);
    assert_eq!(gauge(&store, "depth"), [10.0, 15.0]);
    drop(listener);
    let listener = start(patient, &store);
    assert!(listener.ledger().is_balanced() && listener.ledger().held == 0, "{:?}", listener.ledger());
    stop(&listener).await;
}

/// Damages each file in a folder in turn: nothing panics, start-up succeeds, the ledger balances, and nothing stored or
/// counted earlier is forgotten.
async fn damage_each(copy_to: impl Fn(&Path), received_min: u64) {
    let names: Vec<PathBuf> = {
        let folder = tempfile::tempdir().unwrap();
        copy_to(folder.path());
        let files = std::fs::read_dir(folder.path().join("journal")).unwrap();
        files.map(|file| Path::new("journal").join(file.unwrap().file_name())).collect()
    };
    for name in names.into_iter().chain(["receipts.json".into()]) {
        for damage in ["gone", "empty", "corrupt"] {
            let folder = tempfile::tempdir().unwrap();
            let store = Store::default();
            let data = folder.path().join("data");
            copy_to(&data);
            let path = data.join(&name);
            let mut bytes = std::fs::read(&path).unwrap();
            match damage {
                "gone" => std::fs::remove_file(&path).unwrap(),
                "empty" => std::fs::write(&path, b"").unwrap(),
                // The kill came just after the file was created.
                _ if bytes.is_empty() => (),
                _ => {
                    let middle = bytes.len() / 2;
                    bytes[middle] ^= 0xFF;
                    std::fs::write(&path, &bytes).unwrap();
                }
            }
            let listener = start(config(&data), &store);
            assert!(listener.ledger().is_balanced(), "{} {damage}: {:?}", name.display(), listener.ledger());
            assert_eq!(stop(&listener).await, 0);
            let ledger = listener.ledger();
            let fine = ledger.is_balanced() && ledger.received >= received_min;
            assert!(fine, "{} {damage}: {ledger:?}", name.display());
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_folder_of_version_0_1_starts_and_balances() {
    // Only the last segment knew of its own messages.
    damage_each(copy_to, 62).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_folder_starts_and_balances() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let data = folder.path().join("data");
    let copy = folder.path().join("copy");
    let listener = start(config(&data), &store);
    send(&address(&listener, "metlog"), (0..20).map(json));
    until("some is stored", || listener.ledger().stored == 20).await;
    until("its segment is deleted", || segments(&data).len() == 1).await;
    store.down.store(true, Ordering::Relaxed);
    for n in 1..=3u64 {
        send(&address(&listener, "metlog"), (0..10).map(json));
        send(&address(&listener, "statsd"), ["hits:1|c\ndepth:+1|g\nbad"]);
        until("it is received", || listener.ledger().received == 20 + n * 13).await;
        until("its segment is sealed", || segments(&data).len() as u64 > n).await;
    }
    until("each has its state", || segments(&data).iter().all(|path| path.with_extension("state").exists())).await;
    super::damage::killed(&data, &copy);
    listener.stop(std::future::ready(())).await;
    let to = |data: &Path| {
        std::fs::create_dir_all(data).unwrap();
        super::damage::killed(&copy, data);
    };
    damage_each(to, 20).await;
}
