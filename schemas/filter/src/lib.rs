//! The filter language used by the web UI, `metlog tail`, the API, traces and rules. A filter selects a table's rows
//! with a line such as `type=login and severity<=4 and fields.userid=25 and not payload~"test"`.
//!
//! A [`Filter`] is parsed once, against the columns of one table. It can then test rows in memory ([`Filter::apply`]),
//! test single messages ([`row`]) or become SQL ([`Filter::to_sql`]). All three find the same rows.
//!
//! ```text
//! filter  = and { "or" and }
//! and     = not { ["and"] not }                 terms side by side must all match
//! not     = "not" not | "(" filter ")" | term
//! term    = column operator value | text        text is searched in the payload (or in the name, without payloads)
//! column  = name | map "." key | list           `fields.user.id`, `tags.host`; a list matches if any item does
//!         | singular "." name                   `field.route`: any field whose key is, or ends in, that name
//!         | "anywhere" | "text" | "any_field"   several columns at once
//!         | "extract"                           makes a part of the text a field
//! operator = "=" "!=" "~" "!~" "<" "<=" ">" ">="
//! ```
//!
//! # Invariants
//!
//! - `!=` and `!~` are the exact negations of `=` and `~`, so a row that lacks the value matches both.
//! - Parentheses and `not` are nested at most [`DEPTH_MAX`] deep, which bounds all recursion, and regular expressions
//!   have a bounded size.
//! - Filter input reaches SQL only as literals.
//! - A valid filter keeps its meaning in every release, so new syntax may only use text that was an error. The looser
//!   syntax of search boxes is [translated](typed) into this language first.
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod anywhere;
pub mod as_typed;
mod column;
pub mod conventions;
pub mod environment;
mod error;
mod evaluate;
pub mod exception;
mod expression;
pub mod extract;
mod extraction;
mod field_test;
mod field_value;
mod field_values;
pub mod fields;
pub mod help;
mod implied;
pub mod label_columns;
pub mod labels;
mod long_integer;
pub mod nearest;
mod operator;
mod parse;
pub mod places;
mod rotation;
pub mod row;
pub mod series;
pub mod service;
mod short_name;
pub mod spelling;
mod sql;
mod strict;
#[cfg(test)]
mod tests;
mod text;
pub mod typed;
mod units;
mod words;

pub use anywhere::has_case;
pub use error::FilterError;
pub use metlog_search::pattern;
pub use operator::Operator;
pub use rotation::exact_logger_term;
pub use text::{Comparison, quoted, term};

use arrow::array::{BooleanArray, RecordBatch};
use arrow::compute::filter_record_batch;
use arrow::error::ArrowError;
use expression::Expression;
use metlog_model::table::Table;
use regex::Regex;
use std::fmt;
use std::ops::Range;

/// Maximum filter length, in bytes.
pub const FILTER_BYTES_MAX: usize = 4_096;
/// Maximum number of terms in a filter.
pub const TERMS_MAX: usize = 100;
/// Maximum nesting of parentheses and `not`.
pub const DEPTH_MAX: usize = 16;
/// Maximum length of a regular expression, in bytes.
pub const PATTERN_BYTES_MAX: usize = 1_000;
/// Memory limit for a compiled regular expression, in bytes.
pub const PATTERN_MEMORY_BYTES_MAX: usize = 1 << 20;

/// Returns the column names that a filter on this table can use: `type`, `token`, `fields.<key>`.
pub fn names(table: Table) -> Vec<String> {
    column::names(table)
}

/// Compiles a regular expression that is made of constants.
fn constant(pattern: &str) -> Regex {
    Regex::new(pattern).expect("a constant pattern is valid")
}

/// Selects rows of a table.
#[derive(Debug, Clone)]
pub struct Filter {
    table: Table,
    /// `None` matches all rows.
    predicate: Option<Expression>,
    /// How a person typed the filter, if that is [known](as_typed::remembered).
    typed: Option<String>,
}

impl Filter {
    fn new(table: Table, predicate: Option<Expression>) -> Filter {
        Filter { table, predicate, typed: None }
    }

    /// Returns the filter that matches every row of the table.
    pub fn all(table: Table) -> Filter {
        Filter::new(table, None)
    }

