//! Reads `[sink.graphite]`, and builds the Graphite sink from those settings.
use super::optional::{Opened, OptionalSink};
use crate::config::document::{Section, ValueError};
use crate::config::values;
use metlog_fleet::CarbonTarget;
use metlog_model::carbon::Naming;
use metlog_sink::graphite::{CONFIRM_AFTER, Config, Graphite, Protocol};
use std::path::Path;
use std::time::Duration;
use toml::de::DeValue;

const PROTOCOLS: &[(&str, Protocol)] = &[("plaintext", Protocol::Plaintext), ("pickle", Protocol::Pickle)];

/// The settings of the Graphite sink, which is enabled if an address is set.
#[derive(Debug, Clone)]
pub struct Settings {
    pub config: Config,
    confirm_after: Duration,
    has_running_totals: bool,
    /// What follows the time range in the `metlog resend` command that `status` prints.
    resend_arguments: String,
}

impl Settings {
    /// The naming scheme, which readers share with the sink.
    pub fn naming(&self) -> Naming {
        Naming { prefix: self.config.prefix.clone(), legacy_namespace: self.config.legacy_namespace }
    }

    /// Builds the sink, without connecting.
    pub fn sink(&self, listener: &metlog_listener::config::Config) -> Graphite {
        Graphite::new(self.config.clone())
            .with_confirm_after(self.confirm_after)
            .with_running_totals(self.has_running_totals)
            .with_flush_interval(listener.statsd_windows.flush_interval)
            .with_resend_arguments(self.resend_arguments.clone())
    }

    /// Sets the arguments with which `metlog resend` finds this listener's rows from any directory. `file` is the
    /// configuration's absolute path. `data` is the data directory, and is given only if the warehouse is inside it.
    pub fn set_resend_arguments(&mut self, hostname: &str, file: &Path, data: Option<&Path>) {
        let path = |path: &Path| shell_word(&path.to_string_lossy());
        let data = data.map(|data| format!(" --data {}", path(data))).unwrap_or_default();
        self.resend_arguments = format!("--listener {} --config {}{data}", shell_word(hostname), path(file));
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
        let bounds = Duration::from_millis(100)..=Duration::from_secs(600);
        let confirm_after = section.read("confirm_after", values::duration(bounds)).unwrap_or(CONFIRM_AFTER);
        let has_running_totals = section.read("running_totals", values::boolean).unwrap_or(true);
        section.finish();
        Settings { config, confirm_after, has_running_totals, resend_arguments: String::new() }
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
        Ok(Box::new(self.sink(listener)))
    }
}

/// Quotes text as one word of a shell command. Text without special characters stays unquoted.
fn shell_word(text: &str) -> String {
    let is_plain = !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || "/._-".contains(c));
    if is_plain { text.to_owned() } else { format!("'{}'", text.replace('\'', r"'\''")) }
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
