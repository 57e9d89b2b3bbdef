//! A `tracing_subscriber` layer that sends the `tracing` crate's events as messages, and optionally its spans as spans
//! (cargo feature `tracing`).
//!
//! The layer keeps two things for each open `tracing` span. `Scopes` has the span's fields, which the events inside the
//! span inherit. `Spans` exists only if spans are sent, and has the metlog [`Span`] that mirrors the `tracing` span.
mod fields;
mod open;
mod spans;

use crate::client::Client;
use crate::emitter::Emitter;
use crate::message::MessageBuilder;
use crate::trace::{ClientRef, Span};
use fields::Scopes;
use metlog_wire::Severity;
use spans::{SpanVisitor, Spans};
use std::sync::Arc;
use tracing_core::span::{Attributes, Id, Record};
use tracing_core::{Event, Level, Subscriber};
use tracing_subscriber::layer::Context;

/// Default type of the messages that a [`Layer`] creates.
pub const LAYER_TYPE_DEFAULT: &str = "log";

/// A `tracing_subscriber` layer that turns each event into a message.
///
/// | in the event | in the message |
/// |---|---|
/// | level | severity: ERROR 3, WARN 4, INFO 6, DEBUG and TRACE 7 |
/// | target | logger |
/// | the field `message` | payload |
/// | other fields, and the fields of the enclosing spans | fields |
/// | the sources of an error in the field `NAME` | the fields `NAME.sources[0]` and so on |
///
/// The client's logger is added as the field `service.name`. An event that exceeds a datagram is shortened, and gets
/// the field `metlog.truncated`. Defaults and filters come from [`init`](crate::init). [`Layer::with_spans`] sends
/// spans too.
///
/// Like any layer, this one gets the events of all levels and all crates unless it is given a filter:
///
/// ```
/// use tracing_subscriber::{filter::LevelFilter, prelude::*};
///
/// let subscriber = tracing_subscriber::registry().with(metlog::Layer::new().with_filter(LevelFilter::INFO));
/// tracing::subscriber::with_default(subscriber, || tracing::warn!(userid = 25, "bad password"));
/// ```
#[derive(Debug, Clone)]
pub struct Layer {
    /// `None` stands for the process-wide client.
    client: Option<Client>,
    r#type: String,
    scopes: Arc<Scopes>,
    /// The open spans, if spans are enabled.
    spans: Option<Arc<Spans>>,
}

impl Default for Layer {
    fn default() -> Layer {
        Layer { client: None, r#type: LAYER_TYPE_DEFAULT.into(), scopes: Arc::default(), spans: None }
    }
}

impl Layer {
    /// Sends through the process-wide client, once [`init`](crate::init) has been called.
    pub fn new() -> Layer {
        Layer::default()
    }

    /// Sends through this client.
    pub fn with_client(client: Client) -> Layer {
        Layer { client: Some(client), ..Layer::default() }
    }

    /// Sets the type of the messages. Default: [`LAYER_TYPE_DEFAULT`].
    pub fn of_type(mut self, r#type: impl Into<String>) -> Layer {
        self.r#type = r#type.into();
        self
    }

    /// Sends spans too. Fields become attributes; level and target become `level` and `code.namespace`. The fields
    /// `otel.name`, `otel.kind` (`server`, …), `otel.status_code` (`ok`, `error`) and `otel.status_message` work as in
    /// `tracing-opentelemetry`. A span without a parent becomes a child of the current [`Span`](crate::Span), and
    /// events carry their span's IDs.
    pub fn with_spans(mut self) -> Layer {
        self.spans = Some(Arc::default());
        self
    }

