//! Tests what a pattern covers and what it spares, and what happens where two rules cover the same value.
use super::*;
use metlog_formats::otlp::{self, Signal, json::to_protobuf};
use metlog_model::span::proto::{Link, Span};
use metlog_model::span::redact::SpanRules;
use metlog_model::wire::v1::{Encoded, SpanDraft};
use serde_json::json;

const CARD: &str = "4111111111111111";

fn card(action: Action) -> Rule {
    rule(Target::Payload(pattern("[0-9]{13,16}")), action)
}

fn mask() -> Action {
    Action::Mask("*".into())
}

fn with_fields(r#type: &str, payload: &str, fields: &[(&str, &str)]) -> Message {
    let fields = fields.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect();
    Message { r#type: r#type.into(), payload: payload.into(), fields, ..Message::default() }
}

fn redacted(rules: Vec<Rule>, mut message: Message) -> Message {
    Rules::new(rules).message(&mut message).unwrap();
    message
}

#[test]
fn a_pattern_spares_ids_and_the_parts_of_a_counter() {
    let trace = "a1234567890123456bcdefabcdefabcd";
    let spared = [("trace_id", trace), ("span_id", "1234567890123abc"), ("url", &format!("/traces/{trace}"))];
    let message = with_fields("log", "", &spared);
    assert_eq!(redacted(vec![card(mask())], message.clone()), message);
    let counter = |tag| with_fields("counter", "1", &[("name", CARD), ("rate", "0.3333333333333333"), ("card", tag)]);
    assert_eq!(redacted(vec![card(mask())], counter(CARD)), counter("*"));
    assert_eq!(redacted(vec![card(mask())], with_fields("log", &CARD.repeat(2), &[])).payload, "**");
}

#[test]
fn a_pattern_for_the_start_of_the_payload_covers_its_copy() {
    let sent = |word: &str| with_fields("line", &format!("{word} left"), &[("raw", &format!("at 5: {word} left"))]);
    assert_eq!(redacted(vec![rule(Target::Payload(pattern("^hunter.")), mask())], sent("hunter2")), sent("*"));
}

#[test]
fn a_value_that_several_rules_cover_has_one_hash() {
    let hash = || Action::Hash(b"k".to_vec());
    let by_key = |key| rule(Target::Fields(pattern(key)), hash());
    for pair in [[by_key("card"), card(hash())], [card(mask()), by_key("card")], [by_key("card"), by_key("order")]] {
        let expected = with_fields("log", "", &[("order.card", &hash().replacement(CARD).unwrap())]);
        assert_eq!(redacted(pair.into(), with_fields("log", "", &[("order.card", CARD)])), expected);
    }
}

#[test]
fn a_pattern_leaves_the_digits_of_a_hash_in_the_copy_of_a_value() {
    let hash = Action::Hash(b"k".to_vec());
    let rules = Rules::new(vec![rule(Target::Fields(pattern("user")), hash.clone()), card(mask())]);
    let line = |user: &str| with_fields("line", &format!("login of {user}"), &[("user", user)]);
    // Some of these hashes have 13 digits in a row.
    for user in (0..300).map(|n| format!("user-{n}")) {
        let mut message = line(&user);
        rules.message(&mut message).unwrap();
        assert_eq!(message, line(&hash.replacement(&user).unwrap()));
    }
}

#[test]
fn a_rule_for_the_stored_type_covers_otlp_but_drops_no_more_of_it() {
    let text = |key: &str, text: &str| json!({"key": key, "value": {"stringValue": text}});
    let span = json!({"name": "pay", "attributes": [text("card", CARD)]});
    let record = json!({"attributes": [text("event.name", "paid"), text("card", CARD)]});
    for (signal, r#type, request) in [
        (Signal::Traces, "span", json!({"resourceSpans": [{"scopeSpans": [{"spans": [span]}]}]})),
        (Signal::Logs, "paid", json!({"resourceLogs": [{"scopeLogs": [{"logRecords": [record]}]}]})),
    ] {
        let request = to_protobuf(signal.request(), request.to_string().as_bytes()).unwrap();
        let rules = [card(mask()), rule(Target::Message, Action::Drop)];
        let rules = Rules::new(rules.map(|rule| Rule { r#type: Some(r#type.into()), ..rule }).into());
        let kept = otlp::redact(signal, &request, &rules).datagram.unwrap();
        assert!(!String::from_utf8_lossy(&kept).contains(CARD), "{}", r#type);
    }
}

#[test]
fn rules_for_its_service_or_for_all_cover_a_data_point() {
    let text = |key: &str, text: &str| json!({"key": key, "value": {"stringValue": text}});
    let point = json!({"asInt": "1", "attributes": [text("gen_ai.token.type", CARD)]});
    let scope = json!({"metrics": [{"name": "m", "sum": {"dataPoints": [point]}}]});
    let resource = json!({"attributes": [text("service.name", "shop")]});
    let request = json!({"resourceMetrics": [{"resource": resource, "scopeMetrics": [scope]}]});
    let request = to_protobuf(Signal::Metrics.request(), request.to_string().as_bytes()).unwrap();
    let by_key = |key| rule(Target::Fields(pattern(key)), mask());
    for (rule, is_covered) in [
        (by_key("token"), true),
        (card(mask()), true),
        (Rule { logger: Some("shop".into()), ..card(mask()) }, true),
        (Rule { service: Some("shop".into()), ..by_key(r"gen_ai\.token\.type") }, true),
        (Rule { service: Some("blog".into()), ..card(mask()) }, false),
        (Rule { r#type: Some("login".into()), ..card(mask()) }, false),
        (by_key("password"), false),
    ] {
        let redacted = otlp::redact(Signal::Metrics, &request, &Rules::new(vec![rule.clone()]));
        let kept = String::from_utf8_lossy(&redacted.datagram.unwrap()).into_owned();
        assert_eq!((kept.contains(CARD), kept.contains("privacy_series")), (!is_covered, is_covered), "{rule:?}");
    }
}

#[test]
fn statsd_gauges_and_members_of_sets_stay_apart_and_counters_are_added_up() {
    for (action, counters) in [(mask(), 1), (Action::Drop, 1), (Action::Hash(b"k".to_vec()), 2)] {
        let rules = Rules::new(vec![card(action)]);
        for (line, expected) in [("a:5|g|#card:§", 2), ("a:5|c|#card:§", counters), ("a:§|s", 2), ("a:x|s|#card:§", 2)]
        {
            let sent = [CARD, "5500000000000004", CARD].map(|card| line.replace('§', card)).join("\n");
            let kept = metlog_formats::redact(STATSD, sent.as_bytes(), &rules).datagram.unwrap();
            let kept = String::from_utf8(kept).unwrap();
            assert!(!kept.contains(CARD), "{kept}");
            assert_eq!(kept.lines().collect::<HashSet<_>>().len(), expected, "{kept}");
        }
    }
}

#[test]
fn a_pattern_covers_what_is_no_id_under_the_key_of_one() {
    let sent = |card: &str| {
        let text = format!("card {card}");
        with_fields("log", "", &[("trace_id", &text), ("span_id", &text), ("log.list", &text)])
    };
    assert_eq!(redacted(vec![card(mask())], sent(CARD)), sent("*"));
    let item = with_fields("log", "", &[("log.list", "1767225600001.json#events[].msg")]);
    assert_eq!(redacted(vec![card(mask())], item.clone()), item);
}

#[test]
fn a_field_of_json_stays_valid_if_a_pattern_covers_a_number() {
    let sent = with_fields("log", "", &[("order", &format!(r#"{{"a":[7,{CARD},-{CARD}.0],"b":"\" {CARD}"}}"#))]);
    assert_eq!(redacted(vec![card(mask())], sent).fields[0].1, r#"{"a":[7,"*","-*.0"],"b":"\" *"}"#);
}

#[test]
fn a_field_rule_covers_its_key_in_a_query_string() {
    for (sent, stored) in [
        ("/x?a=1&password=hunter2", "/x?a=1&password=*"),
        ("GET /x?Password=hunter2&a=1 HTTP/1.1", "GET /x?Password=*&a=1 HTTP/1.1"),
        ("/x?user[password]=a&password=b&c=d", "/x?user[password]=*&password=*&c=d"),
        ("host=db;password=hunter&2", "host=db;password=*"),
        ("password=hunter&2 a=1", "password=* a=1"),
        ("/x?no_password=1&password=&a=1", "/x?no_password=1&password=&a=1"),
    ] {
        let message = |url: &str| with_fields("log", &json!({"url": url}).to_string(), &[("url", url)]);
        let by_key = rule(Target::Fields(pattern("password")), mask());
        assert_eq!(redacted(vec![by_key], message(sent)), message(stored));
    }
}

#[test]
fn fields_outlast_a_mask_that_breaks_the_json_of_their_payload() {
    let sent = |time: &str| {
        let payload = format!(r#"{{"msg":"ts","n":7,"note":"a \"b\"","ts_ms":{time}}}"#);
        with_fields("log", &payload, &[("n", "7"), ("note", "a \"b\""), ("ts_ms", time)])
    };
    assert_eq!(redacted(vec![card(mask())], sent("1767225600123")), sent("*"));
}

#[test]
fn a_field_is_not_kept_if_the_rules_have_hidden_more_of_it_in_the_payload() {
    let note = format!("hunter2 {CARD}");
    let sent = with_fields("log", &format!(r#"{{"msg":"a","note":"{note}"}}"#), &[("note", &note)]);
    let by_context = rule(Target::Payload(pattern(r#""note":"\w+"#)), mask());
    assert!(!format!("{:?}", redacted(vec![card(mask()), by_context], sent)).contains("hunter2"));
}

#[test]
fn a_pattern_covers_trace_states_but_for_the_sampling_threshold() {
    let state = |card: &str| format!("ot=th:33333333333333,k={card}");
    let span = json!({"name": "pay", "traceState": state(CARD), "links": [{"traceState": state(CARD)}]});
    let request = json!({"resourceSpans": [{"scopeSpans": [{"spans": [span]}]}]});
    let request = to_protobuf(Signal::Traces.request(), request.to_string().as_bytes()).unwrap();
    let rules = Rules::new(vec![card(mask())]);
    let of_otlp = otlp::redact(Signal::Traces, &request, &rules).datagram.unwrap();

    let mut links = Encoded::default();
    links.link([3; 16], [4; 8], &state(CARD), 0, [].into_iter());
    let trace_state = &state(CARD);
    let draft =
        SpanDraft { trace_id: [1; 16], span_id: [2; 8], trace_state, links: Some(&links), ..SpanDraft::default() };
    let mut encoder = new_encoder("l");
    encoder.push_span(OPENED_AT, &draft).unwrap();
    let of_wire = metlog_formats::redact(METLOG, encoder.finish(0, 0), &rules).datagram.unwrap();
    for bytes in [of_otlp, of_wire] {
        assert_eq!(String::from_utf8_lossy(&bytes).matches(&state("*")).count(), 2);
    }

    let links = vec![Link { trace_state: state(CARD), ..Link::default() }];
    let mut span = Span { trace_state: state(CARD), links, ..Span::default() };
    SpanRules::new(&rules, "shop").span(&mut span).unwrap();
    assert_eq!([&span.trace_state, &span.links[0].trace_state], [&state("*"); 2]);
}
