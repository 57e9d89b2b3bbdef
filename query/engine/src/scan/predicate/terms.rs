//! Derives the terms that a row must contain to satisfy some predicates. A *term* is a map entry, list item or
//! substring, for which indexes and pages can be searched. A *clause* is a list of terms of which the row must contain
//! at least one.
//!
//! For example, `fields['app'] in ('shop', 'cart') and payload like '%refused%'` gives two clauses: one with a term for
//! each of the two entries, and one with a term for the substring. Terms only choose what is read, so a predicate that
//! is not understood simply gives no clause.
use super::pattern::{Element, Needle};
use super::{Op, Predicate, Subject, as_text};
use crate::filter::{self, Comparison, has_case};
use datafusion::common::ScalarValue;
use datafusion::logical_expr::Operator;
use metlog_catalog::search::TEXT;
use metlog_catalog::search::keys::{Keys, TEXT_BYTES_MIN};
use serde::{Deserialize, Serialize};

/// A clause with more terms is dropped, because looking up every term would cost as much as decoding the rows.
const ALTERNATIVES_MAX: usize = 32;
/// The most index keys that are looked up for one substring.
const TEXT_KEYS_MAX: usize = 6;

/// A map entry, list item or substring that a column must contain.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Term {
    pub(crate) column: String,
    /// The wanted value, if the term is a map entry. The map is the column itself, or the attributes of the events or
    /// links in the column.
    pub(crate) map_value: Option<String>,
    pub(crate) lookup: Lookup,
}

/// How the search index finds a term.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Lookup {
    /// A block with the term has all of these keys.
    Keys(Vec<u64>),
    /// A block with the term has a payload with these keys.
    Text(Vec<u64>),
    /// A block with the term has an exception text with these keys.
    Exception(Vec<u64>),
    /// The term's value may be under any name in the map. An index key hashes the name and the value together, so the
    /// keys can be computed only once the names in an object are known.
    AnyKey,
    /// Like `AnyKey`, under the names that this short name stands for.
    Named(String),
    /// A value of the map contains `text`, whose IDs have these keys.
    Inside { text: String, keys: Vec<u64> },
}

/// Alternative terms. A matching row contains at least one of the terms.
pub(crate) type Clause = Vec<Term>;

/// Returns clauses that hold for every row that satisfies all the predicates.
pub(crate) fn clauses(predicates: &[Predicate]) -> Vec<Clause> {
    predicates.iter().flat_map(required).filter(|terms| terms.len() <= ALTERNATIVES_MAX).collect()
}

fn required(predicate: &Predicate) -> Vec<Clause> {
    match predicate {
        Predicate::And(sides) => required(&sides[0]).into_iter().chain(required(&sides[1])).collect(),
        Predicate::Or(sides) => {
            let either = required(&sides[0]).into_iter().zip(required(&sides[1]));
            either.map(|(left, right)| left.into_iter().chain(right).collect()).collect()
        }
        Predicate::Test(subject, Op::In(constants)) => {
            Vec::from_iter(constants.iter().map(|constant| equal(subject, constant)).collect::<Option<Clause>>())
        }
        Predicate::Test(subject, op) => terms(subject, op).into_iter().map(|term| vec![term]).collect(),
        Predicate::Not(_) | Predicate::IsTrue(_) | Predicate::Unknown => Vec::new(),
    }
}

/// Returns terms that every row which passes the test contains.
fn terms(subject: &Subject, op: &Op) -> Vec<Term> {
    match op {
        Op::Compare(Operator::Eq, constant) => Vec::from_iter(equal(subject, constant)),
        Op::Regex { pattern, ignores_case: false } => {
            Needle::of_regex(pattern).map(|it| substrings(subject, &it.text, it.ignores_case)).unwrap_or_default()
        }
        Op::Like { parts, ignores_case, .. } => {
            let literals = parts.iter().filter_map(Element::literal);
            literals.flat_map(|literal| substrings(subject, literal, *ignores_case)).collect()
        }
        Op::Contains(part) => Vec::from_iter(substring(subject, part)),
        Op::HasItem(value) => Vec::from_iter(item(subject, value)),
        Op::AnyFieldMatches(pattern) => Vec::from_iter(inside_value(subject, pattern)),
        Op::FieldMatches(Comparison { column: name, operator: filter::Operator::Equal, value }) => {
            let Subject::Column(map) = subject else { return Vec::new() };
            vec![Term { column: map.clone(), map_value: Some(value.clone()), lookup: Lookup::Named(name.clone()) }]
        }
        _ => Vec::new(),
    }
}

fn equal(subject: &Subject, constant: &ScalarValue) -> Option<Term> {
    let value = as_text(constant)?;
    match subject {
        Subject::Entry { map, key } => Some(entry(map, key, value)),
        _ => substring(subject, value),
    }
}

fn entry(column: &str, key: &str, value: &str) -> Term {
    let keys = vec![Keys::of(column).entry(key, value)];
    Term { column: column.to_owned(), map_value: Some(value.to_owned()), lookup: Lookup::Keys(keys) }
}

fn item(list: &Subject, value: &str) -> Option<Term> {
    match list {
        Subject::MapValues { map } => {
            Some(Term { column: map.clone(), map_value: Some(value.to_owned()), lookup: Lookup::AnyKey })
        }
        Subject::AttributeValues { column, key: Some(key) } => Some(entry(column, key, value)),
        // The payload can be cast to a list, but the index has no list items for the payload.
        Subject::Column(column) if column != TEXT => {
            let lookup = Lookup::Keys(vec![Keys::of(column).item(value)]);
            Some(Term { column: column.clone(), map_value: None, lookup })
        }
        _ => None,
    }
}

fn substring(of: &Subject, part: &str) -> Option<Term> {
    if part.len() < TEXT_BYTES_MIN {
        return None;
    }

    let keys = text_keys(part);
    let (column, lookup) = match of {
        Subject::ExceptionText { map } => (map, Lookup::Exception(keys)),
        Subject::Column(column) if column == TEXT => (column, Lookup::Text(keys)),
        _ => return None,
    };
    Some(Term { column: column.clone(), map_value: None, lookup })
}

/// The index has keys only for the IDs in a text, so a substring without an ID has none.
fn text_keys(part: &str) -> Vec<u64> {
    let mut keys = Vec::new();
    Keys::of(TEXT).ids(part, &mut Vec::new(), |key| keys.push(key));
    let step = keys.len().div_ceil(TEXT_KEYS_MAX).max(1);
    keys.into_iter().step_by(step).collect()
}

/// Returns the term for a pattern that a value of a map must match, if that is a plain ASCII text with an ID.
fn inside_value(map: &Subject, pattern: &str) -> Option<Term> {
    let Subject::Column(column) = map else { return None };
    let text = Needle::of_regex(pattern).map(|needle| needle.text).filter(|text| text.is_ascii())?;
    let keys = Some(text_keys(&text)).filter(|keys| !keys.is_empty())?;
    Some(Term { column: column.clone(), map_value: None, lookup: Lookup::Inside { text, keys } })
}

/// Returns the terms that a text must contain in order to have the substring `part`.
fn substrings(of: &Subject, part: &str, ignores_case: bool) -> Vec<Term> {
    // The index ignores the case of ASCII letters only. If the search ignores case, a non-ASCII letter may have been
    // indexed in its other case. So split the substring at such letters, and look up only the parts between them.
    let is_unknown = |letter: char| ignores_case && !letter.is_ascii() && has_case(letter);
    part.split(is_unknown).filter_map(|part| substring(of, part)).collect()
}
