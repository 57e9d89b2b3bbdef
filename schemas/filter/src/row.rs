//! Evaluates a filter on a single message, before the message is stored. The result is the same as SQL would give for
//! the stored row.
use crate::anywhere::Kind;
use crate::column::{Column, ColumnType, EXCEPTION, EXCEPTION_ID, PATTERN, SERVICE};
use crate::expression::{Expression, FieldTest, Literal, Test};
use crate::extraction::{self, Extraction};
use crate::{Filter, exception, field_values, long_integer, service};
use arrow::compute::kernels::cast_utils::Parser;
use arrow::datatypes::Float64Type;
use metlog_model::rows::MessageRows;
use metlog_model::table::Table;
use metlog_model::wire::{Message, Severity};
use metlog_search::fields::{SEPARATOR, is_exception_key};
use metlog_search::pattern;
use regex::Regex;
use std::borrow::Cow;

/// A field's key and value.
pub type Pair<'a> = (&'a str, &'a str);

/// A message that borrows its strings. Each undocumented field holds the column of the same name.
#[derive(Debug, Clone, Default)]
#[allow(missing_docs)]
pub struct Row<'a> {
    pub timestamp: i64,
    pub received_at: i64,
    pub r#type: &'a str,
    pub logger: &'a str,
    pub severity: Severity,
    pub hostname: &'a str,
    pub pid: i64,
    pub tokens: Vec<&'a str>,
    pub payload: &'a str,
    pub env_version: &'a str,
    /// The message's own fields, which come first in the `fields` column. A key may be repeated.
    pub own: Vec<Pair<'a>>,
    /// The fields that many messages from one sender have in common. They are held only once. These follow `own`.
    pub shared: Cow<'a, [Pair<'a>]>,
    /// The input's constant fields. These come last, and each applies only if `own` and `shared` lack the key.
    pub constants: &'a [(String, String)],
}

impl<'a> Row<'a> {
    /// Borrows a message as a row without shared or constant fields.
    pub fn from_message(message: &'a Message) -> Row<'a> {
        Row {
            timestamp: message.timestamp,
            r#type: &message.r#type,
            logger: &message.logger,
            severity: message.severity,
            hostname: &message.hostname,
            pid: message.pid,
            tokens: message.tokens.iter().map(String::as_str).collect(),
            payload: &message.payload,
            env_version: &message.env_version,
            own: message.fields.iter().map(|(key, value)| (key.as_str(), value.as_str())).collect(),
            ..Row::default()
        }
    }

    /// Copies the row into an owned message, leaving out the constant fields.
    pub fn to_message(&self) -> Message {
        let fields = self.own.iter().chain(self.shared.iter());
        Message {
            timestamp: self.timestamp,
            r#type: self.r#type.to_owned(),
            logger: self.logger.to_owned(),
            severity: self.severity,
            hostname: self.hostname.to_owned(),
            pid: self.pid,
            tokens: self.tokens.iter().map(|token| (*token).to_owned()).collect(),
            payload: self.payload.to_owned(),
            fields: fields.map(|&(key, value)| (key.to_owned(), value.to_owned())).collect(),
            env_version: self.env_version.to_owned(),
        }
    }

    /// The value of the first field with this key.
    #[inline]
    pub fn field(&self, key: &str) -> Option<&'a str> {
        let find = |fields: &[Pair<'a>]| fields.iter().find(|(known, _)| *known == key).map(|(_, value)| *value);
        let constant = || self.constants.iter().find(|(known, _)| known == key).map(|(_, value)| value.as_str());
        find(&self.own).or_else(|| find(&self.shared)).or_else(constant)
    }

    /// Returns all fields, in the order of the stored `fields` column.
    pub fn fields(&self) -> impl Iterator<Item = Pair<'a>> + Clone {
        let sent = self.own.iter().chain(self.shared.iter()).copied();
        let has = sent.clone();
        let constants = self.constants.iter().map(|(key, value)| (key.as_str(), value.as_str()));
        sent.chain(constants.filter(move |(key, _)| has.clone().all(|(known, _)| known != *key)))
    }

    /// Looks up a key such as `tag#2`. That is the stored name of the second field called `tag`. The numbers are
    /// assigned by the code that builds rows for storage, so this function builds such a row.
    #[cold]
    fn numbered_field(&self, key: &str) -> Option<&'a str> {
        let mut rows = MessageRows::default();
        let mut row = rows.begin();
        self.fields().for_each(|(key, value)| row.field(key, value));
        let at = row.to_message(0).fields.iter().position(|(known, _)| known == key)?;
        self.fields().nth(at).map(|(_, value)| value)
    }
}

