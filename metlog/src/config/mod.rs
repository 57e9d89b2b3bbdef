//! The configuration of a client: built in code, read from the service's own TOML file, or from the environment.
//!
//! [`Config`] holds the options as the application gave them. Validating a `Config` gives `Settings`, in which every
//! option is parsed and every default is filled in.
mod environment;
mod error;
mod file;

pub use error::ConfigError;

use crate::destination::{Destination, Target};
use crate::filter::Filters;
use crate::origin;
use crate::sampling::Sampling;
use crate::scope::SharedFields;
use crate::value::Value;
use metlog_wire::Severity;
use metlog_wire::limits::{
    DATAGRAM_BYTES_DEFAULT, DATAGRAM_BYTES_MAX, DATAGRAM_BYTES_MIN, MAC_BYTES, NAME_BYTES_MAX, PORT_METLOG, PORT_STATSD,
};
use metlog_wire::v1::SigningKey;
use std::collections::HashSet;
use std::time::Duration;

/// The default of [`Config::flush_timeout`] and [`Config::exit_timeout`].
pub const CLOSE_WAIT: Duration = Duration::from_secs(2);
/// Memory for messages and statsd lines that wait for the sender thread, unless configured otherwise.
pub const QUEUE_BYTES_DEFAULT: usize = 1 << 20;
/// A queue has room for at least this many datagrams.
pub const QUEUE_DATAGRAMS_MIN: usize = 4;
/// Type of a plain [`send`](crate::send), unless configured otherwise.
pub const TYPE_DEFAULT: &str = "metlog";
/// If statsd is on, its lines get the queue's capacity divided by this number.
const STATSD_QUEUE_DIVISOR: usize = 4;
/// Bytes of a datagram that header and signature must leave for messages.
const BODY_BYTES_MIN: usize = 128;
/// The size of a datagram's header without its names. The four terms are: the magic, version, flags and header length;
/// the `sender`, `sequence`, `opened_at` and `dropped`; the pid; and the length bytes of three names.
const HEADER_BYTES_FIXED: usize = 7 + 4 * 8 + 4 + 3;

/// Client configuration. Validated by [`init`](crate::init) or [`Client::new`](crate::Client::new).
///
/// ```
/// let config = metlog::Config::default().destination("127.0.0.1:5565").logger("sync").statsd(false);
/// assert!(config.validate().is_ok());
/// ```
#[derive(Debug, Clone)]
pub struct Config {
    /// The listener's host; empty if the option is not set.
    host: String,
    /// `None` stands for the default port on `host`. An empty list turns messages off.
    destinations: Option<Vec<Destination>>,
    statsd: bool,
    statsd_destination: Option<Destination>,
    statsd_prefix: String,
    statsd_datagram_bytes: usize,
    logger: String,
    service_version: String,
    fields: SharedFields,
    hostname: Option<String>,
    severity: Severity,
    r#type: String,
    /// `None` if the option is not set, which also allows longer datagrams for long messages.
    datagram_bytes: Option<usize>,
    queue_bytes: usize,
    flush_timeout: Duration,
    exit_timeout: Duration,
    key_id: Option<String>,
    /// The signing secret, or why the configured text is not a valid one.
    key: Option<Result<Vec<u8>, &'static str>>,
    disabled_timers: HashSet<String>,
    filters: Filters,
    sampling: Sampling,
}

impl Default for Config {
    fn default() -> Config {
        Config {
            host: String::new(),
            destinations: None,
            statsd: true,
            statsd_destination: None,
            statsd_prefix: String::new(),
            statsd_datagram_bytes: DATAGRAM_BYTES_DEFAULT,
            logger: String::new(),
            service_version: String::new(),
            fields: SharedFields::default(),
            hostname: None,
            severity: Severity::INFORMATIONAL,
            r#type: TYPE_DEFAULT.into(),
            datagram_bytes: None,
            queue_bytes: QUEUE_BYTES_DEFAULT,
            flush_timeout: CLOSE_WAIT,
            exit_timeout: CLOSE_WAIT,
            key_id: None,
            key: None,
            disabled_timers: HashSet::new(),
            filters: Filters::default(),
            sampling: Sampling::All,
        }
    }
}

impl Config {
    /// The listener's name or IP address, without a port. Messages go to its port 5565 and statsd values to 8125,
    /// unless they have a destination of their own. Default `127.0.0.1`.
    pub fn host(mut self, host: impl Into<String>) -> Config {
        self.host = host.into();
        self
    }

    /// Adds a destination for messages. Each datagram goes to every destination. The first call replaces the default
    /// destination, which is port 5565 of [`Config::host`].
    pub fn destination(mut self, destination: impl Into<Destination>) -> Config {
        self.destinations.get_or_insert_default().push(destination.into());
        self
    }

