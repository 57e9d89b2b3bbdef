//! Rows of `spans`, built column by column straight from the input bytes. A resource and scope are set once and apply
//! to all following spans; a span is started, filled in any order, and committed or discarded.
//!
//! The *resource* is the process that sent a span, and the *scope* is the library that made it. Both are shared by many
//! spans, so their columns are filled late, for a whole run of rows at once:
//!
//! ```text
//! resource()        sets resource A
//! begin(), commit   row 0, whose resource and scope columns are still unfilled
//! begin(), commit   row 1, also unfilled
//! resource()        fills rows 0 and 1 from A, and then sets resource B
//! ```
//!
//! A new scope and the end of the batch fill those columns too. Each set of attributes becomes three columns: a map of
//! texts, a string with a letter for each value's type, and the nested values.
use super::attributes::Attributes;
use super::parts::{Parts, event_fields, link_fields};
use super::row::SpanRow;
use super::shared::{Set, Shared};
use crate::column::timestamps;
use crate::packed::{Packed, take_values};
use crate::streams::{ListColumn, StreamColumn, batch_with_types};
use arrow::array::{ArrayRef, Float64Array, Int32Array, Int64Array, RecordBatch};
use arrow::buffer::NullBuffer;
use arrow::datatypes::{DataType, SchemaRef};
use arrow::error::ArrowError;
use std::sync::Arc;

/// The resource attribute that names a span's service.
const SERVICE: &str = "service.name";

/// A row's scalar string columns, in the order of [`SpanRows::texts`].
#[derive(Debug, Clone, Copy)]
#[repr(usize)]
pub(super) enum Text {
    TraceId,
    SpanId,
    ParentSpanId,
    Service,
    Name,
    Kind,
    Status,
    StatusMessage,
    TraceState,
    ScopeName,
    ScopeVersion,
    Source,
    ResourceSchemaUrl,
    ScopeSchemaUrl,
}

/// The number of variants of [`Text`].
const TEXTS: usize = 14;
/// The number of string columns that a span sets itself. The later columns come from the resource and the scope.
pub(super) const OWN_TEXTS: usize = Text::ScopeName as usize;

/// A row's integer columns that default to 0.
#[derive(Debug, Clone, Copy)]
#[repr(usize)]
pub(super) enum Number {
    Flags,
    DroppedAttributes,
    DroppedEvents,
    DroppedLinks,
    ResourceDropped,
    ScopeDropped,
}

/// The number of variants of [`Number`].
const NUMBERS: usize = 6;
/// The number of integer columns that a span sets itself. The later columns come from the resource and the scope.
pub(super) const OWN_NUMBERS: usize = Number::ResourceDropped as usize;

/// Builds a [`RecordBatch`] for the `spans` table.
///
/// [`SpanRows::resource`] starts a group of spans sent together and clears the previous resource and scope, so it must
/// be called first for every datagram and request.
#[derive(Debug, Default)]
pub struct SpanRows {
    pub(super) timestamp: Vec<i64>,
    pub(super) received_at: Vec<i64>,
    pub(super) start: Vec<i64>,
    pub(super) duration: Vec<i64>,
    /// False for a span whose sender gave no end. That span's duration becomes null.
    pub(super) has_end: Vec<bool>,
    pub(super) texts: [Packed; TEXTS],
    pub(super) numbers: [Vec<i64>; NUMBERS],
    pub(super) probability: Vec<Option<f64>>,
    /// Bits that record which parts of an OTLP span were absent or empty.
    pub(super) presence: Vec<i32>,
    pub(super) attributes: Attributes,
    /// Only the types of resource attributes. The rest is in `resources` and `resource_nested`.
    pub(super) resource_attributes: Attributes,
    /// The attributes of each distinct resource, held once, and which resource each row has.
    resources: StreamColumn,
    /// The nested values of the resources, held once for each run of rows.
    resource_nested: ListColumn,
    pub(super) scope_attributes: Attributes,
    /// Data of the input format that has no column of its own, such as `zipkin.shared`.
    pub(super) extras: Attributes,
    pub(super) events: Parts,
    pub(super) links: Parts,
    /// The input format of the spans being added, such as `otlp`.
    pub(super) source: &'static str,
    /// The resource of the spans being added.
    pub(super) resource: Shared,
    /// The scope of the spans being added.
    pub(super) scope: Shared,
    /// The resource's `service.name`.
    service: String,
    /// Attributes that the listener is configured to add to every resource.
    constants: Vec<(String, String)>,
    /// The bytes of resources and scopes, counted once for each row of the current journal record, which is a group of
    /// inputs that were journaled together. A span that would take this sum over its limit is refused.
    pub(super) shared_bytes: usize,
    /// True if `shared_bytes` has no limit.
    pub(super) is_charged: bool,
    /// True if a row was begun and not committed, so that the columns may hold parts of that row.
    pub(super) has_open_row: bool,
}