/// A filter compiled for single messages, with the columns resolved and the cheapest terms first.
#[derive(Debug, Clone)]
pub struct RowFilter(Node);

#[derive(Debug, Clone)]
enum Node {
    And(Vec<Node>),
    Or(Vec<Node>),
    Not(Box<Node>),
    /// A test of a numeric column, with the function that reads the column.
    Number(fn(&Row<'_>) -> i64, Test),
    /// Like `Number`, for a text column.
    Text(for<'a> fn(&Row<'a>) -> &'a str, Test),
    Field(String, Test),
    Named(FieldTest),
    /// A test of a repeated field, by a key such as `tag#2`.
    NumberedField(String, Test),
    /// A test of a field that the filter extracts from the payload.
    Extracted(Vec<Extraction>, Test),
    Token(Test),
    /// A test of the payload's pattern.
    Pattern(Test),
    Exception(Test),
    ExceptionId(Test),
    /// A `text` term, which searches the payload and the fields that describe an exception.
    AnyText(Regex),
    /// A search in the fields that are no labels.
    InFields(Regex),
    /// An `any_field` term: some field has this value.
    AnyField(String),
}

impl RowFilter {
    /// Compiles a filter. Returns `None` if the filter is for a table other than `messages`.
    pub fn new(filter: &Filter) -> Option<RowFilter> {
        let root = filter.predicate.as_ref().map_or(Some(Node::And(Vec::new())), Node::compile)?;
        (filter.table == Table::Messages).then_some(RowFilter(root))
    }

    /// True if the filter selects the message.
    #[inline]
    pub fn matches(&self, row: &Row<'_>) -> bool {
        self.0.matches(row)
    }
}

impl Node {
    fn compile(expression: &Expression) -> Option<Node> {
        let sorted = |parts: &[Expression]| {
            let mut nodes = parts.iter().map(Node::compile).collect::<Option<Vec<_>>>()?;
            nodes.sort_by_key(Node::cost);
            Some(nodes)
        };
        Some(match expression {
            Expression::And(parts) => Node::And(sorted(parts)?),
            Expression::Or(parts) => Node::Or(sorted(parts)?),
            Expression::Not(inner) => Node::Not(Box::new(Node::compile(inner)?)),
            Expression::Is(column, test) => Node::of_column(column, test.clone())?,
            Expression::Extract(_) => Node::And(Vec::new()),
            Expression::Named { test, .. } => Node::Named(test.clone()),
            Expression::Shorthand { meaning, .. } => Node::compile(meaning)?,
            Expression::Anywhere(search) => match &search.kind {
                Kind::Contains(pattern) | Kind::Matches(pattern) if search.has_fields() => {
                    let in_payload = Node::Text(|row| row.payload, Test::Matches(pattern.clone()));
                    let in_payload = search.has_text().then_some(in_payload);
                    Node::Or(in_payload.into_iter().chain([Node::InFields(pattern.clone())]).collect())
                }
                Kind::Contains(pattern) | Kind::Matches(pattern) => Node::AnyText(pattern.clone()),
                Kind::Field => Node::AnyField(search.value.clone()),
            },
        })
    }

    fn of_column(column: &Column, test: Test) -> Option<Node> {
        Some(match (column.name.as_str(), &column.key) {
            _ if !column.extractions.is_empty() => Node::Extracted(column.extractions.clone(), test),
            (_, Some(key)) if key.contains('#') => Node::NumberedField(key.clone(), test),
            (_, Some(key)) => Node::Field(key.clone(), test),
            _ if column.kind == ColumnType::List => Node::Token(test),
            ("timestamp", _) => Node::Number(|row| row.timestamp, test),
            ("received_at", _) => Node::Number(|row| row.received_at, test),
            ("severity", _) => Node::Number(|row| row.severity.number().into(), test),
            ("pid", _) => Node::Number(|row| row.pid, test),
            ("type", _) => Node::Text(|row| row.r#type, test),
            ("logger", _) => Node::Text(|row| row.logger, test),
            ("hostname", _) => Node::Text(|row| row.hostname, test),
            ("payload", _) => Node::Text(|row| row.payload, test),
            ("env_version", _) => Node::Text(|row| row.env_version, test),
            (SERVICE, _) => Node::Text(|row| service::rules().of_message(row.logger, row.field(service::FIELD)), test),
            (PATTERN, _) => Node::Pattern(test),
            (EXCEPTION, _) => Node::Exception(test),
            (EXCEPTION_ID, _) => Node::ExceptionId(test),
            _ => return None,
        })
    }

    /// Estimates the time to evaluate this node, relative to other nodes.
    fn cost(&self) -> usize {
        let of_test = |test: &Test| if matches!(test, Test::Equal(_) | Test::Order(..)) { 1 } else { 5 };
        match self {
            Node::And(parts) | Node::Or(parts) => parts.iter().map(Node::cost).sum(),
            Node::Not(inner) => inner.cost(),
            Node::Number(_, test) | Node::Text(_, test) => of_test(test),
            Node::Field(_, test) | Node::Token(test) => 1 + of_test(test),
            Node::Named(_) | Node::AnyField(_) | Node::AnyText(_) => 10,
            Node::Extracted(..) => 20,
            Node::InFields(_) => 25,
            Node::NumberedField(..) | Node::Pattern(_) | Node::Exception(_) | Node::ExceptionId(_) => 50,
        }
    }

    fn matches(&self, row: &Row<'_>) -> bool {
        match self {
            Node::And(parts) => parts.iter().all(|part| part.matches(row)),
            Node::Or(parts) => parts.iter().any(|part| part.matches(row)),
            Node::Not(inner) => !inner.matches(row),
            Node::Number(column, test) => test.passes_number(column(row)),
            Node::Text(column, test) => test.passes(column(row)),
            Node::Field(key, test) => row.field(key).is_some_and(|value| test.passes(value)),
            Node::Named(test) => row.fields().any(|(key, value)| test.passes(key, value)),
            Node::NumberedField(key, test) => row.numbered_field(key).is_some_and(|value| test.passes(value)),
            Node::Extracted(extractions, test) => {
                let stored = || row.field(&extractions[0].name).map(Cow::Borrowed);
                extraction::value(extractions, row.payload).or_else(stored).is_some_and(|value| test.passes(&value))
            }
            Node::Token(test) => row.tokens.iter().any(|token| test.passes(token)),
            Node::Pattern(test) => {
                let mut found = String::with_capacity(row.payload.len());
                pattern::write(row.payload, &mut found);
                test.passes(&found)
            }
            Node::Exception(test) => test.passes(&exception::of_message(row.payload, row.fields())),
            Node::ExceptionId(test) => {
                let group = exception::Group::from_message(row.payload, &Vec::from_iter(row.fields()));
                group.is_some_and(|group| test.passes(&group.id))
            }
            Node::AnyText(pattern) => {
                let exceptions = row.fields().filter(|(key, _)| is_exception_key(key.as_bytes()));
                pattern.is_match(row.payload)
                    || pattern.is_match(&Vec::from_iter(exceptions.map(|(_, value)| value)).join(SEPARATOR))
            }
            Node::InFields(pattern) => {
                row.fields().any(|(key, value)| pattern.is_match(value) && !field_values::is_label(key.as_bytes()))
            }
            Node::AnyField(wanted) => row.fields().any(|(_, value)| value == wanted),
        }
    }
}

impl Test {
    #[inline]
    pub(crate) fn passes(&self, text: &str) -> bool {
        match self {
            Test::Equal(Literal::Text(wanted)) => text == wanted,
            Test::Matches(pattern) => pattern.is_match(text),
            Test::Contains(part) => text.contains(part.as_str()),
            // Cast in the same way as SQL.
            Test::Order(_, Literal::Number(_)) => Float64Type::parse(text).is_some_and(|it| self.passes_double(it)),
            Test::Order(order, Literal::Long(bound)) => long_integer::passes(text, *order, *bound),
            Test::Equal(_) | Test::Order(..) => false,
        }
    }

    pub(crate) fn passes_double(&self, number: f64) -> bool {
        // Compare in the same way as SQL. Adding zero turns -0 into 0.
        matches!(self, Test::Order(order, Literal::Number(bound)) if order.allows((number + 0.0).total_cmp(bound)))
    }

    fn passes_number(&self, number: i64) -> bool {
        match self {
            Test::Equal(Literal::Whole(wanted) | Literal::Time(wanted)) => number == *wanted,
            Test::Order(order, Literal::Whole(bound) | Literal::Time(bound)) => order.allows(number.cmp(bound)),
            _ => false,
        }
    }
}
