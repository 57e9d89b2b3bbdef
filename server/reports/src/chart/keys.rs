//! The text form of a chart: *keys* and values, as they appear in a URL, a form or a report's file. For example,
//! `measure=mean&field=duration&by=service` has three keys. Some keys hold a search.
use crate::number::{MONTH, MONTH_SECONDS};
use metlog_model::duration::millis;
use metlog_model::table::Table;
use metlog_read::filter::{Filter, FilterError};
use metlog_read::{as_typed, extract};
use std::collections::BTreeMap;
use std::fmt::Display;
use toml::Value;

const SECONDS_MAX: i64 = 366 * 86_400;

/// The three keys of each measure in a chart: the function, the field, and the search that narrows the rows.
pub const MEASURE_KEYS: [[&str; 3]; 6] = [
    ["measure", "field", "only"],
    ["measure2", "field2", "only2"],
    ["measure3", "field3", "only3"],
    ["measure4", "field4", "only4"],
    ["measure5", "field5", "only5"],
    ["measure6", "field6", "only6"],
];

/// The values of the key `previous`, each with the name of the period that the time range is compared with.
pub const COMPARISONS: [(&str, &str); 5] = [
    ("", "nothing"),
    ("true", "previous period"),
    ("1d", "a day earlier"),
    ("7d", "a week earlier"),
    ("28d", "four weeks earlier"),
];

/// What is wrong with one key.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{key}: {message}")]
pub struct InvalidChart {
    /// The name of the key.
    pub key: String,
    /// The message for the user.
    pub message: String,
    /// True if the key is required and has not been filled in yet.
    pub is_missing: bool,
}

impl InvalidChart {
    pub(super) fn new(key: &str, message: impl Display) -> InvalidChart {
        InvalidChart { key: key.to_owned(), message: message.to_string(), is_missing: false }
    }

    pub(super) fn missing(key: &str, what: &str) -> InvalidChart {
        InvalidChart { is_missing: true, ..InvalidChart::new(key, format!("enter {what}")) }
    }
}

/// Returns the key that a form field belongs to. Further values of `step` are in the fields `step.2`, `step.3` and so
/// on.
fn without_number(name: &str) -> &str {
    name.rsplit_once('.').filter(|(_, number)| number.parse::<u8>().is_ok()).map_or(name, |(key, _)| key)
}

/// True for the name of a form's field that holds a search.
pub fn is_search(name: &str) -> bool {
    let key = without_number(name);
    ["filter", "find", "part", "whole", "step", "among", "first", "again"].contains(&key)
        || MEASURE_KEYS.iter().any(|[.., only]| *only == key)
}

/// The values of each key of a chart. No value is blank.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Keys(BTreeMap<String, Vec<String>>);

