//! Tests of the registry functions, such as `decode`, `count` and `redact`, which pass a datagram to its format.
//!
//! The code `METLOG` covers two formats: the binary wire format and Metlog JSON. `counts.facts` is the number of
//! accepted messages and metric values.
use super::*;
use crate::decoded::REJECTS_MAX;
use crate::sample::Sample;
use metlog_model::rows::MessageRows;
use metlog_wire::Message;
use metlog_wire::v1::{Draft, Encoder, Header};

const METLOG: u8 = 2;
const STATSD: u8 = 3;

/// The first datagram of a record.
const FIRST: Entry = Entry { index: 0, received_at: 7 };

/// Stands in for the listener's state, and records the calls that it gets. Refuses metrics whose names start with `no`,
/// and calls a datagram a duplicate if its sequence number was seen before.
#[derive(Default)]
struct Recorder {
    /// The sequence number of each wire datagram.
    sequences: Vec<u64>,
    /// The next sequence number that each heartbeat announced.
    heartbeats: Vec<u64>,
    /// Each accepted metric value, as `name#tags`.
    added: Vec<String>,
    lines: u64,
    bad_lines: u64,
}

impl InOrder for Recorder {
    fn sender(&mut self, header: &Header<'_>, _: i64) -> Verdict {
        let again = self.sequences.contains(&header.sequence);
        self.sequences.push(header.sequence);
        if again { Verdict::Duplicate } else { Verdict::New }
    }

