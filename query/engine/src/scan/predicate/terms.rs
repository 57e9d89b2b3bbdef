//! The terms that a row must contain to satisfy some predicates, which indexes and pages can be searched for.
//!
//! For example, `fields['app'] in ('shop', 'cart') and payload like '%refused%'` gives two clauses: one with a term
//! for each of the two entries, and one with a term for the substring. This only chooses what is read, so a predicate
//! that is not understood requires nothing.
use super::pattern::{Needle, Part};
use super::{Op, Predicate, Subject, as_text};
use crate::filter::has_case;
use datafusion::common::ScalarValue;
use datafusion::logical_expr::Operator;
use metlog_catalog::search::TEXT;
use metlog_catalog::search::keys::Keys;
use serde::{Deserialize, Serialize};

/// With more alternatives than this, looking up each costs as much as decoding.
const ALTERNATIVES_MAX: usize = 32;
/// At most so many keys of a long text are looked up.
const TEXT_KEYS_MAX: usize = 6;

/// Something that a column contains.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Term {
    pub(crate) column: String,
    /// The value, if the term is one of a map: of the column itself, or of the attributes of its events or links.
    pub(crate) map_value: Option<String>,
    pub(crate) lookup: Lookup,
}

/// How the search index finds a term.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Lookup {
    /// A block with the term has all of these keys.
    Keys(Vec<u64>),
    /// A block with the term has a text with these keys.
    Text(TextKeys),
    /// A map's exception text has these keys. The indexes of earlier releases lack them.
    Exception(TextKeys),
    /// The map has the term's value under any of its keys.
    AnyKey,
}

/// Some keys of a part of a text.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct TextKeys {
    /// The keys to look up in an index that lies beside its object.
    pub(crate) all: Vec<u64>,
    /// The keys to look up in an index inside its object, which has only those of IDs. It is empty if the part has no
    /// ID.
    pub(crate) of_ids: Vec<u64>,
}

/// Terms of which a matching row has at least one.
pub(crate) type Clause = Vec<Term>;

/// The clauses that hold for every row that satisfies all the predicates.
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

/// Terms of which a row that passes a test has every one.
fn terms(subject: &Subject, op: &Op) -> Vec<Term> {
    match op {
        Op::Compare(Operator::Eq, constant) => Vec::from_iter(equal(subject, constant)),
        Op::Regex { pattern, ignores_case: false } => {
            Needle::of_regex(pattern).map(|it| substrings(subject, &it.text, it.ignores_case)).unwrap_or_default()
        }
        Op::Like { parts, ignores_case, .. } => {
            let literals = parts.iter().filter_map(Part::literal);
            literals.flat_map(|literal| substrings(subject, literal, *ignores_case)).collect()
        }
        Op::Contains(part) => Vec::from_iter(substring(subject, part)),
        Op::HasItem(value) => Vec::from_iter(item(subject, value)),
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
        // A text can be cast to a list, but the index has no items for it.
        Subject::Column(column) if column != TEXT => {
            let lookup = Lookup::Keys(vec![Keys::of(column).item(value)]);
            Some(Term { column: column.clone(), map_value: None, lookup })
        }
        _ => None,
    }
}

fn substring(of: &Subject, part: &str) -> Option<Term> {
    let mut keys = TextKeys { all: Vec::new(), of_ids: Vec::new() };
    Keys::of(TEXT).text(part, |key| keys.all.push(key));
    Keys::of(TEXT).ids(part, &mut Vec::new(), |key| keys.of_ids.push(key));
    if keys.all.is_empty() {
        return None;
    }
    for keys in [&mut keys.all, &mut keys.of_ids] {
        *keys = keys.iter().copied().step_by(keys.len().div_ceil(TEXT_KEYS_MAX).max(1)).collect();
    }
    let (column, lookup) = match of {
        Subject::ExceptionText { map } => (map, Lookup::Exception(keys)),
        Subject::Column(column) if column == TEXT => (column, Lookup::Text(keys)),
        _ => return None,
    };
    Some(Term { column: column.clone(), map_value: None, lookup })
}

/// The terms of a text that has this part.
fn substrings(of: &Subject, part: &str, ignores_case: bool) -> Vec<Term> {
    // The index ignores the case of ASCII letters only.
    let is_unknown = |letter: char| ignores_case && !letter.is_ascii() && has_case(letter);
    part.split(is_unknown).filter_map(|part| substring(of, part)).collect()
}
