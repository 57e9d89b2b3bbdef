//! The OpenAPI description of each HTTP intake. Each router registers its routes through its description.
use metlog_runtime::openapi::Description;

pub(crate) const MESSAGES: Description = Description::new(include_str!("messages.json"));
pub(crate) const SUBMIT: Description = Description::new(include_str!("submit.json"));
pub(crate) const OTLP: Description = Description::new(include_str!("otlp.json"));
pub(crate) const JAEGER: Description = Description::new(include_str!("jaeger.json"));
pub(crate) const ZIPKIN: Description = Description::new(include_str!("zipkin.json"));
pub(crate) const SAMPLING: Description = Description::new(include_str!("sampling.json"));
/// The description of Loki's and Elasticsearch's routes, which completes [`OPENAPI`].
pub const SHIPPERS_OPENAPI: Description = Description::new(include_str!("shippers.json"));
/// The tags and components that all descriptions share.
const SHARED: Description = Description::new(include_str!("shared.json"));

/// The parts of the description of all HTTP intakes, except Loki's and Elasticsearch's.
pub const OPENAPI: [Description; 7] = [SHARED, MESSAGES, SUBMIT, OTLP, JAEGER, ZIPKIN, SAMPLING];
