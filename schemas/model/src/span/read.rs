//! Reads rows of `spans` back as spans that borrow from their batch.
//!
//! `Spans` holds the typed columns of one batch, and a `Span` is one row of that batch. The attributes of a span,
//! resource, scope, event or link form a *set*, which is stored in three columns:
//!
//! ```text
//! map      {"route": "/a", "retries": "2", "ids": "[1,2]"}   each value as text
//! types    "sij"                                             a letter for each value: string, integer, nested
//! nested   [the protobuf of the list]                        the values that their text cannot restore
//! ```
//!
//! The iterator `Attributes` walks the three columns together, and restores each value's type.
use super::attributes::letter;
use super::{SpanKind, Status, text};
use arrow::array::{
    Array, ArrayRef, AsArray, BinaryArray, Float64Array, Int32Array, Int64Array, ListArray, MapArray, RecordBatch,
    StringArray, StructArray, TimestampMicrosecondArray,
};
use arrow::datatypes::Schema;
use arrow::error::ArrowError;
use std::ops::Range;

/// A value as it was sent.
#[derive(Debug, Clone, PartialEq)]
pub enum Stored<'b> {
    /// A string.
    Str(&'b str),
    /// An integer.
    Int(i64),
    /// A floating-point number.
    Double(f64),
    /// A boolean.
    Bool(bool),
    /// Bytes.
    Bytes(Vec<u8>),
    /// A list, map or other value, as a protobuf-encoded OTLP `AnyValue`.
    Nested(&'b [u8]),
    /// An empty `AnyValue`.
    Empty,
    /// No value at all.
    Missing,
}

/// An attribute as it is stored.
#[derive(Debug, Clone, PartialEq)]
pub struct Attribute<'b> {
    /// The key as it was sent, without the suffix that a duplicate key has in the map.
    pub key: &'b str,
    /// The value as text.
    pub text: &'b str,
    /// The value with its original type.
    pub value: Stored<'b>,
}

/// The three columns that hold attribute sets, with one set for each span, event or link.
#[derive(Debug)]
struct Sets {
    map: MapArray,
    types: StringArray,
    nested: ListArray,
}

impl Sets {
    fn get(&self, at: usize) -> Attributes<'_> {
        let offsets = self.map.value_offsets();
        let nested = self.nested.value_offsets();
        Attributes {
            keys: self.map.keys().as_string(),
            values: self.map.values().as_string(),
            at: offsets[at] as usize..offsets[at + 1] as usize,
            types: self.types.value(at).as_bytes(),
            nested: self.nested.values().as_binary(),
            nested_at: nested[at] as usize..nested[at + 1] as usize,
        }
    }
}

/// A set of attributes, in order.
#[derive(Debug, Clone)]
pub struct Attributes<'b> {
    keys: &'b StringArray,
    values: &'b StringArray,
    /// The indexes in `keys` and `values` of the attributes that are not read yet.
    at: Range<usize>,
    /// The type letters of the unread attributes; empty if all are plain strings.
    types: &'b [u8],
    nested: &'b BinaryArray,
    /// The indexes in `nested` of the unread nested values.
    nested_at: Range<usize>,
}

impl<'b> Attributes<'b> {
    /// The text of an attribute, by its key in the map.
    pub fn text(&self, key: &str) -> Option<&'b str> {
        self.at.clone().find(|at| self.keys.value(*at) == key).map(|at| self.values.value(at))
    }
}

impl<'b> Iterator for Attributes<'b> {
    type Item = Attribute<'b>;

    fn next(&mut self) -> Option<Attribute<'b>> {
        let at = self.at.next()?;
        let key = self.keys.value(at);
        let text = self.values.value(at);
        let letter = self.types.split_off_first().copied().unwrap_or(letter::STR);
        // A capital letter marks a duplicate key, which the map holds with a suffix, as in `retries#2`.
        let key = if letter.is_ascii_uppercase() { key.rsplit_once('#').map_or(key, |(key, _)| key) } else { key };
        // In a file written by another program, a value may not match its type letter. The value is then read as a
        // string.
        let value = match letter.to_ascii_lowercase() {
            letter::INT => text.parse().ok().map(Stored::Int),
            letter::DOUBLE => text::double(text).map(Stored::Double),
            letter::BOOL => Some(Stored::Bool(text == "true")),
            letter::BYTES => text::unbase64(text).map(Stored::Bytes),
            letter::NESTED => self.nested_at.next().map(|at| Stored::Nested(self.nested.value(at))),
            letter::EMPTY => Some(Stored::Empty),
            letter::MISSING => Some(Stored::Missing),
            _ => None,
        };
        Some(Attribute { key, text, value: value.unwrap_or(Stored::Str(text)) })
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.at.size_hint()
    }
}

