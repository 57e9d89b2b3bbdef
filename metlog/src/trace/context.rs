//! A span's propagated context: IDs, sampling decision, trace state and baggage.
use super::baggage::Item;
use crate::text::{DIGITS, hex};
use std::fmt;

/// The identity of a span as it travels between programs. Made by [`Span::context`](crate::Span::context), or from
/// headers by [`Context::extract`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Context {
    pub(super) trace_id: [u8; 16],
    pub(super) span_id: [u8; 8],
    /// Whether the trace is sampled; `None` if nobody has decided yet.
    pub(super) sampled: Option<bool>,
    /// W3C's `random` flag: true if the low 56 bits of the trace id are random.
    pub(super) random: bool,
    /// True if Jaeger's or B3's debug flag forces sampling.
    pub(super) debug: bool,
    pub(super) trace_state: String,
    pub(super) baggage: Vec<Item>,
    /// True if the context came from another program.
    pub(super) remote: bool,
}

impl Context {
    /// The trace ID.
    pub fn trace_id(&self) -> [u8; 16] {
        self.trace_id
    }

    /// The span ID.
    pub fn span_id(&self) -> [u8; 8] {
        self.span_id
    }

    /// The trace ID in hexadecimal, 32 digits.
    pub fn trace_id_text(&self) -> String {
        hex(&self.trace_id)
    }

    /// The span ID in hexadecimal, 16 digits.
    pub fn span_id_text(&self) -> String {
        hex(&self.span_id)
    }

    /// Whether the trace is sampled; `None` if nobody has decided yet.
    pub fn is_sampled(&self) -> Option<bool> {
        self.sampled
    }

    /// True if Jaeger's or B3's debug flag forces sampling.
    pub fn is_debug(&self) -> bool {
        self.debug
    }

    /// True if the context came from another program.
    pub fn is_remote(&self) -> bool {
        self.remote
    }

    /// W3C `tracestate`.
    pub fn trace_state(&self) -> &str {
        &self.trace_state
    }

    /// Returns a baggage value.
    pub fn baggage(&self, key: &str) -> Option<&str> {
        self.baggage.iter().find(|item| item.key == key).map(|item| item.value.as_str())
    }

    /// Returns all baggage as key-value pairs.
    pub fn baggage_items(&self) -> impl Iterator<Item = (&str, &str)> {
        self.baggage.iter().map(|item| (item.key.as_str(), item.value.as_str()))
    }

    #[cfg(feature = "tower")]
    pub(crate) fn with_baggage(self, baggage: Vec<Item>) -> Context {
        Context { baggage, ..self }
    }

    /// The W3C trace flags: 1 for sampled, and 2 for a random trace ID.
    pub(super) fn flags(&self) -> u8 {
        u8::from(self.sampled == Some(true)) | u8::from(self.random) << 1
    }
}

/// `00-<trace>-<span>-<flags>`, as in `traceparent`.
impl fmt::Display for Context {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "00-{}-{}-{:02x}", hex(&self.trace_id), hex(&self.span_id), self.flags())
    }
}

/// Formats an id of `N` bytes as `M` hexadecimal digits, without allocating.
pub(super) fn hex_of<const N: usize, const M: usize>(id: [u8; N]) -> [u8; M] {
    let mut text = [b'0'; M];
    // Each byte fills two digits, the high half first.
    for (digits, byte) in text.chunks_exact_mut(2).zip(id) {
        digits.copy_from_slice(&[DIGITS[usize::from(byte >> 4)], DIGITS[usize::from(byte & 15)]]);
    }
    text
}

/// Parses an id of `N` bytes from hexadecimal digits in either case, padding with zeros on the left. An id that is all
/// zeros is invalid.
pub(super) fn id<const N: usize>(text: &str) -> Option<[u8; N]> {
    if text.is_empty() || text.len() > 2 * N || !text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return None;
    }
    let number = u128::from_str_radix(text, 16).ok().filter(|number| *number != 0)?;
    // The number has at most `N` significant bytes, which come last in big-endian order.
    number.to_be_bytes().last_chunk::<N>().copied()
}
