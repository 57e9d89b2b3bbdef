//! Translates predicates into the filter language, in which searches such as `logger=shop declined` are written.
//!
//! A query sends these filters to the other listeners when it asks them for the rows that they have not stored yet.
//! Every release understands this language.
//!
//! A translation may match more rows than the predicate, but never fewer. For example, `payload like 'a%refused%'`
//! becomes a search for `refused` in the payload.
use super::pattern::Element;
use super::{Op, Predicate, Subject, as_text};
use crate::filter::{self, term};
use datafusion::common::ScalarValue;
use datafusion::logical_expr::Operator;
use metlog_model::rotation::logs_of_logger;
use metlog_model::table::Table;
use metlog_model::time::{TIMESTAMP_END, TIMESTAMP_MIN, rfc3339};

/// The map column that holds a message's fields.
const FIELDS: &str = "fields";
/// The most filters that are sent with one scan.
const FILTERS_MAX: usize = 8;

/// Returns a filter for each predicate that the language can express, within the limits on length and number.
pub(crate) fn filters<'p>(table: Table, predicates: impl Iterator<Item = &'p Predicate>) -> Vec<String> {
    let names = Names(filter::names(table));
    let texts = predicates.filter_map(|predicate| names.translate(predicate));
    texts.filter(|text| text.len() <= filter::FILTER_BYTES_MAX).take(FILTERS_MAX).collect()
}

/// The names that filters may use for a table, from [`filter::names`].
struct Names(Vec<String>);

impl Names {
    fn translate(&self, predicate: &Predicate) -> Option<String> {
        match predicate {
            Predicate::And(sides) => match (self.translate(&sides[0]), self.translate(&sides[1])) {
                (Some(left), Some(right)) => Some(format!("( {left} ) and ( {right} )")),
                (left, right) => left.or(right),
            },
            Predicate::Or(sides) => Some(format!("{} or {}", self.translate(&sides[0])?, self.translate(&sides[1])?)),
            Predicate::Test(subject, op) => self.test(subject, op),
            Predicate::Not(_) | Predicate::IsTrue(_) | Predicate::Unknown => None,
        }
    }

    fn test(&self, subject: &Subject, op: &Op) -> Option<String> {
        match op {
            Op::Compare(operator, constant) => self.compare(subject, *operator, constant),
            Op::In(constants) if !constants.is_empty() => {
                let terms = constants.iter().map(|constant| self.compare(subject, Operator::Eq, constant));
                Some(terms.collect::<Option<Vec<_>>>()?.join(" or "))
            }
            Op::Regex { pattern, ignores_case: false } => {
                let name = if pattern.starts_with("(?i)") { self.searched(subject) } else { self.value(subject) };
                Some(term(&name?, "~", pattern))
            }
            Op::Like { parts, ignores_case, has_escapes: false } => {
                let longest =
                    parts.iter().filter_map(Element::literal).max_by_key(|part| part.len()).unwrap_or_default();
                let flags = if *ignores_case { "(?i)" } else { "" };
                Some(term(&self.searched(subject)?, "~", &format!("{flags}{}", regex::escape(longest))))
            }
            Op::Contains(part) => Some(term(&self.value(subject)?, "~", &regex::escape(part))),
            Op::HasItem(item) => Some(term(self.item(subject)?, "=", item)),
            _ => None,
        }
    }

    fn compare(&self, subject: &Subject, operator: Operator, constant: &ScalarValue) -> Option<String> {
        let constant = match constant {
            ScalarValue::TimestampMicrosecond(Some(time), _) if (TIMESTAMP_MIN..TIMESTAMP_END).contains(time) => {
                rfc3339(*time)
            }
            number if number.data_type().is_integer() && !number.is_null() => number.to_string(),
            // The filter language orders map values as numbers but SQL orders them as text, so translate only `=` and
            // `!=`.
            _ => as_text(constant).filter(|_| matches!(operator, Operator::Eq | Operator::NotEq))?.to_owned(),
        };
        let name = self.value(subject)?;
        // In the filter language, `logger!=app.log.1` also excludes rows of the logger `app.log` that were read from
        // the rotated file `app.log.1`. The filter would match fewer rows than the SQL does, so such a comparison is
        // not translated.
        let excludes_more = name == "logger" && operator == Operator::NotEq && !logs_of_logger(&constant).is_empty();
        (!excludes_more).then(|| term(&name, &operator.to_string(), &constant))
    }

    fn has(&self, name: &str) -> bool {
        self.0.iter().any(|known| known == name)
    }

    /// Returns the filter language's name for a column or a map entry.
    fn value(&self, subject: &Subject) -> Option<String> {
        match subject {
            Subject::Column(column) => self.has(column).then(|| column.clone()),
            Subject::Entry { map, key } => self.has(&format!("{map}.<key>")).then(|| format!("{map}.{key}")),
            _ => None,
        }
    }

    /// Like `value`, but for a search that may ignore case. If the subject is a message's exception, such a search uses
    /// the name `text`, under which the filter language also searches the exception.
    fn searched(&self, subject: &Subject) -> Option<String> {
        match subject {
            Subject::ExceptionText { map } if map == FIELDS => Some("text".to_owned()),
            _ => self.value(subject),
        }
    }

    /// Returns the name that matches any item of a list, such as `tag` for `tags`.
    fn item<'s>(&self, list: &'s Subject) -> Option<&'s str> {
        match list {
            Subject::MapValues { map } if map == FIELDS => Some("any_field"),
            Subject::Column(column) => column.strip_suffix('s').filter(|item| self.has(item)),
            _ => None,
        }
    }
}
