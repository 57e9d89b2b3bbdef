//! Tests the spans, statsd lines and trace headers that the `tower` layers produce, also with real axum and hyper.
//!
//! The status 499 stands for a request that was abandoned before its response had ended.
use super::*;
use crate::{Captured, CapturedSpan, Client, Config, Destination, Format, Sampling, SpanKind, Status};
use axum::extract::{MatchedPath, Path};
use axum::routing::{get, post};
use axum::{Router, body::Body as AxumBody};
use bytes::Bytes;
use futures::stream;
use http::{HeaderMap, Request, Response, StatusCode};
use http_body::Frame;
use http_body_util::{BodyExt, Empty, Full, StreamBody};
use serde_json::Value as Json;
use std::convert::Infallible;
use std::io;
use std::task::{Context as PollContext, Waker};
use tower::{Service as _, ServiceBuilder, ServiceExt, service_fn};

// The caller's trace and span. In the header `traceparent: 00-<trace>-<span>-<flags>`, flag 1 means sampled.
const TRACE_ID: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
const PARENT_ID: &str = "00f067aa0ba902b7";

fn capturing_client(config: Config) -> (Client, Captured) {
    let (destination, captured) = Destination::capture();
    let config = config.destination(destination.clone()).statsd_destination(destination);
    (Client::new(config).unwrap(), captured)
}

/// Flushes, and returns the spans and the counters' statsd lines. Checks that each counted response was also timed.
fn sent(client: &Client, captured: &Captured) -> (Vec<CapturedSpan>, Vec<String>) {
    assert!(client.flush());
    let lines = captured.statsd_lines();
    let is_timer =
        |line: &&String| line.trim_start_matches("shop.").starts_with("http.request:") && line.ends_with("|ms");
    let timers = lines.iter().filter(is_timer).count();
    let counters: Vec<String> = lines.iter().filter(|line| !is_timer(line)).cloned().collect();
    assert_eq!(timers, counters.iter().filter(|line| !line.contains(".grpc.")).count(), "{lines:?}");
    (captured.spans(), counters)
}

fn sent_spans(client: &Client, captured: &Captured) -> Vec<CapturedSpan> {
    let (spans, _) = sent(client, captured);
    spans
}

/// The value of a span's attribute; empty if the span has no such attribute.
fn attribute<'s>(span: &'s CapturedSpan, key: &str) -> &'s str {
    span.attributes.iter().find(|(known, _)| known == key).map_or("", |(_, value)| value)
}

fn request(method: &str, path: &str, headers: &[(&str, &str)]) -> Request<AxumBody> {
    let mut builder = Request::builder().method(method).uri(path);
    for (name, value) in headers {
        builder = builder.header(*name, *value);
    }
    builder.body(AxumBody::empty()).unwrap()
}

/// An axum router behind the layer. `/users/{id}` responds with the `traceparent` that an outgoing call would get.
fn app(client: &Client) -> Router {
    let layer = Layer::with_client(client.clone())
        .route(|request| request.extensions.get::<MatchedPath>().map(|path| path.as_str().into()));
    let handler_client = client.clone();
    let user = move |Path(id): Path<String>| async move {
        handler_client.send(["inside"], &id);
        let mut headers = HeaderMap::new();
        inject(&mut headers);
        drop(handler_client.span("query"));
        headers["traceparent"].to_str().unwrap().to_owned()
    };
    let chunks = || async {
        let chunks = ["a", "b"].map(|text| Ok::<_, io::Error>(Bytes::from(text)));
        AxumBody::from_stream(stream::iter(chunks))
    };
    let broken =
        || async { AxumBody::from_stream(stream::iter([Ok(Bytes::from("a")), Err(io::Error::other("disk full"))])) };
    Router::new()
        .route("/users/{id}", get(user))
        .route("/chunks", get(chunks))
        .route("/broken", get(broken))
        .route("/fails", post(|| async { StatusCode::SERVICE_UNAVAILABLE }))
        .layer(layer)
}

