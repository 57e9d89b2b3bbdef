//! The fields that a log gives to all its lines, put together once for as long as they stay the same.
use super::container::{Envelope, STREAMS};
use crate::record::Fields;
use std::sync::Arc;

/// The field for the path of a log, as OpenTelemetry and ECS name it. Access logs have a `path` of their own.
const PATH_FIELD: &str = "log.file.path";
/// The field that names a message's service.
const SERVICE_FIELD: &str = "service.name";

/// What is known about a line apart from its text.
#[derive(Clone, Copy)]
pub(super) struct Given<'g> {
    pub envelope: Option<&'g Envelope>,
    /// Those of its container.
    pub fields: Option<&'g Fields>,
    pub path: Option<&'g str>,
    pub service: Option<&'g str>,
}

impl Given<'_> {
    fn add_to(self, fields: &mut Fields) {
        if let Some(envelope) = self.envelope {
            fields.push_preferred("stream", STREAMS[envelope.stream]);
            envelope.attributes.iter().for_each(|(key, value)| fields.push(key, value));
        }
        self.fields.iter().flat_map(|given| given.iter()).for_each(|(key, value)| fields.push_preferred(key, value));
        if let Some(path) = self.path {
            fields.push(PATH_FIELD, path);
        }
        if let Some(service) = self.service.filter(|_| fields.get(SERVICE_FIELD).is_none()) {
            fields.push(SERVICE_FIELD, service);
        }
    }
}

/// An owned [`Given`], and the fields that it adds.
#[derive(Debug)]
struct Known {
    attributes: Option<Fields>,
    fields: Option<Fields>,
    path: Option<String>,
    service: Option<String>,
    shared: Arc<Fields>,
}

impl Known {
    fn new(given: Given<'_>) -> Known {
        let mut shared = Fields::default();
        given.add_to(&mut shared);
        Known {
            attributes: given.envelope.map(|envelope| envelope.attributes.clone()),
            fields: given.fields.cloned(),
            path: given.path.map(str::to_owned),
            service: given.service.map(str::to_owned),
            shared: Arc::new(shared),
        }
    }

    fn is(&self, given: Given<'_>) -> bool {
        self.attributes.as_ref() == given.envelope.map(|envelope| &envelope.attributes)
            && self.fields.as_ref() == given.fields
            && self.path.as_deref() == given.path
            && self.service.as_deref() == given.service
    }
}

/// What the last line of a container's stdout, and that of its stderr, was given.
#[derive(Debug, Default)]
pub(super) struct Shared([Option<Known>; STREAMS.len()]);

impl Shared {
    /// Adds what is given to the fields of a line.
    pub fn add(&mut self, given: Given<'_>, fields: &mut Fields) {
        let given = Given { service: given.service.filter(|_| fields.get(SERVICE_FIELD).is_none()), ..given };
        let last = &mut self.0[given.envelope.map_or(0, |envelope| envelope.stream)];
        last.take_if(|known| !known.is(given));
        let shared = &last.get_or_insert_with(|| Known::new(given)).shared;
        if fields.has_a_key_of(shared) {
            given.add_to(fields);
        } else {
            fields.share(shared);
        }
    }
}