    /// Parses a filter against a table's columns. An empty text matches all rows.
    ///
    /// # Errors
    /// If the text is invalid. The error has the position of the mistake and, if possible, a suggestion.
    pub fn parse(table: Table, text: &str) -> Result<Filter, FilterError> {
        let filter = Filter::new(table, parse::parse(table, text)?);
        let extractions = extract::all(&filter);
        Ok(extract::applied(filter, &extractions))
    }

    /// Returns a filter for the rows whose column (`type`, `token`, `fields.user`) has this value, taken literally.
    ///
    /// # Errors
    /// If the table has no such column, or the value does not have the column's type.
    pub fn equal(table: Table, column: &str, value: &str) -> Result<Filter, FilterError> {
        Filter::parse(table, &term(column, Operator::Equal, value))
    }

    /// Returns a filter for the rows whose payload contains this text, taken literally. In a table without payloads,
    /// the name is searched.
    ///
    /// # Errors
    /// If the table has no text to search.
    pub fn containing(table: Table, text: &str) -> Result<Filter, FilterError> {
        Ok(Filter::new(table, Some(parse::containing(table, text)?)))
    }

    /// Returns a filter for the rows that match both filters, which must be for the same table.
    #[must_use]
    pub fn and(self, other: Filter) -> Filter {
        let both = match (self.predicate, other.predicate) {
            (Some(Expression::And(mut parts)), Some(more)) => {
                parts.push(more);
                Some(Expression::And(parts))
            }
            (Some(one), Some(two)) => Some(Expression::And(vec![one, two])),
            (one, two) => one.or(two),
        };
        Filter::new(self.table, both)
    }

    /// Splits the filter at its top-level `and`s. The web UI shows the parts as removable items.
    pub fn parts(&self) -> Vec<Filter> {
        let part = |predicate: &Expression| Filter::new(self.table, Some(predicate.clone()));
        match &self.predicate {
            None => Vec::new(),
            Some(Expression::And(parts)) => parts.iter().map(part).collect(),
            Some(one) => vec![part(one)],
        }
    }

    /// Returns the filter's column, operator and value, if it is a single comparison.
    pub fn as_comparison(&self) -> Option<Comparison> {
        text::comparison(self.predicate.as_ref()?)
    }

    /// Returns the byte ranges in a column's text that the filter's searches match, for highlighting. The ranges are
    /// sorted, and a range that overlaps an earlier one is left out.
    pub fn found_in(&self, column: &str, text: &str) -> Vec<Range<usize>> {
        let mut found = Vec::new();
        if let Some(predicate) = &self.predicate {
            predicate.searches(column, &mut |test| evaluate::places(test, text, &mut found));
        }
        found.sort_unstable_by_key(|place: &Range<usize>| (place.start, place.end));
        let mut end = 0;
        found.retain(|place| {
            let is_apart = place.start >= end && !place.is_empty();
            end = if is_apart { place.end } else { end };
            is_apart
        });
        found
    }

    /// Returns the table whose rows the filter selects.
    pub fn table(&self) -> Table {
        self.table
    }

    /// Returns whether the filter is empty, and so matches all rows.
    pub fn is_all(&self) -> bool {
        self.predicate.is_none()
    }

    /// Returns the condition for an SQL `where`, which is `true` for an empty filter. Put the condition in parentheses
    /// before combining it with `not`, `and` or `or`.
    pub fn to_sql(&self) -> String {
        self.predicate.as_ref().map_or_else(|| "true".to_owned(), |predicate| sql::stated(predicate, true))
    }

    /// Returns whether each row matches. `services` says how a row's service is found.
    ///
    /// # Errors
    /// If the rows are from another table.
    pub fn select(&self, batch: &RecordBatch, services: &service::Rules) -> Result<BooleanArray, ArrowError> {
        match &self.predicate {
            None => Ok(vec![true; batch.num_rows()].into()),
            Some(predicate) => evaluate::select(predicate, batch, services),
        }
    }

    /// Returns the rows that match.
    ///
    /// # Errors
    /// If the rows are from another table.
    pub fn apply(&self, batch: &RecordBatch) -> Result<RecordBatch, ArrowError> {
        match self.predicate {
            None => Ok(batch.clone()),
            Some(_) => filter_record_batch(batch, &self.select(batch, service::rules())?),
        }
    }
}

/// Prints the filter with explicit `and`s, and parentheses and quotes as needed. The text parses to an equivalent
/// filter.
impl fmt::Display for Filter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.predicate {
            None => Ok(()),
            Some(predicate) => f.write_str(&text::written(predicate)),
        }
    }
}
