//! Tests that counts over busy hours equal the counts from the rows, although the hours' objects are not opened.
use super::fake_store::{Behavior, FakeStore};
use super::merged::{compact, keys, store_segment, warehouse};
use super::rollups::rows;
use super::store_outage::lenient;
use super::*;
use crate::Permissions;
use arrow::array::{AsArray, BooleanArray};
use arrow::datatypes::Int64Type;
use metlog_compactor::{Compactor, RowFilter, Settings};
use metlog_model::object_path::MERGED;
use metlog_model::time::MINUTE;
use metlog_model::wire::message::Severity;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::json;

/// Three hours of one day, and one of the next.
const HOURS: [Hour; 4] = [HOUR, Hour(HOUR.0 + 1), Hour(HOUR.0 + 2), Hour(HOUR.0 + 24)];
/// The number of objects per hour. Each object covers three minutes.
const OBJECTS: i64 = 20;

fn random_message(start: i64, has_tokens: bool, random: &mut StdRng) -> Message {
    let mut one_of = |values: &[&str]| values[random.random_range(0..values.len())].to_owned();
    let tokens = [one_of(&["", "login", "pay"]), one_of(&["", "login"])];
    Message {
        r#type: one_of(&["log", "event"]),
        logger: one_of(&["shop", "bank"]),
        hostname: one_of(&["h1", "h2"]),
        fields: vec![(one_of(&["service.name", "user"]), one_of(&["shop", "cart"]))],
        tokens: tokens.into_iter().filter(|token| has_tokens && !token.is_empty()).collect(),
        severity: [Severity::ERROR, Severity::INFORMATIONAL][random.random_range(0..2)],
        timestamp: start + random.random_range(0..3 * MINUTE),
        payload: format!("{:x} {:x}", random.random::<u128>(), random.random::<u128>()),
        ..Message::default()
    }
}

/// Returns a store with busy hours, and all its messages. The objects have the names of merged objects, so that the
/// compactor does not merge them although they are small. The first two objects have a search index, and only one of
/// the two has tokens.
async fn busy_hours() -> (Arc<FakeStore>, Vec<Message>) {
    let store = FakeStore::new(Arc::default());
    let mut random = StdRng::seed_from_u64(1);
    let mut all = Vec::new();
    let starts = HOURS.into_iter().flat_map(|hour| (0..OBJECTS).map(move |nth| hour.start() + nth * 3 * MINUTE));
    for (segment, start) in (1..).zip(starts) {
        let mut batch = MessageRows::default();
        for _ in 0..if segment <= 2 { 2_500 } else { 5 } {
            let message = random_message(start, segment > 1, &mut random);
            batch.push_message(&message, start);
            all.push(message);
        }
        store_segment(&store, MERGED, segment, vec![(Table::Messages, batch.finish().unwrap())]).await;
    }
    compact(&store, 0, None).await;
    (store, all)
}

async fn tally_keys(store: &FakeStore) -> Vec<String> {
    let mut tallies = Vec::new();
    for key in keys(store, "merged").await {
        let content = store.inner.get(&key.as_str().into()).await.unwrap().bytes().await.unwrap();
        tallies.extend(content.windows(8).any(|it| it == b"grouping").then_some(key));
    }
    tallies
}

/// Makes all objects with rows unreadable.
async fn archive_rows(store: &FakeStore) {
    let tallies = tally_keys(store).await;
    let all = [keys(store, "messages").await, keys(store, "merged").await].concat();
    let others = all.into_iter().filter(|key| !tallies.contains(key));
    store.reading_of.lock().extend(others.map(|key| (key, Behavior::Archived)));
}

/// Rewrites a query to read the rows. The added limit keeps the optimiser from substituting counts.
fn from_rows(sql: &str) -> String {
    sql.replace("from messages", "from (select * from messages limit 100000) messages")
}

