//! Tests tracing: how contexts are read from and written to headers, how spans nest, sampling, and the size limits.
//!
//! The W3C header `traceparent` is `00-<trace id>-<span id>-<flags>`, where the flags `01` mean that the trace is
//! sampled.
use super::baggage::Item;
use super::*;
use crate::{CapturedSpan, Client, Config, Destination, Outcome, Sampling, SpanKind, Status};
use serde_json::{Value as Json, json};
use std::task::{Poll, Waker};

fn capturing_client(config: Config) -> (Client, crate::Captured) {
    let (destination, captured) = Destination::capture();
    (Client::new(config.destination(destination).statsd(false)).unwrap(), captured)
}

/// Flushes the client, and returns its spans in the order in which they ended.
fn sent_spans(client: &Client, captured: &crate::Captured) -> Vec<CapturedSpan> {
    assert!(client.flush());
    captured.spans()
}

/// The vectors in one section of the file: `extract` or `inject`.
fn vectors(section: &str) -> Vec<Json> {
    let text = std::fs::read_to_string("../schemas/examples/propagation.vectors.json").unwrap();
    let mut vectors: Json = serde_json::from_str(&text).unwrap();
    let Json::Array(vectors) = vectors[section].take() else { panic!("no section {section}") };
    assert!(vectors.len() > 5);
    vectors
}

/// Reads a JSON array of `[name, value]` pairs.
fn pairs(array: &Json) -> Vec<(String, String)> {
    serde_json::from_value(array.clone()).unwrap()
}

/// Formats attributes or fields as `key=value`.
fn key_values(pairs: &[(String, String)]) -> Vec<String> {
    pairs.iter().map(|(key, value)| format!("{key}={value}")).collect()
}

/// A context in the form that the vectors use.
fn to_json(context: &Context) -> Json {
    json!({
        "trace_id": context.trace_id_text(), "span_id": context.span_id_text(), "sampled": context.is_sampled(),
        "debug": context.is_debug(), "trace_state": context.trace_state(),
        "baggage": context.baggage_items().collect::<Vec<_>>(),
    })
}

#[test]
fn headers_are_read_as_the_vectors_say() {
    for vector in vectors("extract") {
        let headers = pairs(&vector["headers"]);
        let headers = headers.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let found = Context::extract(headers);
        assert_eq!(found.as_ref().map(to_json).unwrap_or_default(), vector["context"], "{}", vector["name"]);
        assert!(found.is_none_or(|context| context.is_remote()));
    }
}

#[test]
fn headers_are_written_as_the_vectors_say() {
    for vector in vectors("inject") {
        let given = &vector["context"];
        let context = Context {
            trace_id: context::id(given["trace_id"].as_str().unwrap()).unwrap(),
            span_id: context::id(given["span_id"].as_str().unwrap()).unwrap(),
            sampled: given["sampled"].as_bool(),
            random: false,
            debug: given["debug"].as_bool().unwrap(),
            trace_state: given["trace_state"].as_str().unwrap().to_owned(),
            baggage: pairs(&given["baggage"]).into_iter().map(|(key, value)| Item::new(key, value)).collect(),
            remote: false,
        };
        let format = match vector["format"].as_str().unwrap() {
            "w3c" => Format::W3c,
            "jaeger" => Format::Jaeger,
            "b3" => Format::B3,
            "b3multi" => Format::B3Multi,
            other => panic!("{other}"),
        };
        let mut headers = Vec::new();
        context.inject(format, |name, value| headers.push((name.to_owned(), value.to_owned())));
        assert_eq!(headers, pairs(&vector["headers"]), "{}", vector["name"]);
        let read_back = Context::extract(headers.iter().map(|(name, value)| (name.as_str(), value.as_str()))).unwrap();
        assert_eq!(
            (read_back.trace_id, read_back.span_id, read_back.sampled),
            (context.trace_id, context.span_id, context.sampled)
        );
    }
}

/// Guarantees: no header, however large or malformed, makes a reader panic or keep more than its bounds.
#[test]
fn hostile_headers_are_bounded() {
    let long = "x".repeat(1 << 20);
    let commas = ",".repeat(8_000);
    let parent = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
    let states: Vec<String> = (0..32).map(|n| format!("k{n}={}", "v".repeat(250))).collect();
    let mut headers = vec![("traceparent", parent), ("tracestate", &long), ("baggage", &long), ("baggage", &commas)];
    headers.extend(states.iter().map(|state| ("tracestate", state.as_str())));
    headers.extend((0..5_000).map(|_| ("uberctx-é", "%%%")));
    let context = Context::extract(headers).unwrap();
    assert!(context.trace_state().len() <= 4_096 && context.trace_state().starts_with("k0="));
    assert_eq!(context.baggage_items().count(), 1);
    for name in ["traceparent", "tracestate", "uber-trace-id", "b3", "x-b3-traceid", "x-b3-spanid", "é"] {
        for value in ["", "-", ":::", "---", "é", "00-", "\u{0}", &commas, &long] {
            assert_eq!(Context::extract([(name, value)]), None, "{name}: {}", value.len());
        }
    }
}