/// Guarantees: a request continues its caller's trace, and is named by its route's template. The handler's messages and
/// spans belong to the request's span.
#[tokio::test]
async fn a_request_is_a_span_of_the_callers_trace() {
    let (client, captured) = capturing_client(Config::for_tests().logger("shop"));
    let headers =
        [("traceparent", &*format!("00-{TRACE_ID}-{PARENT_ID}-01")), ("baggage", "user=jo"), ("user-agent", "t")];
    let response = app(&client).oneshot(request("GET", "/users/25?token=secret", &headers)).await.unwrap();
    let injected = String::from_utf8(response.into_body().collect().await.unwrap().to_bytes().to_vec()).unwrap();
    let (spans, counters) = sent(&client, &captured);
    let [query, span] = spans.as_slice() else { panic!("{spans:?}") };
    assert_eq!((span.name.as_str(), span.kind, span.status), ("GET /users/{id}", SpanKind::Server, Status::Unset));
    assert_eq!((span.trace_id.as_str(), span.parent_span_id.as_str()), (TRACE_ID, PARENT_ID));
    assert_eq!(span.service, "shop");
    let found = ["http.request.method", "http.route", "url.path", "http.response.status_code", "user_agent.original"]
        .map(|key| attribute(span, key));
    assert_eq!(found, ["GET", "/users/{id}", "/users/25", "200", "t"]);
    assert_eq!((query.name.as_str(), &query.parent_span_id), ("query", &span.span_id));
    assert_eq!(injected, format!("00-{TRACE_ID}-{}-01", span.span_id));
    assert_eq!(captured.messages()[0].fields[1], ("span_id".to_owned(), span.span_id.clone()));
    assert_eq!(counters, ["http.response.get.200:1|c", "shop.http.response.get.200:1|c"]);
}

/// Guarantees: unknown paths and methods do not appear in the names of spans and counters.
#[tokio::test]
async fn the_number_of_names_is_bounded() {
    let (client, captured) = capturing_client(Config::for_tests());
    for (method, path) in [("GET", "/nowhere/1"), ("BREW", "/users/2"), ("POST", "/fails"), ("HEAD", "/users/3")] {
        let response = app(&client).oneshot(request(method, path, &[])).await.unwrap();
        drop(response.into_body().collect().await.unwrap());
    }
    let (spans, counters) = sent(&client, &captured);
    let found: Vec<(&str, Status, &str)> = spans
        .iter()
        .filter(|span| span.kind == SpanKind::Server)
        .map(|span| (span.name.as_str(), span.status, span.status_message.as_str()))
        .collect();
    let expected = [
        ("GET", Status::Unset, ""),
        ("HTTP /users/{id}", Status::Unset, ""),
        ("POST /fails", Status::Error, "HTTP 503"),
        ("HEAD /users/{id}", Status::Unset, ""),
    ];
    assert_eq!(found, expected);
    let expected = ["get.404", "other.405", "post.503", "head.200"];
    assert_eq!(counters, expected.map(|name| format!("http.response.{name}:1|c")));
}

/// Guarantees: the span ends with the response's body, not with its head. A body that fails makes the span an error,
/// and a body that is dropped before its end gives the status 499.
#[tokio::test]
async fn a_request_ends_with_its_body() {
    let (client, captured) = capturing_client(Config::for_tests());
    let mut response = app(&client).oneshot(request("GET", "/chunks", &[])).await.unwrap();
    for expected in ["a", "b"] {
        assert_eq!(sent_spans(&client, &captured), [], "the span has not ended");
        assert_eq!(response.body_mut().frame().await.unwrap().unwrap().into_data().unwrap(), expected);
    }
    assert!(response.body_mut().frame().await.is_none());
    assert_eq!(sent_spans(&client, &captured).len(), 1);
    drop(response);

    let response = app(&client).oneshot(request("GET", "/broken", &[])).await.unwrap();
    assert!(response.into_body().collect().await.is_err());
    let mut response = app(&client).oneshot(request("GET", "/chunks", &[])).await.unwrap();
    assert!(response.body_mut().frame().await.is_some());
    drop(response);
    // A request that is never polled leaves no span.
    drop(app(&client).oneshot(request("GET", "/chunks", &[])));
    let (spans, counters) = sent(&client, &captured);
    let found: Vec<(&str, Status, &str)> = spans
        .iter()
        .map(|span| (span.name.as_str(), span.status, attribute(span, "http.response.status_code")))
        .collect();
    let expected = [
        ("GET /chunks", Status::Unset, "200"),
        ("GET /broken", Status::Error, "200"),
        ("GET /chunks", Status::Unset, "499"),
    ];
    assert_eq!(found, expected);
    let (event_name, _) = &spans[1].events[0];
    assert!(spans[1].status_message.contains("disk full") && event_name == "exception");
    assert_eq!(counters, ["get.200", "get.200", "get.499"].map(|name| format!("http.response.{name}:1|c")));
}

