//! Tests of the Iceberg export, which read the metadata as another engine would.
use super::{Logger, Warehouse, messages, strings};
use crate::{Compactor, Error, Mode, Retention, Settings};
use arrow::array::{AsArray, RecordBatch};
use arrow::datatypes::Int64Type;
use bytes::Bytes;
use metlog_model::table::Table;
use metlog_model::time::{HOUR, Hour, MINUTE};
use object_store::ObjectStoreExt;
use serde_json::Value;
use std::time::Duration;

const URL: &str = "s3://bucket/my%20logs/";
const LOCATION: &str = "s3://bucket/my logs/";
const METADATA: &str = "iceberg/messages/metadata";
const LINKS: &str = "iceberg/messages/links";

fn keep_hours(hours: u64) -> Settings {
    let retention = Retention { default: Some(Duration::from_secs(hours * 3_600)), ..Retention::default() };
    Settings { retention: [("messages".to_owned(), retention)].into(), ..Settings::default() }
}

impl Warehouse {
    pub(super) fn exporter(&self, settings: &Settings) -> Compactor {
        self.compactor(settings).with_export(URL)
    }

    async fn export(&self, mode: Mode, settings: &Settings) {
        let report = self.exporter(settings).run_tables(mode, &[Table::Messages]).await.unwrap();
        assert!(report.errors.is_empty(), "{report:?}");
    }

    async fn bytes(&self, key: &str) -> Bytes {
        self.store.objects.get(&self.store.path(key)).await.unwrap().bytes().await.unwrap()
    }

    async fn put(&self, key: &str, content: &'static str) {
        self.store.objects.put(&self.store.path(key), content.into()).await.unwrap();
    }

    async fn avro(&self, url: &str) -> Vec<RecordBatch> {
        let bytes = self.bytes(url.strip_prefix(LOCATION).unwrap()).await;
        arrow_avro::reader::ReaderBuilder::new().build(&bytes[..]).unwrap().map(Result::unwrap).collect()
    }

    async fn version(&self) -> u64 {
        str::from_utf8(&self.bytes(&format!("{METADATA}/version-hint.text")).await).unwrap().parse().unwrap()
    }

    async fn manifest_urls(&self, version: u64) -> Vec<String> {
        let metadata = self.bytes(&format!("{METADATA}/v{version}.metadata.json")).await;
        let metadata: Value = serde_json::from_slice(&metadata).unwrap();
        let list = self.avro(metadata["snapshots"][0]["manifest-list"].as_str().unwrap()).await;
        list.iter().flat_map(|batch| strings(batch, "manifest_path")).collect()
    }

    /// Returns the sorted payloads of a version, and checks the sizes and row counts that the version records.
    async fn payloads_of(&self, version: u64) -> Vec<String> {
        let mut payloads = Vec::new();
        for url in self.manifest_urls(version).await {
            for entries in self.avro(&url).await {
                let files = RecordBatch::from(entries["data_file"].as_struct());
                for (row, path) in strings(&files, "file_path").iter().enumerate() {
                    let number = |column: &str| files[column].as_primitive::<Int64Type>().value(row) as usize;
                    let bytes = self.bytes(path.strip_prefix(LOCATION).unwrap()).await;
                    assert_eq!(number("file_size_in_bytes"), bytes.len());
                    let rows = super::read(bytes);
                    assert_eq!(number("record_count"), rows.num_rows());
                    payloads.extend(strings(&rows, "payload"));
                }
            }
        }
        payloads.sort();
        payloads
    }

    /// Returns the keys of a version's data files.
    async fn files_of(&self, version: u64) -> Vec<String> {
        let mut paths = Vec::new();
        for url in self.manifest_urls(version).await {
            for entries in self.avro(&url).await {
                paths.extend(strings(&RecordBatch::from(entries["data_file"].as_struct()), "file_path"));
            }
        }
        paths.iter().map(|path| path.strip_prefix(LOCATION).unwrap().to_owned()).collect()
    }

    async fn is_exported(&self, key: &str) -> bool {
        self.files_of(0).await.iter().any(|file| file == key)
    }

    /// Returns the payloads that other engines read. Checks that the version hint and the copy of the newest metadata
    /// lead to the same manifests.
    pub(super) async fn exported(&self) -> Vec<String> {
        let version = self.version().await;
        assert_eq!(self.manifest_urls(0).await, self.manifest_urls(version).await);
        self.payloads_of(version).await
    }
}

