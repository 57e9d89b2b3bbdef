//! Tests the Parquet sink against an S3 server that checks signatures. The server (s3s-fs) runs in the test's process,
//! and keeps its objects in a temporary folder. A test can make the server fail uploads or deny a permission.
#![allow(clippy::unwrap_used)]

use arrow::array::RecordBatch;
use futures::TryStreamExt;
use hyper::service::service_fn;
use hyper::{Method, Response, StatusCode};
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use metlog_model::rows::MessageRows;
use metlog_model::table::{Table, TableMap};
use metlog_model::wire::message::Message;
use metlog_sink::conformance::{self, Place, sample_batch};
use metlog_sink::parquet::{Config, Parquet};
use metlog_sink::{Batch, Next, Sink};
use metlog_store::{Store, open_store};
use object_store::ObjectStoreExt;
use parking_lot::Mutex;
use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;
use s3s::auth::SimpleAuth;
use s3s::service::{S3Service, S3ServiceBuilder};
use s3s::{Body, HttpResponse};
use s3s_fs::FileSystem;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;
use tempfile::TempDir;
use tokio::net::{TcpListener, TcpStream};

/// An S3 server with one bucket, `bucket`, and one account, whose access key is `key` and whose secret is `secret`.
struct Server {
    address: SocketAddr,
    root: TempDir,
    state: Arc<State>,
    task: tokio::task::JoinHandle<()>,
}

/// The state that a test shares with the server's connections.
#[derive(Default)]
struct State {
    /// The number of PUT requests so far.
    puts: AtomicUsize,
    /// If true, every PUT request but the first gets the status 503.
    failing: AtomicBool,
    /// A permission that the account lacks. Requests that need the permission get the status 403.
    denied: Mutex<Option<Right>>,
}

/// An account permission.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Right {
    Write,
    List,
    Read,
    Delete,
}

/// The permission that a request needs. S3 deletes objects in bulk with a POST.
fn right_for(method: &Method, query: &str) -> Right {
    match *method {
        Method::DELETE | Method::POST => Right::Delete,
        Method::PUT => Right::Write,
        _ if query.contains("list-type") => Right::List,
        _ => Right::Read,
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Server {
    fn new() -> Server {
        let root = tempfile::tempdir().expect("a folder");
        std::fs::create_dir(root.path().join("bucket")).expect("a bucket");
        let mut service = S3ServiceBuilder::new(FileSystem::new(root.path()).expect("a file system"));
        service.set_auth(SimpleAuth::from_single("key", "secret"));
        let service = service.build();
        let state = Arc::new(State::default());
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
        listener.set_nonblocking(true).expect("non-blocking");
        let address = listener.local_addr().expect("an address");
        let listener = TcpListener::from_std(listener).expect("a listener");
        let shared = state.clone();
        let task = tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(serve(stream, service.clone(), shared.clone()));
            }
        });
        Server { address, root, state, task }
    }

    /// A client of this server that signs its requests with `secret`.
    fn store(&self, secret: &str) -> Store {
        store_at(self.address, secret)
    }
}

async fn serve(stream: TcpStream, service: S3Service, state: Arc<State>) {
    let handler = service_fn(move |request: hyper::Request<hyper::body::Incoming>| {
        answer(request, service.clone(), state.clone())
    });
    let _ = Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(stream), handler).await;
}

/// Answers a request with a fault that `state` asks for, or else passes the request to the S3 service.
async fn answer(
    request: hyper::Request<hyper::body::Incoming>,
    service: S3Service,
    state: Arc<State>,
) -> Result<HttpResponse, Infallible> {
    if request.method() == Method::PUT {
        let earlier_puts = state.puts.fetch_add(1, Ordering::SeqCst);
        if earlier_puts > 0 && state.failing.load(Ordering::SeqCst) {
            return Ok(empty_response(StatusCode::SERVICE_UNAVAILABLE));
        }
    }
    let right = right_for(request.method(), request.uri().query().unwrap_or_default());
    if *state.denied.lock() == Some(right) {
        return Ok(empty_response(StatusCode::FORBIDDEN));
    }
    let answered = service.call(request.map(Body::from)).await;
    Ok(answered.unwrap_or_else(|_| Response::new(Body::empty())))
}

