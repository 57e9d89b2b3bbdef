//! Tests of Jaeger's decoder: the rows that Thrift and protobuf batches give, the losses that a client reports, and
//! input that is truncated or claims lengths that it does not have.
//!
//! `counts.facts` is the number of accepted spans.
use super::fields::{batch_field, call_field, process_field, span_field, stats_field, tag_field, tag_type};
use super::*;
use crate::thrift::write::{Writer, call, code};
use crate::{Decoded, Entry, Format, InOrder, Verdict};
use metlog_model::span::read::Spans;
use metlog_model::span::{SpanRows, unhex};
use metlog_wire::v1::{Header, Heartbeat};
use proptest::prelude::*;

/// Two spans from PyPI's jaeger-client 4.8, in the compact protocol.
pub(crate) const COMPACT: &str = "\
    82810009656d697442617463681c1c180473686f70192c1808686f73746e616d6515001802683100180b636c69656e742d75756964150018\
    03752d310000192c16031602160616001809474554202f63617274191c1502161216001610001506168280f28183898506168827196c1809\
    7370616e2e6b696e64150018067365727665720018056572726f72150431001810687474702e7374617475735f636f6465150646e8070018\
    05726174696f150227000000000000e03f00180c73616d706c65722e747970651500180d70726f626162696c697374696300180d73616d70\
    6c65722e706172616d150227000000000000d03f00191c16e887f28183898506192c18056576656e741500180572657472790018016e1506\
    4604000000160316021608160018056368696c64191c150016031602160600150216c881f2818389850616c801000000";
/// The spans of [`COMPACT`], in the binary protocol.
const BINARY: &str = "\
    8001000400000009656d69744261746368000000000c00010c00010b00010000000473686f700f00020c000000020b000100000008686f73\
    746e616d65080002000000000b0003000000026831000b00010000000b636c69656e742d75756964080002000000000b000300000003752d\
    3100000f00020c000000020a0001fffffffffffffffe0a000200000000000000010a000300000000000000030a000400000000000000000b\
    000500000009474554202f636172740f00060c00000001080001000000010a000200000000000000090a000300000000000000000a000400\
    0000000000000800080007000000030a000800060a24181e40010a000900000000000009c40f000a0c000000060b0001000000097370616e\
    2e6b696e64080002000000000b000300000006736572766572000b0001000000056572726f720800020000000202000501000b0001000000\
    10687474702e7374617475735f636f6465080002000000030a000600000000000001f4000b000100000005726174696f0800020000000104\
    00043fe0000000000000000b00010000000c73616d706c65722e74797065080002000000000b00030000000d70726f626162696c69737469\
    63000b00010000000d73616d706c65722e706172616d080002000000010400043fd0000000000000000f000b0c000000010a000100060a24\
    181e41f40f00020c000000020b0001000000056576656e74080002000000000b0003000000057265747279000b0001000000016e08000200\
    0000030a000600000000000000020000000a0001fffffffffffffffe0a000200000000000000010a000300000000000000040a0004000000\
    00000000000b0005000000056368696c640f00060c00000001080001000000000a0002fffffffffffffffe0a000300000000000000010a00\
    04000000000000000300080007000000010a000800060a24181e40640a00090000000000000064000000";

const AT: Entry = Entry { index: 0, received_at: 1_700_000_001_000_000 };

fn decode(datagram: &[u8]) -> Decoded {
    let mut out = Decoded::default();
    crate::decode(CODE, datagram, AT, &mut crate::Scratch::default(), &mut out);
    out
}

fn spans(out: &mut Decoded) -> Spans {
    Spans::new(&out.rows.of::<SpanRows>().finish().unwrap()).unwrap()
}

/// Key and text of each attribute.
fn texts(attributes: metlog_model::span::read::Attributes<'_>) -> Vec<(String, String)> {
    attributes.map(|attribute| (attribute.key.to_owned(), attribute.text.to_owned())).collect()
}

