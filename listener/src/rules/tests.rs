//! What rules and privacy rules leave of a message together, and of datagrams whose rows change in size.
use super::*;
use crate::privacy::{Action, Target};
use metlog_formats::streams::{self, Reader, Writer};
use metlog_model::table::Table;
use metlog_model::wire::v1::{Datagram, Draft, Encoder};

fn pairs(pairs: &[(&str, &str)]) -> Fields {
    pairs.iter().map(|&(key, value)| (key.to_owned(), value.to_owned())).collect()
}

fn rule(filter: &str) -> Rule {
    Rule::new(filter.to_owned(), Filter::parse(Table::Messages, filter).unwrap())
}

fn extract(pattern: &str, from: Option<&str>) -> Rule {
    Rule { extract: Regex::new(pattern).ok(), extract_from: from.map(str::to_owned), ..rule("") }
}

fn rename(former: &str, new: &str) -> Rule {
    Rule { rename: pairs(&[(former, new)]), ..rule("") }
}

fn ready(privacy: &[privacy::Rule], rules: Vec<Rule>) -> Rules {
    Rules::new(privacy, &Settings { rules, ..Settings::default() })
}

fn covering(key: &str, action: Action) -> privacy::Rule {
    privacy::Rule { r#type: None, logger: None, target: Target::Fields(Regex::new(key).unwrap()), action }
}

fn message(payload: &str, fields: &[(&str, &str)]) -> Message {
    Message { r#type: "login".into(), payload: payload.into(), fields: pairs(fields), ..Message::default() }
}

fn stored(rules: &Rules, message: Message) -> Message {
    rules.try_on(message, &[]).stored.unwrap()
}

/// Each way to put some of the items in an order.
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
    let rules = ready(&[], vec![extract(r"(?<severity>\w+) job (?<job>\d+)(?<none>x)?", None), swap, last]);
    let found = stored(&rules, message("ERROR job 7", &[("a", "1"), ("b", "2"), ("c", "old")]));
    let expected = [("c", "new"), ("job", "7"), ("b", "1"), ("a", "2"), ("service.name", "builds")];
    assert_eq!((found.severity, found.fields), (Severity::ERROR, pairs(&expected)));
    assert_eq!(stored(&rules, message("one job 3", &[])).fields, pairs(&[("severity", "one"), ("job", "3")]));
}

/// Guarantees: once a value has been in a covered field, it is nowhere in the row, whatever came before or after.
#[test]
fn no_order_of_rules_lets_a_secret_through() {
    let steps = [
        extract(r"with (?<pw>\w+)", None),
        extract(r"(?<all>.+)", None),
        extract(r"with (?<password>\w+)", Some("all")),
        rename("pw", "password"),
        rename("password", "harmless"),
    ];
    let orders = arrangements(&[0, 1, 2, 3, 4]);
    for action in [Action::Drop, Action::Mask("*".into()), Action::Hash(b"key".to_vec())] {
        let privacy = ready(&[covering("password", action)], Vec::new()).privacy;
        for order in &orders {
            let at = |step| order.iter().position(|it| *it == step);
            let is_before = |first, second| at(first).zip(at(second)).is_some_and(|(first, second)| first < second);
            if !is_before(1, 2) && !is_before(0, 3) {
                continue;
            }
            let mut rules = ready(&[], order.iter().map(|step| steps[*step].clone()).collect());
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
fn a_secret_is_covered_under_a_second_name_that_was_taken_from_a_copy() {
    for pattern in [r"pw (?<x>\S+)", r"pw (?<x>\S{5})"] {
        let mut steps = vec![extract(r"pw (?<password>\S+)", None), extract(pattern, Some("original"))];
        for _ in 0..2 {
            steps.reverse();
            let rules = ready(&[covering("password", Action::Drop)], steps.clone());
            let found = stored(&rules, message("login pw hunter22", &[("original", "login pw hunter22")]));
            assert!(!format!("{found:?}").contains("hunte"), "{pattern}: {found:?}");
        }
    }
}

#[test]
fn rules_see_and_move_only_what_privacy_rules_have_left() {
    let card = privacy::Rule { target: Target::Payload(Regex::new(r"\d{16}").unwrap()), ..covering("", Action::Drop) };
    let privacy = [covering("password", Action::Mask("*".into())), card];
    let probe = Rule { set: pairs(&[("guessed", "yes")]), ..rule("fields.password=hunter22 or 4111") };
    let set = Rule { set: pairs(&[("password", "own")]), ..rule("") };
    let rules = ready(&privacy, vec![probe, rename("password", "pw"), extract(r"(?<card>\d+)", None), set]);
    let found = stored(&rules, message("paid by 4111111111111111", &[("password", "hunter22")]));
    assert_eq!(found, message("paid by ", &[("pw", "*"), ("password", "*")]));
}

#[test]
fn json_and_pairs_in_a_written_field_are_covered() {
    let privacy = [covering(r"password|user\.pin", Action::Mask("*".into()))];
    let rules = ready(&privacy, vec![extract(r"POST (?<body>\S+) (?<rest>.+)", None), rename("blob", "user")]);
    let found = stored(&rules, message(r#"POST {"password":"a"} n=1 password=b"#, &[("blob", r#"{"pin":7}"#)]));
    let expected = [("body", r#"{"password":"*"}"#), ("rest", "n=1 password=*"), ("user", r#"{"pin":"*"}"#)];
    assert_eq!(found, message(r#"POST {"password":"*"} n=1 password=*"#, &expected));
}

#[test]
fn a_value_is_hashed_once() {
    let privacy = [covering("email", Action::Hash(b"key".to_vec()))];
    let hash = stored(&ready(&privacy, Vec::new()), message("", &[("email", "ann")])).fields.remove(0).1;
    let line = |payload| Message { r#type: "line".into(), ..message(payload, &[]) };
    for (rules, sent) in [
        (vec![rename("email", "email.old")], message("", &[("email", "ann")])),
        (vec![rename("blob", "user")], message("", &[("blob", r#"{"email":"ann"}"#)])),
        (vec![extract(r"email=(?<email>\w+)", None)], line("email=ann")),
        (vec![extract(r"to (?<email>\w+)", None), rename("email", "email.to")], line("to ann")),
    ] {
        let found = stored(&ready(&privacy, rules), sent);
        assert!(found.fields[0].1.contains(&hash), "{found:?}");
    }
    // A condition sees the hash, as a query does.
    let by_hash = Rule { drops: true, ..rule(&format!("fields.email={hash}")) };
    assert_eq!(
        ready(&privacy, vec![extract(r"to (?<email>\w+)", None), by_hash]).try_on(line("to ann"), &[]).stored,
        None
    );
}

#[test]
fn a_hash_is_not_taken_for_one_in_a_field_that_a_rule_wrote() {
    let secret = "0123456789abcdef0123456789abcdef";
    let steps = vec![extract("(?<all>.+)", None), extract(r"=(?<password>\w+)", Some("all"))];
    let rules = ready(&[covering("password", Action::Hash(b"key".to_vec()))], steps);
    let found = stored(&rules, message(&format!("password={secret}"), &[]));
    assert!(!format!("{found:?}").contains(secret), "{found:?}");
}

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
    let rules = ready(&[], vec![Rule { drops: true, ..rule("payload=2") }, grow]);
    let mut buffers = Buffers::default();
    let mut rewriter = Rewriter::new(&rules, &[], 0, &mut buffers);
    let rewritten = rewriter.rewrite(streams::CODE, &writer.finish().unwrap()).unwrap();
    assert!(rewritten.kept.len() > 1 && rewritten.rejected.is_empty());
    let mut numbers = (0..40).filter(|n| *n != 2);
    for reader in rewritten.kept.iter().map(|datagram| Reader::new(datagram).unwrap()) {
        for (view, stream) in reader.messages().map(Result::unwrap) {
            let n = numbers.next().unwrap();
            let own = if n % 2 == 0 { Vec::new() } else { pairs(&[("name", "b"), ("long", &long)]) };
            assert_eq!((view.payload, view.hostname, view.to_message().fields), (&*n.to_string(), "host", own));
            assert_eq!(reader.streams[stream], [("pod", "a"), ("zone", "z")][n % 2..]);
        }
    }
    assert_eq!((numbers.next(), rewriter.filtered[0].1), (None, 1));
}

#[test]
fn wire_datagram_keeps_its_header_and_its_other_frames() {
    let key = metlog_model::wire::v1::SigningKey { id: "id".into(), secret: b"secret".to_vec() };
    let mut encoder = Encoder::new(1 << 18, 7, 8, "host", "logger", Some(key));
    let long = "x".repeat(70_000);
    for (timestamp, payload) in [(90, "keep"), (110, "drop"), (120, &long), (130, "last")] {
        encoder
            .push(100, &Draft { timestamp, payload, ..Draft::default() }, ["t"].into_iter(), [].into_iter())
            .unwrap();
    }
    let sent = encoder.finish(9, 3).to_vec();
    let rules =
        ready(&[], vec![Rule { drops: true, ..rule("drop") }, Rule { set: pairs(&[("a", "b")]), ..rule("xx") }]);
    let mut buffers = Buffers::default();
    let rewritten =
        Rewriter::new(&rules, &[], 0, &mut buffers).rewrite(metlog_formats::metlog_json::RECORD_CODE, &sent).unwrap();
    let [before, after] = [&sent, &rewritten.kept[0]].map(|bytes| Datagram::decode(bytes).unwrap());
    let messages = |datagram: Datagram<'_>| Vec::from_iter(datagram.messages().map(|it| it.unwrap().to_message()));
    let mut expected = messages(before);
    expected.remove(1);
    expected[1].fields = pairs(&[("a", "b")]);
    assert!(after.header == before.header && messages(after) == expected);
}

fn dropping(filter: &str) -> Rule {
    Rule { drops: true, ..rule(filter) }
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
            let found = stored(
                &ready(&[], vec![dropping(filter), dropping("fields.path=/health")]),
                Message { severity: Severity::DEBUG, ..line },
            );
            assert_eq!((found.payload.as_str(), found.severity), (failure, Severity::ERROR), "{filter}");
        }
    }
    // A rule still drops the failures that it names, and lines that are none.
    for (filter, payload) in [
        ("\"pool closed\"", format!("GET /health\n{java}")),
        ("type=login", format!("GET /health\n{java}")),
        ("\"pool closed\"", format!("{java}\nCaused by: java.io.IOException: broken pipe")),
        ("\"GET /health\"", "GET /health\nAccept: */*\n  errors: 0".to_owned()),
    ] {
        assert_eq!(ready(&[], vec![dropping(filter)]).try_on(message(&payload, &[]), &[]).stored, None, "{filter}");
    }
}

fn moving() -> Rule {
    Rule {
        payload_from: Some("text".into()),
        time_from: Some(TimeField::new("at".into(), None, "+01:00".parse().unwrap())),
        logger_from: Some("app".into()),
        ..extract(r"^(?<at>\S+) (?<app>\w+): (?<text>.*)", None)
    }
}

#[test]
fn rules_set_the_payload_the_time_and_the_logger_and_remove_fields() {
    let rules = ready(&[], vec![Rule { remove: vec!["req".into()], logger: Some("other".into()), ..moving() }]);
    let fields = [("req", "a"), ("req.id", "b"), ("req[0]", "c"), ("request", "d")];
    let found = stored(&rules, message("2026-03-04T05:06:07 db: ready", &fields));
    let expected = message("ready", &[("request", "d")]);
    assert_eq!(found, Message { timestamp: 1_772_597_167_000_000, logger: "db".into(), ..expected });
    // What cannot be read as a time stays a field.
    let found = stored(&rules, message("soon db: ready", &[]));
    assert_eq!((found.timestamp, found.fields), (0, pairs(&[("at", "soon")])));
    let found = stored(&rules, message("ready", &[("at", "03/04/25 05:06:07")]));
    assert_eq!((found.timestamp, found.fields), (0, pairs(&[("at", "03/04/25 05:06:07")])));
    assert_eq!(stored(&rules, message("ready", &[])).logger, "other");
}

#[test]
fn privacy_rules_follow_a_new_payload_and_a_new_logger() {
    let mask = || Action::Mask("*".into());
    let card = privacy::Rule { target: Target::Payload(Regex::new(r"\d{16}").unwrap()), ..covering("", mask()) };
    let found = stored(&ready(&[card], vec![moving()]), message("", &[("text", "by 4111111111111111")]));
    assert_eq!(found.payload, "by *");
    let of_db = privacy::Rule { logger: Some("db".into()), ..covering("user", mask()) };
    let found = stored(&ready(&[of_db], vec![moving()]), message("", &[("app", "db"), ("user", "ann")]));
    assert_eq!(found.fields, pairs(&[("user", "*")]));
    for key in ["app", "text"] {
        let found = stored(&ready(&[covering(key, mask())], vec![moving()]), message("x hunter22: hunter22", &[]));
        assert_eq!(if key == "app" { found.logger } else { found.payload }, "*");
    }
}

#[test]
fn a_secret_that_a_rule_finds_in_a_span_is_in_none_of_its_parts() {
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
            let rules =
                ready(&[covering("email", action)], vec![Rule { filter: Filter::all(Table::Spans), ..step.clone() }]);
            let mut buffers = Buffers::default();
            let rewritten =
                Rewriter::new(&rules, &[], 0, &mut buffers).rewrite(Signal::Traces.code(), &request).unwrap();
            let left = String::from_utf8_lossy(&rewritten.kept[0]);
            assert!(!left.contains("hunter22") && left.matches("404 for /users?who=").count() == 4, "{left}");
        }
    }
}

#[test]
fn an_extracted_value_is_covered_once_by_the_rules_of_the_new_logger() {
    for action in [Action::Mask("*".into()), Action::Hash(b"key".to_vec())] {
        let of_db = [privacy::Rule { logger: Some("db".into()), ..covering("email", action) }];
        let sent = Message { logger: "db".into(), ..message("", &[("email", "ann@a.org")]) };
        let put = stored(&ready(&of_db, Vec::new()), sent).fields.remove(0).1;
        let rules = ready(&of_db, vec![Rule { logger: Some("db".into()), ..extract(r"(?<email>\S+@\S+)", None) }]);
        let found = stored(&rules, message("to ann@a.org", &[]));
        assert_eq!((found.payload, found.fields), (format!("to {put}"), pairs(&[("email", &put)])));
    }
}

#[test]
fn a_new_payload_loses_no_joined_failure() {
    let failure = "java.io.IOException: no\n\tat a.B.c(B.java:7)";
    let with = |pattern| {
        let rules = ready(&[], vec![Rule { payload_from: Some("text".into()), ..extract(pattern, None) }]);
        stored(&rules, message(&format!("db: failed again\n{failure}"), &[]))
    };
    assert_eq!(with("db: (?<text>.*)"), message(&format!("failed again\n{failure}"), &[]));
    assert_eq!(with("db: (?<text>(?s).*)"), message(&format!("failed again\n{failure}"), &[]));
    assert_eq!(with(r"db: (?<text>\w+)"), message("failed", &[("exception.stacktrace", failure)]));
}

#[test]
fn a_message_of_a_client_is_dropped_with_its_traceback() {
    let rules = ready(&[], vec![dropping("retrying")]);
    let payload = "retrying\nTraceback (most recent call last):\nKeyError: 1";
    for (r#type, filtered) in [("log", 1), ("line", 0)] {
        let mut encoder = Encoder::new(1_432, 7, 8, "host", "logger", None);
        encoder.push(100, &Draft { r#type, payload, ..Draft::default() }, [].into_iter(), [].into_iter()).unwrap();
        let mut buffers = Buffers::default();
        let mut rewriter = Rewriter::new(&rules, &[], 0, &mut buffers);
        rewriter.rewrite(metlog_formats::metlog_json::RECORD_CODE, encoder.finish(0, 0)).unwrap();
        assert_eq!(rewriter.filtered.len(), filtered);
    }
}