fn empty_response(status: StatusCode) -> HttpResponse {
    let mut response: HttpResponse = Response::new(Body::empty());
    *response.status_mut() = status;
    response
}

/// A client for the warehouse `s3://bucket/ware/house` at this address.
fn store_at(address: SocketAddr, secret: &str) -> Store {
    let environment = [
        ("AWS_ENDPOINT_URL", format!("http://{address}")),
        ("AWS_ALLOW_HTTP", "true".into()),
        ("AWS_ACCESS_KEY_ID", "key".into()),
        ("AWS_SECRET_ACCESS_KEY", secret.into()),
    ];
    // The unoptimised server shares the client's thread, and takes long over a large part on a busy machine.
    let options = [("region".to_owned(), "us-east-1".to_owned()), ("timeout".to_owned(), "120s".to_owned())];
    let environment = environment.map(|(key, value)| (key.to_owned(), value));
    open_store("s3://bucket/ware/house", &options, environment).expect("a store")
}

/// The key and the rows of every object in the warehouse, sorted by key.
async fn objects(store: &Store) -> Vec<(String, Vec<RecordBatch>)> {
    let mut listed: Vec<_> = store.objects.list(Some(&store.prefix)).try_collect().await.expect("a listing");
    listed.sort_by(|a, b| a.location.cmp(&b.location));
    let mut objects = Vec::new();
    for object in listed {
        let bytes = store.objects.get(&object.location).await.expect("an object").bytes().await.expect("its bytes");
        let reader = ParquetRecordBatchReaderBuilder::try_new(bytes).and_then(|reader| reader.build());
        let rows = reader.expect("a reader").collect::<Result<_, _>>().expect("its rows");
        objects.push((object.location.to_string(), rows));
    }
    objects
}

impl Place for Server {
    type Sink = Parquet;

    fn sink(&self) -> Parquet {
        Parquet::new(Config::default(), self.store("secret"))
    }

    fn sink_to(&self, black_hole: SocketAddr) -> Parquet {
        let put_timeout = Duration::from_millis(300);
        Parquet::new(Config { put_timeout, ..Config::default() }, store_at(black_hole, "secret"))
    }

    async fn contents(&self) -> Vec<String> {
        objects(&self.store("secret")).await.iter().map(|(key, rows)| format!("{key} {rows:?}")).collect()
    }

    fn fail_part_way(&self, failing: bool) {
        self.state.puts.store(0, Ordering::SeqCst);
        self.state.failing.store(failing, Ordering::SeqCst);
    }
}

/// Runs the checks that every sink must pass; see `conformance`.
#[tokio::test]
async fn it_keeps_the_contract() {
    assert_eq!(conformance::check(Server::new).await, Ok(()));
}

#[tokio::test]
async fn objects_are_stored_under_hive_partition_paths() {
    let server = Server::new();
    server.sink().write(&sample_batch().expect("a batch")).await.expect("written");
    let folder = server.root.path().join("bucket/ware/house/messages/dt=2026-01-02/hour=03");
    assert!(folder.join("listener_1-000000000007.parquet").is_file());
    let stored = objects(&server.store("secret")).await;
    let rows: usize = stored.iter().flat_map(|(_, batches)| batches).map(|batch| batch.num_rows()).sum();
    // The sample batch has 6 messages, 8 metrics, and 2 rows of each other table. The sink adds 2 rows to the trace
    // index, because the spans lie in two hours.
    assert_eq!(rows, 6 + 8 + 2 * (Table::COUNT - 2) + 2);
}