/// Guarantees: a request whose service fails or panics is an error with status 500. A cancelled request gets 499.
#[tokio::test]
async fn failed_panicking_and_cancelled_requests_end_their_spans() {
    let (client, captured) = capturing_client(Config::for_tests());
    let layer = Layer::with_client(client.clone());
    let mut fails = tower_layer::Layer::layer(
        &layer,
        service_fn(|_: Request<()>| async { Err::<Response<Empty<Bytes>>, _>(io::Error::other("no backend")) }),
    );
    assert!(fails.call(Request::new(())).await.is_err());
    let waits = service_fn(|_: Request<()>| std::future::pending::<Result<Response<Empty<Bytes>>, Infallible>>());
    let mut waiting = Box::pin(tower_layer::Layer::layer(&layer, waits).call(Request::new(())));
    assert!(waiting.as_mut().poll(&mut PollContext::from_waker(Waker::noop())).is_pending());
    assert_eq!(crate::current_context(), None, "the span is current only while its future is polled");
    drop(waiting);
    let panics =
        service_fn(|_: Request<()>| async { panic!("of a handler") as Result<Response<Empty<Bytes>>, Infallible> });
    let mut service = tower_layer::Layer::layer(&layer, panics);
    let panicking = tokio::spawn(async move { service.call(Request::new(())).await.map(drop) });
    assert!(panicking.await.unwrap_err().is_panic());
    let (spans, counters) = sent(&client, &captured);
    let found: Vec<(Status, &str)> = spans.iter().map(|span| (span.status, span.status_message.as_str())).collect();
    assert_eq!(found, [(Status::Error, "no backend"), (Status::Unset, ""), (Status::Error, "panicked: of a handler")]);
    assert_eq!(counters, ["500", "499", "500"].map(|status| format!("http.response.get.{status}:1|c")));
}

/// Guarantees: gRPC's status (0 is OK, 12 unimplemented, 13 an internal error) is found in the trailers, or in the
/// headers of a response without a body. A span is not named after an unknown method.
#[tokio::test]
async fn grpc_calls_are_named_and_counted_with_their_status() {
    let (client, captured) = capturing_client(Config::for_tests());
    let serve = |request: Request<Full<Bytes>>| async move {
        let trailers = |status: &str| HeaderMap::from_iter([("grpc-status".parse().unwrap(), status.parse().unwrap())]);
        let frames =
            |status: &str| [Ok::<_, Infallible>(Frame::data(Bytes::from("m"))), Ok(Frame::trailers(trailers(status)))];
        Ok::<_, Infallible>(match request.uri().path() {
            "/pkg.Shop/Buy" => Response::new(StreamBody::new(stream::iter(Vec::from(frames("0"))))),
            "/no/grpc" => Response::new(StreamBody::new(stream::iter(Vec::new()))),
            "/pkg.Shop/Fail" => Response::new(StreamBody::new(stream::iter(Vec::from(frames("13"))))),
            _ => {
                let mut response = Response::new(StreamBody::new(stream::iter(Vec::new())));
                *response.headers_mut() = trailers("12");
                response
            }
        })
    };
    let service = ServiceBuilder::new().layer(Layer::with_client(client.clone())).service_fn(serve);
    for path in ["/pkg.Shop/Buy", "/pkg.Shop/Fail", "/made/up", "/no/grpc"] {
        let request = Request::post(path).header("content-type", "application/grpc+proto");
        let response = service.clone().oneshot(request.body(Full::default()).unwrap()).await.unwrap();
        drop(response.into_body().collect().await);
    }
    let (spans, counters) = sent(&client, &captured);
    let found: Vec<_> =
        spans.iter().map(|span| (span.name.as_str(), span.status, attribute(span, "rpc.grpc.status_code"))).collect();
    let expected = [
        ("pkg.Shop/Buy", Status::Unset, "0"),
        ("pkg.Shop/Fail", Status::Error, "13"),
        ("grpc", Status::Error, "12"),
        ("grpc", Status::Unset, ""),
    ];
    assert_eq!(found, expected);
    assert_eq!((attribute(&spans[0], "rpc.service"), attribute(&spans[0], "rpc.method")), ("pkg.Shop", "Buy"));
    let expected = [
        "response.post.200",
        "grpc.0",
        "response.post.200",
        "grpc.13",
        "response.post.200",
        "grpc.12",
        "response.post.200",
    ];
    assert_eq!(counters, expected.map(|name| format!("http.{name}:1|c")));
}

