//! Tests that only an undamaged object replaces others, that late rows are joined into their hour, and that room is
//! made on a full volume.
use super::*;
use crate::catalog::{self, Cover, Versions};
use crate::layout::{self, MergedId};
use crate::storage::Storage;
use crate::{Error, Retention};
use metlog_model::object_path::ObjectPath;
use metlog_store::checksum::{self, Integrity};
use std::io::ErrorKind;
use std::time::Duration;

const ROWS: [&str; 4] = ["a", "b", "c", "last"];

fn replacing() -> Settings {
    Settings { replace_after: Some(Duration::ZERO), ..Settings::default() }
}

impl Warehouse {
    pub(super) async fn content(&self, key: &str) -> Bytes {
        self.store.objects.get(&self.store.path(key)).await.unwrap().bytes().await.unwrap()
    }

    async fn overwrite(&self, key: &str, content: Vec<u8>) {
        self.store.objects.put(&self.store.path(key), content.into()).await.unwrap();
    }

    /// Flips one bit of an object, at a position given in tenths of the object's size.
    async fn flip_bit(&self, key: &str, tenths: usize) {
        let mut content = self.content(key).await.to_vec();
        let at = (content.len() - 1) * tenths / 10;
        content[at] ^= 1;
        self.overwrite(key, content).await;
    }

    /// Stores and merges [`ROWS`], and returns the key of the copy with the first three rows.
    async fn with_waiting_copy(&self) -> String {
        self.store(3, "app", &ROWS[..3]).await;
        self.store(0, "app", &ROWS[3..]).await;
        self.compact(Mode::Complete, &Settings::default()).await;
        self.keys("merged/messages").await.remove(0)
    }

    /// Commits a change to the manifest's entry for the copy that `with_waiting_copy` has made.
    async fn change_entry(&self, change: impl FnOnce(&mut catalog::Merged)) {
        let storage = Storage::from(self.store.clone());
        let hour = Hour::of(self.hours_ago(3));
        let versions = Versions::list(&storage, Table::Messages).await.unwrap();
        let mut manifest = catalog::load(&storage, versions.newest(hour.into())).await.unwrap();
        change(&mut manifest.hour_mut(hour).merged[0]);
        catalog::commit(&storage, Table::Messages, hour.into(), &mut manifest).await.unwrap();
    }

    /// Overwrites a copy with these payloads and without checksums, as if an earlier release had written the copy.
    async fn drop_checksums(&self, copy: &str, payloads: [&str; 3]) {
        let rows = messages(&payloads.map(|payload| (self.hours_ago(3), "app", payload)));
        let mut writer = parquet::arrow::ArrowWriter::try_new(Vec::new(), rows.schema(), None).unwrap();
        writer.write(&rows).unwrap();
        let content = writer.into_inner().unwrap();
        self.change_entry(|merged| merged.size = content.len() as u64).await;
        self.overwrite(copy, content).await;
    }

    async fn assert_has(&self, payloads: &[&str]) {
        assert_eq!(self.payloads().await, payloads);
        assert_eq!(self.glob("messages", "payload").await, payloads);
    }

    async fn keys_hours_ago(&self, hours: i64) -> Vec<String> {
        self.keys(&layout::directory("messages", Hour::of(self.hours_ago(hours)))).await
    }
}

#[tokio::test]
async fn damaged_copy_is_merged_again_before_it_replaces_anything() {
    for tenths in 0..=10 {
        let warehouse = if tenths % 5 == 0 { Warehouse::local() } else { Warehouse::remote() };
        warehouse.flip_bit(&warehouse.with_waiting_copy().await, tenths).await;
        let report = warehouse.compact(Mode::Complete, &replacing()).await;
        assert_eq!((report.merged, report.replaced, report.unreadable.len()), (3, 3, 0), "{tenths}");
        warehouse.assert_has(&ROWS).await;
    }
}

#[tokio::test]
async fn copy_that_is_damaged_after_the_commit_is_merged_again_too() {
    for warehouse in Warehouse::both() {
        let copy = warehouse.with_waiting_copy().await;
        warehouse.change_entry(|merged| merged.state = catalog::State::Replacing).await;
        warehouse.flip_bit(&copy, 1).await;
        assert_eq!(warehouse.compact(Mode::Complete, &replacing()).await.replaced, 3);
        warehouse.assert_has(&ROWS).await;
        assert_eq!(warehouse.keys_hours_ago(3).await.len(), 1);
    }
}