    /// Sets all destinations for messages, replacing earlier ones; with none, no message is sent.
    pub fn destinations<D: Into<Destination>>(mut self, destinations: impl IntoIterator<Item = D>) -> Config {
        self.destinations = Some(destinations.into_iter().map(Into::into).collect());
        self
    }

    /// Whether statsd values are sent at all. Default: true.
    pub fn statsd(mut self, on: bool) -> Config {
        self.statsd = on;
        self
    }

    /// Where statsd lines go. Default: port 8125 of [`Config::host`], or else of the first destination's host.
    pub fn statsd_destination(mut self, destination: impl Into<Destination>) -> Config {
        self.statsd_destination = Some(destination.into());
        self
    }

    /// Prefix of each statsd name, followed by a dot. Default: none.
    pub fn statsd_prefix(mut self, prefix: impl Into<String>) -> Config {
        self.statsd_prefix = prefix.into();
        self
    }

    /// Largest datagram of statsd lines, in bytes. Default 1,432.
    pub fn statsd_datagram_bytes(mut self, bytes: usize) -> Config {
        self.statsd_datagram_bytes = bytes;
        self
    }

    /// Default logger of messages. Default: empty.
    pub fn logger(mut self, logger: impl Into<String>) -> Config {
        self.logger = logger.into();
        self
    }

    /// The service's version, which each message and span then carries as `service.version`. The server treats a change
    /// of version as a deploy. Default: none.
    pub fn service_version(mut self, version: impl Into<String>) -> Config {
        self.service_version = version.into();
        self
    }