    fn heartbeat(&mut self, _: &Header<'_>, heartbeat: &metlog_wire::v1::Heartbeat, _: i64) {
        self.heartbeats.push(heartbeat.next);
    }
    fn add(&mut self, sample: &Sample<'_>) -> Result<(), &'static str> {
        let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
        if sample.name.starts_with(b"no") {
            return Err("too_many_series");
        }
        self.added.push(format!("{}#{}", text(sample.name), text(sample.tags)));
        Ok(())
    }

    fn packet(&mut self, lines: u64) {
        self.lines += lines;
    }

    fn bad_line(&mut self) {
        self.bad_lines += 1;
    }
}

/// An encoder for unsigned wire datagrams.
fn new_encoder() -> Encoder {
    let capacity = 1_432;
    let sender = 9;
    let pid = 1;
    Encoder::new(capacity, sender, pid, "h", "l", None)
}

/// A wire datagram with two messages, each with the field `email`.
fn wire_datagram(sequence: u64) -> Vec<u8> {
    let now = 5;
    let dropped = 0;
    let mut encoder = new_encoder();
    for n in 0..2 {
        let draft = Draft { timestamp: now + n, r#type: "t", payload: "p", ..Draft::default() };
        encoder.push(now, &draft, ["token"].into_iter(), [("email", "jo")].into_iter()).unwrap();
    }
    encoder.finish(sequence, dropped).to_vec()
}

/// Runs one record through all three phases of decoding: `enter`, `decode` and `settle`.
fn run(code: u8, datagrams: &[&[u8]], scratch: &mut Scratch, recorder: &mut Recorder, out: &mut Decoded) {
    scratch.begin();
    let at = |index| Entry { index, received_at: 7 };
    for (index, datagram) in datagrams.iter().enumerate() {
        enter(code, datagram, at(index), scratch, recorder, out);
    }
    for (index, datagram) in datagrams.iter().enumerate() {
        decode(code, datagram, at(index), scratch, out);
    }
    out.settle(recorder, at(0));
}

#[test]
fn journal_codes_are_stable_and_socket_keys_are_unique_and_in_bind_order() {
    assert_eq!((name(METLOG), name(STATSD)), (Some("metlog"), Some("statsd")));
    assert_eq!((name(1), name(4)), (None, None), "these codes are for the journal's own records");
    for (format, code) in all() {
        assert!(matches!(code, METLOG | STATSD) || code >= CODE_FIRST_NEW, "{format}");
    }
    for socket in sockets() {
        assert!(name(socket.code).is_some(), "{}", socket.key);
        assert_eq!(sockets().iter().filter(|other| other.key == socket.key).count(), 1, "{}", socket.key);
    }
    let keys: Vec<&str> = sockets().iter().map(|socket| socket.key).filter(|key| *key != "toy").collect();
    assert_eq!(
        keys,
        [
            "metlog",
            "statsd",
            "jaeger_compact",
            "jaeger_binary",
            "syslog",
            "metlog_unix",
            "statsd_unix",
            "oslo_metrics_unix",
            "syslog_unix",
            "statsd_tcp",
            "syslog_tcp",
            "statsd_unix_stream"
        ]
    );
}

#[test]
fn formats_share_a_record_and_each_datagram_keeps_its_verdict() {
    let first = wire_datagram(0);
    let second = wire_datagram(1);
    let json = b"{\"type\":\"a\"}\n{\"type\":\"b\"}\n{bad";
    let unknown_wire_version = [0xF5, b'M', b'L', 9];
    let datagrams: [&[u8]; 7] = [json, &first, b"neither", &second, &first, b"", &unknown_wire_version];
    let mut scratch = Scratch::default();
    let mut recorder = Recorder::default();
    let mut out = Decoded::default();
    run(METLOG, &datagrams, &mut scratch, &mut recorder, &mut out);
    assert_eq!(recorder.sequences, [0, 1, 0]);
    assert_eq!(out.rows.of::<MessageRows>().len(), 2 + 2 + 2, "two messages each from `json`, `first` and `second`");
    assert_eq!((out.counts.received, out.counts.facts, out.counts.datagrams), (12, 6, 7));
    let rejected = [("not_json", 1), ("not_metlog", 1), ("duplicate", 2), ("empty", 1), ("unknown_version", 1)];
    assert_eq!(out.counts.rejected, rejected);
    let indices: Vec<usize> = out.rejects.iter().map(|reject| reject.index).collect();
    assert_eq!(indices, [0, 2, 4, 5, 6]);
    assert_eq!((out.rejects[0].bytes.as_slice(), out.rejects[1].bytes.as_slice()), (&b"{bad"[..], &b"neither"[..]));
    // Index 4 was a duplicate in this record. That verdict must not apply to index 4 of the next record.
    scratch.begin();
    decode(METLOG, &first, Entry { index: 4, received_at: 7 }, &mut scratch, &mut out);
    assert_eq!(out.counts.facts, 8);
}

#[test]
fn statsd_values_are_aggregated_and_events_become_rows() {
    let mut scratch = Scratch::default();
    let mut recorder = Recorder::default();
    let mut out = Decoded::default();
    // Two values, a malformed line, a value that the recorder refuses, an event, and an event with a negative time.
    let lines = b"a:1:2|c|#x:y\nbad\nno:1|c\n_e{1,1}:t|x\n_e{1,1}:t|x|d:-5";
    run(STATSD, &[lines, b"\n"], &mut scratch, &mut recorder, &mut out);
    assert_eq!(recorder.added, ["a#x:y", "a#x:y"]);
    assert_eq!((recorder.lines, recorder.bad_lines), (5, 3));
    assert_eq!((out.counts.received, out.counts.facts, out.counts.datagrams), (7, 3, 2));
    let rejected = [("no_value", 1), ("too_many_series", 1), ("bad_event", 1), ("empty", 1)];
    assert_eq!(out.counts.rejected, rejected);
    assert_eq!(out.rows.of::<MessageRows>().len(), 1);
}

#[test]
fn json_counters_and_timers_are_aggregated_only_when_settled() {
    let mut scratch = Scratch::default();
    let mut recorder = Recorder::default();
    let mut out = Decoded::default();
    let json = br#"{"type":"counter","logger":"l","metlog_hostname":"h","payload":"2",
        "fields":{"name":"n","page":"a,b","other":"x"}}
        {"type":"timer","payload":"1","fields":{"name":"no"}}
        {"type":"timer","payload":"1"}"#;
    decode(METLOG, json, FIRST, &mut scratch, &mut out);
    assert_eq!((out.samples.len(), out.counts.facts), (2, 0));
    out.settle(&mut recorder, FIRST);
    assert_eq!((recorder.added.as_slice(), out.counts.facts), (&["l.n#".to_owned()][..], 1));
    assert_eq!(out.counts.rejected, [("json_no_name", 1), ("too_many_series", 1)]);
    // Only the fields that `json_tags` lists become tags.
    scratch.options.json_tags = vec!["page".into(), "hostname".into(), "absent".into()];
    run(METLOG, &[json], &mut scratch, &mut recorder, &mut out);
    assert_eq!(recorder.added[1], "l.n#page:a_b,hostname:h");
}

#[test]
fn the_sample_of_refused_input_is_bounded() {
    let mut out = Decoded::default();
    let long = [b'x'; 10 * REJECT_BYTES_MAX];
    for _ in 0..10 * REJECTS_MAX {
        decode(METLOG, &long, FIRST, &mut Scratch::default(), &mut out);
    }
    assert_eq!(out.counts.rejected, [("not_metlog", 10 * REJECTS_MAX as u64)]);
    assert_eq!(out.rejects.len(), REJECTS_MAX);
    assert!(out.rejects.iter().all(|reject| reject.bytes.len() == REJECT_BYTES_MAX));
}

#[test]
fn messages_are_counted_without_being_decoded() {
    for (code, datagram, expected) in [
        (METLOG, &wire_datagram(0)[..], 2),
        (METLOG, b"{\"type\":\"a\"}\n{}\n", 2),
        (METLOG, b"a\nb", 1),
        (METLOG, b"", 1),
        (STATSD, b"a:1:2|ms\n\nbad", 3),
        (STATSD, b"", 1),
    ] {
        assert_eq!(count(code, datagram), expected, "{datagram:?}");
    }
}

/// A wire datagram without messages, signed with this key.
fn signed(key: SigningKey) -> Vec<u8> {
    let capacity = 512;
    let sender = 1;
    let pid = 1;
    let sequence = 0;
    let dropped = 0;
    Encoder::new(capacity, sender, pid, "h", "l", Some(key)).finish(sequence, dropped).to_vec()
}

#[test]
fn metlog_datagrams_need_a_valid_signature_and_statsd_needs_none() {
    let key = SigningKey { id: "k".into(), secret: b"s".to_vec() };
    let other = SigningKey { id: "other".into(), ..key.clone() };
    let wrong = SigningKey { secret: b"wrong".to_vec(), ..key.clone() };
    for (code, datagram, expected) in [
        (METLOG, signed(key.clone()), Ok(())),
        (METLOG, signed(other), Err("unknown_key")),
        (METLOG, signed(wrong), Err("bad_signature")),
        (METLOG, wire_datagram(0), Err("unsigned")),
        (METLOG, b"{}".to_vec(), Err("unsigned")),
        (METLOG, b"hello".to_vec(), Err("not_metlog")),
        (STATSD, b"a:1|c".to_vec(), Ok(())),
    ] {
        assert_eq!(verify(code, &datagram, std::slice::from_ref(&key)), expected, "{datagram:?}");
    }
}

/// Hides fields and tags called `email`, and drops messages of the type `secret`.
struct Hide;

impl Redactor for Hide {
    fn message(&self, message: &mut Message) -> Result<(), &'static str> {
        self.tags(crate::SeriesInfo::default(), &mut message.fields);
        if message.r#type == "secret" { Err(DROPPED) } else { Ok(()) }
    }

