//! Tests that an application's log records, spans and request metrics identify its service: by name, which is the
//! client's logger (here `notes`), and by version. Also tests the span of a failed axum request.
#![cfg(all(feature = "log", feature = "tower", feature = "tracing"))]
#![allow(clippy::unwrap_used)]
use axum::extract::MatchedPath;
use axum::http::{Request, StatusCode};
use axum::{Extension, Router, body::Body, routing::get};
use log::Log as _;
use metlog::tower::{Exception, Layer};
use metlog::{Captured, Client, Config, Destination, Status};
use std::time::Duration;
use tower::ServiceExt;
use tracing_subscriber::layer::SubscriberExt;

/// A client of the service `notes` that sends to memory, and the handle that reads what the client sent.
fn client(config: Config) -> (Client, Captured) {
    let (destination, captured) = Destination::capture();
    let config = config.logger("notes").flush_timeout(Duration::from_secs(60));
    (Client::new(config.destination(destination.clone()).statsd_destination(destination)).unwrap(), captured)
}

/// Serves one request whose handler fails with status 500, and returns what the client sent.
async fn failed_request(config: Config) -> Captured {
    let (client, captured) = client(config);
    let layer = Layer::with_client(client.clone())
        .route(|request| request.extensions.get::<MatchedPath>().map(|path| path.as_str().into()));
    let fails = || async { (StatusCode::INTERNAL_SERVER_ERROR, Extension(Exception::new(&std::fmt::Error))) };
    let app = Router::new().route("/notes/{n}", get(fails)).layer(layer);
    drop(app.oneshot(Request::get("/notes/7").body(Body::empty()).unwrap()).await.unwrap());
    assert!(client.flush());
    captured
}

#[tokio::test]
async fn failed_span_has_the_route_and_the_handlers_error() {
    let spans = failed_request(Config::default()).await.spans();
    let [span] = spans.as_slice() else { panic!("{spans:?}") };
    assert_eq!((span.name.as_str(), span.status), ("GET /notes/{n}", Status::Error));
    assert_eq!(span.status_message, std::fmt::Error.to_string());
    assert!(format!("{:?}", span.events).contains("core::fmt::Error"), "{:?}", span.events);
}

#[tokio::test]
async fn shared_metric_names_are_copied_under_the_service() {
    let names = |captured: Captured| {
        captured.statsd_lines().iter().map(|line| line.split(':').next().unwrap().to_owned()).collect::<Vec<_>>()
    };
    // Every service sends the shared names. With a statsd prefix, only the prefixed names are sent.
    let shared = ["http.request", "http.response.get.500"];
    let own = shared.map(|name| format!("notes.{name}"));
    assert_eq!(names(failed_request(Config::default()).await), [shared.map(str::to_owned), own.clone()].concat());
    assert_eq!(names(failed_request(Config::default().statsd_prefix("notes")).await), own);
}

#[test]
fn log_records_keep_their_logger_and_name_the_service() {
    let (client, captured) = client(Config::default());
    metlog::Log::with_client(client.clone()).log(&log::Record::builder().target("notes::db").build());
    let subscriber = tracing_subscriber::registry().with(metlog::Layer::with_client(client.clone()));
    tracing::subscriber::with_default(subscriber, || {
        tracing::info!(target: "hyper", "a library");
        tracing::info!(target: "notes", "the service itself");
        tracing::info!(target: "relay", { service.name = "other" }, "another service");
    });
    assert!(client.flush());
    // Each message as its logger, followed by its fields.
    let found = captured.messages().into_iter().map(|message| {
        let fields = message.fields.iter().map(|(key, value)| format!(" {key}={value}"));
        message.logger.clone() + &fields.collect::<String>()
    });
    let expected = ["notes::db service.name=notes", "hyper service.name=notes", "notes", "relay service.name=other"];
    assert_eq!(found.collect::<Vec<_>>(), expected);
}

#[test]
fn messages_and_spans_carry_the_version() {
    let (client, captured) = client(Config::default().service_version("1.5.0"));
    client.send(["a"], "plain");
    client.message("of another").field("service.version", "0").send();
    let span = client.span("work");
    client.message("in a span").field("n", 1).send();
    drop(span);
    assert!(client.flush());
    let found = captured.messages().into_iter().map(|message| {
        let versions = message.fields.iter().filter(|(key, _)| key.starts_with("service.version"));
        (versions.map(|(_, value)| value.clone()).collect::<String>(), message.fields.len())
    });
    // Each message's version and number of fields. The last message also has `n`, a trace ID and a span ID.
    assert_eq!(found.collect::<Vec<_>>(), [("1.5.0".to_owned(), 1), ("0".to_owned(), 1), ("1.5.0".to_owned(), 4)]);
    let sent = String::from_utf8_lossy(&captured.datagrams().concat()).into_owned();
    assert_eq!(sent.matches("1.5.0").count(), 3, "two messages and the span carry the version");
}
