//! Zipkin span lists: v1 and v2 in JSON, v1 in Thrift, and v2 in protobuf. The first byte identifies the encoding.
//!
//! Everything is converted to a v2 span ([`span`]): tags become attributes in order, annotations become events, and the
//! local endpoint becomes the resource. Data without a column goes into `extras`, so that the Zipkin API can show each
//! span as it was sent:
//!
//! | extra | value |
//! |---|---|
//! | `zipkin.debug`, `zipkin.shared` | `true`, if the flag was set |
//! | `zipkin.local`, `zipkin.remote` | the endpoint, as JSON |
//! | `zipkin.tags` | how many of the leading attributes are tags; later attributes come from the remote endpoint |
//! | `zipkin.timestamp` | `absent`, if the span had no timestamp |
mod format;
mod json;
mod proto;
mod redact;
pub mod request;
mod span;
#[cfg(test)]
mod tests;
pub mod thrift;
mod v1;

pub use format::CODE;
pub(crate) use format::Zipkin;

/// Zipkin needs no state from one list to the next.
#[derive(Debug, Default)]
pub struct Scratch;

impl crate::FormatScratch for Scratch {}
