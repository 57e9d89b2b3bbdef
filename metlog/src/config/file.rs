//! The `[metlog]` section of a service's own TOML file.
//!
//! The parsed document is read by hand, because serde and its derive macro would take a third of the time that an
//! application spends on compiling this client. Errors look like those of the `toml` crate:
//!
//! ```text
//! TOML parse error at line 2, column 10
//!   |
//! 2 | statsd = "no"
//!   |          ^^^^
//! invalid type: string "no", expected a boolean
//! ```
use super::{Config, ConfigError};
use crate::destination::Destination;
use crate::filter::Filters;
use crate::sampling::parse_sampling;
use crate::scope::SharedFields;
use metlog_wire::Severity;
use metlog_wire::short::truncated;
use metlog_wire::v1::secret;
use std::collections::{HashMap, HashSet};
use std::ops::Range;
use std::path::Path;
use std::time::Duration;
use toml::Spanned;
use toml::de::{DeString, DeTable, DeValue};

/// A TOML value, with its byte range in the text.
type Value<'t> = Spanned<DeValue<'t>>;
/// A key, and the function that puts the key's value into a `T`.
type Setting<T> = (&'static str, fn(&mut T, &Value<'_>) -> Result<(), SettingError>);

/// The keys of `[metlog]`. Missing keys keep their defaults.
const SETTINGS: &[Setting<Config>] = &[
    ("host", |config, value| assign(&mut config.host, string(value))),
    ("destinations", |config, value| assign(&mut config.destinations, destinations(value).map(Some))),
    ("statsd", |config, value| assign(&mut config.statsd, boolean(value))),
    ("statsd_destination", |config, value| assign(&mut config.statsd_destination, destination(value).map(Some))),
    ("statsd_prefix", |config, value| assign(&mut config.statsd_prefix, string(value))),
    ("statsd_datagram_bytes", |config, value| assign(&mut config.statsd_datagram_bytes, unsigned(value))),
    ("logger", |config, value| assign(&mut config.logger, string(value))),
    ("service_version", |config, value| assign(&mut config.service_version, string(value))),
    ("fields", |config, value| read_fields(&mut config.fields, "", value)),
    ("hostname", |config, value| assign(&mut config.hostname, string(value).map(Some))),
    ("severity", |config, value| assign(&mut config.severity, severity(value))),
    ("type", |config, value| assign(&mut config.r#type, string(value))),
    ("datagram_bytes", |config, value| assign(&mut config.datagram_bytes, unsigned(value).map(Some))),
    ("queue_bytes", |config, value| assign(&mut config.queue_bytes, unsigned(value))),
    ("flush_timeout_ms", |config, value| assign(&mut config.flush_timeout, milliseconds(value))),
    ("exit_timeout_ms", |config, value| assign(&mut config.exit_timeout, milliseconds(value))),
    ("key_id", |config, value| assign(&mut config.key_id, string(value).map(Some))),
    ("key", |config, value| assign(&mut config.key, string(value).map(|key| Some(secret(&key))))),
    ("disabled_timers", |config, value| assign(&mut config.disabled_timers, timer_names(value))),
    ("filters", |config, value| assign(&mut config.filters, read_table(value, FILTERS))),
    ("sampling", |config, value| assign(&mut config.sampling, float(value).map(parse_sampling))),
];

/// The keys of `[metlog.filters]`.
const FILTERS: &[Setting<Filters>] = &[
    ("severity_max", |filters, value| assign(&mut filters.severity_max, severity(value).map(Some))),
    ("type_blacklist", |filters, value| assign(&mut filters.type_blacklist, string_set(value))),
    ("type_whitelist", |filters, value| assign(&mut filters.type_whitelist, string_set(value))),
    ("type_severity_max", |filters, value| assign(&mut filters.type_severity_max, severities(value))),
];

impl Config {
    /// The `[metlog]` section of a TOML text.
    ///
    /// # Errors
    /// Invalid TOML, no `[metlog]` section, or a key there that is unknown or of the wrong type: with line, column
    /// and key. [`Config::validate`] checks the values.
    pub fn from_toml(text: &str) -> Result<Config, ConfigError> {
        read(text, None)
    }

    /// The `[metlog]` section of a TOML file.
    ///
    /// # Errors
    /// As [`Config::from_toml`], and if the file cannot be read. Each error has the file's name.
    pub fn from_file(path: impl AsRef<Path>) -> Result<Config, ConfigError> {
        let path = path.as_ref();
        let text = std::fs::read_to_string(path).map_err(|error| ConfigError::Read { path: path.into(), error })?;
        read(&text, Some(path))
    }
}

/// Parses the `[metlog]` section of a TOML text. Other sections belong to the service, and are ignored.
fn read(text: &str, path: Option<&Path>) -> Result<Config, ConfigError> {
    let toml_error = |message| ConfigError::Toml { path: path.map(Into::into), message };
    let document = DeTable::parse(text).map_err(|error| toml_error(error.to_string()))?;
    let Some(section) = document.get_ref().get("metlog") else {
        return Err(ConfigError::NoSection { path: path.map(Into::into) });
    };
    read_table(section, SETTINGS).map_err(|error| toml_error(error.describe(text)))
}

/// Builds a `T` from a TOML table: starts with the default, and applies each key's function from `settings`.
fn read_table<T: Default>(value: &Value<'_>, settings: &[Setting<T>]) -> Result<T, SettingError> {
    let mut target = T::default();
    for (key, value) in table(value)? {
        let Some((_, set)) = settings.iter().find(|(name, _)| *name == key.get_ref()) else {
            return Err(SettingError::unknown_key(key, settings));
        };
        set(&mut target, value)?;
    }
    Ok(target)
}

/// Stores a parsed value in `setting`, or passes the error on.
fn assign<T>(setting: &mut T, parsed: Result<T, SettingError>) -> Result<(), SettingError> {
    *setting = parsed?;
    Ok(())
}

fn table<'v, 't>(value: &'v Value<'t>) -> Result<&'v DeTable<'t>, SettingError> {
    value.get_ref().as_table().ok_or_else(|| SettingError::wrong_type(value, "a table"))
}

fn string(value: &Value<'_>) -> Result<String, SettingError> {
    value.get_ref().as_str().map(str::to_owned).ok_or_else(|| SettingError::wrong_type(value, "a string"))
}

fn boolean(value: &Value<'_>) -> Result<bool, SettingError> {
    value.get_ref().as_bool().ok_or_else(|| SettingError::wrong_type(value, "a boolean"))
}

/// The value as an integer; `None` if the value has another type, or needs more than 128 bits.
fn integer(value: &Value<'_>) -> Option<i128> {
    let integer = value.get_ref().as_integer()?;
    i128::from_str_radix(integer.as_str(), integer.radix()).ok()
}

fn unsigned<N: TryFrom<i128>>(value: &Value<'_>) -> Result<N, SettingError> {
    const EXPECTED: &str = "a whole number that is not negative";
    let Some(literal) = value.get_ref().as_integer() else { return Err(SettingError::wrong_type(value, EXPECTED)) };
    let expected = if literal.as_str().starts_with('-') { EXPECTED } else { "a smaller number" };
    let out_of_range = || SettingError::new(value, format!("invalid value: integer `{literal}`, expected {expected}"));
    integer(value).and_then(|number| N::try_from(number).ok()).ok_or_else(out_of_range)
}

fn milliseconds(value: &Value<'_>) -> Result<Duration, SettingError> {
    unsigned(value).map(Duration::from_millis)
}

fn float(value: &Value<'_>) -> Result<f64, SettingError> {
    let number = match value.get_ref() {
        DeValue::Float(number) => number.as_str().parse().ok(),
        _ => integer(value).map(|number| number as f64),
    };
    number.ok_or_else(|| SettingError::wrong_type(value, "a number"))
}

fn severity(value: &Value<'_>) -> Result<Severity, SettingError> {
    let text = match (value.get_ref().as_str(), integer(value)) {
        (Some(word), _) => word.to_owned(),
        (_, Some(number)) => number.to_string(),
        _ => return Err(SettingError::new(value, "expected a severity: 0 to 7, or a word such as warning".into())),
    };
    let unknown =
        || SettingError::new(value, format!("severity {text} is not between 0 and 7, or a word such as warning"));
    Severity::find(&text).ok_or_else(unknown)
}

fn severities(value: &Value<'_>) -> Result<HashMap<String, Severity>, SettingError> {
    let mut by_type = HashMap::new();
    for (name, value) in table(value)? {
        by_type.insert(name.get_ref().to_string(), severity(value)?);
    }
    Ok(by_type)
}

/// Adds a table's values to `fields`. Those of a nested table get dotted keys.
fn read_fields(fields: &mut SharedFields, prefix: &str, value: &Value<'_>) -> Result<(), SettingError> {
    for (key, value) in table(value)? {
        let name = format!("{prefix}{}", key.get_ref());
        match (value.get_ref(), integer(value)) {
            (_, Some(number)) => fields.set(&name, &number.into()),
            (DeValue::String(_), _) => fields.set(&name, &string(value)?.into()),
            (DeValue::Float(_), _) => fields.set(&name, &float(value)?.into()),
            (DeValue::Boolean(flag), _) => fields.set(&name, &(*flag).into()),
            (DeValue::Table(_), _) => read_fields(fields, &format!("{name}."), value)?,
            _ => return Err(SettingError::wrong_type(value, "a string, number or boolean")),
        }
    }
    Ok(())
}

fn string_set(value: &Value<'_>) -> Result<HashSet<String>, SettingError> {
    let items = value.get_ref().as_array().ok_or_else(|| SettingError::wrong_type(value, "a list of strings"))?;
    items.iter().map(string).collect()
}

/// A list of strings, or a single string.
fn one_or_many(value: &Value<'_>) -> Result<Vec<String>, SettingError> {
    let items = match value.get_ref() {
        DeValue::Array(items) => &items[..],
        _ => std::slice::from_ref(value),
    };
    let strings: Result<_, _> = items.iter().map(string).collect();
    strings.map_err(|_| SettingError::new(value, "expected a string or a list of strings".into()))
}

fn timer_names(value: &Value<'_>) -> Result<HashSet<String>, SettingError> {
    Ok(one_or_many(value)?.into_iter().collect())
}

fn destination(value: &Value<'_>) -> Result<Destination, SettingError> {
    string(value).map(Destination::from)
}

fn destinations(value: &Value<'_>) -> Result<Vec<Destination>, SettingError> {
    Ok(one_or_many(value)?.into_iter().map(Destination::from).collect())
}

/// A key or value that cannot be used.
struct SettingError {
    /// The bytes of the text that are at fault.
    span: Range<usize>,
    message: String,
}

impl SettingError {
    fn new<T>(place: &Spanned<T>, message: String) -> SettingError {
        SettingError { span: place.span(), message }
    }

    fn unknown_key<T>(key: &Spanned<DeString<'_>>, settings: &[Setting<T>]) -> SettingError {
        let known: Vec<&str> = settings.iter().map(|(name, _)| *name).collect();
        SettingError::new(key, format!("unknown field `{}`, expected one of `{}`", key.get_ref(), known.join("`, `")))
    }

    fn wrong_type(value: &Value<'_>, expected: &str) -> SettingError {
        let found = match value.get_ref() {
            DeValue::String(text) => format!("string {text:?}"),
            DeValue::Integer(number) => format!("integer `{number}`"),
            DeValue::Float(number) => format!("floating point `{number}`"),
            DeValue::Boolean(flag) => format!("boolean `{flag}`"),
            other => other.type_str().to_owned(),
        };
        SettingError::new(value, format!("invalid type: {found}, expected {expected}"))
    }

    /// Formats the error as shown at the top of this file: the position, the line of `text` at fault, and the message.
    fn describe(&self, text: &str) -> String {
        let (before, rest) = text.split_at(truncated(text, self.span.start).len());
        let line_number = before.matches('\n').count() + 1;
        // The line at fault is `line_start` followed by `line_end`, and the fault begins between the two.
        let line_start = before.rsplit('\n').next().unwrap_or_default();
        let line_end = rest.lines().next().unwrap_or_default();
        let column = line_start.chars().count() + 1;
        let marked = truncated(line_end, self.span.len()).chars().count();
        let gutter = " ".repeat(line_number.to_string().len());
        let lines = [
            format!("TOML parse error at line {line_number}, column {column}"),
            format!("{gutter} |"),
            format!("{line_number} | {line_start}{line_end}"),
            format!("{gutter} |{}{}", " ".repeat(column), "^".repeat(marked.max(1))),
            format!("{}\n", self.message),
        ];
        lines.join("\n")
    }
}
