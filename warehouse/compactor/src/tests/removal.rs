//! Tests of the three ways in which rows are removed: retention, the size cap and erasure.
use super::*;
use crate::codec::Codec;
use crate::{Place, Retention, RetentionRule, Selection};
use metlog_model::object_path::ObjectPath;
use std::time::Duration;

fn hours(count: u64) -> Duration {
    Duration::from_secs(count * 3_600)
}

pub(super) fn keeping(table: Table, default: Option<u64>, owners: &[(&str, u64)]) -> Settings {
    let selection = if table == Table::Messages { Selection::Logger } else { Selection::Service };
    let rule = |&(owner, keep): &(&str, u64)| RetentionRule::new(table, selection(owner.into()), Some(hours(keep)));
    let rules = owners.iter().map(|owner| rule(owner).unwrap()).collect();
    let retention = Retention { default: default.map(hours), rules };
    Settings { retention: [(table.name().to_owned(), retention)].into(), ..Settings::default() }
}

#[tokio::test]
async fn retention_deletes_old_hours_with_their_copies() {
    for warehouse in Warehouse::both() {
        warehouse.store(60, "app", &["old", "older"]).await;
        warehouse.store(3, "app", &["a", "b"]).await;
        warehouse.compact(Mode::Complete, &Settings::default()).await;
        let settings = keeping(Table::Messages, Some(30), &[]);
        assert_eq!(warehouse.compact(Mode::DryRun, &settings).await.expired, 2);
        let report = warehouse.compact(Mode::Background, &settings).await;
        assert_eq!((report.expired, report.status.tables["messages"].expired_objects), (2, 2));
        assert_eq!(warehouse.payloads().await, ["a", "b"]);
        assert_eq!(warehouse.glob("messages", "payload").await, ["a", "b"]);
        assert_eq!(warehouse.glob("merged/messages", "payload").await, ["a", "b"]);
    }
}

#[tokio::test]
async fn expired_table_keeps_an_object_with_its_columns() {
    for warehouse in Warehouse::both() {
        warehouse.store(60, "app", &["old"]).await;
        warehouse.compact(Mode::Complete, &keeping(Table::Messages, Some(5), &[])).await;
        let [key] = &warehouse.keys("messages").await[..] else { panic!("not one object") };
        let rows = warehouse.get(&warehouse.store.path(key)).await;
        assert_eq!((rows.num_rows(), rows.schema().fields()), (0, Table::Messages.schema().fields()));
    }
}

#[tokio::test]
async fn loggers_can_be_kept_shorter_or_longer_than_their_table() {
    for warehouse in Warehouse::both() {
        for age in [2, 10, 30, 100] {
            let rows =
                ["app", "audit", "debug"].map(|logger| (warehouse.hours_ago(age), logger, format!("{logger} {age}")));
            warehouse.store_rows(Table::Messages, messages(&rows)).await;
        }
        let settings = keeping(Table::Messages, Some(20), &[("debug", 5), ("audit", 50)]);
        warehouse.compact(Mode::Complete, &settings).await;
        warehouse.store(10, "debug", &["late"]).await;
        warehouse.compact(Mode::Background, &settings).await;
        let expected = ["app 10", "app 2", "audit 10", "audit 2", "audit 30", "debug 2"];
        assert_eq!(warehouse.payloads().await, expected);
        warehouse.ahead.set(31 * 60 * SECOND);
        warehouse.compact(Mode::Background, &settings).await;
        assert_eq!(warehouse.glob("messages", "payload").await, expected);
    }
}

#[tokio::test]
async fn retention_reaches_the_unknown_partition() {
    let warehouse = Warehouse::remote();
    let rows: Vec<_> = (0..100).map(|age| (warehouse.hours_ago(10 * age), "app", age.to_string())).collect();
    warehouse.store_rows(Table::Messages, messages(&rows)).await;
    assert!(warehouse.keys("messages").await.iter().any(|key| key.contains("HIVE")));
    warehouse.compact(Mode::Complete, &keeping(Table::Messages, Some(25), &[])).await;
    assert_eq!(warehouse.payloads().await, ["0", "1", "2"]);
}

