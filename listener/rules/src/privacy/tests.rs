//! Tests privacy rules on datagrams of the wire format, Metlog JSON and statsd: the redacted datagram, which goes into
//! the journal, has nothing that a rule removed, and keeps everything else.
mod copies;
mod damaged;
mod forms;
mod scan;
mod services;
mod texts;
mod unpacked;
mod values;

use super::*;
use metlog_formats::metlog_json::Decoder;
use metlog_formats::streams;
use metlog_model::rotation::PATH_FIELD;
use metlog_model::rows::{MessageRows, Text};
use metlog_model::wire::v1::{Datagram, Draft, Encoder};

/// The record code of Metlog JSON and of the wire format.
const METLOG: u8 = metlog_formats::metlog_json::RECORD_CODE;
/// The record code of statsd lines.
const STATSD: u8 = 3;
/// The sender's ID in the datagrams of [`new_encoder`].
const SENDER_ID: u64 = 9;
/// When a datagram of the wire format got its first message, in µs since 1970 UTC.
const OPENED_AT: i64 = 5;

/// An encoder of unsigned datagrams in the wire format.
fn new_encoder(logger: &str) -> Encoder {
    let capacity = 1_432;
    let pid = 1;
    Encoder::new(capacity, SENDER_ID, pid, "h", logger, None)
}

