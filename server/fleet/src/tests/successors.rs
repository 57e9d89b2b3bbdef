//! Tests that a *successor*, a program that takes over a dead listener's address, receives nothing that it could
//! misuse.
use super::access::{SECRET, refusal, with_token};
use super::*;
use arrow_flight::Ticket;
use arrow_flight::flight_service_client::FlightServiceClient;
use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use std::net::SocketAddr;
use tokio::task::JoinHandle;
use tonic::Status;
use tonic::transport::Endpoint;

/// How a listener that knows no signatures rejects a signed call.
const OTHER_TOKEN: &str = "it has another fleet.token";

/// The `authorization` and the ticket of each call.
type Calls = Arc<Mutex<Vec<(String, Vec<u8>)>>>;

fn own() -> Config {
    with_token(SECRET, "127.0.0.1/32")
}

fn bearer() -> String {
    format!("Bearer {SECRET}")
}

fn serve(socket: TcpListener, routes: Router) -> JoinHandle<()> {
    tokio::spawn(async {
        metlog_net::serve_grpc(socket, routes, "test", Limits::default(), Budget::default(), None).await;
    })
}

/// Serves `socket` as a successor, which records every call and refuses it with `message`.
fn successor(socket: TcpListener, message: &'static str) -> Calls {
    let calls = Calls::default();
    let seen = Arc::clone(&calls);
    let record = move |request: Request| async move {
        let authorization = request.headers()["authorization"].to_str().unwrap().to_owned();
        let body = axum::body::to_bytes(request.into_body(), 1 << 20).await.unwrap();
        let ticket = &body[body.windows(2).position(|pair| pair == b"{\"").unwrap()..];
        seen.lock().push((authorization, ticket.to_vec()));
        Status::unauthenticated(message).into_http::<tonic::body::Body>().map(Body::new)
    };
    serve(socket, Router::new().fallback(record));
    calls
}

async fn free_socket() -> (TcpListener, SocketAddr) {
    let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = socket.local_addr().unwrap();
    (socket, address)
}

/// Announces a listener `a` at `address`: as the current release does, or else as a release without signatures did.
async fn announce(warehouse: &Warehouse, address: SocketAddr, is_current: bool) -> Arc<Member> {
    let member = Member::new("a".to_owned(), address, Warehouse::fake("a", &["a1"]));
    drop(Announcer::start(Arc::clone(&member), warehouse.store.clone(), &own()).await);
    until(async || warehouse.announcement("a").await["instance"] == member.instance).await;
    let mut announcement = warehouse.announcement("a").await;
    if !is_current {
        announcement.as_object_mut().unwrap().remove("verifies_signatures").unwrap();
    }
    warehouse.announce("a", announcement).await;
    member
}

fn has_token(calls: &Calls) -> bool {
    let calls = calls.lock();
    assert!(!calls.is_empty());
    calls.iter().any(|(authorization, _)| authorization.contains(SECRET))
}

async fn call(address: SocketAddr, authorization: &str, ticket: Vec<u8>) -> Result<(), String> {
    let channel = Endpoint::from_shared(format!("http://{address}")).unwrap().connect_lazy();
    let mut request = tonic::Request::new(Ticket::new(ticket));
    request.metadata_mut().insert("authorization", authorization.parse().unwrap());
    FlightServiceClient::new(channel).do_get(request).await.map(drop).map_err(|status| status.message().to_owned())
}

#[tokio::test]
async fn what_a_successor_receives_opens_no_listener() {
    let warehouse = Warehouse::new();
    let (socket, address) = free_socket().await;
    let dead = announce(&warehouse, address, true).await;
    let calls = successor(socket, OTHER_TOKEN);
    refusal(&warehouse, own()).await;
    assert!(!has_token(&calls));
    let (signature, ticket) = calls.lock()[0].clone();

    // Start another process under the same name, against which the recorded call is replayed.
    warehouse.start(Warehouse::fake("a", &["a1"]), Options { config: own(), ..Options::default() }).await;
    let mut alive = warehouse.announcement("a").await;
    let target: SocketAddr = alive["address"].as_str().unwrap().parse().unwrap();
    let renamed =
        String::from_utf8(ticket.clone()).unwrap().replace(&dead.instance, alive["instance"].as_str().unwrap());
    assert!(call(target, &signature, ticket).await.unwrap_err().contains("another process"));
    assert!(call(target, &signature, renamed.clone().into()).await.unwrap_err().contains("another fleet.token"));
    assert!(call(target, &bearer(), renamed.into()).await.unwrap_err().contains("only calls that are signed"));

    // A false announcement puts the running process at the successor's address, to collect a signature for it.
    alive["address"] = address.to_string().into();
    warehouse.announce("a", alive).await;
    refusal(&warehouse, own()).await;
    let (signature, ticket) = calls.lock().pop().unwrap();
    assert!(call(target, &signature, ticket).await.unwrap_err().contains("another fleet.token"));
}

#[tokio::test]
async fn token_is_not_sent_to_a_listener_that_claims_to_know_no_signatures() {
    let warehouse = Warehouse::new();
    let (socket, address) = free_socket().await;
    announce(&warehouse, address, false).await;
    let calls = successor(socket, OTHER_TOKEN);
    assert!(refusal(&warehouse, own()).await.contains(OTHER_TOKEN));
    assert!(!has_token(&calls));
}
