//! Tests of Zipkin's decoder: the rows that a list of spans gives in JSON, Thrift and protobuf, and the input that is
//! refused. `counts.facts` is the number of accepted spans.
//!
//! Version 1 of Zipkin's model marks times with annotations: `cs` and `cr` (client send and receive), `sr` and `ss`
//! (server receive and send), `wr` and `mr` (wire and message receive). The tag `sa` gives the server's address.
use super::*;
use crate::thrift::write::{Writer, code};
use crate::{Decoded, Entry, Format};
use metlog_model::span::SpanRows;
use metlog_model::span::read::Spans;
use proptest::prelude::*;

const AT: Entry = Entry { index: 0, received_at: 1_700_000_001_000_000 };

fn decode(list: &[u8]) -> Decoded {
    let mut out = Decoded::default();
    crate::decode(CODE, list, AT, &mut crate::Scratch::default(), &mut out);
    out
}

fn spans(out: &mut Decoded) -> Spans {
    Spans::new(&out.rows.of::<SpanRows>().finish().unwrap()).unwrap()
}

#[test]
fn a_v2_span_in_json_keeps_all_its_parts() {
    let list =
        br#"[{"traceId":"5982fe77008310cc80f1da5e10147517","parentId":"90394f6bcffb5d13","id":"67fae42571535f60",
        "kind":"SERVER","name":"/m/n/2.6.1","timestamp":1516781775726000,"duration":26000,
        "localEndpoint":{"serviceName":"apm","ipv4":"10.0.0.1","port":80},
        "remoteEndpoint":{"serviceName":"front","ipv6":"2001:db8::c001"},
        "annotations":[{"timestamp":1516781775727000,"value":"wait"}],
        "tags":{"http.path":"/a","error":"boom","http.path":"/b"},"shared":true,"debug":true}]"#;
    let mut out = decode(list);
    assert_eq!((out.counts.facts, &out.counts.rejected), (1, &vec![]));
    let spans = spans(&mut out);
    let span = spans.get(0);
    assert_eq!((span.trace_id(), span.span_id()), ("5982fe77008310cc80f1da5e10147517", "67fae42571535f60"));
    assert_eq!((span.parent_span_id(), span.service()), ("90394f6bcffb5d13", "apm"));
    assert_eq!((span.kind().word(), span.status().word(), span.status_message()), ("server", "error", "boom"));
    assert_eq!((span.start_unix_nanos(), span.duration_nanos()), (1_516_781_775_726_000_000, Some(26_000_000)));
    let attributes: Vec<_> = span.attributes().map(|attribute| (attribute.key, attribute.text)).collect();
    let tags = [("http.path", "/a"), ("error", "boom"), ("http.path", "/b")];
    assert_eq!(attributes[..3], tags, "tags keep their order and their repeated keys");
    assert_eq!(attributes[3..], [("peer.service", "front"), ("net.peer.ip", "2001:db8::c001")]);
    let extras: Vec<_> = span.extras().collect();
    assert_eq!(
        extras,
        [
            ("zipkin.remote", r#"{"ipv6":"2001:db8::c001","serviceName":"front"}"#),
            ("zipkin.tags", "3"),
            ("zipkin.debug", "true"),
            ("zipkin.shared", "true"),
            ("zipkin.local", r#"{"ipv4":"10.0.0.1","port":80,"serviceName":"apm"}"#),
        ]
    );
    assert_eq!(
        span.events().map(|event| (event.name, event.unix_nanos)).collect::<Vec<_>>(),
        [("wait", 1_516_781_775_727_000_000)]
    );
}

#[test]
fn missing_parts_get_defaults_and_invalid_spans_are_refused_individually() {
    // The first two spans are valid. Then come a trace id that is not hexadecimal, a trace id of zeros, a number, a
    // span id that is too long, and a negative timestamp.
    let list = concat!(
        r#"[{"traceId":"1","id":"2"}, {"traceId":"1","id":"3","parentId":null,"tags":null,"duration":0},
        {"traceId":"x","id":"4"}, {"id":"5","traceId":"00000000000000000000000000000000"}, 7, "#,
        r#"{"traceId":"1","id":"12345678901234567"},
        {"traceId":"1","id":"6","timestamp":-1}]"#,
    );
    let mut out = decode(list.as_bytes());
    assert_eq!(out.counts.facts, 2);
    let mut rejected = out.counts.rejected.clone();
    rejected.sort_unstable();
    let expected =
        [("no_trace_id", 1), ("zipkin_bad_span_id", 1), ("zipkin_bad_trace_id", 1), ("zipkin_not_a_span", 2)];
    assert_eq!(rejected, expected);
    let spans = spans(&mut out);
    let span = spans.get(0);
    assert_eq!((span.start_unix_nanos(), span.duration_nanos()), (1_700_000_001_000_000_000, None));
    assert_eq!(span.extra("zipkin.timestamp"), Some("absent"));
    assert_eq!(decode(b"[{]").counts.rejected, [("zipkin_not_json", 1)]);
    assert_eq!(decode(b"{}").counts.rejected, [("not_metlog", 1)]);
}

