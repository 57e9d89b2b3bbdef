//! Collects the fields of a `tracing` event, and of the spans that enclose the event.
use super::open::Open;
use crate::lock::lock;
use crate::value::Value;
use std::borrow::Cow;
use std::cell::RefCell;
use std::error::Error;
use std::fmt::{self, Write};
use std::sync::{Arc, Mutex};
use tracing_core::Event;
use tracing_core::field::{Field, Visit};
use tracing_core::span::{Attributes, Id, Record};

/// The most sources of an error that are kept. A chain of sources may be a cycle.
const SOURCES_MAX: usize = 16;

thread_local! {
    /// The spans that this thread has entered, innermost last. The layer keeps its own stack, because the subscriber's
    /// current span may be one that a filter hides from the layer.
    static ENTERED: RefCell<Vec<Entered>> = const { RefCell::new(Vec::new()) };
}

/// A span that a thread has entered.
struct Entered {
    /// The address of the layer's [`Scopes`], since a thread may have several layers.
    layer: usize,
    id: Id,
}

/// A `tracing` span's recorded fields, and a link to its parent span's.
#[derive(Debug)]
pub(super) struct Scope {
    recorded: Mutex<RecordedFields>,
    parent: Option<Arc<Scope>>,
}

/// The scope of each open span, by the span's id. `Open` is a map that threads share.
pub(super) type Scopes = Open<Scope>;

impl Scopes {
    /// Stores a new span's fields.
    pub(super) fn begin(&self, attributes: &Attributes<'_>, id: &Id) {
        let mut recorded = RecordedFields::default();
        attributes.record(&mut recorded);
        let parent = self.parent(attributes.parent(), attributes.is_contextual());
        self.insert(id, Scope { recorded: Mutex::new(recorded), parent });
    }

    /// Adds or replaces the fields that are recorded after a span has begun.
    pub(super) fn record(&self, id: &Id, values: &Record<'_>) {
        let Some(scope) = self.get(id) else { return };
        // The values are formatted before the lock is taken, because a value's `Debug` may itself log, and would
        // deadlock.
        let mut new = RecordedFields::default();
        values.record(&mut new);
        let mut recorded = lock(&scope.recorded);
        for (name, value) in new.fields {
            recorded.set(name, value);
        }
    }

    /// Pushes a span onto this thread's stack. Does nothing in an exiting thread whose stack is already gone.
    pub(super) fn enter(&self, id: &Id) {
        let _ =
            ENTERED.try_with(|entered| entered.borrow_mut().push(Entered { layer: self.address(), id: id.clone() }));
    }

    /// Removes a span from this thread's stack. The span need not be on top, because spans may be exited in any order.
    pub(super) fn exit(&self, id: &Id) {
        let _ = ENTERED.try_with(|entered| {
            let mut entered = entered.borrow_mut();
            if let Some(index) = entered.iter().rposition(|span| span.layer == self.address() && span.id == *id) {
                entered.remove(index);
            }
        });
    }

    /// An event's fields, followed by the fields of its enclosing spans. If two fields have the same name, the inner
    /// one is kept. A span's `otel.…` fields are left out.
    pub(super) fn fields_of(&self, event: &Event<'_>) -> RecordedFields {
        let mut recorded = RecordedFields::default();
        event.record(&mut recorded);
        let innermost = self.parent(event.parent(), event.is_contextual());
        for scope in std::iter::successors(innermost.as_deref(), |scope| scope.parent.as_deref()) {
            for (name, value) in &lock(&scope.recorded).fields {
                if !name.starts_with("otel.") && recorded.fields.iter().all(|(known, _)| known != name) {
                    recorded.fields.push((name.clone(), value.clone()));
                }
            }
        }
        recorded
    }

    /// The scope that encloses a new span or event. `tracing` calls a span or event *contextual* if it names no parent,
    /// and so belongs to the span that this thread entered last.
    fn parent(&self, explicit: Option<&Id>, is_contextual: bool) -> Option<Arc<Scope>> {
        if !is_contextual {
            return self.get(explicit?);
        }
        let innermost = |entered: &RefCell<Vec<Entered>>| {
            entered.borrow().iter().rfind(|span| span.layer == self.address()).map(|span| span.id.clone())
        };
        let Ok(Some(id)) = ENTERED.try_with(innermost) else { return None };
        self.get(&id)
    }

    fn address(&self) -> usize {
        std::ptr::from_ref(self).addr()
    }
}

/// The message and fields of an event or span.
#[derive(Debug, Default)]
pub(super) struct RecordedFields {
    pub payload: String,
    pub fields: Vec<(Cow<'static, str>, Value<'static>)>,
}

impl RecordedFields {
    /// Adds a field. The first field called `message` becomes the payload instead.
    fn put(&mut self, field: &Field, value: impl Into<Value<'static>>) {
        let value = value.into();
        if field.name() == "message" && self.payload.is_empty() {
            self.payload = value.as_str().to_owned();
        } else {
            self.fields.push((field.name().into(), value));
        }
    }

    /// Replaces the value of the field with this name, or else adds the field.
    fn set(&mut self, name: Cow<'static, str>, value: Value<'static>) {
        match self.fields.iter_mut().find(|(known, _)| *known == name) {
            Some((_, known)) => *known = value,
            None => self.fields.push((name, value)),
        }
    }
}

impl Visit for RecordedFields {
    fn record_str(&mut self, field: &Field, value: &str) {
        self.put(field, value.to_owned());
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.put(field, value);
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.put(field, value);
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.put(field, value);
    }

    fn record_i128(&mut self, field: &Field, value: i128) {
        self.put(field, value);
    }

    fn record_u128(&mut self, field: &Field, value: u128) {
        self.put(field, value);
    }

    fn record_f64(&mut self, field: &Field, value: f64) {
        self.put(field, value);
    }

    fn record_error(&mut self, field: &Field, value: &(dyn std::error::Error + 'static)) {
        self.put(field, format_lossy(format_args!("{value}")));
        for (name, source) in sources(field, value) {
            self.set(name.into(), source.into());
        }
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.put(field, format_lossy(format_args!("{value:?}")));
    }
}

/// Formats a value, keeping the text so far if its `Display` or `Debug` fails. `format!` would panic instead.
pub(super) fn format_lossy(arguments: fmt::Arguments<'_>) -> String {
    let mut text = String::new();
    let _ = text.write_fmt(arguments);
    text
}

/// The name and text of each source of an error: `error.sources[0]` and so on.
pub(super) fn sources(field: &Field, error: &dyn Error) -> Vec<(String, String)> {
    let chain = std::iter::successors(error.source(), |&source| source.source()).take(SOURCES_MAX);
    let name = |index: usize| format!("{}.sources[{index}]", field.name());
    chain.enumerate().map(|(index, source)| (name(index), format_lossy(format_args!("{source}")))).collect()
}
