//! The names and labels of statsd and OTLP series: those of statsd_exporter without mappings, and of OpenTelemetry's
//! rules for Prometheus.
use crate::labels::{Labels, NAME};
use crate::source::conditions;
use crate::storage::Selection;
use metlog_engine::{TextCondition, Values};
use std::collections::BTreeMap;

/// More names than this choose nothing: their pattern would take longer to compile than it saves.
const PATTERNS_MAX: usize = 16;

/// UCUM's codes, as OpenTelemetry spells them out.
#[rustfmt::skip]
const UNITS: [(&str, &str); 25] = [
    ("d", "days"), ("h", "hours"), ("min", "minutes"), ("s", "seconds"), ("ms", "milliseconds"), ("us", "microseconds"),
    ("ns", "nanoseconds"), ("By", "bytes"), ("KiBy", "kibibytes"), ("MiBy", "mebibytes"), ("GiBy", "gibibytes"),
    ("TiBy", "tibibytes"), ("KBy", "kilobytes"), ("MBy", "megabytes"), ("GBy", "gigabytes"), ("TBy", "terabytes"),
    ("m", "meters"), ("V", "volts"), ("A", "amperes"), ("J", "joules"), ("W", "watts"), ("g", "grams"),
    ("Cel", "celsius"), ("Hz", "hertz"), ("%", "percent"),
];
const PER_UNITS: [(&str, &str); 7] =
    [("s", "second"), ("m", "minute"), ("h", "hour"), ("d", "day"), ("w", "week"), ("mo", "month"), ("y", "year")];

/// A series of the table `metrics`.
#[derive(Debug, Clone, Copy)]
pub(super) struct Stored<'a> {
    pub(super) name: &'a str,
    pub(super) kind: &'a str,
    pub(super) hostname: &'a str,
    /// Sorted by key.
    pub(super) tags: &'a [(&'a str, &'a str)],
}

impl Stored<'_> {
    fn tag(&self, key: &str) -> &str {
        self.tags.iter().find(|(other, _)| *other == key).map_or("", |(_, value)| value)
    }

    /// No column says so. But SDKs name their service and scope, and a statsd row always has the listener's host name.
    pub(super) fn is_otlp(&self) -> bool {
        self.hostname.is_empty() || ["service.name", "otel.scope.name"].iter().any(|key| !self.tag(key).is_empty())
    }

    /// The tag with an OTLP metric's unit. It comes after any attributes that are also named `unit`.
    fn unit_key(&self) -> &str {
        self.tags.iter().map(|(key, _)| *key).rfind(|key| key.starts_with("unit#")).unwrap_or("unit")
    }

    /// What a timer's values are divided by: statsd's milliseconds become seconds.
    pub(super) fn divisor(&self) -> f64 {
        match self.tag("unit") {
            _ if self.is_otlp() => 1.0,
            // Sizes are sent as timers too, and oslo.metrics sends seconds.
            "" if self.name.ends_with("bytes") || self.name.starts_with("oslo_") => 1.0,
            "" | "ms" | "milliseconds" => 1e3,
            "us" => 1e6,
            "ns" => 1e9,
            _ => 1.0,
        }
    }

    /// Its labels. A timer's name still lacks the suffixes of its parts.
    pub(super) fn labels(&self) -> Labels {
        let is_otlp = self.is_otlp();
        let mut labels = BTreeMap::<String, String>::new();
        let is_label = |key: &str| {
            let is_of_service = matches!(key, "service.name" | "service.namespace" | "service.instance.id");
            !is_otlp || !(is_of_service || (key == self.unit_key() && !self.ucum().is_empty()))
        };
        for (key, value) in self.tags.iter().filter(|(key, _)| is_label(key)) {
            let name = if is_otlp { otlp_word(key, '_', "key_") } else { statsd_word(key) };
            labels.entry(name).and_modify(|known| *known = format!("{known};{value}")).or_insert((*value).to_owned());
        }
        let job = match (self.tag("service.namespace"), self.tag("service.name")) {
            ("", name) | (_, name @ "") => name.to_owned(),
            (namespace, name) => format!("{namespace}/{name}"),
        };
        let (own, name) = match is_otlp {
            true => {
                let instance = self.tag("service.instance.id");
                (vec![("job", job.as_str()), ("instance", instance), ("host_name", self.hostname)], self.otlp_name())
            }
            false => (vec![("instance", self.hostname)], statsd_word(self.name)),
        };
        // As in a scrape, a tag that has the name of a target's label is kept under another.
        for (label, value) in own.into_iter().filter(|(_, value)| !value.is_empty()) {
            if let Some(tag) = labels.insert(label.to_owned(), value.to_owned()) {
                labels.insert(format!("exported_{label}"), tag);
            }
        }
        labels.insert(NAME.to_owned(), name);
        Labels::new(labels)
    }

    /// An OTLP metric's unit. A value with a dot, such as `ssh.service`, is far more likely an attribute.
    fn ucum(&self) -> &str {
        let unit = self.tag(self.unit_key());
        let is_attribute = self.unit_key() == "unit" && unit.split('{').next().is_some_and(|code| code.contains('.'));
        if self.is_otlp() && !is_attribute { unit } else { "" }
    }

    /// The unit in the name of an OTLP metric; empty if there is none.
    pub(super) fn unit(&self) -> String {
        let unit = self.ucum();
        if unit == "1" {
            return if self.kind == "gauge" { "ratio" } else { "" }.to_owned();
        }
        let word = |code: &str, words: &[(&str, &str)]| {
            let code = code.split('{').next().unwrap_or_default().trim();
            let word = words.iter().find(|(known, _)| *known == code).map_or(code, |(_, word)| word);
            otlp_word(word, '_', "").trim_matches('_').to_owned()
        };
        let (main, per) = unit.split_once('/').unwrap_or((unit, ""));
        match (word(if main == "1" { "" } else { main }, &UNITS), word(per, &PER_UNITS)) {
            (main, per) if per.is_empty() => main,
            (main, per) if main.is_empty() => format!("per_{per}"),
            (main, per) => format!("{main}_per_{per}"),
        }
    }

    fn otlp_name(&self) -> String {
        let word = otlp_word(self.name, ':', "_");
        let unit = self.unit();
        let is_counter = self.kind == "counter";
        let word = word.trim_end_matches('_');
        let mut name = word.strip_suffix("_total").filter(|_| is_counter).unwrap_or(word).to_owned();
        if !unit.is_empty() && !format!("_{name}_").contains(&format!("_{unit}_")) {
            name = format!("{name}_{unit}");
        }
        if is_counter { name + "_total" } else { name }
    }
}