/// A v1 span with both sides of a call from `front` to `back`.
const V1: &[u8] = br#"[{"traceId":"1","id":"2","name":"get","annotations":[
    {"timestamp":100,"value":"cs","endpoint":{"serviceName":"front","ipv4":"10.0.0.1"}},
    {"timestamp":110,"value":"sr","endpoint":{"serviceName":"back","ipv4":"10.0.0.2"}},
    {"timestamp":115,"value":"cache","endpoint":{"serviceName":"back","ipv4":"10.0.0.2"}},
    {"timestamp":120,"value":"ss","endpoint":{"serviceName":"back","ipv4":"10.0.0.2"}},
    {"timestamp":130,"value":"cr","endpoint":{"serviceName":"front","ipv4":"10.0.0.1"}}],
    "binaryAnnotations":[{"key":"http.path","value":"/x","endpoint":{"serviceName":"front","ipv4":"10.0.0.1"}},
    {"key":"sa","value":true,"endpoint":{"serviceName":"back","port":80}}]}]"#;

#[test]
fn both_sides_of_a_v1_span_are_two_spans() {
    let mut out = decode(V1);
    assert_eq!(out.counts.facts, 2);
    let spans = spans(&mut out);
    let rows: Vec<_> = spans
        .iter()
        .map(|span| (span.service(), span.kind().word(), span.start_unix_nanos(), span.duration_nanos()))
        .collect();
    assert_eq!(rows, [("front", "client", 100_000, Some(30_000)), ("back", "server", 110_000, Some(10_000))]);
    let [client, server] = [0, 1].map(|at| spans.get(at));
    assert_eq!(
        (client.attributes().text("http.path"), client.attributes().text("peer.service")),
        (Some("/x"), Some("back"))
    );
    assert_eq!((server.extra("zipkin.shared"), client.extra("zipkin.shared")), (Some("true"), None));
    assert_eq!(server.events().map(|event| event.name).collect::<Vec<_>>(), ["cache"]);
}

#[test]
fn a_v1_consumer_span_lasts_from_wire_receive_to_message_receive() {
    let mut out = decode(
        br#"[{"traceId":"1","id":"2","annotations":[
            {"timestamp":10,"value":"wr","endpoint":{"serviceName":"mail"}},
            {"timestamp":50,"value":"mr","endpoint":{"serviceName":"mail"}}]},
            {"traceId":"1","id":"3","annotations":[{"timestamp":70,"value":"mr","endpoint":{"serviceName":"mail"}}]}]"#,
    );
    let spans = spans(&mut out);
    let rows: Vec<_> =
        spans.iter().map(|span| (span.kind().word(), span.start_unix_nanos(), span.duration_nanos())).collect();
    assert_eq!(rows, [("consumer", 10_000, Some(40_000)), ("consumer", 70_000, None)]);
}

