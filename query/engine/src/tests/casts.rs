//! Tests that an error caused by a row's value is the same for stored rows and for hot rows, and that a failed cast
//! names the row.
//!
//! The clock is paused, because the search for the failing row gives up after a few seconds.
use super::*;

/// Returns two engines with the same messages, which are hot in the first engine and stored in the second.
async fn hot_and_stored(payloads: &[&str]) -> [Engine; 2] {
    let rows = messages(HOUR, payloads);
    let store = Arc::new(InMemory::new());
    put(&*store, &key(Table::Messages, HOUR, "a", 1), &rows).await;
    [engine(&Arc::new(InMemory::new()), Some(FakeHot::new(0, vec![rows]))), engine(&store, None)]
}

#[tokio::test(start_paused = true)]
async fn a_failed_cast_names_a_key_that_selects_the_row() {
    let odd = "it's \"x\"\\\n\u{1b}";
    for engine in hot_and_stored(&["1", "300", odd, odd]).await {
        for (sql, value) in [
            ("select cast(payload as int) from messages", odd),
            ("select type from messages where cast(payload as int) > 1", odd),
            ("select type from messages where payload > 1", odd),
            ("select sum(cast(substr(fields['headers.path'], 2) as double)) from messages", odd),
            ("with m as (select payload as p from messages) select p::int from m", odd),
            ("select p::int from (select trim(payload) as p from messages group by 1)", odd),
            ("select b.payload::int from messages a join messages b on a.pid = b.pid", odd),
            ("select (select max(payload::int) from messages)", odd),
            ("select cast(try_cast(payload as int) as tinyint) from messages", "300"),
            ("select payload::boolean from messages", "300"),
            ("select payload::timestamp from messages", "1"),
        ] {
            let error = ask(&engine, sql).await.expect_err(sql);
            let (what, key) =
                error.message.split_once("; found in messages where ").unwrap_or_else(|| panic!("{sql}: {error}"));
            assert!(what.contains(value), "{sql}: {error}");
            let found = ask(&engine, &format!("select payload from messages where {key}")).await;
            check(found, serde_json::json!([{"payload": value}]));
        }
        let later = "select payload::int from messages where timestamp > '2026-03-04T05:00:02Z'";
        let error = ask(&engine, later).await.unwrap_err();
        let key = "timestamp = '2026-03-04T05:00:03Z' and logger = 'sync' and hostname = 'h1' and pid = 7";
        assert!(error.message.ends_with(key), "the row must satisfy the query's conditions: {error}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_failing_condition_is_not_blamed_on_the_store() {
    let [hot, stored] = hot_and_stored(&["x", "12"]).await;
    for condition in [
        "cast(payload as int) > 1",
        "1 / (length(payload) - 1) > 1",
        "to_timestamp(payload) > now()",
        "regexp_like(type, payload || '(')",
        "regexp_extract(payload, '(') = 'a'",
    ] {
        let sql = format!("select type from messages where {condition}");
        let error = ask(&stored, &sql).await.expect_err(&sql);
        assert_eq!(error.kind.name(), "sql", "{sql}: {error}");
        assert!(!error.message.ends_with(": )"), "{sql}: {error}");
        assert_eq!(error, ask(&hot, &sql).await.unwrap_err());
    }
}

#[tokio::test(start_paused = true)]
async fn a_sender_with_a_broken_clock_can_be_filtered_out_as_the_error_suggests() {
    let hot = FakeHot::new(0, vec![messages(Hour(HOUR.0 * 100), &["far"]), messages(HOUR, &["near"])]);
    let engine = engine(&Arc::new(InMemory::new()), Some(hot));
    for bucket in ["date_trunc('day', timestamp)", "time_bucket(interval '1 day', timestamp)"] {
        let sql = format!("select count({bucket}) as n from messages");
        let error = ask(&engine, &sql).await.unwrap_err();
        let (_, filter) = error.message.split_once("for example with ").unwrap_or_else(|| panic!("{error}"));
        check(ask(&engine, &format!("{sql} {filter}")).await, serde_json::json!([{"n": 1}]));
    }
}
