//! Parses one oslo.metrics datagram.
use super::MetricKind;
use crate::statsd::{canonical, sanitise};
use serde::Deserialize;
use serde_json::{Value, json};
use std::borrow::Cow;
use std::collections::BTreeMap;

/// A datagram as it is sent; the parent module has an example.
#[derive(Deserialize)]
struct Metric<'a> {
    #[serde(borrow)]
    module: Cow<'a, str>,
    #[serde(borrow)]
    name: Cow<'a, str>,
    action: Action<'a>,
    labels: BTreeMap<String, Value>,
}

/// What the datagram does to the metric: `inc` or `observe`, with a value.
#[derive(Deserialize)]
struct Action<'a> {
    #[serde(borrow)]
    action: Cow<'a, str>,
    value: Value,
}

/// A parsed datagram.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Reading {
    module: String,
    metric: String,
    /// [`MetricKind::Counter`] or [`MetricKind::Timer`].
    pub kind: MetricKind,
    /// The increment or the observed value, which is finite.
    pub value: f64,
    /// The tags, sorted and valid for carbon.
    pub tags: Vec<(String, String)>,
}

impl Reading {
    /// Reads a datagram.
    ///
    /// # Errors
    /// The refusal reason.
    pub(super) fn parse(datagram: &[u8]) -> Result<Reading, &'static str> {
        let metric: Metric<'_> = serde_json::from_slice(datagram).map_err(|error| match error.classify() {
            serde_json::error::Category::Data => "oslo_bad_metric",
            _ => "not_json",
        })?;
        // The module and the name become parts of a Prometheus name, which must be ASCII.
        let part = |text: &str| sanitise(text).replace(|c: char| !c.is_ascii(), "").replace([';', '='], "_");
        let module = part(&metric.module);
        let name = part(&metric.name);
        if module.is_empty() || name.is_empty() {
            return Err("no_name");
        }
        let number = match &metric.action.value {
            Value::Number(number) => number.as_f64(),
            Value::String(text) => text.trim_ascii().parse().ok(),
            _ => None,
        };
        let number = number.filter(|number| number.is_finite() && *number >= 0.0);
        let (kind, value) = match (&*metric.action.action, &metric.action.value) {
            ("inc", Value::Null) => (MetricKind::Counter, Some(1.0)),
            ("inc", _) => (MetricKind::Counter, number),
            ("observe", _) => (MetricKind::Timer, number),
            _ => return Err("oslo_bad_action"),
        };
        let value = value.ok_or("bad_value")?;
        let mut reading = Reading { module, metric: name, kind, value, tags: tags(metric.labels)? };
        // The statsd rules sort the tags and make them valid for carbon.
        let (_, canonical_tags) = canonical(reading.series().as_bytes(), b"").map_err(|refused| refused.reason())?;
        reading.tags = canonical_tags;
        Ok(reading)
    }

    /// The metric's full name: `module.name`.
    pub(super) fn name(&self) -> String {
        format!("{}.{}", self.module, self.metric)
    }

    /// The name and tags in Graphite's syntax, `name;key=value`, which is the only syntax that allows any tag value.
    fn series(&self) -> String {
        self.tags.iter().fold(self.name(), |series, (key, value)| format!("{series};{key}={value}"))
    }

    /// The name with its tags, for the `name` of an [`super::OwnedSample`].
    pub(super) fn into_series(self) -> String {
        self.series()
    }

    /// Serialises the reading as an oslo.metrics datagram.
    pub(super) fn to_json(&self) -> Value {
        let action = if self.kind == MetricKind::Counter { "inc" } else { "observe" };
        let labels: serde_json::Map<_, _> =
            self.tags.iter().map(|(key, value)| (key.clone(), value.as_str().into())).collect();
        json!({"module": self.module, "name": self.metric, "action": {"value": self.value, "action": action},
            "labels": labels})
    }
}

/// Converts a datagram's labels to tags, and leaves out those that are null or blank.
fn tags(labels: BTreeMap<String, Value>) -> Result<Vec<(String, String)>, &'static str> {
    let mut tags = Vec::with_capacity(labels.len());
    for (key, value) in labels {
        let value = match value {
            Value::Null => continue,
            Value::String(text) if text.trim().is_empty() => continue,
            Value::String(text) => text,
            Value::Bool(_) | Value::Number(_) => value.to_string(),
            Value::Array(_) | Value::Object(_) => return Err("oslo_bad_label"),
        };
        // These characters would end the tag in Graphite's syntax, `name;key=value`.
        tags.push((key.replace([';', '='], "_"), value.replace(';', "_")));
    }
    Ok(tags)
}
