//! Tests queries in separate processes. The worker is this test binary, with the ignored test `worker` as the entry
//! point.
use super::fake_store::{Behavior, FakeStore};
use super::*;
use arrow::array::AsArray;
use arrow::datatypes::Int64Type;
use axum::body::{Body, BodyDataStream};
use axum::http::{Request, StatusCode};
use futures::StreamExt;
use metlog_engine::{ErrorKind, Launch, Opened, Pool, PoolConfig, Query, run_worker};
use object_store::local::LocalFileSystem;
use serde_json::json;
use std::time::Duration;
use tempfile::TempDir;
use tower::ServiceExt;

/// Set when this test binary runs as a worker.
const IS_WORKER: &str = "METLOG_TEST_IS_WORKER";

#[test]
#[ignore = "not a test, but the entry point of the other tests' workers"]
fn worker() {
    if std::env::var_os(IS_WORKER).is_none() {
        return;
    }
    let open = |store: &Value| {
        let folder = store["folder"].as_str().ok_or("no folder")?;
        let local = LocalFileSystem::new_with_prefix(folder).map_err(|error| error.to_string())?;
        let stuck = FakeStore::new(Arc::new(InMemory::new()));
        *stuck.listing.lock() = Behavior::Stuck;
        let store = if store["is_stuck"] == true { stuck as Arc<dyn ObjectStore> } else { Arc::new(local) };
        Ok(Opened { store, prefix: Path::default() })
    };
    run_worker(open, decoder(), &[], None, || ()).unwrap();
}

pub(super) fn question(sql: &str) -> String {
    json!({"query": sql}).to_string()
}

fn launch(folder: &TempDir, is_stuck: bool) -> Launch {
    Launch {
        program: std::env::current_exe().unwrap(),
        arguments: ["--exact", "tests::workers::worker", "--nocapture", "--ignored"].map(Into::into).to_vec(),
        environment: vec![(IS_WORKER.into(), "1".into())],
        store: json!({"folder": folder.path(), "is_stuck": is_stuck}),
    }
}

/// A pool over a folder, served over HTTP.
pub(super) struct Server {
    pub(super) router: axum::Router,
    pub(super) pool: Arc<Pool>,
    _folder: TempDir,
}

impl Server {
    pub(super) fn new(config: PoolConfig, folder: TempDir, hot: Option<Arc<FakeHot>>) -> Server {
        Server::start(config, folder, hot, false)
    }

    fn start(config: PoolConfig, folder: TempDir, hot: Option<Arc<FakeHot>>, is_stuck: bool) -> Server {
        let pool = Pool::new(config, launch(&folder, is_stuck), hot.map(|hot| hot as Arc<dyn Hot>));
        let router = crate::sql::router(Arc::clone(&pool), refuse_arguments)
            .layer(axum::Extension(metlog_engine::Permissions::everything()));
        Server { router, pool, _folder: folder }
    }

    fn empty(config: PoolConfig) -> Server {
        Server::new(config, tempfile::tempdir().unwrap(), None)
    }

    /// Starts a server whose store blocks the worker's thread for ever.
    fn stuck(config: PoolConfig, hot: Arc<FakeHot>) -> Server {
        Server::start(config, tempfile::tempdir().unwrap(), Some(hot), true)
    }

    async fn response(&self, sql: &str) -> axum::response::Response {
        let request = Request::post("/api/sql").body(Body::from(question(sql))).unwrap();
        self.router.clone().oneshot(request).await.unwrap()
    }

    /// Runs a query, and returns the response's status and JSON body.
    async fn ask(&self, sql: &str) -> (StatusCode, Value) {
        let response = self.response(sql).await;
        let status = response.status();
        let body = axum::body::to_bytes(response.into_body(), usize::MAX).await.unwrap();
        (status, serde_json::from_slice(&body).unwrap())
    }

    async fn check(&self, sql: &str, expected: Value) {
        assert_eq!(self.ask(sql).await, (StatusCode::OK, expected));
    }

    /// Runs a query that must fail, and returns the error's kind and message.
    async fn error(&self, sql: &str) -> (String, String) {
        let (status, body) = self.ask(sql).await;
        assert_ne!(status, StatusCode::OK, "{sql}: {body}");
        let text = |name: &str| body["error"][name].as_str().unwrap().to_owned();
        (text("kind"), text("message"))
    }
}

