//! Guesses the protocol and the units of *older rows*: the metric rows that earlier releases of metlog stored. Unlike
//! newer rows, these do not record whether they came from statsd or OTLP. Nor do they record which tags belong to the
//! OTLP resource.
//!
//! Earlier releases named every series by such guesses. This file also computes these *former* names and labels, so
//! that a selector that uses them keeps working. For example, the OTLP counter `total.drops` with the unit `1/s` is
//! named `drops_per_second_total`, and is also found as `total_drops_per_second_total`.
use super::names::{Draft, IDENTIFYING, PER_UNITS, Stored, UNITS, join, set_of_target, spelled_out};
use crate::labels::{Labels, NAME};
use metlog_model::sent::{Description, MetricType, Origin, TagSource};

impl Stored<'_> {
    /// Returns whether the series looks like OTLP. OpenTelemetry's SDKs name their service and scope. A row without a
    /// host name cannot be statsd's, because metlog adds the receiving host's name to every statsd row.
    fn resembles_otlp(&self) -> bool {
        self.hostname.is_empty() || ["service.name", "otel.scope.name"].iter().any(|key| !self.tag(key).is_empty())
    }

    /// Returns the key of the tag that holds an OTLP metric's unit. If attributes are also named `unit`, the repeated
    /// keys are numbered, as in `unit#2`, and the real unit is the last one. A value with a dot, such as `ssh.service`,
    /// is far more likely an attribute.
    fn unit_key(&self) -> Option<&str> {
        let numbered = self.tags.iter().map(|(key, _)| *key).rfind(|key| key.starts_with("unit#"));
        let is_unit = self.tag("unit").split('{').next().is_some_and(|code| !code.contains('.'));
        numbered.or(is_unit.then_some("unit"))
    }

    /// Guesses the OTLP description (the metric's type, and the origin of each tag) of a row that has none. Returns
    /// `None` if the row seems to be from statsd. `has_statsd_times` is one sign of that: the row's period is aligned
    /// to the clock, for example.
    pub(super) fn guess_description(&self, has_statsd_times: bool) -> Option<Description> {
        let has_statsd_tags = !self.hostname.is_empty() && self.tag("otel.scope.name").is_empty();
        if !self.resembles_otlp() || (has_statsd_times && has_statsd_tags) {
            return None;
        }
        let unit_key = self.unit_key();
        // If a data point and its resource have an attribute with the same key, the resource's tag is the one with a
        // number, as in `key#2`.
        let source = |(key, _): &(&str, &str)| {
            let is_numbered = key.rsplit_once('#').is_some_and(|(first, _)| !self.tag(first).is_empty());
            let origin = match key {
                _ if Some(*key) == unit_key => Origin::Unit,
                _ if key.starts_with("otel.scope.") => Origin::Scope,
                _ if is_numbered => Origin::Resource,
                _ if IDENTIFYING.contains(key) && self.tag(&format!("{key}#2")).is_empty() => Origin::Resource,
                _ => Origin::Point,
            };
            TagSource { origin, is_numbered }
        };
        let metric_type = match self.kind {
            "counter" => MetricType::Counter,
            "timer" => MetricType::Histogram,
            _ => MetricType::Gauge,
        };
        let tags = self.tags.iter().map(source).collect();
        Some(Description { metric_type, is_cumulative: false, tags, numbers: Vec::new() })
    }

    /// Guesses the divisor that converts a statsd timer's values to seconds, for a row that does not record the type.
    pub(super) fn guess_divisor(&self) -> f64 {
        match self.tag("unit") {
            // These timers do not hold milliseconds. Sizes in bytes are often sent as timers, and oslo.metrics, the
            // metrics library of the OpenStack cloud platform, sends seconds.
            "" if self.name.ends_with("bytes") || self.name.starts_with("oslo_") => 1.0,
            "" | "ms" | "milliseconds" => 1e3,
            "us" => 1e6,
            "ns" => 1e9,
            _ => 1.0,
        }
    }

    /// Returns the labels that guessing alone gives to the series, ignoring any stored description.
    pub(super) fn former_labels(&self) -> Labels {
        if !self.resembles_otlp() {
            return self.statsd_labels();
        }
        let unit_key = self.unit_key();
        let mut labels = Draft::new();
        let is_label = |key: &&str| !IDENTIFYING.contains(key) && Some(*key) != unit_key;
        for (key, value) in self.tags.iter().filter(|(key, _)| is_label(key)) {
            join(&mut labels, former_word(key, '_', "key_").into(), value);
        }
        let job = match (self.tag("service.namespace"), self.tag("service.name")) {
            ("", name) | (_, name @ "") => name.to_owned(),
            (namespace, name) => format!("{namespace}/{name}"),
        };
        let instance = self.tag("service.instance.id");
        for (label, value) in [("job", job.as_str()), ("instance", instance), ("host_name", self.hostname)] {
            set_of_target(&mut labels, label, value.into());
        }
        labels.insert(NAME.into(), self.former_name(unit_key.map_or("", |key| self.tag(key))).into());
        Labels::new(labels)
    }

    fn former_name(&self, unit: &str) -> String {
        let word = |code: &str, words| {
            let code = code.split('{').next().unwrap_or_default().trim();
            former_word(spelled_out(code, words), '_', "").trim_matches('_').to_owned()
        };
        let (main, per) = unit.split_once('/').unwrap_or((unit, ""));
        let unit = match (word(main, &UNITS[..]), word(per, &PER_UNITS[..])) {
            _ if unit == "1" && self.kind == "gauge" => "ratio".to_owned(),
            (main, per) if per.is_empty() => main,
            (main, per) if main.is_empty() => format!("per_{per}"),
            (main, per) => format!("{main}_per_{per}"),
        };
        let is_counter = self.kind == "counter";
        let word = former_word(self.name, ':', "_");
        let word = word.trim_end_matches('_');
        let mut name = word.strip_suffix("_total").filter(|_| is_counter).unwrap_or(word).to_owned();
        if !unit.is_empty() && !format!("_{name}_").contains(&format!("_{unit}_")) {
            name = format!("{name}_{unit}");
        }
        if is_counter { name + "_total" } else { name }
    }
}

