//! Tests how servers find each other and which calls they accept, on loopback and with a simulated lender.
use super::announcement::Announcement;
use super::service::{CALL, DIGEST, digest, signed_text};
use super::{Lender, Membership, Servers};
use crate::config::Config;
use crate::token::Token;
use axum::Router;
use axum::body::Body;
use axum::http::{Request, StatusCode, header};
use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt, pending, ready};
use metlog_model::fleet::ServerWork;
use metlog_net::{Limits, serve_grpc};
use metlog_runtime::budget::Budget;
use metlog_store::{Store, open_store};
use parking_lot::Mutex;
use std::fs::File;
use std::io;
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::time::{sleep, timeout};
use tower::ServiceExt;

/// A timeout that is long enough for a loaded machine.
const PATIENCE: Duration = Duration::from_secs(60);
const SECRET: &str = "0123456789abcdef";
const OTHER_SECRET: &str = "fedcba9876543210";

/// A lender that records each call's request, and sends the request back as the reply.
#[derive(Default)]
struct Echo(Mutex<Vec<Bytes>>);

impl Lender for Echo {
    fn lend(&self, loan: &str, _: &[u8]) -> io::Result<BoxFuture<'static, ()>> {
        match loan {
            "busy" => Err(io::ErrorKind::ResourceBusy.into()),
            "broken" => Err(io::Error::other("it is broken")),
            _ => Ok(Box::pin(pending())),
        }
    }

    fn call(&self, _: &str, request: Bytes) -> BoxFuture<'static, io::Result<Bytes>> {
        self.0.lock().push(request.clone());
        Box::pin(ready(Ok(request)))
    }

    fn work(&self) -> ServerWork {
        ServerWork { assisted: self.0.lock().len() as u64, ..ServerWork::default() }
    }
}

struct Process {
    servers: Arc<Servers>,
    membership: Membership,
    routes: Router,
    lender: Arc<Echo>,
}

impl Process {
    /// Starts a server, and returns once it is announced.
    async fn start(store: &Store, name: &str, secret: &str, build: &str) -> Process {
        let networks = vec!["127.0.0.1/32".parse().unwrap()];
        let config = Config { token: Token::new(secret), networks, timeout: PATIENCE, ..Config::default() };
        let socket = TcpListener::bind(config.listen).await.unwrap();
        let servers = Servers::new(config, store.clone()).unwrap();
        let lender = Arc::new(Echo::default());
        let address = socket.local_addr().unwrap();
        let (routes, membership) = servers.join(name.to_owned(), address, build.to_owned(), lender.clone());
        tokio::spawn(serve_grpc(socket, routes.clone(), "test", Limits::default(), Budget::default(), None));
        let process = Process { servers, membership, routes, lender };
        until(async || Announcement::read(store, &process.announcement().id).await.is_ok()).await;
        process
    }

    fn announcement(&self) -> &Announcement {
        &self.servers.own.get().unwrap().announcement
    }

    /// Waits until the status lists exactly these servers. Each is given as a name and a part of its problem's text, or
    /// "ready" for no problem.
    async fn sees(&self, expected: &[(&str, &str)]) {
        until(async || {
            let rows = self.servers.status().await.servers;
            let mut pairs = rows.iter().zip(expected);
            rows.len() == expected.len()
                && pairs.all(|(row, (name, problem))| {
                    row.name == *name && row.problem.as_deref().unwrap_or("ready").contains(problem)
                })
        })
        .await;
    }

    fn usable(&self) -> Vec<String> {
        self.servers.usable().iter().map(|server| server.name().to_owned()).collect()
    }
}

fn warehouse() -> (Store, TempDir) {
    let folder = tempfile::tempdir().unwrap();
    (open_store(&format!("file://{}", folder.path().display()), &[], []).unwrap(), folder)
}