#[tokio::test]
async fn damaged_replacement_that_cannot_be_merged_again_deletes_nothing() {
    let warehouse = Warehouse::remote();
    let copy = warehouse.with_waiting_copy().await;
    warehouse.change_entry(|merged| merged.state = catalog::State::Replacing).await;
    warehouse.flip_bit(&copy, 1).await;
    let mut originals = warehouse.keys_hours_ago(3).await;
    warehouse.delete(&originals.remove(0)).await;
    let report = warehouse.compactor(&replacing()).run(Mode::Complete).await.unwrap();
    assert!(matches!(&report.errors[0].2, Error::BadReplacement(key) if copy.ends_with(key)), "{report:?}");
    let left = warehouse.keys("").await;
    assert!(originals.iter().chain([&copy]).all(|key| left.contains(key)), "{left:?}");
}

#[tokio::test]
async fn copy_without_checksums_is_trusted_neither_to_replace_nor_to_be_merged() {
    for has_late_row in [false, true] {
        let warehouse = Warehouse::remote();
        // The `B` stands for damage that decoding does not reveal.
        warehouse.drop_checksums(&warehouse.with_waiting_copy().await, ["a", "B", "c"]).await;
        let mut expected = ROWS.to_vec();
        if has_late_row {
            warehouse.store(3, "app", &["late"]).await;
            expected.push("late");
        }
        let settings = if has_late_row { Settings::default() } else { replacing() };
        assert!(warehouse.compact(Mode::Complete, &settings).await.unreadable.is_empty());
        warehouse.assert_has(&expected).await;
    }
}

#[tokio::test]
async fn copy_without_checksums_replaces_originals_that_have_been_damaged_since() {
    let warehouse = Warehouse::remote();
    warehouse.drop_checksums(&warehouse.with_waiting_copy().await, ["a", "b", "c"]).await;
    warehouse.flip_bit(&warehouse.keys_hours_ago(3).await[1], 1).await;
    assert_eq!(warehouse.compact(Mode::Complete, &replacing()).await.replaced, 3);
    warehouse.assert_has(&ROWS).await;
}

#[tokio::test]
async fn damaged_original_is_named_and_left_out_of_the_copy_unless_its_rows_are_whole() {
    for tenths in 0..=10 {
        let warehouse = Warehouse::remote();
        warehouse.store(3, "app", &ROWS[..3]).await;
        warehouse.store(0, "app", &ROWS[3..]).await;
        let damaged = warehouse.keys_hours_ago(3).await.remove(1);
        let intact = warehouse.content(&damaged).await;
        warehouse.flip_bit(&damaged, tenths).await;
        let at = ((intact.len() - 1) * tenths / 10) as u64;
        let footer = metlog_writer::footer(&intact).unwrap();
        let mut chunks = footer.row_group(0).columns().iter().map(|chunk| chunk.byte_range());
        let has_hit_rows = chunks.any(|(start, length)| (start..start + length).contains(&at));
        let has_hit_footer = metlog_store::checksum::damaged_blocks(&warehouse.content(&damaged).await).is_err();
        let report = warehouse.compactor(&replacing()).run(Mode::Complete).await.unwrap();
        if !has_hit_rows && !has_hit_footer {
            assert_eq!((report.replaced, report.unreadable.len()), (3, 0), "{tenths}");
            warehouse.assert_has(&ROWS).await;
            continue;
        }
        assert_eq!((report.replaced, report.unreadable), (2, [damaged.clone()].into()), "{tenths}");
        let [merged, kept] = &warehouse.keys_hours_ago(3).await[..] else { panic!("not two objects") };
        assert_eq!(
            (strings(&read(warehouse.content(merged).await), "payload"), kept),
            (vec!["a".into(), "c".into()], &damaged)
        );
    }
}

#[tokio::test]
async fn erasure_looks_past_a_damaged_copy() {
    let warehouse = Warehouse::remote();
    warehouse.flip_bit(&warehouse.with_waiting_copy().await, 1).await;
    let report = warehouse.compactor(&Settings::default()).erase(Table::Messages, &Logger("app")).await.unwrap();
    assert_eq!((report.erased_rows, report.unreadable.len(), report.errors.len()), (4, 0, 0));
    warehouse.assert_has(&[]).await;
}