#[test]
fn spans_nest_within_a_thread_and_messages_carry_their_ids() {
    let (client, captured) = capturing_client(Config::for_tests().logger("shop"));
    client.send(["a"], "outside");
    {
        let outer = client.span("outer");
        outer.kind(SpanKind::Server).attribute("n", 7).attribute("t", "é").attribute("ok", true).attribute("f", 0.5);
        outer.event("begun").event_with("retry", &[("n", 2.into())]).status(Status::Error, "broken");
        {
            let inner = client.span("inner");
            inner.link(outer.context());
            client.send(["a"], "inside");
            client.message("inside").field("k", "v").send();
        }
        client.send(["a"], "between");
    }
    client.send(["a"], "outside");
    let spans = sent_spans(&client, &captured);
    let [inner, outer] = spans.as_slice() else { panic!("{spans:?}") };
    assert_eq!((inner.name.as_str(), outer.name.as_str(), outer.service.as_str()), ("inner", "outer", "shop"));
    assert_eq!((&inner.trace_id, &inner.parent_span_id), (&outer.trace_id, &outer.span_id));
    assert_eq!(
        (outer.parent_span_id.as_str(), outer.kind, inner.kind),
        ("0000000000000000", SpanKind::Server, SpanKind::Internal)
    );
    assert_eq!((outer.status, outer.status_message.as_str()), (Status::Error, "broken"));
    assert_eq!(key_values(&outer.attributes), ["n=7", "t=é", "ok=true", "f=0.5"]);
    let (first_event_name, _) = &outer.events[0];
    assert_eq!(first_event_name, "begun");
    let (_, retry_attributes) = &outer.events[1];
    assert_eq!(key_values(retry_attributes), ["n=2"]);
    assert_eq!(inner.links, [(outer.trace_id.clone(), outer.span_id.clone())]);
    assert!(outer.start_unix_nanos <= inner.start_unix_nanos && inner.duration_nanos <= outer.duration_nanos);
    // Each of the five messages has the ids of the span that was current when the message was sent.
    let ids = |span: &CapturedSpan| vec![format!("trace_id={}", span.trace_id), format!("span_id={}", span.span_id)];
    let found: Vec<Vec<String>> = captured.messages().iter().map(|message| key_values(&message.fields)).collect();
    let with_field = [vec!["k=v".to_owned()], ids(inner)].concat();
    assert_eq!(found, [vec![], ids(inner), with_field, ids(outer), vec![]]);
    assert_eq!(client.stats().queued, 7, "five messages and two spans");
}

#[test]
fn a_remote_context_is_the_parent_and_decides_sampling() {
    let (client, captured) = capturing_client(Config::for_tests().sampling(Sampling::None));
    let parent = |flags| {
        let header = format!("00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-{flags}");
        Context::extract([("traceparent", header.as_str()), ("tracestate", "ot=th:8"), ("baggage", "user=jo")]).unwrap()
    };
    let span = client.span_of(Some(&parent("01")), "sampled there");
    assert_eq!((span.context().baggage("user"), span.is_recording()), (Some("jo"), true));
    assert_eq!(current().map(|context| context.span_id), Some(span.context().span_id));
    drop(span);
    drop(client.span_of(Some(&parent("00")), "not sampled there"));
    // Without a parent, the client's own `Sampling::None` applies.
    let root = client.span("root");
    assert!(!root.is_recording() && root.context().is_sampled() == Some(false));
    root.attribute("k", 1).event("e").error("x");
    drop(root);
    assert_eq!(client.start_span("x").end(), Outcome::SampledOut);
    let spans = sent_spans(&client, &captured);
    let [span] = spans.as_slice() else { panic!("{spans:?}") };
    assert_eq!((span.parent_span_id.as_str(), span.trace_state.as_str()), ("00f067aa0ba902b7", "ot=th:8"));
    // The flags: 0x001 is sampled, 0x100 says that it is known whether the parent is remote, and 0x200 says that it is.
    assert_eq!((span.trace_id.as_str(), span.flags), ("4bf92f3577b34da6a3ce929d0e0e4736", 0x301));
    assert_eq!(current(), None);
}

/// Guarantees: a trace is sent whole or not at all, and its spans carry the sampling probability.
#[test]
fn sampling_is_decided_at_the_root() {
    let (client, captured) = capturing_client(Config::for_tests().sampling(Sampling::Share(0.5)));
    for _ in 0..200 {
        let _root = client.span("root");
        let _child = client.span("child");
    }
    let spans = sent_spans(&client, &captured);
    let count = |name: &str| spans.iter().filter(|span| span.name == name).count();
    assert_eq!(count("root"), count("child"));
    assert!((50..150).contains(&count("root")), "{}", count("root"));
    // `th:8` is OpenTelemetry's sampling threshold for a probability of one half.
    assert!(spans.iter().all(|span| span.trace_state == "ot=th:8"));
}

/// Yields once, so that another task runs in between.
struct YieldOnce {
    has_yielded: bool,
}

impl Future for YieldOnce {
    type Output = ();

