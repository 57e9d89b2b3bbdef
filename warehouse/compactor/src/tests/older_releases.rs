//! Tests what releases from before the catalog see during a replacement. These releases list a table's directory, and
//! read every object whose name fits their pattern.
use super::*;
use object_store::throttle::{ThrottleConfig, ThrottledStore};
use std::time::Duration;

/// True if the old releases read the object with this key. The rule is copied from these releases, and must not change.
fn is_read(key: &str) -> bool {
    let name = key.rsplit('/').next().and_then(|name| name.strip_suffix(".parquet")?.rsplit_once('-'));
    name.is_some_and(|(listener, segment)| {
        !listener.starts_with('.')
            && listener.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_.".contains(&byte))
            && segment.parse::<u64>().is_ok_and(|number| format!("{number:012}") == segment)
    })
}

/// Returns the sorted payloads that an old release sees, or `None` if its query would fail.
async fn payloads(warehouse: &Warehouse) -> Option<String> {
    let mut payloads = Vec::new();
    for key in warehouse.keys("messages").await.into_iter().filter(|key| is_read(key)) {
        let bytes = warehouse.store.objects.get(&warehouse.store.path(&key)).await.unwrap().bytes().await.unwrap();
        ParquetRecordBatchReaderBuilder::try_new(bytes.clone()).ok()?;
        payloads.extend(strings(&read(bytes), "payload"));
    }
    payloads.sort();
    Some(payloads.concat())
}

#[tokio::test(start_paused = true)]
async fn older_release_is_exact_or_fails_after_every_write_of_a_replacement() {
    let warehouse = Warehouse::remote();
    warehouse.store(3, "app", &["a", "b", "c", "d"]).await;
    let step = Duration::from_secs(1);
    let delays = ThrottleConfig { wait_put_per_call: 3 * step, wait_delete_per_call: 3 * step, ..Default::default() };
    let objects = Arc::new(ThrottledStore::new(Arc::clone(&warehouse.store.objects), delays));
    let settings = Settings { replace_after: Some(Duration::ZERO), ..Settings::default() };
    let mut compactor = warehouse.compactor_through(objects, &settings);
    let mut pass = std::pin::pin!(compactor.run(Mode::Complete));
    let mut seen = Vec::new();
    while tokio::time::timeout(step, &mut pass).await.is_err() {
        seen.push(payloads(&warehouse).await);
    }
    seen.push(payloads(&warehouse).await);
    seen.dedup();
    assert_eq!(seen, [Some("abcd".to_owned()), None, Some("abcd".to_owned())]);
    assert_eq!(warehouse.keys("messages").await.len(), 2, "the merged object, and the listener's last segment");
}
