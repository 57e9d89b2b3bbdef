//! Expands a term that names a rotated log file, such as `logger=app.log.1`.
//!
//! The lines of `app.log.1` have the logger `app.log` if that log lay beside the file. Comparing the logger alone would
//! miss these rows. The term therefore also selects the rows of `app.log` whose file path ends in `/app.log.1`.
use super::column::{self, Column};
use super::expression::{Expression, Literal, Test};
use super::operator::Operator;
use metlog_model::rotation::{PATH_FIELD, logs_of_logger};
use metlog_model::table::Table;
use regex::Regex;
use std::collections::BTreeSet;

const LOGGER: &str = "logger";

/// Writes the term for the messages that have exactly this logger, without those of a rotated file of that name.
pub fn exact_logger_term(name: &str) -> String {
    match logs_of_logger(name).is_empty() {
        true => crate::term(LOGGER, Operator::Equal, name),
        false => crate::term(LOGGER, Operator::Matches, &format!("^{}$", regex::escape(name))),
    }
}

/// Returns the expanded term, or `None` unless the test compares a message's logger with a name that a rotated file
/// could have.
pub(super) fn term(table: Table, column: &Column, test: &Test) -> Option<Expression> {
    let (Table::Messages, LOGGER, Test::Equal(Literal::Text(name))) = (table, column.name.as_str(), test) else {
        return None;
    };
    let logs = BTreeSet::from_iter(logs_of_logger(name));
    if logs.is_empty() {
        return None;
    }
    let has_logger = |logger: &String| Expression::Is(column.clone(), Test::Equal(Literal::Text(logger.clone())));
    let fields = column::find(table, "fields")?;
    let ends_with_name = Test::Matches(Regex::new(&format!("/{}$", regex::escape(name))).ok()?);
    let has_path = |key: String| Expression::Is(Column { key: Some(key), ..fields.clone() }, ends_with_name.clone());
    // The first part tests only the logger, so that a scan can still skip the rows of other loggers.
    let meaning = Expression::And(vec![
        Expression::Or(logs.iter().chain([name]).map(has_logger).collect()),
        // If the log line already had a path field, the file's path is stored under the same key with `#2`.
        Expression::Or(vec![has_logger(name), has_path(PATH_FIELD.to_owned()), has_path(format!("{PATH_FIELD}#2"))]),
    ]);
    let meaning = Box::new(meaning);
    Some(Expression::Shorthand { column: LOGGER.to_owned(), operator: Operator::Equal, value: name.clone(), meaning })
}
