//! Tests of Prometheus's remote write 1.0 and 2.0. Each test encodes a request, validates it with `prepare`, and checks
//! the rejections, or the rows that the kept part decodes to.
use super::*;
use crate::otlp::proto::{put_bytes, put_fixed64, put_number, put_varint};
use crate::{Decoded, Entry, Scratch};
use arrow::array::{AsArray, RecordBatch};
use arrow::datatypes::{Float64Type, TimestampMicrosecondType};
use metlog_model::table::Table;
use proptest::prelude::*;

/// Numbers from Prometheus's protobuf definitions. A field is named `MESSAGE_FIELD`.
mod idl {
    pub(crate) const V1_REQUEST_SERIES: u32 = 1;
    pub(crate) const V1_REQUEST_METADATA: u32 = 3;
    pub(crate) const V2_REQUEST_SYMBOLS: u32 = 4;
    pub(crate) const V2_REQUEST_SERIES: u32 = 5;
    pub(crate) const SERIES_LABELS: u32 = 1;
    pub(crate) const SERIES_SAMPLES: u32 = 2;
    pub(crate) const V1_SERIES_EXEMPLARS: u32 = 3;
    pub(crate) const V1_SERIES_HISTOGRAMS: u32 = 4;
    pub(crate) const V2_SERIES_HISTOGRAMS: u32 = 3;
    pub(crate) const V2_SERIES_EXEMPLARS: u32 = 4;
    pub(crate) const V2_SERIES_METADATA: u32 = 5;
    pub(super) const LABEL_NAME: u32 = 1;
    pub(super) const LABEL_VALUE: u32 = 2;
    pub(super) const SAMPLE_VALUE: u32 = 1;
    pub(crate) const SAMPLE_TIMESTAMP: u32 = 2;
    pub(crate) const METADATA_TYPE: u32 = 1;
    pub(crate) const V1_METADATA_NAME: u32 = 2;
    pub(crate) const V1_METADATA_HELP: u32 = 4;
    pub(crate) const V1_METADATA_UNIT: u32 = 5;
    pub(crate) const V2_METADATA_HELP: u32 = 3;
    pub(crate) const V2_METADATA_UNIT: u32 = 4;
    /// The value of `METADATA_TYPE` for a histogram.
    pub(crate) const TYPE_HISTOGRAM: u64 = 3;
}

/// The special NaN with which Prometheus marks the end of a series. Its row has a null value.
const STALE: f64 = f64::from_bits(0x7ff0_0000_0000_0002);

/// Refuses the metric `over`, as a listener at its limit of series would.
struct Limit;

impl Receiver for Limit {
    fn admit(&mut self, labels: &[(&str, &str)], _: bool) -> Result<(), &'static str> {
        if labels.contains(&(NAME, "over")) { Err(TOO_MANY_SERIES) } else { Ok(()) }
    }

    fn wants_metadata(&mut self, _: [&str; 4]) -> bool {
        true
    }
}

/// A length-delimited protobuf field.
fn field(number: u32, bytes: &[u8]) -> Vec<u8> {
    let mut field = Vec::new();
    put_bytes(number, bytes, &mut field);
    field
}

/// A protobuf field with an integer.
fn integer_field(number: u32, value: u64) -> Vec<u8> {
    let mut field = Vec::new();
    put_number(number, value, &mut field);
    field
}

/// Encodes samples, each a time in ms and a value, as fields of a series.
fn samples(samples: &[(i64, f64)]) -> Vec<u8> {
    let mut fields = Vec::new();
    for (time, value) in samples {
        let mut sample = Vec::new();
        put_fixed64(idl::SAMPLE_VALUE, value.to_bits(), &mut sample);
        put_number(idl::SAMPLE_TIMESTAMP, time.cast_unsigned(), &mut sample);
        put_bytes(idl::SERIES_SAMPLES, &sample, &mut fields);
    }
    fields
}

/// A request with one series. `rest` holds the series' encoded fields other than its labels.
fn request(version: Version, labels: &[(&[u8], &[u8])], rest: &[u8]) -> Vec<u8> {
    if version == Version::First {
        let mut series = Vec::new();
        for (name, value) in labels {
            let label = [field(idl::LABEL_NAME, name), field(idl::LABEL_VALUE, value)].concat();
            put_bytes(idl::SERIES_LABELS, &label, &mut series);
        }
        series.extend_from_slice(rest);
        return field(idl::V1_REQUEST_SERIES, &series);
    }
    // Symbol 0 is always empty. The labels' names and values follow in turn.
    let mut symbols = symbol(b"");
    for (name, value) in labels {
        symbols.extend(symbol(name));
        symbols.extend(symbol(value));
    }
    let mut references = Vec::new();
    for reference in 1..=2 * labels.len() as u64 {
        put_varint(reference, &mut references);
    }
    // The symbols may follow the series.
    [v2_series(&references, rest), symbols].concat()
}

/// One entry of the symbol table, as a field of a version 2.0 request.
fn symbol(text: &[u8]) -> Vec<u8> {
    field(idl::V2_REQUEST_SYMBOLS, text)
}

/// A series as a field of a version 2.0 request. `references` are varints, and `rest` holds the series' other fields.
fn v2_series(references: &[u8], rest: &[u8]) -> Vec<u8> {
    field(idl::V2_REQUEST_SERIES, &[field(idl::SERIES_LABELS, references), rest.to_vec()].concat())
}

