//! Tests that objects with enough rows get a search index, and that large originals with an index are left alone.
use super::losses::replacing;
use super::*;
use crate::{FindingOutcome, Retention};
use metlog_catalog::Side;
use metlog_catalog::search::{ROWS_MIN as ROWS, embedded};
use metlog_model::object_path::ObjectPath;
use metlog_model::time::HOUR;
use rand::distr::{Alphanumeric, SampleString};
use std::rc::Rc;
use std::time::Duration;

impl Warehouse {
    /// Returns, for each object that queries read, whether the object has a search index.
    pub(super) async fn indexed(&self, table: Table) -> Vec<bool> {
        let mut indexed = Vec::new();
        for object in self.objects(table).await {
            let content = self.store.objects.get(&object.meta.location).await.unwrap().bytes().await.unwrap();
            indexed.push(embedded::places(&metlog_writer::footer(&content).unwrap()).iter().any(Option::is_some));
        }
        indexed
    }

    fn short_rows(&self, hours_ago: i64, rows: usize) -> RecordBatch {
        messages(&vec![(self.hours_ago(hours_ago), "app", "a"); rows])
    }

    /// Builds rows that take about 750 bytes each, so that their copies are not joined merely for being tiny. The first
    /// row has the logger `secret`.
    fn long_rows(&self, rows: usize) -> RecordBatch {
        let logger = |nth| if nth == 0 { "secret" } else { "app" };
        let row = |nth| (self.hours_ago(3), logger(nth), Alphanumeric.sample_string(&mut rand::rng(), 1_000));
        messages(&(0..rows).map(row).collect::<Vec<_>>())
    }

    async fn store_as_earlier_release(&self, rows: RecordBatch) {
        self.segment.set(self.segment.get() + 1);
        let partition = Hour::of(self.hours_ago(3)).into();
        let path =
            ObjectPath { table: Table::Messages, partition, listener: "web".into(), segment: self.segment.get() };
        self.write(&path.key(), without_index(&rows)).await;
    }

    /// Runs a pass, and returns the numbers of originals merged and of copies written.
    async fn work(&self, mode: Mode, settings: &Settings) -> (u64, u64) {
        let mut compactor = self.exporter(settings);
        compactor.context.limits.original_bytes_max = 1 << 20;
        compactor.context.limits.staying_bytes_min = 1 << 20;
        let report = Box::pin(compactor.run(mode)).await.unwrap();
        assert!(report.errors.is_empty(), "{report:?}");
        (report.merged, report.written)
    }

    /// Stores two large and two small originals, and a later segment that lets them be replaced. Then compacts the
    /// warehouse. Returns the keys of the large originals.
    async fn with_large_originals(&self) -> Vec<String> {
        for _ in 0..2 {
            self.store_rows(Table::Messages, self.long_rows(ROWS + 1)).await;
        }
        let large = self.keys("messages").await;
        self.store(3, "app", &["a", "b"]).await;
        self.store(0, "app", &["z"]).await;
        // A directory counts as unchanged only once its modification time is clearly in the past.
        self.ahead.set(60 * SECOND);
        for (mode, expected) in [(Mode::DryRun, (2, 1)), (Mode::Complete, (2, 1)), (Mode::Complete, (0, 0))] {
            assert_eq!(self.work(mode, &replacing()).await, expected, "{mode:?}");
        }
        large
    }
}

fn without_index(rows: &RecordBatch) -> Vec<u8> {
    let mut writer = parquet::arrow::ArrowWriter::try_new(Vec::new(), rows.schema(), None).unwrap();
    writer.write(rows).unwrap();
    writer.into_inner().unwrap()
}

#[tokio::test]
async fn large_originals_stay_without_a_duplicate_in_a_sealed_hour() {
    for warehouse in Warehouse::both() {
        let large = warehouse.with_large_originals().await;
        assert_eq!(warehouse.keys("messages").await[1..3], large);
        assert_eq!(warehouse.keys("merged").await, [""; 0]);
        assert_eq!(warehouse.indexed(Table::Messages).await, [false, true, true, false]);
        assert_eq!(warehouse.payloads().await.len(), 2 * ROWS + 5);
        assert!(warehouse.exported().await == warehouse.payloads().await);
        assert_eq!(warehouse.verify(false, false).await, []);

        // Add an object without a marker. A query would find this object only by listing the hour, which the seal must
        // avoid.
        let stray = large[0].replace("/web-", "/other-");
        if warehouse.store.folder.is_none() {
            warehouse.write(&stray, warehouse.content(&large[0]).await).await;
        }
        let view =
            warehouse.catalog.table(Arc::clone(&warehouse.store.objects), Table::Messages, None, warehouse.now());
        let found = view.await.unwrap().objects(&[Hour::of(warehouse.hours_ago(3)).into()]).await.unwrap();
        assert_eq!(found.len(), 3);
        warehouse.store(3, "app", &["late"]).await;
        assert!(warehouse.payloads().await.contains(&"late".to_owned()));
    }
}