/// Guarantees: in every propagation format, a trace that the caller did not sample is passed on with its baggage. No
/// span is recorded for such a trace, and the route is not looked up.
#[tokio::test]
async fn unsampled_traces_are_propagated_but_not_recorded() {
    let (client, captured) = capturing_client(Config::for_tests().statsd(false));
    let handler = service_fn(|_: Request<()>| async {
        let context = crate::current_context().unwrap();
        let mut headers = HeaderMap::new();
        inject_formats(&mut headers, &[Format::W3c, Format::B3]);
        assert_eq!(headers["b3"].to_str().unwrap()[..32], context.trace_id_text());
        let baggage = headers.get("baggage").map_or("", |value| value.to_str().unwrap()).to_owned();
        Ok::<_, Infallible>(Response::new(Full::new(Bytes::from(format!("{context} {baggage}")))))
    });
    let layer = Layer::with_client(client.clone()).route(|_| panic!("the route of an unsampled request was looked up"));
    let service = ServiceBuilder::new().layer(layer).service(handler);
    for headers in [
        vec![("traceparent", format!("00-{TRACE_ID}-{PARENT_ID}-00")), ("baggage", "user=jo".to_owned())],
        vec![("uber-trace-id", format!("{TRACE_ID}:{PARENT_ID}:0:0")), ("uberctx-user", "jo".to_owned())],
        vec![("b3", format!("{TRACE_ID}-{PARENT_ID}-0")), ("baggage", "user=jo".to_owned())],
        vec![
            ("x-b3-traceid", TRACE_ID.to_owned()),
            ("x-b3-spanid", PARENT_ID.to_owned()),
            ("x-b3-sampled", "0".to_owned()),
            ("baggage", "user=jo".to_owned()),
        ],
    ] {
        let mut builder = Request::get("/");
        for (name, value) in &headers {
            builder = builder.header(*name, value);
        }
        let response = service.clone().oneshot(builder.body(()).unwrap()).await.unwrap();
        let body = String::from_utf8(response.into_body().collect().await.unwrap().to_bytes().to_vec()).unwrap();
        assert!(body.starts_with(&format!("00-{TRACE_ID}-")) && body.ends_with("-00 user=jo"), "{headers:?}: {body}");
    }
    assert_eq!(sent_spans(&client, &captured), []);
}

#[tokio::test]
async fn baggage_needs_no_trace_and_a_repeated_traceparent_is_ignored() {
    let (client, captured) = capturing_client(Config::for_tests().statsd(false));
    let handler = service_fn(|_: Request<()>| async {
        let user = crate::current_context().and_then(|context| context.baggage("user").map(str::to_owned));
        Ok::<_, Infallible>(Response::new(Full::new(Bytes::from(user.unwrap_or_default()))))
    });
    let mut service = ServiceBuilder::new().layer(Layer::with_client(client.clone())).service(handler);
    let response = service.call(Request::get("/").header("baggage", "user=jo").body(()).unwrap()).await.unwrap();
    assert_eq!(response.into_body().collect().await.unwrap().to_bytes(), "jo");
    let twice = Request::get("/").header("traceparent", format!("00-{TRACE_ID}-{PARENT_ID}-01"));
    let twice = twice.header("traceparent", http::HeaderValue::from_bytes(b"\xff").unwrap());
    drop(service.call(twice.body(()).unwrap()).await.unwrap().into_body().collect().await);
    let spans = sent_spans(&client, &captured);
    assert!(
        spans.iter().all(|span| span.parent_span_id == "0000000000000000" && span.trace_id != TRACE_ID),
        "{spans:?}"
    );
    assert_eq!(spans.len(), 2);
}

