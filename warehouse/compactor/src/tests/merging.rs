//! Tests of the ordinary life of an hour: merging its originals, sealing the hour, and replacing the originals.
use super::*;
use crate::Error;
use async_trait::async_trait;
use futures::stream::BoxStream;
use metlog_catalog::Hot;
use metlog_model::object_path::ObjectPath;
use metlog_model::time::HOUR;
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStore, PutOptions, PutPayload};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;

/// A store that records which prefixes are listed, and ignores the conditions of writes.
#[derive(Debug)]
struct Careless(Arc<dyn ObjectStore>, Mutex<Vec<String>>);

impl std::fmt::Display for Careless {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("careless")
    }
}

type Stored<T> = object_store::Result<T>;

#[async_trait]
impl ObjectStore for Careless {
    async fn put_opts(&self, path: &Path, payload: PutPayload, _: PutOptions) -> Stored<object_store::PutResult> {
        self.0.put(path, payload).await
    }

    async fn put_multipart_opts(
        &self,
        path: &Path,
        options: object_store::PutMultipartOptions,
    ) -> Stored<Box<dyn object_store::MultipartUpload>> {
        self.0.put_multipart_opts(path, options).await
    }

    async fn get_opts(&self, path: &Path, options: object_store::GetOptions) -> Stored<object_store::GetResult> {
        self.0.get_opts(path, options).await
    }