    /// Adds a field to each message that has no field of that name. `None` removes it again.
    pub fn field<'a>(mut self, name: &str, value: impl Into<Value<'a>>) -> Config {
        self.fields.set(name, &value.into());
        self
    }

    /// Overrides the system's hostname.
    pub fn hostname(mut self, hostname: impl Into<String>) -> Config {
        self.hostname = Some(hostname.into());
        self
    }

    /// The default severity of messages. Default 6, informational.
    pub fn severity(mut self, severity: Severity) -> Config {
        self.severity = severity;
        self
    }

    /// The default type of messages. Default `metlog`.
    pub fn default_type(mut self, r#type: impl Into<String>) -> Config {
        self.r#type = r#type.into();
        self
    }

    /// Largest datagram of messages, in bytes: 512 is safe across the internet, 8,932 in a jumbo frame, 65,507
    /// on loopback. A message that does not fit is dropped and counted.
    ///
    /// If this is not set, messages are batched into datagrams of 1,432 bytes, and a longer message gets a datagram of
    /// its own of up to 65,507 bytes, which the network may fragment.
    pub fn datagram_bytes(mut self, bytes: usize) -> Config {
        self.datagram_bytes = Some(bytes);
        self
    }

    /// The queue's capacity in bytes, which is allocated up front. If statsd is on, statsd lines get a quarter of the
    /// capacity. Default 1 MiB.
    pub fn queue_bytes(mut self, bytes: usize) -> Config {
        self.queue_bytes = bytes;
        self
    }

    /// How long [`flush`](crate::flush) waits for the queue to empty. Default 2 s.
    pub fn flush_timeout(mut self, timeout: Duration) -> Config {
        self.flush_timeout = timeout;
        self
    }

    /// How long dropping the [`Guard`](crate::Guard) or the last [`Client`](crate::Client) waits for the queue to
    /// empty. Default 2 s.
    pub fn exit_timeout(mut self, timeout: Duration) -> Config {
        self.exit_timeout = timeout;
        self
    }

    /// Signs each datagram of messages with HMAC-SHA256. `id` is the name that the listener knows the key by.
    pub fn key(mut self, id: impl Into<String>, secret: impl Into<Vec<u8>>) -> Config {
        self.key_id = Some(id.into());
        self.key = Some(Ok(secret.into()));
        self
    }

    /// Disables timers by name; `*` disables all.
    pub fn disabled_timers<N: Into<String>>(mut self, names: impl IntoIterator<Item = N>) -> Config {
        self.disabled_timers = names.into_iter().map(Into::into).collect();
        self
    }

    /// Filters messages by type and severity.
    pub fn filters(mut self, filters: Filters) -> Config {
        self.filters = filters;
        self
    }

    /// How new traces are sampled. Default: all.
    pub fn sampling(mut self, sampling: Sampling) -> Config {
        self.sampling = sampling;
        self
    }

    /// Checks everything that [`Client::new`](crate::Client::new) would.
    ///
    /// # Errors
    /// [`ConfigError::Invalid`], naming the first invalid option.
    pub fn validate(&self) -> Result<(), ConfigError> {
        self.settings().map(drop)
    }

    /// Validates and parses every option.
    pub(crate) fn settings(&self) -> Result<Settings, ConfigError> {
        let hostname = self.hostname.clone().unwrap_or_else(origin::hostname);
        for (key, name) in [("logger", &self.logger), ("hostname", &hostname), ("type", &self.r#type)] {
            check_name(key, name)?;
        }
        check_name("service_version", &self.service_version)?;
        let datagram_bytes = check_datagram("datagram_bytes", self.datagram_bytes.unwrap_or(DATAGRAM_BYTES_DEFAULT))?;
        if !self.sampling.is_valid() {
            return Err(invalid("sampling", "must be a number from 0 to 1".into()));
        }
        let statsd = if self.statsd { Some(self.statsd_settings()?) } else { None };
        let settings = Settings {
            destinations: self.checked_destinations()?,
            statsd,
            severity: self.severity,
            r#type: self.r#type.clone(),
            datagram_bytes,
            long_datagram_bytes: self.datagram_bytes.is_none().then_some(DATAGRAM_BYTES_MAX),
            message_datagrams: self.message_queue_bytes() / datagram_bytes,
            flush_timeout: self.flush_timeout,
            exit_timeout: self.exit_timeout,
            key: self.signing_key()?,
            all_timers_disabled: self.disabled_timers.contains("*"),
            disabled_timers: self.disabled_timers.clone(),
            filters: self.filters.clone(),
            sampling: self.sampling,
            logger: self.logger.clone(),
            service_version: self.service_version.clone(),
            fields: self.fields.clone(),
            hostname,
        };
        self.check_sizes(&settings)?;
        Ok(settings)
    }

    /// The part of the queue's capacity that statsd lines leave for messages.
    fn message_queue_bytes(&self) -> usize {
        let statsd_bytes = if self.statsd { self.queue_bytes / STATSD_QUEUE_DIVISOR } else { 0 };
        self.queue_bytes - statsd_bytes
    }

    /// The destination with this port on the host that the option `host` names, by default 127.0.0.1.
    fn destination_on_host(&self, port: u16) -> Result<Destination, ConfigError> {
        let host = match self.host.trim() {
            "" => "127.0.0.1",
            host => host,
        };
        Destination::from_host(host, port).ok_or_else(|| {
            let advice = "for other ports, set `destinations` and `statsd_destination`";
            invalid("host", format!("`{host}` is not a name or IP address without a port; {advice}"))
        })
    }

    /// The statsd port of the option `host`, or else of the first host that gets the messages. A test that
    /// captures messages gets the values too.
    fn default_statsd_destination(&self) -> Result<Destination, ConfigError> {
        match self.destinations.iter().flatten().next() {
            Some(Destination(Target::Udp { host, .. })) if self.host.trim().is_empty() => {
                Ok(Destination(Target::Udp { host: host.clone(), port: PORT_STATSD }))
            }
            Some(captured @ Destination(Target::Capture(_))) => Ok(captured.clone()),
            _ => self.destination_on_host(PORT_STATSD),
        }
    }

    fn checked_destinations(&self) -> Result<Vec<Destination>, ConfigError> {
        let Some(destinations) = self.destinations.clone() else {
            return Ok(vec![self.destination_on_host(PORT_METLOG)?]);
        };
        for destination in &destinations {
            check_destination("destinations", destination)?;
        }
        Ok(destinations)
    }

    fn statsd_settings(&self) -> Result<StatsdSettings, ConfigError> {
        let mut destination = match &self.statsd_destination {
            Some(destination) => destination.clone(),
            None => self.default_statsd_destination()?,
        };
        check_destination("statsd_destination", &destination)?;
        // One variable must keep a laptop off the network, whatever else the application configures.
        if destination.is_socket() && matches!(self.destinations.as_deref(), Some([Destination(Target::Stderr)])) {
            destination = Destination(Target::Stderr);
        }
        let datagram_bytes = check_datagram("statsd_datagram_bytes", self.statsd_datagram_bytes)?;
        let prefix = self.statsd_prefix.trim_end_matches('.');
        if prefix.contains(|c: char| ":|@#".contains(c) || c.is_whitespace() || c.is_control()) {
            let reason = "must not contain `:`, `|`, `@`, `#`, whitespace or control characters: it begins every name";
            return Err(invalid("statsd_prefix", reason.into()));
        }
        Ok(StatsdSettings {
            destination,
            prefix: if prefix.is_empty() { String::new() } else { format!("{prefix}.") },
            datagram_bytes,
            datagrams: self.queue_bytes / STATSD_QUEUE_DIVISOR / datagram_bytes,
        })
    }

    /// The key that signs datagrams; `None` if signing is off. The options `key_id` and `key` must be set together.
    fn signing_key(&self) -> Result<Option<SigningKey>, ConfigError> {
        match (&self.key_id, &self.key) {
            (None, None) => Ok(None),
            (Some(_), None) => Err(invalid("key_id", "requires `key`".into())),
            (None, Some(_)) => Err(invalid("key", "requires `key_id`".into())),
            (Some(_), Some(Err(reason))) => Err(invalid("key", (*reason).into())),
            (Some(_), Some(Ok(secret))) if secret.is_empty() => Err(invalid("key", "must not be empty".into())),
            (Some(id), Some(Ok(secret))) => {
                check_name("key_id", id)?;
                Ok(Some(SigningKey { id: id.clone(), secret: secret.clone() }))
            }
        }
    }

    /// Checks that a datagram has room for a header and a message, and the queue for [`QUEUE_DATAGRAMS_MIN`] datagrams.
    fn check_sizes(&self, settings: &Settings) -> Result<(), ConfigError> {
        let header_bytes = settings.header_bytes();
        if settings.datagram_bytes < header_bytes + BODY_BYTES_MIN {
            let minimum = header_bytes + BODY_BYTES_MIN;
            let reason = format!("must be at least {minimum} with this hostname, logger and key_id");
            return Err(invalid("datagram_bytes", reason));
        }
        let statsd_datagrams = settings.statsd.as_ref().map_or(QUEUE_DATAGRAMS_MIN, |statsd| statsd.datagrams);
        if settings.message_datagrams.min(statsd_datagrams) < QUEUE_DATAGRAMS_MIN {
            let reason = format!(
                "is {}: too small for {QUEUE_DATAGRAMS_MIN} datagrams of messages{}",
                self.queue_bytes,
                if self.statsd { " and, in a quarter of it, as many of statsd lines" } else { "" },
            );
            return Err(invalid("queue_bytes", reason));
        }
        Ok(())
    }
}