/// Guarantees: an outgoing call gets a child of the current span, and sends that child's context in its headers. A
/// status of 400 or more makes the span an error.
#[tokio::test]
async fn the_client_layer_traces_outgoing_calls() {
    let (client, captured) = capturing_client(Config::for_tests().statsd(false));
    let remote = service_fn(|request: Request<()>| async move {
        assert!(!request.headers().contains_key("tracestate"), "a stale `tracestate` must be removed");
        let parent = request.headers()["traceparent"].to_str().unwrap().to_owned();
        let mut response = Response::new(Full::new(Bytes::from(parent)));
        *response.status_mut() = if request.uri().path() == "/none" { StatusCode::NOT_FOUND } else { StatusCode::OK };
        Ok::<_, Infallible>(response)
    });
    let mut calls = ServiceBuilder::new().layer(ClientLayer::with_client(client.clone())).service(remote);
    let outer = client.span("outer");
    let mut answers = Vec::new();
    for path in ["/found?token=secret", "/none"] {
        let request = Request::get(format!("http://shop.example:8080{path}")).header("tracestate", "old=1");
        let response = calls.call(request.body(()).unwrap()).await.unwrap();
        answers.push(response.into_body().collect().await.unwrap().to_bytes());
    }
    let outer_id = outer.context().span_id_text();
    drop(outer);
    let spans = sent_spans(&client, &captured);
    let [found, not_found, _outer] = spans.as_slice() else { panic!("{spans:?}") };
    assert_eq!((&found.parent_span_id, found.kind, found.status), (&outer_id, SpanKind::Client, Status::Unset));
    assert_eq!((not_found.status, not_found.status_message.as_str()), (Status::Error, "HTTP 404"));
    // The flags 03 mean that the trace is sampled, and that its id is random.
    assert_eq!(answers[0], format!("00-{}-{}-03", found.trace_id, found.span_id));
    let attributes = ["url.path", "server.address", "server.port"].map(|key| attribute(found, key));
    assert_eq!(attributes, ["/found", "shop.example", "8080"]);
}

/// Scenario: two requests over real HTTP/1.1 connections. The first response is sent whole. The second never ends, and
/// the client disconnects after its first bytes.
/// Guarantees: both requests end, although hyper stops polling a body once the announced length has been sent.
#[tokio::test]
async fn requests_over_real_connections_end() {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    let (client, captured) = capturing_client(Config::for_tests().sampling(Sampling::All));
    let endless = || async {
        AxumBody::from_stream(stream::unfold((), |()| async {
            tokio::task::yield_now().await;
            Some((Ok::<_, io::Error>(Bytes::from(vec![b'x'; 1 << 16])), ()))
        }))
    };
    let app = Router::new()
        .route("/hello", get(|| async { "hello" }))
        .route("/endless", get(endless))
        .layer(Layer::with_client(client.clone()));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let server = tokio::spawn(async move { axum::serve(listener, app).await });
    for path in ["/hello", "/endless"] {
        let mut connection = tokio::net::TcpStream::connect(address).await.unwrap();
        connection.write_all(format!("GET {path} HTTP/1.1\r\nhost: a\r\n\r\n").as_bytes()).await.unwrap();
        assert!(connection.read(&mut [0; 64]).await.unwrap() > 0);
    }
    let deadline = std::time::Instant::now() + std::time::Duration::from_secs(10);
    while sent_spans(&client, &captured).len() < 2 {
        assert!(std::time::Instant::now() < deadline, "a request never ended");
        tokio::task::yield_now().await;
    }
    server.abort();
    let (_, counters) = sent(&client, &captured);
    assert_eq!(counters, ["get.200", "get.499"].map(|name| format!("http.response.{name}:1|c")));
}