/// Decodes the output of `prepare`, and returns the rows of `table`. Checks that nothing is rejected at this stage, and
/// that exactly the samples count as accepted (`facts`).
fn decode(request: &[u8], table: Table) -> Option<RecordBatch> {
    let mut out = Decoded::default();
    crate::decode(CODE, request, Entry { index: 0, received_at: 7 }, &mut Scratch::default(), &mut out);
    assert_eq!(out.counts.rejected, []);
    let mut batches = out.rows.batches().unwrap();
    assert_eq!(out.counts.facts, batches[Table::Samples].as_ref().map_or(0, |rows| rows.num_rows() as u64));
    batches[table].take()
}

/// The text columns of the first row.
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
        // The columns are the name, job, instance and labels. `Instance` is not `instance`, and `none` is empty.
        assert_eq!(texts(&rows), ["a.b", "j", "", r#"{"Instance":"i","job":"j","z":"a \"b\"\n\\é"}"#]);
        assert_eq!(rows["timestamp"].as_primitive::<TimestampMicrosecondType>().values(), &[3_000, 1_000, 2_000, 0]);
        // Bits are compared, because NaN does not equal itself, and -0.0 equals 0.0.
        let bits = |value: Option<f64>| value.map(f64::to_bits);
        let found: Vec<_> = rows["value"].as_primitive::<Float64Type>().iter().map(bits).collect();
        assert_eq!(found, [Some(-0.0), Some(f64::NAN), None, Some(f64::INFINITY)].map(bits));
    }
}

#[test]
fn rejected_samples_exemplars_and_histograms_are_counted_by_reason() {
    let name = (&b"__name__"[..], &b"m"[..]);
    let two_samples = samples(&[(1, 1.0), (2, 2.0)]);
    let long = [b'x'; LABEL_BYTES_MAX];
    for (version, exemplar, histogram) in [
        (Version::First, idl::V1_SERIES_EXEMPLARS, idl::V1_SERIES_HISTOGRAMS),
        (Version::Second, idl::V2_SERIES_EXEMPLARS, idl::V2_SERIES_HISTOGRAMS),
    ] {
        // Sends one series, and checks the count of each rejection reason, and the number of samples that are kept.
        let check = |labels: &[(&[u8], &[u8])], rest: &[u8], rejected: &[(&str, u64)], kept| {
            let prepared = prepare(version, &request(version, labels, rest), &mut Limit).unwrap();
            assert_eq!(prepared.counts.rejected, rejected, "{version:?}");
            assert_eq!(decode(&prepared.samples, Table::Samples).map_or(0, |rows| rows.num_rows()), kept);
        };
        check(&[(b"job", b"j")], &two_samples, &[("no_metric_name", 2)], 0);
        check(&[name, (b"a", b"1"), (b"a", b"2")], &two_samples, &[("bad_labels", 2)], 0);
        check(&[name, (b"", b"1")], &two_samples, &[("bad_labels", 2)], 0);
        check(&[name, (b"a", b"\xff")], &two_samples, &[("bad_labels", 2)], 0);
        check(&[name, (b"a", &long)], &two_samples, &[("labels_too_long", 2)], 0);
        check(&[(b"__name__", b"over")], &two_samples, &[(TOO_MANY_SERIES, 2)], 0);
        check(&[name], &samples(&[(-1, 1.0), (5, 1.0), (i64::MAX, 1.0)]), &[(OUT_OF_RANGE, 2)], 1);
        check(&[name], &[two_samples.clone(), field(exemplar, b"")].concat(), &[(EXEMPLAR, 1)], 2);
        check(&[name], &field(histogram, b""), &[(NATIVE_HISTOGRAM, 1)], 0);
    }
    // A label name without a value, and a reference to a symbol that does not exist.
    for references in [&[1, 2, 1][..], &[1, 9]] {
        let request = [symbol(b""), symbol(b"__name__"), symbol(b"m"), v2_series(references, &two_samples)].concat();
        assert_eq!(prepare(Version::Second, &request, &mut Limit).unwrap().counts.rejected, [("bad_labels", 2)]);
    }
}

#[test]
fn metadata_is_kept_once_under_the_name_of_its_metric() {
    let v1_metadata = [
        integer_field(idl::METADATA_TYPE, idl::TYPE_HISTOGRAM),
        field(idl::V1_METADATA_NAME, b"wait"),
        field(idl::V1_METADATA_HELP, b"Waiting."),
        field(idl::V1_METADATA_UNIT, b"seconds"),
    ];
    let first = field(idl::V1_REQUEST_METADATA, &v1_metadata.concat());
    // The labels `a` and `b` put the help text and the unit into the symbol table, as symbols 4 and 6.
    let labels: [(&[u8], &[u8]); 3] = [(b"__name__", b"wait_bucket"), (b"a", b"Waiting."), (b"b", b"seconds")];
    let v2_metadata = [
        integer_field(idl::METADATA_TYPE, idl::TYPE_HISTOGRAM),
        integer_field(idl::V2_METADATA_HELP, 4),
        integer_field(idl::V2_METADATA_UNIT, 6),
    ];
    let second = request(Version::Second, &labels, &field(idl::V2_SERIES_METADATA, &v2_metadata.concat()));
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
        // Each sample's row has a copy of the labels, and 9,000 times 8,000 bytes exceed `ROW_BYTES_MAX`.
        let many_samples = field(idl::SERIES_SAMPLES, b"").repeat(9_000);
        assert_eq!(error(version, request(version, &labels, &many_samples)), Invalid::TooLarge);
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
        for (at, byte) in damage {
            *at.get_mut(&mut bytes) = byte;
        }
        if let Ok(prepared) = prepare(version, &bytes, &mut Limit) {
            decode(&prepared.metadata, Table::SampleMetadata);
            // `count` is at least 1, even for a request without samples.
            let rows = decode(&prepared.samples, Table::Samples).map_or(1, |rows| rows.num_rows());
            prop_assert_eq!(crate::count(CODE, &prepared.samples), rows as u64);
        }
    }
}
