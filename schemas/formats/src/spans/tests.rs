//! Tests of privacy rules on Jaeger, Zipkin and Scribe input. The rules must reach every part of a span, and leave
//! everything else unchanged.
//!
//! Redaction re-encodes what it keeps in another format, and returns those datagrams in `moved`, with their codes.
use crate::{Decoded, Entry, Redactor};
use crate::{jaeger, scribe, zipkin};
use arrow::array::RecordBatch;
use metlog_model::span::SpanRows;
use metlog_model::span::read::Spans;
use metlog_wire::Message;

const AT: Entry = Entry { index: 0, received_at: 1_700_000_001_000_000 };

/// Privacy rules that always mask the word `secret` in a payload.
#[derive(Default)]
struct Rules {
    /// The keys of the fields whose values are masked.
    masked_keys: &'static [&'static str],
    /// The service whose spans and messages are dropped.
    dropped_service: Option<&'static str>,
}

impl Redactor for Rules {
    fn message(&self, message: &mut Message) -> Result<(), &'static str> {
        if Some(message.logger.as_str()) == self.dropped_service {
            return Err(crate::DROPPED);
        }
        for (key, value) in &mut message.fields {
            if self.masked_keys.contains(&key.as_str()) {
                "XXX".clone_into(value);
            }
            *value = value.replace("secret", "XXX");
        }
        message.payload = message.payload.replace("secret", "XXX");
        Ok(())
    }
    fn tags(&self, _: crate::SeriesInfo<'_>, _: &mut Vec<(String, String)>) {}
}

fn decode(code: u8, datagram: &[u8]) -> Decoded {
    let mut out = Decoded::default();
    crate::decode(code, datagram, AT, &mut crate::Scratch::default(), &mut out);
    out
}

fn rows(out: &mut Decoded) -> RecordBatch {
    out.rows.of::<SpanRows>().finish().unwrap()
}

/// A datagram's rows after redaction.
fn redacted_rows(code: u8, datagram: &[u8], rules: &Rules) -> RecordBatch {
    let redacted = crate::redact(code, datagram, rules);
    let (code, item) = redacted.moved.first().expect("redaction keeps some spans");
    rows(&mut decode(*code, item))
}

/// A span of the service `apm` that uses every part of Zipkin's model, and a minimal span of another service.
const ZIPKIN: &[u8] = concat!(
    r#"[{"traceId":"5982fe77008310cc80f1da5e10147517","parentId":"90394f6bcffb5d13","id":"67fae42571535f60",
    "kind":"SERVER","name":"get secret","timestamp":1516781775726000,"duration":26000,
    "localEndpoint":{"serviceName":"apm","ipv4":"10.0.0.1","port":80},"#,
    r#""remoteEndpoint":{"serviceName":"front","ipv4":"10.0.0.2"},
    "annotations":[{"timestamp":1516781775727000,"value":"secret wait"}],"#,
    r#""tags":{"user":"u7","http.path":"/a"},"shared":true},
    {"traceId":"1","id":"2","localEndpoint":{"serviceName":"other"}}]"#,
)
.as_bytes();

#[test]
fn spans_that_no_rule_matches_are_unchanged() {
    let rules = Rules { masked_keys: &["nothing"], ..Rules::default() };
    let harmless = String::from_utf8(ZIPKIN.to_vec()).unwrap().replace("secret", "cart");
    let jaeger = metlog_model::span::unhex(jaeger::COMPACT).unwrap();
    for (code, datagram) in [(zipkin::CODE, harmless.as_bytes()), (jaeger::CODE, &jaeger)] {
        let redacted = redacted_rows(code, datagram, &rules);
        let original = rows(&mut decode(code, datagram));
        for (at, field) in redacted.schema().fields().iter().enumerate() {
            assert_eq!(redacted.column(at), original.column(at), "column {} of format {code}", field.name());
        }
    }
}

/// The extra `zipkin.remote` has a copy of the attribute `net.peer.ip`.
#[test]
fn rules_mask_names_attributes_and_events_and_remove_extras_with_copies() {
    let rules = Rules { masked_keys: &["user", "net.peer.ip", "host.ip"], ..Rules::default() };
    let batch = redacted_rows(zipkin::CODE, ZIPKIN, &rules);
    let text = format!("{batch:?}");
    for gone in ["secret", "u7", "10.0.0.1", "10.0.0.2"] {
        assert!(!text.contains(gone), "{gone} is left: {text}");
    }
    let spans = Spans::new(&batch).unwrap();
    let span = spans.get(0);
    assert_eq!((span.name(), span.attributes().text("user"), span.source()), ("get XXX", Some("XXX"), "zipkin"));
    assert_eq!((span.extra("zipkin.shared"), span.extra("zipkin.remote")), (Some("true"), None));
}

#[test]
fn spans_and_messages_that_a_rule_drops_are_counted() {
    let rules = Rules { dropped_service: Some("apm"), ..Rules::default() };
    let redacted = crate::redact(zipkin::CODE, ZIPKIN, &rules);
    assert_eq!((redacted.rejected.as_slice(), redacted.moved.len()), (&[(crate::DROPPED, 1)][..], 1));
    // Three Scribe entries, as category and message: one is masked, one is dropped, and one is unreadable.
    let entries =
        scribe::entries([(&b"web"[..], &b"the secret"[..]), (b"apm", b"x"), (b"Milo-Trace", b"junk")].into_iter());
    let redacted = crate::redact(scribe::CODE, &entries, &rules);
    let mut rejected = redacted.rejected.clone();
    rejected.sort_unstable();
    assert_eq!(rejected, [("milo_bad_frame", 1), (crate::DROPPED, 1)]);
    let (code, message) = &redacted.moved[0];
    assert!(redacted.moved.len() == 1 && *code == crate::metlog_json::RECORD_CODE);
    assert!(String::from_utf8_lossy(message).contains("the XXX"));
}

#[test]
fn redaction_keeps_a_jaeger_batchs_sequence_number_in_a_stub() {
    let sequence_number = 3;
    let span_count = 2;
    let datagram = jaeger::numbered_batch(sequence_number, span_count);
    let redacted = crate::redact(jaeger::CODE, &datagram, &Rules::default());
    let stub = redacted.datagram.expect("a numbered batch leaves a stub");
    let mut out = decode(jaeger::CODE, &stub);
    assert_eq!((out.counts.received, rows(&mut out).num_rows()), (0, 0), "the stub has no spans");
    let (code, moved_spans) = &redacted.moved[0];
    assert_eq!(decode(*code, moved_spans).counts.facts, 2);
    assert_eq!(jaeger::noted(&stub), jaeger::noted(&datagram), "the stub reports the same sender, number and drops");

    let unnumbered = metlog_model::span::unhex(jaeger::COMPACT).unwrap();
    let redacted = crate::redact(jaeger::CODE, &unnumbered, &Rules::default());
    assert!(redacted.datagram.is_none(), "a batch without a number leaves no stub");
}