const COUNTED: [&str; 11] = [
    "select count(*) from messages where ?",
    "select dt, hour, count(*) from messages where ? group by 1, 2",
    "select time_bucket(interval '12 hours', timestamp), severity, count(*) from messages where ? group by 1, 2",
    "select date_bin(interval '5 minutes', timestamp), count(*) filter (where severity < 4) \
     from messages where ? group by 1",
    "select service_of(logger, fields['service.name']), count(*) from messages where ? group by 1 \
     order by 2 desc limit 9",
    "select type, logger, severity, hostname, count(*) from messages where ? group by 1, 2, 3, 4 limit 5000",
    "select token, count(*) from (select unnest(tokens) as token from messages where ? and type = 'log') group by 1",
    "select count(*) from (select unnest(tokens) from messages where ?)",
    "select count(distinct logger) from messages where ? and cast(substr(hostname, 2) as int) = 1",
    "select count(*) from messages where ? and logger = 'nobody'",
    "select (select count(*) from messages where ? and fields['service.name'] is null) as n",
];

const READ: [&str; 4] = [
    "select fields['user'], count(*) from messages where ? group by 1",
    "select hostname, date_trunc('minute', timestamp), count(*) from messages where ? group by 1, 2",
    "select count(fields['service.name']), max(timestamp) from messages where ?",
    "select payload from messages where ? order by timestamp desc limit 12",
];

const WHOLE_HOURS: [&str; 2] = ["true", "timestamp >= '2026-03-04T05:00:00Z' and hour != 6"];
const CUT_HOURS: [&str; 2] = [
    "timestamp > '2026-03-04T05:04:30Z' and timestamp <= '2026-03-05T05:31:00Z'",
    "timestamp >= '2026-03-04T05:01:00Z' and timestamp < '2026-03-04T05:11:00Z'",
];

#[tokio::test]
async fn whole_hours_are_counted_without_their_objects() {
    let (store, _) = busy_hours().await;
    assert_eq!(tally_keys(&store).await.len(), HOURS.len() + 1);
    let engine = store.engine(Config::default(), None);
    let mut expected = Vec::new();
    for sql in COUNTED.iter().flat_map(|sql| WHOLE_HOURS.map(|times| sql.replace('?', times))) {
        expected.push((rows(&engine, &from_rows(&sql)).await.unwrap(), sql));
    }
    archive_rows(&store).await;
    let engine = store.engine(Config::default(), None);
    for (expected, sql) in expected {
        assert_eq!(rows(&engine, &sql).await, Ok(expected), "{sql}");
    }
}

#[tokio::test]
async fn cut_hours_and_late_and_hot_rows_count_once() {
    let (store, _) = busy_hours().await;
    store_segment(&store, "b", 1, vec![(Table::Messages, messages(HOURS[1], &["late"]))]).await;
    let engine = store.engine(Config::default(), Some(FakeHot::new(1, vec![messages(HOURS[2], &["hot"])])));
    for sql in COUNTED.iter().chain(&READ).flat_map(|sql| CUT_HOURS.map(|times| sql.replace('?', times))) {
        assert_eq!(rows(&engine, &sql).await, Ok(rows(&engine, &from_rows(&sql)).await.unwrap()), "{sql}");
    }
    let added = "select count(*) as n from messages where logger = 'sync'";
    check(ask(&engine, added).await, json!([{"n": 2}]));
}

#[tokio::test]
async fn a_short_range_opens_only_the_objects_of_its_minutes() {
    let (store, _) = busy_hours().await;
    let engine = store.engine(Config::default(), None);
    let range = "timestamp >= '2026-03-04T06:30:00Z' and timestamp < '2026-03-04T06:36:00Z'";
    check(ask(&engine, &format!("select count(*) as n from messages where {range}")).await, json!([{"n": 10}]));
    store.requests();
    assert_eq!(rows(&engine, &format!("select payload from messages where {range}")).await.unwrap().len(), 10);
    assert_eq!(store.requests().1, 2);
}