#[tokio::test]
async fn follows_merging_replacing_erasure_and_retention() {
    for warehouse in Warehouse::both() {
        warehouse.store(50, "app", &["a", "b"]).await;
        warehouse.store(3, "secret", &["c"]).await;
        warehouse.store(3, "app", &["d"]).await;
        warehouse.store(0, "app", &["e"]).await;
        warehouse.export(Mode::DryRun, &Settings::default()).await;
        assert!(warehouse.keys("iceberg").await.is_empty());
        warehouse.export(Mode::Background, &Settings::default()).await;
        assert_eq!(warehouse.exported().await, ["a", "b", "c", "d", "e"]);

        warehouse.store(50, "app", &["late"]).await;
        warehouse.store(0, "app", &["f"]).await;
        warehouse
            .export(Mode::Complete, &Settings { replace_after: Some(Duration::ZERO), ..Settings::default() })
            .await;
        assert_eq!(warehouse.exported().await, ["a", "b", "c", "d", "e", "f", "late"]);

        // Once the grace period is over, the pass deletes the copies of replaced objects.
        warehouse.ahead.set(2 * HOUR);
        warehouse.export(Mode::Background, &Settings::default()).await;
        warehouse.exporter(&Settings::default()).erase(Table::Messages, &Logger("secret")).await.unwrap();
        assert_eq!(warehouse.exported().await, ["a", "b", "d", "e", "f", "late"]);

        warehouse.export(Mode::Background, &keep_hours(24)).await;
        assert_eq!(warehouse.exported().await, ["d", "e", "f"]);
        warehouse.export(Mode::Complete, &Settings { max_bytes: Some(1), ..Settings::default() }).await;
        assert_eq!(warehouse.exported().await, warehouse.payloads().await);
        assert!(warehouse.payloads().await.is_empty());
    }
}

#[tokio::test]
async fn follows_retention_in_the_unknown_partition() {
    let warehouse = Warehouse::remote();
    let rows: Vec<_> = (0..100).map(|age| (warehouse.hours_ago(age), "app", format!("{age:02}"))).collect();
    warehouse.store_rows(Table::Messages, messages(&rows)).await;
    warehouse.export(Mode::Background, &Settings::default()).await;
    assert!(warehouse.manifest_urls(0).await.iter().any(|url| url.contains("-unknown-")));
    assert_eq!(warehouse.exported().await.len(), 100);
    warehouse.export(Mode::Complete, &keep_hours(10)).await;
    assert_eq!(warehouse.exported().await, warehouse.payloads().await);
    assert!((10..=11).contains(&warehouse.payloads().await.len()));
}

#[tokio::test]
async fn object_leaves_the_snapshot_half_an_hour_before_it_is_deleted() {
    let debug =
        Retention { default: None, rules: vec![crate::RetentionRule::of_logger("debug", Duration::from_secs(3_600))] };
    let replacing = Settings { replace_after: Some(Duration::from_secs(1_800)), ..Settings::default() };
    for (case, retention, expected) in [
        ("join", Retention::default(), &["a", "b", "c", "d", "y", "z"][..]),
        ("logger", debug, &["a", "c", "d", "y", "z"]),
        ("hour", keep_hours(24).retention["messages"].clone(), &["y", "z"]),
    ] {
        let warehouse = Warehouse::remote();
        warehouse.store(50, "app", &["a"]).await;
        warehouse.store(50, "debug", &["b"]).await;
        warehouse.store(0, "app", &["y"]).await;
        warehouse.export(Mode::Complete, &replacing).await;
        let key = warehouse.keys("messages").await.remove(0);
        warehouse.store(50, "app", &["c", "d"]).await;
        warehouse.store(0, "app", &["z"]).await;
        warehouse.export(Mode::Background, &replacing).await;
        assert!(warehouse.is_exported(&key).await, "{case}");

        let settings = Settings { retention: [("messages".to_owned(), retention)].into(), ..replacing.clone() };
        for (minutes, exists) in [(31, true), (60, true), (62, false)] {
            warehouse.ahead.set(minutes * MINUTE);
            // A marker makes the pass look at the hour, as late rows do at any time.
            warehouse.put(&format!("catalog/late/messages/{}_web-1", Hour::of(warehouse.hours_ago(50)).0), "").await;
            warehouse.export(Mode::Background, &settings).await;
            assert!(!warehouse.is_exported(&key).await, "{case} {minutes}");
            assert_eq!(warehouse.exported().await, expected, "{case} {minutes}");
            assert_eq!(warehouse.keys("messages").await.contains(&key), exists, "{case} {minutes}");
        }
    }
}