/// Sanitises a name by the former rules: each run of disallowed characters becomes one `_`. If the name starts with a
/// digit, `before_digit` is prepended.
fn former_word(text: &str, also_allowed: char, before_digit: &str) -> String {
    let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || letter == also_allowed;
    let mut letters: Vec<char> = text.chars().map(|letter| if is_allowed(letter) { letter } else { '_' }).collect();
    letters.dedup_by(|a, b| (*a, *b) == ('_', '_'));
    let start = if text.starts_with(|first: char| first.is_ascii_digit()) { before_digit } else { "" };
    start.chars().chain(letters).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn older_rows_are_named_by_their_tags_and_former_names_stay() {
        let names = |name, kind, tags| {
            let stored = Stored { name, kind, hostname: "", tags };
            [stored.otlp_labels(&stored.guess_description(false).unwrap()), stored.former_labels()]
                .map(|it| it.to_string())
        };
        assert_eq!(names("state", "gauge", &[("unit", "ssh.service")]), [r#"state{unit="ssh.service"}"#; 2]);
        assert_eq!(names("size", "gauge", &[("unit", "sda"), ("unit#2", "By")]), [r#"size_bytes{unit="sda"}"#; 2]);
        assert_eq!(
            names("total.drops", "counter", &[("unit", "1/s")]),
            ["drops_per_second_total", "total_drops_per_second_total"]
        );
        assert_eq!(
            names("calls", "counter", &[("service.name", "cart"), ("service.name#2", "spans")]),
            [r#"calls_total{job="spans", service_name="cart"}"#, r#"calls_total{job="cart", service_name_2="spans"}"#]
        );
    }
}
