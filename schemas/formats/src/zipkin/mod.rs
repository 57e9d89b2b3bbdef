//! Zipkin span lists: v1 and v2 in JSON, v1 in Thrift, and v2 in protobuf. The first byte identifies the encoding.
//!
//! Everything is converted to a v2 span ([`span`]): tags become attributes in order, annotations become events, and the
//! local endpoint becomes the resource. Data without a column goes into `extras`, so that the Zipkin API can show each
//! span as sent: `zipkin.debug`, `zipkin.shared`, `zipkin.local`, `zipkin.remote`, `zipkin.tags` (how many attributes
//! are tags; later ones derive from the remote endpoint), `zipkin.timestamp` (`absent`).
mod format;
mod json;
mod proto;
pub mod request;
mod span;
#[cfg(test)]
mod tests;
pub mod thrift;
mod v1;

pub use format::{CODE, Zipkin};

/// Keeps no state from one list to the next.
#[derive(Debug, Default)]
pub struct Scratch;

impl Scratch {
    pub(crate) fn begin(&mut self) {}
}
