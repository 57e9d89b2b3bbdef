//! Tests queries that exceed their memory limit. Such a query either spills and gives the same result, or says why it
//! cannot.
mod groups;
mod joins;
mod results;

use super::*;
use crate::{ErrorKind, Spill};
use serde_json::json;
use tempfile::TempDir;

const MEMORY_BYTES: usize = 4 << 20;

/// The number of messages in the store, whose payloads total about 12 MB.
const ROWS: usize = 40_000;

/// A SQL expression that extracts a message's number from the payload.
const N: &str = "cast(substr(payload, 1, 6) as bigint)";

/// Returns one message per number, with the number in the payload and in the field `n`. The field `group` is the number
/// modulo 3, and is missing instead of 0.
fn numbered(numbers: impl Iterator<Item = usize>, payload_bytes: usize) -> RecordBatch {
    let mut rows = MessageRows::default();
    for n in numbers {
        let mut fields = vec![("n".into(), n.to_string())];
        fields.extend((n % 3 > 0).then(|| ("group".into(), (n % 3).to_string())));
        let payload = format!("{n:06}{}", "x".repeat(payload_bytes - 6));
        let message = Message { timestamp: HOUR.start() + n as i64, payload, fields, ..Message::default() };
        rows.push_message(&message, HOUR.start());
    }
    rows.finish().unwrap()
}

/// Returns a store with ten objects, which hold each number below `rows` once, in shuffled order.
async fn store(rows: usize, payload_bytes: usize) -> Arc<InMemory> {
    let store = Arc::new(InMemory::new());
    for object in 0..10 {
        let numbers = (object..rows).step_by(10).map(|at| at * 7_919 % rows);
        put(&*store, &key(Table::Messages, HOUR, "b", object as u64), &numbered(numbers, payload_bytes)).await;
    }
    store
}

fn small(store: &Arc<InMemory>, spill: Option<Spill>) -> Engine {
    let config = Config { memory_bytes: MEMORY_BYTES, time_max: HANG_TIMEOUT, ..Config::default() };
    engine_with(config, store, None).with_spill(spill)
}

fn spill(folder: &TempDir) -> Option<Spill> {
    Some(Spill::new(folder.path().to_owned(), 1 << 30, 0))
}

/// Checks that each query fails without a disk, and has the expected result with one.
async fn check_spilled(cases: &[(String, Value)]) {
    let store = store(ROWS, 300).await;
    let folder = tempfile::tempdir().unwrap();
    for (sql, expected) in cases {
        let error = ask(&small(&store, None), sql).await.expect_err(sql);
        assert!(error.kind == ErrorKind::Limit && error.message.contains("`query.memory` (4MiB)"), "{sql}: {error}");
        assert_eq!(ask(&small(&store, spill(&folder)), sql).await.as_ref(), Ok(expected), "{sql}");
    }
}

/// Returns the numbers in a result's column `payload`, in order, and the size of the largest batch in bytes.
async fn numbers(engine: &Engine, sql: &str, folder: &TempDir) -> (Vec<usize>, usize) {
    let mut result = engine.query(sql).await.unwrap();
    let mut numbers = Vec::new();
    let mut bytes_max = 0;
    while let Some(batch) = result.next().await {
        let batch = batch.unwrap();
        let payloads = arrow::array::as_string_array(batch.column_by_name("payload").unwrap());
        numbers.extend(payloads.iter().map(|payload| payload.unwrap()[..6].parse::<usize>().unwrap()));
        bytes_max = bytes_max.max(crate::output::batch_bytes(&batch));
        assert_eq!(folder.path().read_dir().unwrap().count(), 0, "a spill file has a name");
    }
    (numbers, bytes_max)
}

#[tokio::test(flavor = "multi_thread")]
async fn sorts_spill() {
    let folder = tempfile::tempdir().unwrap();
    let engine = small(&store(ROWS, 300).await, spill(&folder));
    let (all, _) = numbers(&engine, "select * from messages order by timestamp", &folder).await;
    assert!(all.into_iter().eq(0..ROWS));
    let (newest, _) =
        numbers(&engine, "select * from messages order by timestamp desc limit 30000 offset 5", &folder).await;
    assert!(newest.into_iter().eq((0..ROWS - 5).rev().take(30_000)));
}

