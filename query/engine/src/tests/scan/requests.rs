//! Tests that the number of store requests per query does not depend on the size of the warehouse.
use super::fake_store::FakeStore;
use super::merged::{compact, store_segment};
use super::*;
use crate::scan::store::shared_listings::{ListingSession, SharedListings};
use metlog_store::LISTING_REUSE_TIME;
use serde_json::json;

/// The folder for objects with rows from many hours.
const UNPARTITIONED: &str = "messages/dt=__HIVE_DEFAULT_PARTITION__/hour=__HIVE_DEFAULT_PARTITION__";

/// Returns a store with `objects` objects, one per hour and listener, up to [`HOUR`]. All objects have the same bytes.
async fn filled(objects: usize) -> Arc<FakeStore> {
    let inner = Arc::new(InMemory::new());
    let first = key(Table::Messages, HOUR, "a", 1);
    put(&*inner, &first, &messages(HOUR, &["x"])).await;
    let bytes = inner.get(&Path::from(first)).await.unwrap().bytes().await.unwrap();
    for n in 0..objects as i64 {
        let path = key(Table::Messages, Hour(HOUR.0 - n / 4), ["a", "b", "c", "d"][n as usize % 4], 1);
        inner.put(&Path::from(path), bytes.clone().into()).await.unwrap();
    }
    FakeStore::new(inner)
}

const LAST_HOURS: [&str; 4] = [
    "timestamp >= '2026-03-04T05:00:00Z'",
    "timestamp >= '2026-03-04T05:10:00Z' and timestamp < '2026-03-04T05:50:00Z'",
    "dt = '2026-03-04' and hour = 5",
    "timestamp between '2026-03-04T05:00:00Z' and '2026-03-04T05:59:59Z' and payload = 'x'",
];

/// Scenario: the last hour is queried in a store with a hundred objects, and in a store with twenty thousand.
/// Guarantees: both queries make the same few requests.
#[tokio::test]
async fn the_last_hour_costs_a_handful() {
    let few = filled(100).await;
    let many = filled(20_000).await;
    for filter in LAST_HOURS {
        let sql = format!("select count(payload) as n from messages where {filter}");
        let mut counts = Vec::new();
        for store in [&few, &many] {
            let engine = store.engine(Config::default(), None);
            // Each file's first row is at the start of the hour.
            let n = if filter.contains("05:10") { 0 } else { 4 };
            check(ask(&engine, &sql).await, json!([{"n": n}]));
            let (listed, reads) = store.requests();
            let of_table = listed.iter().filter(|name| name.starts_with("messages")).count();
            // Three listings are not of the table: the catalog before and after the objects, and the markers of late
            // objects.
            assert!(of_table <= 4 && listed.len() == of_table + 3 && reads == 4, "{filter}: {listed:?}, {reads} reads");
            counts.push((listed.len(), reads));
        }
        assert_eq!(counts[0], counts[1], "{filter}");
    }
}

#[tokio::test]
async fn only_the_hours_that_are_left_are_listed() {
    let store = filled(100).await;
    let engine = store.engine(Config::default(), None);
    for (filter, expected) in [
        (
            "timestamp >= '2026-03-04T04:00:00Z' and timestamp < '2026-03-04T06:00:00Z'",
            &["messages/dt=2026-03-04/hour=04", "messages/dt=2026-03-04/hour=05", UNPARTITIONED][..],
        ),
        ("dt = '2026-03-03' and hour in (23)", &["messages/dt=2026-03-03/hour=23", UNPARTITIONED]),
        (
            "timestamp >= '2026-03-04T04:00:00Z'",
            &[
                "messages",
                "messages/dt=2026-03-04",
                "messages/dt=2026-03-04/hour=04",
                "messages/dt=2026-03-04/hour=05",
                UNPARTITIONED,
            ],
        ),
        ("dt >= '2026-03-04'", &["messages", "messages/dt=2026-03-04", UNPARTITIONED]),
        ("dt < '2026-03-04'", &["messages", "messages/dt=2026-03-03", UNPARTITIONED]),
        ("dt = '2030-01-01' and hour = 3", &["messages/dt=2030-01-01/hour=03", UNPARTITIONED]),
        ("timestamp < '2020-01-01T00:00:00Z'", &["messages", UNPARTITIONED]),
        ("timestamp < '2020-01-01T00:00:00Z' and timestamp > '2021-01-01T00:00:00Z'", &[]),
    ] {
        ask(&engine, &format!("select count(*) from messages where {filter}")).await.unwrap();
        let mut listed = store.requests().0;
        listed.retain(|name| !name.starts_with("catalog/"));
        listed.sort();
        assert_eq!(listed, expected, "{filter}");
    }
}

/// Scenario: a query is repeated; then the listener stores another segment. Guarantees: the repeat lists nothing; the
/// new object is then visible immediately.
#[tokio::test(start_paused = true)] // so that listings do not expire
async fn listings_are_used_again_while_they_are_complete() {
    let store = filled(8).await;
    let hot = FakeHot::new(2, Vec::new());
    let engine = store.engine(Config::default(), Some(hot.clone()));
    let sql = "select count(payload) as n from messages where timestamp >= '2026-03-04T05:00:00Z'";
    check(ask(&engine, sql).await, json!([{"n": 4}]));
    let listed = store.requests().0;
    check(ask(&engine, sql).await, json!([{"n": 4}]));
    let again = store.requests().0;
    assert!(!listed.is_empty() && again.is_empty(), "{again:?}");
    // With its footer cached, an object that cannot match is not fetched.
    check(ask(&engine, &format!("{sql} and pid = 8")).await, json!([{"n": 0}]));
    assert_eq!(store.requests().1, 0);
    put(&*store.inner, &key(Table::Messages, HOUR, "a", 2), &messages(HOUR, &["new"])).await;
    *hot.first_segment.lock() = 3;
    check(ask(&engine, sql).await, json!([{"n": 5}]));
}

