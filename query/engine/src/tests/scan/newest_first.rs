//! Tests that `order by timestamp desc limit n` returns what a full sort would, without reading older hours.
use super::fake_store::FakeStore;
use super::*;
use metlog_model::object_path::Partition;
use serde_json::json;

/// Returns a store with an object of three rows in each of `hours` hours up to [`HOUR`]. A payload such as `2.1` gives
/// the hour's age and the row's second.
async fn filled(hours: i64) -> Arc<FakeStore> {
    let store = FakeStore::new(Arc::default());
    for age in 0..hours {
        let hour = Hour(HOUR.0 - age);
        let payloads = [0, 1, 2].map(|second| format!("{age}.{second}"));
        let rows = messages(hour, &payloads.each_ref().map(String::as_str));
        put(&*store.inner, &key(Table::Messages, hour, "b", 1), &rows).await;
    }
    store
}

#[tokio::test]
async fn reads_and_lists_only_the_newest_hours() {
    let short = filled(50).await;
    let long = filled(500).await;
    for (rest, last, objects) in [
        ("order by timestamp desc limit 2", "0.1", 1),
        ("order by timestamp desc limit 4", "1.2", 2),
        ("order by timestamp desc limit 1 offset 7", "2.1", 6),
        ("where timestamp < '2026-03-04T02:00:00Z' order by timestamp desc limit 1", "4.2", 1),
        ("where payload like '%.0' order by timestamp desc, payload limit 2", "1.0", 2),
    ] {
        let mut requests = Vec::new();
        for store in [&short, &long] {
            let engine = store.engine(Config::default(), None);
            let rows = ask(&engine, &format!("select payload from messages {rest}")).await.unwrap();
            assert_eq!(rows.as_array().unwrap().last(), Some(&json!({"payload": last})), "{rest}");
            let (mut listed, reads) = store.requests();
            listed.sort();
            assert!(reads <= objects, "{rest}: {reads}");
            requests.push(listed);
        }
        assert_eq!(requests[0], requests[1], "{rest}");
    }
}

#[test]
fn agrees_with_a_full_sort_wherever_the_newest_rows_are() {
    on_a_workers_stack(async {
        let store = filled(60).await;
        let at = |age: i64, payload: &str| messages(Hour(HOUR.0 - age), &[payload]);
        let mixed = [at(30, "old stray"), at(-1, "new stray"), at(900, "oldest")];
        let mixed = arrow::compute::concat_batches(&mixed[0].schema(), &mixed).unwrap();
        let unknown =
            ObjectPath { table: Table::Messages, partition: Partition::Unknown, listener: "b".into(), segment: 2 };
        put(&*store.inner, &unknown.key(), &mixed).await;
        put(&*store.inner, &key(Table::Messages, Hour(HOUR.0 + 9_000), "c", 1), &at(-9_000, "future")).await;
        // This row is already stored, but the listener still has it too.
        put(&*store.inner, &key(Table::Messages, Hour(HOUR.0 - 3), "a", 5), &at(3, "late")).await;
        let hot = FakeHot::new(5, vec![at(3, "late"), at(0, "hot"), at(40, "old 1"), at(41, "old 2"), at(42, "old 3")]);
        let engine = store.engine(Config::default(), Some(hot));
        for input in [
            "messages",
            "messages where payload like '%old%' or payload like '5%'",
            "messages where timestamp between '2026-03-02T10:00:01Z' and '2026-03-04T02:00:00Z'",
            "messages where payload = 'none'",
            "(select payload, to_timestamp_seconds(hour) as timestamp from messages)",
            "(select upper(payload) as payload, timestamp from messages) as m",
        ] {
            let sorted = format!("select payload from {input} order by timestamp desc, payload");
            let all = ask(&engine, &sorted).await.unwrap();
            for limit in [1, 6, 17, 100, 1_000] {
                let expected = all.as_array().unwrap().iter().take(limit).cloned().collect();
                assert_eq!(
                    ask(&engine, &format!("{sorted} limit {limit}")).await,
                    Ok(expected),
                    "{sorted} limit {limit}"
                );
            }
        }
        let nested = "with newest as (select payload from messages order by timestamp desc, payload limit 12) \
                      select count(*) as n, (select min(payload) from newest) as p from newest";
        check(ask(&engine, nested).await, json!([{"n": 12, "p": "0.0"}]));
    });
}

#[test]
fn a_join_passes_on_only_the_newest_rows() {
    on_a_workers_stack(async {
        const HOURS: i64 = 12;
        const ROWS: usize = 9_000;
        let store = FakeStore::new(Arc::default());
        for age in 0..HOURS {
            let hour = Hour(HOUR.0 - age);
            let payload = age.to_string();
            let some = messages(hour, &[&[payload.as_str(); 150][..], &["other"; 850]].concat());
            let rows = arrow::compute::concat_batches(&some.schema(), [&some; ROWS / 1_000]).unwrap();
            put(&*store.inner, &key(Table::Messages, hour, "b", 1), &rows).await;
        }
        let engine = store.engine(Config { memory_bytes: 64 << 20, ..Config::default() }, None);
        let newest_of = |ages: &str| {
            format!(
                "select m.payload, m.timestamp from (select cast(unnest({ages}) as text) as age) a \
                 join messages m on m.payload = a.age order by m.timestamp desc limit 5"
            )
        };
        let all_ages = format!("{:?}", Vec::from_iter(0..HOURS));
        for (ages, newest) in [(all_ages.as_str(), "0"), ("[7, 11]", "7"), ("[11, 12]", "11")] {
            let sql = format!("select payload, count(*) as n from ({}) group by 1", newest_of(ages));
            check(ask(&engine, &sql).await, json!([{"payload": newest, "n": 5}]));
        }
        let plan = ask(&engine, &format!("explain analyze {}", newest_of(&all_ages))).await.unwrap().to_string();
        let (_, probed) = plan.split_once(" input_rows=").unwrap();
        let thousands: f64 = probed.split_once(" K").unwrap().0.parse().unwrap();
        assert!(thousands <= (4 * ROWS / 1_000) as f64, "{plan}");
    });
}

#[tokio::test]
async fn a_restricted_reader_also_reads_only_the_newest_hours() {
    let store = filled(100).await;
    let engine = store.engine(Config::default(), None);
    for (logger, rows, reads) in [("sync", 2, 1), ("other", 0, 100)] {
        let reader = crate::Permissions::reader("r", Some(vec![logger.into()]));
        let sql = "select payload from messages order by timestamp desc limit 2";
        let found = engine.query_within(sql, &reader, engine.config().time_max, true).await.unwrap().collect().await;
        assert_eq!((found.unwrap().iter().map(RecordBatch::num_rows).sum(), store.requests().1), (rows, reads));
    }
}
