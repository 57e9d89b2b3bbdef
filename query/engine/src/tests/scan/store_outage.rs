//! Tests that during a store outage the known rows remain available, and the result is marked as partial. A strict
//! query fails instead.
use super::fake_store::{Behavior, FakeStore};
use super::*;
use crate::ErrorKind;
use serde_json::json;
use std::time::Duration;

const PAYLOADS: &str = "select payload from messages order by 1";

/// Runs a query that is not strict, and returns the rows with the reason if the result is partial.
pub(super) async fn lenient(engine: &Engine, sql: &str) -> Result<(Value, Option<String>), Error> {
    let mut answer =
        engine.query_within(sql, &crate::Permissions::everything(), Duration::from_secs(30), false).await?;
    let mut batches = Vec::new();
    let schema = answer.schema();
    while let Some(batch) = answer.next().await {
        batches.push(batch?);
    }
    let mut writer = crate::output::Writer::new(crate::output::Format::Json, &schema, Vec::new()).unwrap();
    batches.iter().try_for_each(|batch| writer.write(batch)).unwrap();
    Ok((serde_json::from_slice(&writer.finish().unwrap()).unwrap(), answer.partial()))
}

async fn store() -> Arc<FakeStore> {
    let inner = Arc::new(InMemory::new());
    put(&*inner, &key(Table::Messages, HOUR, "a", 1), &messages(HOUR, &["stored"])).await;
    FakeStore::new(inner)
}

fn impatient() -> Config {
    Config { store_wait: Duration::from_millis(50), ..Config::default() }
}

/// Scenario: the store fails or hangs from the start.
/// Guarantees: hot rows are returned and marked as partial; a strict query fails.
#[tokio::test(start_paused = true)]
async fn hot_rows_are_there_without_a_store() {
    for behavior in [Behavior::Failing, Behavior::Silent] {
        let store = store().await;
        *store.listing.lock() = behavior;
        let engine = store.engine(impatient(), Some(FakeHot::new(2, vec![messages(HOUR, &["hot"])])));
        let (rows, partial) = lenient(&engine, PAYLOADS).await.unwrap();
        assert_eq!(rows, json!([{"payload": "hot"}]), "{behavior:?}");
        let partial = partial.unwrap();
        assert!(partial.starts_with("stored rows are missing: "), "{partial}");
        let both = "select (select count(*) from messages) as a, (select count(*) from metrics) as b";
        assert_eq!(lenient(&engine, both).await.unwrap().0, json!([{"a": 1, "b": 0}]));
        assert_eq!(ask(&engine, PAYLOADS).await.unwrap_err().kind, ErrorKind::Storage, "{behavior:?}");
        *store.listing.lock() = Behavior::Fine;
        let all = json!([{"payload": "hot"}, {"payload": "stored"}]);
        assert_eq!(lenient(&engine, PAYLOADS).await.unwrap(), (all, None));
    }
}

/// Scenario: listing the store starts to fail, and then reading does too.
/// Guarantees: listed objects that are readable are returned; all results are marked as partial.
#[tokio::test(start_paused = true)]
async fn what_was_listed_is_still_read() {
    for behavior in [Behavior::Failing, Behavior::Silent] {
        let store = store().await;
        let hot = FakeHot::new(2, vec![messages(HOUR, &["hot"])]);
        let engine = store.engine(impatient(), Some(hot.clone()));
        assert_eq!(lenient(&engine, PAYLOADS).await.unwrap().1, None);
        // Pretend that the listener has stored more rows, so that the cached listing is no longer complete.
        *hot.first_segment.lock() = 3;
        *store.listing.lock() = behavior;
        let (rows, partial) = lenient(&engine, PAYLOADS).await.unwrap();
        assert!(partial.unwrap().starts_with("stored rows are missing: "));
        assert_eq!(rows, json!([{"payload": "hot"}, {"payload": "stored"}]), "{behavior:?}");
        *store.listing.lock() = Behavior::Fine;
        *store.reading.lock() = behavior;
        let (rows, partial) = lenient(&engine, PAYLOADS).await.unwrap();
        assert!(partial.unwrap().starts_with("some stored rows could not be read: "));
        assert_eq!(rows, json!([{"payload": "hot"}]), "{behavior:?}");
        assert_eq!(ask(&engine, PAYLOADS).await.unwrap_err().kind, ErrorKind::Storage, "{behavior:?}");
    }
}

/// Guarantees: a faulty query fails regardless of the store's state.
#[tokio::test(start_paused = true)]
async fn other_errors_are_none_of_the_store() {
    let store = store().await;
    *store.listing.lock() = Behavior::Failing;
    let engine = store.engine(impatient(), Some(FakeHot::new(2, vec![messages(HOUR, &["hot"])])));
    let error = lenient(&engine, "select cast(payload as int) from messages").await.unwrap_err();
    assert_eq!(error.kind, ErrorKind::Sql, "{error}");
}
