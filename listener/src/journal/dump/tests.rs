//! Tests the JSON with which [`decode`] describes datagrams and the records of a journal segment to an operator.
use super::*;
use crate::journal::record::Builder;

/// The record code of statsd lines.
const STATSD: u8 = 3;

/// The JSON values that describe a datagram or a segment.
fn descriptions(bytes: &[u8]) -> Vec<Value> {
    let mut described = Vec::new();
    decode(bytes, &mut |value| described.push(value)).unwrap();
    described
}

#[test]
fn each_statsd_value_is_described_with_its_line() {
    let described = descriptions(b"a b:1:2|c|@0.5|#y:2,x\r\n\ndepth:-3|g\nwho:7a|s\nt:1.5|ms\nbad");
    let counter = |value: f64| {
        json!({
            "statsd": "a b:1:2|c|@0.5|#y:2,x", "name": "a_b", "kind": "counter", "value": value, "rate": 0.5,
            "tags": {"x": "true", "y": "2"},
        })
    };
    assert_eq!(described[..2], [counter(1.0), counter(2.0)]);
    let gauge = json!({
        "statsd": "depth:-3|g", "name": "depth", "kind": "gauge", "value": -3.0, "rate": 1.0, "tags": {}, "delta": true,
    });
    assert_eq!(described[2], gauge);
    assert_eq!((&described[3]["kind"], &described[3]["value"]), (&json!("set"), &json!("7a")));
    assert_eq!((&described[4]["kind"], &described[4]["value"]), (&json!("timer"), &json!(1.5)));
    assert_eq!(described[5], json!({"statsd": "bad", "refused": "no_value", "bytes": "bad"}));
    assert_eq!(described.len(), 6);
}

#[test]
fn dogstatsd_events_and_service_checks_are_described_as_messages() {
    let described = descriptions(b"_e{1,2}:t|xy|d:10|#k:v\n_sc|redis|2");
    assert_eq!((&described[0]["type"], &described[0]["payload"]), (&json!("event"), &json!("xy")));
    assert_eq!((&described[0]["timestamp"], &described[0]["fields"]["tag.k"]), (&json!(10_000_000), &json!("v")));
    assert_eq!((&described[1]["type"], &described[1]["timestamp"]), (&json!("service_check"), &Value::Null));
    assert_eq!(described[1]["statsd"], "_sc|redis|2");
}

#[test]
fn a_segment_is_described_record_by_record() {
    let mut totals = Totals::default();
    totals.reject("empty", 2);
    let framing = Framing::salted(7);
    let mut lines = Builder::default();
    let mut tally = Builder::default();
    lines.begin(STATSD);
    lines.datagram(b"a:1|c\nbad");
    lines.datagram(b"b:2|c");
    tally.begin(code::COUNTS);
    tally.raw(&serde_json::to_vec(&totals).unwrap());
    // The two records are received at the times 5 and 6.
    let segment = [&framing.head()[..], lines.finish(framing, 5), tally.finish(framing, 6)].concat();
    let described = descriptions(&segment);
    assert_eq!((&described[0]["kind"], &described[0]["received_at"]), (&json!("statsd"), &json!(5)));
    let datagrams = &described[0]["datagrams"];
    assert_eq!((&datagrams[0][0]["name"], &datagrams[0][1]["refused"]), (&json!("a"), &json!("no_value")));
    assert_eq!(datagrams[1][0]["value"], 2.0);
    assert_eq!((&described[1]["kind"], &described[1]["datagrams"]), (&json!("tally"), &json!([])));
    assert_eq!(described[1]["totals"]["received"], 2);
    assert_eq!(described[1]["totals"]["rejected"], json!({"empty": 2}));
}

#[test]
fn bytes_that_are_neither_a_segment_nor_a_datagram_are_refused() {
    for bytes in [&b"neither"[..], b"", b"\n\n"] {
        assert!(decode(bytes, &mut |value| panic!("{value}")).is_err());
    }
}

#[test]
fn a_heartbeat_is_described_with_its_sender() {
    let capacity = 1_432;
    let sender = 9;
    let pid = 1;
    let encoder = metlog_model::wire::v1::Encoder::new(capacity, sender, pid, "h", "l", None);
    let now = 5;
    let next_sequence = 300;
    let dropped = 2;
    let expected = json!({
        "heartbeat_of": "0000000000000009", "next": 300, "opened_at": 5, "dropped": 2, "pid": 1, "hostname": "h",
        "logger": "l", "key_id": null,
    });
    assert_eq!(descriptions(&encoder.heartbeat(now, next_sequence, dropped)), [expected]);
}
