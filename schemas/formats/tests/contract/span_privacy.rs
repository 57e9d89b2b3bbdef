//! Tests that privacy rules reach every part of a span that may hold personal data, in wire datagrams and in OTLP.
//!
//! The rules see a span as a message: the service is the logger, the attributes are fields, and each free-form text
//! (the span's name, the status message, an event's name) is a payload.
use crate::any_trace;

use any_trace::{flat, traces};
use metlog_formats::{DROPPED, Decoded, Entry, Redactor, Scratch};
use metlog_model::span::proto::{AnyValue, KeyValue, TracesData, any_value};
use metlog_model::span::read::{Attributes, Spans};
use metlog_model::span::{SpanRows, otlp, redact};
use metlog_model::wire::Message;
use metlog_model::wire::limits::DATAGRAM_BYTES_DEFAULT;
use metlog_model::wire::span::Value;
use metlog_model::wire::v1::{Encoded, Encoder, SpanDraft};
use proptest::prelude::*;
use prost::Message as _;

/// The wire format's journal record code.
const WIRE: u8 = 2;
/// The value of the attributes `email` and `cookie`.
const SECRET: &str = "4111111111111111";
/// A card number that occurs only in free-form text, so that only the rule for payloads can remove it.
const NUMBER: &str = "5500000000000004";

/// Masks `email` fields, drops `cookie` fields and their copies, masks [`NUMBER`], and drops messages from the logger
/// `secret`.
struct Rules;

impl Redactor for Rules {
    fn message(&self, message: &mut Message) -> Result<(), &'static str> {
        assert_eq!(message.r#type, redact::TYPE);
        let has_cookie = message.fields.iter().any(|(key, _)| key == "cookie");
        message.fields.retain(|(key, _)| key != "cookie");
        for (key, value) in &mut message.fields {
            if key.as_str() == "email" {
                *value = "(masked)".into();
            } else if has_cookie {
                *value = value.replace(SECRET, "");
            }
            *value = value.replace(NUMBER, "(number)");
        }
        if message.logger == "secret" { Err(DROPPED) } else { Ok(()) }
    }

