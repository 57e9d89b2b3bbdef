//! Tests rules on datagrams of every form: the output contains nothing that a rule removed.
mod copies;
mod damaged;
mod forms;
mod scan;
mod unpacked;

use super::*;
use metlog_formats::metlog_json::Decoder;
use metlog_formats::streams;
use metlog_model::rows::{MessageRows, Text};
use metlog_model::wire::v1::{Datagram, Draft, Encoder};

fn rule(target: Target, action: Action) -> Rule {
    Rule { r#type: None, logger: None, target, action }
}

fn pattern(text: &str) -> Regex {
    Regex::new(text).unwrap()
}

fn rules() -> Rules {
    Rules::new(vec![
        rule(Target::Fields(pattern("email|user")), Action::Hash(b"k".to_vec())),
        rule(Target::Payload(pattern("[0-9]{4}")), Action::Mask("****".into())),
        rule(Target::Tokens(pattern("session-.*")), Action::Drop),
        Rule { r#type: Some("secret".into()), ..rule(Target::Message, Action::Drop) },
    ])
}

fn message(r#type: &str) -> Message {
    Message {
        timestamp: 1_000_000,
        r#type: r#type.into(),
        payload: "card 1234 and 5678".into(),
        tokens: vec!["login".into(), "session-7".into()],
        fields: vec![("email".into(), "jo@example.org".into()), ("emails".into(), "kept".into())],
        ..Message::default()
    }
}

fn as_json(message: &Message, timestamp: Option<&str>) -> Vec<u8> {
    let fields: serde_json::Map<_, _> = message.fields.iter().map(|(k, v)| (k.clone(), v.as_str().into())).collect();
    let mut object = serde_json::json!({
        "type": message.r#type, "payload": message.payload, "fields": fields, "tokens": message.tokens,
    });
    if let Some(timestamp) = timestamp {
        object["timestamp"] = timestamp.into();
    }
    object.to_string().into_bytes()
}

fn check(found: &Message) {
    assert_eq!(found.payload, "card **** and ****");
    assert_eq!(found.tokens, ["login"]);
    assert_eq!(found.fields[0].1.len(), 32);
    assert_ne!(found.fields[0].1, "jo@example.org");
    assert_eq!(found.fields[1], ("emails".into(), "kept".into()));
    assert_eq!(found.timestamp, 1_000_000);
}

#[test]
fn field_rule_covers_a_payload_of_json() {
    let rules = Rules::new(vec![rule(Target::Fields(pattern("email")), Action::Drop)]);
    let mut message = Message { payload: r#"{"email": "jo@example.org", "n": 1}"#.into(), ..Message::default() };
    rules.message(&mut message).unwrap();
    assert_eq!(message.payload, r#"{"n":1}"#);
}

#[test]
fn a_stream_is_checked_alone_unless_its_file_is_a_rotation_that_a_rule_covers() {
    let for_logger = |logger: &str| Rule { logger: Some(logger.into()), ..rule(Target::Message, Action::Drop) };
    let rules = Rules::new(vec![for_logger("app.log"), for_logger("db.log.1")]);
    assert!(rules.is_by_field() && !rules.selects_by(&[]));
    for (file, expected) in [("app.log", false), ("app.log.1", true), ("db.log.1", true), ("db.log.2", false)] {
        assert_eq!(rules.selects_by(&[(PATH_FIELD.into(), format!("/var/log/{file}"))]), expected, "{file}");
    }
}

#[test]
fn a_rule_for_a_rotation_applies_whether_the_path_or_the_secret_is_in_the_stream() {
    let masking = rule(Target::Fields(pattern("email")), Action::Mask("***".into()));
    let rules = Rules::new(vec![Rule { logger: Some("app.log.1".into()), ..masking }]);
    let path = (PATH_FIELD, "/var/log/app.log.1");
    let secret = ("email", "ann@example.org");
    for (own, shared) in [(path, secret), (secret, path)] {
        let mut writer = streams::Writer::new(Encoder::new(1_432, 9, 1, "h", "app.log", None));
        let stream = writer.stream([shared].into_iter());
        writer.push(&Draft { r#type: "line", ..Draft::default() }, [].into_iter(), [own].into_iter(), stream).unwrap();
        let kept = metlog_formats::redact(streams::CODE, &writer.finish().unwrap(), &rules).datagram.unwrap();
        let text = String::from_utf8_lossy(&kept);
        assert!(text.contains("***") && !text.contains("ann@"), "{own:?}");
    }
}

#[test]
fn wire_is_rewritten_under_its_own_number() {
    let mut encoder = Encoder::new(1_432, 9, 1, "h", "l", None);
    for message in [message("a"), message("secret")] {
        let draft = Draft {
            timestamp: message.timestamp,
            r#type: &message.r#type,
            payload: &message.payload,
            ..Draft::default()
        };
        let fields: Vec<_> = message.fields.iter().map(|(k, v)| (k.as_str(), v.as_str())).collect();
        encoder.push(5, &draft, message.tokens.iter().map(String::as_str), fields.into_iter()).unwrap();
    }
    let kept = metlog_formats::redact(2, encoder.finish(77, 3), &rules());
    assert_eq!(kept.rejected, [("privacy", 1)]);
    let bytes = kept.datagram.unwrap();
    let datagram = Datagram::decode(&bytes).unwrap();
    assert_eq!((datagram.header.sender, datagram.header.sequence, datagram.header.dropped), (9, 77, 3));
    let messages: Vec<Message> = datagram.messages().map(|m| m.unwrap().to_message()).collect();
    assert_eq!(messages.len(), 1);
    check(&messages[0]);
}

#[test]
fn json_is_rewritten_with_its_time() {
    let good = as_json(&message("a"), Some("1970-01-01T00:00:01Z"));
    let secret = as_json(&message("secret"), None);
    let kept = metlog_formats::redact(2, &[good, b"\n{bad\n".to_vec(), secret].concat(), &rules());
    assert_eq!(kept.rejected.iter().map(|(_, n)| n).sum::<u64>(), 2);
    let mut decoder = Decoder::default();
    let mut rows = MessageRows::default();
    let line = kept.datagram.unwrap();
    let row = decoder.decode(line.trim_ascii_end(), &mut rows).unwrap();
    assert_eq!(row.get(Text::Type), "a");
    check(&row.to_message(0));
}

#[test]
fn statsd_tags_are_rewritten_and_values_stay() {
    let kept =
        metlog_formats::redact(3, b"a:1.5|ms|@0.5|#user:jo,z:1\ng:-3|g\ns:x|s\nbad\n_e{1,9}:t|card 1234", &rules());
    assert_eq!(kept.rejected.len(), 1);
    let text = String::from_utf8(kept.datagram.unwrap()).unwrap();
    let lines: Vec<&str> = text.lines().collect();
    assert!(lines[0].starts_with("a:1.5|ms|@0.5|#user:") && lines[0].ends_with(",z:1"), "{lines:?}");
    assert!(!text.contains("jo"));
    assert_eq!(&lines[1..], ["g:-3|g", "s:x|s"]);
    assert!(String::from_utf8(kept.moved[0].1.clone()).unwrap().contains("card ****"));
}

#[test]
fn what_cannot_be_read_reaches_no_disk() {
    for bytes in [&b"\xF5MLxxxx"[..], b"", b"hello", b"{\"type\":"] {
        let kept = metlog_formats::redact(2, bytes, &rules());
        assert!(kept.datagram.is_none() && kept.rejected.len() == 1, "{bytes:?}");
    }
}

#[test]
fn a_heartbeat_stays_as_it_is() {
    let heartbeat = Encoder::new(1_432, 9, 1, "h", "l", None).heartbeat(5, 300, 2);
    let kept = metlog_formats::redact(2, &heartbeat, &rules());
    assert_eq!((kept.datagram, kept.rejected), (Some(heartbeat), vec![]));
}
