//! Tests that the separate index objects written by earlier releases are still used, and change no result.
use super::skipping::counter;
use super::*;
use metlog_catalog::search::Directory;

/// An index of `rows(0..ROWS)`, as an earlier release wrote it.
pub(super) const PLAIN: &[u8] = include_bytes!("released/plain.mls");

/// Returns a store in which `rows` are merged as an earlier release did it: in the original order, and with `index` as
/// a separate object.
pub(super) async fn with_released_index(rows: &RecordBatch, index: &[u8], layout: WriterProperties) -> Arc<FakeStore> {
    let store = FakeStore::new(Arc::default());
    put(&*store.inner, &key(Table::Messages, HOUR, "b", 1), rows).await;
    compact(&store, 0, None).await;
    let copy = keys(&store, "merged/messages").await.remove(0);
    put_as(&*store.inner, &copy, rows, layout).await;
    let beside = copy.replace("messages", "message_search").replace(".parquet", ".index");
    store.inner.put(&Path::from(beside), index.to_vec().into()).await.unwrap();
    let is_manifest = |key: &String| key.ends_with(".json") && key.starts_with("catalog/messages/");
    let path = Path::from(keys(&store, "").await.into_iter().rfind(is_manifest).unwrap());
    let mut manifest: Value =
        serde_json::from_slice(&store.inner.get(&path).await.unwrap().bytes().await.unwrap()).unwrap();
    let merged = manifest.pointer_mut("/hours/5/merged/0").unwrap();
    merged["size"] = store.inner.head(&Path::from(copy)).await.unwrap().size.into();
    merged["sides"]["search_2"]["size"] = index.len().into();
    store.inner.put(&path, manifest.to_string().into()).await.unwrap();
    store
}

async fn sections_used(store: &Arc<FakeStore>) -> usize {
    let sql = "select pid from messages where fields['status'] = '500'";
    counter(&store.engine(Config::default(), None), sql, "search_indexes").await
}

fn crc32c(bytes: &[u8]) -> u32 {
    let step = |crc: u32, _| crc >> 1 ^ if crc & 1 == 1 { 0x82f6_3b78 } else { 0 };
    !bytes.iter().fold(!0, |crc, byte| (0..8).fold(crc ^ u32::from(*byte), step))
}

/// Returns an index for the rows of [`PLAIN`] repeated twice. The second section refers to the same bytes as the first.
fn index_of_two_sections() -> Vec<u8> {
    let place = Directory::locate(PLAIN, PLAIN.len() as u64).unwrap();
    let (parts, stored) = PLAIN[..place.end as usize].split_at(place.start as usize);
    let mut directory = Directory::decode(stored, place.start).unwrap();
    directory.sections.extend(Directory::decode(stored, place.start).unwrap().sections);
    directory.sections[1].rows = ROWS..2 * ROWS;
    let text = serde_json::to_vec(&directory).unwrap();
    let checksum = crc32c(&[&place.start.to_le_bytes()[..], &text].concat());
    [parts, &text, &checksum.to_le_bytes(), &(text.len() as u32 + 4).to_le_bytes(), b"MLS2"].concat()
}

#[tokio::test]
async fn released_index_gives_the_results_of_a_plain_scan() {
    assert!(metlog_catalog::search::is_intact(PLAIN));
    let store = with_released_index(&rows(0..ROWS), PLAIN, WriterProperties::default()).await;
    assert_eq!(sections_used(&store).await, 1);
    compare(&store, rows(0..ROWS), &queries(8, &FIXED, random_count()), "released").await;
}

#[tokio::test]
async fn sections_that_cut_across_row_groups_give_the_results_of_a_plain_scan() {
    let twice = (0..2 * ROWS).map(|place| Message {
        timestamp: HOUR.start() + place as i64 * 10_000,
        pid: place as _,
        ..message(place % ROWS)
    });
    let rows = batch_of(twice);
    let layout = WriterProperties::builder().set_max_row_group_row_count(Some(2_001)).build();
    let store = with_released_index(&rows, &index_of_two_sections(), layout).await;
    assert_eq!(sections_used(&store).await, 2);
    let at_the_cut = format!("fields['trace'] in ('{}', '{}')", id(2 * ROWS - 1), id(ROWS));
    let mut sql = vec![format!("select pid, payload, fields['ms'] as m from messages where {at_the_cut} order by pid")];
    sql.extend(queries(6, &[FIXED[0], FIXED[3], FIXED[8], FIXED[11], FIXED[14]], random_count() / 4));
    compare(&store, rows, &sql, "sections across row groups").await;
}

#[tokio::test]
async fn damaged_or_missing_index_changes_no_result() {
    let store = with_released_index(&rows(0..ROWS), PLAIN, WriterProperties::default()).await;
    let path = Path::from(keys(&store, "merged/message_search").await.remove(0));
    let queries = queries(4, &[FIXED[0], FIXED[4], FIXED[8]], 3);
    for (stage, bytes) in with_damage(PLAIN, 0..PLAIN.len()) {
        store.inner.put(&path, bytes.into()).await.unwrap();
        compare(&store, rows(0..ROWS), &queries, stage).await;
    }
    store.inner.put(&path, PLAIN[..PLAIN.len() / 2].into()).await.unwrap();
    compare(&store, rows(0..ROWS), &queries, "truncated").await;
    store.inner.delete(&path).await.unwrap();
    compare(&store, rows(0..ROWS), &queries, "deleted").await;
}