impl Keys {
    /// Collects keys from pairs of name and value. A key may be repeated, and blank values are dropped.
    pub fn new<'p>(pairs: impl IntoIterator<Item = (&'p str, &'p str)>) -> Keys {
        let mut keys = Keys::default();
        for (name, value) in pairs.into_iter().filter(|(_, value)| !value.trim().is_empty()) {
            keys.0.entry(without_number(name).to_owned()).or_default().push(value.to_owned());
        }
        keys
    }

    /// Collects the fields of a form or URL whose names begin with `prefix`, and removes the prefix.
    pub fn from_fields(fields: &[(String, String)], prefix: &str) -> Keys {
        Keys::new(fields.iter().filter_map(|(name, value)| Some((name.strip_prefix(prefix)?, value.as_str()))))
    }

    /// Returns the name of the form field for the value of `key` with the index `at`.
    pub fn field_name(prefix: &str, key: &str, at: usize) -> String {
        if at == 0 { format!("{prefix}{key}") } else { format!("{prefix}{key}.{}", at + 1) }
    }

    /// Returns the keys as form fields whose names begin with `prefix`. This is the reverse of [`Keys::from_fields`].
    pub fn to_fields(&self, prefix: &str) -> Vec<(String, String)> {
        let each = self.0.iter().flat_map(|(key, values)| {
            values.iter().enumerate().map(move |(at, value)| (Keys::field_name(prefix, key, at), value.clone()))
        });
        each.collect()
    }

    /// Returns the pairs of name and value. This is the reverse of [`Keys::new`].
    pub fn pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().flat_map(|(key, values)| values.iter().map(move |value| (key.as_str(), value.as_str())))
    }

    /// Converts the keys to the TOML table of a report's file.
    pub fn to_table(&self) -> toml::Table {
        let value = |values: &[String]| match values {
            [one] => Value::from(one.as_str()),
            several => Value::from(several.to_vec()),
        };
        self.0.iter().map(|(key, values)| (key.clone(), value(values))).collect()
    }

    /// Sets `key` to a single value. An empty value removes the key.
    #[must_use]
    pub fn with(mut self, key: &str, value: &str) -> Keys {
        self.0.remove(key);
        self.0.extend(Keys::new([(key, value)]).0);
        self
    }

    /// Returns a copy that has only the `wanted` keys and, if one of them holds a search, the typed texts.
    #[must_use]
    pub fn only(&self, wanted: &[&str]) -> Keys {
        let mut keys = self.clone();
        let has_search = wanted.iter().any(|key| is_search(key) && self.0.contains_key(*key));
        keys.0.retain(|key, _| wanted.contains(&key.as_str()) || (has_search && key == as_typed::KEY));
        keys
    }

    /// Adds texts as which the searches were [typed](as_typed).
    #[must_use]
    pub fn with_typed<'t>(mut self, texts: impl IntoIterator<Item = &'t str>) -> Keys {
        for text in texts {
            if !self.typed().any(|known| known == text) {
                self.0.entry(as_typed::KEY.to_owned()).or_default().push(text.to_owned());
            }
        }
        self
    }

    /// Returns the keys with `write` applied to each search. A search that changes is kept as a typed text. Searches
    /// of a report's rows stay as they were typed.
    #[must_use]
    pub fn written_out(&self, mut write: impl FnMut(&str) -> String) -> Keys {
        let mut keys = self.clone();
        if self.report().is_some() {
            return keys;
        }

        let mut typed = Vec::new();
        for search in keys.0.iter_mut().filter(|(key, _)| is_search(key)).flat_map(|(_, values)| values) {
            let written = write(search);
            if written != search.trim() {
                typed.push(search.trim().to_owned());
            }
            *search = written;
        }
        keys.with_typed(typed.iter().map(String::as_str))
    }

    fn typed(&self) -> impl Iterator<Item = &str> {
        self.all(as_typed::KEY).iter().map(String::as_str)
    }

    /// Returns the text that a box shows for one of the searches.
    pub fn as_typed(&self, search: &str) -> String {
        as_typed::shown(self.table(), search, self.typed())
    }

    /// Returns all values of a key.
    pub fn all(&self, key: &str) -> &[String] {
        self.0.get(key).map(Vec::as_slice).unwrap_or_default()
    }

    /// Returns the first value of a key.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.all(key).first().map(String::as_str)
    }

    /// Returns the name of the chart's kind. The default is `measure`.
    pub fn kind(&self) -> &str {
        self.get("kind").unwrap_or("measure")
    }

    pub(super) fn required(&self, key: &str, what: &str) -> Result<&str, InvalidChart> {
        self.get(key).ok_or_else(|| InvalidChart::missing(key, what))
    }

    pub(super) fn at_most(&self, key: &str, count: usize) -> Result<&[String], InvalidChart> {
        let values = Some(self.all(key)).filter(|values| values.len() <= count);
        values.ok_or_else(|| InvalidChart::new(key, format!("takes at most {count} values")))
    }

    /// Returns the choice that the key's value names. The first choice is the default.
    pub(super) fn one_of<T: Copy>(&self, key: &str, choices: &[(&str, T)]) -> Result<T, InvalidChart> {
        let found = choices.iter().find(|(name, _)| self.get(key).is_none_or(|given| given == *name));
        let names = || Vec::from_iter(choices.iter().map(|(name, _)| *name)).join(", ");
        found.map(|(_, value)| *value).ok_or_else(|| InvalidChart::new(key, format!("must be one of {}", names())))
    }

    pub(super) fn is_set(&self, key: &str) -> Result<bool, InvalidChart> {
        self.one_of(key, &[("false", false), ("true", true)])
    }

    /// Returns true if a span also counts for the spans that sampling dropped. Without the key `scaled`, it does if the
    /// chart `shows_shares`, which would be biased if some spans are kept more often than others.
    pub(super) fn is_scaled(&self, shows_shares: bool) -> Result<bool, InvalidChart> {
        if self.get("scaled").is_some() { self.is_set("scaled") } else { Ok(shows_shares) }
    }

    /// Returns the name of the period that the key `previous` compares with, if any.
    pub(super) fn previous(&self) -> Result<Option<&'static str>, InvalidChart> {
        let is_compared = self.get("previous").is_some_and(|value| value != "false");
        is_compared.then(|| self.one_of("previous", &COMPARISONS[1..])).transpose()
    }

    /// Parses a key as a whole number from 1 to `most`.
    pub(super) fn number(&self, key: &str, most: usize) -> Result<Option<usize>, InvalidChart> {
        let Some(text) = self.get(key) else { return Ok(None) };
        let number = text.trim().parse().ok().filter(|number| (1..=most).contains(number));
        number.map(Some).ok_or_else(|| InvalidChart::new(key, format!("must be a number from 1 to {most}")))
    }

    /// Parses the key `every`, the time that one point of the chart covers, into seconds.
    ///
    /// # Errors
    /// If the value is neither a month nor a duration within the limits.
    pub fn every(&self) -> Result<Option<i64>, InvalidChart> {
        if self.get("every") == Some(MONTH) { Ok(Some(MONTH_SECONDS)) } else { self.seconds("every") }
    }

    /// Parses a key as a duration such as `1d`, or as a number of seconds.
    pub(super) fn seconds(&self, key: &str) -> Result<Option<i64>, InvalidChart> {
        let Some(text) = self.get(key).map(str::trim) else { return Ok(None) };
        match text.parse::<i64>().ok().or_else(|| Some(millis(text)? / 1_000)) {
            Some(seconds @ 1..=SECONDS_MAX) => Ok(Some(seconds)),
            _ => Err(InvalidChart::new(key, format!("must be a duration from 1s to 366d, such as 30m, not `{text}`"))),
        }
    }

    pub(super) fn filter(&self, key: &str, table: Table) -> Result<Filter, InvalidChart> {
        self.parse(table, self.get(key).unwrap_or_default()).map_err(|error| InvalidChart::new(key, error))
    }

    /// Parses a search for the chart's rows, without regard to its other searches.
    ///
    /// # Errors
    /// If the search is invalid.
    pub fn parse_alone(&self, search: &str) -> Result<Filter, FilterError> {
        if self.report().is_some() { Filter::parse_own_columns(search) } else { Filter::parse(self.table(), search) }
    }

    /// Parses one of the searches, so that titles show it as it was typed. It has the fields that the chart's `filter`
    /// extracts from the text.
    pub(super) fn parse(&self, table: Table, search: &str) -> Result<Filter, FilterError> {
        if self.report().is_some() {
            return Filter::parse_own_columns(search);
        }

        let mut filter = Filter::parse(table, search)?;
        if let Some(main) = self.get("filter").filter(|main| *main != search)
            && let Ok(main) = Filter::parse(table, main)
        {
            filter = extract::applied(filter, &extract::all(&main));
        }
        Ok(as_typed::remembered(filter, self.typed()))
    }
}