#[tokio::test]
async fn large_originals_are_missed_erased_from_capped_and_expired() {
    let warehouse = Warehouse::remote();
    let large = warehouse.with_large_originals().await;
    let content = warehouse.harm(&large[0], super::losses::flipped).await;
    assert_eq!(warehouse.outcomes(false, false).await, [(large[0].clone(), FindingOutcome::Lost)]);
    warehouse.write(&large[0], content).await;

    let report = warehouse.compactor(&replacing()).erase(Table::Messages, &Logger("secret")).await.unwrap();
    assert_eq!((report.erased_rows, warehouse.work(Mode::Complete, &replacing()).await), (2, (0, 0)));
    // One merged object has the remaining rows of both large originals.
    assert_eq!(warehouse.indexed(Table::Messages).await, [false, true, false]);
    assert_eq!(warehouse.payloads().await.len(), 2 * ROWS + 3);
    assert!(warehouse.exported().await == warehouse.payloads().await);

    let capped = Settings { max_bytes: Some(2 << 20), ..replacing() };
    let mut compactor = warehouse.compactor(&capped);
    compactor.run(Mode::DryRun).await.unwrap();
    assert_eq!(compactor.cap_outcome().deleted_before, Some(Hour::of(warehouse.hours_ago(2))));
    let retention = Retention { default: Some(Duration::from_secs(3_600)), ..Retention::default() };
    warehouse
        .work(Mode::Background, &Settings { retention: [("messages".into(), retention)].into(), ..replacing() })
        .await;
    assert_eq!(warehouse.payloads().await, ["z"]);
}

#[tokio::test]
async fn original_of_middling_size_is_copied_neither_alone_nor_while_it_is_a_listeners_last() {
    let warehouse = Warehouse::remote();
    let mut written = Vec::new();
    for _ in 0..3 {
        warehouse.store_rows(Table::Messages, warehouse.long_rows(ROWS)).await;
        let report = warehouse.compact(Mode::Complete, &replacing()).await;
        written.push((report.merged, report.written));
    }
    assert_eq!(written, [(0, 0), (0, 0), (2, 1)]);
    assert_eq!(warehouse.indexed(Table::Messages).await, [true, true]);
}

#[tokio::test]
async fn small_single_original_is_copied_once_if_it_is_worth_an_index() {
    for warehouse in Warehouse::both() {
        let settings = Settings::default();
        warehouse.store_rows(Table::Messages, warehouse.short_rows(4, ROWS - 1)).await;
        warehouse.store_as_earlier_release(warehouse.short_rows(3, ROWS)).await;
        warehouse.store_rows(Table::Spans, spans(warehouse.hours_ago(3), &vec![(7, "get"); ROWS])).await;
        assert_eq!(warehouse.compact(Mode::DryRun, &settings).await.written, 2);
        assert_eq!(warehouse.keys("merged").await, [""; 0]);
        assert_eq!(warehouse.compact(Mode::Background, &settings).await.written, 2);
        assert_eq!(warehouse.indexed(Table::Messages).await, [false, true]);
        // The first object is the empty one that the sink writes for a table without rows.
        assert_eq!(warehouse.indexed(Table::Spans).await, [false, true]);
        assert_eq!(warehouse.payloads().await.len(), 2 * ROWS - 1);
        assert_eq!(warehouse.compact(Mode::Complete, &settings).await.written, 0);
    }
}

#[tokio::test]
async fn single_original_waits_until_its_hour_is_over() {
    let warehouse = Warehouse::remote();
    warehouse.store_as_earlier_release(warehouse.short_rows(3, ROWS)).await;
    for (minute, expected) in [(30, (0, 0)), (59, (0, 0)), (70, (1, 1)), (90, (0, 0))] {
        warehouse.ahead.set(warehouse.hours_ago(3) + minute * 60 * SECOND - warehouse.clock.now());
        assert_eq!(warehouse.work(Mode::Background, &Settings::default()).await, expected, "minute {minute}");
    }
}

