//! Decodes spans from Jaeger's clients, agents and collectors: `emitBatch` in Thrift's compact and binary protocols,
//! the old `emitZipkinBatch`, and `PostSpans` in protobuf. A datagram's first byte identifies the encoding.
//!
//! Tags, logs and references keep their original order and types, so that metlog's Jaeger API shows a span as Jaeger
//! would. The columns `kind`, `status` and `sampling_probability` are derived from the tags.
mod batch;
mod fields;
mod format;
pub(crate) mod json;
mod proto;
pub mod request;
mod sender;
mod tags;
#[cfg(test)]
pub(super) mod tests;

pub use format::{CODE, Jaeger};
#[cfg(test)]
pub(super) use tests::{COMPACT, noted, numbered as numbered_batch};

/// Jaeger needs no state from one datagram to the next.
#[derive(Debug, Default)]
pub struct Scratch;

impl crate::FormatScratch for Scratch {}