impl SpanRows {
    /// The number of committed rows.
    pub fn len(&self) -> usize {
        self.timestamp.len()
    }

    /// True if no row is committed.
    pub fn is_empty(&self) -> bool {
        self.timestamp.is_empty()
    }

    /// The bytes of text in the rows, as a measure of the batch's size. A resource counts once for each of its rows.
    pub fn text_bytes(&self) -> usize {
        let sets = [&self.attributes, &self.resource_attributes, &self.scope_attributes, &self.extras];
        self.texts.iter().map(|column| column.bytes.len()).sum::<usize>()
            + sets.into_iter().map(Attributes::text_bytes).sum::<usize>()
            + self.resources.text_bytes()
            + self.resource_nested.text_bytes()
            + self.unfilled_rows() * (self.resource.bytes() + self.scope.bytes() + self.source.len())
            + self.events.text_bytes()
            + self.links.text_bytes()
    }

    /// Starts a new resource for the following spans, which have no scope until [`SpanRows::scope`] is called. `source`
    /// names the input format, such as `otlp`.
    pub fn resource(&mut self, source: &'static str) -> Set<'_> {
        self.fill_shared_columns();
        self.source = source;
        self.scope.clear();
        self.resource.clear();
        Set { shared: &mut self.resource }
    }

    /// Starts a new scope for the following spans, within the same resource.
    pub fn scope(&mut self) -> Set<'_> {
        self.fill_shared_columns();
        self.scope.clear();
        Set { shared: &mut self.scope }
    }

