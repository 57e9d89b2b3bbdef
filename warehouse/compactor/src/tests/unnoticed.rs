//! Tests of faults that the usual checks would miss: losses that no hour's manifest records, and a wrong clock in a
//! directory, where no store can contradict it.
use super::losses::{HARMS, flipped, replacing};
use super::*;
use crate::catalog::{self, Versions};
use crate::storage::Storage;
use crate::{FindingOutcome, Retention, merge_status};
use metlog_model::object_path::ObjectPath;
use metlog_model::time::HOUR;
use metlog_store::checksum::encode_json;
use metlog_store::clock::{KEY as CLOCK_KEY, Record, Uptime};
use metlog_store::{MISSING_KEY, stored};
use std::time::Duration;

fn keeping(hours: u64) -> Settings {
    let retention = Retention { default: Some(Duration::from_secs(hours * 3_600)), ..Retention::default() };
    Settings { retention: [("messages".to_owned(), retention)].into(), ..replacing() }
}

impl Warehouse {
    /// Stores rows in the unknown partition that are too old and too few to be moved, and returns the object's key.
    async fn store_strays(&self) -> String {
        self.store_unpartitioned(&messages(&[100_000, 300_000].map(|hours| (self.hours_ago(hours), "app", "u")))).await;
        let key = self.keys("messages").await.pop().unwrap();
        assert_eq!(ObjectPath::parse(&key).unwrap().partition, Partition::Unknown);
        key
    }

    /// Writes the note with which a listener reports that it has stored the object at `key`.
    async fn note(&self, key: &str) {
        let path = ObjectPath::parse(key).unwrap();
        self.write(&stored::keys(&path.listener, path.segment, &[(path.table, path.partition)])[0], "").await;
    }

    /// Checks that verification, queries and the status all report a loss, and that all stop once the loss is accepted.
    async fn names_until_accepted(&self, key: &str) {
        assert_eq!(self.outcomes(false, false).await, [(key.to_owned(), FindingOutcome::Lost)]);
        for mode in [Mode::Background, Mode::Complete] {
            self.compact(mode, &replacing()).await;
            assert_eq!(self.reported().await, [key]);
            assert!(merge_status(&self.store).await.unwrap().loss_warning().unwrap().contains(key));
        }
        assert_eq!(self.outcomes(false, true).await, [(key.to_owned(), FindingOutcome::Accepted)]);
        self.is_whole().await;
    }

    async fn is_whole(&self) {
        self.compact(Mode::Complete, &replacing()).await;
        assert_eq!(self.reported().await, [""; 0]);
        assert_eq!(self.verify(false, false).await, []);
        assert_eq!(merge_status(&self.store).await.unwrap().loss_warning(), None);
        assert_eq!(self.keys(stored::DIRECTORY).await, [""; 0]);
    }

    pub(super) async fn delete_all(&self, directory: &str) {
        for key in self.keys(directory).await {
            self.delete(&key).await;
        }
    }
}

#[tokio::test]
async fn object_of_the_unknown_partition_is_missed() {
    for harm in HARMS {
        for warehouse in Warehouse::both() {
            let key = warehouse.store_strays().await;
            warehouse.compact(Mode::Background, &replacing()).await;
            warehouse.harm(&key, harm).await;
            warehouse.names_until_accepted(&key).await;
        }
    }
}

#[tokio::test]
async fn object_that_no_pass_has_listed_is_missed() {
    for kind in ["of an hour", "unpartitioned", "before a restore"] {
        let warehouse = Warehouse::remote();
        warehouse.store(30, "app", &["a"]).await;
        let key = match kind {
            "unpartitioned" => warehouse.store_strays().await,
            _ => warehouse.keys("messages").await.remove(0),
        };
        match kind {
            "before a restore" => warehouse.write(&format!("{MISSING_KEY}/{key}"), "").await,
            _ => warehouse.note(&key).await,
        }
        warehouse.delete(&key).await;
        warehouse.names_until_accepted(&key).await;
    }
}

#[tokio::test]
async fn noted_objects_that_are_replaced_or_expire_are_not_missed() {
    let warehouse = Warehouse::remote();
    warehouse.store(60, "app", &["old"]).await;
    warehouse.store(3, "app", &["a", "b"]).await;
    warehouse.store_strays().await;
    let keys = warehouse.keys("messages").await;
    // The second time, the notes reappear as if restored from a backup.
    for _ in 0..2 {
        for key in &keys {
            warehouse.note(key).await;
        }
        warehouse.compact(Mode::Complete, &keeping(24)).await;
        warehouse.is_whole().await;
    }
    assert_eq!(warehouse.payloads().await, ["a", "b"]);
    let inventories = warehouse.keys("history/messages").await.into_iter().filter(|key| key.ends_with("objects.json"));
    assert_eq!(inventories.count(), 2, "of one hour, and of the unknown partition");
}

