//! Spans in progress. A span collects attributes, events and links while its operation runs, and is sent when it is
//! dropped.
//!
//! Every span has a [`Context`], which holds the ids and the sampling decision that are passed on to children and to
//! other services. Only a sampled span also has a `Record`, which holds the data to send. The module `current` keeps a
//! stack of the spans that each thread has *entered*, and the innermost one is the thread's current span.
use super::baggage::Item;
use super::context::Context;
use super::{SPAN_PARTS_MAX, current, ids};
use crate::emitter::Emitter;
use crate::lock::lock;
use crate::origin;
use crate::outcome::Outcome;
use metlog_wire::short::truncated;
use metlog_wire::span::{SpanKind, Status, Value};
use metlog_wire::v1::{Encoded, SpanDraft};
use std::marker::PhantomData;
use std::ops::Deref;
use std::pin::Pin;
use std::sync::{Arc, Mutex, Weak};
use std::task::Poll;
use std::time::Instant;

/// Two of OTLP's span flags: whether the parent's location is known, and whether the parent is in another process.
const HAS_IS_REMOTE: u32 = 0x100;
const IS_REMOTE: u32 = 0x200;

/// A span's state, which the `Span` shares with the stack of each thread that has entered the span.
#[derive(Debug)]
pub(super) struct Active {
    pub(super) context: Context,
    /// `None` if the trace is not sampled, so that only the span's ids are passed on.
    record: Option<Mutex<Record>>,
}

/// The data of a sampled span, which is sent when the span ends.
#[derive(Debug)]
struct Record {
    client: ClientRef,
    name: String,
    parent_span_id: [u8; 8],
    /// True if the parent span is in another process.
    is_remote: bool,
    kind: SpanKind,
    status: Status,
    /// The status's description.
    message: String,
    service: Option<String>,
    /// The start, in ns since 1970 UTC.
    start: i64,
    /// The start on the monotonic clock, from which the duration and the times of events are measured.
    started: Instant,
    /// The attributes, events and links are encoded in the wire format as they are added.
    attributes: Encoded,
    events: Encoded,
    links: Encoded,
    /// How many attributes were left out because the span had too many; likewise for events and links.
    dropped_attributes: u32,
    dropped_events: u32,
    dropped_links: u32,
    is_ended: bool,
}

/// The client that sends a span.
#[derive(Debug, Clone)]
pub(crate) enum ClientRef {
    /// The process-wide client at the time the span ends.
    Global,
    /// A particular client, as long as that client exists.
    Client(Weak<Emitter>),
}

impl ClientRef {
    /// Calls `call` with the client's emitter; `None` if there is no such client now.
    pub(crate) fn with<R>(&self, call: impl FnOnce(&Emitter) -> R) -> Option<R> {
        match self {
            ClientRef::Global => Emitter::global().map(call),
            ClientRef::Client(client) => client.upgrade().map(|emitter| call(&emitter)),
        }
    }
}

/// One timed operation, which ends when the span is dropped. A span may move between threads and be held across
/// `await`. A span is the thread's current span only while it is entered.
///
/// An unsampled span only carries IDs, and is not sent.
#[derive(Debug)]
#[must_use = "a span ends when it is dropped"]
pub struct Span {
    active: Arc<Active>,
}

impl Span {
    /// Starts a child of `parent`, or else the root of a new trace.
    pub(crate) fn start(client: ClientRef, parent: Option<&Context>, name: &str) -> Span {
        Span::start_with(client, parent, Vec::new(), name)
    }

    /// Starts a child of `parent`, or else the root of a new trace. A root span gets `baggage`, and a child gets its
    /// parent's baggage instead.
    pub(crate) fn start_with(client: ClientRef, parent: Option<&Context>, baggage: Vec<Item>, name: &str) -> Span {
        // `sampling` is `None` if no client exists. Nothing is recorded then, and an undecided trace is not sampled.
        let sampling = client.with(|emitter| emitter.settings.sampling);
        let context = match parent {
            Some(parent) => {
                let span_id = ids::span_id();
                // A child follows its parent's decision. If the caller left the decision open, it is made now.
                let sampled = match parent.sampled {
                    Some(sampled) => sampled,
                    None => sampling.is_some_and(|sampling| sampling.decide_late(ids::random())),
                };
                Context { span_id, sampled: Some(sampled), remote: false, ..parent.clone() }
            }
            None => {
                let trace_id = ids::trace_id();
                // The trace state records the sampling probability.
                let (sampled, trace_state) = sampling.map(|sampling| sampling.decide(trace_id)).unwrap_or_default();
                Context {
                    trace_id,
                    span_id: ids::span_id(),
                    sampled: Some(sampled),
                    // W3C's flag for a trace id that is random.
                    random: true,
                    debug: false,
                    trace_state,
                    baggage,
                    remote: false,
                }
            }
        };
        let is_recording = context.sampled == Some(true) && sampling.is_some();
        let record = is_recording.then(|| Mutex::new(Record::new(client, parent, name)));
        Span { active: Arc::new(Active { context, record }) }
    }

