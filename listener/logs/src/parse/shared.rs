//! Caches the fields that all lines of a log have in common, such as the container and the path. Records share one copy
//! for as long as these fields stay the same.
use super::container::{Envelope, STREAMS};
use crate::record::Fields;
use metlog_model::rotation::PATH_FIELD;
use std::sync::Arc;

/// The field that names a message's service.
const SERVICE_FIELD: &str = "service.name";

/// The field with the loggers of the logs whose rotations are named like a message's file. The masks of those loggers
/// also cover the message, whichever process applies them.
pub const SIMILAR_FIELD: &str = "log.file.similar_to";
/// Separates the loggers in [`SIMILAR_FIELD`].
pub const SIMILAR_SEPARATOR: &str = "\t";

/// The metadata of a line, from which its common fields are built.
#[derive(Clone, Copy)]
pub(super) struct Given<'g> {
    pub envelope: Option<&'g Envelope>,
    /// The fields that describe the line's container.
    pub fields: Option<&'g Fields>,
    pub path: Option<&'g str>,
    pub similar_loggers: Option<&'g str>,
    pub service: Option<&'g str>,
}

impl Given<'_> {
    fn add_to(self, fields: &mut Fields) {
        if let Some(envelope) = self.envelope {
            fields.push_preferred("stream", STREAMS[envelope.stream]);
            for (key, value) in envelope.attributes.iter() {
                fields.push(key, value);
            }
        }
        if let Some(container_fields) = self.fields {
            for (key, value) in container_fields.iter() {
                fields.push_preferred(key, value);
            }
        }
        if let Some(path) = self.path {
            fields.push(PATH_FIELD, path);
        }
        if let Some(loggers) = self.similar_loggers {
            fields.push(SIMILAR_FIELD, loggers);
        }
        if let Some(service) = self.service
            && fields.get(SERVICE_FIELD).is_none()
        {
            fields.push(SERVICE_FIELD, service);
        }
    }
}

/// An owned copy of a [`Given`], and the fields that were built from it.
#[derive(Debug)]
struct Cached {
    attributes: Option<Fields>,
    fields: Option<Fields>,
    path: Option<String>,
    similar_loggers: Option<String>,
    service: Option<String>,
    shared: Arc<Fields>,
}

impl Cached {
    fn new(given: Given<'_>) -> Cached {
        let mut shared = Fields::default();
        given.add_to(&mut shared);
        Cached {
            attributes: given.envelope.map(|envelope| envelope.attributes.clone()),
            fields: given.fields.cloned(),
            path: given.path.map(str::to_owned),
            similar_loggers: given.similar_loggers.map(str::to_owned),
            service: given.service.map(str::to_owned),
            shared: Arc::new(shared),
        }
    }

    fn matches(&self, given: Given<'_>) -> bool {
        self.attributes.as_ref() == given.envelope.map(|envelope| &envelope.attributes)
            && self.fields.as_ref() == given.fields
            && self.path.as_deref() == given.path
            && self.similar_loggers.as_deref() == given.similar_loggers
            && self.service.as_deref() == given.service
    }
}

/// The cached fields for the last line of each stream: stdout and stderr.
#[derive(Debug, Default)]
pub(super) struct Shared([Option<Cached>; STREAMS.len()]);

impl Shared {
    /// Adds the common fields to a line's fields. The cached copy is shared, unless the line has one of the same keys.
    pub(super) fn add(&mut self, mut given: Given<'_>, fields: &mut Fields) {
        if given.service.is_some() && fields.get(SERVICE_FIELD).is_some() {
            given.service = None;
        }
        let stream = given.envelope.map_or(0, |envelope| envelope.stream);
        let slot = &mut self.0[stream];
        if slot.as_ref().is_some_and(|cached| !cached.matches(given)) {
            *slot = None;
        }
        let shared = &slot.get_or_insert_with(|| Cached::new(given)).shared;
        if fields.has_a_key_of(shared) {
            given.add_to(fields);
        } else {
            fields.share(shared);
        }
    }
}
