//! Arbitrary bytes as an oslo.metrics datagram. The datagram must yield one value or one refusal, and parse to the same
//! value after redaction.
#![no_main]
use libfuzzer_sys::fuzz_target;
use metlog_formats::statsd::canonical;
use metlog_formats::{Decoded, Entry, Redactor, Scratch, oslo_metrics};
use metlog_model::wire::Message;

/// A redactor without any rules.
struct NoRules;

impl Redactor for NoRules {
    fn message(&self, _: &mut Message) -> Result<(), &'static str> {
        Ok(())
    }
    fn tags(&self, _: metlog_formats::SeriesInfo<'_>, _: &mut Vec<(String, String)>) {}
}

fn decoded(bytes: &[u8]) -> Decoded {
    let mut scratch = Scratch::default();
    let mut out = Decoded::default();
    scratch.begin();
    metlog_formats::decode(oslo_metrics::CODE, bytes, Entry { index: 0, received_at: 0 }, &mut scratch, &mut out);
    out
}

fuzz_target!(|bytes: &[u8]| {
    let out = decoded(bytes);
    // A value waits in `samples` and is not counted yet, so `received` counts only a refusal.
    assert_eq!(out.samples.len() as u64 + out.counts.received, 1);
    let redacted = metlog_formats::redact(oslo_metrics::CODE, bytes, &NoRules).datagram;
    assert_eq!(redacted.is_some(), out.samples.len() == 1);
    if let (Some(redacted), Some(sample)) = (redacted, out.samples.first()) {
        let again = decoded(&redacted).samples.pop().expect("a valid datagram is still valid after redaction");
        assert_eq!((again.kind, again.value), (sample.kind, sample.value));
        assert_eq!(canonical(again.name.as_bytes(), b""), canonical(sample.name.as_bytes(), b""));
    }
    let _ = metlog_formats::describe(oslo_metrics::CODE, bytes);
});