    /// Starts a child of this thread's current span, or else the root of a new trace.
    pub(crate) fn start_here(client: ClientRef, name: &str) -> Span {
        let parent = current::active();
        Span::start(client, parent.as_ref().map(|active| &active.context), name)
    }

    /// Returns the span's context, for propagation.
    pub fn context(&self) -> &Context {
        &self.active.context
    }

    /// True if the span will be sent. Check this before computing expensive attributes.
    pub fn is_recording(&self) -> bool {
        self.active.record.is_some()
    }

    /// Renames the span.
    pub fn rename(&self, name: &str) -> &Self {
        self.change(|record| name.clone_into(&mut record.name))
    }

    /// Sets the span's role in a call. Default: [`SpanKind::Internal`].
    pub fn kind(&self, kind: SpanKind) -> &Self {
        self.change(|record| record.kind = kind)
    }

    /// Overrides the service name, which defaults to the logger; at most 255 bytes.
    pub fn service(&self, service: &str) -> &Self {
        let service = truncated(service, metlog_wire::limits::NAME_BYTES_MAX);
        self.change(|record| record.service = Some(service.to_owned()))
    }

    /// Sets the status and its description.
    pub fn status(&self, status: Status, message: &str) -> &Self {
        self.change(|record| {
            record.status = status;
            message.clone_into(&mut record.message);
        })
    }

    #[cfg(feature = "tracing")]
    pub(crate) fn set_status(&self, status: Status) -> &Self {
        self.change(|record| record.status = status)
    }

    #[cfg(feature = "tracing")]
    pub(crate) fn set_status_message(&self, message: &str) -> &Self {
        self.change(|record| message.clone_into(&mut record.message))
    }

    /// Sets the status unless it is already set.
    #[cfg(feature = "tower")]
    pub(crate) fn status_unless_set(&self, status: Status, message: &str) -> &Self {
        self.change(|record| {
            if record.status == Status::Unset {
                record.status = status;
                message.clone_into(&mut record.message);
            }
        })
    }

    /// Marks the span as failed.
    pub fn error(&self, why: impl std::fmt::Display) -> &Self {
        if self.is_recording() {
            self.status(Status::Error, &why.to_string());
        }
        self
    }

    /// Adds an attribute: a string, number, boolean or bytes.
    pub fn attribute<'v>(&self, key: &str, value: impl Into<Value<'v>>) -> &Self {
        self.change(|record| {
            if record.attributes.len() < SPAN_PARTS_MAX {
                record.attributes.attribute(key, value.into());
            } else {
                record.dropped_attributes += 1;
            }
        })
    }

    /// Adds an event at the current time.
    pub fn event(&self, name: &str) -> &Self {
        self.event_with(name, &[])
    }

    /// Adds an event with attributes.
    pub fn event_with(&self, name: &str, attributes: &[(&str, Value<'_>)]) -> &Self {
        self.change(|record| record.add_event(name, attributes))
    }

    /// Links to another span, in any trace.
    pub fn link(&self, to: &Context) -> &Self {
        self.change(|record| record.add_link(to))
    }

    /// Calls `change` with the span's record, if the span is sampled.
    fn change(&self, change: impl FnOnce(&mut Record)) -> &Self {
        if let Some(record) = &self.active.record {
            change(&mut lock(record));
        }
        self
    }

    /// Makes this span the thread's current one until the guard is dropped: new spans become its children, and messages
    /// carry its IDs. Do not hold the guard across `await`; use [`Instrument`] instead.
    pub fn enter(&self) -> Entered<'_> {
        self.enter_here();
        Entered { span: Held::Borrowed(self), not_send: PhantomData }
    }

    /// Makes this span the thread's current one, without a guard. The caller must call [`Span::leave_here`] later.
    pub(crate) fn enter_here(&self) {
        current::enter(self.active.clone());
    }

    /// Removes this span from the thread's stack of entered spans.
    pub(crate) fn leave_here(&self) {
        current::leave(&self.active);
    }

    /// Enters the span until the guard is dropped, which also ends the span.
    pub(crate) fn entered(self) -> Entered<'static> {
        self.enter_here();
        Entered { span: Held::Owned(self), not_send: PhantomData }
    }

    /// Ends the span, as dropping it would, and returns the outcome.
    pub fn end(self) -> Outcome {
        self.finish()
    }

    /// Ends the span without consuming it.
    #[cfg(feature = "tower")]
    pub(crate) fn end_here(&self) {
        self.finish();
    }

    /// Sends the span if it is sampled. Only the first call sends; later calls return [`Outcome::Off`].
    fn finish(&self) -> Outcome {
        let Some(record) = &self.active.record else { return Outcome::SampledOut };
        let mut record = lock(record);
        if record.is_ended {
            return Outcome::Off;
        }
        record.is_ended = true;
        record.send(&self.active.context)
    }
}

