//! What a scan's filters require a row to contain, in a form that indexes and pages can be searched for.
//!
//! This only chooses what is read. Anything that is not understood requires nothing.
use arrow::datatypes::DataType;
use datafusion::logical_expr::{BinaryExpr, Expr, Like, Operator};
use metlog_warehouse::search::TEXT;
use metlog_warehouse::search::keys::Keys;

/// With more alternatives than this, looking up each costs as much as decoding.
const ALTERNATIVES_MAX: usize = 32;
/// The keys of a long text that are looked up.
const TEXT_KEYS_MAX: usize = 6;

/// Something that a column contains.
#[derive(Debug)]
pub(crate) struct Term {
    pub(crate) column: String,
    /// If it is a value of a map: of the column itself, or of the attributes of its events or links.
    pub(crate) map_value: Option<String>,
    /// The search index has all of these for it.
    pub(crate) keys: Vec<u64>,
}

/// Terms of which a matching row has at least one.
pub(crate) type Clause = Vec<Term>;

/// The clauses that hold for every row that passes all filters.
pub(crate) fn clauses(filters: &[Expr]) -> Vec<Clause> {
    filters.iter().flat_map(required).filter(|terms| terms.len() <= ALTERNATIVES_MAX).collect()
}

fn required(filter: &Expr) -> Vec<Clause> {
    let each = |terms: Vec<Term>| terms.into_iter().map(|term| vec![term]).collect();
    let equal = |a: &Expr, b: &Expr| entry("get_field", a, text(b)?).or_else(|| substring(a, text(b)?));
    match filter {
        Expr::BinaryExpr(BinaryExpr { left, op, right }) => match op {
            Operator::Eq => each(equal(left, right).or_else(|| equal(right, left)).into_iter().collect()),
            Operator::And => required(left).into_iter().chain(required(right)).collect(),
            Operator::Or => {
                let either = required(left).into_iter().zip(required(right));
                either.map(|(left, right)| left.into_iter().chain(right).collect()).collect()
            }
            _ => Vec::new(),
        },
        Expr::InList(list) if !list.negated => {
            Vec::from_iter(list.list.iter().map(|value| equal(&list.expr, value)).collect::<Option<Clause>>())
        }
        Expr::Like(Like { negated: false, expr, pattern, escape_char: None | Some('\\'), case_insensitive }) => {
            let parts = text(pattern).map(pattern_parts).unwrap_or_default();
            // The index ignores the case of ASCII letters only.
            let is_unknown = |letter: char| *case_insensitive && !letter.is_ascii();
            let literals = parts.iter().filter_map(Part::literal).flat_map(|literal| literal.split(is_unknown));
            each(literals.filter_map(|literal| substring(expr, literal)).collect())
        }
        Expr::ScalarFunction(call) => {
            let term = match (call.name(), call.args.as_slice()) {
                ("contains", [of, part]) => text(part).and_then(|part| substring(of, part)),
                ("array_has", [list, value]) => text(value).and_then(|value| item(uncast(list), value)),
                _ => None,
            };
            each(term.into_iter().collect())
        }
        _ => Vec::new(),
    }
}

pub(crate) fn text(expr: &Expr) -> Option<&str> {
    expr.as_literal()?.try_as_str().flatten()
}

/// The planner casts a list of texts only to rename its item field.
pub(crate) fn uncast(list: &Expr) -> &Expr {
    match list {
        Expr::Cast(cast) if matches!(cast.field.data_type(), DataType::List(item) if item.data_type().is_string()) => {
            &cast.expr
        }
        other => other,
    }
}

/// The term of a value of `function(column, key)`.
fn entry(function: &str, call: &Expr, value: &str) -> Option<Term> {
    let Expr::ScalarFunction(call) = call else { return None };
    let [Expr::Column(column), key] = call.args.as_slice() else { return None };
    let keys = vec![Keys::of(&column.name).entry(text(key).filter(|_| call.name() == function)?, value)];
    Some(Term { column: column.name.clone(), map_value: Some(value.to_owned()), keys })
}

fn item(list: &Expr, value: &str) -> Option<Term> {
    let Expr::Column(column) = list else { return entry("attribute_values", list, value) };
    // A text can be cast to a list, but the index has no items for it.
    let keys = (column.name != TEXT).then(|| vec![Keys::of(&column.name).item(value)])?;
    Some(Term { column: column.name.clone(), map_value: None, keys })
}

fn substring(of: &Expr, part: &str) -> Option<Term> {
    let (column, mut keys) = (of.try_as_col().filter(|column| column.name == TEXT)?.name.clone(), Vec::new());
    Keys::of(&column).text(part, |key| keys.push(key));
    let step = keys.len().div_ceil(TEXT_KEYS_MAX);
    (step > 0).then(|| Term { column, map_value: None, keys: keys.into_iter().step_by(step).collect() })
}

/// A part of a pattern of `like`.
#[derive(Debug)]
pub(crate) enum Part {
    Literal(String),
    /// `%`
    AnyText,
    /// `_`
    AnyCharacter,
}

impl Part {
    fn literal(&self) -> Option<&str> {
        if let Part::Literal(literal) = self { Some(literal) } else { None }
    }
}

/// A backslash escapes the next character, or is itself if it is the last.
pub(crate) fn pattern_parts(pattern: &str) -> Vec<Part> {
    let (mut parts, mut letters) = (Vec::new(), pattern.chars());
    while let Some(letter) = letters.next() {
        match letter {
            '%' => parts.push(Part::AnyText),
            '_' => parts.push(Part::AnyCharacter),
            _ => {
                let letter = if letter == '\\' { letters.next().unwrap_or(letter) } else { letter };
                match parts.last_mut() {
                    Some(Part::Literal(literal)) => literal.push(letter),
                    _ => parts.push(Part::Literal(letter.into())),
                }
            }
        }
    }
    parts
}
