//! Moves attributes that describe the SDK to the resource, where they belong. OpenTracing bridges put such attributes
//! on spans.
use crate::trace::{Attribute, Resource, Trace, value_of};
use std::sync::Arc;

const KEYS: [&str; 5] = [
    "telemetry.sdk.language",
    "telemetry.sdk.name",
    "telemetry.sdk.version",
    "telemetry.distro.name",
    "telemetry.distro.version",
];

/// Moves the SDK attributes of each span to the resource. An attribute that contradicts the resource stays on the span.
/// In both cases the span gets a warning.
pub(super) fn move_attributes(trace: &mut Trace) {
    for span in &mut trace.spans {
        if !span.attributes.iter().any(|attribute| KEYS.contains(&attribute.key.as_str())) {
            continue;
        }
        let mut kept = Vec::with_capacity(span.attributes.len());
        for attribute in std::mem::take(&mut span.attributes) {
            if !KEYS.contains(&attribute.key.as_str()) {
                kept.push(attribute);
                continue;
            }
            let key = attribute.key.clone();
            if let Some(attribute) = moved(&mut span.resource, attribute) {
                span.warnings.push(format!("conflicting values between Span and Resource for attribute {key}"));
                kept.push(attribute);
            } else {
                span.warnings.push(format!("Attribute {key} was moved from the span to its resource"));
            }
        }
        span.attributes = kept;
    }
}

/// Adds `attribute` to the resource. Returns the attribute if the resource has a different value for the key.
fn moved(resource: &mut Arc<Resource>, attribute: Attribute) -> Option<Attribute> {
    match value_of(&resource.attributes, &attribute.key) {
        Some(value) if *value != attribute.value => return Some(attribute),
        Some(_) => (),
        None => Arc::make_mut(resource).attributes.push(attribute),
    }
    None
}