    /// The settings and queue of the layer's client; `None` if the process-wide client is wanted, but does not exist.
    fn emitter(&self) -> Option<&Emitter> {
        match &self.client {
            Some(client) => Some(client.emitter()),
            None => Emitter::global(),
        }
    }
}

fn severity(level: Level) -> Severity {
    match level {
        Level::ERROR => Severity::ERROR,
        Level::WARN => Severity::WARNING,
        Level::INFO => Severity::INFORMATIONAL,
        _ => Severity::DEBUG,
    }
}

impl<S: Subscriber> tracing_subscriber::Layer<S> for Layer {
    fn on_new_span(&self, attributes: &Attributes<'_>, id: &Id, context: Context<'_, S>) {
        self.scopes.begin(attributes, id);
        let Some(spans) = &self.spans else { return };
        // A span that names no parent belongs to the thread's current span.
        let parent = match attributes.parent() {
            Some(parent) => Some(parent.clone()),
            None if attributes.is_contextual() => context.current_span().id().cloned(),
            None => None,
        };
        let client = self.client.as_ref().map_or(ClientRef::Global, Client::downgrade);
        spans.begin(client, attributes, id, parent.as_ref());
    }

    fn on_record(&self, id: &Id, values: &Record<'_>, _: Context<'_, S>) {
        self.scopes.record(id, values);
        if let Some(spans) = &self.spans {
            spans.with(id, |span| values.record(&mut SpanVisitor(span)));
        }
    }

    fn on_follows_from(&self, id: &Id, follows: &Id, _: Context<'_, S>) {
        if let Some(spans) = &self.spans {
            spans.link(id, follows);
        }
    }

    fn on_enter(&self, id: &Id, _: Context<'_, S>) {
        self.scopes.enter(id);
        if let Some(spans) = &self.spans {
            spans.with(id, Span::enter_here);
        }
    }

    fn on_exit(&self, id: &Id, _: Context<'_, S>) {
        self.scopes.exit(id);
        if let Some(spans) = &self.spans {
            spans.with(id, Span::leave_here);
        }
    }

    fn on_close(&self, id: Id, _: Context<'_, S>) {
        self.scopes.remove(&id);
        if let Some(spans) = &self.spans {
            spans.remove(&id);
        }
    }

    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let Some(emitter) = self.emitter() else { return };
        let recorded = self.scopes.fields_of(event);
        let metadata = event.metadata();
        let mut message = MessageBuilder::new(Some(emitter), recorded.payload.as_str())
            .of_type(&self.r#type)
            .logger(metadata.target())
            .severity(severity(*metadata.level()));
        for (name, value) in &recorded.fields {
            message = message.field(name, value.as_str());
        }
        message.send_record();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Config, Destination};
    use metlog_wire::Message;
    use std::fmt;
    use tracing_subscriber::filter::Targets;
    use tracing_subscriber::prelude::*;

    fn captured(run: impl FnOnce()) -> Vec<Message> {
        let (destination, captured) = Destination::capture();
        let client = Client::new(Config::for_tests().destination(destination).statsd(false)).unwrap();
        let subscriber = tracing_subscriber::registry().with(Layer::with_client(client.clone()));
        tracing::subscriber::with_default(subscriber, run);
        assert!(client.flush());
        captured.messages()
    }

    #[test]
    fn levels_become_severities() {
        let messages = captured(|| {
            tracing::error!("e");
            tracing::warn!("w");
            tracing::info!("i");
            tracing::debug!("d");
            tracing::trace!("t");
        });
        let found = messages.iter().map(|message| (message.payload.as_str(), message.severity.number()));
        assert!(found.eq([("e", 3), ("w", 4), ("i", 6), ("d", 7), ("t", 7)]));
    }

