//! Tests the Parquet sink with a store that denies deletes, fails uploads, or has a different clock. A failing store
//! must not make the sink send ever more requests, or leave probe objects and unfinished uploads to pile up.
use super::faulty::{Fault, Faulty, Request};
use super::traces::{expected_entries, read_index, spans};
use super::*;
use metlog_model::trace_index::MERGED_AT_ONCE;

/// Scenario: the sink merges objects of the trace index three times, but may not delete the inputs of the merges.
/// Guarantees: the sink tries only one delete per batch, and deletes all inputs once deletes are allowed.
#[tokio::test]
async fn denied_deletes_cost_one_request_per_batch_and_are_retried_later() {
    let store = Faulty::default();
    store.fail(Request::Delete, Fault::Denied);
    let mut sink = Parquet::new(Config::default(), store.store());
    let first_merge = MERGED_AT_ONCE as u64;
    let last = 3 * MERGED_AT_ONCE as u64;
    for segment in 1..=last {
        sink.write(&spans(segment)).await.unwrap();
        let expected_deletes = if segment >= first_merge { 1 } else { 0 };
        assert_eq!(store.take_count(Request::Delete), expected_deletes, "segment {segment}");
        // The sink may list objects only for its first batch and for its first merge.
        let listings = store.take_count(Request::List);
        assert!([1, first_merge].contains(&segment) || listings == 0, "segment {segment} caused a listing");
    }
    // After a retry of the last batch, readers use just the three merged objects.
    sink.write(&spans(last)).await.unwrap();
    let (current, entries) = read_index(&store.objects).await;
    assert_eq!((current.len(), entries), (3, expected_entries(1..last + 1)));
    store.repair();
    sink.write(&spans(last)).await.unwrap();
    assert_eq!(store.keys("trace_index").await.len(), 3);
}

#[tokio::test]
async fn probe_without_delete_permission_leaves_one_object_across_restarts() {
    let store = Faulty::default();
    let data = tempfile::tempdir().unwrap();
    let owner = Owner::settle("web", data.path(), None, &store.store()).await.unwrap();
    let start = || Parquet::new(Config::default(), store.store()).owned_by(owner.clone());
    store.fail(Request::Delete, Fault::Denied);
    // The second sink stands for the same listener after a restart.
    let mut sinks = [start(), start()];
    for sink in &mut sinks {
        // Reset the count.
        store.take_count(Request::Put);
        for _ in 0..5 {
            assert!(sink.probe().await.unwrap_err().message.contains("cannot be deleted"));
        }
        assert_eq!(store.take_count(Request::Put), 1, "only the first probe writes the object");
    }
    assert_eq!(store.keys("_probe").await, ["w/_probe/web"]);
    store.repair();
    sinks[1].probe().await.unwrap();
    assert_eq!(store.keys("_probe").await, Vec::<String>::new());
}

#[tokio::test(start_paused = true)]
async fn failed_and_abandoned_uploads_are_aborted() {
    // 20 MiB, which is enough for a multipart upload.
    let bytes = Bytes::from(vec![0; 20 << 20]);
    let minute = Duration::from_secs(60);
    for request in [Request::Part, Request::Complete] {
        for fault in [Fault::Unavailable, Fault::Stalled] {
            let store = Faulty::default();
            store.fail(request, fault);
            let writer = ObjectWriter::new(store.store(), minute);
            assert_eq!(writer.put("large", bytes.clone()).await.unwrap_err().next, Next::Retry(None));
            // Let the background task abort the upload. The paused clock advances only when all other tasks are idle.
            tokio::time::sleep(minute).await;
            assert_eq!(store.take_count(Request::Abort), 1, "{request:?} {fault:?}");
            store.repair();
            writer.put("large", bytes.clone()).await.unwrap();
            tokio::time::sleep(minute).await;
            assert_eq!(store.take_count(Request::Abort), 0, "a successful upload is not aborted");
        }
    }
}

/// Guarantees: a late object gets a marker for compactors, even if this host's clock is slow and only the store's clock
/// shows the delay.
#[tokio::test]
async fn an_object_that_is_late_by_the_clock_of_the_store_gets_a_marker() {
    for (hours_ahead, markers) in [(0, 0), (2, 1)] {
        let store = Faulty::with_clock_ahead(hours_ahead);
        // Markers are written only if a compactor has announced itself with this object.
        store.objects.put(&store.store().path(metlog_store::late::COMPACTOR_KEY), "".into()).await.unwrap();
        let batch = batch_of(vec![messages(&[chrono::Utc::now().timestamp_micros()])]);
        Parquet::new(Config::default(), store.store()).write(&batch).await.unwrap();
        assert_eq!(store.keys("catalog/late").await.len(), markers);
    }
}
