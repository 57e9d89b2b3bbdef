//! Tests discovery in a remote store, where listings are reused: the requests made, and the effects of a stale listing.
use super::*;
use crate::directory::{LISTENERS_MAX, USABLE_TIME, USABLE_TIME_ALONE};
use futures::TryStreamExt;
use object_store::memory::InMemory;
use std::time::Instant;

fn remote() -> Warehouse {
    let store = Store { objects: Arc::new(InMemory::new()), prefix: "logs".into(), folder: None, address: None };
    Warehouse { store, ..Warehouse::new() }
}

/// Moves Tokio's clock forward. The clock cannot stay paused, because waiting for a socket would then time out at once.
async fn skip(time: Duration) {
    tokio::time::pause();
    tokio::time::advance(time).await;
    tokio::time::resume();
}

#[tokio::test]
async fn restart_and_clean_stop_are_noticed_before_the_next_listing() {
    let warehouse = remote();
    let first = warehouse.listener("a", &["a1"]).await;
    let server = warehouse.server(config());
    assert_eq!(complete(&server, ALL).await, ["a1"]);
    first.journal().health = Health::Failing;
    let mut second = warehouse.start(Warehouse::fake("a", &["a1", "a2"]), Options::default()).await;
    assert_eq!(complete(&server, ALL).await, ["a1", "a2"]);
    second.store(&warehouse.store).await;
    second.announcer.take().unwrap().stop().await;
    second.journal().health = Health::Failing;
    assert_eq!(complete(&server, ALL).await, ["a1", "a2"]);
}

#[tokio::test]
async fn new_and_restarted_listeners_are_in_the_first_query_after_a_second() {
    let warehouse = remote();
    let mut stopped = warehouse.start(Warehouse::fake("a", &[]), Options::default()).await;
    stopped.announcer.take().unwrap().stop().await;
    until(async || warehouse.announcement("a").await["stopped"] == true).await;
    let server = warehouse.server(config());
    assert_eq!(complete(&server, ALL).await, [""; 0]);
    warehouse.listener("a", &["a1"]).await;
    warehouse.listener("b", &["b1"]).await;
    skip(USABLE_TIME).await;
    assert_eq!(complete(&server, ALL).await, ["a1", "b1"]);
}

#[tokio::test]
async fn single_host_sees_its_first_peer_in_the_first_query_after_five_seconds() {
    let warehouse = remote();
    let own = Warehouse::fake("own", &["o1"]);
    let member = Member::new("own".to_owned(), config().listen, own.clone());
    let fleet = Fleet::new(config(), warehouse.store.clone(), Some(member)).unwrap();
    let server = warehouse.engine(fleet, Some(own));
    assert_eq!(complete(&server, ALL).await, ["o1"]);
    warehouse.listener("a", &["a1"]).await;
    skip(USABLE_TIME_ALONE).await;
    assert_eq!(complete(&server, ALL).await, ["a1", "o1"]);
}

#[tokio::test]
async fn busy_listener_announces_itself_early_only_for_late_rows() {
    let warehouse = remote();
    let process = warehouse.start(Warehouse::fake("a", &[]), Options::default()).await;
    let first = warehouse.announcement("a").await;
    let calls = process.calls.load(Ordering::SeqCst);
    process.accept("a1");
    until(async || process.calls.load(Ordering::SeqCst) >= calls + 2).await;
    assert_eq!(warehouse.announcement("a").await, first);
    process.accept_at(7, "a0");
    until(async || warehouse.announcement("a").await["oldest"] == 7).await;
}

#[tokio::test]
async fn week_old_announcements_are_ignored_and_deleted_unless_their_listener_may_have_rows() {
    let warehouse = Warehouse::new();
    warehouse.listener("killed", &["k1"]).await;
    let mut stopped = warehouse.start(Warehouse::fake("stopped", &[]), Options::default()).await;
    stopped.announcer.take().unwrap().stop().await;

    let folder = warehouse.store.folder.as_ref().unwrap();
    let [killed, stopped] = ["killed", "stopped"].map(|name| folder.join(format!("listeners/{name}.json")));
    let written = std::time::SystemTime::now() - Duration::from_secs(8 * 86_400);
    for file in [&killed, &stopped] {
        std::fs::File::open(file).unwrap().set_modified(written).unwrap();
    }
    assert_eq!(states(&warehouse.fleet(config())).await, []);

    warehouse.listener("new", &[]).await;
    until(async || !stopped.exists()).await;
    assert!(killed.exists());
}

#[tokio::test]
async fn stopped_listeners_count_against_no_limit() {
    let warehouse = remote();
    let mut stopped = warehouse.start(Warehouse::fake("pod", &[]), Options::default()).await;
    stopped.announcer.take().unwrap().stop().await;
    let (mut announcement, _) = crate::announcement::Announcement::read(&warehouse.store, "pod").await.unwrap();
    for number in 0..=LISTENERS_MAX {
        announcement.name = format!("pod{number}");
        announcement.write(&warehouse.store).await.unwrap();
    }
    warehouse.listener("web", &["w1"]).await;
    let fleet = warehouse.fleet(config());
    fleet.refresh().await;
    assert_eq!(complete(&warehouse.engine(fleet, None), ALL).await, ["w1"]);
}

/// With `--nocapture`, this test prints the cost of discovery and of querying all peers. `METLOG_FLEET_LISTENERS` sets
/// the number of listeners.
#[tokio::test(flavor = "multi_thread")]
async fn large_fleet_is_read_once_and_queried_whole() {
    let count = std::env::var("METLOG_FLEET_LISTENERS").map_or(100, |count| count.parse().unwrap());
    metlog_net::raise_descriptor_limit();
    let warehouse = remote();
    let mut expected = Vec::new();
    for number in 0..count {
        let payloads: Vec<String> = (0..10).map(|row| format!("{number:05}.{row}")).collect();
        warehouse.listener(&format!("host{number}"), &payloads.iter().map(String::as_str).collect::<Vec<_>>()).await;
        expected.extend(payloads);
    }
    let sizes: Vec<u64> = warehouse.store.objects.list(None).map_ok(|object| object.size).try_collect().await.unwrap();
    println!("{count} listeners, whose announcements take {} bytes", sizes.iter().sum::<u64>());
    let fleet = warehouse.fleet(config());
    let server = warehouse.engine(fleet.clone(), None);
    timed("first discovery", fleet.refresh()).await;
    let (before, _) = fleet.directory.peers().await;
    warehouse.announce("host0", warehouse.announcement("host0").await).await;
    timed("later discovery", fleet.refresh()).await;
    let (after, _) = fleet.directory.peers().await;
    let read_again = before.iter().zip(&after).filter(|(before, after)| !Arc::ptr_eq(before, after));
    assert_eq!(read_again.map(|(peer, _)| peer.name.as_str()).collect::<Vec<_>>(), ["host0"]);
    assert_eq!(timed("status, with connecting", fleet.status()).await.unwrap().total.held, 10 * count);
    assert!(timed("all rows", complete(&server, ALL)).await == expected);
    assert_eq!(timed("one row", complete(&server, &format!("{ALL} where payload = '00000.3'"))).await, ["00000.3"]);
    let old = format!("{ALL} where timestamp < now() - interval '1 hour'");
    assert_eq!(timed("an old range", complete(&server, &old)).await, [""; 0]);
}

async fn timed<T>(what: &str, work: impl Future<Output = T>) -> T {
    let started = Instant::now();
    let value = work.await;
    println!("{what}: {:.1?}", started.elapsed());
    value
}
