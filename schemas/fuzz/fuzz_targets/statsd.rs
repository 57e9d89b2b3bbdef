//! Arbitrary bytes as a datagram of statsd lines. Each parsed value must be valid for its kind of metric, and each
//! event or service check must become one row.
#![no_main]
use libfuzzer_sys::fuzz_target;
use metlog_formats::statsd::{self, Annotation, Lines, MetricKind, Reason, Sample, Value};
use metlog_model::rows::MessageRows;

/// Checks each sample's invariants.
struct Check;

impl Lines for Check {
    fn sample(&mut self, sample: Sample<'_>) {
        assert!(!sample.name.is_empty() && !sample.name.contains(&b'\n'));
        assert!(sample.rate > 0.0 && sample.rate.is_finite());
        match sample.value {
            Value::Number(number) => assert!(number.is_finite() && sample.kind != MetricKind::Set),
            Value::Delta(number) | Value::Negative(number) => {
                assert!(number.is_finite() && sample.kind == MetricKind::Gauge)
            }
            Value::Member(member) => assert!(!member.is_empty() && sample.kind == MetricKind::Set),
        }
        if let Ok((name, tags)) = statsd::canonical(sample.name, sample.tags) {
            assert!(!name.is_empty() && tags.is_sorted_by(|(key, _), (next_key, _)| key < next_key));
        }
    }
    fn message(&mut self, message: &Annotation<'_>) {
        let mut rows = MessageRows::default();
        let mut row = rows.begin();
        message.write(&mut row);
        let received_at = 1;
        row.commit(received_at);
        assert_eq!(rows.finish().expect("rows make a batch").num_rows(), 1);
    }
    fn bad(&mut self, line: &[u8], _: Reason) {
        assert!(!line.is_empty());
    }
}

fuzz_target!(|bytes: &[u8]| {
    statsd::parse(bytes, &mut Check);
});
