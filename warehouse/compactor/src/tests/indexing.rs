//! Every original that is large enough ends up in a merged object with a search index, and is copied only once.
use super::*;
use metlog_catalog::Side;
use metlog_model::time::HOUR;
use rand::distr::{Alphanumeric, SampleString};
use std::rc::Rc;
use std::time::Duration;

/// The fewest rows that get an index.
const ROWS: usize = 2_048;

async fn store_short(warehouse: &Warehouse, hours_ago: i64, rows: usize) {
    warehouse.store_rows(Table::Messages, messages(&vec![(warehouse.hours_ago(hours_ago), "app", "a"); rows])).await;
}

/// Takes about 750 bytes a row, so that copies are not joined merely for being tiny.
async fn store_long(warehouse: &Warehouse, rows: usize) {
    let row = |_| (warehouse.hours_ago(3), "app", Alphanumeric.sample_string(&mut rand::rng(), 1_000));
    warehouse.store_rows(Table::Messages, messages(&(0..rows).map(row).collect::<Vec<_>>())).await;
}

/// For each object that queries read, whether it has an index.
async fn indexed(warehouse: &Warehouse, table: Table) -> Vec<bool> {
    warehouse.objects(table).await.iter().map(|object| object.side(Side::Search).is_some()).collect()
}

/// The originals that a pass merges, and the copies that it writes.
async fn work(warehouse: &Warehouse, mode: Mode) -> (u64, u64) {
    let report = warehouse.compact(mode, &Settings::default()).await;
    (report.merged, report.written)
}

#[tokio::test]
async fn single_original_is_copied_once_if_that_gives_it_an_index() {
    for warehouse in Warehouse::both() {
        store_short(&warehouse, 4, ROWS - 1).await;
        store_short(&warehouse, 3, ROWS).await;
        warehouse.store_rows(Table::Spans, spans(warehouse.hours_ago(3), &vec![(7, "get"); ROWS])).await;
        assert_eq!(work(&warehouse, Mode::DryRun).await, (2, 2));
        assert_eq!(warehouse.keys("merged").await, [""; 0]);
        assert_eq!(work(&warehouse, Mode::Background).await, (2, 2));
        assert_eq!(indexed(&warehouse, Table::Messages).await, [false, true]);
        // The first is the empty object that the sink writes for a table without rows.
        assert_eq!(indexed(&warehouse, Table::Spans).await, [false, true]);
        assert_eq!(warehouse.payloads().await.len(), 2 * ROWS - 1);
        assert_eq!(work(&warehouse, Mode::Complete).await, (0, 0));
    }
}

#[tokio::test]
async fn single_original_waits_until_its_hour_is_over() {
    let warehouse = Warehouse::remote();
    store_short(&warehouse, 3, ROWS).await;
    for (minute, expected) in [(30, (0, 0)), (59, (0, 0)), (70, (1, 1)), (90, (0, 0))] {
        warehouse.ahead.set(warehouse.hours_ago(3) + minute * 60 * SECOND - chrono::Utc::now().timestamp_micros());
        assert_eq!(work(&warehouse, Mode::Background).await, expected, "minute {minute}");
    }
}

#[tokio::test]
async fn large_originals_are_copied_one_by_one() {
    let warehouse = Warehouse::remote();
    // The second copy is larger than the first, so joining them would not double it.
    store_long(&warehouse, ROWS).await;
    store_long(&warehouse, ROWS + 500).await;
    warehouse.store(3, "app", &["small"]).await;
    for (mode, expected) in [(Mode::DryRun, (3, 3)), (Mode::Background, (3, 3)), (Mode::Complete, (0, 0))] {
        let mut compactor = warehouse.compactor(&Settings::default());
        compactor.original_bytes_max = 1 << 20;
        let report = compactor.run(mode).await.unwrap();
        assert!(report.errors.is_empty(), "{report:?}");
        assert_eq!((report.merged, report.written), expected, "{mode:?}");
    }
    // The copies of one commit come in any order.
    let mut indexed = indexed(&warehouse, Table::Messages).await;
    indexed.sort_unstable();
    assert_eq!(indexed, [false, true, true]);
    assert_eq!(warehouse.payloads().await.len(), 2 * ROWS + 501);
}

