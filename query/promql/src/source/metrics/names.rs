//! Gives Prometheus names and labels to statsd and OTLP series.
//!
//! statsd series are named as by statsd_exporter, Prometheus's bridge for statsd, when it has no mapping rules. OTLP
//! series are named as by Prometheus's own OTLP receiver, when that receiver is set to turn the attributes of resources
//! and scopes into labels.
//!
//! | sent | name |
//! |---|---|
//! | statsd `shop.cart.add` | `shop_cart_add` |
//! | OTLP counter `system.network.io`, unit `By` | `system_network_io_bytes_total` |
//! | OTLP gauge `system.cpu.utilization`, unit `1` | `system_cpu_utilization_ratio` |
use crate::labels::{Labels, NAME};
use crate::source::conditions;
use crate::storage::Selection;
use metlog_engine::{TextCondition, Values};
use metlog_model::sent::{Description, MetricType, Origin};
use metlog_runtime::exposition::underscored;
use std::borrow::Cow;
use std::collections::BTreeMap;

/// The name of the series that carries the attributes of an OTLP *resource*, the process or host that sends metrics.
pub(super) const TARGET_INFO: &str = "target_info";
/// The attributes of a resource that become `job` and `instance`.
pub(super) const IDENTIFYING: [&str; 3] = ["service.name", "service.namespace", "service.instance.id"];

/// The most metric names that a matcher can list and still be used to skip rows. With more names, compiling the pattern
/// would cost more than it saves.
const PATTERNS_MAX: usize = 16;
/// The word that is moved or added to the end of an OTLP counter's name.
const TOTAL: &str = "total";
/// The word that is moved or added to the end of an OTLP gauge's name if the unit is `1`.
const RATIO: &str = "ratio";

/// The unit codes of UCUM, the standard that OTLP uses, with the words that OpenTelemetry uses for them in names.
#[rustfmt::skip]
pub(super) const UNITS: [(&str, &str); 26] = [
    ("d", "days"), ("h", "hours"), ("min", "minutes"), ("s", "seconds"), ("ms", "milliseconds"), ("us", "microseconds"),
    ("ns", "nanoseconds"), ("By", "bytes"), ("KiBy", "kibibytes"), ("MiBy", "mebibytes"), ("GiBy", "gibibytes"),
    ("TiBy", "tibibytes"), ("KBy", "kilobytes"), ("MBy", "megabytes"), ("GBy", "gigabytes"), ("TBy", "terabytes"),
    ("m", "meters"), ("V", "volts"), ("A", "amperes"), ("J", "joules"), ("W", "watts"), ("g", "grams"),
    ("Cel", "celsius"), ("Hz", "hertz"), ("%", "percent"), ("1", ""),
];
/// The unit codes that can follow a `/`, with their words.
pub(super) const PER_UNITS: [(&str, &str); 7] =
    [("s", "second"), ("m", "minute"), ("h", "hour"), ("d", "day"), ("w", "week"), ("mo", "month"), ("y", "year")];

/// The identity of a series as stored in the `metrics` table, before translation.
#[derive(Debug, Clone, Copy, Hash)]
pub(super) struct Stored<'a> {
    pub(super) name: &'a str,
    pub(super) kind: &'a str,
    pub(super) hostname: &'a str,
    /// The tags, sorted by key.
    pub(super) tags: &'a [(&'a str, &'a str)],
}

/// Labels that are being collected. Most names and values are borrowed from the stored series.
pub(super) type Draft<'a> = BTreeMap<Cow<'a, str>, Cow<'a, str>>;

/// Adds a label. If several keys translate to the same name, their values are joined with `;`.
pub(super) fn join<'a>(labels: &mut Draft<'a>, name: Cow<'a, str>, value: &'a str) {
    let known = labels.entry(name).or_default();
    *known = if known.is_empty() { value.into() } else { format!("{known};{value}").into() };
}

