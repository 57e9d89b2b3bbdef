//! Requests of both versions, from their bytes to rows.
use super::*;
use crate::otlp::proto::{put_bytes, put_fixed64, put_number, put_varint};
use crate::{Decoded, Entry, Scratch};
use arrow::array::{AsArray, RecordBatch};
use arrow::datatypes::{Float64Type, TimestampMicrosecondType};
use metlog_model::table::Table;
use proptest::prelude::*;

const STALE: f64 = f64::from_bits(0x7ff0_0000_0000_0002);

/// Refuses the metric `over`.
struct Limit;

impl Receiver for Limit {
    fn admit(&mut self, labels: &[(&str, &str)], _: bool) -> Result<(), &'static str> {
        if labels.contains(&(NAME, "over")) { Err(TOO_MANY_SERIES) } else { Ok(()) }
    }

    fn wants_metadata(&mut self, _: [&str; 4]) -> bool {
        true
    }
}

fn field(number: u32, bytes: &[u8]) -> Vec<u8> {
    let mut field = Vec::new();
    put_bytes(number, bytes, &mut field);
    field
}

fn samples(samples: &[(i64, f64)]) -> Vec<u8> {
    let sample = |(time, value): &(i64, f64)| {
        let mut sample = Vec::new();
        put_fixed64(1, value.to_bits(), &mut sample);
        put_number(2, time.cast_unsigned(), &mut sample);
        field(2, &sample)
    };
    samples.iter().flat_map(sample).collect()
}

/// A request with one series; `rest` are its other fields.
fn request(version: Version, labels: &[(&[u8], &[u8])], rest: &[u8]) -> Vec<u8> {
    if version == Version::First {
        let labels = labels.iter().flat_map(|(name, value)| field(1, &[field(1, name), field(2, value)].concat()));
        return field(1, &labels.chain(rest.iter().copied()).collect::<Vec<_>>());
    }
    let texts = labels.iter().flat_map(|(name, value)| [field(4, name), field(4, value)]);
    let mut references = Vec::new();
    (1..=2 * labels.len() as u64).for_each(|reference| put_varint(reference, &mut references));
    // The symbols may follow the series.
    let series = field(5, &[field(1, &references), rest.to_vec()].concat());
    [series, field(4, b"")].into_iter().chain(texts).flatten().collect()
}

fn decode(request: &[u8], table: Table) -> Option<RecordBatch> {
    let mut out = Decoded::default();
    crate::decode(CODE, request, Entry { index: 0, received_at: 7 }, &mut Scratch::default(), &mut out);
    assert_eq!(out.counts.rejected, []);
    let mut batches = out.rows.batches().unwrap();
    assert_eq!(out.counts.facts, batches[Table::Samples].as_ref().map_or(0, |rows| rows.num_rows() as u64));
    batches[table].take()
}

fn texts(rows: &RecordBatch) -> Vec<&str> {
    rows.columns().iter().filter_map(|column| Some(column.as_string_opt::<i32>()?.value(0))).collect()
}

