//! The filter terms that search several columns at once. `text=timeout` searches a row's text and exception, ignoring
//! case. `anywhere=timeout` also searches the values of its [fields](field_values). `any_field=42` finds that whole
//! value under any key of the row's map columns, and `any_field~42` searches inside these values as `anywhere` does.
use super::column::{self, Column, ColumnType};
use super::field_values;
use arrow::array::{Array, AsArray, BooleanArray, RecordBatch, StringArray};
use arrow::buffer::BooleanBuffer;
use arrow::error::ArrowError;
use metlog_model::sql;
use metlog_model::table::Table;
use metlog_search::fields::exception_texts;
use regex::Regex;
use std::ops::Range;

pub(super) const TEXT: &str = "text";
pub(super) const ANYWHERE: &str = "anywhere";
pub(super) const ANY_FIELD: &str = "any_field";
/// The names of this module's terms.
pub(super) const NAMES: [&str; 3] = [TEXT, ANYWHERE, ANY_FIELD];

/// The text columns that `text` searches, where the table has them.
const TEXTS: [&str; 3] = ["payload", "name", "status_message"];
/// The columns from which `text` extracts the text of exceptions.
const EXCEPTIONS: [&str; 2] = ["fields", "events"];
/// The maps whose values `anywhere` searches. The other maps say where a row comes from.
const FIELDS: [&str; 2] = ["fields", "attributes"];

/// A `text`, `anywhere` or `any_field` term, with the columns to search.
#[derive(Debug, Clone)]
pub(super) struct Anywhere {
    /// The value as the user wrote it, without escapes or flags added.
    pub(super) value: String,
    pub(super) kind: Kind,
    /// The columns to search. Never empty.
    sources: Vec<Source>,
}

#[derive(Debug, Clone)]
pub(super) enum Kind {
    /// `text=value`, with a regular expression that finds the value, ignoring case.
    Contains(Regex),
    /// `text~value`, with `(?i)` before the value.
    Matches(Regex),
    /// `any_field=value`.
    Field,
}

/// A column to search, and which part of it: the whole text (`Text`), the text of its exceptions (`Exceptions`), the
/// values of a map (`Values`), or those that are no labels (`Fields`). Only non-nullable columns are used, so the SQL needs no null checks.
#[derive(Debug, Clone)]
enum Source {
    Text(String),
    Exceptions(String),
    Values(String),
    Fields(String),
}

impl Anywhere {
    /// Builds the term for a table. Returns `None` if the table has no column to search.
    pub(super) fn new(table: Table, kind: Kind, value: &str) -> Option<Anywhere> {
        let sources: Vec<Source> = if let Kind::Field = kind {
            column::maps(table).into_iter().filter(|map| is_required(table, map)).map(Source::Values).collect()
        } else {
            let is_text = |column: &Column| column.kind == ColumnType::Text && !column.is_nullable;
            let texts = TEXTS.into_iter().filter_map(|name| column::find(table, name)).filter(is_text);
            let exceptions = EXCEPTIONS.into_iter().filter(|name| is_required(table, name));
            let exceptions = exceptions.map(|name| Source::Exceptions(name.to_owned()));
            texts.map(|column| Source::Text(column.name)).chain(exceptions).collect()
        };
        (!sources.is_empty()).then(|| Anywhere { value: value.to_owned(), kind, sources })
    }

    /// Turns a `text` term into an `anywhere` term.
    pub(super) fn with_fields(mut self, table: Table) -> Anywhere {
        for map in FIELDS.into_iter().filter(|map| is_required(table, map)) {
            self.sources.retain(|source| !matches!(source, Source::Exceptions(name) if name == map));
            self.sources.push(Source::Fields(map.to_owned()));
        }
        self
    }

    /// Builds the term `any_field~value`. Returns `None` if the table has no map.
    pub(super) fn from_field_pattern(table: Table, pattern: Regex, value: &str) -> Option<Anywhere> {
        let maps = column::maps(table).into_iter().filter(|map| is_required(table, map));
        let sources = Vec::from_iter(maps.map(Source::Fields));
        (!sources.is_empty()).then(|| Anywhere { value: value.to_owned(), kind: Kind::Matches(pattern), sources })
    }

    /// True for a `text` or `anywhere` term.
    pub(super) fn has_text(&self) -> bool {
        self.sources.iter().any(|source| matches!(source, Source::Text(_)))
    }

    /// True for a term that searches inside the values of fields.
    pub(super) fn has_fields(&self) -> bool {
        self.sources.iter().any(|source| matches!(source, Source::Fields(_)))
    }