#[tokio::test]
async fn late_rows_join_their_hour_whose_object_names_all_that_it_replaces() {
    for (warehouse, mode) in Warehouse::both().into_iter().zip([Mode::Background, Mode::Complete]) {
        let mut expected = Vec::new();
        let mut replaced = Vec::new();
        for round in 0..5 {
            let late = [format!("{round}a"), format!("{round}b")];
            warehouse.store(3, "app", &[&late[0], &late[1]]).await;
            warehouse.store(0, "other", &["settles"]).await;
            replaced.extend(warehouse.keys_hours_ago(3).await);
            expected.extend(late);
            warehouse.compact(mode, &replacing()).await;
            assert_eq!(warehouse.keys_hours_ago(3).await.len(), 1, "{round}");
        }
        expected.extend(["settles"; 5].map(String::from));
        warehouse.assert_has(&expected.iter().map(String::as_str).collect::<Vec<_>>()).await;

        warehouse.compactor(&replacing()).erase(Table::Messages, &Logger("app")).await.unwrap();
        let content = warehouse.content(&warehouse.keys_hours_ago(3).await[0]).await;
        assert_eq!(checksum::check_parquet(&content), Ok(Integrity::Verified));
        let (_, cover) =
            checksum::key_values(&content).unwrap().into_iter().find(|(key, _)| key == "metlog.replaces").unwrap();
        let cover: Cover = serde_json::from_str(&cover).unwrap();
        assert!(replaced.iter().all(|key| cover.contains(&ObjectPath::parse(key).unwrap())), "{cover:?}");
    }
}

#[tokio::test]
async fn joined_spans_are_located_by_their_originals() {
    let warehouse = Warehouse::remote();
    let mut first = None;
    for names in [["a", "b"], ["c", "d"]] {
        for name in names {
            warehouse.store_rows(Table::Spans, spans(warehouse.hours_ago(3), &[(7, name)])).await;
        }
        let keys = warehouse.keys("spans").await;
        first = first.or(keys.iter().filter_map(|key| ObjectPath::parse(key)).find(|path| path.listener == "web"));
        warehouse.store(0, "app", &["settles"]).await;
        warehouse.compact(Mode::Complete, &replacing()).await;
    }
    let store = Arc::clone(&warehouse.store.objects);
    let objects = warehouse.catalog.locate(store, first.into_iter().collect(), None).await.unwrap();
    let [joined] = &objects[..] else { panic!("{objects:?}") };
    assert!(MergedId::parse(joined.meta.location.filename().unwrap()).is_some());
    assert_eq!(strings(&warehouse.get(&joined.meta.location).await, "name"), ["a", "b", "c", "d"]);
}

pub(super) fn volume_is_full() -> Error {
    let source = std::io::Error::from(ErrorKind::StorageFull).into();
    object_store::Error::Generic { store: "test", source }.into()
}

/// Runs a pass or an erasure that fails for lack of space for as long as the object `filler` exists.
async fn with_full_volume(warehouse: &Warehouse, settings: &Settings, erased: Option<&Logger>, filler: &str) -> Report {
    let pass = async |compactor: &mut Compactor| {
        if warehouse.keys("").await.iter().any(|key| key == filler) {
            return Err(volume_is_full());
        }
        match erased {
            Some(filter) => compactor.erase(Table::Messages, filter).await.map(Some),
            None => compactor.run(Mode::Complete).await.map(Some),
        }
    };
    let erasure = erased.map(|filter| (Table::Messages, filter as &dyn RowFilter));
    let report = warehouse.compactor(settings).with_room(erasure, pass).await.unwrap().unwrap();
    assert!(report.errors.is_empty(), "{report:?}");
    report
}

