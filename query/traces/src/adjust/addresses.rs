//! Rewrites IPv4 addresses that old clients send as numbers, such as 167772161 for `10.0.0.1`.
use crate::trace::{Attribute, Trace, Value};
use std::net::Ipv4Addr;
use std::sync::Arc;

const KEYS: [&str; 2] = ["ip", "peer.ipv4"];

/// Rewrites numeric addresses of spans and resources in dotted notation, and adds a warning for each.
pub(super) fn write_with_dots(trace: &mut Trace) {
    for span in &mut trace.spans {
        span.warnings.extend(span.attributes.iter_mut().filter_map(adjust));
        if span.resource.attributes.iter().any(|attribute| dotted(attribute).is_some()) {
            span.warnings.extend(Arc::make_mut(&mut span.resource).attributes.iter_mut().filter_map(adjust));
        }
    }
}

/// Rewrites `attribute` if it is a numeric address, and returns the warning.
fn adjust(attribute: &mut Attribute) -> Option<String> {
    let dotted = Value::Text(dotted(attribute)?);
    let sent = std::mem::replace(&mut attribute.value, dotted);
    Some(format!("Attribute {} was sent as the number {}", attribute.key, sent.to_text()))
}

fn dotted(attribute: &Attribute) -> Option<String> {
    if !KEYS.contains(&attribute.key.as_str()) {
        return None;
    }
    let number = match attribute.value {
        Value::Int(number) => number,
        Value::Double(number) if number.fract() == 0.0 && number.abs() <= f64::from(u32::MAX) => number as i64,
        _ => return None,
    };
    // Signed 32-bit values are as common as unsigned ones.
    let bits = u32::try_from(number).ok().or_else(|| i32::try_from(number).ok().map(i32::cast_unsigned))?;
    Some(Ipv4Addr::from(bits).to_string())
}