/// Numbers from `zipkinCore.thrift`. A field is named `STRUCT_FIELD`.
mod v1_idl {
    pub(crate) const SPAN_TRACE_ID_LOW: i16 = 1;
    pub(crate) const SPAN_NAME: i16 = 3;
    pub(crate) const SPAN_ID: i16 = 4;
    pub(crate) const SPAN_PARENT_ID: i16 = 5;
    pub(crate) const SPAN_ANNOTATIONS: i16 = 6;
    pub(crate) const SPAN_BINARY_ANNOTATIONS: i16 = 8;
    pub(crate) const SPAN_DEBUG: i16 = 9;
    pub(crate) const SPAN_TRACE_ID_HIGH: i16 = 12;
    pub(crate) const ANNOTATION_TIMESTAMP: i16 = 1;
    pub(crate) const ANNOTATION_VALUE: i16 = 2;
    pub(crate) const ANNOTATION_ENDPOINT: i16 = 3;
    pub(crate) const BINARY_KEY: i16 = 1;
    pub(crate) const BINARY_VALUE: i16 = 2;
    pub(crate) const BINARY_TYPE: i16 = 3;
    pub(crate) const ENDPOINT_IPV4: i16 = 1;
    pub(crate) const ENDPOINT_PORT: i16 = 2;
    pub(crate) const ENDPOINT_SERVICE_NAME: i16 = 3;
    /// The value of `BINARY_TYPE` for a 64-bit integer.
    pub(crate) const TYPE_I64: i32 = 4;
}

/// Thrift's type code for `i16`, which the module `code` lacks.
const I16_CODE: u8 = 6;

/// Writes an annotation from the service `back` at 127.0.0.1:80.
fn write_annotation(writer: &mut Writer, micros: i64, value: &[u8]) {
    writer.field(code::I64, v1_idl::ANNOTATION_TIMESTAMP).i64(micros);
    writer.field(code::BYTES, v1_idl::ANNOTATION_VALUE).string(value);
    writer.field(code::STRUCT, v1_idl::ANNOTATION_ENDPOINT);
    writer.field(code::I32, v1_idl::ENDPOINT_IPV4).i32(0x7f00_0001);
    writer.field(I16_CODE, v1_idl::ENDPOINT_PORT).raw(&80u16.to_be_bytes());
    writer.field(code::BYTES, v1_idl::ENDPOINT_SERVICE_NAME).string(b"back");
    // End the endpoint and the annotation.
    writer.stop().stop();
}

/// A Thrift list of v1 spans, each with a server's annotations and a numeric tag.
fn thrift_list(spans: usize) -> Vec<u8> {
    let mut writer = Writer::default();
    writer.list(code::STRUCT, spans);
    for nth in 0..spans as i64 {
        writer.field(code::I64, v1_idl::SPAN_TRACE_ID_LOW).i64(-1);
        writer.field(code::BYTES, v1_idl::SPAN_NAME).string(b"get");
        writer.field(code::I64, v1_idl::SPAN_ID).i64(nth + 1);
        writer.field(code::I64, v1_idl::SPAN_PARENT_ID).i64(9);
        writer.field(code::LIST, v1_idl::SPAN_ANNOTATIONS).list(code::STRUCT, 2);
        write_annotation(&mut writer, 1_000, b"sr");
        write_annotation(&mut writer, 3_000, b"ss");
        writer.field(code::LIST, v1_idl::SPAN_BINARY_ANNOTATIONS).list(code::STRUCT, 1);
        writer.field(code::BYTES, v1_idl::BINARY_KEY).string(b"size");
        writer.field(code::BYTES, v1_idl::BINARY_VALUE).string(&(-7i64).to_be_bytes());
        writer.field(code::I32, v1_idl::BINARY_TYPE).i32(v1_idl::TYPE_I64).stop();
        writer.field(code::BOOL, v1_idl::SPAN_DEBUG).byte(1);
        writer.field(code::I64, v1_idl::SPAN_TRACE_ID_HIGH).i64(2).stop();
    }
    writer.bytes
}

