//! Tests that the index's column of users gives the same results as a plain scan, and keeps nothing of an erased user.
use super::skipping::with_index_alone;
use super::*;
use std::io::Read;

/// The number of rows in each of the two unmerged objects. Nearly every row has a different user.
const SEGMENT_ROWS: usize = 5_000;
const USERS: usize = 9_000;
const ZSTD_MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];

/// Returns a user name so long and random that the index column is larger than the pages of most other fields.
fn user(row: usize) -> String {
    String::from_iter((1..=5).map(|part| id((row % USERS + 1) * (part * USERS + 1))))
}

fn events(places: impl Iterator<Item = usize>) -> RecordBatch {
    batch_of(places.map(|row| {
        let mut fields = vec![("user_id".into(), (row % USERS).to_string()), ("plan".into(), (row % 3).to_string())];
        fields.extend((row % 50 != 1).then(|| ("user".into(), if row % 50 == 2 { String::new() } else { user(row) })));
        Message { timestamp: HOUR.start() + row as i64, pid: row as _, fields, ..Message::default() }
    }))
}

async fn originals() -> Arc<FakeStore> {
    let store = FakeStore::new(Arc::default());
    for segment in 0..2 {
        let rows = events(segment * SEGMENT_ROWS..(segment + 1) * SEGMENT_ROWS);
        store_segment(&store, "b", segment as u64, vec![(Table::Messages, rows)]).await;
    }
    store
}

/// Returns queries that need only fields. The first two read users as the web UI's charts do.
fn queries_of_fields() -> Vec<String> {
    let who = "text_hash(nullif(fields['user'], ''))";
    vec![
        format!("select fields['plan'] as p, hashed_distinct({who}) as n from messages group by 1 order by 1"),
        format!("select {who} as who, count(*) as n from messages group by 1 order by 2 desc, 1 limit 9"),
        "select count(distinct fields['user']) as users, count(fields['user']) as n from messages".to_owned(),
        "select fields['user_id'] as u from messages where cast(fields['user_id'] as double) < 4 order by 1".to_owned(),
    ]
}

async fn objects(store: &FakeStore) -> Vec<(String, bytes::Bytes)> {
    let mut objects = Vec::new();
    for key in keys(store, "").await {
        let bytes = store.inner.get(&Path::from(key.as_str())).await.unwrap().bytes().await.unwrap();
        objects.push((key, bytes));
    }
    objects
}

/// Returns true if `text` occurs in `bytes`, either directly or inside a zstd frame.
fn has_text(bytes: &[u8], text: &str) -> bool {
    let contains = |content: &[u8]| memchr::memmem::find(content, text.as_bytes()).is_some();
    let is_in_frame = |start: usize| {
        let mut content = Vec::new();
        // Ignore errors, because other bytes may look like the start of a frame.
        _ = zstd::Decoder::with_buffer(&bytes[start..]).unwrap().single_frame().read_to_end(&mut content);
        contains(&content)
    };
    contains(bytes) || memchr::memmem::find_iter(bytes, &ZSTD_MAGIC).any(is_in_frame)
}

/// Counts the index sections, in all objects of `messages`, that contain `text`.
async fn sections_with(store: &FakeStore, text: &str) -> usize {
    let mut count = 0;
    for (_, object) in objects(store).await.iter().filter(|(key, _)| key.starts_with("messages/")) {
        let footer = parquet::file::metadata::ParquetMetaDataReader::new().parse_and_finish(object).unwrap();
        for place in embedded::places(&footer).into_iter().flatten() {
            count += usize::from(has_text(&object[place.section.start as usize..place.section.end as usize], text));
        }
    }
    count
}

#[tokio::test]
async fn users_are_read_without_a_page() {
    let store = with_index_alone(events(0..SEGMENT_ROWS)).await;
    compare(&store, events(0..SEGMENT_ROWS), &queries_of_fields(), "from the index alone").await;
}

#[tokio::test]
async fn erased_user_leaves_no_byte_in_originals_or_merged_objects() {
    let erased_row = 3_333;
    let erased = user(erased_row);
    let mut queries = queries_of_fields();
    for name in [&erased, &user(7)] {
        queries.push(format!("select pid from messages where fields['user'] = '{name}' order by pid"));
    }
    for is_merged in [false, true] {
        let store = originals().await;
        if is_merged {
            compact(&store, 8, Some(Duration::from_secs(3_600))).await;
            assert_eq!(keys(&store, "messages").await.len(), 1);
        }
        assert_eq!(sections_with(&store, &erased).await, 1);
        compare(&store, events(0..2 * SEGMENT_ROWS), &queries, "before the erasure").await;
        let condition = Erased(Condition::new(Table::Messages, &format!("fields['user'] = '{erased}'")).unwrap());
        Compactor::new(warehouse(&store), Settings::default()).erase(Table::Messages, &condition).await.unwrap();
        for (key, object) in objects(&store).await {
            assert!(!has_text(&object, &erased), "{key}");
        }
        assert_eq!(sections_with(&store, &user(erased_row + 1)).await, 1);
        let left = events((0..2 * SEGMENT_ROWS).filter(|row| *row != erased_row));
        compare(&store, left, &queries, "after the erasure").await;
    }
}
