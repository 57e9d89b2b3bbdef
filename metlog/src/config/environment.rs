//! Reads the configuration from `METLOG_<OPTION>` environment variables.
use super::{Config, ConfigError};
use crate::destination::Destination;
use crate::sampling::parse_sampling;
use metlog_wire::Severity;
use metlog_wire::v1::secret;
use std::cell::Cell;
use std::str::FromStr;
use std::time::Duration;

impl Config {
    /// The defaults, overridden by the environment.
    ///
    /// # Errors
    /// [`ConfigError::Environment`] names the variable whose value is invalid.
    pub fn from_env() -> Result<Config, ConfigError> {
        Config::default().with_env()
    }

    /// Overrides this configuration with the environment variables that are set. An empty one counts as unset.
    ///
    /// - Destinations: `METLOG_HOST` and `METLOG_DESTINATION` (a comma-separated list, or `stderr`).
    /// - statsd: `METLOG_STATSD` (`true` or `false`), `METLOG_STATSD_DESTINATION`, `METLOG_STATSD_PREFIX`,
    ///   `METLOG_STATSD_DATAGRAM_BYTES` and `METLOG_DISABLED_TIMERS` (a comma-separated list).
    /// - Defaults of messages: `METLOG_LOGGER`, `METLOG_HOSTNAME`, `METLOG_SEVERITY`, `METLOG_TYPE`,
    ///   `METLOG_SERVICE_VERSION` and `METLOG_FIELDS` (such as `env=prod,region=eu`, added to the other fields).
    /// - Sizes and timeouts: `METLOG_DATAGRAM_BYTES`, `METLOG_QUEUE_BYTES`, `METLOG_FLUSH_TIMEOUT_MS` and
    ///   `METLOG_EXIT_TIMEOUT_MS`.
    /// - Signing: `METLOG_KEY_ID` and `METLOG_KEY` (the secret as text, or `hex:` followed by hexadecimal digits).
    /// - Tracing: `METLOG_SAMPLING` (from 0 to 1).
    /// - Filters: `METLOG_SEVERITY_MAX`, `METLOG_TYPE_BLACKLIST` and `METLOG_TYPE_WHITELIST` (comma-separated lists),
    ///   and `METLOG_TYPE_SEVERITY_MAX` (such as `login=4,sync=3`).
    ///
    /// # Errors
    /// [`ConfigError::Environment`] names the variable whose value is invalid.
    pub fn with_env(self) -> Result<Config, ConfigError> {
        // The name of a variable whose value is not UTF-8. That error takes precedence over any other.
        let unreadable = Cell::new(None);
        let config = self.with_variables(|name| match std::env::var(name) {
            Err(std::env::VarError::NotUnicode(_)) => {
                unreadable.set(Some(name));
                None
            }
            value => value.ok(),
        });
        match unreadable.get() {
            Some(variable) => Err(ConfigError::Environment { variable, reason: "is not UTF-8".into() }),
            None => config,
        }
    }

