//! Jaeger as its clients, agents and collectors send it: `emitBatch` in Thrift compact and binary, the old
//! `emitZipkinBatch`, and `PostSpans` in protobuf. The first byte says which one it is.
//!
//! Tags, logs and references keep their original order and types, so the Jaeger API shows them as Jaeger would; the
//! `kind`, `status` and `sampling_probability` columns are derived from them.
mod batch;
mod format;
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

impl Scratch {
    pub(crate) fn begin(&mut self) {}
}
