//! Moves attributes that describe the SDK to the resource, where they belong. OpenTracing bridges put such attributes
//! on spans.
use crate::trace::{Trace, value_of};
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
        span.attributes.retain(|attribute| {
            let key = attribute.key.as_str();
            if !KEYS.contains(&key) {
                return true;
            }
            match value_of(&span.resource.attributes, key) {
                Some(value) if *value != attribute.value => {
                    span.warnings.push(format!("conflicting values between Span and Resource for attribute {key}"));
                    return true;
                }
                Some(_) => (),
                None => Arc::make_mut(&mut span.resource).attributes.push(attribute.clone()),
            }
            span.warnings.push(format!("Attribute {key} was moved from the span to its resource"));
            false
        });
    }
}