    /// Starts a span, discarding any uncommitted one.
    #[inline]
    pub fn begin(&mut self) -> SpanRow<'_> {
        if self.has_open_row {
            self.rollback();
        }
        self.has_open_row = true;
        SpanRow::new(self)
    }

    /// The bytes of text in the columns that count towards a span's size limit.
    #[inline]
    pub(super) fn own_bytes(&self) -> usize {
        let texts =
            [Text::Name, Text::StatusMessage, Text::TraceState].map(|text| self.texts[text as usize].bytes.len());
        texts.into_iter().sum::<usize>()
            + self.attributes.text_bytes()
            + self.extras.text_bytes()
            + self.events.text_bytes()
            + self.links.text_bytes()
    }

    /// Removes the uncommitted span's values from the columns.
    pub(super) fn rollback(&mut self) {
        let rows = self.timestamp.len();
        for column in &mut self.texts {
            column.truncate(rows);
        }
        for column in &mut self.numbers {
            column.truncate(rows);
        }
        for set in [&mut self.attributes, &mut self.resource_attributes, &mut self.scope_attributes, &mut self.extras] {
            set.truncate(rows);
        }
        self.events.rollback(rows);
        self.links.rollback(rows);
    }

    /// Drains the committed rows into one batch. If a resource has attributes, the batch is [compact](crate::streams):
    /// its rows share their resources, in columns that have other types than in `schema`.
    pub(crate) fn drain(&mut self, schema: SchemaRef) -> Result<RecordBatch, ArrowError> {
        self.rollback();
        self.fill_shared_columns();
        self.shared_bytes = 0;
        let ended = NullBuffer::from(take_values(&mut self.has_end));
        let [attributes, attribute_types, attribute_nested] = self.attributes.finish()?;
        let [empty_maps, resource_types, empty_lists] = self.resource_attributes.finish()?;
        let resource_attributes = self.resources.drain(empty_maps)?;
        let resource_nested = self.resource_nested.drain(empty_lists)?;
        let [scope_attributes, scope_types, scope_nested] = self.scope_attributes.finish()?;
        let [extras, ..] = self.extras.finish()?;
        let events = self.finish_events(schema.field_with_name("events")?.data_type())?;
        let links = self.finish_links(schema.field_with_name("links")?.data_type())?;
        let mut texts = Vec::with_capacity(TEXTS);
        for column in &mut self.texts {
            texts.push(Arc::new(column.texts()?) as ArrayRef);
        }
        let text = |column: Text| texts[column as usize].clone();
        let numbers = self.numbers.each_mut().map(|column| Arc::new(Int64Array::from(take_values(column))) as ArrayRef);
        let number = |column: Number| numbers[column as usize].clone();
        let columns: Vec<ArrayRef> = vec![
            timestamps(take_values(&mut self.timestamp)),
            timestamps(take_values(&mut self.received_at)),
            text(Text::TraceId),
            text(Text::SpanId),
            text(Text::ParentSpanId),
            text(Text::Service),
            text(Text::Name),
            text(Text::Kind),
            text(Text::Status),
            text(Text::StatusMessage),
            Arc::new(Int64Array::from(take_values(&mut self.start))),
            Arc::new(Int64Array::try_new(take_values(&mut self.duration).into(), Some(ended))?),
            attributes,
            resource_attributes,
            scope_attributes,
            events,
            links,
            text(Text::ScopeName),
            text(Text::ScopeVersion),
            text(Text::Source),
            text(Text::TraceState),
            number(Number::Flags),
            attribute_types,
            attribute_nested,
            resource_types,
            resource_nested,
            scope_types,
            scope_nested,
            number(Number::DroppedAttributes),
            number(Number::DroppedEvents),
            number(Number::DroppedLinks),
            number(Number::ResourceDropped),
            number(Number::ScopeDropped),
            text(Text::ResourceSchemaUrl),
            text(Text::ScopeSchemaUrl),
            Arc::new(Float64Array::from(take_values(&mut self.probability))),
            extras,
            Arc::new(Int32Array::from(take_values(&mut self.presence))),
        ];
        batch_with_types(schema, columns)
    }

    /// Drains the events into the column `events`, which has a list of structs for each span.
    fn finish_events(&mut self, list_type: &DataType) -> Result<ArrayRef, ArrowError> {
        let events = &mut self.events;
        let [attributes, types, nested] = events.attributes.finish()?;
        let columns: Vec<ArrayRef> = vec![
            Arc::new(Int64Array::from(take_values(&mut events.numbers))),
            Arc::new(events.texts[0].texts()?),
            attributes,
            types,
            nested,
            Arc::new(Int64Array::from(take_values(&mut events.dropped))),
        ];
        events.finish(list_type, event_fields(), columns)
    }

    /// Drains the links into the column `links`, which has a list of structs for each span.
    fn finish_links(&mut self, list_type: &DataType) -> Result<ArrayRef, ArrowError> {
        let links = &mut self.links;
        let [attributes, types, nested] = links.attributes.finish()?;
        let [trace_id, span_id, trace_state] = &mut links.texts;
        let columns: Vec<ArrayRef> = vec![
            Arc::new(trace_id.texts()?),
            Arc::new(span_id.texts()?),
            Arc::new(trace_state.texts()?),
            Arc::new(Int64Array::from(take_values(&mut links.numbers))),
            attributes,
            types,
            nested,
            Arc::new(Int64Array::from(take_values(&mut links.dropped))),
        ];
        links.finish(list_type, link_fields(), columns)
    }
}

