//! A store that refuses deletes or uploads: the work and the leftovers stay bounded.
use super::faulty::{Fault, Faulty, Request};
use super::traces::{expected, index_of, spans};
use super::*;
use metlog_model::trace_index::MERGED_AT_ONCE;

#[tokio::test]
async fn denied_deletes_cost_one_request_a_batch_and_are_made_up_for() {
    let store = Faulty::default();
    store.fail(Request::Delete, Fault::Denied);
    let mut sink = Parquet::new(Config::default(), store.store());
    let first_merge = MERGED_AT_ONCE as u64;
    let last = 3 * MERGED_AT_ONCE as u64;
    for segment in 1..=last {
        sink.write(&spans(segment)).await.unwrap();
        assert_eq!(store.take_count(Request::Delete), usize::from(segment >= first_merge), "{segment}");
        let listings = store.take_count(Request::List);
        assert!([1, first_merge].contains(&segment) || listings == 0, "the index is not listed again: {segment}");
    }
    sink.write(&spans(last)).await.unwrap();
    let (current, rows) = index_of(&store.objects).await;
    assert_eq!((current.len(), rows), (3, expected(1..last + 1)));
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
    let mut sinks = [start(), start()];
    for sink in &mut sinks {
        store.take_count(Request::Put);
        for _ in 0..5 {
            assert!(sink.probe().await.unwrap_err().message.contains("cannot be deleted"));
        }
        assert_eq!(store.take_count(Request::Put), 1);
    }
    assert_eq!(store.keys("_probe").await, ["w/_probe/web"]);
    store.repair();
    sinks[1].probe().await.unwrap();
    assert_eq!(store.keys("_probe").await, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn failed_and_abandoned_uploads_are_aborted() {
    let bytes = Bytes::from(vec![0; 20 << 20]);
    let minute = Duration::from_secs(60);
    for request in [Request::Part, Request::Complete] {
        for fault in [Fault::Unavailable, Fault::Stalled] {
            let store = Faulty::default();
            store.fail(request, fault);
            let writer = ObjectWriter::new(store.store(), minute);
            assert_eq!(writer.put("large", bytes.clone()).await.unwrap_err().next, Next::Retry(None));
            // The paused clock advances only when all other tasks are idle.
            tokio::time::sleep(minute).await;
            assert_eq!(store.take_count(Request::Abort), 1, "{request:?} {fault:?}");
            store.repair();
            writer.put("large", bytes.clone()).await.unwrap();
            tokio::time::sleep(minute).await;
            assert_eq!(store.take_count(Request::Abort), 0);
        }
    }
}

#[tokio::test]
async fn a_listener_with_a_slow_clock_announces_what_is_late_for_the_store() {
    for (hours, markers) in [(0, 0), (2, 1)] {
        let store = Faulty::with_clock_ahead(hours);
        store.objects.put(&store.store().path(metlog_store::late::COMPACTOR_KEY), "".into()).await.unwrap();
        let batch = batch_of(vec![messages(&[chrono::Utc::now().timestamp_micros()])]);
        Parquet::new(Config::default(), store.store()).write(&batch).await.unwrap();
        assert_eq!(store.keys("catalog/late").await.len(), markers);
    }
}
