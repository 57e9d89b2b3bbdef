//! Scribe log entries, as a list in Thrift's binary protocol. Each has a category and a message.
//!
//! Category `Milo-Trace` carries Milo spans ([`milo`]) and `zipkin` carries base64 Zipkin spans; any other entry is a
//! message with the category as its logger.
mod format;
pub mod milo;
#[cfg(test)]
mod tests;

pub use format::{CODE, Scribe, entries, has_spans, is_list};

/// Scribe needs no state from one entry to the next.
#[derive(Debug, Default)]
pub struct Scratch;

impl crate::FormatScratch for Scratch {}
