//! Which service a row belongs to: the one definition behind SQL, filters, permissions and the web UI.
//!
//! | row | its service |
//! |---|---|
//! | span | the column `service` |
//! | message | the field [`FIELD`]; or else that of the rule for its logger; or else its logger |
//! | series | each of: its name up to any dot; those of the rules for these prefixes; its [`OWNER_TAGS`] |
//!
//! Nothing is stored for this, so a rule also applies to the rows that were stored before it.
use arrow::array::{Array, ArrayRef, AsArray, ListArray, ListBuilder, StringArray, StringBuilder};
use arrow::datatypes::{DataType, Field};
use arrow::error::ArrowError;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::OnceLock;

/// The field that names a message's service, as in OpenTelemetry and the Elastic Common Schema. A field called `service`
/// often names the service that was called, so it must not decide who may read the message.
pub const FIELD: &str = "service.name";

/// A message's service, in SQL.
pub const OF_MESSAGE: &str = "service_of(logger, fields['service.name'])";

/// The tags of a series that name its logger. OpenTelemetry's metrics have `service.name`.
pub const OWNER_TAGS: [&str; 3] = ["logger", "service", "service.name"];

/// The configured services of loggers and metrics whose senders name none.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rules {
    /// By name, or by a prefix followed by `*`.
    loggers: BTreeMap<String, String>,
    /// By the first parts of a name.
    metrics: BTreeMap<String, String>,
}

/// Why a rule was not added.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RuleError {
    /// It would match no logger.
    #[error("`{0}` must be a logger's name, or a prefix followed by a single `*`")]
    Logger(String),
    /// It would match no metric.
    #[error("`{0}` must be the first parts of metric names, such as `http` or `app.db`, without `*`")]
    Metric(String),
    /// Another service has the same rule.
    #[error("`{pattern}` already belongs to the service `{service}`")]
    Taken {
        /// The logger or prefix.
        pattern: String,
        /// The other service.
        service: String,
    },
}

/// Filters and permissions are evaluated in many places that know nothing else of the configuration.
static INSTALLED: OnceLock<Rules> = OnceLock::new();

/// The rules of this process.
pub fn rules() -> &'static Rules {
    static NONE: Rules = Rules { loggers: BTreeMap::new(), metrics: BTreeMap::new() };
    INSTALLED.get().unwrap_or(&NONE)
}

impl Rules {
    /// Gives a service the messages of a logger, or of all that match `prefix*`.
    ///
    /// # Errors
    /// If the pattern is invalid, or belongs to another service.
    pub fn add_logger(&mut self, pattern: &str, service: &str) -> Result<(), RuleError> {
        if pattern.strip_suffix('*').unwrap_or(pattern).contains('*') {
            return Err(RuleError::Logger(pattern.to_owned()));
        }
        add(&mut self.loggers, pattern, service)
    }

    /// Gives a service the series named `prefix` or `prefix.…`.
    ///
    /// # Errors
    /// If the prefix is invalid, or belongs to another service.
    pub fn add_metrics(&mut self, prefix: &str, service: &str) -> Result<(), RuleError> {
        let parts = prefix.strip_suffix('.').unwrap_or(prefix);
        if parts.is_empty() || metlog_model::carbon::sanitise(parts) != parts {
            return Err(RuleError::Metric(prefix.to_owned()));
        }
        add(&mut self.metrics, parts, service)
    }

    /// Makes these the rules of this process, and of the query workers that it starts. Only the first call counts,
    /// because cached aggregates depend on the rules.
    pub fn install(self) {
        INSTALLED.get_or_init(|| self);
    }

