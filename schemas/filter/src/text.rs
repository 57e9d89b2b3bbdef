//! Prints filters in their own language: for terms added by a click in the web UI, and for display.
use super::anywhere::{ANY_FIELD, ANYWHERE, Kind, TEXT};
use super::column::{Column, EXCEPTION, EXCEPTION_ID};
use super::expression::{Expression, Literal, Test};
use super::extraction::EXTRACT;
use super::long_integer;
use super::operator::Operator;
use metlog_model::time::rfc3339;

/// Returns a value in filter syntax, quoted if necessary.
pub fn quoted(value: &str) -> String {
    let is_plain = |c: char| c.is_alphanumeric() || "_-.:/@%+,".contains(c);
    let is_keyword = ["and", "or", "not"].iter().any(|keyword| value.eq_ignore_ascii_case(keyword));
    if !value.is_empty() && value.chars().all(is_plain) && !is_keyword { value.to_owned() } else { in_quotes(value) }
}

pub(super) fn in_quotes(value: &str) -> String {
    let mut text = String::from("\"");
    let mut letters = value.chars().peekable();
    while let Some(c) = letters.next() {
        match c {
            '"' => text.push_str("\\\""),
            // A backslash before a quote would be read as an escape, so write the backslash outside the quotes.
            '\\' if matches!(letters.peek(), None | Some('"')) => text.push_str("\"\\\""),
            c => text.push(c),
        }
    }
    text.push('"');
    text
}

/// Writes one term with the necessary quotes, as in `term("fields.user id", Operator::Equal, "25")`. `column` is a column's name,
/// the singular of a list's name, or a map with a key.
pub fn term(column: &str, operator: Operator, value: &str) -> String {
    let column = match column.split_once('.') {
        // Without quotes, a search box could take the colon for the end of the key.
        Some((map, key)) if key.contains(':') => format!("{map}.{}", in_quotes(key)),
        Some((map, key)) => format!("{map}.{}", quoted(key)),
        None => column.to_owned(),
    };
    format!("{column}{operator}{}", quoted(value))
}

pub(super) fn written(expression: &Expression) -> String {
    let part = |part: &Expression| match part {
        Expression::And(_) | Expression::Or(_) => format!("({})", written(part)),
        _ => written(part),
    };
    let joined = |parts: &[Expression], with: &str| parts.iter().map(part).collect::<Vec<_>>().join(with);

    if let Some(Comparison { column, operator, value }) = comparison(expression) {
        return term(&column, operator, &value);
    }
    match expression {
        Expression::And(parts) => joined(parts, " and "),
        Expression::Or(parts) => joined(parts, " or "),
        Expression::Not(inner) => format!("not {}", part(inner)),
        Expression::Extract(extraction) => term(EXTRACT, Operator::Equal, &extraction.template),
        Expression::Anywhere(search) => match search.kind {
            Kind::Matches(_) if !search.has_text() => term(ANY_FIELD, Operator::Matches, &search.value),
            Kind::Contains(_) if search.has_fields() => term(ANYWHERE, Operator::Equal, &search.value),
            Kind::Matches(_) if search.has_fields() => term(ANYWHERE, Operator::Matches, &search.value),
            Kind::Contains(_) => term(TEXT, Operator::Equal, &search.value),
            Kind::Matches(_) => term(TEXT, Operator::Matches, &search.value),
            Kind::Field => term(ANY_FIELD, Operator::Equal, &search.value),
        },
        Expression::Is(column, Test::Contains(text)) => searched(column, text),
        Expression::Is(..) | Expression::Shorthand { .. } => unreachable!("these are comparisons"),
        Expression::Named { .. } => unreachable!("this is only the meaning of a shorthand"),
    }
}

/// A term that compares one column with a value, such as `service=shop`.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Comparison {
    /// The column as a filter names it, such as `fields.user`.
    pub column: String,
    /// How the column is compared.
    pub operator: Operator,
    /// The value, without quotes.
    pub value: String,
}

pub(super) fn comparison(expression: &Expression) -> Option<Comparison> {
    let (column, operator, value) = match expression {
        Expression::Is(column, Test::Equal(literal)) => (name(column), Operator::Equal, value(literal)),
        Expression::Is(column, Test::Order(order, literal)) => (name(column), order.operator(), value(literal)),
        Expression::Is(column, Test::Matches(pattern)) => (name(column), Operator::Matches, pattern.to_string()),
        Expression::Shorthand { column, operator, value, .. } => (column.clone(), *operator, value.clone()),
        Expression::Not(inner) => {
            // `not a<1` also selects the rows that lack `a`, so it is not `a>=1`.
            let inner = comparison(inner).filter(|it| matches!(it.operator, Operator::Equal | Operator::Matches))?;
            (inner.column, inner.operator.negated(), inner.value)
        }
        _ => return None,
    };
    Some(Comparison { column, operator, value })
}

/// Writes a search for plain text. Text that contains an operator could be parsed as a comparison, so it is written as
/// an escaped regular expression instead.
fn searched(column: &Column, text: &str) -> String {
    match text.contains(['=', '~', '<', '>']) {
        true => term(&column.name, Operator::Matches, &regex::escape(text)),
        false => quoted(text),
    }
}

fn name(column: &Column) -> String {
    match &column.key {
        Some(key) => format!("{}.{key}", column.name),
        None if column.name == EXCEPTION_ID => EXCEPTION.to_owned(),
        None => column.name.clone(),
    }
}

fn value(literal: &Literal) -> String {
    match literal {
        Literal::Text(text) => text.clone(),
        Literal::Whole(number) => number.to_string(),
        Literal::Number(number) => number_text(*number),
        Literal::Long(number) => number.to_string(),
        Literal::Time(time) => rfc3339(*time),
        Literal::Boolean(boolean) => boolean.to_string(),
    }
}

/// Prints a double. A large one gets an exponent, because plain digits would be parsed as an exact integer.
fn number_text(number: f64) -> String {
    let digits = number.to_string();
    if long_integer::parse(&digits).is_some() { format!("{number:e}") } else { digits }
}