#[tokio::test]
async fn large_originals_of_an_earlier_release_are_copied_one_by_one() {
    let warehouse = Warehouse::remote();
    // The second copy is larger than the first, so joining the two would not double the larger one.
    for rows in [ROWS, ROWS + 500] {
        warehouse.store_as_earlier_release(warehouse.long_rows(rows)).await;
    }
    warehouse.store(3, "app", &["small"]).await;
    for (mode, expected) in [(Mode::DryRun, (3, 3)), (Mode::Background, (3, 3)), (Mode::Complete, (0, 0))] {
        assert_eq!(warehouse.work(mode, &Settings::default()).await, expected, "{mode:?}");
    }
    // The copies of one commit come in any order.
    let mut indexed = warehouse.indexed(Table::Messages).await;
    indexed.sort_unstable();
    assert_eq!(indexed, [false, true, true]);
    assert_eq!(warehouse.payloads().await.len(), 2 * ROWS + 501);
}

#[tokio::test]
async fn original_that_is_too_large_for_the_memory_is_not_downloaded() {
    let warehouse = Warehouse::remote();
    // The originals take about 2 MiB and 6 MiB.
    for rows in [ROWS, 3 * ROWS] {
        warehouse.store_as_earlier_release(warehouse.long_rows(rows)).await;
    }
    for (memory_bytes, expected) in [(10 << 20, [true, false]), (32 << 20, [true, true])] {
        let downloaded = Rc::new(Cell::new(0_u64));
        let most = Rc::clone(&downloaded);
        let compactor = warehouse.compactor(&Settings::default()).with_memory(memory_bytes);
        let mut compactor = compactor.supervised(&[], move |step| {
            let bytes = serde_json::to_value(step).unwrap()["input_bytes"].as_u64();
            most.set(most.get().max(bytes.unwrap_or_default()));
        });
        compactor.context.limits.original_bytes_max = 1 << 20;
        let report = compactor.run(Mode::Complete).await.unwrap();
        assert!(report.errors.is_empty() && report.unreadable.is_empty(), "{report:?}");
        assert_eq!((report.merged, report.written, report.is_low_on_memory), (1, 1, expected.contains(&false)));
        assert!((1..=memory_bytes / 4).contains(&downloaded.get()), "{downloaded:?}");
        assert_eq!(warehouse.indexed(Table::Messages).await, expected);
        assert_eq!(warehouse.payloads().await.len(), 4 * ROWS);
    }
}

#[tokio::test]
async fn erasure_rebuilds_the_index_of_a_replacement() {
    let warehouse = Warehouse::remote();
    // After a week, even a listener's last segment may be replaced.
    warehouse.ahead.set(8 * 24 * HOUR);
    warehouse.store_rows(Table::Messages, warehouse.short_rows(3, ROWS)).await;
    warehouse.store(3, "secret", &["password"]).await;
    warehouse.compact(Mode::Complete, &replacing()).await;
    warehouse.compactor(&replacing()).erase(Table::Messages, &Logger("secret")).await.unwrap();
    let [key] = &warehouse.keys("messages").await[..] else { panic!("not one object") };
    let content = warehouse.content(key).await;
    let section = embedded::places(&metlog_writer::footer(&content).unwrap()).remove(0).unwrap().section;
    assert!(embedded::is_intact(&content[section.start as usize..section.end as usize], ROWS));
    warehouse.compact(Mode::Complete, &replacing()).await;
    assert_eq!(warehouse.keys("messages").await, [key.as_str()], "it is not merged again");
    assert_eq!(warehouse.payloads().await, vec!["a"; ROWS]);

    let manifest = warehouse.keys("catalog/messages").await.pop().unwrap();
    let manifest: crate::catalog::Manifest = serde_json::from_slice(&warehouse.content(&manifest).await).unwrap();
    assert_eq!(manifest.merged().map(|merged| merged.sides[Side::Search.name()].size).collect::<Vec<_>>(), [0]);
}

#[tokio::test]
async fn replacement_of_an_earlier_release_that_has_no_index_is_merged_again() {
    let warehouse = Warehouse::remote();
    let rows = warehouse.short_rows(3, ROWS);
    let path = crate::layout::MergedId::new(1, 1).path(Table::Messages, Hour::of(warehouse.hours_ago(3)));
    warehouse.write(&path.key(), without_index(&rows)).await;
    warehouse.verify(true, false).await;
    let keys = warehouse.keys("messages").await;
    assert!(keys.len() == 1 && keys[0] != path.key(), "{keys:?}");
    assert_eq!(warehouse.indexed(Table::Messages).await, [true]);

    // If the replacement's original returns, comparing the rows still identifies it as a leftover.
    warehouse.store_as_earlier_release(rows).await;
    warehouse.compact(Mode::Complete, &Settings::default()).await;
    assert_eq!((warehouse.keys("messages").await, warehouse.payloads().await.len()), (keys, ROWS));
}
