//! Traces and spans as Rust values, and the interface through which `metlog-traces` reads spans.
//!
//! A trace is assembled from spans, and viewed as a tree ([`tree`]) or by its critical path ([`critical_path`]).
pub mod critical_path;
mod ids;
mod known_calls;
mod model;
mod source;
pub mod tree;

pub use ids::from_base64;
pub use ids::{SpanId, TraceId};
pub use known_calls::{Dependency, KnownCalls, SpanSet};
pub use model::{Attribute, Event, Link, Resource, Scope, Span, SpanKind, Status, Trace, Value, value_of};
pub use source::{SpanScan, SpanSource};

#[cfg(test)]
pub(crate) mod tests;
