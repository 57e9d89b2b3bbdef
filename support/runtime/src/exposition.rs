//! Writes metrics in Prometheus's text format, version 0.0.4, and turns keys into the names that it allows.
use std::fmt::{Display, Write};

/// A page of metrics. A metric whose name ends in `_total` is a counter, and any other metric is a gauge.
#[derive(Debug, Default)]
pub struct Exposition {
    text: String,
}

impl Exposition {
    /// Adds the `HELP` line for the metric that is added next.
    pub fn help(&mut self, name: &str, help: &str) {
        let _ = writeln!(self.text, "# HELP {name} {help}");
    }

    /// Adds a metric with its values. Each value may have one label, given as a name and a value.
    pub fn metric<'l>(
        &mut self,
        name: &str,
        values: impl IntoIterator<Item = (Option<(&'l str, impl AsRef<str>)>, impl Display)>,
    ) {
        let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
        let _ = writeln!(self.text, "# TYPE {name} {kind}");
        for (label, value) in values {
            let _ = match label {
                Some((key, text)) => writeln!(self.text, "{name}{{{key}=\"{}\"}} {value}", escaped(text.as_ref())),
                None => writeln!(self.text, "{name} {value}"),
            };
        }
    }

    /// Adds a metric without labels.
    pub fn value(&mut self, name: &str, value: impl Display) {
        self.metric(name, [(None::<(&str, &str)>, value)]);
    }

    /// Returns the page's text.
    pub fn finish(self) -> String {
        self.text
    }
}

/// Replaces each character that is not allowed in a label name with `_`. The caller must check the first character,
/// because OTLP, statsd and alerts each have their own rule for it.
pub fn underscored(key: &str) -> String {
    key.replace(|letter: char| !letter.is_ascii_alphanumeric(), "_")
}

/// Escapes a label value.
fn escaped(label: &str) -> String {
    label.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}