/// Guarantees: the layer extracts the context that each vector expects. The vectors cover what the W3C's suites check.
#[tokio::test]
async fn headers_are_read_as_the_vectors_say() {
    let (client, captured) = capturing_client(Config::for_tests().statsd(false));
    let text = std::fs::read_to_string("../schemas/examples/propagation.vectors.json").unwrap();
    let vectors: Json = serde_json::from_str(&text).unwrap();
    let handler = service_fn(|_: Request<()>| async {
        let context = crate::current_context().unwrap();
        let baggage: Vec<(String, String)> =
            context.baggage_items().map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
        let mut response = Response::new(Empty::<Bytes>::new());
        response.extensions_mut().insert((context, baggage));
        Ok::<_, Infallible>(response)
    });
    let mut service = ServiceBuilder::new().layer(Layer::with_client(client.clone())).service(handler);
    let mut cases = 0;
    for vector in vectors["extract"].as_array().unwrap() {
        let headers: Vec<(String, String)> = serde_json::from_value(vector["headers"].clone()).unwrap();
        let mut builder = Request::get("/");
        for (name, value) in &headers {
            builder = builder.header(name, http::HeaderValue::from_bytes(value.as_bytes()).unwrap());
        }
        let response = service.call(builder.body(()).unwrap()).await.unwrap();
        let (context, baggage) = response.extensions().get::<(crate::Context, Vec<(String, String)>)>().unwrap();
        let name = &vector["name"];
        let expected = &vector["context"];
        cases += 1;
        if expected.is_null() {
            // The headers hold no valid context, so the request must start a new trace.
            let values = headers.iter().map(|(_, value)| value.to_lowercase()).collect::<String>();
            assert!(!values.contains(&context.trace_id_text()) && context.trace_state().is_empty(), "{name}");
            continue;
        }
        assert_eq!(expected["trace_id"], context.trace_id_text(), "{name}");
        assert_eq!(expected["trace_state"], context.trace_state(), "{name}");
        assert_eq!(expected["baggage"], serde_json::json!(baggage), "{name}");
        assert!(expected["sampled"].is_null() || expected["sampled"] == context.is_sampled().unwrap(), "{name}");
    }
    assert!(cases > 60 && !sent_spans(&client, &captured).is_empty());
}

/// Checks the headers of one outgoing call against a case of `propagation.requests.json`, whose key `about` explains
/// the format. `incoming_trace_id` is the trace that the call may continue. Returns the call's span id.
fn check_outgoing_call(case: &Json, incoming_trace_id: &str, headers: &HeaderMap) -> String {
    let name = &case["name"];
    let header = |name: &str| headers.get(name).map_or("", |value| value.to_str().unwrap()).to_owned();
    let parent = header("traceparent");
    let [version, trace, span, flags] = parent.split('-').collect::<Vec<_>>()[..] else { panic!("{name}: {parent}") };
    assert_eq!((version, trace.len(), span.len()), ("00", 32, 16), "{name}");
    assert_eq!(trace == incoming_trace_id, case["goes_on"] == true, "{name}: whether the trace is continued");
    if let Some(sampled) = case["sampled"].as_bool() {
        assert_eq!(u8::from_str_radix(flags, 16).unwrap() & 1 == 1, sampled, "{name}");
    }
    if let Some(state) = case["trace_state"].as_str() {
        assert_eq!(header("tracestate"), state, "{name}");
    }
    if let Some(expected) = case["baggage_header"].as_str() {
        assert_eq!(header("baggage"), expected, "{name}");
    }
    if !case["baggage"].is_null() {
        let baggage = header("baggage");
        let context =
            crate::Context::extract([("traceparent", parent.as_str()), ("baggage", baggage.as_str())]).unwrap();
        assert_eq!(case["baggage"], serde_json::json!(context.baggage_items().collect::<Vec<_>>()), "{name}");
    }
    span.to_owned()
}