#[tokio::test]
async fn a_restricted_reader_counts_only_their_rows() {
    let (store, all) = busy_hours().await;
    archive_rows(&store).await;
    let engine = store.engine(Config::default(), None);
    let reader = Permissions::reader("ann", Some(vec!["shop".into()]));
    let is_visible = |it: &&Message| it.logger == "shop" || it.fields[0] == ("service.name".into(), "shop".into());
    let visible = all.iter().filter(is_visible);
    let tokens: usize = visible.clone().map(|it| it.tokens.len()).sum();
    for (sql, expected) in [(COUNTED[0], visible.count()), (COUNTED[7], tokens)] {
        let sql = sql.replace('?', "timestamp >= '2026-03-04T05:00:00Z'");
        let batches = engine.query_within(&sql, &reader, HANG_TIMEOUT, true).await.unwrap().collect().await.unwrap();
        assert_eq!(batches[0].column(0).as_primitive::<Int64Type>().value(0), expected as i64, "{sql}");
    }
}

const OF_BANK: &str = "select count(*) as n from messages where logger = 'bank'";

#[tokio::test]
async fn an_unreadable_tally_gives_way_to_the_rows() {
    let (store, all) = busy_hours().await;
    let expected = Ok((json!([{"n": all.iter().filter(|it| it.logger == "bank").count()}]), None));
    let tallies = Vec::from_iter(tally_keys(&store).await.into_iter().map(Path::from));
    for path in &tallies {
        let size = store.inner.head(path).await.unwrap().size as usize;
        store.inner.put(path, vec![0_u8; size].into()).await.unwrap();
    }
    assert_eq!(lenient(&store.engine(Config::default(), None), OF_BANK).await, expected);
    for path in &tallies {
        store.inner.delete(path).await.unwrap();
    }
    assert_eq!(lenient(&store.engine(Config::default(), None), OF_BANK).await, expected);
    compact(&store, 0, None).await;
    archive_rows(&store).await;
    assert_eq!(lenient(&store.engine(Config::default(), None), OF_BANK).await, expected);
}

#[tokio::test]
async fn a_lost_object_makes_counts_partial_after_the_next_pass() {
    let (store, mut left) = busy_hours().await;
    let of_hour = keys(&store, "messages/dt=2026-03-04/hour=06").await;
    store.inner.delete(&of_hour[0].as_str().into()).await.unwrap();
    left.retain(|it| !(HOURS[1].start()..HOURS[1].start() + 3 * MINUTE).contains(&it.timestamp));
    let of_bank = left.iter().filter(|it| it.logger == "bank").count();
    compact(&store, 0, None).await;
    for (sql, expected) in [(OF_BANK, of_bank), ("select count(*) as n from messages", left.len())] {
        let (counted, partial) = lenient(&store.engine(Config::default(), None), sql).await.unwrap();
        assert_eq!((counted, partial.is_some()), (json!([{"n": expected}]), true), "{sql}");
    }
}

struct Bank;

impl RowFilter for Bank {
    fn matches(&self, rows: &RecordBatch) -> Result<BooleanArray, ArrowError> {
        Ok(rows["logger"].as_string::<i32>().iter().map(|logger| Some(logger == Some("bank"))).collect())
    }
}

#[tokio::test]
async fn erased_rows_leave_the_counts_and_the_tallies() {
    let (store, all) = busy_hours().await;
    let engine = store.engine(Config::default(), None);
    let count = "select count(*) as n from messages";
    check(ask(&engine, count).await, json!([{"n": all.len()}]));
    let report = Compactor::new(warehouse(&store), Settings::default()).erase(Table::Messages, &Bank).await.unwrap();
    assert!(report.errors.is_empty(), "{report:?}");
    assert_eq!(tally_keys(&store).await, Vec::<String>::new());
    for _ in 0..2 {
        check(ask(&engine, OF_BANK).await, json!([{"n": 0}]));
        check(ask(&engine, count).await, json!([{"n": all.iter().filter(|it| it.logger != "bank").count()}]));
        compact(&store, 0, None).await;
    }
}