    #[test]
    fn an_event_keeps_what_it_says() {
        let error = std::io::Error::other("broken");
        let messages = captured(|| {
            let error: &dyn std::error::Error = &error;
            tracing::warn!(target: "auth::login", userid = 25, name = "ann", ok = false, took = 0.5, error, list = ?[1], "bad {}", "password");
        });
        let [message] = messages.as_slice() else { panic!("{messages:?}") };
        assert_eq!((message.r#type.as_str(), message.logger.as_str()), (LAYER_TYPE_DEFAULT, "auth::login"));
        assert_eq!(message.payload, "bad password");
        let fields = message.fields.iter().map(|(name, value)| format!("{name}={value}"));
        assert!(fields.eq(["userid=25", "name=ann", "ok=false", "took=0.5", "error=broken", "list=[1]"]));
    }

    fn fields(message: &Message) -> Vec<String> {
        message.fields.iter().map(|(name, value)| format!("{name}={value}")).collect()
    }

    /// Scenario: a layer with the README's filter, beside an unfiltered layer that keeps the hidden spans enabled.
    #[test]
    fn a_filtered_layer_has_the_fields_of_the_spans_that_it_sees() {
        let (destination, captured) = Destination::capture();
        let client = Client::new(Config::for_tests().destination(destination).statsd(false)).unwrap();
        let levels = Targets::new().with_default(Level::INFO).with_target("shop", Level::DEBUG);
        let layer = Layer::with_client(client.clone()).with_filter(levels);
        let subscriber = tracing_subscriber::registry().with(layer).with(Layer::new());
        let _turn = crate::global::TEST_TURN.lock();
        tracing::subscriber::with_default(subscriber, || {
            let request = tracing::info_span!("request", id = 1, user = tracing::field::Empty, step = 1).entered();
            request.record("user", "ann");
            let inner = tracing::info_span!("inner", step = 2, otel.kind = "client").entered();
            let hidden = tracing::trace_span!(target: "h2", "poll", stream = 3).entered();
            tracing::trace!(target: "h2", "left out");
            tracing::debug!(target: "shop::cart", id = 9, "inside");
            tracing::info!(parent: &*request, "of the request");
            tracing::info!(parent: None, "of none");
            drop((hidden, inner, request));
            tracing::info!("outside");
        });
        assert!(client.flush());
        let found = Vec::from_iter(captured.messages().iter().map(|it| fields(it).join(" ")));
        assert_eq!(found, ["id=9 step=2 user=ann", "id=1 step=1 user=ann", "", ""]);
    }

    #[test]
    fn errors_keep_their_sources_and_no_value_panics_or_is_too_large() {
        struct Failure(&'static str, Option<Box<Failure>>);

        impl fmt::Display for Failure {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(self.0)
            }
        }

        impl fmt::Debug for Failure {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("half").and(Err(fmt::Error))
            }
        }

        impl std::error::Error for Failure {
            fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
                Some(self.1.as_deref()?)
            }
        }

        let failure = Failure("fetch", Some(Failure("connect", Some(Failure("refused", None).into())).into()));
        let messages = captured(|| {
            let error: &(dyn std::error::Error + 'static) = &failure;
            tracing::error!(error, shown = ?failure, "failed");
            tracing::error!("{}", "x".repeat(100_000));
        });
        let expected = ["error=fetch", "error.sources[0]=connect", "error.sources[1]=refused", "shown=half"];
        assert_eq!(fields(&messages[0]), expected);
        assert!(messages[1].payload.ends_with("x…"));
        assert_eq!(fields(&messages[1]), ["metlog.truncated=true"]);
    }

    /// Scenario: an event before the process has a client, one while it has one, one after that is gone.
    /// Guarantees: the layer is harmless without a client, and finds the one that is made later.
    #[test]
    fn without_a_client_of_its_own_it_uses_the_one_of_the_process() {
        let _turn = crate::global::TEST_TURN.lock();
        let (destination, captured) = Destination::capture();
        let subscriber = tracing_subscriber::registry().with(Layer::new().of_type("x"));
        tracing::subscriber::with_default(subscriber, || {
            tracing::info!("too early");
            let guard = crate::init(Config::for_tests().destination(destination).statsd(false)).unwrap();
            tracing::info!("in time");
            drop(guard);
            tracing::info!("too late");
        });
        let found = captured.messages().into_iter().map(|message| (message.r#type, message.payload));
        assert!(found.eq([("x".to_owned(), "in time".to_owned())]));
    }
}