/// Sets a label that identifies the sender, such as `job` or `instance`. As in a Prometheus scrape, an existing label
/// of that name is renamed to `exported_<name>`.
pub(super) fn set_of_target<'a>(labels: &mut Draft<'a>, name: &'a str, value: Cow<'a, str>) {
    if !value.is_empty()
        && let Some(tag) = labels.insert(name.into(), value)
    {
        labels.insert(format!("exported_{name}").into(), tag);
    }
}

pub(super) fn spelled_out<'c>(code: &'c str, words: &[(&str, &'static str)]) -> &'c str {
    words.iter().find(|(known, _)| *known == code).map_or(code, |(_, word)| word)
}

impl<'a> Stored<'a> {
    pub(super) fn tag(&self, key: &str) -> &'a str {
        self.tags.iter().find(|(other, _)| *other == key).map_or("", |(_, value)| value)
    }

    /// Returns the labels of a statsd series. For a timer, the caller appends suffixes such as `_count` to the name.
    pub(super) fn statsd_labels(&self) -> Labels {
        let mut labels = BTreeMap::new();
        self.tags.iter().for_each(|(key, value)| join(&mut labels, statsd_word(key), value));
        set_of_target(&mut labels, "instance", self.hostname.into());
        labels.insert(NAME.into(), statsd_word(self.name));
        Labels::new(labels)
    }

    /// Returns the tags that came from one of `origins`, such as the resource or the point. A repeated key is stored
    /// with a number, as in `key#2`, and is returned without the number.
    fn attributes(&self, description: &Description, origins: &[Origin]) -> Vec<(&'a str, &'a str)> {
        let tags = self.tags.iter().zip(&description.tags).filter(|(_, source)| origins.contains(&source.origin));
        let unnumbered = |key: &'a str| key.rsplit_once('#').map_or(key, |(first, _)| first);
        tags.map(|((key, value), source)| (if source.is_numbered { unnumbered(key) } else { key }, *value)).collect()
    }

    /// Returns the labels for the resource's attributes, and separately the `job` and `instance` labels.
    fn resource(&self, description: &Description) -> (Draft<'a>, [(&'static str, Cow<'a, str>); 2]) {
        let mut attributes = self.attributes(description, &[Origin::Resource]);
        let [name, namespace, instance] =
            IDENTIFYING.map(|wanted| attributes.iter().find(|(key, _)| *key == wanted).map(|(_, value)| *value));
        let job = match (namespace, name) {
            (Some(namespace), Some(name)) => format!("{namespace}/{name}").into(),
            (_, name) => name.unwrap_or_default().into(),
        };
        attributes.retain(|(key, _)| !IDENTIFYING.contains(key));
        attributes.extend(Some(("host.name", self.hostname)).filter(|(_, host)| !host.is_empty()));
        (labels_of(&attributes), [("job", job), ("instance", instance.unwrap_or_default().into())])
    }

    /// Returns the labels of an OTLP series. For a histogram, the caller appends suffixes such as `_count` to the name.
    pub(super) fn otlp_labels(&self, description: &Description) -> Labels {
        let (mut labels, target) = self.resource(description);
        labels.extend(labels_of(&self.attributes(description, &[Origin::Scope])));
        let own = labels_of(&self.attributes(description, &[Origin::Point, Origin::TypedPoint]));
        labels.extend(own.into_iter().filter(|(_, value)| !value.is_empty()));
        target.into_iter().for_each(|(name, value)| set_of_target(&mut labels, name, value));
        labels.insert(NAME.into(), self.otlp_name(description).into());
        Labels::new(labels)
    }

    /// Returns the labels of the resource's [`TARGET_INFO`] series. Queries join on `job` and `instance` to get the
    /// other attributes from that series. So this returns `None` if both labels are missing, or if there is no other
    /// attribute.
    pub(super) fn target_labels(&self, description: &Description) -> Option<Labels> {
        let (mut labels, target) = self.resource(description);
        if labels.is_empty() || target.iter().all(|(_, value)| value.is_empty()) {
            return None;
        }
        target.into_iter().for_each(|(name, value)| set_of_target(&mut labels, name, value));
        labels.insert(NAME.into(), TARGET_INFO.into());
        Some(Labels::new(labels))
    }

    fn ucum(&self, description: &Description) -> &'a str {
        self.attributes(description, &[Origin::Unit]).first().map_or("", |(_, unit)| unit)
    }

    /// Spells out both parts of an OTLP unit: `m/s` gives `meters` and `per_second`. Either part may be empty.
    fn unit_words(&self, description: &Description) -> [String; 2] {
        let unit = self.ucum(description);
        let (main, per) = unit.split_once('/').unwrap_or((unit, ""));
        // Text in braces, as in `{request}`, is an annotation rather than a unit.
        let spell = |code: &str, known: &[(&str, &'static str)]| match code.contains(['{', '}']) {
            true => String::new(),
            false => words(spelled_out(code.trim(), known)).join("_"),
        };
        let per = spell(per, &PER_UNITS);
        [spell(main, &UNITS), if per.is_empty() { per } else { format!("per_{per}") }]
    }

    /// Returns the unit of an OTLP metric in words, or an empty string if there is none.
    pub(super) fn unit(&self, description: &Description) -> String {
        self.unit_words(description).join("_").trim_matches('_').to_owned()
    }

    fn otlp_name(&self, description: &Description) -> String {
        let units = self.unit_words(description);
        let mut words = words(self.name);
        for unit in &units {
            if !unit.is_empty() && !words.contains(&unit.as_str()) {
                words.push(unit);
            }
        }
        let last = match description.metric_type {
            MetricType::Counter => Some(TOTAL),
            MetricType::Gauge if self.ucum(description) == "1" => Some(RATIO),
            _ => None,
        };
        words.retain(|word| Some(*word) != last);
        words.extend(last);
        let name = words.join("_");
        // A name that is empty or begins with a digit is invalid in Prometheus, and gets a leading `_`.
        //
        // So does a name that was stored with leading punctuation, such as `.a`, which OpenTelemetry forbids. If `.a`
        // became `a`, no query would find it: for the selector `a`, the function `condition` below makes the scan skip
        // stored names that start with `.`. For the selector `_a`, nothing is skipped.
        let has_odd_start = self.name.starts_with(|first: char| !is_of_word(first) && first != '_');
        let needs_start = has_odd_start || !name.starts_with(|first: char| !first.is_ascii_digit());
        if needs_start { format!("_{name}") } else { name }
    }
}

fn is_of_word(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || letter == ':'
}

fn words(text: &str) -> Vec<&str> {
    text.split(|letter| !is_of_word(letter)).filter(|word| !word.is_empty()).collect()
}

/// True if a text is a valid name already, and no rule of naming changes it.
fn is_plain(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_alphabetic())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}