/// A rule for the messages of every type and logger.
fn rule(target: Target, action: Action) -> Rule {
    Rule { r#type: None, logger: None, service: None, target, action }
}

fn pattern(text: &str) -> Regex {
    Regex::new(text).unwrap()
}

/// One rule for each kind of target.
fn rules() -> Rules {
    Rules::new(vec![
        rule(Target::Fields(pattern("email|user")), Action::Hash(b"k".to_vec())),
        rule(Target::Payload(pattern("[0-9]{4}")), Action::Mask("****".into())),
        rule(Target::Tokens(pattern("session-.*")), Action::Drop),
        Rule { r#type: Some("secret".into()), ..rule(Target::Message, Action::Drop) },
    ])
}

/// A message whose payload, tokens and fields each have a part that [`rules`] covers, and a part that must stay.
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

/// The message in Metlog JSON. The text has a time only if `timestamp` is given.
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

/// Checks that `found` is a [`message()`] after [`rules`] were applied.
fn assert_redacted(found: &Message) {
    assert_eq!(found.payload, "card **** and ****");
    assert_eq!(found.tokens, ["login"]);
    let (_, email) = &found.fields[0];
    assert_eq!(email.len(), 32, "a hash has 32 hex digits");
    assert_ne!(email.as_str(), "jo@example.org");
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

/// The address that the rules leave of a message from this file, whose logger is the file's name.
fn address_left(rules: Vec<Rule>, file: &str, similar_logger: Option<&str>) -> Result<Option<String>, &'static str> {
    let mut fields = vec![("email".into(), "ann@example.org".into()), (PATH_FIELD.into(), format!("/var/log/{file}"))];
    fields.extend(similar_logger.map(|logger| (metlog_logs::parse::SIMILAR_FIELD.into(), logger.into())));
    let mut message = Message { logger: file.into(), fields, ..Message::default() };
    Rules::new(rules).message(&mut message)?;
    Ok(message.fields.into_iter().find(|(key, _)| key == "email").map(|(_, value)| value))
}

#[test]
fn a_similar_name_adds_a_mask_or_a_hash_but_drops_nothing() {
    let for_logger = |logger: &str, target, action| Rule { logger: Some(logger.into()), ..rule(target, action) };
    let email = || Target::Fields(pattern("email"));
    let is = |address: &str| Ok(Some(address.to_owned()));
    for (logger, similar_logger) in [("worker.log", None), ("main", Some("main"))] {
        let left =
            |target, action| address_left(vec![for_logger(logger, target, action)], "worker-1.log", similar_logger);
        assert_eq!(left(email(), Action::Mask("-".into())), is("-"));
        assert_eq!(left(email(), Action::Drop), is("***"));
        assert_eq!(left(Target::Message, Action::Drop), is("ann@example.org"));
    }
    let dropping = || vec![for_logger("worker.log", email(), Action::Drop)];
    assert_eq!(address_left(dropping(), "worker.log", None), Ok(None));
    assert_eq!(address_left(dropping(), "worker-a.log", None), is("ann@example.org"));
    // With a rule for each log, an address has the same hash in both.
    let hashing = || ["worker.log", "worker-1.log"].map(|log| for_logger(log, email(), Action::Hash(b"k".into())));
    let hash = address_left(hashing().into(), "worker.log", None);
    assert_ne!(hash, is("ann@example.org"));
    assert_eq!(address_left(hashing().into(), "worker-1.log", None), hash);
    assert_eq!(address_left(hashing().into(), "worker-2.log", None), hash);
}

#[test]
fn a_rule_for_a_rotation_applies_whether_the_path_or_the_secret_is_in_the_stream() {
    let masking = rule(Target::Fields(pattern("email")), Action::Mask("***".into()));
    let rules = Rules::new(vec![Rule { logger: Some("app.log.1".into()), ..masking }]);
    let path = (PATH_FIELD, "/var/log/app.log.1");
    let secret = ("email", "ann@example.org");
    for (own, shared) in [(path, secret), (secret, path)] {
        let mut writer = streams::Writer::new(new_encoder("app.log"));
        let stream = writer.stream([shared].into_iter());
        writer.push(&Draft { r#type: "line", ..Draft::default() }, [].into_iter(), [own].into_iter(), stream).unwrap();
        let bytes = metlog_formats::redact(streams::CODE, &writer.finish().unwrap(), &rules).datagram.unwrap();
        let text = String::from_utf8_lossy(&bytes);
        assert!(text.contains("***") && !text.contains("ann@"), "{own:?}");
    }
}

#[test]
fn a_redacted_wire_datagram_keeps_the_numbers_in_its_header() {
    let mut encoder = new_encoder("l");
    for message in [message("a"), message("secret")] {
        let draft = Draft {
            timestamp: message.timestamp,
            r#type: &message.r#type,
            payload: &message.payload,
            ..Draft::default()
        };
        let fields: Vec<_> = message.fields.iter().map(|(k, v)| (k.as_str(), v.as_str())).collect();
        encoder.push(OPENED_AT, &draft, message.tokens.iter().map(String::as_str), fields.into_iter()).unwrap();
    }
    let sequence = 77;
    let dropped = 3;
    let redacted = metlog_formats::redact(METLOG, encoder.finish(sequence, dropped), &rules());
    assert_eq!(redacted.rejected, [("privacy", 1)]);
    let bytes = redacted.datagram.unwrap();
    let datagram = Datagram::decode(&bytes).unwrap();
    let header = &datagram.header;
    assert_eq!((header.sender, header.sequence, header.dropped), (SENDER_ID, sequence, dropped));
    let messages: Vec<Message> = datagram.messages().map(|m| m.unwrap().to_message()).collect();
    assert_eq!(messages.len(), 1);
    assert_redacted(&messages[0]);
}

#[test]
fn a_redacted_json_message_keeps_its_time() {
    let good = as_json(&message("a"), Some("1970-01-01T00:00:01Z"));
    let secret = as_json(&message("secret"), None);
    let redacted = metlog_formats::redact(METLOG, &[good, b"\n{bad\n".to_vec(), secret].concat(), &rules());
    // The invalid line and the message of the type `secret` are rejected.
    assert_eq!(redacted.rejected.iter().map(|(_, n)| n).sum::<u64>(), 2);
    let mut decoder = Decoder::default();
    let mut rows = MessageRows::default();
    let line = redacted.datagram.unwrap();
    let row = decoder.decode(line.trim_ascii_end(), &mut rows).unwrap();
    assert_eq!(row.get(Text::Type), "a");
    assert_redacted(&row.to_message(0));
}

#[test]
fn statsd_tags_are_rewritten_and_values_stay() {
    let sent = b"a:1.5|ms|@0.5|#user:jo,z:1\ng:-3|g\ns:x|s\nbad\n_e{1,9}:t|card 1234";
    let redacted = metlog_formats::redact(STATSD, sent, &rules());
    assert_eq!(redacted.rejected.len(), 1);
    let text = String::from_utf8(redacted.datagram.unwrap()).unwrap();
    let lines: Vec<&str> = text.lines().collect();
    assert!(lines[0].starts_with("a:1.5|ms|@0.5|#user:") && lines[0].ends_with(",z:1"), "{lines:?}");
    assert!(!text.contains("jo"));
    assert_eq!(&lines[1..], ["g:-3|g", "s:x|s"]);
    // The DogStatsD event is converted into a message in another format.
    let (_, event) = &redacted.moved[0];
    assert!(String::from_utf8(event.clone()).unwrap().contains("card ****"));
}

#[test]
fn an_unreadable_datagram_is_rejected_and_not_journaled() {
    for bytes in [&b"\xF5MLxxxx"[..], b"", b"hello", b"{\"type\":"] {
        let redacted = metlog_formats::redact(METLOG, bytes, &rules());
        assert!(redacted.datagram.is_none() && redacted.rejected.len() == 1, "{bytes:?}");
    }
}

#[test]
fn a_heartbeat_stays_as_it_is() {
    let next_sequence = 300;
    let dropped = 2;
    let heartbeat = new_encoder("l").heartbeat(OPENED_AT, next_sequence, dropped);
    let redacted = metlog_formats::redact(METLOG, &heartbeat, &rules());
    assert_eq!((redacted.datagram, redacted.rejected), (Some(heartbeat), vec![]));
}