/// Returns limits for queries that must finish, or reach another limit, however slow the machine is.
fn unhurried() -> Config {
    Config { time_max: HANG_TIMEOUT, ..Config::default() }
}

fn config(query: Config) -> PoolConfig {
    PoolConfig { query, ..PoolConfig::default() }
}

#[tokio::test(flavor = "multi_thread")]
async fn results_come_as_rows_too() {
    let server = Server::empty(PoolConfig::default());
    let rows = server
        .pool
        .query(Query::batches("select value as n from range(100000)", &metlog_engine::Permissions::everything()))
        .await
        .and_then(metlog_engine::output::MaybePartial::complete)
        .unwrap();
    assert_eq!((rows.rows(), rows.partial.is_none()), (100_000, true));
    let numbers = rows.batches.iter().flat_map(|batch| batch.column(0).as_primitive::<Int64Type>().values().to_vec());
    assert!(numbers.eq(0..100_000), "in order");
    let none = server
        .pool
        .query(Query::batches("select type from messages", &metlog_engine::Permissions::everything()))
        .await
        .and_then(metlog_engine::output::MaybePartial::complete)
        .unwrap();
    assert_eq!((none.rows(), none.schema.field(0).name().as_str()), (0, "type"));
    let error = server
        .pool
        .query(Query::batches("select typ from messages", &metlog_engine::Permissions::everything()))
        .await
        .and_then(metlog_engine::output::MaybePartial::complete)
        .unwrap_err();
    assert_eq!(error.kind, ErrorKind::Sql);
    let error = server
        .pool
        .query(Query::batches(
            "select arrow_cast('x', 'Int8') from range(9)",
            &metlog_engine::Permissions::everything(),
        ))
        .await
        .and_then(metlog_engine::output::MaybePartial::complete)
        .unwrap_err();
    assert_eq!(error.kind, ErrorKind::Sql, "{}", error.message);
}

#[tokio::test(flavor = "multi_thread")]
async fn stored_hot_and_cold_rows_come_over_the_channel() {
    let folder = tempfile::tempdir().unwrap();
    let store = LocalFileSystem::new_with_prefix(folder.path()).unwrap();
    put(&store, &key(Table::Messages, HOUR, "a", 1), &messages(HOUR, &["stored"])).await;
    put(&store, &key(Table::Messages, HOUR, "a", 2), &messages(HOUR, &["hidden"])).await;
    let many: Vec<String> = (0..20_000).map(|n| format!("hot {n} {}", "x".repeat(200))).collect();
    let many: Vec<&str> = many.iter().map(String::as_str).collect();
    let hot = FakeHot::new(2, vec![messages(HOUR, &many), no_rows(Table::Messages), messages(HOUR, &["hot"])]);
    let segment = FakeCold::from_tables(&[(Table::Messages, messages(HOUR, &["cold"]))]);
    hot.cold.lock().push(segment.clone());
    // Run one query at a time. Otherwise a query that arrives before the previous worker is idle would start a second
    // worker.
    let query = Config { concurrency: 1, store_wait: Duration::from_secs(30), ..Config::default() };
    let server = Server::new(config(query), folder, Some(hot.clone()));
    server.check("select count(*) as n from messages", json!([{"n": 20_003}])).await;
    let few =
        "select payload, hour, dt, fields['headers.path'] as p from messages where payload not like 'hot %' order by 1";
    let row = |text: &str| json!({"payload": text, "hour": 5, "dt": "2026-03-04", "p": format!("/{text}")});
    server.check(few, json!([row("cold"), row("hot"), row("stored")])).await;
    let both = "select (select count(distinct payload) from messages) as a, (select count(*) from metrics) as b";
    server.check(both, json!([{"a": 20_003, "b": 0}])).await;
    assert_eq!((*hot.calls.lock(), *segment.reads.lock()), (3, 3), "once a query");
    server.check("select hostname, lost from senders", json!([{"hostname": "h1", "lost": 3}])).await;
    let text = server.pool.metrics_text();
    assert!(
        text.lines().any(
            |line| line == "metlog_query_workers_started_total 1" || line == "metlog_query_workers_started_total 2"
        ),
        "{text}"
    );
}