fn labels_of<'a>(attributes: &[(&'a str, &'a str)]) -> Draft<'a> {
    let mut labels = BTreeMap::new();
    for (key, value) in attributes.iter().filter(|(key, _)| !key.is_empty()) {
        if is_plain(key) {
            join(&mut labels, (*key).into(), value);
            continue;
        }

        let mut word = underscored(key);
        let start = match word.as_bytes() {
            [b'0'..=b'9', ..] => "key_",
            [b'_', b'_', ..] => "",
            [b'_', ..] => "key",
            _ => "",
        };
        word.insert_str(0, start);
        join(&mut labels, word.into(), value);
    }
    labels
}

/// Sanitises a name as statsd_exporter does: each disallowed character becomes `_`, and a run of dashes becomes one
/// `_`.
fn statsd_word(text: &str) -> Cow<'_, str> {
    if is_plain(text) {
        return text.into();
    }

    let mut letters: Vec<char> = text.chars().collect();
    letters.dedup_by(|a, b| (*a, *b) == ('-', '-'));
    let word = underscored(&String::from_iter(letters));
    if word.starts_with(|first: char| first.is_ascii_digit()) { format!("_{word}").into() } else { word.into() }
}

/// Returns a scan condition that keeps every stored name that could translate to a selected name.
///
/// The condition must allow for what translation does: it changes the separators between words, appends words, and
/// moves [`TOTAL`] and [`RATIO`] to the end. For example, `wait_milliseconds_total` can be stored as `wait.total` or as
/// `total.wait`.
pub(super) fn condition(selection: &Selection<'_>) -> Option<TextCondition> {
    let values = conditions::values(selection, NAME).filter(|values| values.len() <= PATTERNS_MAX)?;
    let (starts, patterns): (Vec<_>, Vec<_>) = values.iter().map(stored_as).collect::<Option<_>>()?;
    Some(TextCondition::new("name", starts.concat()).matching(patterns.join("|")))
}