    fn tags(&self, _: metlog_formats::SeriesInfo<'_>, _: &mut Vec<(String, String)>) {}
}

/// Three attributes that the rules cover, and one that they leave alone.
fn personal_attributes() -> Encoded {
    let mut encoded = Encoded::default();
    encoded.attribute("email", Value::Str(SECRET));
    encoded.attribute("cookie", Value::Str(SECRET));
    encoded.attribute("email", Value::Int(4111111111111111));
    encoded.attribute("kept", Value::Int(7));
    encoded
}

/// A wire datagram with one span, which has personal data in every part.
fn datagram(service: &str) -> Vec<u8> {
    let mut events = Encoded::default();
    let mut links = Encoded::default();
    let pairs = [("email", Value::Str(SECRET)), ("kept", Value::Bool(true))];
    let after_nanos = 1;
    events.event(after_nanos, NUMBER, pairs.into_iter());
    let link_flags = 0;
    links.link([3; 16], [4; 8], "", link_flags, pairs.into_iter());
    let resource = personal_attributes();
    let attributes = personal_attributes();
    let span = SpanDraft {
        trace_id: [1; 16],
        span_id: [2; 8],
        start_unix_nanos: 5_000,
        name: NUMBER,
        status_message: "no user 4111111111111111 with 5500000000000004",
        service: Some(service),
        resource: Some(&resource),
        attributes: Some(&attributes),
        events: Some(&events),
        links: Some(&links),
        ..SpanDraft::default()
    };
    let sender = 9;
    let pid = 1;
    let mut encoder = Encoder::new(DATAGRAM_BYTES_DEFAULT, sender, pid, "h", "l", None);
    let now = 5;
    encoder.push_span(now, &span).unwrap();
    let sequence = 3;
    let dropped = 0;
    encoder.finish(sequence, dropped).to_vec()
}

/// Decodes a wire datagram, in which nothing may be refused, and returns the rows of `spans`.
fn rows(datagram: &[u8]) -> Spans {
    let mut scratch = Scratch::default();
    let mut out = Decoded::default();
    metlog_formats::decode(WIRE, datagram, Entry { index: 0, received_at: 7 }, &mut scratch, &mut out);
    assert_eq!(out.counts.rejected, []);
    Spans::new(&out.rows.of::<SpanRows>().finish().unwrap()).unwrap()
}

/// The attributes' values, as text.
fn texts(attributes: Attributes<'_>) -> Vec<String> {
    attributes.map(|attribute| attribute.text.to_owned()).collect()
}

#[test]
fn a_redacted_wire_span_has_no_personal_data() {
    assert_eq!(metlog_formats::count(WIRE, &datagram("shop")), 1);
    let redacted = metlog_formats::redact(WIRE, &datagram("shop"), &Rules);
    let kept = redacted.datagram.unwrap();
    assert_eq!(redacted.rejected, []);
    assert!(![SECRET, NUMBER].iter().any(|text| String::from_utf8_lossy(&kept).contains(text)));
    let spans = rows(&kept);
    let span = spans.get(0);
    assert_eq!((span.name(), span.service()), ("(number)", "shop"));
    assert_eq!(span.status_message(), "no user  with (number)", "the dropped cookie's value is removed here too");
    assert_eq!(texts(span.attributes()), ["(masked)", "(masked)", "7"]);
    // The resource's attributes begin with the service, the hostname and the pid.
    assert_eq!(texts(span.resource_attributes()), ["shop", "h", "1", "(masked)", "(masked)", "7"]);
    let event = span.events().next().unwrap();
    assert_eq!((event.name, texts(event.attributes)), ("(number)", vec!["(masked)".to_owned(), "true".to_owned()]));
    assert_eq!(texts(span.links().next().unwrap().attributes), ["(masked)", "true"]);
    // If a rule drops the span, an empty datagram remains, so that the datagram's sequence number is not lost.
    let dropped = metlog_formats::redact(WIRE, &datagram("secret"), &Rules);
    assert_eq!(dropped.rejected, [(DROPPED, 1)]);
    assert_eq!(rows(&dropped.datagram.unwrap()).len(), 0);
    // A description lists the header and then the span, and gives each attribute as `[key, type, value]`.
    let described = metlog_formats::describe(WIRE, &datagram("shop")).unwrap();
    let kept_attribute = &described[1]["attributes"][3];
    assert_eq!(kept_attribute[2], "7");
}

/// The `email` and `cookie` attributes of all spans, events and links.
fn personal_pairs(data: &TracesData) -> Vec<KeyValue> {
    let mut pairs: Vec<&KeyValue> = Vec::new();
    let scopes = data.resource_spans.iter().flat_map(|resource| &resource.scope_spans);
    for span in scopes.flat_map(|scope| &scope.spans) {
        pairs.extend(span.events.iter().flat_map(|event| &event.attributes));
        pairs.extend(span.links.iter().flat_map(|link| &link.attributes));
        pairs.extend(&span.attributes);
    }
    pairs.into_iter().filter(|pair| pair.key == "email" || pair.key == "cookie").cloned().collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]
    /// Guarantees: for any trace, data covered by a rule is rewritten and everything else is unchanged.
    #[test]
    fn rules_rewrite_only_the_data_that_they_cover(data in traces()) {
        // `redact::traces` returns the refusals. The generated traces have nothing that the rules cover.
        let mut same = data.clone();
        prop_assert_eq!(redact::traces(&Rules, &mut same), []);
        prop_assert_eq!(flat(&same), flat(&data));
        // Add the secret to every span, as two attributes and as the name.
        let mut personal = data;
        let value = Some(AnyValue { value: Some(any_value::Value::StringValue(SECRET.into())) });
        for resource in &mut personal.resource_spans {
            for span in resource.scope_spans.iter_mut().flat_map(|scope| &mut scope.spans) {
                span.attributes.push(KeyValue { key: "email".into(), value: value.clone() });
                span.attributes.push(KeyValue { key: "cookie".into(), value: value.clone() });
                span.name = SECRET.into();
            }
        }
        prop_assert_eq!(redact::traces(&Rules, &mut personal), []);
        let bytes = personal.encode_to_vec();
        prop_assert!(!String::from_utf8_lossy(&bytes).contains(SECRET));
        let masked = Some(AnyValue { value: Some(any_value::Value::StringValue("(masked)".into())) });
        prop_assert!(personal_pairs(&personal).iter().all(|pair| pair.key == "email" && pair.value == masked));
    }
}

#[test]
fn no_spans_convert_to_empty_otlp() {
    assert_eq!(otlp::traces([]), TracesData::default());
}
