//! The tests' own clock, which shows the same time of day whenever the tests run, and a test that tries every hour of
//! the day.
//!
//! Stores and directories date their objects by the real clock. So the test clock runs at a fixed distance ahead of the
//! real one, and the tests' store adds the same distance to each object's time.
use super::losses::replacing;
use super::*;
use crate::Retention;
use async_trait::async_trait;
use chrono::TimeDelta;
use futures::StreamExt;
use futures::stream::BoxStream;
use metlog_model::time::HOUR;
use object_store::path::Path;
use object_store::{
    CopyOptions, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore, PutMultipartOptions,
    PutOptions, PutPayload, PutResult, Result,
};
use std::time::Duration;

const DAY: i64 = 24 * HOUR;
/// The time of day at which tests start, 12:20. No test takes long enough to reach the next hour from here.
const USUAL_TIME_OF_DAY: i64 = 12 * HOUR + 20 * 60 * SECOND;

#[derive(Debug, Clone, Copy)]
pub(super) struct Clock {
    /// How far this clock is ahead of the real clock, in µs.
    lead: i64,
}

impl Clock {
    /// The real clock. Use it only in tests in which a compactor compares the machine's clock with a directory's.
    pub(super) const REAL: Clock = Clock { lead: 0 };

    pub(super) fn usual() -> Clock {
        Clock::starting_at(USUAL_TIME_OF_DAY)
    }

    /// Returns a clock that now shows `time_of_day` µs after a midnight in UTC.
    fn starting_at(time_of_day: i64) -> Clock {
        let now = Clock::REAL.now();
        Clock { lead: (now / DAY + 2) * DAY + time_of_day - now }
    }

    pub(super) fn now(self) -> i64 {
        chrono::Utc::now().timestamp_micros() + self.lead
    }

    /// Wraps a store, so that its objects are dated by this clock.
    pub(super) fn dating(self, store: Store) -> Store {
        Store { objects: Arc::new(Dated { objects: store.objects, clock: self }), ..store }
    }

    fn date(self, meta: ObjectMeta) -> ObjectMeta {
        ObjectMeta { last_modified: meta.last_modified + TimeDelta::microseconds(self.lead), ..meta }
    }
}

#[derive(Debug)]
struct Dated {
    objects: Arc<dyn ObjectStore>,
    clock: Clock,
}

impl std::fmt::Display for Dated {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        std::fmt::Display::fmt(&self.objects, f)
    }
}

#[async_trait]
impl ObjectStore for Dated {
    async fn put_opts(&self, path: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        self.objects.put_opts(path, payload, options).await
    }

    async fn put_multipart_opts(&self, path: &Path, options: PutMultipartOptions) -> Result<Box<dyn MultipartUpload>> {
        self.objects.put_multipart_opts(path, options).await
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        let found = self.objects.get_opts(path, options).await?;
        Ok(GetResult { meta: self.clock.date(found.meta), ..found })
    }

    fn delete_stream(&self, paths: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        self.objects.delete_stream(paths)
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        let clock = self.clock;
        self.objects.list(prefix).map_ok(move |meta| clock.date(meta)).boxed()
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        let found = self.objects.list_with_delimiter(prefix).await?;
        Ok(ListResult { objects: found.objects.into_iter().map(|meta| self.clock.date(meta)).collect(), ..found })
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.objects.copy_opts(from, to, options).await
    }
}

#[tokio::test]
async fn rows_are_merged_moved_expired_and_erased_alike_at_every_hour_of_the_day() {
    let retention = Retention { default: Some(Duration::from_secs(20 * 3_600)), ..Retention::default() };
    let settings = Settings { retention: [("messages".to_owned(), retention)].into(), ..replacing() };
    for hour in 0..24 {
        // Every other run begins so late that it may cross into the next hour.
        let within_hour = if hour % 2 == 0 { 2 * SECOND } else { HOUR - SECOND / 10 };
        let warehouse = Warehouse::remote_by(Clock::starting_at(hour * HOUR + within_hour));
        warehouse.store(30, "app", &["expired"]).await;
        warehouse.store(3, "app", &["a", "b"]).await;
        warehouse.store(1, "secret", &["erased"]).await;
        warehouse.store_unpartitioned(&messages(&[(warehouse.hours_ago(2), "app", "c")])).await;
        warehouse.store(0, "app", &["d"]).await;
        for mode in [Mode::Background, Mode::Complete] {
            warehouse.compact(mode, &settings).await;
        }
        let erasure = warehouse.compactor(&settings).erase(Table::Messages, &Logger("secret")).await.unwrap();
        assert_eq!((erasure.erased_rows, erasure.errors.len()), (1, 0), "hour {hour}");
        assert_eq!(warehouse.payloads().await, ["a", "b", "c", "d"], "hour {hour}");
        assert_eq!(warehouse.glob("messages", "payload").await, ["a", "b", "c", "d"], "hour {hour}");
        let names = warehouse.keys("messages").await.concat();
        assert!(names.contains("metlog.merged") && !names.contains("HIVE"), "hour {hour}: {names}");
        assert_eq!(warehouse.verify(false, false).await, [], "hour {hour}");
    }
}
