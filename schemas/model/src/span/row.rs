//! A span being written: filled in any order, then committed or discarded.
//!
//! Most setters write straight into the columns of the batch builder, `SpanRows`. The row's index is the number of
//! committed rows, `rows.timestamp.len()`, because only `commit` appends a timestamp. Setters never fail: a problem is
//! remembered, and `commit` then refuses the span and removes its values.
//!
//! Besides attributes, events and links, a span has *extras*: data of the input format that has no column of its own. A
//! span's resource and instrumentation scope are shared with other spans, and are set on the builder.
use super::id::write_hex;
use super::rows::{Number, OWN_NUMBERS, OWN_TEXTS, SpanRows, Text};
use super::shared::Shared;
use super::{
    Refusal, SHARED_BYTES_MAX, SHARED_RECORD_BYTES_MAX, SPAN_BYTES_MAX, SPAN_PARTS_MAX, SpanKind, Status, Value,
};
use super::{presence, probability_of_trace_state};

const NANOS_PER_MICRO: u64 = 1_000;
/// A span's size is checked each time that this many attributes, events, links and extras were added.
const PARTS_PER_SIZE_CHECK: usize = 64;

/// An uncommitted span, discarded on drop.
#[derive(Debug)]
pub struct SpanRow<'r> {
    rows: &'r mut SpanRows,
    start: u64,
    end: Option<u64>,
    has_trace_id: bool,
    has_span_id: bool,
    probability: Option<f64>,
    /// The bits that `SpanRow::present` has set.
    presence: i32,
    /// The bytes of text in the builder before this row began. The row's size is the growth since then.
    bytes_before: usize,
    /// The number of attributes, events, links and extras added so far.
    parts: usize,
    /// Why the span must be refused, if adding a part has failed.
    refusal: Option<Refusal>,
}