/// Scenario: queries exceed the limit with memory that DataFusion does not track.
/// Guarantees: each query kills only its own process and reports why, and the next query succeeds.
#[tokio::test(flavor = "multi_thread")]
async fn memory_beyond_its_limit_ends_only_the_query() {
    let server = Server::empty(config(Config { memory_bytes: 64 << 20, ..unhurried() }));
    for sql in [
        "select count(a) from (select array_agg(value) a from range(1000000)) cross join range(8192)",
        "select count(u) from (select unnest(a) u from (select array_agg(value) a from range(1000000)) cross join range(8192))",
        "select count(a) from (select string_agg(cast(value as varchar), ',') a from range(2000000)) cross join range(8192)",
    ] {
        let (kind, message) = server.error(sql).await;
        assert_eq!(kind, "limit", "{sql}: {message}");
        server.check("select 1 as n", json!([{"n": 1}])).await;
    }
}

/// Waits until this many queries have asked for the listener's rows, which shows that workers are running the queries.
async fn running(hot: &FakeHot, queries: usize) {
    let started = std::time::Instant::now();
    while *hot.calls.lock() < queries {
        assert!(started.elapsed() < Duration::from_secs(60), "{queries} queries did not start");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// Scenario: queries never yield, and there are more of them than the concurrency limit.
/// Guarantees: each query's process is killed at the deadline, and SQL keeps working.
#[tokio::test]
async fn what_never_pauses_ends_with_its_time() {
    let hot = FakeHot::new(0, Vec::new());
    let time_max = Duration::from_secs(30);
    let server = Server::stuck(config(Config { time_max, concurrency: 2, ..Config::default() }), hot.clone());
    server.check("select 1 as n", json!([{"n": 1}])).await;
    *hot.calls.lock() = 0;
    let all = futures::future::join_all((0..4).map(|_| server.error("select count(*) from messages")));
    // Advance the clock to the deadline, because a short time limit would also apply to the queries that must succeed.
    let skip = async {
        running(&hot, 2).await;
        tokio::time::pause();
        tokio::time::advance(time_max).await;
        tokio::time::resume();
    };
    let (all, ()) = tokio::join!(all, skip);
    assert!(all.iter().all(|(kind, _)| kind == "timeout"), "{all:?}");
    let text = server.pool.metrics_text();
    assert!(!text.contains("{reason=\"time\"} 0\n"), "none of them had to be killed: {text}");
    server.check("select 1 as n", json!([{"n": 1}])).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_query_ends_when_nobody_waits_for_it() {
    let hot = FakeHot::new(0, Vec::new());
    let query = Config { concurrency: 1, ..Config::default() };
    let server = Server::new(config(query), tempfile::tempdir().unwrap(), Some(hot.clone()));
    let endless = "select count(*) from range(10000000) a, range(10000000) b where a.value * b.value = 7";
    let sql = format!("select ({endless}) as n, (select count(*) from messages) as m");
    tokio::select! {
        response = server.response(&sql) => panic!("it ended by itself: {}", response.status()),
        () = running(&hot, 1) => (),
    }
    server.check("select 1 as n", json!([{"n": 1}])).await;
    assert!(server.pool.metrics_text().contains("{reason=\"left\"} 1\n"), "{}", server.pool.metrics_text());
}

/// Scenario: the listener panics while its rows are being fetched.
/// Guarantees: that query fails, and the next one is unaffected.
#[tokio::test(flavor = "multi_thread")]
async fn a_panic_is_an_error_of_one_question() {
    let hot = FakeHot::new(0, Vec::new());
    *hot.after.lock() = Some(Box::pin(async { panic!("on purpose") }));
    let server = Server::new(PoolConfig::default(), tempfile::tempdir().unwrap(), Some(hot));
    assert_eq!(server.ask("select * from messages").await.0, StatusCode::SERVICE_UNAVAILABLE);
    server.check("select * from messages", json!([])).await;
}

const LONG: &str = "select value, 'some text that makes it longer' as t from range(900000)";

/// Reads until the body ends or is aborted.
async fn read(mut body: BodyDataStream) -> Result<usize, axum::Error> {
    let mut bytes = 0;
    while let Some(chunk) = body.next().await {
        bytes += chunk?.len();
    }
    Ok(bytes)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_answer_is_sent_as_it_is_made() {
    let server = Server::empty(config(unhurried()));
    let response = server.response(LONG).await;
    assert_eq!(response.status(), StatusCode::OK);
    assert!(response.headers().get("content-length").is_none());
    assert!(read(response.into_body().into_data_stream()).await.unwrap() > 40 << 20);
    let response = server.response("select 1 as n").await;
    assert_eq!(response.headers()["content-length"], "9");
}

/// Guarantees: a response that fails after its first byte is aborted, leaving an incomplete body.
#[tokio::test(flavor = "multi_thread")]
async fn a_long_answer_that_fails_is_broken_off() {
    let server = Server::empty(config(Config { rows_max: 100_000, ..unhurried() }));
    let response = server.response(LONG).await;
    assert_eq!(response.status(), StatusCode::OK);
    let cut = read(response.into_body().into_data_stream()).await.unwrap_err();
    assert!(cut.to_string().contains("truncated"), "{cut}");
    assert_eq!(server.error("select 1 as n from range(150000)").await.0, "limit", "a short one has a status");
}

/// Scenario: more stalled readers than the concurrency limit, none of which times out.
/// Guarantees: other queries are still served, and the surplus readers are dropped.
#[tokio::test(flavor = "multi_thread")]
async fn readers_that_do_not_read_hold_nobody_up() {
    let query = Config { concurrency: 2, ..unhurried() };
    let server = Server::empty(PoolConfig { query, reader_wait: 10 * HANG_TIMEOUT, ..PoolConfig::default() });
    let mut unread = Vec::new();
    for _ in 0..6 {
        let response = server.response(LONG).await;
        assert_eq!(response.status(), StatusCode::OK);
        unread.push(response);
    }
    server.check("select 1 as n", json!([{"n": 1}])).await;
    for response in unread {
        // The last two or so readers have not been dropped, and get the whole result.
        let outcome = read(response.into_body().into_data_stream()).await;
        assert!(outcome.is_err() || outcome.unwrap() > 40 << 20);
    }
    let text = server.pool.metrics_text();
    let dropped = text.lines().find_map(|line| line.strip_prefix("metlog_query_readers_dropped_total ")).unwrap();
    assert!(dropped.parse::<u32>().unwrap() >= 2, "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn stalled_reader_is_dropped_after_its_wait() {
    let server = Server::empty(PoolConfig { reader_wait: Duration::from_millis(100), ..config(unhurried()) });
    let unread = server.response(LONG).await;
    let dropped = async {
        while !server.pool.metrics_text().contains("metlog_query_readers_dropped_total 1\n") {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(HANG_TIMEOUT, dropped).await.unwrap();
    assert!(read(unread.into_body().into_data_stream()).await.is_err());
}

/// Scenario: after one worker has read an object, the object's bytes are wiped without a change of version.
/// Guarantees: another worker still finds the rows, in the server's cache.
#[tokio::test(flavor = "multi_thread")]
async fn workers_share_the_object_cache() {
    let folder = tempfile::tempdir().unwrap();
    let own = key(Table::Messages, HOUR, "a", 1);
    put(&LocalFileSystem::new_with_prefix(&folder).unwrap(), &own, &messages(HOUR, &["x", "y"])).await;
    let cache = Arc::new(metlog_engine::ObjectCache::in_memory(1 << 20, Default::default()));
    for _ in 0..2 {
        let options = metlog_engine::StoreOptions { cache: Some(Arc::clone(&cache)), ..Default::default() };
        let pool = Pool::with_options(PoolConfig::default(), launch(&folder, false), None, options);
        let router = crate::sql::router(Arc::clone(&pool), refuse_arguments)
            .layer(axum::Extension(metlog_engine::Permissions::everything()));
        let server = Server { router, pool, _folder: tempfile::tempdir().unwrap() };
        server.check("select max(payload) as p from messages", json!([{"p": "y"}])).await;
        let file = std::fs::File::options().write(true).open(folder.path().join(&own)).unwrap();
        let before = file.metadata().unwrap();
        file.set_len(0).and_then(|()| file.set_len(before.len())).unwrap();
        file.set_modified(before.modified().unwrap()).unwrap();
    }
}

fn refuse_arguments(_: &str, _: &[(String, String)]) -> Result<crate::sql::Bound, metlog_engine::Error> {
    Err(metlog_engine::Error::new(metlog_engine::ErrorKind::Request, "the query has no parameters"))
}
