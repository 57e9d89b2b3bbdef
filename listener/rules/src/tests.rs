//! Tests intake rules: their actions, how they combine with privacy rules, and the datagrams that they rewrite.
//!
//! No rule may bring back the data that a privacy rule covers.
use super::*;
use crate::privacy::{Action, Target};
use metlog_formats::streams::{self, Reader, Writer};
use metlog_model::table::Table;
use metlog_model::wire::v1::{Datagram, Draft, Encoder};

/// The time of receipt that a `Rewriter` gets. No test depends on it.
const NOW: i64 = 0;
/// The constant fields that the listener adds to every row.
const NO_CONSTANTS: &[(String, String)] = &[];
/// When the messages of these tests arrive, in µs since 1970 UTC.
const RECEIVED_AT: i64 = 1_800_000_000_000_000;

fn pairs(pairs: &[(&str, &str)]) -> Fields {
    pairs.iter().map(|&(key, value)| (key.to_owned(), value.to_owned())).collect()
}

/// A rule for messages that has no action yet. The empty filter selects every message.
fn rule(filter: &str) -> Rule {
    Rule::new(filter.to_owned(), Filter::parse(Table::Messages, filter).unwrap())
}

/// A rule that drops the messages that `filter` selects.
fn dropping(filter: &str) -> Rule {
    Rule { drops: true, ..rule(filter) }
}

/// A rule that turns the pattern's named groups into fields. The rule searches the field `from`, or else the payload.
fn extract(pattern: &str, from: Option<&str>) -> Rule {
    Rule { extract: Regex::new(pattern).ok(), extract_from: from.map(str::to_owned), ..rule("") }
}

fn rename(former: &str, new: &str) -> Rule {
    Rule { rename: pairs(&[(former, new)]), ..rule("") }
}

fn compile(privacy: &[privacy::Rule], rules: Vec<Rule>) -> Rules {
    Rules::new(privacy, &Settings { rules, ..Settings::default() })
}

/// A privacy rule for the fields whose keys match the pattern `key`.
fn field_privacy(key: &str, action: Action) -> privacy::Rule {
    privacy::Rule {
        r#type: None,
        logger: None,
        service: None,
        target: Target::Fields(Regex::new(key).unwrap()),
        action,
    }
}

