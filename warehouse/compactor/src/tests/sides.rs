//! Tests that side objects stay consistent with their merged object through loss, replacement, erasure and upgrades.
use super::*;
use arrow::datatypes::Int64Type;
use metlog_catalog::Side;
use std::time::Duration;

const SUMMARIES: &str = "merged/trace_summaries";

/// Stores and merges three segments, each with one span of the same trace. The last segment cannot be replaced, because
/// the listener could store it again.
async fn merge_spans(warehouse: &Warehouse, settings: &Settings) {
    for name in ["a", "secret", "c"] {
        warehouse.store_rows(Table::Spans, spans(warehouse.hours_ago(3), &[(7, name)])).await;
    }
    warehouse.compact(Mode::Complete, settings).await;
}

/// Returns the number of spans that the merged object's summary counts, or `None` if readers get no summary.
async fn summarized(warehouse: &Warehouse) -> Option<i64> {
    let merged = warehouse.objects(Table::Spans).await.into_iter().find(Object::is_merged).unwrap();
    Some(warehouse.get(&merged.side(Side::Summary)?.location).await["spans"].as_primitive::<Int64Type>().value(0))
}

#[tokio::test]
async fn lost_side_object_is_built_again() {
    for warehouse in Warehouse::both() {
        merge_spans(&warehouse, &Settings::default()).await;
        warehouse.delete(&warehouse.keys(SUMMARIES).await[0]).await;
        warehouse.compact(Mode::Complete, &Settings::default()).await;
        assert_eq!(summarized(&warehouse).await, Some(3));
    }
}

#[tokio::test]
async fn truncated_side_object_is_built_again() {
    for warehouse in Warehouse::both() {
        merge_spans(&warehouse, &Settings::default()).await;
        let summary = warehouse.store.path(&warehouse.keys(SUMMARIES).await[0]);
        warehouse.store.objects.put(&summary, "PAR1".into()).await.unwrap();
        warehouse.compact(Mode::Complete, &Settings::default()).await;
        assert_eq!(summarized(&warehouse).await, Some(3));
    }
}

#[tokio::test]
async fn erasing_from_a_replacement_replaces_its_side_objects_too() {
    let settings = Settings { replace_after: Some(Duration::from_secs(3_600)), ..Settings::default() };
    for warehouse in Warehouse::both() {
        merge_spans(&warehouse, &settings).await;
        assert_eq!(summarized(&warehouse).await, Some(2));
        warehouse.compactor(&settings).erase(Table::Spans, &Logger("secret")).await.unwrap();
        assert_eq!((summarized(&warehouse).await, warehouse.keys(SUMMARIES).await.len()), (Some(1), 1));

        // Overwrite the merged object in place, as an earlier release did. Readers must then ignore the old summary.
        let merged = warehouse.objects(Table::Spans).await.into_iter().find(Object::is_merged).unwrap();
        let last = warehouse.store.path(warehouse.keys("spans").await.last().unwrap());
        warehouse.store.objects.copy(&last, &merged.meta.location).await.unwrap();
        assert_eq!(summarized(&warehouse).await, None);
    }
}

#[tokio::test]
async fn manifest_from_before_side_objects_keeps_its_summaries() {
    let warehouse = Warehouse::remote();
    merge_spans(&warehouse, &Settings::default()).await;
    for key in warehouse.keys("catalog/spans").await {
        let path = warehouse.store.path(&key);
        let bytes = warehouse.store.objects.get(&path).await.unwrap().bytes().await.unwrap();
        let mut manifest: serde_json::Value = serde_json::from_slice(&bytes).unwrap();
        let hours = manifest["hours"].as_array_mut().unwrap().iter_mut();
        for merged in hours.filter_map(|hour| hour.get_mut("merged")?.as_array_mut()).flatten() {
            let sides = merged.as_object_mut().unwrap().remove("sides").unwrap();
            merged["summary_size"] = sides["summary"]["size"].clone();
        }
        warehouse.store.objects.put(&path, manifest.to_string().into()).await.unwrap();
    }
    let summaries = warehouse.keys(SUMMARIES).await;
    assert_eq!(summarized(&warehouse).await, Some(3));
    warehouse.compact(Mode::Complete, &Settings::default()).await;
    assert_eq!((summarized(&warehouse).await, warehouse.keys(SUMMARIES).await), (Some(3), summaries));
}