#[tokio::test]
async fn a_wrong_signature_is_an_error_to_retry() {
    let server = Server::new();
    let mut sink = Parquet::new(Config::default(), server.store("wrong"));
    let error = sink.write(&sample_batch().expect("a batch")).await.expect_err("refused");
    assert_eq!(error.next, Next::Retry(None), "{error}");
    assert!(objects(&server.store("secret")).await.is_empty());
}

/// Guarantees: `probe`, which checks that the sink can use the store, leaves no object behind.
#[tokio::test]
async fn a_probe_leaves_the_store_empty() {
    let server = Server::new();
    server.sink().probe().await.expect("every permission is granted");
    assert_eq!(server.state.puts.load(Ordering::SeqCst), 2, "the probe writes to _probe and to _owners");
    let everything: Vec<_> = server.store("secret").objects.list(None).try_collect().await.expect("a listing");
    assert!(everything.is_empty(), "{everything:?}");
}

/// Guarantees: the error names the missing permission, and a failed probe deletes its object if it is allowed to.
#[tokio::test]
async fn a_probe_names_the_missing_permission() {
    for (right, expected_message, objects_left) in [
        (Right::Write, "cannot be written", 0),
        (Right::List, "cannot be listed", 0),
        (Right::Read, "cannot be read", 0),
        (Right::Delete, "cannot be deleted", 1),
    ] {
        let server = Server::new();
        *server.state.denied.lock() = Some(right);
        let error = server.sink().probe().await.expect_err("a right is missing");
        assert!(error.message.contains(expected_message) && matches!(error.next, Next::Retry(_)), "{right:?}: {error}");
        *server.state.denied.lock() = None;
        let left: Vec<_> = server.store("secret").objects.list(None).try_collect().await.expect("a listing");
        assert_eq!(left.len(), objects_left, "{right:?}: {left:?}");
    }
}

#[tokio::test]
async fn a_probe_detects_a_wrong_secret_and_a_closed_port() {
    let server = Server::new();
    let error = Parquet::new(Config::default(), server.store("wrong")).probe().await.expect_err("refused");
    assert!(error.message.contains("cannot be written"), "{error}");
    let closed_port = SocketAddr::from(([127, 0, 0, 1], 1));
    let error = Parquet::new(Config::default(), store_at(closed_port, "secret")).probe().await.expect_err("no server");
    assert!(error.message.contains("cannot be written"), "{error}");
}

/// Printable ASCII that compresses poorly. `state` is the state of a linear congruential generator.
fn noise(length: usize, state: &mut u64) -> String {
    let mut text = String::with_capacity(length);
    for _ in 0..length {
        *state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        // One of the 94 characters from `!` to `~`.
        text.push(char::from(b'!' + (*state >> 40) as u8 % 94));
    }
    text
}

/// Scenario: 24 MB of text, which even when compressed exceeds the 16 MiB of one part of a multipart upload.
#[tokio::test]
async fn a_large_object_goes_up_in_parts() {
    let server = Server::new();
    let mut rows = MessageRows::default();
    let mut state = 1_u64;
    for _ in 0..400 {
        let payload = noise(60_000, &mut state);
        rows.push_message(&Message { payload, ..Message::default() }, 0);
    }
    let messages = vec![rows.finish().expect("rows")];
    let mut rows = TableMap::default();
    rows[Table::Messages] = messages.clone();
    let batch = Batch { listener: "l".into(), segment: 1, rows, windows: Vec::new() };
    server.sink().write(&batch).await.expect("written");
    assert!(server.state.puts.load(Ordering::SeqCst) > 1, "the object is uploaded in several parts");
    let objects = objects(&server.store("secret")).await;
    let found: Vec<RecordBatch> = objects.into_iter().flat_map(|(_, rows)| rows).collect();
    let found = arrow::compute::concat_batches(&messages[0].schema(), &found).expect("one batch");
    assert!(found == messages[0]);
}
