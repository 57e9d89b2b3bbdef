//! Translates the tags of a trace search, such as `error=true`, into SQL conditions on `spans`.
//!
//! **Invariant.** A search finds every tag that Jaeger's API shows. Not every tag is stored as it is shown: the API
//! derives some tags from columns, and shows numeric IP addresses with dots. It also joins halves, and shows the two as
//! one span. A search must then look for a tag on both.
use super::load::IN_HALVES;
use super::sql::{self, literal};
use super::{Search, SpanScan, Traces};
use crate::error::Error;
use crate::trace::halves::CLIENT;
use std::net::Ipv4Addr;

const ATTRIBUTE_COLUMNS: [&str; 5] = ["attributes", "resource_attributes", "scope_attributes", "events", "links"];

/// How far apart the halves of a span may start, in nanoseconds.
const HALVES_NANOS: u64 = 3_600 * 1_000_000_000;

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

/// Returns a condition for the halves in a search's time range. Their column `source`, the format in which a span was
/// received, is [`IN_HALVES`].
pub(super) fn halves(search: &Search) -> String {
    format!("{} and source = '{IN_HALVES}'", sql::near(search.from, search.until))
}

impl Traces {
    /// Returns true if a search's time range contains half spans.
    pub(super) async fn has_halves(&self, search: &Search) -> Result<bool, Error> {
        let probe = SpanScan { columns: Some(vec!["source".to_owned()]), conditions: vec![halves(search)], limit: 1 };
        Ok(self.scan(probe).await?.rows() > 0)
    }
}

/// Extends a search so that a tag also matches on the other half of a span. This costs a second scan, so use it only
/// for ranges that have halves.
pub(super) fn across_halves(search: Search) -> Search {
    let is_half = format!("source = '{IN_HALVES}'");
    let around = sql::near(search.from.saturating_sub(HALVES_NANOS), search.until.saturating_add(HALVES_NANOS));
    let on_either_half = |(key, value): &(String, String)| {
        let own = condition(key, value);
        // A joined span has an error if either half has one. So `error=false` must not match a failed half just because
        // the other half succeeded.
        if key == "error" && value == "false" {
            return own;
        }
        // The tag `CLIENT` is added when the halves are joined. Its value is the service of the client's half.
        let client = format!("(kind = 'client' and service = {})", literal(value));
        let other = if key == CLIENT { format!("({client} or {own})") } else { own.clone() };
        format!(
            "({own} or ({is_half} and concat(trace_id, span_id) in \
             (select concat(trace_id, span_id) from spans where {around} and {is_half} and {other})))"
        )
    };
    let more = search.tags.iter().map(on_either_half).chain(search.more.iter().cloned()).collect();
    Search { tags: Vec::new(), more, ..search }
}