    fn delete_stream(&self, paths: BoxStream<'static, Stored<Path>>) -> BoxStream<'static, Stored<Path>> {
        self.0.delete_stream(paths)
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Stored<ObjectMeta>> {
        self.1.lock().push(prefix.unwrap().to_string());
        self.0.list(prefix)
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Stored<object_store::ListResult> {
        self.0.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: object_store::CopyOptions) -> Stored<()> {
        self.0.copy_opts(from, to, options).await
    }
}

fn replacing() -> Settings {
    Settings { replace_after: Some(Duration::ZERO), ..Settings::default() }
}

#[tokio::test]
async fn merging_gives_one_object_an_hour_and_leaves_the_table_alone() {
    for warehouse in Warehouse::both() {
        warehouse.store(30, "app", &["a", "b", "c"]).await;
        warehouse.store(0, "app", &["d", "e"]).await;
        let before = warehouse.keys("messages").await;
        let report = warehouse.compact(Mode::Complete, &Settings::default()).await;
        assert_eq!((report.merged, report.written), (5, 2));
        assert_eq!(
            warehouse.objects(Table::Messages).await.iter().map(Object::is_merged).collect::<Vec<_>>(),
            [true; 2]
        );
        assert_eq!(warehouse.payloads().await, ["a", "b", "c", "d", "e"]);
        assert_eq!(warehouse.keys("messages").await, before);
        let status = &report.status.tables["messages"];
        assert_eq!((status.originals, status.copied_originals, status.merged_objects), (5, 5, 2));
        assert_eq!((status.oldest, status.pending_since), (Some(warehouse.hours_ago(30) - SECOND), None));
        assert_eq!(warehouse.compact(Mode::Complete, &Settings::default()).await.written, 0);
    }
}

#[tokio::test]
async fn background_passes_write_each_row_twice_after_its_listener() {
    let warehouse = Warehouse::remote();
    let mut copies = BTreeMap::new();
    for minute in (5..=120).step_by(5) {
        // Store enough originals for a merge, four times during the hour.
        if minute < 60 && minute % 15 == 5 {
            warehouse.store(3, "app", &[format!("{minute:02}").as_str(); 50]).await;
        }
        warehouse.ahead.set(warehouse.hours_ago(3) + minute * 60 * SECOND - warehouse.clock.now());
        warehouse.compact(Mode::Background, &Settings::default()).await;
        for key in warehouse.keys("merged/messages").await {
            let rows = warehouse.get(&warehouse.store.path(&key)).await;
            copies.insert(key, strings(&rows, "payload"));
        }
    }
    let mut written: Vec<String> = copies.into_values().flatten().collect();
    written.sort();
    assert_eq!(written, [["05"; 100], ["20"; 100], ["35"; 100], ["50"; 100]].concat());
    assert_eq!(warehouse.objects(Table::Messages).await.len(), 1);
}

#[tokio::test]
async fn dry_run_reports_the_work_and_writes_nothing() {
    let warehouse = Warehouse::remote();
    warehouse.store(3, "app", &["a", "b", "c"]).await;
    let before = warehouse.keys("").await;
    let report = warehouse.compact(Mode::DryRun, &replacing()).await;
    assert_eq!((report.merged, report.written, report.replaced), (2, 1, 2));
    assert_eq!(warehouse.keys("").await, before);
}

#[tokio::test]
async fn sealed_hours_are_not_listed_until_a_late_object_is_announced() {
    for warehouse in Warehouse::both() {
        warehouse.store(3, "app", &["a", "b"]).await;
        // A directory counts as unchanged only once its modification time is clearly in the past.
        warehouse.ahead.set(60 * SECOND);
        warehouse.compact(Mode::Complete, &Settings::default()).await;
        let hour = Partition::Hour(Hour::of(warehouse.hours_ago(3)));
        let is_listed = async || {
            let store = Arc::new(Careless(Arc::clone(&warehouse.store.objects), Mutex::default()));
            let view = warehouse.catalog.table(store.clone(), Table::Messages, None, warehouse.now()).await.unwrap();
            view.objects(&[hour]).await.unwrap();
            store.1.lock().iter().any(|prefix| prefix.contains("hour="))
        };
        assert!(!is_listed().await);
        warehouse.store(3, "app", &["late"]).await;
        assert!(is_listed().await);
        assert_eq!(warehouse.payloads().await, ["a", "b", "late"]);
        warehouse.compact(Mode::Background, &Settings::default()).await;
        assert!(!is_listed().await);
        assert_eq!(warehouse.payloads().await, ["a", "b", "late"]);
        assert_eq!(warehouse.objects(Table::Messages).await.len(), 1);
        warehouse.ahead.set(2 * HOUR);
        warehouse.compact(Mode::Background, &Settings::default()).await;
        assert_eq!(warehouse.keys("merged").await.len(), 1, "the superseded copy is gone after the grace");
    }
}

#[tokio::test]
async fn originals_deleted_by_hand_are_noticed_at_once_in_a_directory_and_within_a_day_elsewhere() {
    for warehouse in Warehouse::both() {
        warehouse.store(3, "app", &["a", "b"]).await;
        warehouse.compact(Mode::Complete, &Settings::default()).await;
        warehouse.delete(&warehouse.keys("messages").await[0]).await;
        warehouse.ahead.set(if warehouse.store.folder.is_some() { 0 } else { 24 * HOUR });
        assert_eq!(warehouse.payloads().await, ["b"]);
    }
}

#[tokio::test]
async fn deleted_copy_gives_way_to_its_originals_and_is_written_again() {
    for warehouse in Warehouse::both() {
        warehouse.store(3, "app", &["a", "b"]).await;
        warehouse.compact(Mode::Complete, &Settings::default()).await;
        warehouse.delete(&warehouse.keys("merged").await[0]).await;
        warehouse.catalog.invalidate();
        assert_eq!(warehouse.payloads().await, ["a", "b"]);
        assert_eq!(warehouse.compact(Mode::Complete, &Settings::default()).await.merged, 2);
    }
}

#[tokio::test]
async fn truncated_copy_gives_way_to_its_originals_and_never_replaces_them() {
    for warehouse in Warehouse::both() {
        warehouse.store(3, "app", &["a", "b"]).await;
        warehouse.store(0, "app", &["last"]).await;
        warehouse.compact(Mode::Complete, &Settings::default()).await;
        let copy = warehouse.store.path(&warehouse.keys("merged/messages").await[0]);
        warehouse.store.objects.put(&copy, "PAR1".into()).await.unwrap();
        warehouse.catalog.invalidate();
        assert_eq!(warehouse.payloads().await, ["a", "b", "last"]);
        let report = warehouse.compact(Mode::Complete, &replacing()).await;
        assert_eq!((report.merged, report.replaced), (2, 2));
        assert_eq!(warehouse.glob("messages", "payload").await, ["a", "b", "last"]);
    }
}

#[tokio::test]
async fn unreadable_original_is_reported_and_the_rest_is_merged() {
    let warehouse = Warehouse::remote();
    warehouse.store(3, "app", &["a", "b", "c"]).await;
    let broken = warehouse.keys("messages").await.remove(1);
    warehouse.store.objects.put(&warehouse.store.path(&broken), "not Parquet".into()).await.unwrap();
    let report = warehouse.compact(Mode::Complete, &Settings::default()).await;
    assert_eq!((report.merged, report.unreadable), (2, [broken.clone()].into()));
    let objects = warehouse.objects(Table::Messages).await;
    assert_eq!(objects.iter().filter(|it| !it.is_merged()).map(|it| it.path.key()).collect::<Vec<_>>(), [broken]);
}

#[tokio::test]
async fn store_without_conditional_writes_is_left_unmerged() {
    let mut warehouse = Warehouse::remote();
    warehouse.store.objects = Arc::new(Careless(warehouse.store.objects, Mutex::default()));
    warehouse.store(3, "app", &["a", "b"]).await;
    let result = warehouse.compactor(&replacing()).run(Mode::Complete).await;
    assert!(matches!(result, Err(Error::NoConditionalWrites)), "{result:?}");
    assert_eq!(warehouse.keys("merged").await, [""; 0]);
    assert_eq!(warehouse.payloads().await, ["a", "b"]);
}

#[tokio::test]
async fn one_compactor_works_in_each_interval() {
    let warehouse = Warehouse::local();
    let interval = Duration::from_secs(300);
    let at = |seconds: i64| warehouse.compactor(&Settings::default()).with_clock(move || seconds * SECOND);
    assert!(at(3_000).run_in_turn(interval).await.unwrap().is_some());
    assert!(at(3_299).run_in_turn(interval).await.unwrap().is_none());
    assert_eq!(crate::status(&warehouse.store).await.unwrap().unwrap().updated_at, 3_000 * SECOND);
    assert!(at(3_300).run_in_turn(interval).await.unwrap().is_some());
    assert_eq!(warehouse.keys("catalog/leases").await.len(), 1);
}

#[tokio::test]
async fn replacing_deletes_originals_except_a_listeners_last() {
    for warehouse in Warehouse::both() {
        warehouse.store(3, "app", &["a", "b", "c", "last"]).await;
        warehouse.compact(Mode::Complete, &Settings::default()).await;
        assert_eq!(warehouse.compact(Mode::Complete, &replacing()).await.replaced, 3);
        assert_eq!(warehouse.keys("messages").await.len(), 2);
        warehouse.ahead.set(2 * HOUR);
        warehouse.compact(Mode::Background, &replacing()).await;
        assert_eq!(warehouse.keys("merged").await, [""; 0]);
        assert_eq!(warehouse.payloads().await, ["a", "b", "c", "last"]);
        assert_eq!(warehouse.glob("messages", "payload").await, ["a", "b", "c", "last"]);
    }
}

#[tokio::test]
async fn replaced_segment_that_is_stored_again_is_never_counted_twice() {
    let warehouse = Warehouse::remote();
    warehouse.store(3, "app", &["a", "b", "c"]).await;
    warehouse.compact(Mode::Complete, &replacing()).await;
    let hot = Some(Hot::from_iter([("web".to_owned(), 1)]));
    let view = warehouse.catalog.table(Arc::clone(&warehouse.store.objects), Table::Messages, hot, warehouse.now());
    let result = view.await.unwrap().objects(&[Hour::of(warehouse.hours_ago(3)).into()]).await;
    assert!(matches!(result, Err(Error::Redelivery(_))), "{result:?}");
    warehouse.segment.set(0);
    warehouse.store(3, "app", &["a"]).await;
    assert_eq!(warehouse.payloads().await, ["a", "b", "c"]);
    warehouse.compact(Mode::Background, &replacing()).await;
    assert_eq!(warehouse.glob("messages", "payload").await, ["a", "b", "c"]);
}

#[tokio::test]
async fn replaced_spans_are_located_with_their_summary() {
    for warehouse in Warehouse::both() {
        for name in ["a", "b", "c"] {
            warehouse.store_rows(Table::Spans, spans(warehouse.hours_ago(3), &[(7, name)])).await;
        }
        let paths = warehouse.keys("spans").await.iter().filter_map(|key| ObjectPath::parse(key)).collect();
        warehouse.compact(Mode::Complete, &replacing()).await;
        let catalog = Arc::clone(&warehouse.catalog);
        let store = Arc::clone(&warehouse.store.objects);
        let objects = tokio::spawn(async move { catalog.locate(store, paths, None).await.unwrap() }).await.unwrap();
        let [merged, last] = &objects[..] else { panic!("{objects:?}") };
        assert_eq!(strings(&warehouse.get(&merged.meta.location).await, "name"), ["a", "b"]);
        assert_eq!(strings(&warehouse.get(&last.meta.location).await, "name"), ["c"]);
        assert_eq!(warehouse.get(&merged.side(metlog_catalog::Side::Summary).unwrap().location).await.num_rows(), 1);
    }
}

#[tokio::test]
async fn guard_that_the_catalog_does_not_know_stops_readers_and_compactors() {
    let warehouse = Warehouse::remote();
    warehouse.store(3, "app", &["a", "b"]).await;
    let hour = Hour::of(warehouse.hours_ago(3));
    let [guard, _] = crate::layout::MergedId::new(1, 0).guard_keys(Table::Messages, hour);
    warehouse.store.objects.put(&warehouse.store.path(&guard), "guard".into()).await.unwrap();
    let report = warehouse.compactor(&Settings::default()).run(Mode::Complete).await.unwrap();
    assert!(matches!(report.errors[..], [(_, _, Error::UnknownGuard(_))]), "{report:?}");
    let view = warehouse.catalog.table(Arc::clone(&warehouse.store.objects), Table::Messages, None, warehouse.now());
    assert!(matches!(view.await.unwrap().objects(&[hour.into()]).await, Err(Error::UnknownGuard(_))));
}

#[tokio::test]
async fn nearly_full_disk_stops_merging_and_is_reported() {
    let warehouse = Warehouse::local();
    warehouse.store(3, "app", &["a", "b"]).await;
    let mut compactor = warehouse.compactor(&Settings::default());
    compactor.context.limits.free_bytes_min = u64::MAX;
    let status = compactor.run(Mode::Complete).await.unwrap().status;
    assert!(status.error.unwrap().contains("nearly full") && status.tables["messages"].pending_since.is_some());
    assert_eq!(warehouse.keys("merged").await, [""; 0]);
}