/// Checks that background passes keep the current version readable for half an hour, and then delete its oldest file.
async fn check_wait(warehouse: &Warehouse, compactor: impl Fn() -> Compactor, before: &[&str], after: &[&str]) {
    let version = warehouse.version().await;
    let files = warehouse.files_of(version).await;
    for minutes in [0, 5, 29, 31] {
        warehouse.ahead.set(minutes * MINUTE);
        let report = compactor().run_tables(Mode::Background, &[Table::Messages]).await.unwrap();
        assert!(report.errors.is_empty(), "{report:?}");
        assert_eq!(warehouse.exported().await, after, "{minutes}");
        if minutes < 30 {
            assert_eq!(warehouse.payloads_of(version).await, before, "{minutes}");
        }
    }
    assert_eq!(warehouse.glob("messages", "payload").await, after);
    let keys = warehouse.keys("").await;
    assert!(!keys.contains(&files[0]), "{files:?}");
}

/// Exports one old and one new message, and returns settings whose size cap has room only for the new message.
async fn fill_beyond_cap(warehouse: &Warehouse) -> Settings {
    warehouse.store(50, "app", &["old"]).await;
    warehouse.store(5, "app", &["new"]).await;
    let report = warehouse.exporter(&Settings::default()).run_tables(Mode::Complete, &[Table::Messages]).await;
    Settings { max_bytes: Some(report.unwrap().status.tables["messages"].bytes - 1), ..Settings::default() }
}

#[tokio::test]
async fn size_cap_waits_for_running_queries_and_takes_no_more_meanwhile() {
    for warehouse in Warehouse::both() {
        let capped = fill_beyond_cap(&warehouse).await;
        check_wait(&warehouse, || warehouse.exporter(&capped), &["new", "old"], &["new"]).await;
    }
}

#[tokio::test]
async fn erasure_does_not_make_an_expired_hour_wait_again() {
    for is_capped in [true, false] {
        let warehouse = Warehouse::remote();
        let capped = fill_beyond_cap(&warehouse).await;
        let settings = if is_capped { capped } else { keep_hours(24) };
        warehouse.export(Mode::Background, &settings).await;
        warehouse.ahead.set(20 * MINUTE);
        warehouse.exporter(&settings).erase(Table::Messages, &Logger("nobody")).await.unwrap();
        assert_eq!(warehouse.exported().await, ["new"]);
        warehouse.ahead.set(31 * MINUTE);
        warehouse.export(Mode::Background, &settings).await;
        assert_eq!(warehouse.glob("messages", "payload").await, ["new"]);
    }
}

#[tokio::test]
async fn hour_returns_to_the_snapshot_if_the_size_cap_is_raised_while_it_waits() {
    let warehouse = Warehouse::remote();
    let capped = fill_beyond_cap(&warehouse).await;
    warehouse.export(Mode::Background, &capped).await;
    assert_eq!(warehouse.exported().await, ["new"]);
    warehouse.ahead.set(HOUR);
    warehouse.export(Mode::Background, &Settings { max_bytes: Some(1 << 30), ..capped }).await;
    assert_eq!(warehouse.exported().await, ["new", "old"]);
}

#[tokio::test]
async fn retention_by_logger_waits_for_running_queries_on_a_low_disk() {
    let warehouse = Warehouse::local();
    warehouse
        .store_rows(Table::Messages, messages(&["app", "debug"].map(|it| (warehouse.hours_ago(50), it, it))))
        .await;
    warehouse.store(5, "app", &["new"]).await;
    warehouse.export(Mode::Complete, &Settings::default()).await;
    let debug =
        Retention { default: None, rules: vec![crate::RetentionRule::of_logger("debug", Duration::from_secs(3_600))] };
    let settings = Settings { retention: [("messages".to_owned(), debug)].into(), ..Settings::default() };
    let cramped = || {
        let mut compactor = warehouse.exporter(&settings);
        compactor.context.limits.free_bytes_min = u64::MAX;
        compactor
    };
    check_wait(&warehouse, cramped, &["app", "debug", "new"], &["app", "new"]).await;
}

