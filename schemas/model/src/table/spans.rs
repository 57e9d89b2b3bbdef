//! The `spans` table: one row per span. Its rows are built in `span/rows.rs`.
use super::{Column, ColumnEncoding, Definition, Owner, RowBuilder, Table, TableRows};
use crate::column::{list_of, map_type, timestamp_type};
use crate::span::read::Spans;
use crate::span::{event_fields, link_fields, nested_type};
use arrow::array::RecordBatch;
use arrow::datatypes::DataType::{self, Float64, Int32, Int64, Utf8};
use arrow::error::ArrowError;

pub use crate::span::SpanRows as Rows;

/// The encodings of an attribute map's keys and values.
const MAP: &[ColumnEncoding] = &[ColumnEncoding::Word, ColumnEncoding::Word];
const WORD: &[ColumnEncoding] = &[ColumnEncoding::Word];
const NUMBER: &[ColumnEncoding] = &[ColumnEncoding::Number];

/// See [`super::Table::definition`].
pub(super) fn definition() -> Definition {
    let columns = [query_columns(), round_trip_columns()].concat();
    Definition::new("One row per span.", &["service", "name", "timestamp"], columns)
        .with_time("timestamp")
        .with_key(&["trace_id", "span_id"])
        .owned_by(Owner::Column("service"))
}

/// The encodings of an event's Parquet leaves: time, name, the attributes' keys, values, types and nested values, and
/// the number of dropped attributes.
const EVENT_ENCODINGS: &[ColumnEncoding] = &[
    ColumnEncoding::Time,
    ColumnEncoding::Word,
    ColumnEncoding::Word,
    ColumnEncoding::Word,
    ColumnEncoding::Word,
    ColumnEncoding::Text,
    ColumnEncoding::Number,
];
/// The encodings of a link's Parquet leaves: trace id, span id, trace state, flags, and then the same five leaves for
/// attributes as in an event.
const LINK_ENCODINGS: &[ColumnEncoding] = &[
    ColumnEncoding::Word,
    ColumnEncoding::Word,
    ColumnEncoding::Word,
    ColumnEncoding::Number,
    ColumnEncoding::Word,
    ColumnEncoding::Word,
    ColumnEncoding::Word,
    ColumnEncoding::Text,
    ColumnEncoding::Number,
];

/// The columns that span queries rely on.
fn query_columns() -> Vec<Column> {
    let label = &[ColumnEncoding::Label];
    let text = &[ColumnEncoding::Text];
    let list = |fields| list_of(DataType::Struct(fields));
    vec![
        Column::new("timestamp", timestamp_type(), &[ColumnEncoding::Time], "when it started, by the sender's clock"),
        Column::new("received_at", timestamp_type(), &[ColumnEncoding::Time], "when the listener received it"),
        Column::new("trace_id", Utf8, &[ColumnEncoding::Key], "trace ID: 32 lower-case hexadecimal digits"),
        Column::new("span_id", Utf8, text, "span ID: 16 lower-case hexadecimal digits"),
        Column::new("parent_span_id", Utf8, text, "parent span ID, 16 digits; empty for a root span"),
        Column::new("service", Utf8, label, "the resource's `service.name`; empty if it has none"),
        Column::new("name", Utf8, label, "operation name"),
        Column::new("kind", Utf8, label, "`internal`, `server`, `client`, `producer`, `consumer`, or empty"),
        Column::new("status", Utf8, label, "`ok`, `error`, or empty if it is not set"),
        Column::new("status_message", Utf8, WORD, "error description; may be empty"),
        Column::new("start_unix_nanos", Int64, &[ColumnEncoding::Time], "start, ns since 1970 UTC"),
        Column::new(
            "duration_nanos",
            Int64,
            &[ColumnEncoding::Time],
            "end minus start, ns; negative if it ended before it started. Null if the sender gave no end",
        )
        .or_null(),
        Column::new("attributes", map_type(), MAP, "attributes, each value as text: `attributes['http.route']`"),
        Column::new("resource_attributes", map_type(), MAP, "resource attributes: host, process, version"),
        Column::new("scope_attributes", map_type(), MAP, "attributes of the instrumentation scope"),
        Column::new(
            "events",
            list(event_fields()),
            EVENT_ENCODINGS,
            "span events, in the sender's order; `time_unix_nanos` is ns since 1970 UTC",
        ),
        Column::new("links", list(link_fields()), LINK_ENCODINGS, "links to related spans"),
        Column::new("scope_name", Utf8, label, "name of the instrumentation library; may be empty"),
        Column::new("scope_version", Utf8, WORD, "version of that library; may be empty"),
        Column::new(
            "source",
            Utf8,
            WORD,
            "the format it was received in: `metlog`, `otlp`, `jaeger`, `zipkin`, `milo`",
        ),
    ]
}

