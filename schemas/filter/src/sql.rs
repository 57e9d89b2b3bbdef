//! Translates a filter into an SQL `where` condition, with every value as a literal.
//!
//! In SQL, a comparison with a missing value is null, and so is its negation. In a filter, the comparison is false and
//! its negation is true. Negations are therefore pushed down to the terms, which add `is null` if a value may be
//! missing:
//!
//! ```text
//! not (pid=1 or fields.a=b)    pid != 1 and (fields['a'] is null or fields['a'] != 'b')
//! ```
use super::column::{Column, ColumnType, EXCEPTION, EXCEPTION_ID, PATTERN, SERVICE};
use super::expression::{Expression, Literal, Order, Test};
use super::{extraction, long_integer};
use metlog_model::sql;
use metlog_model::time::rfc3339;

/// A chain of `and` or `or` with more terms than this is split into two halves in parentheses. In a plain chain, each
/// term adds a level to the SQL syntax tree, and a deep tree needs deep recursion.
const CHAIN_MAX: usize = 8;

/// Writes an expression as SQL, negated unless `is_wanted`.
pub(super) fn stated(expression: &Expression, is_wanted: bool) -> String {
    match expression {
        Expression::Not(inner) => stated(inner, !is_wanted),
        Expression::Is(column, test)
            if column.is_derived && column.name == SERVICE && column.kind == ColumnType::Text =>
        {
            of_service(column, test, is_wanted)
        }
        Expression::Is(column, test) if is_wanted => term(column, test),
        Expression::Is(column, test) => negated(column, test),
        Expression::Extract(_) => is_wanted.to_string(),
        Expression::Anywhere(search) => search.sql(is_wanted),
        Expression::Named { map, test } => format!("{}{}", if is_wanted { "" } else { "not " }, test.sql(map)),
        Expression::Shorthand { meaning, .. } => stated(meaning, is_wanted),
        Expression::And(parts) => joined(parts, is_wanted, if is_wanted { " and " } else { " or " }),
        Expression::Or(parts) => joined(parts, is_wanted, if is_wanted { " or " } else { " and " }),
    }
}

/// Writes a test of a message's service, which is the field `service.name` if that is set, and otherwise comes from the
/// logger.
///
/// The field and the logger are tested separately. The search index and the columns' dictionaries can rule out rows for
/// a test of one column, but not for a function of two.
fn of_service(column: &Column, test: &Test, is_wanted: bool) -> String {
    let field = format!("coalesce(fields[{}], '')", sql::string(crate::service::FIELD));
    let [of_field, of_logger] = [field.as_str(), "service_of(logger, '')"].map(|value| {
        let value = Column { name: value.to_owned(), is_derived: false, ..column.clone() };
        if is_wanted { term(&value, test) } else { negated(&value, test) }
    });
    format!("(({field} != '' and {of_field}) or ({field} = '' and {of_logger}))")
}

fn joined(parts: &[Expression], is_wanted: bool, with: &str) -> String {
    let in_parentheses = |text: String| format!("({text})");
    if let [one] = parts {
        return stated(one, is_wanted);
    }
    if parts.len() > CHAIN_MAX {
        let (left, right) = parts.split_at(parts.len() / 2);
        return [left, right].map(|half| in_parentheses(joined(half, is_wanted, with))).join(with);
    }
    let part = |part: &Expression| match part {
        Expression::Is(..) | Expression::Named { .. } => stated(part, is_wanted),
        Expression::Not(inner) if matches!(**inner, Expression::Is(..)) => stated(part, is_wanted),
        _ => in_parentheses(stated(part, is_wanted)),
    };
    parts.iter().map(part).collect::<Vec<_>>().join(with)
}

fn term(column: &Column, test: &Test) -> String {
    let value = value(column);
    match test {
        Test::Equal(literal) if column.kind == ColumnType::List => format!("array_has({value}, {})", written(literal)),
        Test::Equal(literal) => format!("{value} = {}", written(literal)),
        Test::Order(order, literal) => ordered(column, *order, literal),
        Test::Matches(pattern) if column.kind == ColumnType::List => {
            format!("array_regexp_like({value}, {})", sql::string(pattern.as_str()))
        }
        Test::Matches(pattern) => format!("{value} ~ {}", sql::string(pattern.as_str())),
        Test::Contains(part) => format!("contains({value}, {})", sql::string(part)),
    }
}

fn negated(column: &Column, test: &Test) -> String {
    let value = value(column);
    let or_null = |tested: &str, text: String| match column.is_nullable || column.key.is_some() {
        true => format!("({tested} is null or {text})"),
        false => text,
    };
    match test {
        Test::Equal(_) | Test::Matches(_) if column.kind == ColumnType::List => {
            or_null(&value, format!("not {}", term(column, test)))
        }
        Test::Contains(_) => or_null(&value, format!("not {}", term(column, test))),
        Test::Equal(literal) => or_null(&value, format!("{value} != {}", written(literal))),
        Test::Matches(pattern) => or_null(&value, format!("{value} !~ {}", sql::string(pattern.as_str()))),
        Test::Order(order, literal) => or_null(&number(column), ordered(column, order.negated(), literal)),
    }
}

fn ordered(column: &Column, order: Order, bound: &Literal) -> String {
    match bound {
        Literal::Long(bound) => long_integer::condition(&value(column), order, *bound),
        _ => format!("{} {} {}", number(column), order.operator(), written(bound)),
    }
}

fn value(column: &Column) -> String {
    match &column.key {
        Some(key) => extraction::sql(&column.extractions, format!("{}[{}]", column.name, sql::string(key))),
        None if column.name == EXCEPTION => "exception_of(payload, fields)".to_owned(),
        None if column.name == EXCEPTION_ID => {
            "coalesce(json_get_str(exception_group(payload, fields), 'id'), '')".to_owned()
        }
        None if column.is_derived => "services_of(name, tags)".to_owned(),
        None if column.name == PATTERN => "log_pattern(payload)".to_owned(),
        None => column.name.clone(),
    }
}

/// Returns the SQL for the left side of `<`, `<=`, `>` or `>=`. A map's value is cast to a number, or to null if it is
/// not one.
fn number(column: &Column) -> String {
    match column.kind {
        ColumnType::Map => format!("try_cast({} as double)", value(column)),
        _ => value(column),
    }
}

fn written(literal: &Literal) -> String {
    match literal {
        Literal::Text(value) => sql::string(value),
        Literal::Whole(number) => number.to_string(),
        Literal::Long(number) => number.to_string(),
        // `Debug` prints a decimal point or an exponent, so SQL does not read the number as an integer.
        Literal::Number(number) => format!("{number:?}"),
        Literal::Time(time) => sql::string(&rfc3339(*time)),
        Literal::Boolean(boolean) => boolean.to_string(),
    }
}