#[tokio::test]
async fn summaries_and_index_entries_expire_with_their_spans() {
    for warehouse in Warehouse::both() {
        let old = spans(warehouse.hours_ago(100), &[(16, "old"); 1_100]);
        let both = concat_batches(&old.schema(), [&old, &spans(warehouse.hours_ago(1), &[(2, "new")])]).unwrap();
        warehouse.store_rows(Table::Spans, old).await;
        warehouse.store_rows(Table::Spans, both).await;
        warehouse.compact(Mode::Complete, &Settings::default()).await;
        assert_eq!(warehouse.keys("trace_summaries").await.len(), 2);
        warehouse.compact(Mode::Complete, &keeping(Table::Spans, Some(30), &[])).await;
        assert_eq!(warehouse.glob("spans", "name").await, ["new"]);
        let status = warehouse.compact(Mode::Background, &Settings::default()).await.status;
        assert_eq!(status.error, None, "the index does not miss what has expired");
        assert_eq!(warehouse.glob("trace_index", "trace_id").await, [format!("{:032x}", 2)]);
        assert_eq!([warehouse.keys("trace_summaries").await, warehouse.keys("merged").await].concat(), [""; 0]);
    }
}

#[tokio::test]
async fn size_cap_deletes_the_oldest_hours_but_never_the_current_one() {
    for warehouse in Warehouse::both() {
        warehouse.store(0, "app", &["now"]).await;
        for age in [50, 5, 4] {
            warehouse.store(age, "app", &[&format!("{age}a"), &format!("{age}b")]).await;
        }
        let total = |report: &Report| report.status.tables.values().map(|table| table.bytes).sum::<u64>();
        let capped = |bytes| Settings { max_bytes: Some(bytes), ..Settings::default() };
        let bytes = total(&warehouse.compact(Mode::Complete, &Settings::default()).await);
        assert_eq!(warehouse.compact(Mode::Background, &capped(bytes)).await.expired, 0);
        assert!(total(&warehouse.compact(Mode::Background, &capped(bytes - 1)).await) < bytes);
        assert_eq!(warehouse.payloads().await, ["4a", "4b", "5a", "5b", "now"]);
        let started = warehouse.started;
        warehouse.compactor(&capped(1)).with_clock(move || started).run(Mode::Background).await.unwrap();
        assert_eq!(warehouse.payloads().await, ["now"]);
    }
}

#[tokio::test]
async fn erasure_reaches_originals_copies_and_replacements() {
    for warehouse in Warehouse::both() {
        for age in [50, 3] {
            warehouse.store(age, "secret", &["password"]).await;
            warehouse.store(age, "app", &["a", "b"]).await;
        }
        warehouse.compact(Mode::Complete, &Settings { replace_after: Some(hours(20)), ..Settings::default() }).await;
        let mut compactor = warehouse.compactor(&Settings::default());
        assert_eq!(compactor.count(Table::Messages, &Logger("secret")).await.unwrap().erased_rows, 2);
        let report = compactor.erase(Table::Messages, &Logger("secret")).await.unwrap();
        assert_eq!((report.erased_rows, report.errors.len()), (2, 0));
        assert_eq!(warehouse.keys("merged").await, [""; 0]);
        assert_eq!(warehouse.glob("messages", "payload").await, ["a", "a", "b", "b"]);
        assert_eq!(warehouse.compact(Mode::Background, &Settings::default()).await.merged, 2);
        assert_eq!(warehouse.payloads().await, ["a", "a", "b", "b"]);
    }
}

#[tokio::test]
async fn erasure_reaches_the_copies_of_a_deleted_catalog() {
    for warehouse in Warehouse::both() {
        for _ in 0..6 {
            for age in [3, 100] {
                warehouse.store(age, "secret", &["password"]).await;
                warehouse.store(age, "app", &["a"]).await;
            }
            warehouse.compact(Mode::Background, &Settings::default()).await;
        }
        // Delete the catalog and the older day's originals, so that only copies are left of that day.
        let old = format!("messages/dt={}", Hour::of(warehouse.hours_ago(100)).date());
        for key in [warehouse.keys("catalog").await, warehouse.keys(&old).await].concat() {
            warehouse.delete(&key).await;
        }
        let report = warehouse.compactor(&Settings::default()).erase(Table::Messages, &Logger("secret")).await.unwrap();
        assert_eq!((report.erased_rows, report.errors.len()), (6, 0));
        assert_eq!(warehouse.keys("merged").await, [""; 0]);
    }
}

