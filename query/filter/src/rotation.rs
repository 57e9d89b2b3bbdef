//! Gives `logger=app.log.1` its meaning. The rows of a rotation have their log's name as their logger, so the term also
//! selects the rows of `app.log` whose file is `app.log.1`.
use super::column::{self, Column};
use super::expression::{Expression, Literal, Test};
use metlog_model::rotation::{PATH_FIELD, logs_of_logger};
use metlog_model::table::Table;
use regex::Regex;
use std::collections::BTreeSet;

pub(super) const LOGGER: &str = "logger";

/// The term, if it compares a message's logger with a name that a rotation could have.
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
    // The first part is about the logger alone, so that a scan can still skip the rows of other loggers.
    let meaning = Expression::And(vec![
        Expression::Or(logs.iter().chain([name]).map(has_logger).collect()),
        // If a line has a path of its own, that of its file is the second one.
        Expression::Or(vec![has_logger(name), has_path(PATH_FIELD.to_owned()), has_path(format!("{PATH_FIELD}#2"))]),
    ]);
    Some(Expression::Rotation { name: name.clone(), meaning: Box::new(meaning) })
}