/// Columns by name, with the table's types.
struct Columns(Vec<(String, ArrayRef)>);

impl Columns {
    fn from_batch(batch: &RecordBatch, schema: &Schema) -> Result<Columns, ArrowError> {
        let mut columns = Vec::new();
        for field in schema.fields() {
            let column = batch.column_by_name(field.name());
            let missing = || ArrowError::SchemaError(format!("column {} is required", field.name()));
            let column = arrow::compute::cast(column.ok_or_else(missing)?, field.data_type())?;
            columns.push((field.name().clone(), column));
        }
        Ok(Columns(columns))
    }

    fn from_struct(array: &StructArray) -> Columns {
        Columns(array.column_names().into_iter().map(str::to_owned).zip(array.columns().iter().cloned()).collect())
    }

    fn get<A: Array + Clone + 'static>(&self, name: &str) -> Result<A, ArrowError> {
        let column = self.0.iter().find(|(known, _)| known == name);
        let array = column.and_then(|(_, array)| array.as_any().downcast_ref::<A>());
        array.cloned().ok_or_else(|| ArrowError::SchemaError(format!("column {name} has an unexpected type")))
    }

    fn sets(&self, map: &str, types: &str, nested: &str) -> Result<Sets, ArrowError> {
        Ok(Sets { map: self.get(map)?, types: self.get(types)?, nested: self.get(nested)? })
    }
}

/// A batch's events or links.
#[derive(Debug)]
struct Parts {
    list: ListArray,
    /// An event's name, or a link's trace id, span id and trace state.
    texts: Vec<StringArray>,
    /// An event's time, or a link's flags.
    numbers: Int64Array,
    dropped: Int64Array,
    sets: Sets,
}

impl Parts {
    /// Reads a column of events or links. `texts` names the string fields of the list's structs, and `numbers` names
    /// the field with an event's time or a link's flags.
    fn new(list: ListArray, texts: &[&str], numbers: &str) -> Result<Parts, ArrowError> {
        let parts = Columns::from_struct(list.values().as_struct());
        Ok(Parts {
            texts: texts.iter().map(|name| parts.get(name)).collect::<Result<_, _>>()?,
            numbers: parts.get(numbers)?,
            dropped: parts.get("dropped_attributes")?,
            sets: parts.sets("attributes", "attribute_types", "attribute_nested")?,
            list,
        })
    }

    /// The indexes, in this type's columns, of the events or links of the span in `row`.
    fn range(&self, row: usize) -> Range<usize> {
        let offsets = self.list.value_offsets();
        offsets[row] as usize..offsets[row + 1] as usize
    }
}

/// An event of a span.
#[derive(Debug, Clone)]
pub struct Event<'b> {
    /// The event's time in ns since 1970 UTC.
    pub unix_nanos: u64,
    /// The event's name.
    pub name: &'b str,
    /// The event's attributes.
    pub attributes: Attributes<'b>,
    /// The number of attributes that the sender dropped.
    pub dropped_attributes: u32,
}

/// A link of a span.
#[derive(Debug, Clone)]
pub struct Link<'b> {
    /// The linked trace's id: hexadecimal, usually 32 digits.
    pub trace_id: &'b str,
    /// The linked span's id: hexadecimal, usually 16 digits.
    pub span_id: &'b str,
    /// W3C `tracestate`.
    pub trace_state: &'b str,
    /// W3C flags.
    pub flags: u32,
    /// The link's attributes.
    pub attributes: Attributes<'b>,
    /// The number of attributes that the sender dropped.
    pub dropped_attributes: u32,
}

