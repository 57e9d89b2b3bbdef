//! Traces and spans as Rust values, between the rows of `spans` and the interfaces that show traces.
//!
//! A trace is assembled from spans, corrected on request for faults such as clock skew ([`adjust`]), and viewed as a
//! tree ([`tree`]) or by its critical path ([`critical_path`]). Only `find` queries rows. Everything else here is pure
//! computation.
pub mod adjust;
pub mod critical_path;
pub mod find;
pub mod halves;
mod ids;
mod known_calls;
mod model;
pub mod otlp;
mod source;
pub mod tree;

pub use ids::from_base64;
pub use ids::{SpanId, TraceId};
pub use known_calls::{Dependency, KnownCalls, SpanSet};
pub use model::{Attribute, Event, Link, Resource, Scope, Span, SpanKind, Status, Trace, Value, value_of};
pub use source::{SpanScan, SpanSource};

#[cfg(test)]
pub(crate) mod tests;
