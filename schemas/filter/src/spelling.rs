//! Finds the names in a filter that may be misspelt, such as `purchse` in `type=purchse` among rows of the type
//! `purchase`. A name in double quotes is taken to be meant as it is.
use crate::column::{Column, ColumnType, SERVICE};
use crate::evaluate::{derived, stored, texts};
use crate::expression::{Expression, Literal, Test};
use crate::text::in_quotes;
use crate::{Filter, service};
use arrow::array::RecordBatch;
use arrow::error::ArrowError;
use std::collections::HashSet;
use std::sync::Arc;

/// The columns that have few values, all of them chosen by people.
const COLUMNS: [&str; 5] = ["type", "logger", SERVICE, "name", "job"];
/// Shorter names are too often one letter apart.
const LETTERS_MIN: usize = 4;

/// A name that a filter compares a column with.
#[derive(Debug, Clone)]
pub struct Name {
    column: Column,
    value: String,
    /// The filter for the rows that have this name.
    pub term: Filter,
    /// True if the filter selects the rows that do not have it.
    pub is_negated: bool,
}

/// Returns the names without quotes in a filter that was parsed from `text`.
pub fn names(filter: &Filter, text: &str) -> Vec<Name> {
    let mut names = Vec::new();
    let mut pending = Vec::from_iter(filter.predicate.iter().map(|root| (root, false)));
    while let Some((node, is_negated)) = pending.pop() {
        match node {
            Expression::And(parts) | Expression::Or(parts) => pending.extend(parts.iter().map(|it| (it, is_negated))),
            Expression::Not(inner) => pending.push((&**inner, !is_negated)),
            Expression::Is(column, Test::Equal(Literal::Text(value)))
                if column.kind == ColumnType::Text
                    && COLUMNS.contains(&column.name.as_str())
                    && !text.contains(&in_quotes(value)) =>
            {
                let term = Filter::new(filter.table, Some(node.clone()));
                names.push(Name { column: column.clone(), value: value.clone(), term, is_negated });
            }
            _ => (),
        }
    }
    names
}

impl Name {
    /// Returns another name that this one may be a misspelling of, from the rows whose index `is_wanted`.
    ///
    /// # Errors
    /// If the rows are from another table.
    pub fn similar(&self, rows: &RecordBatch, is_wanted: impl Fn(usize) -> bool) -> Result<Option<String>, ArrowError> {
        let column = &self.column;
        let values = match column.is_derived {
            true => derived(column, rows, service::rules())?,
            false => Arc::clone(stored(rows, &column.name)?),
        };

        let mut seen = HashSet::new();
        let wanted = texts(column, &values)?.iter().enumerate().filter(|(row, _)| is_wanted(*row));
        let mut others = wanted.filter_map(|(_, value)| value).filter(|value| seen.insert(*value));
        Ok(others.find(|other| is_similar(&self.value, other)).map(str::to_owned))
    }

    /// Returns the name in the quotes that say that it is meant.
    pub fn quoted(&self) -> String {
        in_quotes(&self.value)
    }
}

/// True if two names differ, but only in case, punctuation and one letter. `web1` and `web2` are two names.
fn is_similar(one: &str, other: &str) -> bool {
    let [first, second] = [one, other].map(|name| name.to_lowercase().replace(|c: char| !c.is_alphanumeric(), ""));
    let [first_digits, second_digits] = [one, other].map(|name| name.replace(|c: char| !c.is_ascii_digit(), ""));
    let edits_max = usize::from(first.chars().count().max(second.chars().count()) >= LETTERS_MIN);
    one != other && first_digits == second_digits && strsim::osa_distance(&first, &second) <= edits_max
}