#[tokio::test]
async fn rows_that_move_or_expire_out_of_the_unknown_partition_stay_for_running_queries() {
    for (settings, after) in [(Settings::default(), &["new", "old"][..]), (keep_hours(24), &["new"])] {
        for warehouse in Warehouse::both() {
            let rows = [(warehouse.hours_ago(100), "app", "old"), (warehouse.hours_ago(5), "app", "new")];
            warehouse.store_unpartitioned(&messages(&rows)).await;
            warehouse.export(Mode::Background, &Settings::default()).await;
            // Without the status, the next pass sweeps, and so looks for expired rows in the unknown partition.
            warehouse.delete("catalog/status.json").await;
            let version = warehouse.version().await;
            for minutes in [10, 39] {
                warehouse.ahead.set(minutes * MINUTE);
                warehouse.export(Mode::Background, &settings).await;
                assert_eq!(warehouse.glob("messages", "payload").await, after);
                assert_eq!(warehouse.exported().await, after);
                assert_eq!(warehouse.payloads_of(version).await, ["new", "old"]);
            }
            warehouse.ahead.set(2 * HOUR);
            warehouse.export(Mode::Background, &settings).await;
            assert_eq!(warehouse.keys(LINKS).await, [""; 0]);
        }
    }
}

#[tokio::test]
async fn erasure_deletes_the_links_that_have_its_rows() {
    for exports in [true, false] {
        let warehouse = Warehouse::remote();
        // The rows of future hours stay in the unknown partition.
        warehouse
            .store_unpartitioned(&messages(&["app", "secret"].map(|it| (warehouse.hours_ago(-100), it, it))))
            .await;
        warehouse.export(Mode::Complete, &Settings::default()).await;
        assert_eq!(warehouse.glob(LINKS, "payload").await, ["app", "secret"]);
        let settings = Settings::default();
        let mut eraser = if exports { warehouse.exporter(&settings) } else { warehouse.compactor(&settings) };
        eraser.erase(Table::Messages, &Logger("secret")).await.unwrap();
        assert_eq!(warehouse.glob(LINKS, "payload").await, Vec::from_iter(exports.then_some("app")));
    }
}

#[tokio::test]
async fn snapshot_stays_readable_while_room_is_made_on_a_full_volume() {
    let old =
        Retention { default: None, rules: vec![crate::RetentionRule::of_logger("old", Duration::from_secs(3_600))] };
    let by_logger = Settings { retention: [("messages".to_owned(), old)].into(), ..Settings::default() };
    for settings in [keep_hours(24), by_logger] {
        let warehouse = Warehouse::local();
        warehouse.store(72, "old", &["x", "y"]).await;
        warehouse.store_unpartitioned(&messages(&[(warehouse.hours_ago(200_000), "old", "z")])).await;
        warehouse.store(3, "app", &["a", "b"]).await;
        warehouse
            .export(Mode::Complete, &Settings { replace_after: Some(Duration::ZERO), ..Settings::default() })
            .await;
        // The pass always fails, so only the step that makes room can have updated the export.
        let fail = async |_: &mut Compactor| Err(super::replacing::volume_is_full());
        assert!(warehouse.exporter(&settings).with_room(None, fail).await.is_err());
        assert_eq!(warehouse.glob("messages", "payload").await, ["a", "b"]);
        assert_eq!(warehouse.exported().await, ["a", "b"]);
        assert_eq!(warehouse.keys(LINKS).await, [""; 0]);
    }
}

#[tokio::test]
async fn reuses_unchanged_days_and_prunes_old_versions() {
    let warehouse = Warehouse::remote();
    warehouse.store(100, "app", &["a", "b"]).await;
    warehouse.store(50, "app", &["c", "d"]).await;
    warehouse.export(Mode::Complete, &Settings::default()).await;
    warehouse.export(Mode::Complete, &Settings::default()).await;
    assert_eq!(warehouse.version().await, 1);

    let first = warehouse.manifest_urls(1).await;
    let unchanged = first[0].strip_prefix(LOCATION).unwrap();
    let content = warehouse.bytes(unchanged).await;
    // Spoil the unchanged day's manifest. An export that looked at this day again would notice, and replace the
    // manifest.
    warehouse.put(unchanged, "unreadable").await;
    warehouse.store(50, "app", &["e"]).await;
    warehouse.export(Mode::Complete, &Settings::default()).await;
    warehouse.store.objects.put(&warehouse.store.path(unchanged), content.into()).await.unwrap();
    let second = warehouse.manifest_urls(2).await;
    assert!(first[0] == second[0] && first[1] != second[1], "{first:?} {second:?}");
    assert_eq!(warehouse.payloads_of(1).await, ["a", "b", "c", "d"]);

    warehouse.ahead.set(2 * HOUR);
    warehouse.export(Mode::Background, &Settings::default()).await;
    assert_eq!(warehouse.exported().await, ["a", "b", "c", "d", "e"]);
    // The remaining files are two manifests, the manifest list, the metadata, the copy of the metadata, and the hint.
    assert_eq!(warehouse.keys(METADATA).await.len(), 6);
}