/// Each other character becomes `_`, except that a run of dashes becomes one.
fn statsd_word(text: &str) -> String {
    let mut letters: Vec<char> = text.chars().collect();
    letters.dedup_by(|a, b| (*a, *b) == ('-', '-'));
    let word = letters.into_iter().map(|letter| if letter.is_ascii_alphanumeric() { letter } else { '_' });
    text.starts_with(|first: char| first.is_ascii_digit()).then_some('_').into_iter().chain(word).collect()
}

/// Each run of other characters becomes one `_`. `before_digit` goes before a word that would start with one.
fn otlp_word(text: &str, also_allowed: char, before_digit: &str) -> String {
    let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || letter == also_allowed;
    let mut letters: Vec<char> = text.chars().map(|letter| if is_allowed(letter) { letter } else { '_' }).collect();
    letters.dedup_by(|a, b| (*a, *b) == ('_', '_'));
    let start = if text.starts_with(|first: char| first.is_ascii_digit()) { before_digit } else { "" };
    start.chars().chain(letters).collect()
}

/// The rows whose names may become one that the selection accepts. Renaming changes only what is between a name's words,
/// and adds words at its end.
pub(super) fn condition(selection: &Selection<'_>) -> Option<TextCondition> {
    let term = |values: &Values| {
        let (Values::Exactly(name) | Values::StartingWith(name)) = values;
        let words: Vec<&str> = name.split(|letter: char| !letter.is_ascii_alphanumeric()).collect();
        let first = words[0];
        let others = words[1..].iter().filter(|word| !word.is_empty());
        let others: String = others.map(|word| ["|", *word].concat()).collect();
        let pattern = match values {
            Values::StartingWith(_) => format!("^{first}"),
            Values::Exactly(_) => format!("^{first}([^A-Za-z0-9]+(total{others}))*[^A-Za-z0-9]*$"),
        };
        (!first.is_empty()).then(|| (Values::StartingWith(first.to_owned()), pattern))
    };
    let values = conditions::values(selection, NAME).filter(|values| values.len() <= PATTERNS_MAX)?;
    let (prefixes, patterns): (Vec<_>, Vec<_>) = values.iter().map(term).collect::<Option<_>>()?;
    Some(TextCondition::new("name", prefixes).matching(patterns.join("|")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn series(name: &str, kind: &str, hostname: &str, tags: &[(&str, &str)]) -> String {
        Stored { name, kind, hostname, tags }.labels().to_string()
    }

    #[test]
    fn statsd_series_are_named_as_by_statsd_exporter() {
        assert_eq!(series("shop.cart--add..ok", "counter", "h", &[]), r#"shop_cart_add__ok{instance="h"}"#);
        let tags = [("a-b", "1"), ("a.b", "2"), ("instance", "own")];
        assert_eq!(series("5xx", "timer", "h", &tags), r#"_5xx{a_b="1;2", exported_instance="own", instance="h"}"#);
    }

    #[test]
    fn otlp_series_are_named_by_the_rules_of_opentelemetry() {
        for (name, kind, unit, expected) in [
            ("http.server.request.duration", "timer", "s", "http_server_request_duration_seconds"),
            ("system.network.io", "counter", "By", "system_network_io_bytes_total"),
            ("requests", "counter", "{request}", "requests_total"),
            ("calls", "counter", "1", "calls_total"),
            ("cpu_seconds_total", "counter", "s", "cpu_seconds_total"),
            ("wait.total", "counter", "ms", "wait_milliseconds_total"),
            ("system.cpu.utilization", "gauge", "1", "system_cpu_utilization_ratio"),
            ("speed", "gauge", "m/s", "speed_meters_per_second"),
            ("drops", "gauge", "{packet}/s", "drops_per_second"),
            ("a--b:c", "gauge", "", "a_b:c"),
        ] {
            assert_eq!(series(name, kind, "", &[("unit", unit)]), expected);
        }
        assert_eq!(series("state", "gauge", "", &[("unit", "ssh.service")]), r#"state{unit="ssh.service"}"#);
        assert_eq!(series("size", "gauge", "", &[("unit", "sda"), ("unit#2", "By")]), r#"size_bytes{unit="sda"}"#);
        let tags =
            [("2.b", "x"), ("service.instance.id", "i"), ("service.name", "cart"), ("service.namespace", "shop")];
        assert_eq!(series("m", "gauge", "h", &tags), r#"m{host_name="h", instance="i", job="shop/cart", key_2_b="x"}"#);
    }
}
