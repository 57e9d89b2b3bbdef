//! Reads `[sink.graphite]`, and builds the Graphite sink from those settings.
//!
//! The receiver is either a *carbon-cache*, which stores the points, or an *aggregator*, which adds up the points of
//! several hosts and passes the sums on to a carbon-cache.
use super::optional::{Opened, OptionalSink};
use crate::config::document::{Document, Section, ValueError};
use crate::config::values;
use metlog_fleet::CarbonTarget;
use metlog_model::carbon::Naming;
use metlog_model::omitted_tags::OmittedTags;
use metlog_sink::AnySink;
use metlog_sink::graphite::{CONFIRM_AFTER, Config, FINEST_RETENTION, Graphite, Protocol};
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::time::Duration;
use tokio::sync::watch;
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
    /// Whether the file has the key `prefix`, even if that is empty.
    has_prefix: bool,
    /// The tags that paths leave out, in the sink and in the server's Graphite API. `startup::path_tags` sets them.
    pub omitted_tags: watch::Sender<OmittedTags>,
    /// The entries of `omit_tags`.
    omit_tags: Vec<String>,
    /// The constant fields that stay in paths.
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
            .with_omitted_tags(self.omitted_tags.subscribe())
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

    /// Reports settings with which carbon would keep only some of the points.
    pub(crate) fn check(&self, document: &Document<'_>, flush_interval: Duration) {
        if !self.is_enabled() {
            return;
        }
        if flush_interval.subsec_nanos() != 0 {
            let message =
                "flush_interval must be whole seconds, because carbon's times are, and it keeps one window for each";
            document.conflict(&["statsd.flush_interval", "sink.graphite.address"], message);
        }
        // Other hosts can reach such a carbon too, and metlog may never learn of them.
        if !is_loopback(&self.config.address) && !self.is_aggregator() && !self.has_prefix {
            let message = "a carbon on another machine needs sink.graphite.prefix, since hosts with the same paths \
                 overwrite each other: set `prefix = \"hosts.{hostname}\"`, or `prefix = \"\"` if no other host sends to it";
            document.conflict(&["sink.graphite.address"], message);
        }
    }

    /// The tags that paths leave out, given the keys and values of constant fields.
    pub(crate) fn tags_to_omit(&self, constants: &[(String, String)]) -> OmittedTags {
        let omitted = constants.iter().filter(|(key, value)| !self.kept_tags.has(key, value));
        let entries = omitted.map(|(key, value)| format!("{}={value}", key.replace('=', "_")));
        OmittedTags::new(&Vec::from_iter(entries.chain(self.omit_tags.iter().cloned())))
    }

    /// True if the receiver adds up the points that it gets, as carbon-aggregator does.
    pub fn is_aggregator(&self) -> bool {
        !self.has_running_totals
    }

    /// Describes where a listener with this host name and these constant fields writes in carbon. Returns `None` if the
    /// sink is off.
    pub(crate) fn target(&self, hostname: &str, fields: &[(String, String)]) -> Option<CarbonTarget> {
        let omitted = self.tags_to_omit(fields);
        let kept = fields
            .iter()
            .map(|(key, value)| (key.as_str(), value.as_str()))
            .filter(|(key, value)| !omitted.has(key, value));
        let target = || CarbonTarget::new(&self.config.address, &self.naming(), hostname, self.is_aggregator());
        self.is_enabled().then(|| target().with_tags(kept))
    }
}

impl OptionalSink for Settings {
    /// Carbon's protocols have no credentials.
    fn register_secret(_path: &[&str], _text: &str) {}

    fn read(mut section: Section<'_>, _data: &Path) -> Settings {
        let mut config = Config::new(section.read("address", values::destination).unwrap_or_default());
        config.protocol = section.read("protocol", values::choice(PROTOCOLS)).unwrap_or_default();
        let prefix = section.read("prefix", prefix);
        let has_prefix = prefix.is_some();
        config.prefix = prefix.unwrap_or_default();
        config.legacy_namespace = section.read("legacy_namespace", values::boolean).unwrap_or(false);
        let omit_tags = section.read("omit_tags", tags).unwrap_or_default();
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
            has_prefix,
            omitted_tags: watch::Sender::default(),
            omit_tags,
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

/// True if `host:port` names this machine, wherever the file is read.
fn is_loopback(address: &str) -> bool {
    let is_local = |ip: IpAddr| ip.is_loopback() || ip.is_unspecified();
    address.parse().is_ok_and(|address: SocketAddr| is_local(address.ip().to_canonical()))
        || address.rsplit_once(':').is_some_and(|(host, _)| host.eq_ignore_ascii_case("localhost"))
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

#[cfg(test)]
mod tests {
    use crate::config::tests::{config, problems};

    #[test]
    fn a_carbon_on_another_machine_needs_a_prefix_to_be_written_out() {
        let section = |address: &str, more: &str| format!("[sink.graphite]\naddress = '{address}'\n{more}\n");
        for address in ["carbon:2003", "10.0.0.9:2003", "[2001:db8::1]:2003", "localhost.example.org:2003"] {
            assert!(problems(&section(address, "")).contains("needs sink.graphite.prefix"), "{address}");
            for (more, prefix) in [("prefix = ''", ""), ("prefix = 'a'", "a"), ("running_totals = false", "")] {
                assert_eq!(config(&section(address, more)).sinks.naming.prefix, prefix);
            }
        }
        for address in ["127.0.0.1:2003", "127.0.1.1:2003", "[::1]:2003", "localhost:2003"] {
            assert_eq!(config(&section(address, "")).sinks.optional().count(), 1);
        }
    }

    #[test]
    fn windows_for_carbon_are_whole_seconds() {
        let statsd = |interval: &str| format!("[statsd]\nflush_interval = '{interval}'\n");
        let carbon = "[sink.graphite]\naddress = '127.0.0.1:2003'\n";
        for interval in ["200ms", "1500ms"] {
            assert!(problems(&(statsd(interval) + carbon)).contains("flush_interval must be whole seconds"));
            assert_eq!(config(&statsd(interval)).sinks.optional().count(), 0);
        }
        assert_eq!(config(&(statsd("2000ms") + carbon)).sinks.optional().count(), 1);
    }
}