/// For one selected name or prefix, returns the prefixes that a stored name can have, and a pattern that it must match.
/// For a whole name, the pattern accepts that name's words in any order, with any separators.
pub(super) fn stored_as(values: &Values) -> Option<(Vec<Values>, String)> {
    let (Values::Exactly(name) | Values::StartingWith(name)) = values;
    let mut words: Vec<&str> = name.split(|letter: char| !letter.is_ascii_alphanumeric()).collect();
    let first = Some(words[0]).filter(|first| !first.is_empty())?;
    words.retain(|word| !word.is_empty());
    let is_whole = matches!(values, Values::Exactly(_));
    let moved = [TOTAL, RATIO].into_iter().filter(|moved| !is_whole || words.last() == Some(moved));
    let starts: Vec<&str> = [first, "_"].into_iter().chain(moved).collect();
    let pattern = match is_whole {
        true => format!("^_*(({})([^A-Za-z0-9]+|$))+$", words.join("|")),
        false => format!("^({})", starts.join("|")),
    };
    Some((starts.into_iter().map(|start| Values::StartingWith(start.to_owned())).collect(), pattern))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statsd_series_are_named_as_by_statsd_exporter() {
        let series = |name, tags| Stored { name, kind: "counter", hostname: "h", tags }.statsd_labels().to_string();
        assert_eq!(series("shop.cart--add..ok", &[]), r#"shop_cart_add__ok{instance="h"}"#);
        let tags = [("a-b", "1"), ("a.b", "2"), ("instance", "own")];
        assert_eq!(series("5xx", &tags), r#"_5xx{a_b="1;2", exported_instance="own", instance="h"}"#);
    }

    #[test]
    fn otlp_series_are_named_by_the_rules_of_opentelemetry() {
        for (name, metric_type, unit, expected) in [
            ("http.server.request.duration", "histogram", "s", "http_server_request_duration_seconds"),
            ("system.network.io", "counter", "By", "system_network_io_bytes_total"),
            ("requests", "counter", "{request}", "requests_total"),
            ("calls", "counter", "1", "calls_total"),
            ("cpu_seconds_total", "counter", "s", "cpu_seconds_total"),
            ("wait.total", "counter", "ms", "wait_milliseconds_total"),
            ("system.cpu.utilization", "gauge", "1", "system_cpu_utilization_ratio"),
            ("queue.size", "updown", "1", "queue_size"),
            ("speed", "gauge", "m/s", "speed_meters_per_second"),
            ("drops", "gauge", "{packet}/s", "drops_per_second"),
            ("a--b:c", "gauge", "", "a_b:c"),
        ] {
            let description = Description::read(&format!("otlp.{metric_type}.interval.u.")).unwrap();
            let stored = Stored { name, kind: "", hostname: "", tags: &[("unit", unit)] };
            assert_eq!(stored.otlp_labels(&description).to_string(), expected);
        }
        let tags =
            [("2.b", "x"), ("service.instance.id", "i"), ("service.name", "cart"), ("service.namespace", "shop")];
        let stored = Stored { name: "m", kind: "gauge", hostname: "h", tags: &tags };
        let description = Description::read("otlp.gauge.interval.prrr.").unwrap();
        let [own, target] = [stored.otlp_labels(&description), stored.target_labels(&description).unwrap()];
        assert_eq!(own.to_string(), r#"m{host_name="h", instance="i", job="shop/cart", key_2_b="x"}"#);
        assert_eq!(target.to_string(), r#"target_info{host_name="h", instance="i", job="shop/cart"}"#);
    }
}
