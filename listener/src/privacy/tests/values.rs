//! Tests what a pattern covers and what it spares, and what happens where two rules cover the same value.
use super::*;
use metlog_formats::otlp::{self, Signal, json::to_protobuf};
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
fn a_data_point_that_only_a_loose_match_would_refuse_is_kept_with_a_warning() {
    let point = json!({"asInt": "1", "attributes": [{"key": "gen_ai.token.type", "value": {"stringValue": CARD}}]});
    let metric = json!({"name": "m", "sum": {"dataPoints": [point]}});
    let request = json!({"resourceMetrics": [{"scopeMetrics": [{"metrics": [metric]}]}]});
    let request = to_protobuf(Signal::Metrics.request(), request.to_string().as_bytes()).unwrap();
    let by_key = |key| rule(Target::Fields(pattern(key)), mask());
    for (rule, is_kept, warns) in [
        (by_key("token"), true, true),
        (card(mask()), true, true),
        (by_key("password"), true, false),
        (by_key(r"gen_ai\.token\.type"), false, false),
    ] {
        let rules = Rules::new(vec![rule]);
        assert_eq!(otlp::redact(Signal::Metrics, &request, &rules).datagram, is_kept.then(|| request.clone()));
        assert_eq!(rules.warning().is_some_and(|warning| warning.contains("gen_ai.token.type")), warns);
    }
}
