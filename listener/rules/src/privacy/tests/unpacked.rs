//! Tests privacy rules on messages that the log parser has *unpacked* from a line: from JSON or logfmt inside another
//! format, such as syslog, or from an item of a JSON list. Whatever a rule would hide in the whole line must also be
//! hidden in the unpacked message.
//!
//! In the lines below, `§` stands for `SECRET`. The field `user` is harmless, and must survive.
use super::*;
use metlog_logs::lines::Encoding;
use metlog_logs::parse::{Format, Options, Parsed, Parser};
use metlog_logs::stream::Stream;

const SECRET: &str = "4111222233334444";
const SYSLOG_PREFIX: &str = "Mar  4 05:06:07 web1 shop[12]: ";
/// The time at which the lines are read, in µs since 1970 UTC.
const NOW: i64 = 1_750_000_000_000_000;

/// Parses `text` as the file `app.log`, which must give one message. Returns that message with the rules applied.
fn stored(text: &str, rules: Vec<Rule>) -> Message {
    let mut parser = Parser::new(Options { format: Format::Auto, r#type: "line".into(), ..Options::default() });
    let source = std::io::Cursor::new(text.replace('§', SECRET) + "\n");
    let mut stream = Stream::open(source, "app.log".as_ref(), Encoding::Utf8).unwrap();
    let mut messages = Vec::new();
    let mut collect = |parsed: Parsed<'_>| {
        let Parsed::Text(record) = parsed else { panic!("{parsed:?}") };
        messages.push(record.to_message());
    };
    while stream.step(&mut parser, NOW, &mut collect).unwrap() {}
    assert_eq!(messages.len(), 1, "{text}");
    Rules::new(rules).message(&mut messages[0]).unwrap();
    messages.remove(0)
}

fn field<'m>(message: &'m Message, key: &str) -> Option<&'m str> {
    message.fields.iter().find(|(name, _)| name == key).map(|(_, value)| value.as_str())
}

/// Asserts that a rule for `target` hides the secret in `text` with every action, and keeps the field `user`. With a
/// `logger`, the rule applies only to that logger.
fn assert_hidden(text: &str, target: &Target, logger: Option<&str>) {
    for action in [Action::Drop, Action::Mask("*".into()), Action::Hash(b"k".to_vec())] {
        let message = stored(text, vec![Rule { logger: logger.map(str::to_owned), ..rule(target.clone(), action) }]);
        assert!(!format!("{message:?}").contains(SECRET), "{target:?}: {message:?}");
        assert_eq!(field(&message, "user"), Some("ann"), "{target:?}: {message:?}");
    }
}

#[test]
fn rules_cover_a_line_that_is_wrapped_in_another_format() {
    let fields = |key| Target::Fields(pattern(key));
    let payload = |text| Target::Payload(pattern(text));
    for (line, target) in [
        (r#"{"level":"warn","msg":"card §","user":"ann"}"#, fields("msg")),
        (r#"{"msg":"a","order":{"card":"§"},"user":"ann"}"#, fields("card")),
        (r#"{"order":[{"card":§}],"user":"ann"}"#, fields("card")),
        (r#"{"msg":"a","traceId":"§","user":"ann"}"#, fields("traceId")),
        (r#"{"msg":"a","card":"§","card":"\"§","user":"ann"}"#, payload("[0-9]{16}")),
        (r#"{"msg":"a","card":"§","user":"ann"}"#, payload(r#""card":"\d+""#)),
        ("level=warn msg=§ user=ann", fields("msg")),
        ("level=warn msg=a card=§ user=ann", payload(r"card=\d+")),
        (r#"10.0.0.1 - ann [04/Mar/2025:05:06:07 +0000] "GET /§ HTTP/1.1" 200 1"#, payload(r"GET /\d+")),
    ] {
        // Wrap the line in syslog, after a timestamp, in a cell of CSV, and (only JSON) after a pod's name.
        assert_hidden(&format!("{SYSLOG_PREFIX}{line}"), &target, None);
        assert_hidden(&format!("2025-03-04T05:06:07Z {line}"), &target, None);
        assert_hidden(&format!("time,message\n1741064767,\"{}\"", line.replace('"', "\"\"")), &target, None);
        if line.starts_with('{') {
            assert_hidden(&format!("[pod/web] {line}"), &target, None);
        }
    }
}

#[test]
fn the_whole_json_line_becomes_the_payload_only_if_a_rule_changes_the_line() {
    let text = format!(r#"{SYSLOG_PREFIX}{{"msg":"ann paid","order":{{"card":"§"}}}}"#);
    let hashing = |key| rule(Target::Fields(pattern(key)), Action::Hash(b"k".to_vec()));
    assert_eq!(stored(&text, vec![hashing("other")]).payload, "ann paid");
    let hash = hashing("card").action.replacement(SECRET).unwrap();
    for key in ["card", "order.card"] {
        // This pattern matches the unpacked text `ann paid`, but not the whole line.
        let first_word = rule(Target::Payload(pattern("^[a-z]+")), Action::Mask("*".into()));
        let message = stored(&text, vec![hashing(key), first_word]);
        assert_eq!(message.payload, format!(r#"{{"msg":"* paid","order":{{"card":"{hash}"}}}}"#));
        assert_eq!(message.fields, [("order.card".to_owned(), hash.clone())]);
    }
}

#[test]
fn rules_for_a_whole_line_cover_the_messages_made_from_its_list() {
    let otlp = concat!(
        r#"{"resourceLogs":[{"resource":{"attributes":[{"key":"service.name","value":{"stringValue":"shop"}}]},"#,
        r#""scopeLogs":[{"logRecords":[{"body":{"stringValue":"a"},"attributes":["#,
        r#"{"key":"user","value":{"stringValue":"ann"}},{"key":"note","value":{"stringValue":"card §"}}]}]}]}]}"#
    );
    for (text, target) in [
        (otlp, Target::Payload(pattern("[0-9]{16}"))),
        (r#"{"events":[{"msg":"a","logger":"shop","card":"§","user":"ann"}]}"#, Target::Fields(pattern("events.card"))),
        (r#"{"events":[{"card":"§","user":"ann"}]}"#, Target::Fields(pattern("events.card"))),
        (r#"{"logs":[{"msg":"§","user":"ann"}]}"#, Target::Fields(pattern(r"(.*\.)?msg"))),
        (r#"{"Events":[{"card":"§","user":"ann"}]}"#, Target::Fields(pattern("Events.card"))),
        (r#"{ "LOGS": [{"short_message":"§","user":"ann"}]}"#, Target::Fields(pattern("LOGS.short_message"))),
        (r#"{"entries":[{"textPayload":"{§}","user":"ann"}]}"#, Target::Fields(pattern("entries.textPayload"))),
        (r#"{"logs":[{"log":"{\"msg\":\"a\",\"card\":§}","user":"ann"}]}"#, Target::Fields(pattern("logs.log"))),
        (r#"{"events":[{"@mt":"paid by {Card}","Card":"§","user":"ann"}]}"#, Target::Fields(pattern("events.Card"))),
    ] {
        assert_hidden(text, &target, Some("app.log"));
    }
    // The payload comes from the key `msg` here, so a rule for the key `log` leaves the payload alone.
    let for_another_key = rule(Target::Fields(pattern("events.log")), Action::Drop);
    assert_eq!(stored(r#"{"events":[{"msg":"paid","log":"§"}]}"#, vec![for_another_key]).payload, "paid");
}