    fn poll(mut self: std::pin::Pin<&mut Self>, _: &mut std::task::Context<'_>) -> Poll<()> {
        if std::mem::replace(&mut self.has_yielded, true) { Poll::Ready(()) } else { Poll::Pending }
    }
}

#[test]
fn tasks_on_one_thread_keep_their_own_spans() {
    let (client, captured) = capturing_client(Config::for_tests());
    let task = |name: &'static str| {
        let task_client = client.clone();
        let inside = async move {
            drop(task_client.span("before"));
            YieldOnce { has_yielded: false }.await;
            drop(task_client.span("after"));
        };
        Box::pin(inside.in_span(client.start_span(name)))
    };
    let mut tasks = [task("one"), task("two")];
    let ids = tasks.each_ref().map(|task| task.span().context().span_id_text());
    let mut poll_context = std::task::Context::from_waker(Waker::noop());
    for expected in [Poll::Pending, Poll::Ready(())] {
        for task in &mut tasks {
            assert_eq!(task.as_mut().poll(&mut poll_context), expected);
            assert_eq!(current(), None);
        }
    }
    drop(tasks);
    let spans = sent_spans(&client, &captured);
    // The two `before` spans end first, then the two `after` spans, and last the spans of the tasks themselves.
    let parents: Vec<&str> = spans[..4].iter().map(|span| span.parent_span_id.as_str()).collect();
    assert_eq!(parents, [&ids[0], &ids[1], &ids[0], &ids[1]]);
    assert_eq!(spans.len(), 6);
}

#[test]
fn guards_may_be_dropped_in_any_order_and_on_other_threads() {
    let (client, captured) = capturing_client(Config::for_tests());
    let first = client.span("first");
    let second = client.span("second");
    drop(first);
    assert_eq!(current().as_ref(), Some(second.context()));
    drop(second);
    assert_eq!(current(), None);
    let span = client.start_span("elsewhere");
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let _entered = span.enter();
            drop(client.span("child"));
        });
    });
    drop(span);
    let names: Vec<String> = sent_spans(&client, &captured).into_iter().map(|span| span.name).collect();
    assert_eq!(names, ["first", "second", "child", "elsewhere"]);
}

/// Guarantees: a span that is too large for a datagram loses its events, links or attributes, and counts what it lost.
/// A span that is still too large is dropped and counted.
#[test]
fn parts_of_a_span_that_do_not_fit_are_dropped_and_counted() {
    let (client, captured) = capturing_client(Config::for_tests().datagram_bytes(512));
    {
        let span = client.span("large");
        for n in 0..SPAN_PARTS_MAX + 10 {
            span.attribute("k", n);
            span.event("something that happened");
            span.link(span.context());
        }
    }
    // Even after its name is shortened, the name and service of this span exceed the datagram.
    client.span(&"x".repeat(600)).service(&"s".repeat(250)).attribute("k", 1);
    let spans = sent_spans(&client, &captured);
    let [span] = spans.as_slice() else { panic!("{spans:?}") };
    // `span.dropped` counts attributes, events and links, in this order.
    let kept = [span.attributes.len(), span.events.len(), span.links.len()];
    let total = SPAN_PARTS_MAX + 10;
    assert_eq!(span.dropped.map(|dropped| total - dropped), kept.map(|count| u32::try_from(count).unwrap()));
    assert_eq!(span.dropped[1], total, "events are dropped first");
    assert_eq!((client.stats().oversize, client.stats().dropped), (1, 1));
}

#[test]
fn without_a_client_spans_are_harmless() {
    let _global_client_lock = crate::global::TEST_TURN.lock();
    let span = crate::start_span("nobody listens");
    assert!(!span.is_recording());
    assert_eq!(span.end(), Outcome::SampledOut);
    let (client, captured) = capturing_client(Config::for_tests());
    let span = client.start_span("the client is gone");
    drop(client);
    assert_eq!(span.end(), Outcome::Off);
    assert_eq!(captured.spans(), []);
}

/// Guarantees: neither a long error nor a caller's long `tracestate` keeps a span out of its trace.
#[test]
fn a_span_is_sent_despite_a_long_status_message_and_trace_state() {
    let (client, captured) = capturing_client(Config::for_tests().datagram_bytes(1_432));
    let state = (0..10).map(|n| format!("k{n}={}", "v".repeat(250))).collect::<Vec<_>>().join(",");
    let traceparent = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
    let parent = Context::extract([("traceparent", traceparent), ("tracestate", &state)]);
    client.span_of(parent.as_ref(), "s").attribute("k", 1).status(Status::Error, &"€".repeat(2_000));
    let spans = sent_spans(&client, &captured);
    assert_eq!((spans[0].attributes.len(), client.stats().dropped), (1, 0));
}

#[test]
fn a_message_keeps_its_own_trace_id() {
    let (client, captured) = capturing_client(Config::for_tests());
    let _span = client.span("s");
    client.message("m").field("trace_id", "mine").send();
    client.flush();
    assert_eq!(captured.messages()[0].fields, [("trace_id".to_owned(), "mine".to_owned())]);
}