    /// Returns the first byte range of a field's value that an `anywhere` or `any_field` term matches.
    pub(super) fn place_in_field(&self, key: &str, value: &str) -> Option<Range<usize>> {
        match &self.kind {
            Kind::Field => (value == self.value).then_some(0..value.len()),
            _ if !self.has_fields() || field_values::is_label(key.as_bytes()) => None,
            Kind::Contains(pattern) | Kind::Matches(pattern) => Some(pattern.find(value)?.range()),
        }
    }

    /// Returns the regular expression that the term searches for in `column`, or `None` if it does not search that
    /// column's text.
    pub(super) fn pattern(&self, column: &str) -> Option<&Regex> {
        let (Kind::Contains(pattern) | Kind::Matches(pattern)) = &self.kind else { return None };
        self.sources.iter().any(|source| matches!(source, Source::Text(name) if name == column)).then_some(pattern)
    }

    /// Returns the term as SQL, negated unless `is_wanted`. The SQL uses only operators and functions that a scan
    /// can test without decoding rows.
    pub(super) fn sql(&self, is_wanted: bool) -> String {
        let (not, operator, with) = if is_wanted { ("", "~", " or ") } else { ("not ", "!~", " and ") };
        let of_source = |source: &Source| {
            let searched = match source {
                Source::Text(name) => name.clone(),
                Source::Exceptions(name) => format!("exception_text({name})"),
                Source::Values(name) => format!("map_values({name})"),
                Source::Fields(name) => name.clone(),
            };
            match &self.kind {
                Kind::Contains(pattern) | Kind::Matches(pattern) if matches!(source, Source::Fields(_)) => {
                    format!("{not}{}({searched}, {})", field_values::FUNCTION, sql::string(pattern.as_str()))
                }
                Kind::Contains(_) => {
                    let literal = self.value.replace('\\', r"\\").replace('%', r"\%").replace('_', r"\_");
                    format!("{searched} {not}ilike {}", sql::string(&format!("%{literal}%")))
                }
                Kind::Matches(pattern) => format!("{searched} {operator} {}", sql::string(pattern.as_str())),
                Kind::Field => format!("{not}array_has({searched}, {})", sql::string(&self.value)),
            }
        };
        self.sources.iter().map(of_source).collect::<Vec<_>>().join(with)
    }

    /// Returns whether each row matches. The result has no nulls.
    pub(super) fn select(&self, batch: &RecordBatch) -> Result<BooleanArray, ArrowError> {
        let mut found = BooleanBuffer::new_unset(batch.num_rows());
        for source in &self.sources {
            let (Source::Text(name) | Source::Exceptions(name) | Source::Values(name) | Source::Fields(name)) = source;
            let own = batch.column_by_name(name).and_then(|column| self.select_in(source, column));
            let missing = || ArrowError::SchemaError(format!("these rows have no column `{name}` to search"));
            found = &found | &own.ok_or_else(missing)?;
        }
        Ok(BooleanArray::new(found, None))
    }

    fn select_in(&self, source: &Source, column: &dyn Array) -> Option<BooleanBuffer> {
        let passes = |text: Option<&str>| match &self.kind {
            Kind::Contains(pattern) | Kind::Matches(pattern) => text.is_some_and(|text| pattern.is_match(text)),
            Kind::Field => text == Some(self.value.as_str()),
        };
        let of_texts = |texts: &StringArray| texts.iter().map(passes).collect::<BooleanBuffer>();
        Some(match source {
            Source::Text(_) => of_texts(column.as_string_opt()?),
            Source::Exceptions(_) => of_texts(&exception_texts(column)?),
            Source::Fields(_) => {
                let (Kind::Contains(pattern) | Kind::Matches(pattern)) = &self.kind else { return None };
                field_values::matching(column, pattern)?
            }
            Source::Values(_) => {
                let maps = column.as_map_opt()?;
                let values = of_texts(maps.values().as_string_opt()?);
                maps.value_offsets()
                    .windows(2)
                    .map(|ends| (ends[0]..ends[1]).any(|at| values.value(at as usize)))
                    .collect()
            }
        })
    }
}

/// Returns whether a character has upper and lower case forms. Chinese characters, for example, do not.
pub fn has_case(letter: char) -> bool {
    letter.to_lowercase().ne([letter]) || letter.to_uppercase().ne([letter])
}

fn is_required(table: Table, name: &str) -> bool {
    table.schema().field_with_name(name).is_ok_and(|field| !field.is_nullable())
}
