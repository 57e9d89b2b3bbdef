//! Translates a tag of a trace search, such as `error=true`, into a SQL condition on `spans`.
//!
//! **Invariant.** A search finds every tag that Jaeger's API shows. Not every tag is stored as it is shown: the API
//! derives some tags from columns, and shows numeric IP addresses with dots.
//!
//! The engine's tests include this file, to check that scans skip rows by these conditions.
use metlog_model::sql::string as literal;
use std::net::Ipv4Addr;

const ATTRIBUTE_COLUMNS: [&str; 5] = ["attributes", "resource_attributes", "scope_attributes", "events", "links"];

/// Returns a condition for spans with a tag. The tag may be an attribute of the span or of its scope, resource, events
/// or links, compared as text, or may stand for a column such as `span.kind`.
pub(super) fn condition(key: &str, value: &str) -> String {
    let mut alternatives = Vec::from_iter(derived(key, value));
    for text in stored_forms(key, value) {
        alternatives.extend(ATTRIBUTE_COLUMNS.map(|column| has_attribute(column, key, &text)));
    }
    format!("({})", alternatives.join(" or "))
}

fn has_attribute(column: &str, key: &str, value: &str) -> String {
    format!("array_has(attribute_values({column}, {}), {})", literal(key), literal(value))
}

/// Returns the condition for a tag that is derived from other data, instead of being stored as an attribute with `key`.
fn derived(key: &str, value: &str) -> Option<String> {
    let word = |column: &str, unset: &str| {
        let word = value.to_lowercase();
        format!("{column} = {}", literal(if word == unset { "" } else { &word }))
    };
    let text = |column: &str| format!("{column} = {}", literal(value));
    Some(match key {
        "error" if value == "true" => "status = 'error'".to_owned(),
        "error" if value == "false" => "(status != 'error' and coalesce(attributes['error'], '') != 'true')".to_owned(),
        "span.status" | "otel.status_code" => word("status", "unset"),
        "span.kind" => word("kind", "unspecified"),
        "otel.status_description" => text("status_message"),
        "scope.name" | "otel.scope.name" => text("scope_name"),
        "scope.version" | "otel.scope.version" => text("scope_version"),
        "w3c.tracestate" => text("trace_state"),
        "event" => format!("array_has(event_names(events), {})", literal(value)),
        _ => has_attribute("resource_attributes", key.strip_prefix("resource.")?, value),
    })
}

/// Returns the texts in which a value that is displayed as `value` may be stored. For example, the `ip` `1.2.3.4` may
/// be stored as `16909060`.
fn stored_forms(key: &str, value: &str) -> Vec<String> {
    let mut forms = vec![value.to_owned()];
    if let ("ip" | "peer.ipv4", Ok(address)) = (key, value.parse::<Ipv4Addr>()) {
        forms.extend([address.to_bits().to_string(), address.to_bits().cast_signed().to_string()]);
    }
    // The viewer may show a number as `1e-05` that is stored as `0.00001`, so search for the stored form too. Text with
    // many digits and no dot before the `e`, such as `123e45`, is taken for a hexadecimal id.
    let is_scientific = value.split_once('e').is_some_and(|(digits, _)| digits.contains('.') || digits.len() <= 2);
    if let Some(number) = value.parse::<f64>().ok().filter(|number| is_scientific && number.is_normal())
        && !(1e-4..1e15).contains(&number.abs())
    {
        forms.push(crate::trace::Value::Double(number).to_text());
    }
    forms.dedup();
    forms
}
