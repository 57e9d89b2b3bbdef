//! Tests that searches give the same results as a plain scan, whatever the state of the objects and indexes.
//!
//! A search skips rows with the help of indexes and dictionaries, whereas in a *plain scan* DataFusion filters every
//! row.
mod dictionaries;
mod restricted;
mod short_names;
mod skipping;
mod stored_tallies;
mod streams;
mod tallies;
mod typed;
mod users;
mod words;

use super::fake_store::FakeStore;
use super::merged::{compact, keys, store_segment, warehouse};
use super::*;
use crate::tests::permissions::ask_as;
use crate::{Condition, Permissions};
use arrow::array::BooleanArray;
use arrow::datatypes::{DataType, Schema, TimeUnit};
use metlog_catalog::search::embedded;
use metlog_compactor::{Compactor, RowFilter, Settings};
use metlog_model::wire::message::Severity;
use proptest::prelude::Rng;
use proptest::test_runner::{RngAlgorithm, TestRng};
use serde_json::json;
use std::ops::Range;
use std::time::Duration;

const ROWS: usize = 4_500;
const LINES: [&str; 7] = [
    "Failed password for user # from 10.0.#.7",
    "error: 100% of disk_# is full, see C:\\logs\\dead#beef\\all_of_them",
    "Größe überschritten: Straße # ÉCHEC de la connexion 数据库连接失败",
    "the \u{212a}elvin \u{17f}cale stops at # degrees, \u{212a}abc1",
    "cache face#face added\nsecond line of the error",
    "#error#",
    "",
];

fn id(row: usize) -> String {
    format!("{:016x}", (row as u64 + 1).wrapping_mul(0xd6e8_feb8_6659_fd93))
}

fn payload(row: usize) -> String {
    // Vary the lines by block, so that each line is missing from some blocks.
    let line = LINES[(row % 4 + row / 1_024) % LINES.len()].replace('#', &(row % 300).to_string());
    if line.is_empty() { line } else { format!("{line} request={}", id(row)) }
}

fn message(row: usize) -> Message {
    let fields = [
        ("trace", Some(id(row + ROWS))),
        ("status", (!row.is_multiple_of(9)).then(|| ["200", "500", "", "Ünknown"][row % 13 % 4].to_owned())),
        ("ms", (!row.is_multiple_of(5)).then(|| (row % 400).to_string())),
        ("took", (!row.is_multiple_of(7)).then(|| (row as f64 / 7.0 - 100.0).to_string())),
        ("rare", row.is_multiple_of(997).then(|| "yes".to_owned())),
        ("status#2", (row % 50 == 1).then(|| "404".to_owned())),
    ];
    let fields =
        fields.into_iter().filter(|_| !row.is_multiple_of(41)).filter_map(|(key, value)| Some((key.into(), value?)));
    Message {
        timestamp: HOUR.start() + row as i64 * 500_000,
        logger: ["app", "sync"][row % 3 % 2].into(),
        severity: [Severity::INFORMATIONAL, Severity::ERROR, Severity::DEBUG][row / 4 % 3],
        pid: row as _,
        payload: payload(row),
        tokens: vec![format!("t{}", row / 700)],
        fields: fields.collect(),
        ..Message::default()
    }
}

fn batch_of(messages: impl Iterator<Item = Message>) -> RecordBatch {
    let mut rows = MessageRows::default();
    for message in messages {
        rows.push_message(&message, 1);
    }
    rows.finish().unwrap()
}

fn rows(places: impl Iterator<Item = usize>) -> RecordBatch {
    batch_of(places.map(message))
}

/// Returns a store with two indexed objects, whose rows are interleaved.
async fn stored() -> Arc<FakeStore> {
    let store = FakeStore::new(Arc::default());
    for segment in 0..2 {
        store_segment(&store, "b", segment as u64, vec![(Table::Messages, rows((segment..ROWS).step_by(2)))]).await;
    }
    store
}

/// Returns a store with all rows in one object without an index.
async fn unindexed() -> Arc<FakeStore> {
    let store = FakeStore::new(Arc::default());
    put(&*store.inner, &key(Table::Messages, HOUR, "b", 1), &rows(0..ROWS)).await;
    store
}