    /// The service of a message with this logger and this value of [`FIELD`].
    pub fn of_message<'a>(&'a self, logger: &'a str, field: Option<&'a str>) -> &'a str {
        field.filter(|service| !service.is_empty()).or_else(|| self.of_logger(logger)).unwrap_or(logger)
    }

    /// The names and `prefix*` patterns of a service's rules for loggers.
    pub fn logger_patterns<'a>(&'a self, service: &'a str) -> impl Iterator<Item = &'a str> {
        self.loggers.iter().filter(move |(_, owner)| owner.as_str() == service).map(|(pattern, _)| pattern.as_str())
    }

    /// The rule for the name itself, or else for its longest prefix.
    fn of_logger(&self, logger: &str) -> Option<&str> {
        let matches = |pattern: &str| pattern.strip_suffix('*').is_some_and(|prefix| logger.starts_with(prefix));
        let by_prefix = || {
            let matching = self.loggers.iter().filter(|(pattern, _)| matches(pattern));
            matching.max_by_key(|(pattern, _)| pattern.len()).map(|(_, service)| service)
        };
        self.loggers.get(logger).or_else(by_prefix).map(String::as_str)
    }

    /// The services that a series belongs to; one may be repeated.
    pub fn of_series<'a>(
        &'a self,
        name: &'a str,
        tags: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> impl Iterator<Item = &'a str> {
        prefixes(name).chain(self.named_for_series(name, tags))
    }

    /// Those of [`Rules::of_series`] that a tag or a rule names, which unlike a prefix are services for certain.
    pub fn named_for_series<'a>(
        &'a self,
        name: &'a str,
        tags: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> impl Iterator<Item = &'a str> {
        let by_name = prefixes(name).filter_map(move |prefix| self.metrics.get(prefix)).map(String::as_str);
        let by_tag = tags.into_iter().filter(|(key, _)| OWNER_TAGS.contains(key)).flat_map(move |(key, value)| {
            std::iter::once(value).chain((key == "logger").then(|| self.of_logger(value)).flatten())
        });
        by_name.chain(by_tag)
    }
}

fn add(rules: &mut BTreeMap<String, String>, pattern: &str, service: &str) -> Result<(), RuleError> {
    match rules.entry(pattern.to_owned()).or_insert_with(|| service.to_owned()) {
        owner if owner.as_str() == service => Ok(()),
        owner => Err(RuleError::Taken { pattern: pattern.to_owned(), service: owner.clone() }),
    }
}

/// The services that a series belongs to by its name alone: `a`, `a.b` and `a.b.c`.
pub fn prefixes(name: &str) -> impl Iterator<Item = &str> {
    name.match_indices('.').map(move |(at, _)| &name[..at]).chain([name]).filter(|prefix| !prefix.is_empty())
}

/// The service of each message.
pub fn of_messages<'a>(loggers: &'a StringArray, fields: impl Iterator<Item = Option<&'a str>>) -> StringArray {
    loggers.iter().zip(fields).map(|(logger, field)| Some(rules().of_message(logger?, field))).collect()
}

/// The value of [`FIELD`] in each map of `fields`.
pub fn field_values(fields: &ArrayRef) -> Result<impl Iterator<Item = Option<&str>>, ArrowError> {
    Ok(entries(fields)?.map(|mut entries| entries.find(|(key, _)| *key == FIELD).map(|(_, value)| value)))
}

/// The services of each series, without repetitions.
pub fn of_all_series(names: &StringArray, tags: &ArrayRef) -> Result<ListArray, ArrowError> {
    let mut lists = ListBuilder::new(StringBuilder::new()).with_field(Field::new("element", DataType::Utf8, true));
    let mut services = Vec::new();
    for (name, tags) in names.iter().zip(entries(tags)?) {
        services.extend(rules().of_series(name.unwrap_or_default(), tags));
        services.sort_unstable();
        services.dedup();
        lists.append_value(services.drain(..).map(Some));
    }
    Ok(lists.finish())
}

/// The keys and values of each map.
pub fn entries(maps: &ArrayRef) -> Result<impl Iterator<Item = impl Iterator<Item = (&str, &str)>>, ArrowError> {
    let parts = maps
        .as_map_opt()
        .and_then(|maps| Some((maps, maps.keys().as_string_opt::<i32>()?, maps.values().as_string_opt::<i32>()?)));
    let (maps, keys, values) = parts.ok_or_else(|| ArrowError::SchemaError("expected a map of strings".to_owned()))?;
    Ok(maps.offsets().windows(2).enumerate().map(move |(row, ends)| {
        let places = if maps.is_null(row) { 0..0 } else { ends[0] as usize..ends[1] as usize };
        places.filter(move |at| values.is_valid(*at)).map(move |at| (keys.value(at), values.value(at)))
    }))
}
