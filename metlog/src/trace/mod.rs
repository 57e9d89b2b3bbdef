//! Distributed tracing: spans, sampling and propagation.
//!
//! A trace's root span makes the sampling decision, which propagates with the IDs in a [`Context`]. A span is sent when
//! it ends. Spans use the same queue and datagrams as messages, and each counts as a message in
//! [`Stats`](crate::Stats).
mod baggage;
mod context;
mod current;
pub(crate) mod ids;
mod propagation;
mod span;
mod w3c;

pub use context::Context;
pub use current::current;
pub use propagation::Format;
pub use span::{Entered, Instrument, Instrumented, Span};

#[cfg(feature = "tower")]
pub(crate) use baggage::Item;
pub(crate) use current::{has_entered_span, ids_of_current};
#[cfg(feature = "tower")]
pub(crate) use propagation::extract;
pub(crate) use span::ClientRef;

/// The limit on a span's attributes, on its events, and on its links. Further ones are dropped and counted.
pub const SPAN_PARTS_MAX: u32 = 128;

#[cfg(test)]
mod tests;