#[test]
fn both_versions_give_the_same_rows() {
    let labels: [(&[u8], &[u8]); 5] =
        [(b"job", b"j"), (b"z", "a \"b\"\n\\é".as_bytes()), (b"__name__", b"a.b"), (b"none", b""), (b"Instance", b"i")];
    let values = [(3, -0.0), (1, f64::NAN), (2, STALE), (0, f64::INFINITY)];
    for version in [Version::First, Version::Second] {
        let prepared = prepare(version, &request(version, &labels, &samples(&values)), &mut Limit).unwrap();
        assert_eq!(prepared.counts.rejected, []);
        let rows = decode(&prepared.samples, Table::Samples).unwrap();
        assert_eq!(texts(&rows), ["a.b", "j", "", r#"{"Instance":"i","job":"j","z":"a \"b\"\n\\é"}"#]);
        assert_eq!(rows["timestamp"].as_primitive::<TimestampMicrosecondType>().values(), &[3_000, 1_000, 2_000, 0]);
        let bits: Vec<_> = rows["value"].as_primitive::<Float64Type>().iter().map(|it| it.map(f64::to_bits)).collect();
        assert_eq!(bits, [Some(-0.0), Some(f64::NAN), None, Some(f64::INFINITY)].map(|it| it.map(f64::to_bits)));
    }
}

#[test]
fn what_is_not_kept_is_counted_by_reason() {
    let name = (&b"__name__"[..], &b"m"[..]);
    let two = samples(&[(1, 1.0), (2, 2.0)]);
    let long = [b'x'; LABEL_BYTES_MAX];
    for (version, exemplar, histogram) in [(Version::First, 3, 4), (Version::Second, 4, 3)] {
        let check = |labels: &[(&[u8], &[u8])], rest: &[u8], rejected: &[(&str, u64)], kept| {
            let prepared = prepare(version, &request(version, labels, rest), &mut Limit).unwrap();
            assert_eq!(prepared.counts.rejected, rejected, "{version:?}");
            assert_eq!(decode(&prepared.samples, Table::Samples).map_or(0, |rows| rows.num_rows()), kept);
        };
        check(&[(b"job", b"j")], &two, &[("no_metric_name", 2)], 0);
        check(&[name, (b"a", b"1"), (b"a", b"2")], &two, &[("bad_labels", 2)], 0);
        check(&[name, (b"", b"1")], &two, &[("bad_labels", 2)], 0);
        check(&[name, (b"a", b"\xff")], &two, &[("bad_labels", 2)], 0);
        check(&[name, (b"a", &long)], &two, &[("labels_too_long", 2)], 0);
        check(&[(b"__name__", b"over")], &two, &[(TOO_MANY_SERIES, 2)], 0);
        check(&[name], &samples(&[(-1, 1.0), (5, 1.0), (i64::MAX, 1.0)]), &[(OUT_OF_RANGE, 2)], 1);
        check(&[name], &[two.clone(), field(exemplar, b"")].concat(), &[(EXEMPLAR, 1)], 2);
        check(&[name], &field(histogram, b""), &[(NATIVE_HISTOGRAM, 1)], 0);
    }
    for references in [&[1, 2, 1][..], &[1, 9]] {
        let request = [field(4, b""), field(4, b"__name__"), field(4, b"m")].concat();
        let request = [request, field(5, &[field(1, references), two.clone()].concat())].concat();
        assert_eq!(prepare(Version::Second, &request, &mut Limit).unwrap().counts.rejected, [("bad_labels", 2)]);
    }
}

#[test]
fn metadata_is_kept_once_under_the_name_of_its_metric() {
    let first = field(3, &[vec![8, 3], field(2, b"wait"), field(4, b"Waiting."), field(5, b"seconds")].concat());
    let labels: [(&[u8], &[u8]); 3] = [(b"__name__", b"wait_bucket"), (b"a", b"Waiting."), (b"b", b"seconds")];
    let second = request(Version::Second, &labels, &field(5, &[8, 3, 24, 4, 32, 6]));
    for (version, request) in [(Version::First, first), (Version::Second, second)] {
        let prepared = prepare(version, &request.repeat(2), &mut Limit).unwrap();
        let rows = decode(&prepared.metadata, Table::SampleMetadata).unwrap();
        assert_eq!((rows.num_rows(), texts(&rows)), (1, vec!["wait", "histogram", "Waiting.", "seconds"]));
    }
}

#[test]
fn a_request_of_the_other_version_or_with_too_many_copies_of_labels_is_invalid() {
    let labels: [(&[u8], &[u8]); 1] = [(b"__name__", &[b'x'; 8_000])];
    for (version, other) in [(Version::First, Version::Second), (Version::Second, Version::First)] {
        let error = |version, request: Vec<u8>| prepare(version, &request, &mut Limit).unwrap_err();
        assert_eq!(error(other, request(version, &labels, &samples(&[(1, 1.0)]))), Invalid::Malformed);
        assert_eq!(error(version, request(version, &labels, &field(2, b"").repeat(9_000))), Invalid::TooLarge);
    }
}

proptest! {
    #[test]
    fn whatever_is_kept_of_a_damaged_request_decodes(
        is_first: bool,
        damage in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 0..4),
    ) {
        let version = if is_first { Version::First } else { Version::Second };
        let mut bytes = request(version, &[(b"__name__", b"m"), (b"job", b"j")], &samples(&[(1, 1.0), (2, STALE)]));
        damage.into_iter().for_each(|(at, byte)| *at.get_mut(&mut bytes) = byte);
        if let Ok(prepared) = prepare(version, &bytes, &mut Limit) {
            decode(&prepared.metadata, Table::SampleMetadata);
            let rows = decode(&prepared.samples, Table::Samples).map_or(1, |rows| rows.num_rows());
            prop_assert_eq!(crate::count(CODE, &prepared.samples), rows as u64);
        }
    }
}
