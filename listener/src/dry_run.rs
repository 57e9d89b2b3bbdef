//! Finds out whether a datagram would be rejected, without journaling it or changing any state.
use metlog_schemas::format::statsd::Sample;
use metlog_schemas::format::{self, Decoded, Entry, InOrder, Scratch, Verdict};
use metlog_schemas::wire::v1::{Header, Heartbeat};

/// The rejection reasons, if no part of a datagram would be accepted; found by decoding it and discarding the output.
pub fn rejections(code: u8, datagram: &[u8]) -> Option<Vec<(&'static str, u64)>> {
    let (mut scratch, mut decoded) = (Scratch::default(), Decoded::default());
    let at = Entry { index: 0, received_at: 0 };
    scratch.begin();
    format::enter(code, datagram, at, &mut scratch, &mut Anything, &mut decoded);
    format::decode(code, datagram, at, &mut scratch, &mut decoded);
    decoded.settle(&mut Anything, at);
    (decoded.counts.facts == 0 && !decoded.counts.rejected.is_empty()).then_some(decoded.counts.rejected)
}

/// State that accepts everything.
struct Anything;

impl InOrder for Anything {
    fn sender(&mut self, _: &Header<'_>, _: i64) -> Verdict {
        Verdict::New
    }
    fn heartbeat(&mut self, _: &Header<'_>, _: &Heartbeat, _: i64) {}
    fn add(&mut self, _: &Sample<'_>) -> Result<(), &'static str> {
        Ok(())
    }
    fn packet(&mut self, _: u64) {}
    fn bad_line(&mut self) {}
}