    /// Overrides this configuration with the variables that `get` finds. Tests pass their own `get`, so that they need
    /// not change the environment.
    pub(super) fn with_variables(
        mut self,
        get: impl Fn(&'static str) -> Option<String>,
    ) -> Result<Config, ConfigError> {
        let get = |name| get(name).filter(|value| !value.is_empty());
        self.read_destinations_and_names(get)?;
        self.read_sizes_and_timeouts(get)?;
        if let Some(text) = get("METLOG_SEVERITY") {
            self.severity = severity("METLOG_SEVERITY", &text)?;
        }
        if let Some(text) = get("METLOG_SAMPLING") {
            self.sampling = parse_sampling(number("METLOG_SAMPLING", &text)?);
        }
        if let Some(hostname) = get("METLOG_HOSTNAME") {
            self.hostname = Some(hostname);
        }
        if let Some(id) = get("METLOG_KEY_ID") {
            self.key_id = Some(id);
        }
        if let Some(text) = get("METLOG_KEY") {
            self.key = Some(secret(&text));
        }
        if let Some(names) = get("METLOG_DISABLED_TIMERS") {
            self.disabled_timers = list(&names).map(str::to_owned).collect();
        }
        for text in list(&get("METLOG_FIELDS").unwrap_or_default()) {
            let field = text.split_once('=').filter(|(name, _)| !name.is_empty());
            let (name, value) = field.ok_or_else(|| invalid_value("METLOG_FIELDS", text, "name=value"))?;
            self.fields.set(name.trim(), &value.trim().into());
        }
        self.read_filters(get)?;
        Ok(self)
    }

    fn read_destinations_and_names(&mut self, get: impl Fn(&'static str) -> Option<String>) -> Result<(), ConfigError> {
        if let Some(texts) = get("METLOG_DESTINATION") {
            self.destinations = Some(list(&texts).map(Destination::from).collect());
        }
        if let Some(text) = get("METLOG_STATSD") {
            self.statsd = boolean("METLOG_STATSD", &text)?;
        }
        if let Some(text) = get("METLOG_STATSD_DESTINATION") {
            self.statsd_destination = Some(text.into());
        }
        for (name, setting) in [
            ("METLOG_HOST", &mut self.host),
            ("METLOG_STATSD_PREFIX", &mut self.statsd_prefix),
            ("METLOG_LOGGER", &mut self.logger),
            ("METLOG_SERVICE_VERSION", &mut self.service_version),
            ("METLOG_TYPE", &mut self.r#type),
        ] {
            if let Some(text) = get(name) {
                *setting = text;
            }
        }
        Ok(())
    }

    fn read_sizes_and_timeouts(&mut self, get: impl Fn(&'static str) -> Option<String>) -> Result<(), ConfigError> {
        for (name, setting) in [
            ("METLOG_STATSD_DATAGRAM_BYTES", &mut self.statsd_datagram_bytes),
            ("METLOG_QUEUE_BYTES", &mut self.queue_bytes),
        ] {
            if let Some(text) = get(name) {
                *setting = number(name, &text)?;
            }
        }
        if let Some(text) = get("METLOG_DATAGRAM_BYTES") {
            self.datagram_bytes = Some(number("METLOG_DATAGRAM_BYTES", &text)?);
        }
        for (name, setting) in
            [("METLOG_FLUSH_TIMEOUT_MS", &mut self.flush_timeout), ("METLOG_EXIT_TIMEOUT_MS", &mut self.exit_timeout)]
        {
            if let Some(text) = get(name) {
                *setting = Duration::from_millis(number(name, &text)?);
            }
        }
        Ok(())
    }

    fn read_filters(&mut self, get: impl Fn(&'static str) -> Option<String>) -> Result<(), ConfigError> {
        if let Some(text) = get("METLOG_SEVERITY_MAX") {
            self.filters.severity_max = Some(severity("METLOG_SEVERITY_MAX", &text)?);
        }
        for (name, setting) in [
            ("METLOG_TYPE_BLACKLIST", &mut self.filters.type_blacklist),
            ("METLOG_TYPE_WHITELIST", &mut self.filters.type_whitelist),
        ] {
            if let Some(types) = get(name) {
                *setting = list(&types).map(str::to_owned).collect();
            }
        }
        if let Some(texts) = get("METLOG_TYPE_SEVERITY_MAX") {
            self.filters.type_severity_max = list(&texts).map(type_severity).collect::<Result<_, _>>()?;
        }
        Ok(())
    }
}

/// Parses one item of `METLOG_TYPE_SEVERITY_MAX`, such as `login=4`.
fn type_severity(text: &str) -> Result<(String, Severity), ConfigError> {
    let variable = "METLOG_TYPE_SEVERITY_MAX";
    let (name, limit) = text.split_once('=').ok_or_else(|| invalid_value(variable, text, "type=severity"))?;
    Ok((name.trim().to_owned(), severity(variable, limit)?))
}

fn severity(variable: &'static str, text: &str) -> Result<Severity, ConfigError> {
    Severity::find(text.trim()).ok_or_else(|| invalid_value(variable, text, "0 to 7, or a word such as warning"))
}

fn list(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim).filter(|part| !part.is_empty())
}

fn boolean(variable: &'static str, text: &str) -> Result<bool, ConfigError> {
    match text.trim().to_ascii_lowercase().as_str() {
        "true" | "t" | "on" | "yes" | "1" => Ok(true),
        "false" | "f" | "off" | "no" | "0" => Ok(false),
        _ => Err(invalid_value(variable, text, "true or false")),
    }
}

fn number<N: FromStr>(variable: &'static str, text: &str) -> Result<N, ConfigError> {
    text.trim().parse().map_err(|_| invalid_value(variable, text, "a number"))
}

fn invalid_value(variable: &'static str, text: &str, expected: &str) -> ConfigError {
    ConfigError::Environment { variable, reason: format!("is `{text}`; expected {expected}") }
}