#[tokio::test]
async fn only_the_warehouse_itself_is_taken_for_one() {
    let warehouse = Warehouse::remote();
    let place =
        async |prefix: &str| Place::of(&Store { prefix: prefix.into(), ..warehouse.store.clone() }).await.unwrap();
    assert_eq!(place("ware/house").await, Place::Empty);
    warehouse.compact(Mode::Complete, &Settings::default()).await;
    assert_eq!(place("ware/house").await, Place::Empty);
    warehouse.store(3, "app", &["a", "b"]).await;
    assert_eq!(place("ware/house").await, Place::Warehouse);
    warehouse.compactor(&Settings::default()).with_export("s3://bucket").run(Mode::Complete).await.unwrap();
    for prefix in ["", "ware", "ware/house/messages", "ware/house/merged", "ware/house/catalog", "ware/house/iceberg"] {
        assert_eq!(place(prefix).await, Place::Other, "{prefix}");
    }
    warehouse.store.objects.put(&"new/_owners/web/owner.json".into(), "{}".into()).await.unwrap();
    assert_eq!(place("new").await, Place::Warehouse);
}

#[tokio::test]
async fn erasing_spans_deletes_the_summaries_that_name_them() {
    let warehouse = Warehouse::local();
    for name in ["secret", "public"] {
        warehouse.store_rows(Table::Spans, spans(warehouse.hours_ago(3), &[(16, name); 1_100])).await;
    }
    warehouse.compact(Mode::Complete, &Settings::default()).await;
    warehouse.compactor(&Settings::default()).erase(Table::Spans, &Logger("secret")).await.unwrap();
    let mut names = warehouse.glob("trace_summaries", "root_name").await;
    names.dedup();
    assert_eq!(names, ["public"]);
    assert_eq!(warehouse.keys("merged/spans").await, [""; 0]);
    assert_eq!(warehouse.glob("merged/trace_summaries", "root_name").await, [""; 0]);
}

#[tokio::test]
async fn erasure_drops_traces_without_remaining_spans_from_the_index_even_after_an_interruption() {
    for warehouse in Warehouse::both() {
        let rows = [(1, "secret"), (2, "secret"), (2, "public"), (3, "public")];
        warehouse.store_rows(Table::Spans, spans(warehouse.hours_ago(3), &rows)).await;
        warehouse.store_rows(Table::Spans, spans(warehouse.hours_ago(50), &[(4, "secret"), (5, "fails")])).await;
        let mut compactor = warehouse.compactor(&Settings::default());
        assert!(compactor.erase(Table::Spans, &FailsPartWay).await.is_err());
        assert_eq!(warehouse.glob("spans", "name").await, ["fails", "public", "public", "secret"]);
        compactor.erase(Table::Spans, &Logger("secret")).await.unwrap();
        assert_eq!(warehouse.glob("trace_index", "trace_id").await, [2, 3, 5].map(|id| format!("{id:032x}")));
        assert_eq!(warehouse.keys("catalog/erased-traces").await, [""; 0]);
    }
}

#[tokio::test]
async fn damaged_note_of_erased_traces_is_reported() {
    let warehouse = Warehouse::remote();
    warehouse.store_rows(Table::Spans, spans(warehouse.hours_ago(3), &[(1, "secret")])).await;
    warehouse.store_rows(Table::Spans, spans(warehouse.hours_ago(50), &[(5, "fails")])).await;
    let mut compactor = warehouse.compactor(&Settings::default());
    assert!(compactor.erase(Table::Spans, &FailsPartWay).await.is_err());
    let note = warehouse.keys("catalog/erased-traces").await.remove(0);
    let flipped = format!("{:032x}\n", 3);
    warehouse.store.objects.put(&warehouse.store.path(&note), flipped.into()).await.unwrap();
    let report = compactor.erase(Table::Spans, &Logger("secret")).await.unwrap();
    assert_eq!(report.unreadable, [note].into());
}

struct FailsPartWay;

impl RowFilter for FailsPartWay {
    fn matches(&self, rows: &RecordBatch) -> Result<BooleanArray, ArrowError> {
        let fails = Logger("fails").matches(rows)?.true_count() > 0;
        if fails { Err(ArrowError::DivideByZero) } else { Logger("secret").matches(rows) }
    }
}

