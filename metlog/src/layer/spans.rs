//! Turns spans of the `tracing` crate into this client's spans.
use super::fields::{format_lossy, sources};
use super::open::Open;
use crate::trace::{ClientRef, Span};
use metlog_wire::span::{SpanKind, Status, Value};
use std::fmt;
use tracing_core::field::{Field, Visit};
use tracing_core::span::{Attributes, Id};

/// The open spans. Removing a span ends it.
pub(super) type Spans = Open<Span>;

impl Spans {
    /// Runs `call` with the span, if the span is open. The map's lock is released before `call` runs.
    pub(super) fn with(&self, id: &Id, call: impl FnOnce(&Span)) {
        if let Some(span) = self.get(id) {
            call(&span);
        }
    }

    pub(super) fn begin(&self, client: ClientRef, attributes: &Attributes<'_>, id: &Id, parent: Option<&Id>) {
        let metadata = attributes.metadata();
        let span = match parent.and_then(|parent| self.get(parent)) {
            Some(parent) => Span::start(client, Some(parent.context()), metadata.name()),
            None if attributes.is_root() => Span::start(client, None, metadata.name()),
            None => Span::start_here(client, metadata.name()),
        };
        if span.is_recording() {
            span.attribute("level", metadata.level().as_str()).attribute("code.namespace", metadata.target());
            attributes.record(&mut SpanVisitor(&span));
        }
        self.insert(id, span);
    }

    pub(super) fn link(&self, id: &Id, follows: &Id) {
        if let (Some(span), Some(follows)) = (self.get(id), self.get(follows)) {
            span.link(follows.context());
        }
    }
}

/// A visitor that turns `tracing` fields into attributes of a span. The `otel.…` fields set the span's name, kind and
/// status instead.
pub(super) struct SpanVisitor<'s>(pub(super) &'s Span);

impl SpanVisitor<'_> {
    fn put(&self, field: &Field, value: Value<'_>) {
        let text = if let Value::Str(text) = value { text } else { "" };
        match field.name() {
            "otel.name" => self.0.rename(text),
            "otel.kind" => self.0.kind(SpanKind::of_word(text).unwrap_or_default()),
            "otel.status_code" if text.eq_ignore_ascii_case("error") => self.0.set_status(Status::Error),
            "otel.status_code" if text.eq_ignore_ascii_case("ok") => self.0.set_status(Status::Ok),
            "otel.status_message" => self.0.set_status_message(text),
            name => self.0.attribute(name, value),
        };
    }
}

impl Visit for SpanVisitor<'_> {
    fn record_str(&mut self, field: &Field, value: &str) {
        self.put(field, Value::Str(value));
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.put(field, Value::Bool(value));
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.put(field, Value::Int(value));
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        match i64::try_from(value) {
            Ok(value) => self.put(field, Value::Int(value)),
            Err(_) => self.put(field, Value::Str(&value.to_string())),
        }
    }

    fn record_f64(&mut self, field: &Field, value: f64) {
        self.put(field, Value::Double(value));
    }

    fn record_error(&mut self, field: &Field, value: &(dyn std::error::Error + 'static)) {
        self.put(field, Value::Str(&format_lossy(format_args!("{value}"))));
        for (name, source) in sources(field, value) {
            self.0.attribute(&name, Value::Str(&source));
        }
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.put(field, Value::Str(&format_lossy(format_args!("{value:?}"))));
    }
}

#[cfg(test)]
mod tests {
    use crate::{Client, Config, Destination, Layer, SpanKind, Status};
    use tracing_subscriber::layer::SubscriberExt;

    /// Spans nest as they do in `tracing`, also with the client's own spans in between. An event's message carries the
    /// ids of the span that encloses the event.
    #[test]
    fn spans_become_spans() {
        let (destination, captured) = Destination::capture();
        let client = Client::new(Config::for_tests().destination(destination).statsd(false)).unwrap();
        let subscriber = tracing_subscriber::registry().with(Layer::with_client(client.clone()).with_spans());
        let ours = client.span("ours");
        let outside = ours.context().span_id_text();
        tracing::subscriber::with_default(subscriber, || {
            let outer =
                tracing::info_span!("outer", n = 7, ok = true, late = tracing::field::Empty, otel.kind = "server");
            outer.in_scope(|| {
                tracing::info!("inside");
                let inner = tracing::debug_span!("inner", otel.name = "renamed", otel.status_code = "ERROR");
                inner.follows_from(&outer);
                drop(client.span("ours inside"));
                drop(inner);
            });
            outer.record("late", 2.5);
            drop(tracing::info_span!(parent: None, "root"));
        });
        drop(ours);
        assert!(client.flush());
        let spans = captured.spans();
        let names: Vec<&str> = spans.iter().map(|span| span.name.as_str()).collect();
        assert_eq!(names, ["ours inside", "renamed", "root", "outer", "ours"]);
        let [ours_inside, inner, root, outer, _] = spans.as_slice() else { panic!("{names:?}") };
        assert_eq!((&outer.parent_span_id, outer.kind), (&outside, SpanKind::Server));
        assert_eq!((&inner.parent_span_id, &ours_inside.parent_span_id), (&outer.span_id, &outer.span_id));
        assert_eq!((root.parent_span_id.as_str(), inner.status), ("0000000000000000", Status::Error));
        assert_eq!(inner.links, [(outer.trace_id.clone(), outer.span_id.clone())]);
        let attributes: Vec<String> = outer.attributes.iter().map(|(key, value)| format!("{key}={value}")).collect();
        assert_eq!(attributes[0], "level=INFO");
        assert_eq!(attributes[2..], ["n=7", "ok=true", "late=2.5"]);
        let [message] = captured.messages().try_into().unwrap();
        assert_eq!(message.fields.last(), Some(&("span_id".to_owned(), outer.span_id.clone())));
    }

    #[test]
    fn without_being_asked_no_span_is_sent() {
        let (destination, captured) = Destination::capture();
        let client = Client::new(Config::for_tests().destination(destination).statsd(false)).unwrap();
        let subscriber = tracing_subscriber::registry().with(Layer::with_client(client.clone()));
        tracing::subscriber::with_default(subscriber, || tracing::info_span!("s").in_scope(|| tracing::info!("m")));
        assert!(client.flush());
        assert_eq!((captured.spans().len(), captured.messages().len()), (0, 1));
        assert!(captured.messages()[0].fields.is_empty());
    }
}