impl Drop for Span {
    fn drop(&mut self) {
        self.finish();
    }
}

impl Record {
    fn new(client: ClientRef, parent: Option<&Context>, name: &str) -> Record {
        Record {
            client,
            name: name.to_owned(),
            parent_span_id: parent.map_or([0; 8], |parent| parent.span_id),
            is_remote: parent.is_some_and(|parent| parent.remote),
            kind: SpanKind::Internal,
            status: Status::Unset,
            message: String::new(),
            service: None,
            start: origin::nanos(),
            started: Instant::now(),
            attributes: Encoded::default(),
            events: Encoded::default(),
            links: Encoded::default(),
            dropped_attributes: 0,
            dropped_events: 0,
            dropped_links: 0,
            is_ended: false,
        }
    }

    fn add_event(&mut self, name: &str, attributes: &[(&str, Value<'_>)]) {
        if self.events.len() >= SPAN_PARTS_MAX {
            self.dropped_events += 1;
            return;
        }
        let nanos_since_start = i64::try_from(self.started.elapsed().as_nanos()).unwrap_or(i64::MAX);
        self.events.event(nanos_since_start, name, attributes.iter().copied());
    }

    fn add_link(&mut self, to: &Context) {
        if self.links.len() >= SPAN_PARTS_MAX {
            self.dropped_links += 1;
            return;
        }
        let remote = if to.remote { IS_REMOTE } else { 0 };
        let flags = u32::from(to.flags()) | HAS_IS_REMOTE | remote;
        self.links.link(to.trace_id, to.span_id, &to.trace_state, flags, std::iter::empty());
    }

    fn send(&self, context: &Context) -> Outcome {
        let duration = i64::try_from(self.started.elapsed().as_nanos()).unwrap_or(i64::MAX);
        let remote = if self.is_remote { IS_REMOTE } else { 0 };
        let draft = SpanDraft {
            trace_id: context.trace_id,
            span_id: context.span_id,
            parent_span_id: self.parent_span_id,
            start_unix_nanos: self.start,
            duration_nanos: duration,
            flags: u32::from(context.flags()) | HAS_IS_REMOTE | remote,
            kind: self.kind,
            status: self.status,
            status_message: &self.message,
            name: &self.name,
            trace_state: &context.trace_state,
            service: self.service.as_deref(),
            attributes: Some(&self.attributes),
            events: Some(&self.events),
            links: Some(&self.links),
            dropped: [self.dropped_attributes, self.dropped_events, self.dropped_links],
            ..SpanDraft::default()
        };
        // The resource describes the service, such as its version, and is the same for all of a client's spans.
        let push = |emitter: &Emitter| {
            emitter.pipes.current().push_span(&SpanDraft { resource: emitter.resource.as_ref(), ..draft })
        };
        self.client.with(push).unwrap_or(Outcome::Off)
    }
}

/// The span of an [`Entered`] guard. An owned span ends when the guard is dropped.
#[derive(Debug)]
enum Held<'s> {
    Borrowed(&'s Span),
    Owned(Span),
}

/// A guard that keeps a span current on this thread.
#[derive(Debug)]
#[must_use = "the span is left when this is dropped"]
pub struct Entered<'s> {
    span: Held<'s>,
    /// The guard must be dropped on the thread that created it.
    not_send: PhantomData<*const ()>,
}

impl Deref for Entered<'_> {
    type Target = Span;

    fn deref(&self) -> &Span {
        match &self.span {
            Held::Borrowed(span) => span,
            Held::Owned(span) => span,
        }
    }
}

impl Drop for Entered<'_> {
    fn drop(&mut self) {
        self.leave_here();
    }
}

/// Runs futures inside a span.
pub trait Instrument: Future + Sized {
    /// Enters `span` on every poll, on any thread. The span ends with the future.
    fn in_span(self, span: Span) -> Instrumented<Self> {
        Instrumented { future: Box::pin(self), span }
    }
}

impl<F: Future> Instrument for F {}

/// A future in a span. Made by [`Instrument::in_span`].
#[derive(Debug)]
pub struct Instrumented<F> {
    /// The future is pinned in a box, so that polling it needs no unsafe code.
    future: Pin<Box<F>>,
    span: Span,
}

impl<F> Instrumented<F> {
    /// The span that the future runs in.
    pub fn span(&self) -> &Span {
        &self.span
    }
}

impl<F: Future> Future for Instrumented<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, task: &mut std::task::Context<'_>) -> Poll<F::Output> {
        let this = &mut *self;
        let _entered = this.span.enter();
        this.future.as_mut().poll(task)
    }
}