fn pairs(borrowed: &[(&str, &str)]) -> Vec<(String, String)> {
    borrowed.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

#[test]
fn a_real_batch_gives_the_same_rows_in_both_thrift_protocols() {
    for hex in [COMPACT, BINARY] {
        let datagram = unhex(hex).unwrap();
        assert!(Jaeger::recognises(&datagram));
        assert_eq!(Jaeger::count(&datagram), 2);
        let mut out = decode(&datagram);
        assert_eq!((out.counts.facts, &out.counts.rejected), (2, &vec![]));
        let spans = spans(&mut out);
        let [span, child] = [0, 1].map(|at| spans.get(at));
        assert_eq!((span.trace_id(), span.span_id()), ("0000000000000001fffffffffffffffe", "0000000000000003"));
        assert_eq!((span.parent_span_id(), span.service(), span.name()), ("", "shop", "GET /cart"));
        assert_eq!((span.kind().word(), span.status().word(), span.source()), ("server", "error", "jaeger"));
        assert_eq!((span.start_unix_nanos(), span.duration_nanos()), (1_700_000_000_000_001_000, Some(2_500_000)));
        assert_eq!((span.flags(), span.extra("jaeger.flags")), (1, Some("3")));
        assert_eq!(span.sampling_probability(), Some(0.25));
        let tags = [
            ("span.kind", "server"),
            ("error", "true"),
            ("http.status_code", "500"),
            ("ratio", "0.5"),
            ("sampler.type", "probabilistic"),
            ("sampler.param", "0.25"),
        ];
        assert_eq!(texts(span.attributes()), pairs(&tags), "tags keep their order");
        let process = [("service.name", "shop"), ("hostname", "h1"), ("client-uuid", "u-1")];
        assert_eq!(texts(span.resource_attributes()), pairs(&process));
        let event = span.events().next().unwrap();
        assert_eq!((event.name, event.unix_nanos), ("retry", 1_700_000_000_000_500_000));
        assert_eq!(texts(event.attributes), pairs(&[("event", "retry"), ("n", "2")]));
        let link = span.links().next().unwrap();
        assert_eq!((link.trace_id, link.span_id), ("00000000000000000000000000000009", "0000000000000008"));
        assert_eq!(link.attributes.text("opentracing.ref_type"), Some("follows_from"));
        // The child's `CHILD_OF` reference names its parent, and does not become a link.
        assert_eq!((child.parent_span_id(), child.links().len()), ("0000000000000003", 0));
    }
}

/// Starts an `emitBatch` call in the binary protocol. The batch's fields come next.
fn begin_batch() -> Writer {
    let call_id = 0;
    let is_strict = true;
    let mut writer = Writer::default();
    writer.call(b"emitBatch", call::ONE_WAY, call_id, is_strict).field(code::STRUCT, call_field::ARGUMENT);
    writer
}

/// A batch of minimal spans with the sequence number `number`. Its client reports 5 + 6 dropped spans.
pub(crate) fn numbered(number: i64, spans: usize) -> Vec<u8> {
    // The real clients' examples lack these fields, so the test takes their IDs from `jaeger.thrift`, not the decoder.
    const SEQUENCE_NUMBER: i16 = 3;
    const CLIENT_STATS: i16 = 4;
    const TOO_LARGE_DROPPED_SPANS: i16 = 2;
    let mut writer = begin_batch();
    writer.field(code::STRUCT, batch_field::PROCESS);
    writer.field(code::BYTES, process_field::SERVICE_NAME).string(b"shop");
    writer.field(code::LIST, process_field::TAGS).list(code::STRUCT, 1);
    writer.field(code::BYTES, tag_field::KEY).string(b"client-uuid");
    writer.field(code::I32, tag_field::TYPE).i32(tag_type::STRING);
    writer.field(code::BYTES, tag_field::STRING).string(b"u-1");
    // End the tag and the process.
    writer.stop().stop();
    writer.field(code::LIST, batch_field::SPANS).list(code::STRUCT, spans);
    for nth in 0..spans as i64 {
        writer.field(code::I64, span_field::TRACE_ID_LOW).i64(1);
        writer.field(code::I64, span_field::SPAN_ID).i64(nth + 1);
        writer.field(code::I64, span_field::START_TIME).i64(1_000_000).stop();
    }
    writer.field(code::I64, SEQUENCE_NUMBER).i64(number);
    writer.field(code::STRUCT, CLIENT_STATS);
    writer.field(code::I64, stats_field::FULL_QUEUE_DROPPED_SPANS).i64(5);
    writer.field(code::I64, TOO_LARGE_DROPPED_SPANS).i64(6);
    // End the statistics, the batch and the call's arguments.
    writer.stop().stop().stop();
    writer.bytes
}

/// What the decoder tells the listener about the sender of one batch.
#[derive(Debug, PartialEq)]
pub(crate) struct SenderReport {
    sender: u64,
    sequence: u64,
    dropped: u64,
    service: String,
}

/// Stands in for the listener: records each report, and calls every batch a duplicate.
#[derive(Default)]
struct Recorder {
    reports: Vec<SenderReport>,
}

impl InOrder for Recorder {
    fn sender(&mut self, header: &Header<'_>, _: i64) -> Verdict {
        self.reports.push(SenderReport {
            sender: header.sender,
            sequence: header.sequence,
            dropped: header.dropped,
            service: header.logger.to_owned(),
        });
        Verdict::Duplicate
    }
    fn heartbeat(&mut self, _: &Header<'_>, _: &Heartbeat, _: i64) {}
    fn add(&mut self, _: &crate::statsd::Sample<'_>) -> Result<(), &'static str> {
        Ok(())
    }
    fn packet(&mut self, _: u64) {}
    fn bad_line(&mut self) {}
}

/// The reports about a datagram's sender that the listener would get.
pub(crate) fn noted(datagram: &[u8]) -> Vec<SenderReport> {
    let mut recorder = Recorder::default();
    crate::enter(CODE, datagram, AT, &mut crate::Scratch::default(), &mut recorder, &mut Decoded::default());
    recorder.reports
}

#[test]
fn a_clients_sequence_numbers_and_drops_are_reported_and_its_spans_stored() {
    let mut recorder = Recorder::default();
    let mut scratch = crate::Scratch::default();
    for number in [1, 3, 3, 0, -1] {
        let datagram = numbered(number, 2);
        let mut out = Decoded::default();
        crate::enter(CODE, &datagram, AT, &mut scratch, &mut recorder, &mut out);
        crate::decode(CODE, &datagram, AT, &mut scratch, &mut out);
        assert_eq!(out.counts.facts, 2, "spans are stored whatever the batch's number is");
    }
    // Jaeger counts batches from 1 and the listener from 0. Numbers below 1 are not reported.
    let sender = recorder.reports[0].sender;
    let expected = [0, 2, 2].map(|sequence| SenderReport { sender, sequence, dropped: 11, service: "shop".to_owned() });
    assert_eq!(recorder.reports, expected);
    crate::enter(CODE, &unhex(COMPACT).unwrap(), AT, &mut scratch, &mut recorder, &mut Decoded::default());
    assert_eq!(recorder.reports.len(), 3, "a batch without a sequence number is not reported");
}

#[test]
fn a_batch_in_a_request_is_accepted_only_if_complete() {
    let datagram = numbered(1, 5_000);
    // A request's body is the bare batch. So cut off the call's header (version, name with its length, call id, and the
    // argument's field header), and the byte that ends the arguments.
    let batch = &datagram[4 + 4 + "emitBatch".len() + 4 + 3..datagram.len() - 1];
    let whole = request::batch(batch).unwrap();
    assert_eq!((decode(&whole).counts.facts, Jaeger::count(&whole)), (5_000, 5_000));
    assert!(request::batch(&batch[..batch.len() - 9]).is_err() && request::batch(&[0, 0]).is_err());
    assert_eq!(decode(&request::batch(&[0]).unwrap()).counts.received, 0, "a batch without spans");
}

/// Numbers from jaeger-idl's `collector.proto` and `model.proto`. A field is named `MESSAGE_FIELD`.
mod idl {
    pub(crate) const REQUEST_BATCH: u8 = 1;
    pub(crate) const BATCH_SPANS: u8 = 1;
    pub(crate) const BATCH_PROCESS: u8 = 2;
    pub(crate) const PROCESS_SERVICE_NAME: u8 = 1;
    pub(crate) const PROCESS_TAGS: u8 = 2;
    pub(crate) const SPAN_TRACE_ID: u8 = 1;
    pub(crate) const SPAN_ID: u8 = 2;
    pub(crate) const SPAN_OPERATION_NAME: u8 = 3;
    pub(crate) const SPAN_REFERENCES: u8 = 4;
    pub(crate) const SPAN_FLAGS: u8 = 5;
    pub(crate) const SPAN_START_TIME: u8 = 6;
    pub(crate) const SPAN_DURATION: u8 = 7;
    pub(crate) const SPAN_TAGS: u8 = 8;
    pub(crate) const SPAN_LOGS: u8 = 9;
    pub(crate) const SPAN_WARNINGS: u8 = 12;
    pub(crate) const REFERENCE_TRACE_ID: u8 = 1;
    pub(crate) const REFERENCE_SPAN_ID: u8 = 2;
    pub(crate) const LOG_TIMESTAMP: u8 = 1;
    pub(crate) const LOG_FIELDS: u8 = 2;
    pub(super) const TIME_SECONDS: u8 = 1;
    pub(crate) const TAG_KEY: u8 = 1;
    pub(crate) const TAG_TYPE: u8 = 2;
    pub(crate) const TAG_STRING: u8 = 3;
    pub(crate) const TAG_INT: u8 = 5;
    /// The value of `TAG_TYPE` for an integer.
    pub(crate) const TYPE_INT: u8 = 2;
}

/// A protobuf field whose length claims five bytes, of which none follows.
const TRUNCATED_FIELD: &[u8] = b"\x0a\x05";

/// A length-delimited protobuf field, which has the wire type 2.
fn field(number: u8, bytes: &[u8]) -> Vec<u8> {
    let mut encoded = vec![number << 3 | 2];
    crate::otlp::proto::put_varint(bytes.len() as u64, &mut encoded);
    encoded.extend_from_slice(bytes);
    encoded
}

/// A protobuf field with an integer below 128.
fn integer_field(number: u8, value: u8) -> Vec<u8> {
    vec![number << 3, value]
}

/// A protobuf `Timestamp` or `Duration`.
fn seconds(count: u8) -> Vec<u8> {
    integer_field(idl::TIME_SECONDS, count)
}

fn string_tag(key: &[u8], value: &[u8]) -> Vec<u8> {
    [field(idl::TAG_KEY, key), field(idl::TAG_STRING, value)].concat()
}

fn integer_tag(key: &[u8], value: u8) -> Vec<u8> {
    [field(idl::TAG_KEY, key), integer_field(idl::TAG_TYPE, idl::TYPE_INT), integer_field(idl::TAG_INT, value)].concat()
}

/// A protobuf `Process` of the service `shop`, with one encoded tag.
fn process_with_tag(tag: &[u8]) -> Vec<u8> {
    [field(idl::PROCESS_SERVICE_NAME, b"shop"), field(idl::PROCESS_TAGS, tag)].concat()
}

/// A `PostSpansRequest` whose batch has `copies` of an encoded span.
fn post_spans(span: &[u8], copies: usize, process: &[u8]) -> Vec<u8> {
    let batch = [field(idl::BATCH_SPANS, span).repeat(copies), field(idl::BATCH_PROCESS, process)].concat();
    field(idl::REQUEST_BATCH, &batch)
}

#[test]
fn a_protobuf_request_gives_rows_unless_its_process_is_damaged() {
    let trace_id = 9_u128.to_be_bytes();
    let span_id = 8_u64.to_be_bytes();
    let parent_id = 7_u64.to_be_bytes();
    // A reference without a type is `CHILD_OF`.
    let reference = [field(idl::REFERENCE_TRACE_ID, &trace_id), field(idl::REFERENCE_SPAN_ID, &parent_id)].concat();
    let log = [field(idl::LOG_TIMESTAMP, &seconds(1)), field(idl::LOG_FIELDS, &string_tag(b"event", b"sent"))].concat();
    let span = [
        field(idl::SPAN_TRACE_ID, &trace_id),
        field(idl::SPAN_ID, &span_id),
        field(idl::SPAN_OPERATION_NAME, b"pay"),
        field(idl::SPAN_REFERENCES, &reference),
        integer_field(idl::SPAN_FLAGS, 2),
        field(idl::SPAN_START_TIME, &seconds(1)),
        field(idl::SPAN_DURATION, &seconds(2)),
        field(idl::SPAN_TAGS, &string_tag(b"span.kind", b"client")),
        field(idl::SPAN_LOGS, &log),
        field(idl::SPAN_WARNINGS, b"late"),
    ]
    .concat();
    let process = process_with_tag(&integer_tag(b"n", 3));
    let request = post_spans(&span, 1, &process);
    assert!(request::is_post_spans(&request));
    let mut out = decode(&request);
    assert_eq!((out.counts.facts, &out.counts.rejected), (1, &vec![]));
    let spans = spans(&mut out);
    let span = spans.get(0);
    assert_eq!((span.service(), span.name(), span.kind().word()), ("shop", "pay", "client"));
    assert_eq!((span.parent_span_id(), span.links().len()), ("0000000000000007", 0));
    assert_eq!((span.start_unix_nanos(), span.duration_nanos()), (1_000_000_000, Some(2_000_000_000)));
    assert_eq!((span.flags(), span.extra("jaeger.flags")), (0, Some("2")));
    assert_eq!(span.extra("jaeger.warning"), Some("late"));
    assert_eq!(span.resource_attributes().text("n"), Some("3"));
    assert_eq!(span.events().next().unwrap().name, "sent");
    assert!(request::is_post_spans(b"") && !request::is_post_spans(TRUNCATED_FIELD));

    // A process with a tag that is cut off must not give any of its spans half a resource.
    let damaged = process_with_tag(TRUNCATED_FIELD);
    let minimal_span =
        [field(idl::SPAN_TRACE_ID, &trace_id), field(idl::SPAN_ID, &span_id), field(idl::SPAN_START_TIME, &seconds(1))]
            .concat();
    assert_eq!(decode(&post_spans(&minimal_span, 2, &process)).counts.facts, 2);
    assert_eq!(decode(&post_spans(&minimal_span, 2, &damaged)).counts.facts, 0);
}

#[test]
fn overstated_lengths_do_not_inflate_the_counts() {
    // Datagrams of 60 bytes that claim two billion spans, tags or bytes of a name.
    let mut many_spans = begin_batch();
    many_spans.field(code::LIST, batch_field::SPANS).byte(code::STRUCT).i32(i32::MAX);
    let mut many_tags = begin_batch();
    many_tags.field(code::STRUCT, batch_field::PROCESS);
    many_tags.field(code::LIST, process_field::TAGS).byte(code::STRUCT).i32(i32::MAX);
    let mut long_name = begin_batch();
    long_name.field(code::STRUCT, batch_field::PROCESS);
    long_name.field(code::BYTES, process_field::SERVICE_NAME).i32(i32::MAX);
    for mut claim in [many_spans.bytes, many_tags.bytes, long_name.bytes] {
        claim.resize(60, 0);
        let out = decode(&claim);
        assert_eq!(out.counts.facts, 0);
        assert!((1..=60).contains(&out.counts.received), "{:?}", out.counts);
        assert!(Jaeger::count(&claim) <= 60);
    }
}

/// Decodes a batch of one span with this start and name, and the longest possible duration.
fn counts_for_span(start_micros: i64, name: &[u8]) -> crate::Counts {
    let mut writer = begin_batch();
    writer.field(code::LIST, batch_field::SPANS).list(code::STRUCT, 1);
    writer.field(code::I64, span_field::TRACE_ID_LOW).i64(1);
    writer.field(code::I64, span_field::SPAN_ID).i64(2);
    writer.field(code::BYTES, span_field::OPERATION_NAME).string(name);
    writer.field(code::I64, span_field::START_TIME).i64(start_micros);
    writer.field(code::I64, span_field::DURATION).i64(i64::MAX);
    // End the span, the batch and the call's arguments.
    writer.stop().stop().stop();
    decode(&writer.bytes).counts
}

#[test]
fn any_name_and_any_start_from_1970_to_2553_are_accepted() {
    assert_eq!(counts_for_span(0, b"1970").facts, 1);
    assert_eq!(counts_for_span(18_429_000_000_000_000, b"2553").facts, 1);
    assert_eq!(counts_for_span(1, &[b'n'; 65_000]).facts, 1);
    assert_eq!(counts_for_span(1, b"\xff\xfe").facts, 1);
    for start in [-1, i64::MIN, i64::MAX] {
        assert_eq!(counts_for_span(start, b"x").rejected, [("timestamp_out_of_range", 1)], "{start}");
    }
}

#[test]
fn a_truncated_batch_counts_as_at_least_one_span_and_at_most_all() {
    let datagram = numbered(1, 10);
    for len in 0..datagram.len() {
        let out = decode(&datagram[..len]);
        // Once past the process, the list's claimed length is counted: the rows plus the spans cut off.
        assert!((1..=10).contains(&out.counts.received), "{len}: {:?}", out.counts);
    }
}

/// The bytes that lead into each decoder: `emitBatch` and `emitZipkinBatch` in the compact protocol, `emitBatch` in the
/// binary protocol, and protobuf.
const HEADERS: [&[u8]; 4] = [
    b"\x82\x81\x00\x09emitBatch\x1c",
    b"\x82\x21\x00\x0femitZipkinBatch\x19",
    b"\x80\x01\x00\x04\0\0\0\x09emitBatch\0\0\0\0\x0c\0\x01",
    b"\x0a",
];

proptest! {
    /// Arbitrary bytes after a header are counted, and a real batch with one changed byte leaves valid rows.
    #[test]
    fn arbitrary_and_damaged_datagrams_cause_no_panic(
        bytes in prop::collection::vec(any::<u8>(), 0..120),
        position in 0usize..1_000,
        new_byte in any::<u8>(),
    ) {
        for header in HEADERS {
            let datagram = [header, &bytes[..]].concat();
            let out = decode(&datagram);
            let rejected: u64 = out.counts.rejected.iter().map(|(_, count)| count).sum();
            prop_assert_eq!(out.counts.received, out.counts.facts + rejected);
            let _ = (Jaeger::count(&datagram), Jaeger::describe(&datagram), noted(&datagram));
        }
        for hex in [COMPACT, BINARY] {
            let mut datagram = unhex(hex).unwrap();
            let index = position % datagram.len();
            datagram[index] = new_byte;
            let mut out = decode(&datagram);
            prop_assert!(out.rows.of::<SpanRows>().finish().is_ok());
        }
    }
}
