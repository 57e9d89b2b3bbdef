//! Tests that every tag that the API shows for a span can also be searched for.
use super::*;
use std::collections::BTreeSet;

/// Trace 1 has tags of every origin and type. Trace 2 is one span that was reported in two halves, by the client and by
/// the server. Trace 3 has almost no tags.
fn spans() -> Vec<Span> {
    let mut attributes = vec![
        Attribute::text("repeated", "first"),
        Attribute::text("repeated", "second"),
        Attribute::text("span.status", "own"),
        Attribute::text("telemetry.sdk.name", "moved"),
        Attribute::new("error", Value::Bool(false)),
        Attribute::new("peer.ipv4", Value::Int(-1_062_731_775)),
        Attribute::new("large", Value::Int(i64::MAX)),
        Attribute::new("bytes", Value::Bytes(vec![0, 255])),
        Attribute::new("empty", Value::Empty),
        Attribute::new("list", Value::List(vec![Value::Double(1e-9), Value::Double(2.0), Value::Text("a\"\n".into())])),
    ];
    let doubles = [3.0, 0.25, 2e-6, 1e-9, 1e17, -1.5e300, f64::NAN];
    attributes.extend(doubles.map(|number| Attribute::new(format!("double {number:e}"), Value::Double(number))));
    let resource = vec![Attribute::text("service.name", "shop"), Attribute::new("ip", Value::Int(3_232_235_778))];
    let event = |name: &str, attributes| Event { time: T, name: name.into(), attributes, ..Event::default() };
    let rich = Span {
        attributes,
        kind: SpanKind::Consumer,
        status: Status::Error,
        status_message: "it's declined".into(),
        trace_state: "vendor=1".into(),
        events: vec![
            event("retry", vec![Attribute::new("attempt", Value::Int(2))]),
            event("x", vec![Attribute::text("event", "own")]),
        ],
        scope: Arc::new(Scope { name: "lib".into(), version: "2.0".into(), ..Scope::default() }),
        resource: Arc::new(Resource { attributes: resource, ..Resource::default() }),
        ..span(1, 1, 0, "shop", 0, 9)
    };
    let half = |service: &str, kind| Span {
        source: "milo".into(),
        kind,
        attributes: vec![Attribute::text("side", service)],
        // The halves lie outside the time range of the other searches, which must also work without any halves.
        ..span(2, 1, 0, service, 60_000, 9)
    };
    let nameless = Span { resource: Arc::default(), status: Status::Ok, ..span(1, 2, 1, "", 1, 1) };
    let plain = |id, service| Span { kind: SpanKind::Unspecified, ..span(3, id, id - 1, service, 2, 1) };
    vec![rich, nameless, half("front", SpanKind::Client), half("shop", SpanKind::Server), plain(1, "shop")]
}

#[tokio::test]
async fn finds_every_shown_tag_under_the_shown_service() {
    let server = Server::over(&spans()).await;
    let (_, services) = server.get("/api/services").await;
    assert_eq!(services["data"], json!(["OTLPResourceNoServiceName", "front", "shop"]));
    let mut keys = BTreeSet::new();
    for (id, seconds) in [("1", 1), ("2", 61)] {
        let (_, body) = server.get(&format!("/api/traces/{id}")).await;
        let trace = &body["data"][0];
        for span in trace["spans"].as_array().unwrap() {
            let process = &trace["processes"][span["processID"].as_str().unwrap()];
            let logs = span["logs"].as_array().unwrap().iter().map(|log| &log["fields"]);
            for tag in [&span["tags"], &process["tags"]].into_iter().chain(logs).flat_map(|of| of.as_array().unwrap()) {
                let key = tag["key"].as_str().unwrap();
                let value = tag["value"].as_str().map_or_else(|| tag["value"].to_string(), str::to_owned);
                let service = process["serviceName"].as_str().unwrap();
                let tags = json!({key: value}).to_string();
                let times = format!("start={}&end={}", T / 1_000, T / 1_000 + seconds * 1_000_000);
                let (_, found) =
                    server.get(&format!("/api/traces?service={service}&{times}&tags={}", encoded(&tags))).await;
                let found = found["data"].as_array().unwrap_or_else(|| panic!("{tags}: {found}"));
                let found: Vec<_> =
                    found.iter().map(|of| of["traceID"].as_str().unwrap().trim_start_matches('0')).collect();
                let expected = match (key, value.as_str()) {
                    ("error", "false") => vec!["3", id],
                    ("host.name", _) => vec![id, "3"],
                    _ => vec![id],
                };
                assert_eq!(found, expected, "{tags} of {service}");
                keys.insert(key.to_owned());
            }
        }
    }
    let derived = "otel.status_code otel.status_description otel.scope.name otel.scope.version event w3c.tracestate \
                   span.kind client.service";
    assert!(derived.split(' ').all(|key| keys.contains(key)), "{keys:?}");
}

#[tokio::test]
async fn lists_operations_of_spans_without_a_service() {
    let server = Server::over(&spans()).await;
    assert_eq!(server.get("/api/services/OTLPResourceNoServiceName/operations").await.1["data"], json!(["-work"]));
    assert_eq!(server.get("/api/v3/services").await.1["services"][0], "OTLPResourceNoServiceName");
}