#[tokio::test]
async fn note_of_an_expired_object_may_be_read_under_a_longer_retention() {
    let warehouse = Warehouse::remote();
    warehouse.store(60, "app", &["first import"]).await;
    let expired = warehouse.keys("messages").await.remove(0);
    warehouse.compact(Mode::Complete, &keeping(24)).await;

    warehouse.note(&expired).await;
    warehouse.store(60, "app", &["second import"]).await;
    warehouse.compact(Mode::Complete, &keeping(100)).await;
    warehouse.is_whole().await;
    assert_eq!(warehouse.payloads().await, ["second import"]);

    // A real loss in that hour is still found.
    let before = warehouse.keys("messages").await;
    warehouse.store(60, "app", &["lost"]).await;
    let lost = warehouse.keys("messages").await.into_iter().find(|key| !before.contains(key)).unwrap();
    warehouse.note(&lost).await;
    warehouse.delete(&lost).await;
    warehouse.compact(Mode::Complete, &keeping(100)).await;
    assert_eq!(warehouse.reported().await, [lost]);
}

#[tokio::test]
async fn object_that_is_lost_together_with_the_catalog_is_missed() {
    for kind in ["replacement", "lone original", "unpartitioned"] {
        let warehouse = Warehouse::remote();
        let key = match kind {
            "replacement" => warehouse.with_replacement().await,
            "unpartitioned" => warehouse.store_strays().await,
            _ => {
                warehouse.store(30, "app", &["a"]).await;
                warehouse.keys("messages").await.remove(0)
            }
        };
        warehouse.compact(Mode::Complete, &replacing()).await;
        warehouse.delete(&key).await;
        warehouse.delete_all("catalog").await;
        warehouse.delete_all("merged").await;
        warehouse.names_until_accepted(&key).await;
        warehouse.delete_all("catalog").await;
        warehouse.is_whole().await;
    }
}

#[tokio::test]
async fn damaged_records_are_named_and_written_again() {
    let warehouse = Warehouse::remote();
    warehouse.with_replacement().await;
    warehouse.store_strays().await;
    warehouse.compact(Mode::Complete, &replacing()).await;
    let mut keys = warehouse.keys("history/messages").await;
    keys.extend(warehouse.keys("catalog/messages").await.pop().filter(|key| key.contains("unknown")));
    assert_eq!(keys.len(), 4);
    for key in keys {
        let content = warehouse.harm(&key, flipped).await;
        assert_eq!(warehouse.outcomes(true, false).await, [(key.clone(), FindingOutcome::Repaired)]);
        assert!(key.starts_with("catalog") || warehouse.content(&key).await == content);
    }
}

#[tokio::test]
async fn retention_in_a_directory_goes_by_the_time_that_has_provably_passed() {
    let warehouse = Warehouse::local_by(Clock::REAL);
    warehouse.store(24 * 80, "app", &["expired"]).await;
    warehouse.store(24 * 40, "app", &["a"]).await;
    // Pretend that the clock has just leapt 40 days ahead.
    let record = Record::trusting(warehouse.now() - 40 * 24 * HOUR, &Uptime::now());
    warehouse.write(CLOCK_KEY, encode_json(&record)).await;
    let compactor = || Compactor::new(warehouse.store.clone(), keeping(30 * 24));
    for mode in [Mode::Background, Mode::Complete, Mode::Complete] {
        let report = compactor().run(mode).await.unwrap();
        assert!(report.status.error.unwrap().contains("--trust-clock"));
        assert_eq!(warehouse.payloads().await, ["a"]);
    }
    compactor().trusting_clock().run(Mode::Complete).await.unwrap();
    assert_eq!(warehouse.payloads().await, [""; 0]);
    assert_eq!(compactor().run(Mode::Complete).await.unwrap().status.error, None);
}

#[tokio::test]
async fn seal_outlasts_an_old_file_time_only_if_the_store_confirmed_the_clock() {
    for is_confirmed in [true, false] {
        let warehouse = Warehouse::local_by(Clock::REAL);
        warehouse.store(3, "app", &["a", "b"]).await;
        let mut compactor = match is_confirmed {
            true => Compactor::new(warehouse.store.clone(), Settings::default()),
            false => warehouse.compactor(&Settings::default()),
        };
        Box::pin(compactor.run(Mode::Complete)).await.unwrap();
        let storage = Storage::from(warehouse.store.clone());
        for key in warehouse.keys("catalog/messages").await {
            let file = std::fs::File::open(storage.directory.as_ref().unwrap().join(key)).unwrap();
            file.set_modified(std::time::UNIX_EPOCH + Duration::from_secs(1)).unwrap();
        }
        let hour = Hour::of(warehouse.hours_ago(3));
        let versions = Versions::list(&storage, Table::Messages).await.unwrap();
        let manifest = catalog::load(&storage, versions.newest(hour.into())).await.unwrap();
        let state = manifest.hour(hour);
        assert_eq!(state.is_sealed || state.is_sealed_in_table(), is_confirmed);
        assert_eq!(state.listed_at > warehouse.started - HOUR, is_confirmed);
    }
}