async fn until(holds: impl AsyncFn() -> bool) {
    let waiting = async {
        while !holds().await {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(PATIENCE, waiting).await.unwrap();
}

#[tokio::test]
async fn only_servers_with_the_same_build_and_token_work_together() {
    let (store, _folder) = warehouse();
    let a = Process::start(&store, "a", SECRET, "1").await;
    let b = Process::start(&store, "b", SECRET, "1").await;
    let _c = Process::start(&store, "c", SECRET, "2").await;
    let _d = Process::start(&store, "d", OTHER_SECRET, "1").await;
    a.sees(&[("a", "ready"), ("b", "ready"), ("c", "another build"), ("d", "fleet.token")]).await;
    assert_eq!(a.usable(), ["b"]);
    assert_eq!(a.servers.usable()[0].call("loan", "hello".into()).await.unwrap(), "hello");
    assert_eq!(a.servers.status().await.servers[1].work.assisted, 1);

    b.membership.leave().await;
    a.sees(&[("a", "ready"), ("c", "another build"), ("d", "fleet.token")]).await;
}

#[tokio::test]
async fn a_refused_loan_leaves_a_server_usable() {
    let (store, _folder) = warehouse();
    let a = Process::start(&store, "a", SECRET, "1").await;
    let _b = Process::start(&store, "b", SECRET, "1").await;
    a.sees(&[("a", "ready"), ("b", "ready")]).await;
    let lender = a.servers.usable().remove(0);
    assert!(lender.borrow("busy", Bytes::new(), PATIENCE).await.is_none());
    assert!(lender.borrow("broken", Bytes::new(), PATIENCE).await.is_none());
    assert_eq!(a.usable(), ["b"]);
    assert!(lender.borrow("free", Bytes::new(), PATIENCE).await.is_some());
}

#[tokio::test]
async fn a_stopping_server_serves_its_open_loans_and_refuses_new_ones() {
    let (store, _folder) = warehouse();
    let a = Process::start(&store, "a", SECRET, "1").await;
    let b = Process::start(&store, "b", SECRET, "1").await;
    a.sees(&[("a", "ready"), ("b", "ready")]).await;
    let lender = a.servers.usable().remove(0);
    let open = lender.borrow("open", Bytes::new(), PATIENCE).await.unwrap();
    assert!(b.membership.finish_loans().now_or_never().is_none());
    assert!(lender.borrow("new", Bytes::new(), PATIENCE).await.is_none());
    a.sees(&[("a", "ready"), ("b", "stopping")]).await;
    assert_eq!(lender.call("open", "hello".into()).await.unwrap(), "hello");
    drop(open);
    timeout(PATIENCE, b.membership.finish_loans()).await.unwrap();
}

#[tokio::test]
async fn a_killed_server_is_listed_until_it_is_replaced_or_gone() {
    let (store, folder) = warehouse();
    let a = Process::start(&store, "a", SECRET, "1").await;
    // Two killed processes had the address that `a` has now. The first one also had the name `a`.
    for (id, name) in [(1, "a"), (2, "killed")] {
        let killed = Announcement { id: format!("{id:032x}"), name: name.to_owned(), ..a.announcement().clone() };
        killed.write(&store).await.unwrap();
    }
    a.sees(&[("a", "ready"), ("killed", "another process")]).await;
    assert!(a.usable().is_empty());

    let file = folder.path().join(format!("servers/{:032x}.json", 2));
    let long_ago = SystemTime::now() - Config::default().gone_after - PATIENCE;
    File::open(&file).unwrap().set_modified(long_ago).unwrap();
    a.sees(&[("a", "ready")]).await;
    assert!(!file.exists());
}

#[tokio::test]
async fn a_stored_announcement_is_read_even_with_unknown_fields() {
    let (store, folder) = warehouse();
    let id = "0123456789abcdef0123456789abcdef";
    let stored = r#"{"id":"0123456789abcdef0123456789abcdef","name":"a","address":"127.0.0.1:5581","host":"h",
        "version":"0.1.0","build":"1-00000000","later":[]}"#;
    std::fs::create_dir_all(folder.path().join("servers")).unwrap();
    std::fs::write(folder.path().join(format!("servers/{id}.json")), stored).unwrap();
    let row = Announcement::read(&store, id).await.unwrap().row();
    assert_eq!([row.name, row.address, row.version], ["a", "127.0.0.1:5581", "0.1.0"]);
}

#[tokio::test]
async fn a_signature_holds_only_for_its_token_process_path_and_body() {
    let (store, _folder) = warehouse();
    let server = Process::start(&store, "a", SECRET, "1").await;
    let Announcement { id, address, .. } = server.announcement();
    let path = format!("{CALL}loan");
    let sign = |secret: &str, id: &str, path: &str| {
        let text = signed_text(id, path, &digest(b"plan"));
        Token::new(secret).unwrap().sign(*address, text.as_bytes())
    };
    let valid = sign(SECRET, id, &path);
    for (signature, digested, body, expected) in [
        (None, "plan", "plan", StatusCode::UNAUTHORIZED),
        (format!("Bearer {SECRET}").parse().ok(), "plan", "plan", StatusCode::UNAUTHORIZED),
        (sign(OTHER_SECRET, id, &path), "plan", "plan", StatusCode::UNAUTHORIZED),
        (sign(SECRET, "another process", &path), "plan", "plan", StatusCode::UNAUTHORIZED),
        (sign(SECRET, id, &format!("{CALL}other")), "plan", "plan", StatusCode::UNAUTHORIZED),
        (valid.clone(), "plan", "other", StatusCode::UNAUTHORIZED),
        (valid.clone(), "other", "other", StatusCode::UNAUTHORIZED),
        (valid, "plan", "plan", StatusCode::OK),
    ] {
        let mut request = Request::post(&path).header(DIGEST, digest(digested.as_bytes()));
        if let Some(signature) = signature {
            request = request.header(header::AUTHORIZATION, signature.as_encoded_bytes());
        }
        let response = server.routes.clone().oneshot(request.body(Body::from(body)).unwrap()).await.unwrap();
        assert_eq!(response.status(), expected);
    }
    assert_eq!(*server.lender.0.lock(), ["plan"]);
}