impl<'r> SpanRow<'r> {
    #[inline]
    pub(super) fn new(rows: &'r mut SpanRows) -> SpanRow<'r> {
        SpanRow {
            bytes_before: rows.own_bytes(),
            parts: 0,
            rows,
            start: 0,
            end: None,
            has_trace_id: false,
            has_span_id: false,
            probability: None,
            presence: 0,
            refusal: None,
        }
    }

    /// Sets this row's value in a string column; the last write wins.
    #[inline]
    fn text(&mut self, column: Text, text: &[u8]) -> &mut Self {
        let at = self.rows.timestamp.len();
        self.rows.texts[column as usize].set(at, text);
        self
    }

    /// Sets this row's value in an integer column; the last write wins.
    #[inline]
    fn number(&mut self, column: Number, number: u32) -> &mut Self {
        let at = self.rows.timestamp.len();
        let numbers = &mut self.rows.numbers[column as usize];
        numbers.truncate(at);
        numbers.push(i64::from(number));
        self
    }

    /// Sets this row's value in a column of ids, as hexadecimal text; the last write wins.
    fn id<const N: usize>(&mut self, column: Text, id: &[u8; N]) {
        let at = self.rows.timestamp.len();
        let ids = &mut self.rows.texts[column as usize];
        ids.truncate(at);
        write_hex(id, &mut ids.bytes);
        ids.end();
    }

    /// Sets the trace id; all zeros means missing.
    pub fn trace_id(&mut self, id: [u8; 16]) -> &mut Self {
        self.has_trace_id = id != [0; 16];
        self.id(Text::TraceId, &id);
        self
    }

    /// Sets the span id; all zeros means missing.
    pub fn span_id(&mut self, id: [u8; 8]) -> &mut Self {
        self.has_span_id = id != [0; 8];
        self.id(Text::SpanId, &id);
        self
    }

    /// Sets the parent id; all zeros means none, as for a root.
    pub fn parent_span_id(&mut self, id: [u8; 8]) -> &mut Self {
        if id != [0; 8] {
            self.id(Text::ParentSpanId, &id);
        }
        self
    }

    /// Sets the W3C `tracestate`.
    pub fn trace_state(&mut self, state: &str) -> &mut Self {
        self.text(Text::TraceState, state.as_bytes())
    }

    /// Sets the flags: W3C's trace flags, with OTLP's bits above them.
    pub fn flags(&mut self, flags: u32) -> &mut Self {
        self.number(Number::Flags, flags)
    }

    /// Sets the operation name.
    pub fn name(&mut self, name: &str) -> &mut Self {
        self.text(Text::Name, name.as_bytes())
    }

    /// Sets the service. Without this call, the service is the resource's `service.name`.
    pub fn service(&mut self, service: &str) -> &mut Self {
        self.text(Text::Service, service.as_bytes())
    }

    /// Sets the span's role in a call, such as client or server.
    pub fn kind(&mut self, kind: SpanKind) -> &mut Self {
        self.text(Text::Kind, kind.word().as_bytes())
    }

    /// Sets the span's role from its number in OTLP. An unknown number is kept as the extra `otlp.kind`.
    pub fn kind_number(&mut self, number: i32) -> &mut Self {
        match SpanKind::of_number(number) {
            Some(kind) => self.kind(kind),
            None => self.extra("otlp.kind", &number.to_string()),
        }
    }

    /// Sets the status and its message.
    pub fn status(&mut self, status: Status, message: &str) -> &mut Self {
        self.text(Text::Status, status.word().as_bytes()).text(Text::StatusMessage, message.as_bytes())
    }

    /// Sets the status from its number in OTLP, and its message. An unknown number is kept as the extra `otlp.status`.
    pub fn status_number(&mut self, number: i32, message: &str) -> &mut Self {
        match Status::of_number(number) {
            Some(status) => self.status(status, message),
            None => self.extra("otlp.status", &number.to_string()).text(Text::StatusMessage, message.as_bytes()),
        }
    }

    /// Sets the start time, in ns since 1970 UTC.
    pub fn start(&mut self, unix_nanos: u64) -> &mut Self {
        self.start = unix_nanos;
        self
    }

    /// Sets the end time, in ns since 1970 UTC; 0 means that the sender gave none.
    pub fn end(&mut self, unix_nanos: u64) -> &mut Self {
        self.end = (unix_nanos != 0).then_some(unix_nanos);
        self
    }

    /// Sets the duration in ns, for formats that have no end time. Call this after [`SpanRow::start`].
    pub fn duration(&mut self, nanos: u64) -> &mut Self {
        self.end = Some(self.start.wrapping_add(nanos));
        self
    }

    /// The current start time, ns since 1970 UTC.
    pub fn start_nanos(&self) -> u64 {
        self.start
    }

    /// Sets the numbers of attributes, events and links that the sender dropped.
    pub fn dropped(&mut self, attributes: u32, events: u32, links: u32) -> &mut Self {
        self.number(Number::DroppedAttributes, attributes)
            .number(Number::DroppedEvents, events)
            .number(Number::DroppedLinks, links)
    }

    /// Sets the number of attributes that the sender dropped.
    pub fn dropped_attributes(&mut self, count: u32) -> &mut Self {
        self.number(Number::DroppedAttributes, count)
    }

    /// Sets the number of events that the sender dropped.
    pub fn dropped_events(&mut self, count: u32) -> &mut Self {
        self.number(Number::DroppedEvents, count)
    }

    /// Sets the number of links that the sender dropped.
    pub fn dropped_links(&mut self, count: u32) -> &mut Self {
        self.number(Number::DroppedLinks, count)
    }

    /// Sets the trace's sampling probability, which must be above 0 and at most 1. If unset, the probability is read
    /// from the trace state.
    pub fn sampling_probability(&mut self, probability: f64) -> &mut Self {
        self.probability = (probability > 0.0 && probability <= 1.0).then_some(probability);
        self
    }

    /// Records that an OTLP part was present but empty, as [`presence`] bits.
    pub fn present(&mut self, bits: i32) -> &mut Self {
        self.presence |= bits;
        self
    }

    /// Adds format-specific data, such as `jaeger.flags`.
    pub fn extra(&mut self, key: &str, value: &str) -> &mut Self {
        self.add_part(|rows| rows.extras.push(key, Value::Str(value)).is_ok())
    }

    /// Adds an attribute.
    #[inline(always)]
    pub fn attribute(&mut self, key: &str, value: Value<'_>) -> &mut Self {
        self.add_part(
            #[inline(always)]
            |rows| rows.attributes.push(key, value).is_ok(),
        )
    }

    /// Adds an event; its attributes follow.
    pub fn event(&mut self, unix_nanos: u64, name: &str, dropped_attributes: u32) -> &mut Self {
        self.add_part(|rows| {
            let events = &mut rows.events;
            // `close` ends the previous event's attributes. Events and links use the same type of columns: for an
            // event, `numbers` holds the time and `texts[0]` the name.
            events.close();
            events.numbers.push(unix_nanos.cast_signed());
            events.texts[0].push(name.as_bytes());
            events.dropped.push(i64::from(dropped_attributes));
            true
        })
    }

    /// Adds an attribute to the last event. Does nothing if the span has no event.
    pub fn event_attribute(&mut self, key: &str, value: Value<'_>) -> &mut Self {
        self.add_part(|rows| rows.events.open_len() == 0 || rows.events.attributes.push(key, value).is_ok())
    }

    /// Adds a link; its attributes follow. Ids of any length are kept unchanged.
    pub fn link(&mut self, trace_id: &[u8], span_id: &[u8], state: &str, flags: u32, dropped: u32) -> &mut Self {
        if trace_id.len() + span_id.len() > SHARED_BYTES_MAX {
            self.refusal = Some(Refusal::TooLarge);
            return self;
        }
        self.add_part(|rows| {
            let links = &mut rows.links;
            // `close` ends the previous link's attributes. For a link, `numbers` holds the flags.
            links.close();
            let [trace_ids, span_ids, states] = &mut links.texts;
            for (ids, id) in [(trace_ids, trace_id), (span_ids, span_id)] {
                write_hex(id, &mut ids.bytes);
                ids.end();
            }
            states.push(state.as_bytes());
            links.numbers.push(i64::from(flags));
            links.dropped.push(i64::from(dropped));
            true
        })
    }

    /// Adds an attribute to the last link. Does nothing if the span has no link.
    pub fn link_attribute(&mut self, key: &str, value: Value<'_>) -> &mut Self {
        self.add_part(|rows| rows.links.open_len() == 0 || rows.links.attributes.push(key, value).is_ok())
    }

    /// Calls `push` to add an attribute, event, link or extra, unless the span is already refused or too large. `push`
    /// returns false for an invalid nested value.
    #[inline(always)]
    fn add_part(&mut self, push: impl FnOnce(&mut SpanRows) -> bool) -> &mut Self {
        self.parts += 1;
        if self.parts > SPAN_PARTS_MAX {
            self.refusal = Some(Refusal::TooLarge);
        } else if self.refusal.is_none() && !push(self.rows) {
            self.refusal = Some(Refusal::Nested);
        }
        // The size is checked periodically, so that an oversized span stops growing.
        if self.parts.is_multiple_of(PARTS_PER_SIZE_CHECK) && self.rows.own_bytes() - self.bytes_before > SPAN_BYTES_MAX
        {
            self.refusal = Some(Refusal::TooLarge);
        }
        self
    }

    /// Commits the row. `received_at` is in µs since 1970 UTC.
    ///
    /// # Errors
    /// The refusal reason; the row is then discarded.
    pub fn commit(self, received_at: i64) -> Result<(), Refusal> {
        if let Some(refusal) = self.fault() {
            self.rows.rollback();
            return Err(refusal);
        }
        let trace_state = self.rows.texts[Text::TraceState as usize].text(self.rows.timestamp.len());
        let probability = self.probability.or_else(|| probability_of_trace_state(trace_state?));
        let rows = self.rows;
        rows.attach_shared();
        let at = rows.timestamp.len();
        // Columns that the span did not set get their default values.
        for column in &mut rows.texts[..OWN_TEXTS] {
            if column.len() == at {
                column.push(b"");
            }
        }
        for column in &mut rows.numbers[..OWN_NUMBERS] {
            if column.len() == at {
                column.push(0);
            }
        }
        // The span's attributes, extras, events and links end here, so that later ones belong to the next span.
        rows.attributes.close();
        rows.extras.close();
        for parts in [&mut rows.events, &mut rows.links] {
            parts.close();
            parts.ends.push(parts.numbers.len() as i32);
        }
        rows.timestamp.push((self.start / NANOS_PER_MICRO).cast_signed());
        rows.received_at.push(received_at);
        rows.start.push(self.start.cast_signed());
        rows.duration.push(self.end.map_or(0, |end| end.wrapping_sub(self.start).cast_signed()));
        rows.has_end.push(self.end.is_some());
        rows.probability.push(probability);
        // The column `presence` also records whether the sender left out the resource or the scope.
        let absent = |shared: &Shared, bit| if shared.is_given { 0 } else { bit };
        let absent_bits = absent(&rows.resource, presence::NO_RESOURCE) | absent(&rows.scope, presence::NO_SCOPE);
        rows.presence.push(self.presence | absent_bits);
        rows.has_open_row = false;
        Ok(())
    }

    /// The reason why the span cannot be committed, if there is one.
    fn fault(&self) -> Option<Refusal> {
        if self.rows.own_bytes() - self.bytes_before > SPAN_BYTES_MAX {
            return Some(Refusal::TooLarge);
        }
        let timestamp = (self.start / NANOS_PER_MICRO).cast_signed();
        // Each row counts as a copy of its resource and scope. The sum of those copies is limited for each journal
        // record, so that a small request cannot expand into a huge batch.
        let record_bytes = self.rows.shared_bytes + self.rows.resource.bytes() + self.rows.scope.bytes();
        if self.refusal.is_some() {
            self.refusal
        } else if !self.has_trace_id {
            Some(Refusal::NoTraceId)
        } else if !self.has_span_id {
            Some(Refusal::NoSpanId)
        } else if !(crate::time::TIMESTAMP_MIN..crate::time::TIMESTAMP_END).contains(&timestamp) {
            Some(Refusal::Timestamp)
        } else if record_bytes > SHARED_RECORD_BYTES_MAX && !self.rows.is_charged {
            Some(Refusal::ResourceTooLarge)
        } else {
            self.rows.resource.fault().or_else(|| self.rows.scope.fault())
        }
    }
}
