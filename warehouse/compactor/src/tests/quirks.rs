//! Tests with stores that deny deletes, respond with 403 for a missing object, or lose the response to a write.
use super::*;
use crate::{Role, refusal_warning};
use async_trait::async_trait;
use futures::StreamExt;
use futures::stream::BoxStream;
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore, PutMode,
    PutMultipartOptions, PutOptions, PutPayload, PutResult,
};
use std::time::Duration;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Quirk {
    DeniesDeletes,
    /// Denies deleting only the objects whose key contains this text.
    Locks(&'static str),
    ForbidsMissing,
    /// Also responds with 403 for an existing object whose key contains this text.
    ForbidsReading(&'static str),
    /// Each conditional write to a key that contains this text is sent twice, and the caller gets the second response.
    RetriesWrites(&'static str),
}

#[derive(Debug)]
struct Quirky(Arc<dyn ObjectStore>, Quirk);

impl std::fmt::Display for Quirky {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("quirky")
    }
}

type Stored<T> = object_store::Result<T>;

fn denied(path: &Path) -> Error {
    Error::PermissionDenied { path: path.to_string(), source: "403".into() }
}

#[async_trait]
impl ObjectStore for Quirky {
    async fn put_opts(&self, path: &Path, payload: PutPayload, options: PutOptions) -> Stored<PutResult> {
        let is_retried = matches!(self.1, Quirk::RetriesWrites(part) if path.as_ref().contains(part));
        if is_retried && options.mode != PutMode::Overwrite {
            self.0.put_opts(path, payload.clone(), options.clone()).await?;
        }
        self.0.put_opts(path, payload, options).await
    }

    async fn put_multipart_opts(&self, path: &Path, options: PutMultipartOptions) -> Stored<Box<dyn MultipartUpload>> {
        self.0.put_multipart_opts(path, options).await
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> Stored<GetResult> {
        match (self.0.get_opts(path, options).await, self.1) {
            (Err(Error::NotFound { .. }), Quirk::ForbidsMissing) => Err(denied(path)),
            (_, Quirk::ForbidsReading(part)) if path.as_ref().contains(part) => Err(denied(path)),
            (response, _) => response,
        }
    }

    fn delete_stream(&self, paths: BoxStream<'static, Stored<Path>>) -> BoxStream<'static, Stored<Path>> {
        match self.1 {
            Quirk::DeniesDeletes => paths.map(|path| Err(denied(&path?))).boxed(),
            Quirk::Locks(part) => {
                let unless_locked =
                    move |path: Path| if path.as_ref().contains(part) { Err(denied(&path)) } else { Ok(path) };
                self.0.delete_stream(paths.map(move |path| unless_locked(path?)).boxed())
            }
            _ => self.0.delete_stream(paths),
        }
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Stored<ObjectMeta>> {
        self.0.list(prefix)
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Stored<ListResult> {
        self.0.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Stored<()> {
        self.0.copy_opts(from, to, options).await
    }
}

fn compactor(warehouse: &Warehouse, quirk: Quirk) -> Compactor {
    let objects = Arc::new(Quirky(Arc::clone(&warehouse.store.objects), quirk));
    warehouse.compactor_through(objects, &Settings::default())
}

#[tokio::test]
async fn merging_goes_on_where_nothing_can_be_deleted() {
    let warehouse = Warehouse::remote();
    let interval = Duration::from_secs(300);
    let at = |seconds: i64| {
        let now = Hour::of(warehouse.started).start() + seconds * SECOND;
        compactor(&warehouse, Quirk::DeniesDeletes).with_clock(move || now)
    };
    at(0).run_in_turn(interval).await.unwrap().unwrap();
    // Each of these days has markers of late objects, which the pass fails to delete.
    for day in 1..=6 {
        warehouse.store(24 * day, "app", &["a", "b"]).await;
    }
    let report = at(300).run_in_turn(interval).await.unwrap().unwrap();
    assert_eq!((report.merged, warehouse.keys("catalog/leases").await.len()), (12, 2));
    assert!(report.status.error.unwrap().contains("403"));
}

#[tokio::test]
async fn locked_object_is_named_as_refused_and_keeps_no_other_hour() {
    let warehouse = Warehouse::remote();
    // Choose two hours of the same day. A pass reaches the later hour, which has the locked object, first.
    let ages = if Hour::of(warehouse.hours_ago(50)).of_day() == 0 { [51, 52] } else { [50, 51] };
    warehouse.store(ages[0], "app", &["locked"]).await;
    warehouse.store(ages[1], "app", &["free"]).await;
    let objects = Arc::new(Quirky(Arc::clone(&warehouse.store.objects), Quirk::Locks("web-000000000001.parquet")));
    let settings = super::removal::keeping(Table::Messages, Some(24), &[]);
    let status = warehouse.compactor_through(objects, &settings).run(Mode::Background).await.unwrap().status;
    assert!(refusal_warning(&status).unwrap().contains("web-000000000001.parquet"), "{status:?}");
    assert_eq!(warehouse.glob("messages", "payload").await, ["locked"]);
}

#[tokio::test]
async fn status_names_what_the_store_has_refused_another_server() {
    let warehouse = Warehouse::remote();
    warehouse.store(3, "app", &["a", "b", "c"]).await;
    let key = warehouse.keys("messages").await.remove(0);
    let interval = Duration::from_secs(300);
    for (turn, part) in [(1, "web-000000000001.parquet"), (2, "nothing")] {
        let start = Hour::of(warehouse.started).start() + turn * 300 * SECOND;
        let server = |quirk| compactor(&warehouse, quirk).with_role(Role::Server).with_clock(move || start);
        // The server that holds the pass's lease works on no table here, as if busy elsewhere, so the other server gets
        // the table of messages.
        let mut holder = server(Quirk::ForbidsReading("nothing"));
        holder.run_tables_in_turn(interval, &[]).await.unwrap().unwrap();
        let mut guest = server(Quirk::ForbidsReading(part));
        let report = guest.run_tables_in_turn(interval, &[Table::Messages]).await.unwrap().unwrap();
        assert_eq!(report.status.updated_at, 0);
        let status = holder.run_tables_in_turn(interval, &[Table::Messages]).await.unwrap().unwrap().status;
        assert_eq!(refusal_warning(&status).is_some_and(|warning| warning.contains(&key)), turn == 1, "{status:?}");
    }
}

#[tokio::test]
async fn missing_object_may_be_forbidden_but_a_forbidden_one_is_not_missing() {
    let warehouse = Warehouse::remote();
    warehouse.store(3, "app", &["a", "b"]).await;
    let mut forbidding = compactor(&warehouse, Quirk::ForbidsMissing).with_export("s3://bucket");
    let report = forbidding.run_in_turn(Duration::from_secs(300)).await.unwrap().unwrap();
    assert_eq!((report.merged, report.errors.len()), (2, 0));
    let result = compactor(&warehouse, Quirk::ForbidsReading("status.json")).run(Mode::Complete).await;
    assert!(matches!(result, Err(crate::Error::Refused { .. })), "{result:?}");
}

#[tokio::test]
async fn writes_count_although_their_retry_is_rejected() {
    let warehouse = Warehouse::remote();
    warehouse.store(3, "secret", &["a", "b"]).await;
    warehouse.store(3, "app", &["c"]).await;
    let report = compactor(&warehouse, Quirk::RetriesWrites("0000000001.json")).run(Mode::Complete).await.unwrap();
    assert_eq!((report.merged, report.written, report.errors.len()), (3, 1, 0));
    let mut eraser = compactor(&warehouse, Quirk::RetriesWrites(".parquet"));
    let report = eraser.erase(Table::Messages, &Logger("secret")).await.unwrap();
    assert_eq!((report.erased_rows, report.errors.len()), (2, 0));
    assert_eq!(warehouse.payloads().await, ["c"]);
}

#[tokio::test]
async fn new_warehouse_keeps_its_originals_where_nothing_can_be_deleted() {
    let warehouse = Warehouse::remote();
    let marker = warehouse.store.path(metlog_store::ONE_COPY_KEY);
    warehouse.store.objects.put(&marker, Bytes::new().into()).await.unwrap();
    warehouse.store(3, "app", &["a", "b", "c"]).await;
    let mut compactor = compactor(&warehouse, Quirk::DeniesDeletes).with_default_replacement();
    let report = compactor.run(Mode::Complete).await.unwrap();
    assert_eq!((report.merged, report.status.replaces), (3, false));
    assert_eq!(warehouse.glob("messages", "payload").await, ["a", "b", "c"]);
}

#[tokio::test]
async fn erasure_leaves_no_guard_where_nothing_can_be_deleted() {
    let warehouse = Warehouse::remote();
    warehouse.store(3, "secret", &["a"]).await;
    let report = compactor(&warehouse, Quirk::DeniesDeletes).erase(Table::Messages, &Logger("secret")).await.unwrap();
    assert!(!report.errors.is_empty());
    assert_eq!(warehouse.glob("messages", "payload").await, ["a"]);
}

/// An idle server's pass takes no lease for a table. It repeats the check of conditional writes only if the object from
/// the last check is gone.
#[tokio::test(start_paused = true)] // so that the time that passes counts the requests
async fn idle_turn_makes_few_writes_and_listings() {
    use metlog_store::late::COMPACTOR_KEY;
    use object_store::throttle::{ThrottleConfig, ThrottledStore};
    let warehouse = Warehouse::remote();
    let request = Duration::from_secs(1);
    let delays = ThrottleConfig {
        wait_list_per_call: request,
        wait_list_with_delimiter_per_call: request,
        wait_put_per_call: request,
        ..Default::default()
    };
    let objects = Arc::new(ThrottledStore::new(Arc::clone(&warehouse.store.objects), delays));
    let now = std::rc::Rc::new(Cell::new(warehouse.now()));
    let clock = std::rc::Rc::clone(&now);
    let compactor = warehouse.compactor_through(objects, &Settings::default());
    let mut server = compactor.with_role(Role::Server).with_clock(move || clock.get());
    let mut turn = async || {
        now.set(now.get() + 300 * SECOND);
        let started = tokio::time::Instant::now();
        server.run_in_turn(Duration::from_secs(300)).await.unwrap().unwrap();
        started.elapsed().as_secs()
    };
    turn().await;
    // Three writes: the server's announcement, the pass's lease and the status. Four listings: two each of the
    // listeners' notes and the trace index. And one listing of each table.
    assert_eq!(turn().await, 3 + 4 + Table::ALL.len() as u64);

    let check = warehouse.store.path(COMPACTOR_KEY);
    warehouse.store.objects.delete(&check).await.unwrap();
    turn().await;
    assert!(warehouse.store.objects.head(&check).await.is_ok());

    // The thirteenth pass deletes the leases of the earlier passes.
    for _ in 3..13 {
        turn().await;
    }
    assert_eq!(warehouse.keys("catalog/leases").await.len(), 1);
}

#[tokio::test(start_paused = true)] // so that the time that passes counts the listings
async fn idle_pass_lists_an_empty_table_once_and_notices_its_first_rows() {
    use object_store::throttle::{ThrottleConfig, ThrottledStore};
    let warehouse = Warehouse::remote();
    // Storing spans also gives each other table an object without rows.
    warehouse.store_rows(Table::Spans, spans(warehouse.hours_ago(3), &[(1, "pay")])).await;
    let listing = Duration::from_secs(1);
    let delays = ThrottleConfig {
        wait_list_per_call: listing,
        wait_list_with_delimiter_per_call: listing,
        ..Default::default()
    };
    let objects = Arc::new(ThrottledStore::new(Arc::clone(&warehouse.store.objects), delays));
    let mut compactor = warehouse.compactor_through(objects, &Settings::default()).with_export("s3://bucket");
    compactor.run(Mode::Background).await.unwrap();
    let mut listings = Vec::new();
    for tables in [&[][..], &[Table::Messages, Table::Metrics]] {
        let started = tokio::time::Instant::now();
        compactor.run_tables(Mode::Background, tables).await.unwrap();
        listings.push(started.elapsed().as_secs());
    }
    assert_eq!(listings[1] - listings[0], 2);
    warehouse.store(3, "app", &["a", "b"]).await;
    assert!(compactor.run(Mode::Background).await.unwrap().merged >= 2);
}