/// The remaining columns, which are needed to restore a span exactly as it was sent.
fn round_trip_columns() -> Vec<Column> {
    let types = "types of `attributes`, one letter each, in order; empty if all are strings";
    let nested = "values of `attributes` that cannot be restored from their text, as OTLP's `AnyValue`";
    vec![
        Column::new("trace_state", Utf8, WORD, "W3C `tracestate`; may be empty"),
        Column::new("flags", Int64, NUMBER, "W3C trace flags; bits 8 and 9 as in OTLP: whether the parent is remote"),
        Column::new("attribute_types", Utf8, WORD, types),
        Column::new("attribute_nested", nested_type(), &[ColumnEncoding::Text], nested),
        Column::new("resource_types", Utf8, WORD, "like `attribute_types`, for `resource_attributes`"),
        Column::new("resource_nested", nested_type(), WORD, "like `attribute_nested`, for `resource_attributes`"),
        Column::new("scope_types", Utf8, WORD, "like `attribute_types`, for `scope_attributes`"),
        Column::new("scope_nested", nested_type(), WORD, "like `attribute_nested`, for `scope_attributes`"),
        Column::new("dropped_attributes", Int64, NUMBER, "attributes dropped by the sender"),
        Column::new("dropped_events", Int64, NUMBER, "events dropped by the sender"),
        Column::new("dropped_links", Int64, NUMBER, "links dropped by the sender"),
        Column::new("resource_dropped_attributes", Int64, NUMBER, "resource attributes dropped by the sender"),
        Column::new("scope_dropped_attributes", Int64, NUMBER, "scope attributes dropped by the sender"),
        Column::new("resource_schema_url", Utf8, WORD, "schema URL of the resource; may be empty"),
        Column::new("scope_schema_url", Utf8, WORD, "schema URL of the scope; may be empty"),
        Column::new(
            "sampling_probability",
            Float64,
            NUMBER,
            "sampling probability of the trace: `sum(1 / sampling_probability)` estimates the count before \
             sampling. Null if unknown",
        )
        .or_null(),
        Column::new("extras", map_type(), MAP, "format-specific extras: `zipkin.shared`, `jaeger.flags`, `warning`"),
        Column::new(
            "presence",
            Int32,
            NUMBER,
            "bit flags for OTLP parts that were empty or absent: 1 status present, 2 no resource, 4 no scope, 8 \
             all-zero parent ID",
        ),
    ]
}

impl Rows {
    /// Drains the committed rows into one batch.
    ///
    /// # Errors
    /// Only if Arrow refuses the columns, which would be a bug.
    pub fn finish(&mut self) -> Result<RecordBatch, ArrowError> {
        crate::streams::expand(&self.finish_compact()?)
    }
}

impl RowBuilder for Rows {
    fn begin_record(&mut self) {
        self.reset_shared_bytes();
    }

    fn len(&self) -> usize {
        Rows::len(self)
    }

    fn text_bytes(&self) -> usize {
        Rows::text_bytes(self)
    }

    fn finish(&mut self) -> Result<RecordBatch, ArrowError> {
        Rows::finish(self)
    }

    fn finish_compact(&mut self) -> Result<RecordBatch, ArrowError> {
        self.drain(Table::Spans.schema())
    }
}

impl TableRows for Rows {
    const TABLE: Table = Table::Spans;
}

impl Spans {
    /// The spans in a batch, with columns looked up by name. Equivalent types, such as views and dictionaries, are
    /// converted.
    ///
    /// # Errors
    /// If a column is missing or its type cannot be converted.
    pub fn new(batch: &RecordBatch) -> Result<Spans, ArrowError> {
        Spans::with_schema(batch, &Table::Spans.schema())
    }
}
