//! Span types that are independent of transport: kind, status and attribute values.

/// A span's role in a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum SpanKind {
    /// Not specified.
    #[default]
    Unspecified,
    /// Within a program.
    Internal,
    /// The span served a request.
    Server,
    /// The span sent a request and waited for the response.
    Client,
    /// The span sent a message to a queue.
    Producer,
    /// The span received a message from a queue.
    Consumer,
}

impl SpanKind {
    /// All kinds, indexed by OTLP number.
    pub const ALL: [SpanKind; 6] = [
        SpanKind::Unspecified,
        SpanKind::Internal,
        SpanKind::Server,
        SpanKind::Client,
        SpanKind::Producer,
        SpanKind::Consumer,
    ];

    /// The kind's name in the `kind` column.
    pub const fn word(self) -> &'static str {
        match self {
            SpanKind::Unspecified => "",
            SpanKind::Internal => "internal",
            SpanKind::Server => "server",
            SpanKind::Client => "client",
            SpanKind::Producer => "producer",
            SpanKind::Consumer => "consumer",
        }
    }

    /// The kind's number in OTLP.
    pub const fn number(self) -> i32 {
        self as i32
    }

    /// The kind with this OTLP number.
    pub fn of_number(number: i32) -> Option<SpanKind> {
        SpanKind::ALL.get(usize::try_from(number).ok()?).copied()
    }

    /// Parses a case-insensitive name; `None` if unknown.
    pub fn of_word(word: &str) -> Option<SpanKind> {
        SpanKind::ALL.into_iter().find(|kind| kind.word().eq_ignore_ascii_case(word))
    }
}

/// How a span ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum Status {
    /// Not specified.
    #[default]
    Unset,
    /// Explicitly marked as successful.
    Ok,
    /// The operation failed.
    Error,
}

impl Status {
    /// All statuses, indexed by OTLP number.
    pub const ALL: [Status; 3] = [Status::Unset, Status::Ok, Status::Error];

    /// The status's name in the `status` column.
    pub const fn word(self) -> &'static str {
        match self {
            Status::Unset => "",
            Status::Ok => "ok",
            Status::Error => "error",
        }
    }

    /// The status's number in OTLP.
    pub const fn number(self) -> i32 {
        self as i32
    }

    /// The status with this OTLP number.
    pub fn of_number(number: i32) -> Option<Status> {
        Status::ALL.get(usize::try_from(number).ok()?).copied()
    }

    /// Parses a name as stored in the column.
    pub fn of_word(word: &str) -> Option<Status> {
        Status::ALL.into_iter().find(|status| status.word() == word)
    }
}

/// An attribute value.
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
}

impl<'a> From<&'a str> for Value<'a> {
    fn from(text: &'a str) -> Self {
        Value::Str(text)
    }
}

impl<'a> From<&'a String> for Value<'a> {
    fn from(text: &'a String) -> Self {
        Value::Str(text)
    }
}

impl From<bool> for Value<'_> {
    fn from(value: bool) -> Self {
        Value::Bool(value)
    }
}

impl From<f64> for Value<'_> {
    fn from(number: f64) -> Self {
        Value::Double(number)
    }
}

impl From<f32> for Value<'_> {
    fn from(number: f32) -> Self {
        Value::Double(number.into())
    }
}

macro_rules! from_integer {
    ($($number:ty),*) => {
        $(impl From<$number> for Value<'_> {
            fn from(number: $number) -> Self {
                Value::Int(number.into())
            }
        })*
    };
}

from_integer!(i64, i32, i16, i8, u32, u16, u8);

/// Saturates at the largest `i64`.
impl From<u64> for Value<'_> {
    fn from(number: u64) -> Self {
        Value::Int(i64::try_from(number).unwrap_or(i64::MAX))
    }
}

/// Saturates at the largest `i64`.
impl From<usize> for Value<'_> {
    fn from(number: usize) -> Self {
        Value::Int(i64::try_from(number).unwrap_or(i64::MAX))
    }
}