#[tokio::test]
async fn erasure_changes_no_object_in_an_hour_or_in_the_unknown_partition() {
    for warehouse in Warehouse::both() {
        // The rows of future hours stay in the unknown partition.
        let row =
            |nth: i64| (warehouse.hours_ago(-100 - nth / 2), ["secret", "app"][nth as usize % 2], format!("{nth:03}"));
        warehouse.store_rows(Table::Messages, messages(&Vec::from_iter((0..140).map(row)))).await;
        let before = warehouse.keys("messages").await;
        assert!(before.iter().any(|key| key.contains("HIVE")));
        let report = warehouse.compactor(&Settings::default()).erase(Table::Messages, &Logger("secret")).await.unwrap();
        assert_eq!((report.erased_rows, report.errors.len()), (70, 0));
        let left = warehouse.keys("messages").await;
        assert!(before.iter().all(|key| !left.contains(key)), "{left:?}");
        let expected = Vec::from_iter((1..140).step_by(2).map(|nth| format!("{nth:03}")));
        assert_eq!(warehouse.payloads().await, expected);
        assert_eq!(warehouse.glob("messages", "payload").await, expected);
    }
}

/// An earlier release, which erased by overwriting, wrote a marker, overwrote one of two objects, and was killed.
#[tokio::test]
async fn erasure_that_overwrote_objects_is_finished() {
    let warehouse = Warehouse::remote();
    for age in [4, 3] {
        warehouse.store(age, "secret", &["password"]).await;
        warehouse.store(age, "app", &["a"]).await;
    }
    warehouse.store(0, "app", &["last"]).await;
    let settings = Settings { replace_after: Some(Duration::ZERO), ..Settings::default() };
    warehouse.compact(Mode::Complete, &settings).await;
    let key = warehouse.keys("messages").await.remove(0);
    let path = ObjectPath::parse(&key).unwrap();
    let rest = crate::codec::Parquet::new(1).erase(&path, warehouse.content(&key).await, &Logger("secret")).unwrap();
    let marker =
        format!("catalog/late/messages/{}_metlog.rewriting-{}-0", path.partition.hour().unwrap().0, warehouse.now());
    for (key, content) in [(&key, rest.object), (&marker, Bytes::new())] {
        warehouse.store.objects.put(&warehouse.store.path(key), content.into()).await.unwrap();
    }
    // Imitate that release's manifests, which have tags, side objects that name their source, and the state that was
    // committed before the overwriting.
    for key in warehouse.keys("catalog/messages").await {
        let mut manifest: serde_json::Value = serde_json::from_slice(&warehouse.content(&key).await).unwrap();
        manifest["held_until"] = (warehouse.now() + 600 * SECOND).into();
        for hour in manifest["hours"].as_array_mut().unwrap().iter_mut().filter(|hour| hour.get("merged").is_some()) {
            hour["pending_since"] = hour["listed_at"].clone();
            hour["sealed_replacements"] = serde_json::json!([]);
            hour["merged"][0]["sides"] = serde_json::json!({"search_2": {"id": 1, "size": 0, "source": 7}});
            hour["checked"].as_object_mut().unwrap().values_mut().for_each(|checked| checked["tag"] = 7.into());
        }
        let content = metlog_store::checksum::add_to_json(manifest.to_string());
        warehouse.store.objects.put(&warehouse.store.path(&key), content.into()).await.unwrap();
    }
    assert_eq!(warehouse.payloads().await, ["a", "a", "last", "password"]);
    let report = warehouse.compactor(&settings).erase(Table::Messages, &Logger("secret")).await.unwrap();
    assert_eq!((report.erased_rows, report.errors.len()), (1, 0));
    warehouse.compact(Mode::Complete, &settings).await;
    assert_eq!(warehouse.glob("messages", "payload").await, ["a", "a", "last"]);
    assert!(!warehouse.keys("").await.iter().any(|left| [&key, &marker].contains(&left)));
}

#[tokio::test]
async fn objects_without_rows_are_no_loss_and_one_is_written_again() {
    for (listeners, replace_after) in [(1, None), (3, None), (3, Some(Duration::ZERO))] {
        let warehouse = Warehouse::remote();
        warehouse.store(60, "app", &["a"]).await;
        let empty = warehouse.keys("spans").await.remove(0);
        for nth in 1..listeners {
            let other = warehouse.store.path(&empty.replace("/web-", &format!("/web{nth}-")));
            warehouse.store.objects.copy(&warehouse.store.path(&empty), &other).await.unwrap();
        }
        warehouse.ahead.set(8 * 24 * metlog_model::time::HOUR);
        let mut compactor = warehouse.compactor(&Settings { replace_after, ..Settings::default() });
        compactor.run(Mode::Complete).await.unwrap();
        for key in [warehouse.keys("spans").await, warehouse.keys("merged/spans").await].concat() {
            warehouse.delete(&key).await;
        }
        let report = compactor.run(Mode::Background).await.unwrap();
        assert_eq!((compactor.losses().count(), report.errors.len()), (0, 0), "{listeners} {replace_after:?}");
        assert_eq!(warehouse.keys("spans").await.len(), 1);
    }
}

