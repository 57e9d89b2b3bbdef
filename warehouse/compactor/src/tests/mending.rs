//! Tests that damage costs only the row groups that it has hit, and that no command loses further rows.
use super::losses::{flipped, replacing};
use super::*;
use crate::FindingOutcome;
use metlog_catalog::search::{ROWS_MIN, embedded};
use metlog_store::checksum::{Integrity, check_parquet, damaged_blocks};
use parquet::file::metadata::{ParquetMetaData, ParquetMetaDataReader};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use std::ops::Range;

fn footer(object: &Bytes) -> ParquetMetaData {
    ParquetMetaDataReader::new().parse_and_finish(object).unwrap()
}

fn with_changed(object: &Bytes, bytes: Range<u64>) -> Bytes {
    let mut content = object.to_vec();
    content[bytes.start as usize..bytes.end as usize].iter_mut().for_each(|byte| *byte ^= 4);
    content.into()
}

/// Counts the rows of the row groups in which no checksum fails.
fn whole_rows(object: &Bytes) -> i64 {
    let Ok(damaged) = damaged_blocks(object) else { return 0 };
    let is_hit = |(start, length): (u64, u64)| {
        damaged.iter().any(|block| start < block.bytes.end && block.bytes.start < start + length)
    };
    let footer = footer(object);
    let whole = footer.row_groups().iter().filter(|group| !group.columns().iter().any(|it| is_hit(it.byte_range())));
    whole.map(|group| group.num_rows()).sum()
}

impl Warehouse {
    /// Stores an original whose rows consist of random IDs, so that the search index is large.
    async fn store_noise(&self, rows: usize, row_group_rows: usize) {
        let mut random = SmallRng::seed_from_u64(self.segment.get());
        let mut text = || [(); 6].map(|()| format!("{:016x}", random.random::<u64>())).join(" ");
        let mut tables = TableMap::default();
        tables[Table::Messages] =
            vec![messages(&Vec::from_iter((0..rows).map(|_| (self.hours_ago(30), "app", text()))))];
        self.segment.set(self.segment.get() + 1);
        let batch = Batch { listener: "web".into(), segment: self.segment.get(), rows: tables, windows: Vec::new() };
        Parquet::new(Config { row_group_rows, ..Config::default() }, self.store.clone()).write(&batch).await.unwrap();
    }

    /// Counts the rows that a query which accepts partial results can read from the objects that the catalog names.
    async fn readable_rows(&self) -> i64 {
        let mut rows = 0;
        for object in self.objects(Table::Messages).await {
            let content = self.store.objects.get(&object.meta.location).await.unwrap().bytes().await.unwrap();
            rows += whole_rows(&content);
        }
        rows
    }

    /// Overwrites a file as disk decay or `cp -p` does: the size, inode and modification time stay the same.
    fn overwrite_in_place(&self, key: &str, content: &[u8]) {
        let mut file =
            std::fs::File::options().write(true).open(self.store.folder.as_ref().unwrap().join(key)).unwrap();
        let modified = file.metadata().unwrap().modified().unwrap();
        std::io::Write::write_all(&mut file, content).unwrap();
        file.set_modified(modified).unwrap();
    }
}

#[tokio::test]
async fn damage_outside_the_rows_is_repaired_and_never_given_up() {
    for (warehouse, is_merged) in Warehouse::both().into_iter().zip([false, true]) {
        for _ in 0..=usize::from(is_merged) {
            warehouse.store_noise(2 * ROWS_MIN, 4 * ROWS_MIN).await;
        }
        warehouse.store(0, "app", &["z"]).await;
        if is_merged {
            warehouse.compact(Mode::Complete, &replacing()).await;
        }
        let all = warehouse.payloads().await;
        let key = warehouse.keys("messages").await.remove(0);
        for part in ["start of the index", "Bloom filter", "page index", "sector of the index"] {
            let object = warehouse.content(&key).await;
            let footer = footer(&object);
            let section = embedded::places(&footer).remove(0).unwrap().section;
            let chunks = || footer.row_group(0).columns().iter();
            let byte = |at: Option<i64>| at.unwrap().unsigned_abs()..at.unwrap().unsigned_abs() + 1;
            let block = section.start.next_multiple_of(8_192);
            assert!(block + 8_192 <= section.end, "no block holds only the index: {section:?}");
            let bytes = match part {
                "start of the index" => section.start..section.start + 1,
                "Bloom filter" => byte(chunks().find_map(|chunk| chunk.bloom_filter_offset())),
                "page index" => byte(chunks().find_map(|chunk| chunk.offset_index_offset())),
                _ => block..block + 512,
            };
            warehouse.write(&key, with_changed(&object, bytes)).await;
            assert_eq!(warehouse.outcomes(false, false).await, [(key.clone(), FindingOutcome::Repairable)], "{part}");
            let accepts_losses = part == "page index";
            assert_eq!(
                warehouse.outcomes(true, accepts_losses).await,
                [(key.clone(), FindingOutcome::Repaired)],
                "{part}"
            );
            assert_eq!((&warehouse.payloads().await, warehouse.reported().await.len()), (&all, 0), "{part}");
            let mended = warehouse.content(&key).await;
            assert_eq!(check_parquet(&mended), Ok(Integrity::Verified));
            assert!(embedded::places(&self::footer(&mended))[0].is_some(), "{part}");
        }
        assert_eq!(warehouse.keys("damaged").await, [""; 0]);
    }
}

