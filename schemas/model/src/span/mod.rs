//! Spans: how formats write them to rows of the `spans` table, and how rows are read back as spans.
//!
//! Formats write straight into columns ([`SpanRows`]), so an incoming span is never an object tree. A span that arrived
//! as OTLP is returned by [`otlp`] exactly as it was sent, including its types, nested values, repeated keys and order.
mod attributes;
mod id;
pub mod json;
pub mod otlp;
mod parts;
mod probability;
pub mod proto;
pub mod read;
pub mod redact;
mod row;
mod rows;
mod shared;
mod text;

pub(crate) use attributes::nested_type;
pub use id::{hex, unhex};
pub use metlog_wire::span::{SpanKind, Status};
pub(crate) use parts::{event_fields, link_fields};
pub(crate) use probability::probability_of_trace_state;
pub use row::SpanRow;
pub use rows::SpanRows;
pub use shared::Set;
pub use text::{base64, unbase64};

/// Maximum bytes of text per span: the names, keys and values of its attributes, events and links.
pub const SPAN_BYTES_MAX: usize = 4 << 20;
/// Maximum combined number of attributes, events and links per span.
pub const SPAN_PARTS_MAX: usize = 128 * 1024;
/// Maximum bytes of text per resource or scope. The limit is low because each span gets a copy.
pub const SHARED_BYTES_MAX: usize = 64 * 1024;
/// Maximum bytes of copied resources and scopes per journal record, so that a small request cannot expand to gigabytes.
/// A listener lifts this limit, because it charges a request's rows to its memory budget beforehand.
pub(crate) const SHARED_RECORD_BYTES_MAX: usize = 256 << 20;
/// Maximum nesting depth of an attribute value, chosen to fit protobuf readers with a limit of 100 nested messages.
pub(crate) const NESTING_MAX: usize = 30;

/// An attribute value, borrowed from the input.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Value<'a> {
    /// A string.
    Str(&'a str),
    /// An integer.
    Int(i64),
    /// A floating-point number.
    Double(f64),
    /// A boolean.
    Bool(bool),
    /// Bytes.
    Bytes(&'a [u8]),
    /// A list, map or other value, as a protobuf-encoded OTLP `AnyValue`.
    Nested(&'a [u8]),
    /// An empty `AnyValue`.
    Empty,
    /// No value at all.
    Missing,
}

impl<'a> From<metlog_wire::span::Value<'a>> for Value<'a> {
    fn from(value: metlog_wire::span::Value<'a>) -> Self {
        use metlog_wire::span::Value as Sent;
        match value {
            Sent::Str(text) => Value::Str(text),
            Sent::Int(number) => Value::Int(number),
            Sent::Double(number) => Value::Double(number),
            Sent::Bool(value) => Value::Bool(value),
            Sent::Bytes(bytes) => Value::Bytes(bytes),
            Sent::Nested(bytes) => Value::Nested(bytes),
        }
    }
}

impl Value<'_> {
    /// Appends the text form used in attribute maps, which is empty for an empty value. Returns `None` and appends
    /// nothing if a nested value is not a valid `AnyValue` or is too deep.
    pub fn write(self, to: &mut Vec<u8>) -> Option<()> {
        text::write_value(self, to)
    }
}

/// Why a span is refused. The ledger counts each variant under its own reason.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Refusal {
    /// The span's trace id is missing or all zeros.
    NoTraceId,
    /// The span id is missing or all zeros.
    NoSpanId,
    /// The span starts outside of the years 1970 to 9999.
    Timestamp,
    /// The span exceeds [`SPAN_BYTES_MAX`] or [`SPAN_PARTS_MAX`].
    TooLarge,
    /// The span's resource or scope exceeds [`SHARED_BYTES_MAX`], or their copies in one journal record exceed
    /// [`SHARED_RECORD_BYTES_MAX`].
    ResourceTooLarge,
    /// A nested value is not an `AnyValue`, or is deeper than [`NESTING_MAX`].
    Nested,
}

impl Refusal {
    /// The reason under which the ledger counts the refusal.
    pub const fn reason(self) -> &'static str {
        match self {
            Refusal::NoTraceId => "no_trace_id",
            Refusal::NoSpanId => "no_span_id",
            Refusal::Timestamp => "timestamp_out_of_range",
            Refusal::TooLarge => "span_too_large",
            Refusal::ResourceTooLarge => "resource_too_large",
            Refusal::Nested => "bad_nested_value",
        }
    }
}

/// The bits of the `presence` column. OTLP distinguishes an absent part from an empty one, and these bits record the
/// difference, so that a span can be returned exactly as it was sent.
pub mod presence {
    /// An empty status was given.
    pub const STATUS: i32 = 1;
    /// No resource was given.
    pub(crate) const NO_RESOURCE: i32 = 2;
    /// No scope was given.
    pub(crate) const NO_SCOPE: i32 = 4;
    /// The parent was given as eight zeros.
    pub const ZERO_PARENT: i32 = 8;
}