#[tokio::test]
async fn original_that_is_too_large_for_the_memory_is_not_downloaded() {
    let warehouse = Warehouse::remote();
    // About 1.5 and 4.5 MiB.
    store_long(&warehouse, ROWS).await;
    store_long(&warehouse, 3 * ROWS).await;
    for (memory_bytes, expected) in [(10 << 20, [true, false]), (32 << 20, [true, true])] {
        let downloaded = Rc::new(Cell::new(0_u64));
        let most = Rc::clone(&downloaded);
        let compactor = warehouse.compactor(&Settings::default()).with_memory(memory_bytes);
        let mut compactor = compactor.supervised(&[], move |step| {
            let bytes = serde_json::to_value(step).unwrap()["input_bytes"].as_u64();
            most.set(most.get().max(bytes.unwrap_or_default()));
        });
        compactor.original_bytes_max = 1 << 20;
        let report = compactor.run(Mode::Complete).await.unwrap();
        assert!(report.errors.is_empty() && report.unreadable.is_empty(), "{report:?}");
        assert_eq!((report.merged, report.written, report.is_low_on_memory), (1, 1, expected.contains(&false)));
        assert!((1..=memory_bytes / 4).contains(&downloaded.get()), "{downloaded:?}");
        assert_eq!(indexed(&warehouse, Table::Messages).await, expected);
        assert_eq!(warehouse.payloads().await.len(), 4 * ROWS);
    }
}

#[tokio::test]
async fn late_rows_get_an_index_beside_a_copy_and_beside_a_replacement() {
    let replacing = Settings { replace_after: Some(Duration::ZERO), ..Settings::default() };
    for settings in [Settings::default(), replacing] {
        let warehouse = Warehouse::remote();
        // After a week, even a listener's last segment may be replaced.
        warehouse.ahead.set(8 * 24 * HOUR);
        for (rows, expected) in [(ROWS + 500, vec![true]), (ROWS, vec![true, true])] {
            store_long(&warehouse, rows).await;
            let report = warehouse.compact(Mode::Background, &settings).await;
            assert_eq!((report.merged, report.replaced), (1, u64::from(settings.replace_after.is_some())));
            assert_eq!(indexed(&warehouse, Table::Messages).await, expected);
        }
        assert_eq!(warehouse.payloads().await.len(), 2 * ROWS + 500);
    }
}

#[tokio::test]
async fn erasure_deletes_the_index_of_a_single_original_and_the_next_pass_builds_it() {
    let warehouse = Warehouse::remote();
    let mut rows = vec![(warehouse.hours_ago(3), "app", "a"); ROWS];
    rows.push((warehouse.hours_ago(3), "secret", "password"));
    warehouse.store_rows(Table::Messages, messages(&rows)).await;
    assert_eq!(work(&warehouse, Mode::Complete).await, (1, 1));
    warehouse.compactor(&Settings::default()).erase(Table::Messages, &Logger("secret")).await.unwrap();
    assert_eq!(warehouse.keys("merged").await, [""; 0]);
    assert_eq!(work(&warehouse, Mode::Background).await, (1, 1));
    assert_eq!(indexed(&warehouse, Table::Messages).await, [true]);
    assert_eq!(warehouse.payloads().await, vec!["a"; ROWS]);
}

#[tokio::test]
async fn index_under_an_unknown_name_is_ignored_rebuilt_and_deleted() {
    const INDEXES: &str = "merged/message_search";
    let cases = [(Mode::Background, None), (Mode::Complete, None), (Mode::Background, Some(Duration::ZERO))];
    for (mode, replace_after) in cases {
        let warehouse = Warehouse::remote();
        let settings = Settings { replace_after, ..Settings::default() };
        // After a week, even a listener's last segment may be replaced.
        warehouse.ahead.set(8 * 24 * HOUR);
        store_short(&warehouse, 3, ROWS).await;
        let report = warehouse.compact(Mode::Background, &settings).await;
        assert_eq!((report.merged, report.replaced), (1, u64::from(replace_after.is_some())));
        for key in warehouse.keys("catalog/messages").await {
            let path = warehouse.store.path(&key);
            let bytes = warehouse.store.objects.get(&path).await.unwrap().bytes().await.unwrap();
            // Without its checksum, as such a release wrote it.
            let manifest = std::str::from_utf8(&bytes).unwrap().trim_end().replace(Side::Search.name(), "search");
            warehouse.store.objects.put(&path, manifest.into()).await.unwrap();
        }
        let old = warehouse.keys(INDEXES).await;
        assert_eq!(indexed(&warehouse, Table::Messages).await, [false]);
        assert_eq!(warehouse.payloads().await, vec!["a"; ROWS]);

        // A background pass returns to a finished hour every 12 hours.
        if mode == Mode::Background {
            warehouse.ahead.set(warehouse.ahead.get() + 13 * HOUR);
        }
        assert_eq!(warehouse.compact(mode, &settings).await.merged, 0);
        assert_eq!(indexed(&warehouse, Table::Messages).await, [true]);
        assert_eq!(warehouse.payloads().await, vec!["a"; ROWS]);
        let new = warehouse.keys(INDEXES).await;
        assert_eq!((old.len(), new.len()), (1, 1));
        assert_ne!(old, new);
    }
}