    fn tags(&self, _: crate::SeriesInfo<'_>, tags: &mut Vec<(String, String)>) {
        for (_, value) in tags.iter_mut().filter(|(key, _)| key == "email") {
            *value = "hidden".into();
        }
    }
}

#[test]
fn every_format_hands_its_fields_to_the_rules() {
    let json = br#"{"type":"a","timestamp":"2012-07-18T22:01:01Z","fields":{"email":"jo"}}
        {"type":"secret"}"#;
    let lines = b"a:-1.5|g|@0.5|#email:jo,z:1\nbad\n_e{1,2}:t|xy|d:10";
    // Redaction refuses the JSON message of type `secret`, and the statsd line `bad`.
    for (code, datagram, refusals) in [(METLOG, &wire_datagram(3)[..], 0), (METLOG, json, 1), (STATSD, lines, 1)] {
        let Redacted { datagram: kept, moved, rejected } = redact(code, datagram, &Hide);
        let kept = kept.unwrap();
        let text = String::from_utf8_lossy(&kept).into_owned();
        assert!(text.contains("hidden") && !text.contains("jo"), "{text}");
        let mut recorder = Recorder::default();
        let mut out = Decoded::default();
        run(code, &[&kept], &mut Scratch::default(), &mut recorder, &mut out);
        assert!(out.counts.rejected.is_empty());
        assert_eq!(rejected.len(), refusals, "{rejected:?}");
        // `moved` holds what redaction converted to another format: here the statsd event, as Metlog JSON.
        for (code, message) in &moved {
            run(*code, &[message], &mut Scratch::default(), &mut recorder, &mut out);
        }
        assert!(out.counts.facts > moved.len() as u64, "the kept datagram has messages or values too");
        assert_eq!(out.counts.received, out.counts.facts, "everything that redaction kept is accepted");
    }
    let refused =
        [(METLOG, &b"\xF5MLxxxx"[..]), (METLOG, b""), (METLOG, b"hello"), (METLOG, b"{\"type\":"), (STATSD, b"")];
    for (code, bytes) in refused {
        let redacted = redact(code, bytes, &Hide);
        assert!(redacted.datagram.is_none() && redacted.rejected.len() == 1, "{bytes:?}");
    }
}

