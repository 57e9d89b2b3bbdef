//! Which name a data directory gets, and that no two get the same.
use super::*;
use crate::conformance::sample_batch;
use crate::parquet::tests::faulty::{Fault, Faulty, Request};
use crate::parquet::{Config, Parquet};
use crate::{Batch, Sink};
use futures::future::join_all;
use metlog_model::object_path::{ObjectPath, is_listener_name};
use metlog_model::table::Table;
use metlog_model::time::Hour;
use object_store::ObjectStoreExt;
use std::collections::HashSet;
use tempfile::{TempDir, tempdir};

const LAST_SEGMENT: u64 = 100;

/// The first start in an empty directory, or any later one.
async fn start(name: &str, data: &TempDir, store: &Faulty) -> Owner {
    let has_run = data.path().join("owner.json").exists();
    Owner::settle(name, data.path(), has_run.then_some(LAST_SEGMENT), &store.store()).await.unwrap()
}

/// The first start in a directory of a version that recorded no owner.
async fn upgrade(name: &str, data: &TempDir, store: &Faulty) -> Owner {
    Owner::settle(name, data.path(), Some(LAST_SEGMENT), &store.store()).await.unwrap()
}

async fn write(owner: &Owner, store: &Faulty) -> Result<(), SinkError> {
    let batch = Batch { listener: owner.name().into(), ..sample_batch().unwrap() };
    Parquet::new(Config::default(), store.store()).owned_by(owner.clone()).write(&batch).await.map(drop)
}

/// An object of a listener `web` that claimed no name.
async fn put_unclaimed(store: &Faulty, hours_ago: i64, segment: u64) {
    let partition = Hour(Hour::of(chrono::Utc::now().timestamp_micros()).0 - hours_ago).into();
    let key = ObjectPath { table: Table::Metrics, partition, listener: "web".into(), segment }.key();
    store.objects.put(&store.store().path(&key), "".into()).await.unwrap();
}

#[tokio::test]
async fn a_new_name_withdraws_only_its_own_announcement() {
    let store = Faulty::default();
    let [first, twin] = directories();
    let announcement = store.store().path("listeners/web.json");
    start("web", &first, &store).await;
    store.objects.put(&announcement, "{}".into()).await.unwrap();
    start("web", &twin, &store).await;
    start("other", &twin, &store).await;
    assert!(store.objects.head(&announcement).await.is_ok());
    start("api", &first, &store).await;
    assert!(store.objects.head(&announcement).await.is_err());
}

#[tokio::test]
async fn only_a_warehouse_without_rows_is_marked_to_keep_one_copy() {
    for is_new in [true, false] {
        let store = Faulty::default();
        if !is_new {
            put_unclaimed(&store, 50, 1).await;
        }
        let mut sink = Parquet::new(Config::default(), store.store()).marking_new_warehouse();
        sink.write(&sample_batch().unwrap()).await.unwrap();
        assert_eq!(store.objects.head(&store.store().path(metlog_store::ONE_COPY_KEY)).await.is_ok(), is_new);
    }
}

fn directories<const N: usize>() -> [TempDir; N] {
    std::array::from_fn(|_| tempdir().unwrap())
}

#[tokio::test]
async fn first_directory_keeps_the_name_and_others_get_their_own() {
    let store = Faulty::default();
    let [first, second] = directories();
    let a = start("web", &first, &store).await;
    let b = start("web", &second, &store).await;
    assert_eq!(a.name(), "web");
    assert_eq!(b.name(), format!("web.{}", b.record.id));
    write(&a, &store).await.unwrap();
    let alone = store.keys("messages").await.len();
    write(&b, &store).await.unwrap();
    assert_eq!(store.keys("messages").await.len(), 2 * alone, "the same segment of both");
    store.take_count(Request::Get);
    assert_eq!(start("web", &second, &store).await.name(), b.name());
    assert_eq!(start("web", &first, &store).await.name(), "web");
    assert_eq!(store.take_count(Request::Get), 0, "a restart does not wait for the store");
}

#[tokio::test(start_paused = true)]
async fn racing_directories_never_share_a_name() {
    let mut winners = 0;
    for seed in 0..30 {
        let store = Faulty::with_latency(seed);
        let all = directories::<3>();
        if seed % 2 == 0 {
            store.fail(Request::Delete, Fault::Denied);
        }
        let owners = join_all(all.iter().map(|data| upgrade("web", data, &store))).await;
        let names: HashSet<_> = owners.iter().map(Owner::name).collect();
        assert_eq!(names.len(), all.len(), "seed {seed}: {names:?}");
        winners += usize::from(names.contains("web"));
    }
    assert!((1..30).contains(&winners), "the seeds cover races with and without a winner: {winners}");
}

#[tokio::test(start_paused = true)]
async fn new_directory_stores_under_a_unique_name_if_it_cannot_claim() {
    for request in [Request::Get, Request::List, Request::Put] {
        for fault in [Fault::Denied, Fault::Unavailable, Fault::Stalled] {
            let store = Faulty::default();
            let [data] = directories();
            store.fail(request, fault);
            if request == Request::Get {
                store.fail(Request::List, fault);
            }
            let started = tokio::time::Instant::now();
            let owner = start("web", &data, &store).await;
            assert!(owner.name().starts_with("web.") && started.elapsed() <= REMOTE_TIMEOUT, "{request:?} {fault:?}");
            store.repair();
            assert_eq!(start("web", &data, &store).await.name(), owner.name());
        }
    }
}

