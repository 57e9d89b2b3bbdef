//! Tests how a batch is split into objects: however many hours a batch spans, it produces few objects, and every row is
//! in one of them. Also tests the empty objects of tables without rows.
//!
//! An hour gets its own object if it is among the batch's `HOURS_MAX` (64) largest hours, or has `OWN_ROWS_MIN` (1,024)
//! rows. The rows of all other hours are *strays*, and share one object in the *unknown* partition.
use super::*;
use crate::parquet::objects::{HOURS_MAX, OWN_ROWS_MIN};
use metlog_model::time::SECOND;
use std::collections::BTreeMap;

/// Hours from 1970 to 2099.
const HOURS: i64 = 1_139_544;

/// The path and the content of every object that `rows` is split into.
fn encode_all(rows: &OrderedRows, batch: &Batch) -> Vec<(ObjectPath, Bytes)> {
    (0..rows.len()).map(|index| encode_object(rows, index, batch, &Config::default())).collect()
}

/// Scenario: 20,000 messages spread from 1970 to 2099, plus 3,000 in one hour and 1,100 in another.
/// Guarantees: at most 64 objects, plus one per 1,024 rows, plus one; each row appears once with its time unchanged;
/// strays are sorted by time and split into pages that readers can skip.
#[test]
fn a_batch_that_spans_many_hours_becomes_few_objects() {
    // The first term scatters the messages over the hours, in steps of a prime. The second varies the time in the hour.
    let mut times: Vec<i64> = (0..20_000).map(|n| n * 7_919 % HOURS * HOUR + n * SECOND % HOUR).collect();
    times.extend((0..3_000).map(|n| 400_000 * HOUR + n));
    times.extend((0..1_100).map(|n| 400_001 * HOUR + n));
    let batch = batch_of(times.chunks(4_096).map(messages).collect());
    let rows = OrderedRows::new(Table::Messages, batch.rows[Table::Messages].clone()).unwrap();
    let objects = encode_all(&rows, &batch);
    assert!(objects.len() <= HOURS_MAX + times.len() / OWN_ROWS_MIN + 1, "{}", objects.len());
    let mut found = Vec::new();
    for (path, bytes) in &objects {
        let times = super::times(&read(bytes.clone()));
        assert!(times.is_sorted());
        match path.partition {
            Partition::Hour(hour) => assert!(times.iter().all(|time| Hour::of(*time) == hour)),
            Partition::Unknown => check_strays(path, bytes, &times),
        }
        found.extend(times);
    }
    let stray_objects = objects.iter().filter(|(path, _)| path.partition == Partition::Unknown).count();
    assert_eq!(stray_objects, 1);
    let has_own_object = |hour| objects.iter().any(|(path, _)| path.partition == Partition::Hour(Hour(hour)));
    assert!(has_own_object(400_000) && has_own_object(400_001));
    found.sort_unstable();
    times.sort_unstable();
    assert_eq!(found, times);
    let keys = |objects: Vec<(ObjectPath, Bytes)>| objects.into_iter().map(|(path, _)| path.key()).collect::<Vec<_>>();
    let again = OrderedRows::new(Table::Messages, batch.rows[Table::Messages].clone()).unwrap();
    assert_eq!(keys(encode_all(&again, &batch)), keys(objects), "a repeat writes the same objects");
}

/// Checks the object in the unknown partition, whose rows have these `times`.
fn check_strays(path: &ObjectPath, bytes: &Bytes, times: &[i64]) {
    let mut rows_per_hour: BTreeMap<Hour, usize> = BTreeMap::new();
    for time in times {
        *rows_per_hour.entry(Hour::of(*time)).or_default() += 1;
    }
    assert!(rows_per_hour.values().all(|rows| *rows < OWN_ROWS_MIN), "a large hour did not get its own object");
    // The time column, the first of the first row group, must have pages that are small enough to be worth skipping.
    let metadata = metadata(bytes);
    let pages = metadata.offset_index().unwrap()[0][0].page_locations().len();
    assert!(pages >= times.len() / 2_048, "{pages} pages for {} rows", times.len());
    assert!(path.key().contains("/dt=__HIVE_DEFAULT_PARTITION__/hour=__HIVE_DEFAULT_PARTITION__/"));
}