#[test]
fn v1_spans_in_thrift_become_rows() {
    let mut out = decode(&thrift_list(1));
    assert_eq!((out.counts.facts, &out.counts.rejected), (1, &vec![]));
    let all = spans(&mut out);
    let span = all.get(0);
    assert_eq!((span.trace_id(), span.parent_span_id()), ("0000000000000002ffffffffffffffff", "0000000000000009"));
    assert_eq!((span.service(), span.kind().word(), span.start_unix_nanos()), ("back", "server", 1_000_000));
    assert_eq!((span.duration_nanos(), span.attributes().text("size")), (Some(2_000_000), Some("-7")));
    assert_eq!(span.extra("zipkin.local"), Some(r#"{"ipv4":"127.0.0.1","port":80,"serviceName":"back"}"#));
    let list = thrift_list(1_000);
    let empty_list = [code::STRUCT, 0, 0, 0, 0];
    assert!(request::is_thrift(&list) && request::is_thrift(&empty_list));
    assert_eq!(decode(&list).counts.facts, 1_000);
    let list_of_one_string = [code::BYTES, 0, 0, 0, 1, 0, 0, 0, 0];
    assert!(!request::is_thrift(&list[..list.len() - 1]) && !request::is_thrift(&list_of_one_string));
}

/// Numbers from `zipkin.proto`. A field is named `MESSAGE_FIELD`.
mod v2_idl {
    pub(crate) const LIST_SPANS: u8 = 1;
    pub(crate) const SPAN_TRACE_ID: u8 = 1;
    pub(crate) const SPAN_ID: u8 = 3;
    pub(crate) const SPAN_KIND: u8 = 4;
    pub(crate) const SPAN_NAME: u8 = 5;
    pub(crate) const SPAN_TIMESTAMP: u8 = 6;
    pub(crate) const SPAN_DURATION: u8 = 7;
    pub(crate) const SPAN_LOCAL_ENDPOINT: u8 = 8;
    pub(crate) const SPAN_ANNOTATIONS: u8 = 10;
    pub(crate) const SPAN_TAGS: u8 = 11;
    pub(crate) const SPAN_SHARED: u8 = 13;
    pub(crate) const ENDPOINT_SERVICE_NAME: u8 = 1;
    pub(crate) const ENDPOINT_IPV4: u8 = 2;
    pub(crate) const ANNOTATION_TIMESTAMP: u8 = 1;
    pub(crate) const ANNOTATION_VALUE: u8 = 2;
    pub(crate) const TAG_KEY: u8 = 1;
    pub(crate) const TAG_VALUE: u8 = 2;
    /// The value of `SPAN_KIND` for a client.
    pub(crate) const KIND_CLIENT: u8 = 1;
}

/// A length-delimited protobuf field (wire type 2) with fewer than 128 bytes.
fn field(number: u8, bytes: &[u8]) -> Vec<u8> {
    let mut encoded = vec![number << 3 | 2, bytes.len() as u8];
    encoded.extend_from_slice(bytes);
    encoded
}

/// A protobuf field with an integer below 128 (wire type 0).
fn integer_field(number: u8, value: u8) -> Vec<u8> {
    vec![number << 3, value]
}

/// A protobuf field with an eight-byte integer (wire type 1).
fn fixed64_field(number: u8, value: u64) -> Vec<u8> {
    let mut encoded = vec![number << 3 | 1];
    encoded.extend_from_slice(&value.to_le_bytes());
    encoded
}

#[test]
fn v2_spans_in_protobuf_become_rows() {
    let endpoint = [field(v2_idl::ENDPOINT_SERVICE_NAME, b"front"), field(v2_idl::ENDPOINT_IPV4, &[10, 0, 0, 1])];
    let annotation = [fixed64_field(v2_idl::ANNOTATION_TIMESTAMP, 1_001), field(v2_idl::ANNOTATION_VALUE, b"retry")];
    let tag = [field(v2_idl::TAG_KEY, b"k"), field(v2_idl::TAG_VALUE, b"v")];
    let span = [
        field(v2_idl::SPAN_TRACE_ID, &5_u64.to_be_bytes()),
        field(v2_idl::SPAN_ID, &6_u64.to_be_bytes()),
        integer_field(v2_idl::SPAN_KIND, v2_idl::KIND_CLIENT),
        field(v2_idl::SPAN_NAME, b"get"),
        fixed64_field(v2_idl::SPAN_TIMESTAMP, 1_000),
        integer_field(v2_idl::SPAN_DURATION, 20),
        field(v2_idl::SPAN_LOCAL_ENDPOINT, &endpoint.concat()),
        field(v2_idl::SPAN_ANNOTATIONS, &annotation.concat()),
        field(v2_idl::SPAN_TAGS, &tag.concat()),
        integer_field(v2_idl::SPAN_SHARED, 1),
    ]
    .concat();
    let list = field(v2_idl::LIST_SPANS, &span).repeat(1_000);
    let truncated_list = b"\x0a\x05";
    assert!(request::is_proto(&list) && !request::is_proto(truncated_list));
    let mut out = decode(&list);
    assert_eq!(out.counts.facts, 1_000);
    let spans = spans(&mut out);
    let span = spans.get(0);
    assert_eq!(
        (span.trace_id(), span.service(), span.kind().word()),
        ("00000000000000000000000000000005", "front", "client")
    );
    assert_eq!((span.start_unix_nanos(), span.duration_nanos()), (1_000_000, Some(20_000)));
    assert_eq!((span.attributes().text("k"), span.extra("zipkin.shared")), (Some("v"), Some("true")));
    let trace_id_too_long = field(v2_idl::LIST_SPANS, &field(v2_idl::SPAN_TRACE_ID, &[0; 17]));
    assert_eq!(decode(&trace_id_too_long).counts.rejected, [("zipkin_bad_protobuf", 1)]);
}

#[test]
fn a_json_request_must_be_a_well_formed_array() {
    for (body, is_valid) in
        [(&b" [] "[..], true), (b"[{\"a\":1}]", true), (b"{}", false), (b"[{]", false), (b"[1", false)]
    {
        assert_eq!(request::check_json(body).is_ok(), is_valid, "{body:?}");
    }
}

proptest! {
    /// Arbitrary bytes after the first byte of each encoding, and valid lists with one changed byte.
    #[test]
    fn arbitrary_and_damaged_lists_are_counted_without_a_panic(
        bytes in prop::collection::vec(any::<u8>(), 0..120),
        position in 0usize..1_000,
        new_byte in any::<u8>(),
    ) {
        let mut damaged_thrift = thrift_list(2);
        let index = position % damaged_thrift.len();
        damaged_thrift[index] = new_byte;
        let mut damaged_json = V1.to_vec();
        let index = position % damaged_json.len();
        damaged_json[index] = new_byte;
        let as_thrift = [b"\x0c", &bytes[..]].concat();
        let as_protobuf = [b"\x0a", &bytes[..]].concat();
        let as_json = [b"[", &bytes[..]].concat();
        for list in [as_thrift, as_protobuf, as_json, damaged_thrift, damaged_json] {
            let mut out = decode(&list);
            let rejected: u64 = out.counts.rejected.iter().map(|(_, count)| count).sum();
            prop_assert_eq!(out.counts.received, out.counts.facts + rejected);
            prop_assert!(out.rows.of::<SpanRows>().finish().is_ok());
            let _ = (Zipkin::count(&list), Zipkin::describe(&list));
            let _ = (request::is_thrift(&list), request::is_proto(&list), request::check_json(&list));
        }
    }
}
