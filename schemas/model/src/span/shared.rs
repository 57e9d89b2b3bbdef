//! The resource and the instrumentation scope, which are built once and shared by many spans.
use super::attributes::Attributes;
use super::{Refusal, SHARED_BYTES_MAX, SPAN_PARTS_MAX, Value};

/// A resource or scope: one attribute set and its metadata.
#[derive(Debug, Default)]
pub(super) struct Shared {
    pub(super) attributes: Attributes,
    pub(super) name: String,
    pub(super) version: String,
    pub(super) schema_url: String,
    pub(super) dropped: u32,
    /// False if the OTLP request left out the resource or scope.
    pub(super) is_given: bool,
    /// Why the spans of this resource or scope must be refused.
    pub(super) refusal: Option<Refusal>,
}

impl Shared {
    pub(super) fn clear(&mut self) {
        self.attributes.truncate(0);
        self.name.clear();
        self.version.clear();
        self.schema_url.clear();
        self.dropped = 0;
        self.is_given = true;
        self.refusal = None;
    }

    pub(super) fn bytes(&self) -> usize {
        self.attributes.text_bytes() + self.name.len() + self.version.len() + self.schema_url.len()
    }

    /// The reason why the spans of this resource or scope cannot be committed, if there is one.
    pub(super) fn fault(&self) -> Option<Refusal> {
        if self.bytes() > SHARED_BYTES_MAX { Some(Refusal::ResourceTooLarge) } else { self.refusal }
    }

    /// Adds the listener's constant attributes whose keys the set lacks, and closes the attribute set. Does nothing if
    /// the set is already closed.
    pub(super) fn close(&mut self, constants: &[(String, String)]) {
        if self.attributes.len() > 0 {
            return;
        }
        for (key, value) in constants {
            if self.attributes.open_value(key).is_some() {
                continue;
            }
            // A resource that the sender left out exists once it has a constant attribute.
            if self.attributes.push(key, Value::Str(value)).is_ok() {
                self.is_given = true;
            }
        }
        self.attributes.close();
    }
}

/// A resource or scope being built.
#[derive(Debug)]
pub struct Set<'r> {
    pub(super) shared: &'r mut Shared,
}

impl Set<'_> {
    /// Adds an attribute. A resource's `service.name` becomes the `service` column of its spans.
    pub fn attribute(&mut self, key: &str, value: Value<'_>) -> &mut Self {
        if self.shared.bytes() + key.len() > SHARED_BYTES_MAX || self.shared.attributes.open_len() >= SPAN_PARTS_MAX {
            self.shared.refusal = Some(Refusal::ResourceTooLarge);
        } else if self.shared.attributes.push(key, value).is_err() {
            self.shared.refusal = Some(Refusal::Nested);
        }
        self
    }

    /// Sets the name of a scope.
    pub fn name(&mut self, name: &str) -> &mut Self {
        name.clone_into(&mut self.shared.name);
        self
    }

    /// Sets the version of a scope.
    pub fn version(&mut self, version: &str) -> &mut Self {
        version.clone_into(&mut self.shared.version);
        self
    }

    /// Sets the schema URL of the resource or scope.
    pub fn schema_url(&mut self, url: &str) -> &mut Self {
        url.clone_into(&mut self.shared.schema_url);
        self
    }

    /// Sets the number of attributes that the sender dropped.
    pub fn dropped_attributes(&mut self, count: u32) -> &mut Self {
        self.shared.dropped = count;
        self
    }

    /// Marks the resource or scope as absent in OTLP, leaving only a placeholder.
    pub fn absent(&mut self) -> &mut Self {
        self.shared.is_given = false;
        self
    }
}