/// Scenario: an object in a cached listing is deleted.
/// Guarantees: the query starts again and sees the change.
#[tokio::test(start_paused = true)] // so that listings do not expire
async fn a_listing_with_an_object_that_is_gone_is_forgotten() {
    let store = filled(8).await;
    let engine = store.engine(Config { cache_bytes: 0, ..Config::default() }, Some(FakeHot::new(2, Vec::new())));
    let sql = "select count(payload) as n from messages";
    check(ask(&engine, sql).await, json!([{"n": 8}]));
    store.inner.delete(&Path::from(key(Table::Messages, HOUR, "a", 1))).await.unwrap();
    check(ask(&engine, sql).await, json!([{"n": 7}]));
}

/// Workers of one server, over a warehouse that has a message in each of the last two hours, and an old one.
struct Workers {
    store: Arc<FakeStore>,
    hot: Arc<FakeHot>,
    listings: SharedListings,
    now: Hour,
}

impl Workers {
    async fn new() -> Workers {
        let now = Hour::of(chrono::Utc::now().timestamp_micros());
        let store = FakeStore::new(Arc::default());
        for (segment, hour) in [(1, Hour(now.0 - 30)), (2, Hour(now.0 - 1)), (3, now)] {
            put(&*store.inner, &key(Table::Messages, hour, "a", segment), &messages(hour, &["x"])).await;
        }
        Workers { store, hot: FakeHot::new(4, Vec::new()), listings: SharedListings::default(), now }
    }

    fn new_worker(&self) -> Engine {
        let session = Arc::new(ListingSession::new(self.listings.clone(), None));
        self.store.engine(Config::default(), Some(self.hot.clone())).with_listing_server(session)
    }

    /// Counts, on a new worker, the messages of the current hour and of the `past_hours` before.
    async fn count(&self, past_hours: i64) -> Value {
        let [from, to] =
            [self.now.0 - past_hours, self.now.0 + 1].map(|it| metlog_model::time::rfc3339(Hour(it).start()));
        let sql =
            format!("select count(payload) as n from messages where timestamp >= '{from}' and timestamp < '{to}'");
        ask(&self.new_worker(), &sql).await.unwrap()[0]["n"].clone()
    }

    fn listed(&self) -> Vec<String> {
        self.store.requests().0
    }
}

/// Scenario: the queries of a page run at once in several workers, over different ranges, and the page is reloaded.
/// Guarantees: the queries make two listings in total, and immediately see what the listener has stored.
#[tokio::test(start_paused = true)]
async fn the_queries_of_a_page_share_two_listings() {
    let workers = Workers::new().await;
    *workers.store.listing.lock() = super::fake_store::Behavior::Slow;
    let page = || futures::future::join_all([0, 1, 0].map(|past_hours| workers.count(past_hours)));
    assert_eq!(page().await, [1, 2, 1]);
    assert_eq!(workers.listed(), ["catalog/messages", "messages", "catalog/messages"]);
    assert_eq!(page().await, [1, 2, 1]);
    assert_eq!(workers.listed(), [""; 0]);

    put(&*workers.store.inner, &key(Table::Messages, workers.now, "a", 4), &messages(workers.now, &["y"])).await;
    *workers.hot.first_segment.lock() = 5;
    assert_eq!(page().await, [2, 3, 2]);
    assert_eq!(workers.listed(), ["messages", "catalog/messages"]);
    assert_eq!(workers.count(30).await, 4, "older hours are listed as usual");
}

/// Guarantees: a shared listing expires at the same time for a worker that received it as for the worker that made it.
#[tokio::test(start_paused = true)]
async fn shared_listings_expire_from_when_they_were_made() {
    let workers = Workers::new().await;
    assert_eq!(workers.count(0).await, 1);
    put(&*workers.store.inner, &key(Table::Messages, workers.now, "b", 1), &messages(workers.now, &["y"])).await;
    let engine = workers.new_worker();
    let [from, to] = [workers.now.0, workers.now.0 + 1].map(|hour| metlog_model::time::rfc3339(Hour(hour).start()));
    let sql = format!("select count(payload) as n from messages where timestamp >= '{from}' and timestamp < '{to}'");
    for expected in [1, 2] {
        tokio::time::sleep(LISTING_REUSE_TIME * 3 / 5).await;
        check(ask(&engine, &sql).await, json!([{"n": expected}]));
    }
}

/// Scenario: between reloads, the compactor merges recent hours, records them as complete, and replaces their objects.
/// Then an object arrives late.
/// Guarantees: each row is counted once.
#[tokio::test(start_paused = true)]
async fn shared_listings_follow_merging_and_late_rows() {
    let workers = Workers::new().await;
    let earlier = Hour(workers.now.0 - 1);
    put(&*workers.store.inner, &key(Table::Messages, earlier, "b", 1), &messages(earlier, &["y"])).await;
    assert_eq!(workers.count(1).await, 3);
    for (days, replace_after) in [(1, None), (9, Some(Duration::from_secs(60)))] {
        compact(&workers.store, days, replace_after).await;
        tokio::time::sleep(LISTING_REUSE_TIME).await;
        workers.listed();
        assert_eq!(workers.count(1).await, 3);
        // The manifests have changed, so the objects are listed again.
        assert_eq!(workers.listed(), ["messages", "catalog/messages", "messages", "catalog/messages"]);
    }
    store_segment(&workers.store, "c", 1, vec![(Table::Messages, messages(earlier, &["late"]))]).await;
    tokio::time::sleep(LISTING_REUSE_TIME).await;
    assert_eq!(workers.count(1).await, 4);
}
