//! Decides which service a row belongs to. SQL, filters, permissions and the web UI all use this definition.
//!
//! | row | service |
//! |---|---|
//! | span | the column `service` |
//! | message | the field [`FIELD`]; or else the service that a rule gives to the logger; or else the logger |
//! | series | all of: each dotted prefix of the name, the services that rules give, and the values of [`OWNER_TAGS`] |
//!
//! The service is computed at query time, so a new rule also applies to rows that are already stored.
use arrow::array::{Array, ArrayRef, AsArray, ListArray, ListBuilder, StringArray, StringBuilder};
use arrow::datatypes::{DataType, Field};
use arrow::error::ArrowError;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::OnceLock;

/// The field that names a message's service, as in the logging conventions of OpenTelemetry and Elastic.
///
/// A field called just `service` is ignored, because it often names the service that was called. Permissions depend on
/// a message's service, so using that field would let the wrong people read the message.
pub const FIELD: &str = "service.name";

/// The SQL expression for a message's service.
pub const OF_MESSAGE: &str = "service_of(logger, fields['service.name'])";

/// The tags that name the logger or service of a series. OpenTelemetry's metrics have `service.name`.
pub const OWNER_TAGS: [&str; 3] = ["logger", "service", "service.name"];

/// The configured rules that assign loggers and metrics to services, for senders that name no service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Rules {
    /// Maps a logger's name, or a prefix followed by `*`, to a service.
    loggers: BTreeMap<String, String>,
    /// Maps the leading dotted parts of a metric's name to a service.
    metrics: BTreeMap<String, String>,
}

/// Why a rule was not added.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RuleError {
    /// The pattern is malformed, and would match no logger.
    #[error("`{0}` must be a logger's name, or a prefix followed by a single `*`")]
    Logger(String),
    /// The prefix is malformed, and would match no metric.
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

/// The rules are global, because filters and permissions are evaluated in many places that have no access to the
/// configuration. A listener that selects rows for a server uses that server's rules instead.
static INSTALLED: OnceLock<Rules> = OnceLock::new();

/// Returns the rules installed in this process, or empty rules if none are installed.
pub fn rules() -> &'static Rules {
    static NONE: Rules = Rules { loggers: BTreeMap::new(), metrics: BTreeMap::new() };
    INSTALLED.get().unwrap_or(&NONE)
}

impl Rules {
    /// Assigns the messages of a logger, or of all loggers that match `prefix*`, to a service.
    ///
    /// # Errors
    /// If the pattern is invalid, or belongs to another service.
    pub fn add_logger(&mut self, pattern: &str, service: &str) -> Result<(), RuleError> {
        if pattern.strip_suffix('*').unwrap_or(pattern).contains('*') {
            return Err(RuleError::Logger(pattern.to_owned()));
        }
        add(&mut self.loggers, pattern, service)
    }

    /// Assigns the series named `prefix` or `prefix.…` to a service.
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

    /// Installs the rules for this process and the query processes that it starts. Later calls are ignored, because
    /// query results that were cached under the first rules would become wrong.
    pub fn install(self) {
        INSTALLED.get_or_init(|| self);
    }

    /// The service of a message with this logger and this value of [`FIELD`].
    pub fn of_message<'a>(&'a self, logger: &'a str, field: Option<&'a str>) -> &'a str {
        field.filter(|service| !service.is_empty()).or_else(|| self.of_logger(logger)).unwrap_or(logger)
    }

    /// Returns the logger names and `prefix*` patterns that are assigned to a service.
    pub fn logger_patterns<'a>(&'a self, service: &'a str) -> impl Iterator<Item = &'a str> {
        self.loggers.iter().filter(move |(_, owner)| owner.as_str() == service).map(|(pattern, _)| pattern.as_str())
    }

    /// Returns the service that a rule gives to a logger. An exact name takes precedence, and then the longest prefix.
    fn of_logger(&self, logger: &str) -> Option<&str> {
        let matches = |pattern: &str| pattern.strip_suffix('*').is_some_and(|prefix| logger.starts_with(prefix));
        let by_prefix = || {
            let matching = self.loggers.iter().filter(|(pattern, _)| matches(pattern));
            matching.max_by_key(|(pattern, _)| pattern.len()).map(|(_, service)| service)
        };
        self.loggers.get(logger).or_else(by_prefix).map(String::as_str)
    }

    /// Returns the services that a series belongs to, possibly with duplicates.
    pub fn of_series<'a>(
        &'a self,
        name: &'a str,
        tags: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> impl Iterator<Item = &'a str> {
        prefixes(name).chain(self.named_for_series(name, tags))
    }

    /// Like [`Rules::of_series`], but returns only the services that a tag or a rule names. These are certain to be
    /// services, whereas a prefix of the name may not be one.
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

    /// [`of_messages`], by these rules.
    pub fn of_messages<'a>(
        &'a self,
        loggers: &'a StringArray,
        fields: impl Iterator<Item = Option<&'a str>>,
    ) -> StringArray {
        loggers.iter().zip(fields).map(|(logger, field)| Some(self.of_message(logger?, field))).collect()
    }

    /// [`of_all_series`], by these rules.
    pub fn of_all_series(&self, names: &StringArray, tags: &ArrayRef) -> Result<ListArray, ArrowError> {
        let mut lists = ListBuilder::new(StringBuilder::new()).with_field(Field::new("element", DataType::Utf8, true));
        let mut services = Vec::new();
        for (name, tags) in names.iter().zip(entries(tags)?) {
            services.extend(self.of_series(name.unwrap_or_default(), tags));
            services.sort_unstable();
            services.dedup();
            lists.append_value(services.drain(..).map(Some));
        }
        Ok(lists.finish())
    }
}

fn add(rules: &mut BTreeMap<String, String>, pattern: &str, service: &str) -> Result<(), RuleError> {
    match rules.entry(pattern.to_owned()).or_insert_with(|| service.to_owned()) {
        owner if owner.as_str() == service => Ok(()),
        owner => Err(RuleError::Taken { pattern: pattern.to_owned(), service: owner.clone() }),
    }
}

/// Returns the services that a series belongs to by name alone. For `a.b.c`, these are `a`, `a.b` and `a.b.c`.
pub fn prefixes(name: &str) -> impl Iterator<Item = &str> {
    name.match_indices('.').map(move |(at, _)| &name[..at]).chain([name]).filter(|prefix| !prefix.is_empty())
}

/// Returns the service of each message, given the loggers and the values of [`FIELD`].
pub fn of_messages<'a>(loggers: &'a StringArray, fields: impl Iterator<Item = Option<&'a str>>) -> StringArray {
    rules().of_messages(loggers, fields)
}

/// The value of [`FIELD`] in each map of `fields`.
pub fn field_values(fields: &ArrayRef) -> Result<impl Iterator<Item = Option<&str>>, ArrowError> {
    Ok(entries(fields)?.map(|mut entries| entries.find(|(key, _)| *key == FIELD).map(|(_, value)| value)))
}

/// Returns the services of each series, sorted and without repetitions.
pub fn of_all_series(names: &StringArray, tags: &ArrayRef) -> Result<ListArray, ArrowError> {
    rules().of_all_series(names, tags)
}

/// Iterates over the keys and values of each map in an array. Null values are skipped, and a null map is empty.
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
