//! Tests passes beside a listener that stores late rows faster than they can be merged, moved or expired.
use super::*;
use crate::Retention;
use async_trait::async_trait;
use futures::stream::BoxStream;
use futures::{StreamExt, stream};
use object_store::path::Path;
use object_store::{
    CopyOptions, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, PutMultipartOptions, PutOptions,
    PutPayload, PutResult, Result,
};
use parking_lot::Mutex;
use std::time::Duration;

/// A pass that lets the listener store this many segments does not end by itself.
const SEGMENTS_MAX: u64 = 300;

/// A listener whose every segment has a row of the logger `app` and one of `debug`, at each of the `times`.
#[derive(Debug, Clone)]
struct Backfill {
    store: Store,
    times: Vec<i64>,
    /// Before each listing of this directory, the listener stores two more segments.
    directory: Path,
    segments: Arc<Mutex<u64>>,
}

impl Backfill {
    async fn store_two_segments(&self) {
        for _ in 0..2 {
            let segment = {
                let mut segments = self.segments.lock();
                *segments += 1;
                *segments
            };
            assert!(segment < SEGMENTS_MAX, "the pass keeps following the listener");
            let pairs = self.times.iter().flat_map(|time| ["app", "debug"].map(|logger| (*time, logger)));
            let sent: Vec<_> = pairs.map(|(time, logger)| (time, logger, format!("{logger} {segment}"))).collect();
            let mut rows = TableMap::default();
            rows[Table::Messages] = vec![messages(&sent)];
            let batch = Batch { listener: "web".into(), segment, rows, windows: Vec::new() };
            Parquet::new(Config::default(), self.store.clone()).write(&batch).await.unwrap();
        }
    }

    /// The sorted payloads that these loggers have sent so far.
    fn sent(&self, loggers: &[&str]) -> Vec<String> {
        let mut payloads = Vec::new();
        for segment in 1..=*self.segments.lock() {
            for _ in &self.times {
                payloads.extend(loggers.iter().map(|logger| format!("{logger} {segment}")));
            }
        }
        payloads.sort();
        payloads
    }
}

impl std::fmt::Display for Backfill {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("backfill")
    }
}

#[async_trait]
impl ObjectStore for Backfill {
    async fn put_opts(&self, path: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        self.store.objects.put_opts(path, payload, options).await
    }

    async fn put_multipart_opts(&self, path: &Path, options: PutMultipartOptions) -> Result<Box<dyn MultipartUpload>> {
        self.store.objects.put_multipart_opts(path, options).await
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        self.store.objects.get_opts(path, options).await
    }

    fn delete_stream(&self, paths: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        self.store.objects.delete_stream(paths)
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        let this = self.clone();
        let prefix = prefix.cloned().unwrap_or_default();
        let listing = async move {
            if prefix == this.directory {
                this.store_two_segments().await;
            }
            this.store.objects.list(Some(&prefix))
        };
        stream::once(listing).flatten().boxed()
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.store.objects.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.store.objects.copy_opts(from, to, options).await
    }
}

/// Starts a backfill of these hours, which goes on whenever `partition` is listed.
async fn start_backfill(warehouse: &Warehouse, hours_ago: &[i64], partition: Partition) -> Backfill {
    let backfill = Backfill {
        store: warehouse.store.clone(),
        times: hours_ago.iter().map(|hours| warehouse.hours_ago(*hours)).collect(),
        directory: warehouse.store.path(&crate::layout::directory("messages", partition)),
        segments: Arc::default(),
    };
    backfill.store_two_segments().await;
    backfill.store_two_segments().await;
    backfill
}

async fn pass_beside(backfill: &Backfill, warehouse: &Warehouse, mode: Mode, settings: &Settings) -> Report {
    let mut compactor = warehouse.compactor_through(Arc::new(backfill.clone()), settings);
    let report = Box::pin(compactor.run(mode)).await.unwrap();
    assert!(report.errors.is_empty(), "{report:?}");
    assert!(*backfill.segments.lock() > 6, "the listener has stored nothing after the first listing");
    report
}

fn replacing() -> Settings {
    Settings { replace_after: Some(Duration::ZERO), ..Settings::default() }
}

#[tokio::test]
async fn rows_that_arrive_during_a_pass_are_merged_by_the_next() {
    for mode in [Mode::Complete, Mode::Background] {
        for warehouse in Warehouse::both() {
            let backfill = start_backfill(&warehouse, &[3, 4], Hour::of(warehouse.hours_ago(3)).into()).await;
            let report = pass_beside(&backfill, &warehouse, mode, &replacing()).await;
            assert!(report.replaced >= 10, "{report:?}");
            assert_eq!(warehouse.payloads().await, backfill.sent(&["app", "debug"]));

            warehouse.compact(Mode::Background, &replacing()).await;
            assert_eq!(warehouse.payloads().await, backfill.sent(&["app", "debug"]));
            assert_eq!(warehouse.glob("messages", "payload").await, backfill.sent(&["app", "debug"]));
            // Only the last segment stays in each hour, because the listener may store that one again.
            let mut originals = warehouse.keys("messages").await;
            originals.retain(|key| key.contains("/web-"));
            assert!(originals.len() <= 2, "{originals:?}");
        }
    }
}

#[tokio::test]
async fn expired_rows_that_arrive_during_a_pass_are_removed_by_the_next() {
    let hour = Duration::from_secs(3_600);
    let whole_hours = Retention { default: Some(hour), rules: Vec::new() };
    let one_logger = Retention { default: None, rules: vec![crate::RetentionRule::of_logger("debug", hour)] };
    for (retention, kept) in [(whole_hours, &[][..]), (one_logger, &["app"])] {
        for warehouse in Warehouse::both() {
            let mut settings = replacing();
            settings.retention.insert("messages".to_owned(), retention.clone());
            let backfill = start_backfill(&warehouse, &[3], Hour::of(warehouse.hours_ago(3)).into()).await;
            pass_beside(&backfill, &warehouse, Mode::Complete, &settings).await;
            let payloads = warehouse.payloads().await;
            assert!(!payloads.contains(&"debug 1".to_owned()), "{payloads:?}");
            assert!(backfill.sent(kept).iter().all(|payload| payloads.contains(payload)), "{payloads:?}");

            // The listener's last segment is replaced only once a later one is stored.
            warehouse.segment.set(*backfill.segments.lock());
            warehouse.store(0, "app", &["now"]).await;
            warehouse.compact(Mode::Background, &settings).await;
            assert_eq!(warehouse.payloads().await, [backfill.sent(kept), vec!["now".to_owned()]].concat());
        }
    }
}

#[tokio::test]
async fn sources_that_arrive_during_a_pass_are_moved_by_the_next() {
    let warehouse = Warehouse::remote();
    // More than the 64 hours that get their own objects, so that each segment has an object in the unknown partition.
    let hours: Vec<i64> = (3..68).collect();
    let backfill = start_backfill(&warehouse, &hours, Partition::Unknown).await;
    pass_beside(&backfill, &warehouse, Mode::Complete, &Settings::default()).await;
    assert_eq!(warehouse.payloads().await, backfill.sent(&["app", "debug"]));
    assert!(warehouse.keys("messages").await.iter().any(|key| key.contains(metlog_store::MOVED)));
}