/// Returns three copies of `intact`, each with a different part of the index damaged.
fn with_damage(intact: &[u8], index: Range<usize>) -> [(&'static str, Vec<u8>); 3] {
    let Range { start, end } = index;
    let middle = start.midpoint(end);
    [("first half", start..middle), ("second half", middle..end - 1_500), ("directory", end - 30..end - 29)].map(
        |(stage, damaged)| {
            let mut bytes = intact.to_vec();
            bytes[damaged].iter_mut().step_by(20).for_each(|byte| *byte ^= 4);
            (stage, bytes)
        },
    )
}

struct Queries(TestRng);

impl Queries {
    fn below(&mut self, end: usize) -> usize {
        self.0.next_u32() as usize % end
    }

    fn pick(&mut self, texts: &[&str]) -> String {
        texts[self.below(texts.len())].to_owned()
    }

    fn substring(&mut self) -> String {
        let text: Vec<char> = payload(self.below(ROWS)).chars().collect();
        let start = self.below(text.len() + 1);
        text[start..].iter().take([3, 6, 17, 30][self.below(4)]).collect()
    }

    fn term(&mut self) -> String {
        let escaped = |text: String| text.replace('\\', r"\\").replace('%', r"\%").replace('_', r"\_");
        match self.below(11) {
            0 => format!("contains(payload, '{}')", self.substring()),
            1 => format!("payload like '%{}%'", escaped(self.substring())),
            2 => format!("payload like '%{}%{}%'", self.substring(), self.substring()),
            3 => format!(
                "payload ilike '%{}%'",
                escaped(self.substring().to_lowercase().to_uppercase().replace("SS", "ß"))
            ),
            4 => format!("fields['trace'] = '{}'", id(ROWS + self.below(ROWS))),
            5 => format!("try_cast(fields['ms'] as double) > {}", self.below(400)),
            6 => format!("array_has(tokens, 't{}')", self.below(8)),
            7 => self.pick(&["logger = 'app'", "timestamp > '2026-03-04T05:20:00Z'", "pid % 2 = 0", "hour = 5"]),
            8 => {
                self.pick(&["severity <= 3", "logger like 's%'", "logger in ('sync', 'x', 'y', 'z')", "type = 'none'"])
            }
            9 => format!("cast(fields['took'] as double) {} {}", self.pick(&["<", ">=", "="]), self.below(700)),
            _ => self.pick(&FIXED),
        }
    }

    fn condition(&mut self) -> String {
        let a = self.term();
        let b = self.term();
        match self.below(6) {
            0 => format!("{a} and {b}"),
            1 => format!("{a} or {b}"),
            2 => format!("not ({a} {} {b})", self.pick(&["and", "or"])),
            _ => a,
        }
    }

    fn query(&mut self, condition: &str) -> String {
        let form = self.pick(&[
            "select count(*) as n from messages where ?",
            "select pid, fields['status'] as s, fields['trace'] as t, dt from messages where ? order by pid",
            "select fields['status'] as s, count(*) as n, count(fields['ms']) as m from messages where ? group by 1 order by 1",
            "select pid, payload, fields['ms'] as m from messages where ? order by timestamp desc limit 7",
            "select payload, severity, pid, fields['took'] as t, fields['ms'] as m from messages where ? order by pid",
            "select p, count(*) as n from (select log_pattern(payload) as p from messages where ?) group by 1 order by 1",
            "select count(*) as n from (select fields from messages where ? limit 1500)",
        ]);
        form.replace('?', condition)
    }
}

const FIXED: [&str; 22] = [
    "payload like '%error%'",
    "payload like '%dead%' or payload like '%face added%'",
    "payload like 'Failed%user%' or payload like '%request=_0%'",
    r"payload like '%100\% of disk\_%' and payload like '%C:\\logs\\dead1%'",
    "payload ilike '%THE KELVIN SCALE STOPS%' and payload ilike '%kabc%'",
    "payload ilike '%GRÖßE ÜBERSCHRITTEN%échec de la connexion%'",
    "payload not like '%连接%' and payload != ''",
    "payload ~ 'password for user 1'",
    "fields['status'] = '500'",
    "fields['status'] = '' or fields['status'] = '404'",
    "fields['status'] != '200'",
    "fields['status'] is null",
    "coalesce(fields['absent'], 'x') = 'x' and fields['rare'] in ('yes', 'a', 'b', 'c')",
    "array_has(attribute_values(fields, 'status'), '404')",
    "cast(fields['ms'] as int) between 10 and 20",
    "fields['ms'] < fields['status']",
    "logger = 'sync' and severity <= 3 and payload like '%error%'",
    "not (try_cast(fields['took'] as double) > 0 or logger = 'app')",
    "cast(fields['ms'] as double) >= 399 or cast(fields['took'] as double) < -99.8",
    "cast(fields['ms'] as double) > 399",
    "log_pattern(payload) like 'Failed%<*>' or log_pattern(logger) = 'sync'",
    "cast(fields['took'] as double) <= -99.85714285714286",
];

struct Erased(Condition);

impl RowFilter for Erased {
    fn matches(&self, rows: &RecordBatch) -> Result<BooleanArray, ArrowError> {
        Ok(self.0.evaluate(rows).unwrap())
    }
}

/// A query prefix that gives a plain scan. No condition is pushed below a limit, so DataFusion alone filters the rows.
const UNSEARCHED: &str = "with messages as (select * from public.messages limit 1000000)";

#[tokio::test]
async fn no_condition_reaches_a_plain_scan() {
    let plain = engine(&Arc::default(), Some(FakeHot::new(0, vec![rows(0..10)])));
    let sql = "select pid from messages where payload like '%error%' and timestamp > '2026-03-04T05:00:01Z'";
    for (start, has_filters) in [("", true), (UNSEARCHED, false)] {
        let plan = ask(&plain, &format!("explain {start} {sql}")).await.unwrap().to_string();
        assert_eq!(plan.contains("_filters="), has_filters, "{plan}");
    }
}

/// Checks that `queries` give the same results on the store as on a plain scan of a listener that holds `rows`.
async fn compare(store: &Arc<FakeStore>, rows: RecordBatch, queries: &[String], stage: &str) {
    let plain = engine(&Arc::default(), Some(FakeHot::new(0, vec![rows])));
    let engine = store.engine(Config::default(), None);
    let users = [Permissions::reader("ann", Some(vec!["sync".into()])), Permissions::everything()];
    for (at, sql) in queries.iter().enumerate() {
        let user = &users[usize::from(at % 8 != 7 || at < FIXED.len())];
        let expected = ask_as(user, &plain, &format!("{UNSEARCHED} {sql}")).await.unwrap();
        assert!(ask_as(user, &engine, sql).await.unwrap() == expected, "{stage}: {sql}");
    }
}

fn queries(seed: u8, fixed: &[&str], random: usize) -> Vec<String> {
    let mut queries = Queries(TestRng::from_seed(RngAlgorithm::ChaCha, &[seed; 32]));
    let random: Vec<String> = (0..random).map(|_| queries.condition()).collect();
    fixed.iter().copied().chain(random.iter().map(String::as_str)).map(|condition| queries.query(condition)).collect()
}

fn random_count() -> usize {
    random_cases(6, 6)
}

#[tokio::test]
async fn unmerged_objects_give_the_results_of_a_plain_scan() {
    compare(&stored().await, rows(0..ROWS), &queries(1, &FIXED, random_count()), "as the sink writes").await;
    compare(&unindexed().await, rows(0..ROWS), &queries(9, &FIXED, 0), "without an index").await;
    let store = FakeStore::new(Arc::default());
    let layout = WriterProperties::builder()
        .set_max_row_group_row_count(Some(2_000))
        .set_dictionary_page_size_limit(9_000)
        .set_write_batch_size(100)
        .set_data_page_row_count_limit(300);
    put_as(&*store.inner, &key(Table::Messages, HOUR, "b", 1), &rows(0..ROWS), layout.build()).await;
    compare(&store, rows(0..ROWS), &queries(2, &FIXED, 0), "in small pages").await;
}

#[tokio::test]
async fn indexed_objects_give_the_results_of_a_plain_scan() {
    let store = stored().await;
    compact(&store, 0, None).await;
    compare(&store, rows(0..ROWS), &queries(3, &FIXED, 2 * random_count()), "indexed").await;
}

#[tokio::test]
async fn columns_of_the_index_line_up_with_candidates_in_later_blocks() {
    let store = stored().await;
    compact(&store, 0, None).await;
    let trace = id(ROWS + 3_001);
    let queries = [
        // The second condition is left to DataFusion.
        "select pid, fields['ms'] as m from messages where array_has(tokens, 't3') and pid % 2 = 0 order by pid".into(),
        format!("select pid from messages where fields['trace'] = '{trace}' and cast(fields['took'] as double) > 328"),
    ];
    compare(&store, rows(0..ROWS), &queries, "later blocks").await;
}

#[tokio::test]
async fn damaged_section_changes_no_result() {
    let store = FakeStore::new(Arc::default());
    store_segment(&store, "b", 0, vec![(Table::Messages, rows(0..ROWS))]).await;
    let path = Path::from(keys(&store, "messages").await.remove(0));
    let object = store.inner.get(&path).await.unwrap().bytes().await.unwrap();
    let footer = parquet::file::metadata::ParquetMetaDataReader::new().parse_and_finish(&object).unwrap();
    let section = embedded::places(&footer).remove(0).unwrap().section;
    // Remove the checksums. Such a small object is fetched whole, so any damage would make the whole object unreadable.
    let object = metlog_store::checksum::without_checksums(&object);
    let queries = queries(4, &[FIXED[0], FIXED[4], FIXED[8]], 3);
    for (stage, bytes) in with_damage(&object, section.start as usize..section.end as usize) {
        store.inner.put(&path, bytes.into()).await.unwrap();
        compare(&store, rows(0..ROWS), &queries, stage).await;
    }
    // Simulate another program that rewrote the object with other rows, but kept the footer's key-value metadata.
    let layout =
        WriterProperties::builder().set_key_value_metadata(footer.file_metadata().key_value_metadata().cloned());
    put_as(&*store.inner, path.as_ref(), &rows(1..ROWS + 1), layout.build()).await;
    compare(&store, rows(1..ROWS + 1), &queries, "rewritten").await;
}

#[tokio::test]
async fn erased_rows_leave_the_index_of_a_replacement() {
    let store = stored().await;
    let replace_after = Some(Duration::from_secs(3_600));
    compact(&store, 8, replace_after).await;
    assert_eq!(keys(&store, "messages").await.len(), 1);
    let erased = Erased(Condition::new(Table::Messages, "pid % 7 = 3").unwrap());
    Compactor::new(warehouse(&store), Settings::default()).erase(Table::Messages, &erased).await.unwrap();
    let left = rows((0..ROWS).filter(|row| row % 7 != 3));
    let queries = queries(5, &[FIXED[0], FIXED[8], FIXED[14]], 3);
    for _ in 0..2 {
        compare(&store, left.clone(), &queries, "erased").await;
        assert_eq!(skipping::counter(&store.engine(Config::default(), None), &queries[1], "search_indexes").await, 1);
        compact(&store, 9, replace_after).await;
    }
}

#[tokio::test]
async fn cast_fails_only_for_rows_that_other_conditions_keep() {
    let store = stored().await;
    for _ in 0..2 {
        let engine = store.engine(Config::default(), None);
        let count = |condition| {
            format!("select count(*) > 0 as any from messages where {condition} cast(fields['status'] as int) > 300")
        };
        check(ask(&engine, &count("fields['status'] like '_00' and")).await, json!([{"any": true}]));
        assert!(ask(&engine, &count("")).await.unwrap_err().message.contains("found in messages where"));
        compact(&store, 0, None).await;
    }
}

#[tokio::test]
async fn times_in_another_unit_are_converted() {
    let store = FakeStore::new(Arc::default());
    let rows = rows(0..10);
    let in_nanos = DataType::Timestamp(TimeUnit::Nanosecond, None);
    let mut fields = rows.schema().fields().to_vec();
    let mut columns = rows.columns().to_vec();
    columns[0] = arrow::compute::cast(&columns[0], &in_nanos).unwrap();
    fields[0] = Arc::new(fields[0].as_ref().clone().with_data_type(in_nanos));
    let foreign = RecordBatch::try_new(Arc::new(Schema::new(fields)), columns).unwrap();
    put(&*store.inner, &key(Table::Messages, HOUR, "b", 1), &foreign).await;
    // Taken for microseconds, the footer's times would lie outside this range.
    let in_range = "timestamp between '2000-01-01' and '2100-01-01'";
    let conditions = ["logger = 'app'".to_owned(), format!("{in_range} and fields['status'] = '500'")];
    let queries = conditions.map(|condition| format!("select timestamp from messages where {condition} order by 1"));
    compare(&store, rows, &queries, "nanoseconds").await;
}