#[tokio::test]
async fn pass_mends_and_merges_an_original_whose_rows_are_whole() {
    let warehouse = Warehouse::remote();
    warehouse.store(3, "app", &["a", "b", "c", "d"]).await;
    let key = warehouse.keys("messages").await.remove(1);
    let object = warehouse.content(&key).await;
    let at = footer(&object).row_group(0).column(0).offset_index_offset().unwrap().unsigned_abs();
    warehouse.write(&key, with_changed(&object, at..at + 1)).await;
    assert!(warehouse.compact(Mode::Complete, &Settings::default()).await.unreadable.is_empty());
    assert_eq!((warehouse.content(&key).await, warehouse.reported().await.len()), (object, 0));
    assert_eq!(warehouse.payloads().await, ["a", "b", "c", "d"]);
}

#[tokio::test]
async fn object_that_is_healed_in_place_is_healthy_after_any_command() {
    for is_unpartitioned in [false, true] {
        for command in ["compact", "repair", "accept", "both"] {
            let warehouse = Warehouse::local();
            let key = if is_unpartitioned {
                let rows = messages(&[(SECOND, "app", "abz")]);
                let mut writer = parquet::arrow::ArrowWriter::try_new(Vec::new(), rows.schema(), None).unwrap();
                writer.write(&rows).unwrap();
                let key = format!("messages/{}/web-000000000001.parquet", Partition::Unknown.folder());
                warehouse.write(&key, metlog_store::checksum::finish_parquet(writer).unwrap()).await;
                key
            } else {
                warehouse.with_replacement().await
            };
            let object = warehouse.content(&key).await;
            warehouse.overwrite_in_place(&key, &flipped(&object).unwrap());
            assert_eq!(warehouse.outcomes(true, false).await, [(key.clone(), FindingOutcome::Lost)]);
            warehouse.overwrite_in_place(&key, &object);
            assert_eq!(warehouse.outcomes(false, false).await, [(key.clone(), FindingOutcome::Repairable)]);
            match command {
                "compact" => drop(warehouse.compact(Mode::Complete, &replacing()).await),
                _ => drop(warehouse.verify(command != "accept", command != "repair").await),
            }
            assert_eq!(warehouse.payloads().await.concat(), "abz", "{command}");
            assert_eq!((warehouse.reported().await.len(), warehouse.verify(false, false).await.len()), (0, 0));
        }
    }
}

/// A seeded simulation on real objects. Bits flip and objects are healed between commands, and no command may remove a
/// row that can still be read. Even `--accept-loss` gives up only unreadable rows.
#[tokio::test]
async fn no_command_reduces_the_rows_that_can_be_read() {
    let mut partly_readable = 0;
    for seed in 0..12 {
        let mut random = SmallRng::seed_from_u64(seed);
        let warehouse = Warehouse::remote();
        let settings = if seed % 3 == 0 { Settings::default() } else { replacing() };
        for _ in 0..2 {
            warehouse.store_noise(900, 300).await;
        }
        warehouse.store(0, "app", &["z"]).await;
        if seed % 2 == 0 {
            warehouse.compact(Mode::Complete, &settings).await;
        }
        let all = warehouse.readable_rows().await;
        let key = warehouse.keys("messages").await.remove(0);
        let object = warehouse.content(&key).await;
        let at = random.random_range(0..object.len() as u64 * 9 / 10);
        let damaged = with_changed(&object, at..at + random.random_range(1..3));
        warehouse.write(&key, damaged.clone()).await;
        for step in 0..6 {
            let before = warehouse.readable_rows().await;
            let mut compactor = warehouse.compactor(&settings);
            let command = random.random_range(0..6);
            match command {
                0 => drop(compactor.run(Mode::Background).await.unwrap()),
                1 => drop(compactor.run(Mode::Complete).await.unwrap()),
                2 => drop(compactor.erase(Table::Messages, &Logger("nobody")).await.unwrap()),
                3 | 4 => drop(warehouse.verify(true, command == 4).await),
                _ => drop(warehouse.verify(false, true).await),
            }
            let after = warehouse.readable_rows().await;
            assert!(before <= after && after <= all, "seed {seed}, step {step}, command {command}: {before}, {after}");
            partly_readable += usize::from(whole_rows(&damaged) > 0 && after < all);
        }
    }
    assert!(partly_readable > 0);
}