#[test]
fn up_to_64_hours_have_objects_of_their_own() {
    // All hours after the 64th share one more object.
    for (hours, expected_objects) in [(64, 64), (65, 65), (70, 65)] {
        let batch = batch_of(vec![messages(&(0..hours).map(|hour| hour * HOUR).collect::<Vec<_>>())]);
        let rows = OrderedRows::new(Table::Messages, batch.rows[Table::Messages].clone()).unwrap();
        assert_eq!(encode_all(&rows, &batch).len(), expected_objects, "{hours} hours");
    }
}

/// Guarantees: after the first batch, every table has an object that shows its columns, written once and adding no
/// rows.
#[tokio::test]
async fn a_table_without_rows_has_an_object_that_shows_its_columns() {
    let (objects, store) = in_memory("w");
    let mut sink = Parquet::new(Config::default(), store.clone());
    for segment in [3, 4] {
        sink.write(&Batch { segment, ..batch_of(vec![messages(&[HOUR])]) }).await.unwrap();
    }
    // A new sink, as after a restart, finds the empty objects and adds none.
    Parquet::new(Config::default(), store).write(&batch_of(vec![messages(&[HOUR])])).await.unwrap();
    for table in Table::ALL.into_iter().filter(|table| *table != Table::Messages) {
        let objects = objects_in(objects.as_ref()).await;
        let prefix = format!("w/{}/", table.name());
        let found: Vec<_> = objects.iter().filter(|(key, _)| key.starts_with(&prefix)).collect();
        assert_eq!(found.len(), 1, "{found:?}");
        let (key, bytes) = found[0];
        assert!(key.ends_with("/dt=1970-01-01/hour=01/l-000000000003.parquet"), "{key}");
        let reader = ParquetRecordBatchReaderBuilder::try_new(bytes.clone()).unwrap();
        assert_eq!(reader.schema().fields(), table.schema().fields());
        assert_eq!(reader.build().unwrap().count(), 0);
    }
}

/// Tests with the test-only table `toy`, which is sorted by `name` and then by `timestamp`.
#[cfg(feature = "toy")]
mod toy {
    use super::*;
    use metlog_model::table::{RowBuilder, toy};

    fn names_and_times(rows: &RecordBatch) -> Vec<(String, i64)> {
        let names = rows.column_by_name("name").unwrap().as_string::<i32>().clone();
        names.iter().flatten().map(str::to_owned).zip(times(rows)).collect()
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]
        /// Guarantees: single-hour objects are sorted by the table's sort columns, and multi-hour objects by time.
        #[test]
        fn rows_are_sorted_by_the_sort_columns_of_their_table(
            rows in prop::collection::vec(("[a-c]{1,2}", 0..3 * HOUR), 1..160),
            is_spread in any::<bool>(),
        ) {
            // Spreading the times over 300 hours, instead of 3, can produce strays.
            let spread = if is_spread { 100 } else { 1 };
            let mut batches = Vec::new();
            for part in rows.chunks(7) {
                let mut builder = toy::Rows::default();
                for (name, time) in part {
                    let name = name.clone();
                    let timestamp = time * spread;
                    builder.push(toy::Toy { timestamp, name, ..toy::Toy::default() });
                }
                batches.push(builder.finish().unwrap());
            }
            let ordered = OrderedRows::new(Table::Toy, batches.clone()).unwrap();
            let mut found = Vec::new();
            for (path, bytes) in encode_all(&ordered, &batch_of(Vec::new())) {
                let sorting = metadata(&bytes).row_group(0).sorting_columns().unwrap().clone();
                let rows = names_and_times(&read(bytes));
                match path.partition {
                    Partition::Hour(hour) => {
                        // Column 2 is `name`, and column 0 is `timestamp`.
                        let sort_columns: Vec<_> = sorting.iter().map(|column| column.column_idx).collect();
                        prop_assert_eq!(sort_columns, vec![2, 0]);
                        prop_assert!(rows.is_sorted() && rows.iter().all(|(_, time)| Hour::of(*time) == hour));
                    }
                    Partition::Unknown => prop_assert!(rows.is_sorted_by_key(|(_, time)| *time)),
                }
                found.extend(rows);
            }
            let mut expected: Vec<_> = batches.iter().flat_map(names_and_times).collect();
            expected.sort();
            found.sort();
            prop_assert_eq!(found, expected);
        }
    }
}
