//! Serialises many spans as JSON, one span at a time. Building a tree of values for all spans first would take many
//! times the size of the text.
use metlog_model::span::json;
use metlog_model::span::proto::{ResourceSpans, ScopeSpans, TracesData};
use serde::ser::SerializeMap;
use serde::{Serialize, Serializer};
use serde_json::Value;

/// Serialises a slice as a JSON array, converting each item with the function just before the item is written.
pub(crate) struct Mapped<'a, T, F>(pub(crate) &'a [T], pub(crate) F);

impl<'a, T, J: Serialize, F: Fn(&'a T) -> J> Serialize for Mapped<'a, T, F> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0.iter().map(&self.1))
    }
}

/// Serialises an object with the given `members`, followed by `array` under `key`. An empty array is left out.
struct WithArray<'a, T, F> {
    members: Value,
    key: &'static str,
    array: Mapped<'a, T, F>,
}

impl<'a, T, J: Serialize, F: Fn(&'a T) -> J> Serialize for WithArray<'a, T, F> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut object = serializer.serialize_map(None)?;
        for (key, value) in self.members.as_object().into_iter().flatten() {
            object.serialize_entry(key, value)?;
        }
        if !self.array.0.is_empty() {
            object.serialize_entry(self.key, &self.array)?;
        }
        object.end()
    }
}

/// Returns a value that serialises traces as OTLP JSON, one span at a time.
pub fn otlp_json(data: &TracesData) -> impl Serialize {
    WithArray { members: Value::Null, key: "resourceSpans", array: Mapped(&data.resource_spans, resource_json) }
}

fn resource_json(of: &ResourceSpans) -> impl Serialize {
    let bare =
        ResourceSpans { resource: of.resource.clone(), scope_spans: Vec::new(), schema_url: of.schema_url.clone() };
    WithArray { members: tree(bare), key: "scopeSpans", array: Mapped(&of.scope_spans, scope_json) }
}

fn scope_json(of: &ScopeSpans) -> impl Serialize {
    let bare = ScopeSpans { scope: of.scope.clone(), spans: Vec::new(), schema_url: of.schema_url.clone() };
    let mut resource = tree(ResourceSpans { scope_spans: vec![bare], ..ResourceSpans::default() });
    WithArray { members: resource["scopeSpans"][0].take(), key: "spans", array: Mapped(&of.spans, json::span) }
}

/// Converts one resource's spans to a tree of values. The callers pass it without spans, to get only the other members.
fn tree(spans: ResourceSpans) -> Value {
    json::traces(&TracesData { resource_spans: vec![spans] })["resourceSpans"][0].take()
}