fn message(payload: &str, fields: &[(&str, &str)]) -> Message {
    Message { r#type: "login".into(), payload: payload.into(), fields: pairs(fields), ..Message::default() }
}

/// The message as the rules would store it. Panics if the message is dropped or rejected.
fn stored(rules: &Rules, message: Message) -> Message {
    rules.try_on(message, NO_CONSTANTS, RECEIVED_AT).stored.unwrap()
}

fn is_left_out(rules: &Rules, message: Message) -> bool {
    rules.try_on(message, NO_CONSTANTS, RECEIVED_AT).stored.is_none()
}

/// Every permutation of every subset of the items.
fn arrangements<T: Clone>(items: &[T]) -> Vec<Vec<T>> {
    let mut all = vec![Vec::new()];
    for (at, first) in items.iter().enumerate() {
        let others = [&items[..at], &items[at + 1..]].concat();
        all.extend(arrangements(&others).into_iter().map(|rest| [vec![first.clone()], rest].concat()));
    }
    all
}

#[test]
fn later_rules_see_what_earlier_ones_did() {
    let swap = Rule { rename: pairs(&[("a", "b"), ("b", "a")]), set: pairs(&[("c", "new")]), ..rule("fields.job>5") };
    let last = Rule { service: Some("builds".into()), ..rule("severity=error fields.a=2") };
    // The group `none` never matches, and so must not become a field.
    let first = extract(r"(?<severity>\w+) job (?<job>\d+)(?<none>x)?", None);
    let rules = compile(&[], vec![first, swap, last]);
    let found = stored(&rules, message("ERROR job 7", &[("a", "1"), ("b", "2"), ("c", "old")]));
    let expected = [("c", "new"), ("job", "7"), ("b", "1"), ("a", "2"), ("service.name", "builds")];
    assert_eq!((found.severity, found.fields), (Severity::ERROR, pairs(&expected)));
    // `one` is not a severity, so it becomes a field. The later rules do not select this message.
    assert_eq!(stored(&rules, message("one job 3", &[])).fields, pairs(&[("severity", "one"), ("job", "3")]));
}

/// Scenario: rules copy a secret from the payload into the covered field `password`, and into other fields.
/// Guarantees: once the secret has been in the covered field, it is nowhere in the row, whichever rules come before or
/// after.
#[test]
fn no_order_of_rules_lets_a_secret_through() {
    // Indexes into `steps`.
    const EXTRACT_PW: usize = 0;
    const COPY_PAYLOAD: usize = 1;
    const EXTRACT_PASSWORD_FROM_COPY: usize = 2;
    const RENAME_PW: usize = 3;
    const RENAME_PASSWORD: usize = 4;
    let steps = [
        extract(r"with (?<pw>\w+)", None),
        extract(r"(?<all>.+)", None),
        extract(r"with (?<password>\w+)", Some("all")),
        rename("pw", "password"),
        rename("password", "harmless"),
    ];
    let orders = arrangements(&[EXTRACT_PW, COPY_PAYLOAD, EXTRACT_PASSWORD_FROM_COPY, RENAME_PW, RENAME_PASSWORD]);
    for action in [Action::Drop, Action::Mask("*".into()), Action::Hash(b"key".to_vec())] {
        // Compile the privacy rule once, and share it among all orders.
        let privacy = compile(&[field_privacy("password", action)], Vec::new()).privacy;
        for order in &orders {
            let at = |step| order.iter().position(|it| *it == step);
            let is_before = |first, second| at(first).zip(at(second)).is_some_and(|(first, second)| first < second);
            let fills_password =
                is_before(COPY_PAYLOAD, EXTRACT_PASSWORD_FROM_COPY) || is_before(EXTRACT_PW, RENAME_PW);
            if !fills_password {
                continue;
            }
            let mut rules = compile(&[], order.iter().map(|step| steps[*step].clone()).collect());
            rules.privacy = privacy.clone();
            for secret in ["zq", "hunter22", "0123456789abcdef0123456789abcdef"] {
                let line = format!("bob came with {secret} today");
                let found =
                    stored(&rules, message(&line, &[("original", &line), ("framed", &format!("stdout F {line}"))]));
                assert!(!format!("{found:?}").contains(secret), "{order:?}: {found:?}");
                assert!(found.payload.starts_with("bob came with ") && found.payload.ends_with(" today"));
            }
        }
    }
}

#[test]
fn a_secret_is_covered_in_a_harmless_field_that_was_extracted_from_a_copy_of_the_payload() {
    // The field `x` gets the whole secret, or its first five characters.
    for pattern in [r"pw (?<x>\S+)", r"pw (?<x>\S{5})"] {
        let mut steps = vec![extract(r"pw (?<password>\S+)", None), extract(pattern, Some("original"))];
        // Try both orders of the two rules.
        for _ in 0..2 {
            steps.reverse();
            let rules = compile(&[field_privacy("password", Action::Drop)], steps.clone());
            let found = stored(&rules, message("login pw hunter22", &[("original", "login pw hunter22")]));
            assert!(!format!("{found:?}").contains("hunte"), "{pattern}: {found:?}");
        }
    }
}

#[test]
fn rules_see_and_move_only_what_privacy_rules_have_left() {
    let card =
        privacy::Rule { target: Target::Payload(Regex::new(r"\d{16}").unwrap()), ..field_privacy("", Action::Drop) };
    let privacy = [field_privacy("password", Action::Mask("*".into())), card];
    // This filter would match only if it could see the password or the card's number.
    let probe = Rule { set: pairs(&[("guessed", "yes")]), ..rule("fields.password=hunter22 or 4111") };
    let set = Rule { set: pairs(&[("password", "own")]), ..rule("") };
    let rules = compile(&privacy, vec![probe, rename("password", "pw"), extract(r"(?<card>\d+)", None), set]);
    let found = stored(&rules, message("paid by 4111111111111111", &[("password", "hunter22")]));
    assert_eq!(found, message("paid by ", &[("pw", "*"), ("password", "*")]));
}

#[test]
fn json_and_logfmt_are_covered_in_a_field_that_a_rule_wrote() {
    let privacy = [field_privacy(r"password|user\.pin", Action::Mask("*".into()))];
    let rules = compile(&privacy, vec![extract(r"POST (?<body>\S+) (?<rest>.+)", None), rename("blob", "user")]);
    let found = stored(&rules, message(r#"POST {"password":"a"} n=1 password=b"#, &[("blob", r#"{"pin":7}"#)]));
    let expected = [("body", r#"{"password":"*"}"#), ("rest", "n=1 password=*"), ("user", r#"{"pin":"*"}"#)];
    assert_eq!(found, message(r#"POST {"password":"*"} n=1 password=*"#, &expected));
}

#[test]
fn a_value_is_hashed_once() {
    let privacy = [field_privacy("email", Action::Hash(b"key".to_vec()))];
    let (_, hash) = stored(&compile(&privacy, Vec::new()), message("", &[("email", "ann")])).fields.remove(0);
    let line = |payload| Message { r#type: "line".into(), ..message(payload, &[]) };
    for (rules, sent) in [
        (vec![rename("email", "email.old")], message("", &[("email", "ann")])),
        (vec![rename("blob", "user")], message("", &[("blob", r#"{"email":"ann"}"#)])),
        (vec![extract(r"email=(?<email>\w+)", None)], line("email=ann")),
        (vec![extract(r"to (?<email>\w+)", None), rename("email", "email.to")], line("to ann")),
    ] {
        let found = stored(&compile(&privacy, rules), sent);
        let (_, value) = &found.fields[0];
        assert!(value.contains(&hash), "{found:?}");
    }
    // A rule's filter sees the hash, as a query does.
    let drop_by_hash = dropping(&format!("fields.email={hash}"));
    let rules = compile(&privacy, vec![extract(r"to (?<email>\w+)", None), drop_by_hash]);
    assert!(is_left_out(&rules, line("to ann")));
}

#[test]
fn an_extracted_secret_is_hashed_even_if_it_looks_like_a_hash() {
    let secret = "0123456789abcdef0123456789abcdef";
    let steps = vec![extract("(?<all>.+)", None), extract(r"=(?<password>\w+)", Some("all"))];
    let rules = compile(&[field_privacy("password", Action::Hash(b"key".to_vec()))], steps);
    let found = stored(&rules, message(&format!("password={secret}"), &[]));
    assert!(!format!("{found:?}").contains(secret), "{found:?}");
}

/// Scenario: 40 messages alternate between two streams, for the pods `a` and `b`. Rules drop message 2, and add so much
/// to the messages of `b` that one datagram is no longer enough.
#[test]
fn rows_that_outgrow_their_datagram_stay_in_order_with_their_streams() {
    let mut writer = Writer::new(Encoder::new(4_096, 0, 0, "host", "", None));
    for n in 0..40 {
        let stream = writer.stream([("pod", ["a", "b"][n % 2]), ("zone", "z")].into_iter());
        let draft = Draft { payload: &n.to_string(), ..Draft::default() };
        writer.push(&draft, [].into_iter(), [].into_iter(), stream).unwrap();
    }
    let long = "x".repeat(500);
    let grow = Rule { rename: pairs(&[("pod", "name")]), set: pairs(&[("long", &long)]), ..rule("fields.pod=b") };
    let rules = compile(&[], vec![dropping("payload=2"), grow]);
    let mut buffers = Buffers::default();
    let mut rewriter = Rewriter::new(&rules, NO_CONSTANTS, NOW, &mut buffers);
    let rewritten = rewriter.rewrite(streams::CODE, &writer.finish().unwrap()).unwrap();
    assert!(rewritten.kept.len() > 1 && rewritten.rejected.is_empty());
    let mut numbers = (0..40).filter(|n| *n != 2);
    for reader in rewritten.kept.iter().map(|datagram| Reader::new(datagram).unwrap()) {
        for (view, stream) in reader.messages().map(Result::unwrap) {
            let n = numbers.next().unwrap();
            // Renaming `pod` moves that field out of the stream, into the message's own fields.
            let (own, shared) = if n % 2 == 0 {
                (Vec::new(), vec![("pod", "a"), ("zone", "z")])
            } else {
                (pairs(&[("name", "b"), ("long", &long)]), vec![("zone", "z")])
            };
            assert_eq!((view.payload, view.hostname, view.to_message().fields), (&*n.to_string(), "host", own));
            assert_eq!(reader.streams[stream], shared[..]);
        }
    }
    assert_eq!(numbers.next(), None, "a message is missing");
    let (_, dropped) = rewriter.filtered[0];
    assert_eq!(dropped, 1);
}

#[test]
fn a_rewritten_wire_datagram_keeps_its_header_and_its_unchanged_messages() {
    let key = metlog_model::wire::v1::SigningKey { id: "id".into(), secret: b"secret".to_vec() };
    let capacity = 1 << 18;
    let sender = 7;
    let pid = 8;
    let mut encoder = Encoder::new(capacity, sender, pid, "host", "logger", Some(key));
    let opened_at = 100;
    let long = "x".repeat(70_000);
    for (timestamp, payload) in [(90, "keep"), (110, "drop"), (120, &long), (130, "last")] {
        let draft = Draft { timestamp, payload, ..Draft::default() };
        encoder.push(opened_at, &draft, ["t"].into_iter(), [].into_iter()).unwrap();
    }
    let sequence = 9;
    let dropped_by_client = 3;
    let sent = encoder.finish(sequence, dropped_by_client).to_vec();
    let rules = compile(&[], vec![dropping("drop"), Rule { set: pairs(&[("a", "b")]), ..rule("xx") }]);
    let mut buffers = Buffers::default();
    let rewritten = Rewriter::new(&rules, NO_CONSTANTS, NOW, &mut buffers)
        .rewrite(metlog_formats::metlog_json::RECORD_CODE, &sent)
        .unwrap();
    let [before, after] = [&sent, &rewritten.kept[0]].map(|bytes| Datagram::decode(bytes).unwrap());
    let messages = |datagram: Datagram<'_>| Vec::from_iter(datagram.messages().map(|it| it.unwrap().to_message()));
    let mut expected = messages(before);
    // The message `drop` is gone, and the long message after it has the new field.
    expected.remove(1);
    expected[1].fields = pairs(&[("a", "b")]);
    assert!(after.header == before.header && messages(after) == expected);
}

#[test]
fn a_dropped_line_leaves_the_failure_that_was_joined_to_it() {
    let java = "java.lang.IllegalStateException: pool closed\n\tat shop.Pool.take(Pool.java:41)";
    for failure in [
        java,
        "shop.Refusal: no\n\tat shop.Pool.take(Pool.java:41)",
        "Traceback (most recent call last):\n  File \"a.py\", line 1, in f\nKeyError: 1",
        "goroutine 1 [running]:\nmain.main()",
        "app/cart.rb:3:in 'pay'",
        "Segmentation fault (core dumped)",
        "run.sh: line 3:    17 Killed                  ./shop",
        "terminate called after throwing an instance of 'std::bad_alloc'",
        "free(): double free detected in tcache 2",
    ] {
        for filter in ["\"GET /health\"", "severity=debug", "fields.path=/health"] {
            let line = message(&format!("GET /health\n  more of it\n{failure}"), &[("path", "/health")]);
            // The field `path` came from the dropped line, so the second rule must not drop the failure either.
            let rules = compile(&[], vec![dropping(filter), dropping("fields.path=/health")]);
            let found = stored(&rules, Message { severity: Severity::DEBUG, ..line });
            assert_eq!((found.payload.as_str(), found.severity), (failure, Severity::ERROR), "{filter}");
        }
    }
    // The whole message is dropped if the filter also selects the failure, or if the later lines are not a failure.
    for (filter, payload) in [
        ("\"pool closed\"", format!("GET /health\n{java}")),
        ("type=login", format!("GET /health\n{java}")),
        ("\"pool closed\"", format!("{java}\nCaused by: java.io.IOException: broken pipe")),
        ("\"GET /health\"", "GET /health\nAccept: */*\n  errors: 0".to_owned()),
    ] {
        assert!(is_left_out(&compile(&[], vec![dropping(filter)]), message(&payload, &[])), "{filter}");
    }
}

/// A rule that splits a payload such as `2026-03-04T05:06:07 db: ready` into the fields `at`, `app` and `text`, and
/// moves those fields into the time (read as UTC+1), the logger and the payload.
fn split_into_columns() -> Rule {
    Rule {
        payload_from: Some("text".into()),
        time_from: Some(TimeField::new("at".into(), None, "+01:00".parse().unwrap())),
        logger_from: Some("app".into()),
        ..extract(r"^(?<at>\S+) (?<app>\w+): (?<text>.*)", None)
    }
}

#[test]
fn rules_set_the_payload_the_time_and_the_logger_and_remove_fields() {
    let rules =
        compile(&[], vec![Rule { remove: vec!["req".into()], logger: Some("other".into()), ..split_into_columns() }]);
    let fields = [("req", "a"), ("req.id", "b"), ("req[0]", "c"), ("request", "d")];
    let found = stored(&rules, message("2026-03-04T05:06:07 db: ready", &fields));
    let expected = message("ready", &[("request", "d")]);
    // 2026-03-04T04:06:07Z, in µs.
    let timestamp = 1_772_597_167_000_000;
    assert_eq!(found, Message { timestamp, logger: "db".into(), ..expected });
    // A value that cannot be read as a time stays a field.
    let found = stored(&rules, message("soon db: ready", &[]));
    assert_eq!((found.timestamp, found.fields), (0, pairs(&[("at", "soon")])));
    let found = stored(&rules, message("ready", &[("at", "03/04/25 05:06:07")]));
    assert_eq!((found.timestamp, found.fields), (0, pairs(&[("at", "03/04/25 05:06:07")])));
    // Without a field `app`, the rule's fixed logger applies.
    assert_eq!(stored(&rules, message("ready", &[])).logger, "other");
}

#[test]
fn privacy_rules_follow_a_new_payload_and_a_new_logger() {
    let mask = || Action::Mask("*".into());
    let card = privacy::Rule { target: Target::Payload(Regex::new(r"\d{16}").unwrap()), ..field_privacy("", mask()) };
    let found = stored(&compile(&[card], vec![split_into_columns()]), message("", &[("text", "by 4111111111111111")]));
    assert_eq!(found.payload, "by *");
    let for_db = privacy::Rule { logger: Some("db".into()), ..field_privacy("user", mask()) };
    let found = stored(&compile(&[for_db], vec![split_into_columns()]), message("", &[("app", "db"), ("user", "ann")]));
    assert_eq!(found.fields, pairs(&[("user", "*")]));
    // The value of a covered field stays masked when it becomes the logger (`app`) or the payload (`text`).
    for key in ["app", "text"] {
        let found = stored(
            &compile(&[field_privacy(key, mask())], vec![split_into_columns()]),
            message("x hunter22: hunter22", &[]),
        );
        assert_eq!(if key == "app" { found.logger } else { found.payload }, "*");
    }
}

#[test]
fn privacy_rules_follow_a_service_from_a_rule_or_a_constant_field() {
    let hash = Action::Hash(b"key".to_vec());
    let for_shop = [privacy::Rule { logger: Some("shop".into()), ..field_privacy("email", hash) }];
    let sent = message("", &[("email", "ann@a.org")]);
    let no_rules = compile(&for_shop, Vec::new());
    let expected = stored(&no_rules, Message { logger: "shop".into(), ..sent.clone() }).fields.remove(0);
    assert_ne!(expected, sent.fields[0]);
    let naming = compile(&for_shop, vec![Rule { service: Some("shop".into()), ..rule("") }]);
    assert_eq!(stored(&naming, sent.clone()).fields[0], expected);
    for rules in [no_rules, naming] {
        assert_eq!(
            rules.try_on(sent.clone(), &pairs(&[("service.name", "shop")]), RECEIVED_AT).stored.unwrap().fields[0],
            expected
        );
    }
}

#[test]
fn a_secret_that_a_rule_finds_in_a_span_is_hidden_in_its_events_links_and_status() {
    use metlog_formats::otlp::{Signal, json::to_protobuf};
    use serde_json::json;
    let text = json!({"stringValue": "404 for /users?who=hunter22"});
    let copies = json!([{"key": "a", "value": text}, {"key": "b", "value": {"arrayValue": {"values": [text]}}}]);
    let span = json!({
        "traceId": "1".repeat(32), "spanId": "1".repeat(16), "name": "GET", "startTimeUnixNano": "1544712660000000000",
        "attributes": [{"key": "who", "value": {"stringValue": "hunter22"}}],
        "events": [{"name": "no hunter22", "attributes": copies}],
        "links": [{"traceId": "2".repeat(32), "spanId": "2".repeat(16), "attributes": copies}],
        "status": {"code": 2, "message": "no hunter22"},
    });
    let request = json!({"resourceSpans": [{"scopeSpans": [{"spans": [span]}]}]}).to_string();
    let request = to_protobuf(Signal::Traces.request(), request.as_bytes()).unwrap();
    for step in [extract("(?<email>.+)", Some("who")), rename("who", "email")] {
        for action in [Action::Drop, Action::Mask("*".into()), Action::Hash(b"key".to_vec())] {
            let rules = compile(
                &[field_privacy("email", action)],
                vec![Rule { filter: Filter::all(Table::Spans), ..step.clone() }],
            );
            let mut buffers = Buffers::default();
            let rewritten = Rewriter::new(&rules, NO_CONSTANTS, NOW, &mut buffers)
                .rewrite(Signal::Traces.code(), &request)
                .unwrap();
            let left = String::from_utf8_lossy(&rewritten.kept[0]);
            assert!(!left.contains("hunter22"), "{left}");
            // The text around the secret stays: in two attributes of the event, and two of the link.
            assert_eq!(left.matches("404 for /users?who=").count(), 4, "{left}");
        }
    }
}

#[test]
fn an_extracted_value_is_covered_once_by_the_rules_of_the_new_logger() {
    for action in [Action::Mask("*".into()), Action::Hash(b"key".to_vec())] {
        let for_db = [privacy::Rule { logger: Some("db".into()), ..field_privacy("email", action) }];
        let sent = Message { logger: "db".into(), ..message("", &[("email", "ann@a.org")]) };
        // The mask or hash that the privacy rule alone puts in place of the address.
        let (_, covered) = stored(&compile(&for_db, Vec::new()), sent).fields.remove(0);
        let rules = compile(&for_db, vec![Rule { logger: Some("db".into()), ..extract(r"(?<email>\S+@\S+)", None) }]);
        let found = stored(&rules, message("to ann@a.org", &[]));
        assert_eq!((found.payload, found.fields), (format!("to {covered}"), pairs(&[("email", &covered)])));
    }
}

#[test]
fn a_new_payload_loses_no_joined_failure() {
    let failure = "java.io.IOException: no\n\tat a.B.c(B.java:7)";
    let with_payload_from = |pattern| {
        let rules = compile(&[], vec![Rule { payload_from: Some("text".into()), ..extract(pattern, None) }]);
        stored(&rules, message(&format!("db: failed again\n{failure}"), &[]))
    };
    // A new payload that reaches the end of the first line keeps the lines after it.
    assert_eq!(with_payload_from("db: (?<text>.*)"), message(&format!("failed again\n{failure}"), &[]));
    assert_eq!(with_payload_from("db: (?<text>(?s).*)"), message(&format!("failed again\n{failure}"), &[]));
    // Otherwise the failure moves into a field.
    assert_eq!(with_payload_from(r"db: (?<text>\w+)"), message("failed", &[("exception.stacktrace", failure)]));
}

#[test]
fn a_message_of_a_client_is_dropped_with_its_traceback() {
    let rules = compile(&[], vec![dropping("retrying")]);
    let payload = "retrying\nTraceback (most recent call last):\nKeyError: 1";
    // The type `line` marks lines that a shipper has joined. Only such a message keeps its traceback.
    for (r#type, rules_that_dropped) in [("log", 1), ("line", 0)] {
        let mut encoder = Encoder::new(1_432, 7, 8, "host", "logger", None);
        encoder.push(100, &Draft { r#type, payload, ..Draft::default() }, [].into_iter(), [].into_iter()).unwrap();
        let mut buffers = Buffers::default();
        let mut rewriter = Rewriter::new(&rules, NO_CONSTANTS, NOW, &mut buffers);
        rewriter.rewrite(metlog_formats::metlog_json::RECORD_CODE, encoder.finish(0, 0)).unwrap();
        assert_eq!(rewriter.filtered.len(), rules_that_dropped);
    }
}
