//! Reads `[sink.graphite]`, and builds the Graphite sink from those settings.
//!
//! The receiver is either a *carbon-cache*, which stores the points, or an *aggregator*, which adds up the points of
//! several hosts and passes the sums on to a carbon-cache.
use super::optional::{Opened, OptionalSink};
use crate::config::document::{Section, ValueError};
use crate::config::values;
use metlog_fleet::CarbonTarget;
use metlog_model::carbon::Naming;
use metlog_model::omitted_tags::OmittedTags;
use metlog_sink::AnySink;
use metlog_sink::graphite::{CONFIRM_AFTER, Config, FINEST_RETENTION, Graphite, Protocol};
use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;
use toml::de::DeValue;

const PROTOCOLS: &[(&str, Protocol)] = &[("plaintext", Protocol::Plaintext), ("pickle", Protocol::Pickle)];
/// Stands for `cache_address` in a printed command, if that key is not set. `metlog resend` refuses this address.
const UNKNOWN_CACHE: &str = "CACHE_HOST:PORT";
/// With an aggregator, `confirm_after` should be at most this many flush intervals. An aggregator forgets a sum after
/// five intervals, so a window that waited longer could not be added to it.
const AGGREGATOR_WAIT_INTERVALS: u32 = 4;

/// The settings of the Graphite sink, which is enabled if an address is set.
#[derive(Debug, Clone)]
pub struct Settings {
    pub config: Config,
    /// The tags that paths leave out, in the sink and in the server's Graphite API.
    pub omitted_tags: OmittedTags,
    /// The constant fields that are meant to be in paths, so that they need no warning.
    kept_tags: OmittedTags,
    /// How long the sink waits between connecting and writing, so that a proxy that cannot reach carbon has time to
    /// close the connection.
    confirm_after: Duration,
    /// Whether the sink sends the total so far when another value comes for the same timestamp. A carbon-cache needs
    /// that, since it keeps only the last point. False for an aggregator, which adds the values up itself.
    has_running_totals: bool,
    /// The carbon-cache behind an aggregator, to which `metlog resend` sends. That command fills gaps in Graphite from
    /// the stored metrics.
    pub cache_address: Option<String>,
    /// For how long carbon keeps one point for each window, before it combines several into a coarser point.
    pub finest_retention: Duration,
    /// What follows the time range in the `metlog resend` command that `status` prints.
    resend_arguments: String,
}

impl Settings {
    /// Returns how series are named. The sink and the server's Graphite API must use the same names.
    pub fn naming(&self) -> Naming {
        Naming { prefix: self.config.prefix.clone(), legacy_namespace: self.config.legacy_namespace }
    }

    /// Builds the sink, without connecting.
    pub fn sink(&self, listener: &metlog_listener::config::Config) -> Graphite {
        Graphite::new(self.config.clone())
            .with_omitted_tags(self.omitted_tags.clone())
            .with_confirm_after(self.confirm_after)
            .with_running_totals(self.has_running_totals)
            .with_finest_retention(self.finest_retention)
            .with_flush_interval(listener.statsd_windows.flush_interval)
            .with_resend_arguments(self.resend_arguments.clone())
    }

    /// Sets the arguments with which `metlog resend` finds this listener's rows from any directory. `file` is the
    /// configuration's absolute path. `data` is the data directory, and is given only if the warehouse is inside it.
    pub(crate) fn set_resend_arguments(&mut self, hostname: &str, file: &Path, data: Option<&Path>) {
        let path = |path: &Path| shell_word(&path.to_string_lossy());
        let data = data.map(|data| format!(" --data {}", path(data))).unwrap_or_default();
        // Behind an aggregator, each point is the sum of all hosts, which one host's rows cannot restore. So resend the
        // rows of all hosts, straight to the carbon-cache.
        let hosts = if self.is_aggregator() {
            format!("--all-listeners --address {}", shell_word(self.cache_address.as_deref().unwrap_or(UNKNOWN_CACHE)))
        } else {
            format!("--listener {}", shell_word(hostname))
        };
        self.resend_arguments = format!("{hosts} --config {}{data}", path(file));
    }

    /// Returns a warning if the settings suggest an aggregator, but `running_totals` or `confirm_after` is wrong for
    /// one.
    pub fn warning(&self, flush_interval: Duration) -> Option<String> {
        if self.cache_address.is_some() && !self.is_aggregator() {
            return Some("sink.graphite.cache_address: an aggregator also needs `running_totals = false`".to_owned());
        }
        let wait_max = flush_interval.max(Duration::from_secs(1)) * AGGREGATOR_WAIT_INTERVALS;
        (self.is_enabled() && self.is_aggregator() && self.confirm_after > wait_max).then(|| {
            let wait_max = values::format_duration(wait_max);
            format!("sink.graphite.confirm_after: above {wait_max}, windows become too old for the aggregator")
        })
    }

    /// True if the settings show that somebody reads Graphite's paths. Every server has `/render`, so having that
    /// shows nothing.
    pub(crate) fn is_in_use(&self) -> bool {
        self.is_enabled() || self.naming() != Naming::default() || !self.omitted_tags.is_empty()
    }

