//! Tests of finding, adjusting and converting traces, and the helpers that they share.
mod adjusted;
mod halves;
mod otlp;
mod stored;

use crate::rows::span;
use crate::trace::*;
use std::sync::Arc;

fn trace(spans: Vec<Span>) -> Trace {
    Trace { id: TraceId(1), spans }
}

fn on_host(host: &str, span: Span) -> Span {
    let attributes = vec![Attribute::text("host.name", host)];
    Span { resource: Arc::new(Resource { attributes, ..Resource::default() }), ..span }
}