/// Guarantees: a service's outgoing calls continue the incoming request's context, as the W3C's vectors require.
#[tokio::test]
async fn outgoing_calls_propagate_the_context_as_the_w3c_requires() {
    let (client, captured) = capturing_client(Config::for_tests().statsd(false).sampling(Sampling::All));
    let text = std::fs::read_to_string("../schemas/examples/propagation.requests.json").unwrap();
    let examples: Json = serde_json::from_str(&text).unwrap();
    let echo = service_fn(|request: Request<()>| async move {
        let mut response = Response::new(Empty::<Bytes>::new());
        *response.headers_mut() = request.headers().clone();
        Ok::<_, Infallible>(response)
    });
    let calls = ServiceBuilder::new().layer(ClientLayer::with_client(client.clone())).service(echo);
    // Makes as many outgoing calls as the request's extension says, and returns their headers in an extension too.
    let handler = service_fn(|request: Request<()>| {
        let calls = calls.clone();
        let count = *request.extensions().get::<u64>().unwrap();
        async move {
            let mut outgoing = Vec::new();
            for _ in 0..count {
                let echoed = calls.clone().oneshot(Request::get("http://other/").body(()).unwrap()).await?;
                outgoing.push(echoed.headers().clone());
            }
            let mut response = Response::new(Empty::<Bytes>::new());
            response.extensions_mut().insert(outgoing);
            Ok::<_, Infallible>(response)
        }
    });
    let mut service = ServiceBuilder::new().layer(Layer::with_client(client.clone())).service(handler);
    let trace_id = examples["trace_id"].as_str().unwrap();
    let span_id = examples["span_id"].as_str().unwrap();
    let cases = examples["cases"].as_array().unwrap();
    for case in cases {
        let headers: Vec<(String, String)> = serde_json::from_value(case["headers"].clone()).unwrap();
        let mut builder = Request::get("/").extension(case["calls"].as_u64().unwrap_or(1));
        for (name, value) in &headers {
            builder = builder.header(name, http::HeaderValue::from_bytes(value.as_bytes()).unwrap());
        }
        let response = service.call(builder.body(()).unwrap()).await.unwrap();
        let mut used_span_ids = vec![span_id.to_owned()];
        for call_headers in response.extensions().get::<Vec<HeaderMap>>().unwrap() {
            let call_span_id = check_outgoing_call(case, trace_id, call_headers);
            assert!(!used_span_ids.contains(&call_span_id), "{}: each call needs a new span id", case["name"]);
            used_span_ids.push(call_span_id);
        }
    }
    assert!(cases.len() > 90 && !sent_spans(&client, &captured).is_empty());
}

/// Scenario: a real server has all requests in flight at once, on one thread. Every other request logs a user in.
#[tokio::test]
async fn concurrent_requests_keep_their_fields_apart() {
    const REQUESTS: usize = 16;
    let (client, captured) = capturing_client(Config::for_tests());
    let all_bound = std::sync::Arc::new(tokio::sync::Barrier::new(REQUESTS));
    let sender = client.clone();
    let buy = move |Path(user): Path<usize>| async move {
        if user % 2 == 0 {
            crate::bind("user", user);
        }
        all_bound.wait().await;
        sender.send(["handler"], user.to_string());
        AxumBody::from_stream(stream::once(async move {
            sender.send(["body"], user.to_string());
            Ok::<_, io::Error>("paid")
        }))
    };
    let app = Router::new().route("/{user}", get(buy)).layer(Layer::with_client(client.clone()));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async { axum::serve(listener, app).await });

    let _of_the_thread = crate::scope([("user", "nobody's")]);
    let requests = (0..REQUESTS).map(|user| async move {
        use tokio::io::{AsyncReadExt, AsyncWriteExt};
        let mut connection = tokio::net::TcpStream::connect(address).await.unwrap();
        let request = format!("GET /{user} HTTP/1.1\r\nHost: shop\r\nConnection: close\r\n\r\n");
        connection.write_all(request.as_bytes()).await.unwrap();
        connection.read_to_end(&mut Vec::new()).await.unwrap();
    });
    futures::future::join_all(requests).await;

    assert!(client.flush());
    let messages = captured.messages();
    assert_eq!(messages.len(), 2 * REQUESTS);
    for message in messages {
        let user = message.fields.iter().find(|(key, _)| key == "user").map(|(_, user)| user);
        let has_logged_in = message.payload.parse::<usize>().unwrap() % 2 == 0;
        assert_eq!(user, has_logged_in.then_some(&message.payload), "{message:?}");
    }
}