/// The spans of a batch that has all columns of the table.
#[derive(Debug)]
pub struct Spans {
    timestamp: TimestampMicrosecondArray,
    received_at: TimestampMicrosecondArray,
    texts: Vec<StringArray>,
    start: Int64Array,
    duration: Int64Array,
    numbers: Vec<Int64Array>,
    attributes: Sets,
    resource: Sets,
    scope: Sets,
    events: Parts,
    links: Parts,
    extras: MapArray,
    probability: Float64Array,
    presence: Int32Array,
}

/// The names of the string columns. [`Span`]'s methods refer to these columns by index.
const TEXTS: [&str; 14] = [
    "trace_id",
    "span_id",
    "parent_span_id",
    "service",
    "name",
    "kind",
    "status",
    "status_message",
    "scope_name",
    "scope_version",
    "source",
    "trace_state",
    "resource_schema_url",
    "scope_schema_url",
];
/// The indexes of `kind` and `status` in [`TEXTS`].
const KIND_AT: usize = 5;
const STATUS_AT: usize = 6;
/// The names of the integer columns. [`Span`]'s methods refer to these columns by index.
const NUMBERS: [&str; 6] = [
    "flags",
    "dropped_attributes",
    "dropped_events",
    "dropped_links",
    "resource_dropped_attributes",
    "scope_dropped_attributes",
];

impl Spans {
    /// The spans in a batch, with its columns converted to the table's schema.
    pub(crate) fn with_schema(batch: &RecordBatch, schema: &Schema) -> Result<Spans, ArrowError> {
        let columns = Columns::from_batch(batch, schema)?;
        Ok(Spans {
            timestamp: columns.get("timestamp")?,
            received_at: columns.get("received_at")?,
            texts: TEXTS.iter().map(|name| columns.get(name)).collect::<Result<_, _>>()?,
            start: columns.get("start_unix_nanos")?,
            duration: columns.get("duration_nanos")?,
            numbers: NUMBERS.iter().map(|name| columns.get(name)).collect::<Result<_, _>>()?,
            attributes: columns.sets("attributes", "attribute_types", "attribute_nested")?,
            resource: columns.sets("resource_attributes", "resource_types", "resource_nested")?,
            scope: columns.sets("scope_attributes", "scope_types", "scope_nested")?,
            events: Parts::new(columns.get("events")?, &["name"], "time_unix_nanos")?,
            links: Parts::new(columns.get("links")?, &["trace_id", "span_id", "trace_state"], "flags")?,
            extras: columns.get("extras")?,
            probability: columns.get("sampling_probability")?,
            presence: columns.get("presence")?,
        })
    }

    /// The number of spans.
    pub fn len(&self) -> usize {
        self.timestamp.len()
    }

    /// True if the batch has no spans.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The span in a row.
    pub fn get(&self, row: usize) -> Span<'_> {
        Span { spans: self, row }
    }

    /// All spans.
    pub fn iter(&self) -> impl Iterator<Item = Span<'_>> {
        (0..self.len()).map(|row| self.get(row))
    }
}

/// One row of [`Spans`].
#[derive(Debug, Clone, Copy)]
pub struct Span<'b> {
    spans: &'b Spans,
    row: usize,
}

/// Defines a getter for each string column, given its index in [`TEXTS`] and its name.
macro_rules! texts {
    ($($at:literal $name:ident),* $(,)?) => {
        $(#[doc = concat!("`", stringify!($name), "`")] pub fn $name(self) -> &'b str {
            self.spans.texts[$at].value(self.row)
        })*
    };
}

/// Defines a getter for each integer column, given its index in [`NUMBERS`] and its name.
macro_rules! counts {
    ($($at:literal $name:ident),* $(,)?) => {
        $(#[doc = concat!("`", stringify!($name), "`")] pub fn $name(self) -> u32 {
            u32::try_from(self.spans.numbers[$at].value(self.row)).unwrap_or_default()
        })*
    };
}

impl<'b> Span<'b> {
    texts! {
        0 trace_id, 1 span_id, 2 parent_span_id, 3 service, 4 name, 7 status_message, 8 scope_name,
        9 scope_version, 10 source, 11 trace_state, 12 resource_schema_url, 13 scope_schema_url,
    }

