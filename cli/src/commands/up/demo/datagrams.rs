//! Encodes the demo shop's messages and spans in the wire format, as a single sender for all of the shop's services.
use super::shop::{Call, Log, Request, Service, Span, VERSION, WEB};
use metlog_model::wire::span::{SpanKind, Status, Value};
use metlog_model::wire::v1::{DoesNotFit, Draft, Encoded, Encoder, SigningKey, SpanDraft};

pub(super) const DATAGRAM_BYTES: usize = 60_000;

pub(super) struct Datagrams {
    encoder: Encoder,
    /// The name of this host, which is used for services without a host of their own.
    host: String,
    sequence: u64,
    full: Vec<Vec<u8>>,
}

impl Datagrams {
    /// Creates an empty encoder. `sender` is the host name that the server shows in its list of senders.
    pub(super) fn new(sender: &str, key: Option<SigningKey>) -> Datagrams {
        let encoder = Encoder::new(DATAGRAM_BYTES, rand::random(), std::process::id(), sender, WEB.name, key);
        Datagrams { encoder, host: super::this_host(), sequence: 0, full: Vec::new() }
    }

    pub(super) fn add(&mut self, now: i64, request: &Request) {
        request.logs.iter().for_each(|log| self.add_log(now, log));
        request.spans.iter().for_each(|span| self.add_span(now, request.trace_id, span));
        request.calls.iter().for_each(|call| self.add_call(now, request.trace_id, call));
    }

    pub(super) fn add_log(&mut self, now: i64, log: &Log) {
        let Log { at: timestamp, service, logger, r#type, severity, ref payload, .. } = *log;
        let mut fields: Vec<(&str, &str)> = log.fields.iter().map(|(key, value)| (*key, value.as_str())).collect();
        // If the logger is a module of the service, as with a logging handler, name the service in a field.
        fields.extend((logger != service.name).then_some(("service.name", service.name)));
        self.push(service, |encoder, origin| {
            let draft =
                Draft { timestamp, severity, r#type, logger: Some(logger), origin, payload, ..Draft::default() };
            encoder.push(now, &draft, log.tokens.iter().copied(), fields.iter().copied())
        });
    }

    fn add_span(&mut self, now: i64, trace_id: [u8; 16], span: &Span) {
        let name = format!("{} {}", span.method, span.route);
        let duration_nanos = (span.time.end - span.time.start) * 1_000;
        let mut attributes = Encoded::default();
        let mut events = Encoded::default();
        let mut resource = Encoded::default();
        resource.attribute("service.version", span.version.into());
        attributes.attribute("http.request.method", span.method.into());
        attributes.attribute("http.route", span.route.into());
        attributes.attribute("http.response.status_code", Value::Int(span.status.into()));
        if let Some(exception) = span.exception {
            let stack = exception.stack_trace();
            let said = [
                ("exception.type", exception.r#type),
                ("exception.message", exception.message),
                ("exception.stacktrace", &stack),
            ];
            events.event(duration_nanos - 200_000, "exception", said.into_iter().map(|(key, text)| (key, text.into())));
        }
        let (status, status_message) = match span.status {
            500.. => (Status::Error, format!("HTTP {}", span.status)),
            _ => (Status::default(), String::new()),
        };
        let draft = SpanDraft {
            trace_id,
            span_id: span.id.to_be_bytes(),
            parent_span_id: span.parent.to_be_bytes(),
            start_unix_nanos: span.time.start * 1_000,
            duration_nanos,
            kind: SpanKind::Server,
            status,
            status_message: &status_message,
            name: &name,
            service: Some(span.service.name),
            resource: Some(&resource),
            attributes: Some(&attributes),
            events: Some(&events),
            ..SpanDraft::default()
        };
        self.push(span.service, |encoder, origin| encoder.push_span(now, &SpanDraft { origin, ..draft }));
    }

    fn add_call(&mut self, now: i64, trace_id: [u8; 16], call: &Call) {
        let mut attributes = Encoded::default();
        let mut resource = Encoded::default();
        resource.attribute("service.version", VERSION.into());
        attributes.attribute("db.system.name", call.store.system.into());
        attributes.attribute("server.address", call.store.host.into());
        attributes.attribute("network.peer.address", call.store.address.into());
        let draft = SpanDraft {
            trace_id,
            span_id: call.id.to_be_bytes(),
            parent_span_id: call.parent.to_be_bytes(),
            start_unix_nanos: call.time.start * 1_000,
            duration_nanos: (call.time.end - call.time.start) * 1_000,
            kind: SpanKind::Client,
            name: call.store.operation,
            service: Some(call.service.name),
            resource: Some(&resource),
            attributes: Some(&attributes),
            ..SpanDraft::default()
        };
        self.push(call.service, |encoder, origin| encoder.push_span(now, &SpanDraft { origin, ..draft }));
    }

    /// Encodes one item with `push`, which gets the service's host and process ID. Starts a new datagram if needed.
    fn push(&mut self, service: Service, push: impl Fn(&mut Encoder, Option<(&str, i64)>) -> Result<(), DoesNotFit>) {
        let attempt =
            |this: &mut Datagrams| push(&mut this.encoder, Some((service.host.unwrap_or(&this.host), service.pid)));
        if attempt(self).is_err() {
            self.finish();
            // Every item fits into an empty datagram, so this attempt cannot fail.
            _ = attempt(self);
        }
    }

    fn finish(&mut self) {
        self.full.push(self.encoder.finish(self.sequence, 0).to_vec());
        self.sequence += 1;
        self.encoder.clear();
    }

    /// Returns the datagrams with everything that was added since the last call.
    pub(super) fn take(&mut self) -> Vec<Vec<u8>> {
        if !self.encoder.is_empty() {
            self.finish();
        }
        std::mem::take(&mut self.full)
    }
}