#[tokio::test]
async fn unclaimed_name_with_recent_objects_is_left_to_their_writer() {
    let store = Faulty::default();
    let [old, new] = directories();
    put_unclaimed(&store, 0, LAST_SEGMENT).await;
    assert_ne!(start("web", &new, &store).await.name(), "web");
    assert_eq!(start("we", &tempdir().unwrap(), &store).await.name(), "we");
    assert_eq!(upgrade("web", &old, &store).await.name(), "web");
}

#[tokio::test(start_paused = true)]
async fn upgraded_directory_gives_up_a_name_that_has_higher_segments() {
    for hours_ago in [0, 1_000] {
        let store = Faulty::default();
        let [data] = directories();
        put_unclaimed(&store, hours_ago, LAST_SEGMENT + 1).await;
        assert_ne!(upgrade("web", &data, &store).await.name(), "web", "{hours_ago}");
    }
}

#[tokio::test]
async fn missing_record_is_recognised_when_reading_it_is_denied() {
    let store = Faulty::default();
    let [first, second] = directories();
    store.fail(Request::Get, Fault::Denied);
    assert_eq!(start("web", &first, &store).await.name(), "web");
    assert_ne!(start("web", &second, &store).await.name(), "web");
}

#[tokio::test]
async fn upgrade_during_an_outage_claims_before_it_writes() {
    let store = Faulty::default();
    let [first, second] = directories();
    store.fail(Request::Get, Fault::Unavailable);
    let a = upgrade("web", &first, &store).await;
    let b = upgrade("web", &second, &store).await;
    assert_eq!([a.name(), b.name()], ["web"; 2]);
    assert!(write(&a, &store).await.unwrap_err().message.contains("cannot be claimed yet"));
    assert_eq!(store.keys("").await, [""; 0]);
    store.repair();
    write(&a, &store).await.unwrap();
    store.take_count(Request::Put);
    assert!(write(&b, &store).await.unwrap_err().message.contains("restart"));
    assert_eq!(store.take_count(Request::Put), 0);
    assert_eq!(start("web", &first, &store).await.name(), "web");
    assert_ne!(start("web", &second, &store).await.name(), "web");
}

#[tokio::test]
async fn write_only_credentials_keep_working() {
    let store = Faulty::default();
    let [settled, upgraded] = directories();
    start("a", &settled, &store).await;
    for request in [Request::Get, Request::List, Request::Delete] {
        store.fail(request, Fault::Denied);
    }
    write(&start("a", &settled, &store).await, &store).await.unwrap();
    write(&upgrade("b", &upgraded, &store).await, &store).await.unwrap();
}

#[tokio::test]
async fn name_is_claimed_again_in_another_warehouse() {
    let [first, second] = directories();
    let shared = Faulty::default();
    let separate = [Faulty::default(), Faulty::default()];
    assert_eq!(start("web", &first, &separate[0]).await.name(), "web");
    assert_eq!(start("web", &second, &separate[1]).await.name(), "web");
    assert_eq!(start("web", &first, &shared).await.name(), "web");
    assert_ne!(start("web", &second, &shared).await.name(), "web");
}

#[tokio::test]
async fn name_lost_with_an_emptied_warehouse_is_not_written_to() {
    let store = Faulty::default();
    let [first, second] = directories();
    start("web", &first, &store).await;
    for key in store.keys("").await {
        store.objects.delete(&key.into()).await.unwrap();
    }
    assert_eq!(start("web", &second, &store).await.name(), "web");
    assert!(write(&start("web", &first, &store).await, &store).await.is_err());
    assert_eq!(store.keys("messages").await, [""; 0]);
    assert_ne!(start("web", &first, &store).await.name(), "web");
}

#[tokio::test]
async fn copied_or_damaged_directory_gets_its_own_name_and_a_renamed_one_does_not() {
    let store = Faulty::default();
    let [original, copy, damaged, renamed] = directories();
    start("web", &original, &store).await;
    let file = |data: &TempDir| data.path().join("owner.json");
    let created = |data: &TempDir| file(data).metadata().unwrap().created().ok();
    // File times are coarse. Without any, a copy cannot be recognised.
    while created(&original).is_some() {
        std::fs::copy(file(&original), file(&copy)).unwrap();
        if created(&copy) != created(&original) {
            assert_ne!(start("web", &copy, &store).await.name(), "web");
            break;
        }
        std::fs::remove_file(file(&copy)).unwrap();
    }
    std::fs::write(file(&damaged), "{").unwrap();
    assert_ne!(start("web", &damaged, &store).await.name(), "web");
    std::fs::rename(file(&original), file(&renamed)).unwrap();
    assert_eq!(start("web", &renamed, &store).await.name(), "web");
}

#[tokio::test]
async fn every_name_is_valid_and_visible_to_hive() {
    let store = Faulty::default();
    assert_eq!(start("_web", &tempdir().unwrap(), &store).await.name(), "listener_web");
    for name in ["_".repeat(LISTENER_BYTES_MAX), "x".repeat(LISTENER_BYTES_MAX)] {
        let [first, second] = directories();
        let a = upgrade(&name, &first, &store).await;
        let b = start(&name, &second, &store).await;
        for stored in [a.name(), &format!("{}.recovered", b.name())] {
            assert!(is_listener_name(stored) && !stored.starts_with('_'), "{stored}");
        }
    }
}