#[tokio::test]
async fn repairs_whatever_a_kill_or_another_program_left() {
    let warehouse = Warehouse::remote();
    warehouse.store(50, "app", &["a", "b"]).await;
    warehouse.export(Mode::Complete, &Settings::default()).await;
    warehouse.ahead.set(2 * HOUR);
    // Delete in turn a manifest, a manifest list, the copy of the metadata, the hint, and the only version.
    for part in ["/1-2", "/2-list", "/v0.", "/version-hint", "/v3."] {
        let key = warehouse.keys(METADATA).await.into_iter().find(|key| key.contains(part)).unwrap();
        warehouse.delete(&key).await;
        warehouse.export(Mode::Background, &Settings::default()).await;
        assert_eq!(warehouse.exported().await, ["a", "b"], "{key}");
    }
    for name in ["version-hint.text", "v0.metadata.json", "v99.metadata.json"] {
        warehouse.put(&format!("{METADATA}/{name}"), "0").await;
        warehouse.export(Mode::Background, &Settings::default()).await;
        assert_eq!(warehouse.exported().await, ["a", "b"], "{name}");
    }
    assert_eq!(warehouse.version().await, 100);
}

#[tokio::test]
async fn rewrites_paths_after_the_warehouse_has_moved() {
    let warehouse = Warehouse::remote();
    warehouse.store(50, "app", &["a", "b"]).await;
    warehouse.compactor(&Settings::default()).with_export("file:///old").run(Mode::Complete).await.unwrap();
    warehouse.export(Mode::Background, &Settings::default()).await;
    assert_eq!(warehouse.exported().await, ["a", "b"]);
}

#[tokio::test]
async fn racing_compactors_export_each_row_once() {
    let warehouse = Warehouse::local();
    let settings = Settings::default();
    let mut expected = Vec::new();
    for round in 0..4 {
        let payloads = [format!("{round}a"), format!("{round}b")];
        warehouse.store(3 + 20 * round, "app", &[&payloads[0], &payloads[1]]).await;
        expected.extend(payloads);
        tokio::join!(warehouse.export(Mode::Complete, &settings), warehouse.export(Mode::Complete, &settings));
        assert_eq!(warehouse.payloads_of(warehouse.version().await).await, expected);
    }
}

#[tokio::test]
async fn keeps_the_last_version_and_reports_a_day_that_cannot_be_read() {
    let warehouse = Warehouse::remote();
    warehouse.store(50, "app", &["a", "b"]).await;
    warehouse.export(Mode::Complete, &Settings::default()).await;
    warehouse.put(&warehouse.keys("catalog/messages").await.pop().unwrap(), r#"{"format": 2}"#).await;
    let report = warehouse.exporter(&Settings::default()).run(Mode::Background).await.unwrap();
    assert!(report.errors.iter().any(|(_, _, error)| matches!(error, Error::Export(_))), "{report:?}");
    assert_eq!(warehouse.exported().await, ["a", "b"]);
}

#[tokio::test]
async fn a_flipped_bit_is_not_carried_into_the_next_version() {
    for (part, text) in [(".metadata.json", "total-records"), ("-list-", "rows")] {
        let warehouse = Warehouse::remote();
        warehouse.store(50, "app", &["a", "b"]).await;
        warehouse.export(Mode::Complete, &Settings::default()).await;
        let version = warehouse.version().await;
        for key in warehouse.keys(METADATA).await.iter().filter(|key| key.contains(part)) {
            let mut bytes = warehouse.bytes(key).await.to_vec();
            let name = bytes.windows(text.len()).position(|found| found == text.as_bytes()).unwrap();
            let digit = bytes[name..].iter_mut().find(|byte| byte.is_ascii_digit()).unwrap();
            *digit ^= 1;
            warehouse.store.objects.put(&warehouse.store.path(key), bytes.into()).await.unwrap();
        }
        warehouse.export(Mode::Background, &Settings::default()).await;
        assert_eq!(warehouse.version().await, version + 1, "{part}");
        assert_eq!(warehouse.exported().await, ["a", "b"]);
    }
}
