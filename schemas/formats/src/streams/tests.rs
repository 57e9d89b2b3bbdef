//! Tests of datagrams with streams.
//!
//! *Flattening* gives a plain wire datagram, in which each message has a copy of its stream's fields. Both forms must
//! decode and redact to the same rows. `counts.facts` is the number of accepted messages.
use super::*;
use crate::Scratch;
use arrow::array::RecordBatch;
use metlog_wire::v1::{Draft, Encoder};
use std::cell::Cell;

/// No shared fields, and the labels of two pods.
const STREAMS: [&[(&str, &str)]; 3] = [&[], &[("pod", "a"), ("zone", "z")], &[("pod", "b"), ("zone", "z")]];

/// A datagram with the messages 0 to 29, which take turns through [`STREAMS`].
fn datagram() -> Vec<u8> {
    let capacity = 4_096;
    let sender = 0;
    let pid = 0;
    let mut writer = Writer::new(Encoder::new(capacity, sender, pid, "host", "", None));
    for n in 0..30_usize {
        let stream = writer.stream(STREAMS[n % 3].iter().copied());
        let payload = n.to_string();
        let draft = Draft { timestamp: 5, r#type: "line", logger: Some("l"), payload: &payload, ..Draft::default() };
        writer.push(&draft, ["token"].into_iter(), [("n", payload.as_str())].into_iter(), stream).unwrap();
    }
    writer.finish().unwrap()
}

fn decoded(code: u8, datagram: &[u8]) -> Decoded {
    let mut out = Decoded::default();
    crate::decode(code, datagram, Entry { index: 0, received_at: 7 }, &mut Scratch::default(), &mut out);
    out
}

fn rows(code: u8, datagram: &[u8]) -> RecordBatch {
    decoded(code, datagram).rows.of::<MessageRows>().finish().unwrap()
}

#[test]
fn a_datagram_holds_each_stream_once_and_flattens_to_the_same_rows() {
    let datagram = datagram();
    assert_eq!(datagram.windows(4).filter(|bytes| bytes == b"zone").count(), 2);
    let flat = Reader::new(&datagram).unwrap().flatten().unwrap();
    assert_eq!(rows(CODE, &datagram), rows(Wire::CODE, &flat));
    // A wire datagram's first description is that of its header.
    assert_eq!(Streams::describe(&datagram).unwrap(), Wire::describe(&flat).unwrap()[1..]);
    assert_eq!(Streams::count(&datagram), 30);
    assert_eq!(decoded(Wire::CODE, &datagram).counts.facts, 0, "streams are refused under the code that sockets use");
}

#[test]
fn a_truncated_datagram_is_refused_and_a_damaged_one_is_still_counted() {
    let datagram = datagram();
    for at in 0..datagram.len() {
        assert_eq!(decoded(CODE, &datagram[..at]).counts.facts, 0);
        let mut changed = datagram.clone();
        changed[at] ^= 0x41;
        assert!(decoded(CODE, &changed).counts.received > 0, "a change at {at}");
    }
}

/// Privacy rules that mask the pod `b`, and drop message 4, which belongs to the pod `a`.
#[derive(Default)]
struct Rules {
    /// How often the rules were shown the label of the pod `a`.
    pod_a_visits: Cell<usize>,
}

impl Redactor for Rules {
    fn message(&self, message: &mut Message) -> Result<(), &'static str> {
        for (_, value) in &mut message.fields {
            if value == "a" {
                self.pod_a_visits.set(self.pod_a_visits.get() + 1);
            }
            *value = value.replace('b', "*");
        }
        if message.payload == "4" { Err(crate::DROPPED) } else { Ok(()) }
    }

    fn tags(&self, _: crate::SeriesInfo<'_>, _: &mut Vec<(String, String)>) {}

    fn may_drop(&self, _: &str, _: &str) -> bool {
        false
    }

    fn may_change_field(&self, _: &str, value: &str) -> bool {
        self.pod_a_visits.update(|visits| visits + usize::from(value == "a"));
        value == "b" || value == "4"
    }

    fn may_change_token(&self, _: &str) -> bool {
        false
    }
}

#[test]
fn rules_apply_to_streams_and_check_an_unchanged_stream_only_once() {
    let datagram = datagram();
    let rules = Rules::default();
    let redacted = Streams::redact(&datagram, &rules);
    assert_eq!(rules.pod_a_visits.get(), 2, "the stream is checked once alone, and once with the dropped message");
    let expected = Wire::redact(&Reader::new(&datagram).unwrap().flatten().unwrap(), &rules);
    assert_eq!(redacted.rejected, expected.rejected);
    let kept = redacted.datagram.unwrap();
    assert_eq!(rows(CODE, &kept), rows(Wire::CODE, &expected.datagram.unwrap()));
    let streams = Reader::new(&kept).unwrap().streams;
    assert_eq!(streams[1..], [[("pod", "a"), ("zone", "z")], [("pod", "*"), ("zone", "z")]]);
}