#[tokio::test]
async fn retention_the_cap_and_erasure_delete_before_they_write_on_a_full_volume() {
    for case in ["retention", "retention of a logger", "cap", "erasure"] {
        for earlier in [Settings::default(), replacing()] {
            let warehouse = Warehouse::local();
            warehouse.store(72, "old", &["x", "y"]).await;
            warehouse.store(3, "app", &["a", "b"]).await;
            warehouse.store(0, "app", &["last"]).await;
            let status = warehouse.compact(Mode::Complete, &earlier).await.status;
            let day = Duration::from_secs(86_400);
            let keeping =
                |retention| Settings { retention: [("messages".into(), retention)].into(), ..earlier.clone() };
            let settings = match case {
                "retention" => keeping(Retention { default: Some(day), rules: Vec::new() }),
                "retention of a logger" => {
                    keeping(Retention { default: None, rules: vec![crate::RetentionRule::of_logger("old", day)] })
                }
                "cap" => {
                    Settings { max_bytes: Some(status.tables.values().map(|it| it.bytes).sum::<u64>() - 1), ..earlier }
                }
                _ => earlier,
            };
            let filler = warehouse.keys_hours_ago(72).await.remove(0);
            let report =
                with_full_volume(&warehouse, &settings, (case == "erasure").then_some(&Logger("old")), &filler).await;
            assert!(report.expired > 0 || report.erased_rows == 2, "{case}: {report:?}");
            warehouse.assert_has(&["a", "b", "last"]).await;
            assert!(!warehouse.glob("merged/messages", "payload").await.contains(&"x".to_owned()), "{case}");
        }
    }
}

#[tokio::test]
async fn source_that_returns_is_moved_beside_what_was_deleted_from_a_full_volume() {
    let warehouse = Warehouse::local();
    let imported = messages(&[(warehouse.hours_ago(72), "app", "a")]);
    warehouse.store_unpartitioned(&imported).await;
    warehouse.store(72, "old", &["x"]).await;
    warehouse.compact(Mode::Complete, &Settings::default()).await;
    warehouse.segment.set(0);
    warehouse.store_unpartitioned(&imported).await;
    let filler = warehouse.keys_hours_ago(72).await.pop().unwrap();
    with_full_volume(&warehouse, &super::removal::keeping(Table::Messages, None, &[("old", 24)]), None, &filler).await;
    warehouse.assert_has(&["a"]).await;
}

#[tokio::test]
async fn what_an_interrupted_erasure_deleted_from_a_full_volume_is_no_loss() {
    let warehouse = Warehouse::local();
    warehouse.store(72, "old", &["x", "y"]).await;
    warehouse.store(0, "app", &["last"]).await;
    warehouse.compact(Mode::Complete, &replacing()).await;
    let fail = async |_: &mut Compactor| Err(volume_is_full());
    let erasure = Some((Table::Messages, &Logger("old") as &dyn RowFilter));
    assert!(warehouse.compactor(&replacing()).with_room(erasure, fail).await.is_err());
    warehouse.ahead.set(2 * metlog_model::time::HOUR);
    let mut other = warehouse.compactor(&replacing());
    assert!(other.run(Mode::Complete).await.unwrap().errors.is_empty());
    assert_eq!(other.losses().count(), 0);
    warehouse.assert_has(&["last"]).await;
    assert_eq!(warehouse.keys("catalog/freed").await, [""; 0]);
}

#[tokio::test]
async fn copy_that_has_the_rows_of_a_damaged_original_is_never_given_up() {
    for case in ["erasure", "retention of a logger", "full volume", "split"] {
        let warehouse = Warehouse::local();
        warehouse.store(72, "old", &["a"]).await;
        warehouse.store(72, "app", &["b", "c"]).await;
        warehouse.compact(Mode::Complete, &Settings::default()).await;
        let damaged = warehouse.keys_hours_ago(72).await.remove(1);
        warehouse.flip_bit(&damaged, 1).await;
        let retention = Retention {
            default: None,
            rules: vec![crate::RetentionRule::of_logger("old", Duration::from_secs(86_400))],
        };
        let keeping = Settings { retention: [("messages".into(), retention)].into(), ..Settings::default() };
        let mut compactor = warehouse.compactor(&if case == "split" { replacing() } else { keeping });
        if case == "full volume" {
            let fail = async |_: &mut Compactor| Err(volume_is_full());
            assert!(compactor.with_room(None, fail).await.is_err());
        }
        let report = match case {
            "erasure" => compactor.erase(Table::Messages, &Logger("old")).await.unwrap(),
            _ => compactor.run(Mode::Complete).await.unwrap(),
        };
        let is_named = |(_, _, error): &(_, _, Error)| matches!(error, Error::OnlyInCopy(key) if *key == damaged);
        assert_eq!(report.errors.iter().any(is_named), case != "split", "{case}: {report:?}");
        assert_eq!(warehouse.payloads().await, ["a", "b", "c"], "{case}");
    }
}