fn invalid(key: &'static str, reason: String) -> ConfigError {
    ConfigError::Invalid { key, reason }
}

fn check_name(key: &'static str, name: &str) -> Result<(), ConfigError> {
    match name.len() {
        0..=NAME_BYTES_MAX => Ok(()),
        bytes => Err(invalid(key, format!("has {bytes} bytes; the maximum is {NAME_BYTES_MAX}"))),
    }
}

fn check_datagram(key: &'static str, bytes: usize) -> Result<usize, ConfigError> {
    if (DATAGRAM_BYTES_MIN..=DATAGRAM_BYTES_MAX).contains(&bytes) {
        return Ok(bytes);
    }
    Err(invalid(key, format!("is {bytes}; must be {DATAGRAM_BYTES_MIN} to {DATAGRAM_BYTES_MAX}")))
}

fn check_destination(key: &'static str, destination: &Destination) -> Result<(), ConfigError> {
    match &destination.0 {
        Target::Malformed(text) => Err(invalid(key, format!("`{text}` is not host:port, unix:/path or stderr"))),
        Target::Unix(_) if !cfg!(unix) => Err(invalid(key, "this platform has no Unix datagram sockets".into())),
        _ => Ok(()),
    }
}

/// A complete, validated configuration.
#[derive(Debug, Clone)]
pub(crate) struct Settings {
    pub destinations: Vec<Destination>,
    /// `None` if statsd is turned off.
    pub statsd: Option<StatsdSettings>,
    pub logger: String,
    /// The service's version; empty if none is configured.
    pub service_version: String,
    /// The fields of the process.
    pub fields: SharedFields,
    pub hostname: String,
    pub severity: Severity,
    pub r#type: String,
    pub datagram_bytes: usize,
    /// The limit for a message that exceeds `datagram_bytes`; `None` if such a message is dropped.
    pub long_datagram_bytes: Option<usize>,
    /// How many datagrams of messages fit in the queue.
    pub message_datagrams: usize,
    pub flush_timeout: Duration,
    pub exit_timeout: Duration,
    pub key: Option<SigningKey>,
    pub all_timers_disabled: bool,
    pub disabled_timers: HashSet<String>,
    pub filters: Filters,
    /// How the traces that start in this process are sampled.
    pub sampling: Sampling,
}

impl Settings {
    /// The bytes that a datagram takes besides its messages: the header and any signature.
    pub(crate) fn header_bytes(&self) -> usize {
        let key_bytes = self.key.as_ref().map_or(0, |key| key.id.len() + MAC_BYTES);
        HEADER_BYTES_FIXED + self.hostname.len() + self.logger.len() + key_bytes
    }
}

#[derive(Debug, Clone)]
pub(crate) struct StatsdSettings {
    pub destination: Destination,
    /// What every name begins with: empty, or ending in a dot.
    pub prefix: String,
    pub datagram_bytes: usize,
    /// How many datagrams of statsd lines fit in the queue.
    pub datagrams: usize,
}

#[cfg(test)]
mod tests;
