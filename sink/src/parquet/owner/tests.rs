//! Tests which name a data directory stores its objects under, and that no two directories get the same name.
//!
//! The first directory to claim a name such as `web` in the warehouse keeps that name. Any other directory gets a
//! unique name, `web.<its ID>`. A directory keeps its ID and its name in its record, the file `owner.json`.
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

/// The newest segment in the journal of a directory that has been used before.
const LAST_SEGMENT: u64 = 100;

/// Starts a listener that is configured as `name`. The directory has a journal only if it already has a record.
async fn start(name: &str, data: &TempDir, store: &Faulty) -> Owner {
    let has_run = data.path().join("owner.json").exists();
    Owner::settle(name, data.path(), has_run.then_some(LAST_SEGMENT), &store.store()).await.unwrap()
}

/// Starts a listener for the first time after an upgrade: the directory has a journal, but the old release left no
/// record.
async fn upgrade(name: &str, data: &TempDir, store: &Faulty) -> Owner {
    Owner::settle(name, data.path(), Some(LAST_SEGMENT), &store.store()).await.unwrap()
}

/// Writes the sample batch under the owner's name, with a new sink.
async fn write(owner: &Owner, store: &Faulty) -> Result<(), SinkError> {
    let batch = Batch { listener: owner.name().into(), ..sample_batch().unwrap() };
    Parquet::new(Config::default(), store.store()).owned_by(owner.clone()).write(&batch).await.map(drop)
}

/// Stores an object as a listener `web` of an old release would, without claiming the name.
async fn put_unclaimed(store: &Faulty, hours_ago: i64, segment: u64) {
    let partition = Hour(Hour::of(chrono::Utc::now().timestamp_micros()).0 - hours_ago).into();
    let key = ObjectPath { table: Table::Metrics, partition, listener: "web".into(), segment }.key();
    store.objects.put(&store.store().path(&key), "".into()).await.unwrap();
}

/// `N` empty data directories.
fn directories<const N: usize>() -> [TempDir; N] {
    std::array::from_fn(|_| tempdir().unwrap())
}

/// Guarantees: the announcement of `web` is deleted when the owner of `web` is given another name, but not when a
/// directory that merely wanted `web` is.
#[tokio::test]
async fn a_renamed_listener_deletes_only_its_own_announcement() {
    let store = Faulty::default();
    let [first, second] = directories();
    let announcement = store.store().path("listeners/web.json");
    start("web", &first, &store).await;
    store.objects.put(&announcement, "{}".into()).await.unwrap();
    start("web", &second, &store).await;
    start("other", &second, &store).await;
    assert!(store.objects.head(&announcement).await.is_ok());
    start("api", &first, &store).await;
    assert!(store.objects.head(&announcement).await.is_err());
}

/// Guarantees: only a new warehouse gets the marker that lets compactors delete the objects that they have merged.
#[tokio::test]
async fn only_a_warehouse_without_rows_is_marked_to_keep_one_copy() {
    for is_new in [true, false] {
        let store = Faulty::default();
        if !is_new {
            let hours_ago = 50;
            let segment = 1;
            put_unclaimed(&store, hours_ago, segment).await;
        }
        let mut sink = Parquet::new(Config::default(), store.store()).marking_new_warehouse(true);
        sink.write(&sample_batch().unwrap()).await.unwrap();
        assert_eq!(store.objects.head(&store.store().path(metlog_store::ONE_COPY_KEY)).await.is_ok(), is_new);
    }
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
    let objects_of_one = store.keys("messages").await.len();
    write(&b, &store).await.unwrap();
    assert_eq!(store.keys("messages").await.len(), 2 * objects_of_one, "both directories keep their objects");
    // Reset the count.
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
        // In half of the races, a losing directory cannot delete its claim.
        if seed % 2 == 0 {
            store.fail(Request::Delete, Fault::Denied);
        }
        let owners = join_all(all.iter().map(|data| upgrade("web", data, &store))).await;
        let names: HashSet<_> = owners.iter().map(Owner::name).collect();
        assert_eq!(names.len(), all.len(), "seed {seed}: {names:?}");
        if names.contains("web") {
            winners += 1;
        }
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
            // A denied get alone does not prevent a claim, because a listing can show that the name has no owner.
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
    let hours_ago = 0;
    put_unclaimed(&store, hours_ago, LAST_SEGMENT).await;
    assert_ne!(start("web", &new, &store).await.name(), "web");
    // A name that is only a prefix of `web` is still free.
    assert_eq!(start("we", &tempdir().unwrap(), &store).await.name(), "we");
    // The directory that wrote the object keeps its name when it is upgraded.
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

/// S3 may answer 403 instead of 404 for a missing object, so a listing must show whether the name has an owner.
#[tokio::test]
async fn a_free_name_is_claimed_even_if_gets_are_denied() {
    let store = Faulty::default();
    let [first, second] = directories();
    store.fail(Request::Get, Fault::Denied);
    assert_eq!(start("web", &first, &store).await.name(), "web");
    assert_ne!(start("web", &second, &store).await.name(), "web");
}

/// Scenario: two directories that both used `web` are upgraded while the store is down, so both keep the name for now.
/// Guarantees: neither writes without a claim. The first to write wins, and the other gets a unique name on restart.
#[tokio::test]
async fn upgrade_during_an_outage_claims_before_it_writes() {
    let store = Faulty::default();
    let [first, second] = directories();
    store.fail(Request::Get, Fault::Unavailable);
    let a = upgrade("web", &first, &store).await;
    let b = upgrade("web", &second, &store).await;
    assert_eq!([a.name(), b.name()], ["web"; 2]);
    assert!(write(&a, &store).await.unwrap_err().message.contains("cannot be claimed yet"));
    assert_eq!(store.keys("").await, Vec::<String>::new());
    store.repair();
    write(&a, &store).await.unwrap();
    // Reset the count.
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

/// Scenario: the credentials of an old release may read everything, but write only the tables.
#[tokio::test]
async fn upgraded_directory_stores_under_a_unique_name_if_it_may_not_write_a_claim() {
    let store = Faulty::with_read_only("_owners");
    let [data] = directories();
    let owner = upgrade("web", &data, &store).await;
    assert_eq!(owner.name(), format!("web.{}", owner.record.id));
    write(&owner, &store).await.unwrap();
    assert_ne!(store.keys("messages").await, Vec::<String>::new());
}

/// Scenario: two directories each own `web` in a warehouse of their own, and then both move to a shared warehouse.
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

/// Scenario: the warehouse is emptied, claims included, and a second directory then claims the first one's name.
/// Guarantees: the first directory writes nothing under that name, and gets a unique name on its next restart.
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
    assert_eq!(store.keys("messages").await, Vec::<String>::new());
    assert_ne!(start("web", &first, &store).await.name(), "web");
}

#[tokio::test]
async fn copied_or_damaged_directory_gets_its_own_name_and_a_renamed_one_does_not() {
    let store = Faulty::default();
    let [original, copy, damaged, renamed] = directories();
    start("web", &original, &store).await;
    let file = |data: &TempDir| data.path().join("owner.json");
    let created = |data: &TempDir| file(data).metadata().unwrap().created().ok();
    // A copy is recognised by its creation time. That clock is coarse, so copy the record until the times differ. On a
    // file system without creation times, this case is skipped.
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

/// Guarantees: no name begins with `_`, since Hive skips such files, and even the longest name stays valid with the
/// directory's ID and the suffix `.recovered` appended.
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