#[tokio::test]
async fn erasure_reaches_a_waiting_copy_from_a_clock_that_is_ahead() {
    let warehouse = Warehouse::remote();
    let rows = ["app", "debug", "secret"].map(|logger| (warehouse.hours_ago(10), logger, logger));
    warehouse.store_rows(Table::Messages, messages(&rows)).await;
    warehouse.store(0, "app", &["last"]).await;
    warehouse.ahead.set(120 * SECOND);
    warehouse.compact(Mode::Background, &keeping(Table::Messages, None, &[("debug", 5)])).await;
    warehouse.ahead.set(0);
    warehouse.compactor(&Settings::default()).erase(Table::Messages, &Logger("secret")).await.unwrap();
    assert_eq!(warehouse.glob("messages", "payload").await, ["app", "last"]);
    assert_eq!(warehouse.payloads().await, ["app", "last"]);
}

/// Stores two segments, two days ago, each with one row of each logger. The second segment is the listener's last, and
/// so is not settled: the listener could store it again.
async fn store_two_mixed_segments(warehouse: &Warehouse) {
    for segment in [1, 2] {
        let rows = ["app", "debug", "trace"].map(|it| (warehouse.hours_ago(50), it, format!("{it} {segment}")));
        warehouse.store_rows(Table::Messages, messages(&rows)).await;
    }
}

#[tokio::test]
async fn retention_hides_rows_of_a_listeners_last_segment_but_deletes_it_only_after_the_next() {
    let warehouse = Warehouse::remote();
    store_two_mixed_segments(&warehouse).await;
    let settings = keeping(Table::Messages, None, &[("debug", 5)]);
    warehouse.compact(Mode::Complete, &settings).await;
    assert_eq!(warehouse.payloads().await, ["app 1", "app 2", "trace 1", "trace 2"]);
    assert_eq!(warehouse.glob("messages", "payload").await, ["app 1", "app 2", "debug 2", "trace 1", "trace 2"]);
    warehouse.compact(Mode::Background, &settings).await;
    let manifests = warehouse.keys("catalog/messages").await;
    warehouse.compact(Mode::Background, &settings).await;
    assert_eq!(warehouse.keys("catalog/messages").await, manifests, "a waiting hour costs no commits");

    // Queries must see no expired rows after a further rule is added, nor after the loss of the copy that hides these
    // rows.
    let settings = keeping(Table::Messages, None, &[("debug", 5), ("trace", 5)]);
    for _ in 0..2 {
        warehouse.compact(Mode::Complete, &settings).await;
        assert_eq!(warehouse.payloads().await, ["app 1", "app 2"]);
        warehouse.delete_all("merged").await;
    }
    warehouse.store(0, "app", &["next"]).await;
    warehouse.compact(Mode::Complete, &settings).await;
    assert_eq!(warehouse.glob("messages", "payload").await, ["app 1", "app 2", "next"]);
}

#[tokio::test]
async fn erasure_reaches_expired_rows_that_wait_in_a_listeners_last_segment() {
    let warehouse = Warehouse::remote();
    store_two_mixed_segments(&warehouse).await;
    warehouse.compact(Mode::Complete, &keeping(Table::Messages, None, &[("debug", 5)])).await;
    let mut eraser = warehouse.compactor(&Settings::default());
    for (logger, rows) in [("debug", 1), ("app", 2)] {
        assert_eq!(eraser.count(Table::Messages, &Logger(logger)).await.unwrap().erased_rows, rows);
    }
    let report = eraser.erase(Table::Messages, &Logger("debug")).await.unwrap();
    assert!(report.errors.is_empty(), "{report:?}");
    assert_eq!(warehouse.glob("messages", "payload").await, ["app 1", "app 2", "trace 1", "trace 2"]);
}