    counts! {
        0 flags, 1 dropped_attributes, 2 dropped_events, 3 dropped_links, 4 resource_dropped_attributes,
        5 scope_dropped_attributes,
    }

    /// The span's role in a call, such as client or server.
    pub fn kind(self) -> SpanKind {
        SpanKind::of_word(self.spans.texts[KIND_AT].value(self.row)).unwrap_or_default()
    }

    /// The span's status.
    pub fn status(self) -> Status {
        Status::of_word(self.spans.texts[STATUS_AT].value(self.row)).unwrap_or_default()
    }

    /// The start time in µs since 1970 UTC.
    pub fn timestamp(self) -> i64 {
        self.spans.timestamp.value(self.row)
    }

    /// When the listener received the span, in µs since 1970 UTC.
    pub fn received_at(self) -> i64 {
        self.spans.received_at.value(self.row)
    }

    /// The start time in ns since 1970 UTC.
    pub fn start_unix_nanos(self) -> u64 {
        self.spans.start.value(self.row).cast_unsigned()
    }

    /// The duration in ns; `None` if the sender gave no end. Negative if the span ended before it started.
    pub fn duration_nanos(self) -> Option<i64> {
        self.spans.duration.is_valid(self.row).then(|| self.spans.duration.value(self.row))
    }

    /// The end time in ns since 1970 UTC; 0 if the sender gave none.
    pub fn end_unix_nanos(self) -> u64 {
        self.duration_nanos().map_or(0, |nanos| self.start_unix_nanos().wrapping_add(nanos.cast_unsigned()))
    }

    /// The span's own attributes.
    pub fn attributes(self) -> Attributes<'b> {
        self.spans.attributes.get(self.row)
    }

    /// The attributes of the span's resource.
    pub fn resource_attributes(self) -> Attributes<'b> {
        self.spans.resource.get(self.row)
    }

    /// The attributes of the span's instrumentation scope.
    pub fn scope_attributes(self) -> Attributes<'b> {
        self.spans.scope.get(self.row)
    }

    /// The span's events, in the sender's order.
    pub fn events(self) -> impl ExactSizeIterator<Item = Event<'b>> {
        let events = &self.spans.events;
        events.range(self.row).map(|at| Event {
            unix_nanos: events.numbers.value(at).cast_unsigned(),
            name: events.texts[0].value(at),
            attributes: events.sets.get(at),
            dropped_attributes: u32::try_from(events.dropped.value(at)).unwrap_or_default(),
        })
    }

    /// The span's links, in the sender's order.
    pub fn links(self) -> impl ExactSizeIterator<Item = Link<'b>> {
        let links = &self.spans.links;
        links.range(self.row).map(|at| Link {
            trace_id: links.texts[0].value(at),
            span_id: links.texts[1].value(at),
            trace_state: links.texts[2].value(at),
            flags: u32::try_from(links.numbers.value(at)).unwrap_or_default(),
            attributes: links.sets.get(at),
            dropped_attributes: u32::try_from(links.dropped.value(at)).unwrap_or_default(),
        })
    }

    /// The trace's sampling probability, if known.
    pub fn sampling_probability(self) -> Option<f64> {
        self.spans.probability.is_valid(self.row).then(|| self.spans.probability.value(self.row))
    }

    /// Looks up an extra, such as `zipkin.shared`.
    pub fn extra(self, key: &str) -> Option<&'b str> {
        self.extras().find(|(known, _)| *known == key).map(|(_, value)| value)
    }

    /// All format-specific data.
    pub fn extras(self) -> impl Iterator<Item = (&'b str, &'b str)> {
        let keys = self.spans.extras.keys().as_string::<i32>();
        let values = self.spans.extras.values().as_string::<i32>();
        let offsets = self.spans.extras.value_offsets();
        (offsets[self.row] as usize..offsets[self.row + 1] as usize).map(|at| (keys.value(at), values.value(at)))
    }

    /// The bits that record which parts of an OTLP span were absent or empty, as listed in [`super::presence`].
    pub fn presence(self) -> i32 {
        self.spans.presence.value(self.row)
    }
}