    /// Returns a warning if constant fields become tags of Graphite's paths, and no setting says that this is wanted.
    pub(crate) fn fields_warning(&self, constants: &metlog_rules::Settings) -> Option<String> {
        let of_inputs = constants.input_fields.iter().filter(|(input, _)| may_have_metrics(input));
        let of_inputs = of_inputs.map(|(_, fields)| ("listener.input_fields", fields));
        let mut tables = BTreeSet::new();
        let mut tags = BTreeSet::new();
        for (table, fields) in [("listener.fields", &constants.fields)].into_iter().chain(of_inputs) {
            for (key, value) in fields {
                if !self.omitted_tags.has(key, value) && !self.kept_tags.has(key, value) {
                    tables.insert(table);
                    tags.insert(format!("{}={value}", key.replace('=', "_")));
                }
            }
        }
        let example = tags.first()?.clone();
        Some(format!(
            "{}: these fields change metrics' Graphite paths, as in `stats.gauges.a;{example}`, so charts of the plain \
             paths go empty. To keep the paths, add {:?} to sink.graphite.omit_tags; to accept the tags, to \
             sink.graphite.keep_tags",
            Vec::from_iter(tables).join(", "),
            Vec::from_iter(tags)
        ))
    }

    /// True if the receiver adds up the points that it gets, as carbon-aggregator does.
    pub fn is_aggregator(&self) -> bool {
        !self.has_running_totals
    }

    /// Describes where a listener with this host name writes in carbon. Returns `None` if the sink is off.
    pub fn target(&self, hostname: &str) -> Option<CarbonTarget> {
        let address = &self.config.address;
        self.is_enabled().then(|| CarbonTarget::new(address, &self.naming(), hostname, self.is_aggregator()))
    }
}

impl OptionalSink for Settings {
    /// Carbon's protocols have no credentials.
    fn register_secret(_path: &[&str], _text: &str) {}

    fn read(mut section: Section<'_>, _data: &Path) -> Settings {
        let mut config = Config::new(section.read("address", values::destination).unwrap_or_default());
        config.protocol = section.read("protocol", values::choice(PROTOCOLS)).unwrap_or_default();
        config.prefix = section.read("prefix", prefix).unwrap_or_default();
        config.legacy_namespace = section.read("legacy_namespace", values::boolean).unwrap_or(false);
        let omitted_tags = OmittedTags::new(&section.read("omit_tags", tags).unwrap_or_default());
        let kept_tags = OmittedTags::new(&section.read("keep_tags", tags).unwrap_or_default());
        let bounds = Duration::from_millis(100)..=Duration::from_secs(600);
        let confirm_after = section.read("confirm_after", values::duration(bounds)).unwrap_or(CONFIRM_AFTER);
        let has_running_totals = section.read("running_totals", values::boolean).unwrap_or(true);
        let cache_address = section.read("cache_address", values::destination);
        if cache_address.as_ref() == Some(&config.address) {
            section.problem("cache_address", "must be the carbon-cache behind the aggregator, and not `address`");
        }
        let retentions = Duration::from_secs(1)..=Duration::from_secs(36_500 * 86_400);
        let finest_retention =
            section.read("finest_retention", values::duration(retentions)).unwrap_or(FINEST_RETENTION);
        section.finish();
        let resend_arguments = String::new();
        Settings {
            config,
            omitted_tags,
            kept_tags,
            confirm_after,
            has_running_totals,
            cache_address,
            finest_retention,
            resend_arguments,
        }
    }

    fn is_enabled(&self) -> bool {
        !self.config.address.is_empty()
    }

    fn copies_rows(&self) -> bool {
        false
    }

    fn summary(&self) -> Vec<String> {
        vec![self.config.address.clone()]
    }

    fn open(&self, listener: &metlog_listener::config::Config) -> Opened {
        Ok(AnySink::Graphite(Box::new(self.sink(listener))))
    }
}

/// Quotes text as one word of a shell command. Text without special characters stays unquoted.
fn shell_word(text: &str) -> String {
    let is_plain = !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || "/._-:".contains(c));
    if is_plain { text.to_owned() } else { format!("'{}'", text.replace('\'', r"'\''")) }
}

/// False for the inputs that carry only messages or spans.
fn may_have_metrics(input: &str) -> bool {
    !["syslog", "journald", "jaeger", "zipkin"].iter().any(|protocol| input.starts_with(protocol))
}

fn tags(value: &DeValue<'_>) -> Result<Vec<String>, ValueError> {
    let tags = values::texts(value)?;
    if tags.iter().any(|tag| tag.starts_with('=') || tag.ends_with('=')) {
        return Err(ValueError::Constraint { rule: "must list keys such as \"env\", or tags such as \"env=prod\"" });
    }
    Ok(tags)
}

fn prefix(value: &DeValue<'_>) -> Result<String, ValueError> {
    let prefix = values::any_text(value)?;
    if prefix.contains(|c: char| c.is_whitespace() || c.is_control() || c == ';') {
        return Err(ValueError::Contains { what: "spaces or semicolons: it becomes part of a Graphite path" });
    }
    if prefix.replace("{hostname}", "").contains(['{', '}']) {
        return Err(ValueError::Constraint { rule: "may contain {hostname} and no other braces" });
    }
    Ok(prefix)
}