#[tokio::test(flavor = "multi_thread")]
async fn groups_and_distinct_counts_spill() {
    let groups = "select payload, count(*) as n from (select payload from messages union all \
                  select payload from messages where fields['n'] = '77') group by 1 order by 2 desc, 1 limit 2";
    let several = "count(distinct payload) as texts, count(*) as n, count(distinct fields['group']) as groups";
    let nullable = "select nullif(value, 9) from range(5)";
    let of_group = |group: Value, n: usize, groups: u8| json!({"g": group, "texts": n, "n": n, "groups": groups});
    check_spilled(&[
        (
            format!("select {N} as id, n from ({groups}) order by n desc"),
            json!([{"id": 77, "n": 2}, {"id": 0, "n": 1}]),
        ),
        ("select count(distinct payload) as n from messages".into(), json!([{"n": ROWS}])),
        (
            "select count(distinct payload) filter (where fields['group'] is not null) as n from messages".into(),
            json!([{"n": 26_666}]),
        ),
        (
            "select hashed_distinct(text_hash(n) + i) as n \
             from (select fields['n'] as n, unnest([0, 1, 2, 3, 4, 5, 6, 7, 8, 9]) as i from messages)"
                .into(),
            json!([{"n": 10 * ROWS}]),
        ),
        (format!("select {several} from messages"), json!([{"texts": ROWS, "n": ROWS, "groups": 2}])),
        (
            format!("select {several} from messages where fields['n']::int not in ({nullable})"),
            json!([{"texts": ROWS - 5, "n": ROWS - 5, "groups": 2}]),
        ),
        (
            format!("select fields['group'] as g, {several} from messages group by 1 order by 1"),
            json!([of_group(json!("1"), 13_333, 1), of_group(json!("2"), 13_333, 1), of_group(Value::Null, 13_334, 0)]),
        ),
    ])
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn windows_stream_or_spill() {
    let last = "select payload, row_number() over (partition by fields['group'] order by timestamp desc) as r";
    let shares = "select payload, count(*) over (partition by fields['group']) as peers, count(*) over () as total";
    let running = "select payload, count(*) over (order by payload) as so_far from messages";
    check_spilled(&[
        (
            format!("select {N} as n from ({last} from messages) where r = 1 order by 1"),
            json!([{"n": 39_997}, {"n": 39_998}, {"n": 39_999}]),
        ),
        (
            format!("select peers, total, count(*) as n, max({N}) as last from ({shares} from messages) group by 1, 2 order by 1"),
            json!([
                {"peers": 13_333, "total": ROWS, "n": 26_666, "last": 39_998},
                {"peers": 13_334, "total": ROWS, "n": 13_334, "last": 39_999},
            ]),
        ),
        (
            format!("select {N} as n, peers from ({last}, count(*) over (partition by fields['group']) as peers from messages) where r = 1 order by 1"),
            json!([{"n": 39_997, "peers": 13_333}, {"n": 39_998, "peers": 13_333}, {"n": 39_999, "peers": 13_334}]),
        ),
        (
            format!("select min(total) as n, count(payload) as texts from (select payload, sum(s) over () as total from (select payload, sum({N}) as s from messages group by 1))"),
            json!([{"n": ROWS * (ROWS - 1) / 2, "texts": ROWS}]),
        ),
        (format!("select count(*) as n from ({running}) where so_far = {N} + 1"), json!([{"n": ROWS}])),
    ])
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shared_step_spills_and_holds_only_the_columns_that_are_read() {
    let step = "with s as (select *, random() as r from messages)";
    let twice =
        |value: &str| format!("{step} select (select {value} from s) = (select {value} from s where r < 2) as same");
    check_spilled(&[(twice("max(r) + sum(length(payload))"), json!([{"same": true}]))]).await;
    check(ask(&small(&store(ROWS, 300).await, None), &twice("max(r)")).await, json!([{"same": true}]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_join_spills_although_the_other_side_of_its_union_is_ready_first() {
    let folder = tempfile::tempdir().unwrap();
    let engine = small(&store(ROWS, 300).await, spill(&folder));
    let sql = "select 1 as n union all select count(*) from messages a join messages b on a.payload = b.payload";
    let rows = ask(&engine, sql).await.unwrap();
    assert!(rows == json!([{"n": 1}, {"n": ROWS}]) || rows == json!([{"n": ROWS}, {"n": 1}]), "{rows}");
}

#[tokio::test(flavor = "multi_thread")]
async fn batches_of_long_rows_have_few_of_them() {
    let folder = tempfile::tempdir().unwrap();
    // Each object has 5 MB.
    let engine = small(&store(1_000, 50_000).await, spill(&folder));
    let (newest, _) = numbers(&engine, "select * from messages order by timestamp desc limit 100", &folder).await;
    assert!(newest.into_iter().eq((900..1_000).rev()));
    for sql in ["select payload from messages", "select payload from messages order by timestamp"] {
        let (all, bytes_max) = numbers(&engine, sql, &folder).await;
        assert!(all.len() == 1_000 && bytes_max < MEMORY_BYTES / 4, "{sql}: {} rows, {bytes_max} bytes", all.len());
    }
}

/// The short rows are returned first, so the query cannot start again with smaller batches.
#[tokio::test(flavor = "multi_thread")]
async fn a_row_group_of_long_rows_is_decoded_in_parts() {
    let short = numbered(0..2_000, 10);
    let long = numbered(2_000..2_200, 50_000);
    let rows = arrow::compute::concat_batches(&short.schema(), [&short, &long]).unwrap();
    let layout = WriterProperties::builder().set_max_row_group_row_count(Some(2_000)).build();
    let store = Arc::new(InMemory::new());
    put_as(&*store, &key(Table::Messages, HOUR, "b", 0), &rows, layout).await;
    let folder = tempfile::tempdir().unwrap();
    let (all, bytes_max) = numbers(&small(&store, spill(&folder)), "select payload from messages", &folder).await;
    assert_eq!(all.len(), 2_200);
    assert!(bytes_max < MEMORY_BYTES / 2, "{bytes_max} bytes");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_query_that_cannot_spill_says_why() {
    let store = store(ROWS, 300).await;
    let folder = tempfile::tempdir().unwrap();
    let there = || folder.path().to_owned();
    for (spill, expected) in [
        (Spill::new(there(), 1 << 20, 0), "`query.spill_max` (1MiB)"),
        (Spill::new(there(), 0, 0), "`query.spill_max` (0B)"),
        (Spill::new(there(), 1 << 30, 1 << 60), "is kept for `journal.budget`"),
        (Spill::new(there().join("missing"), 1 << 30, 0), "set `query.spill_directory` to a writable directory"),
    ] {
        let engine = small(&store, Some(spill));
        let error = ask(&engine, "select count(distinct payload) from messages").await.unwrap_err();
        assert_eq!(error.kind, ErrorKind::Limit, "{error}");
        assert!(error.message.contains(expected) && error.message.contains("`query.memory` (4MiB)"), "{error}");
        check(ask(&engine, "select count(distinct fields['group']) as n from messages").await, json!([{"n": 2}]));
    }
}

#[tokio::test(start_paused = true)]
async fn an_export_has_time_for_as_long_as_it_makes_progress() {
    let time_max = Duration::from_secs(30);
    let engine = engine_with(Config { time_max, ..Config::default() }, &Arc::new(InMemory::new()), None);
    let mut export = engine.query("select * from range(300000)").await.unwrap().into_export();
    let mut rows = 0;
    while let Some(batch) = export.next().await {
        rows += batch.unwrap().num_rows();
        tokio::time::advance(time_max).await;
    }
    assert_eq!(rows, 300_000);
    tokio::time::resume();
    let config = Config { time_max: Duration::from_millis(100), ..Config::default() };
    let engine = engine_with(config, &Arc::new(InMemory::new()), None);
    let endless = "with recursive r as (select 1 as n union all select n + 1 from r) select * from r where n < 0";
    let error = async { engine.query(endless).await?.into_export().collect().await }.await.unwrap_err();
    assert!(error.kind == ErrorKind::Timeout && error.message.contains("100ms (`query.time_max`)"), "{error}");
}

/// Each request takes 20 ms, and the small memory lets few of the ten objects be read at once.
#[tokio::test(start_paused = true)]
async fn an_export_has_time_for_as_long_as_it_reads() {
    use super::fake_store::{Behavior, FakeStore};
    let store = FakeStore::new(store(ROWS, 300).await);
    *store.reading.lock() = Behavior::Slow;
    let config = Config { memory_bytes: MEMORY_BYTES, time_max: Duration::from_millis(90), ..Config::default() };
    let export = async |sql: &str| store.engine(config.clone(), None).query(sql).await?.into_export().collect().await;
    let rare = "from messages where reverse(payload) like '%770000'";
    let rows = export(&format!("select payload {rare}")).await.unwrap();
    assert_eq!(rows.iter().map(RecordBatch::num_rows).sum::<usize>(), 1);
    assert_eq!(export(&format!("select count(*) {rare}")).await.unwrap_err().kind, ErrorKind::Timeout);
}