#[test]
fn a_datagram_without_a_code_is_described_by_the_first_format_that_can_read_it() {
    // There is a description for each message or value, each refusal, and a wire datagram's header.
    let described = |bytes: &[u8]| describe_any(bytes).map(|values| values.len());
    assert_eq!(described(&wire_datagram(0)), Ok(3));
    assert_eq!(described(b"{\"type\":\"a\"}\n{bad"), Ok(2));
    assert_eq!(described(b"a:1:2|ms\nbad"), Ok(3));
    for bytes in [&b"neither"[..], b"", b"\n\n"] {
        assert!(described(bytes).is_err(), "{bytes:?}");
    }
    let lines = describe(STATSD, b"a b:1|c|@0.5|#y:2,x\r\nwho:7a|s\ndepth:-3|g").unwrap();
    assert_eq!((&lines[0]["statsd"], &lines[0]["name"]), (&"a b:1|c|@0.5|#y:2,x".into(), &"a_b".into()));
    assert_eq!(lines[0]["tags"], serde_json::json!({"x": "true", "y": "2"}));
    assert_eq!((&lines[1]["value"], &lines[2]["delta"]), (&"7a".into(), &true.into()));
}

#[cfg(feature = "toy")]
#[test]
fn the_toy_format_has_its_own_code_and_fills_its_own_table() {
    let code = CODE_FIRST_NEW;
    let mut out = Decoded::default();
    run(code, &[b"a=1;x;\nb=\nbad", b"none"], &mut Scratch::default(), &mut Recorder::default(), &mut out);
    assert_eq!((out.counts.facts, out.counts.datagrams), (2, 2));
    assert_eq!(out.counts.rejected, [("toy_bad_line", 1), ("not_metlog", 1)]);
    let batch = out.rows.batches().unwrap()[metlog_model::table::Table::Toy].take().unwrap();
    assert_eq!(batch.num_rows(), 2);
    assert_eq!(describe_any(b"a=1").map(|values| values.len()), Ok(1));
}

#[test]
fn a_heartbeat_is_recorded_and_does_not_count_as_a_message() {
    let now = 5;
    let next_sequence = 300;
    let dropped = 2;
    let heartbeat = new_encoder().heartbeat(now, next_sequence, dropped);
    let mut scratch = Scratch::default();
    let mut recorder = Recorder::default();
    let mut out = Decoded::default();
    run(METLOG, &[&heartbeat, &wire_datagram(0)], &mut scratch, &mut recorder, &mut out);
    assert_eq!((recorder.heartbeats, recorder.sequences), (vec![next_sequence], vec![0]));
    assert_eq!((out.counts.received, out.counts.facts, out.counts.rejected), (2, 2, vec![]));
}