impl SpanRows {
    /// Resets the count of copied resource and scope bytes, which is limited per journal record.
    pub(crate) fn reset_shared_bytes(&mut self) {
        self.shared_bytes = 0;
    }

    /// Lifts the limit on copied resource and scope bytes, for a caller that has made sure that the rows fit in memory.
    pub fn set_charged(&mut self, is_charged: bool) {
        self.is_charged = is_charged;
    }

    /// Sets attributes that are added to all later resources. A resource's own attribute takes precedence over a
    /// constant with the same key.
    pub fn set_constants(&mut self, attributes: &[(String, String)]) {
        attributes.clone_into(&mut self.constants);
    }

    /// Links the row being committed to the current resource and scope. Sets the row's service if the span named none,
    /// and counts the bytes that [`SpanRows::fill_shared_columns`] will later copy to the row.
    pub(super) fn attach_shared(&mut self) {
        // Only the first span of a resource and scope has to close them, and to look up the service.
        if self.unfilled_rows() == 0 {
            self.resource.close(&self.constants);
            self.scope.close(&[]);
            self.resource.attributes.first_value(SERVICE).unwrap_or_default().clone_into(&mut self.service);
        }
        self.shared_bytes += self.resource.bytes() + self.scope.bytes();
        // The column has no value for this row yet unless the span named its own service.
        if self.texts[Text::Service as usize].len() == self.timestamp.len() {
            self.texts[Text::Service as usize].push(&self.service);
        }
    }

    /// The number of committed rows whose resource and scope columns are not filled yet.
    fn unfilled_rows(&self) -> usize {
        self.len() - self.resource_attributes.len()
    }

    /// Fills the resource and scope columns of all rows that were committed since the last call.
    fn fill_shared_columns(&mut self) {
        let rows = self.len();
        let times = self.unfilled_rows();
        if times == 0 {
            return;
        }
        self.resource_attributes.share(
            &self.resource.attributes,
            times,
            &mut self.resources,
            &mut self.resource_nested,
        );
        self.scope_attributes.repeat(&self.scope.attributes, times);
        let texts = [
            (Text::ScopeName, self.scope.name.as_str()),
            (Text::ScopeVersion, self.scope.version.as_str()),
            (Text::ScopeSchemaUrl, self.scope.schema_url.as_str()),
            (Text::ResourceSchemaUrl, self.resource.schema_url.as_str()),
            (Text::Source, self.source),
        ];
        for (column, text) in texts {
            self.texts[column as usize].fill(rows, text);
        }
        let dropped = [(Number::ResourceDropped, self.resource.dropped), (Number::ScopeDropped, self.scope.dropped)];
        for (column, count) in dropped {
            self.numbers[column as usize].resize(rows, i64::from(count));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Refusal, SHARED_RECORD_BYTES_MAX, Value};
    use super::*;

    /// The limit applies per journal record, not per batch. A replay of the journal makes larger batches, and must
    /// still accept every span that was acknowledged.
    #[test]
    fn copies_of_a_resource_are_limited_by_record() {
        let mut rows = SpanRows::default();
        rows.resource("otlp").attribute("k", Value::Str(&"v".repeat(59_999)));
        let add = |rows: &mut SpanRows| {
            let mut row = rows.begin();
            row.trace_id([1; 16]).span_id([1; 8]);
            row.commit(0)
        };
        for _ in 0..2 {
            rows.reset_shared_bytes();
            (0..SHARED_RECORD_BYTES_MAX / 60_000).for_each(|_| add(&mut rows).unwrap());
            assert_eq!(add(&mut rows), Err(Refusal::ResourceTooLarge));
        }
    }
}
