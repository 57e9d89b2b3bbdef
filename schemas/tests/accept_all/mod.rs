//! Journal-ordered state for tests that only decode.
use metlog_schemas::format::statsd::Sample;
use metlog_schemas::format::{InOrder, Verdict};
use metlog_schemas::wire::v1::{Header, Heartbeat};

/// State that accepts everything.
pub struct Anything;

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
