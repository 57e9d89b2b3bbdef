//! Turns predicates into a [`Pushdown`].
//!
//! A listener applies the pushdown so that it need not return all of its rows. A predicate that a pushdown cannot
//! express is left out, which only lets more rows through.
//!
//! A pushdown does not reuse the type [`Predicate`], because it is a wire format that listeners of other releases must
//! be able to read.
use super::pattern::{Element, Needle};
use super::{Op, Predicate, Subject, as_text};
use arrow::datatypes::DataType;
use datafusion::common::ScalarValue;
use datafusion::logical_expr::Operator;
use metlog_read::filter::{self, Comparison};
use metlog_read::hot::pushdown::{Cast, Condition, Number, Operand, Order, Pushdown, TESTS_MAX, Test, TextTest};
use std::collections::BTreeSet;

/// The most bytes of JSON in a pushdown's conditions, which bounds the size of the request.
const BYTES_MAX: usize = 64 << 10;
/// The deepest nesting of conditions in a pushdown, which bounds the work that the request causes in a listener.
const DEPTH_MAX: usize = 12;

/// Builds a pushdown that selects at least the rows that satisfy all the predicates. If `keys` is given, the listener
/// may omit all other keys from each row's map `fields`.
pub(crate) fn pushdown(predicates: &[Predicate], keys: Option<&BTreeSet<String>>) -> Pushdown {
    let bytes = |condition: &Condition| serde_json::to_vec(condition).map_or(usize::MAX, |json| json.len());
    let mut conditions = Vec::from_iter(predicates.iter().flat_map(conjuncts).filter_map(|it| translate(it, 0)));
    conditions.sort_by_key(cost);
    let mut bytes_left = BYTES_MAX;
    conditions
        .retain(|condition| bytes_left.checked_sub(bytes(condition)).inspect(|left| bytes_left = *left).is_some());
    conditions.truncate(TESTS_MAX);
    let is_short = |keys: &&BTreeSet<String>| keys.iter().map(|key| key.len() + 3).sum::<usize>() < BYTES_MAX / 16;
    Pushdown { conditions, keys: keys.filter(is_short).cloned() }
}

/// Ranks a condition by cost, so that cheaper conditions are applied first.
fn cost(condition: &Condition) -> u8 {
    match condition {
        Condition::All(parts) | Condition::Any(parts) => parts.iter().map(cost).max().unwrap_or_default(),
        Condition::Is(_, Test::Text(TextTest::Matches(_)) | Test::NotText(TextTest::Matches(_))) => 4,
        Condition::Is(Operand::AnyItem(_), _)
        | Condition::Is(Operand::Column(_), Test::Text(TextTest::Contains { .. })) => 3,
        Condition::Is(Operand::Entry(..) | Operand::Exception(_), _) => 2,
        Condition::Is(Operand::Column(_), Test::Number(..)) => 1,
        Condition::Is(Operand::Column(_), _) => 0,
    }
}

/// Returns the operands of nested `and`s or of nested `or`s, from left to right.
fn flatten(root: &Predicate) -> Vec<&Predicate> {
    let mut parts = Vec::new();
    let mut pending = vec![root];
    while let Some(next) = pending.pop() {
        match (root, next) {
            (Predicate::And(_), Predicate::And(sides)) | (Predicate::Or(_), Predicate::Or(sides)) => {
                pending.extend(sides.iter().rev());
            }
            _ => parts.push(next),
        }
    }
    parts
}

fn conjuncts(predicate: &Predicate) -> Vec<&Predicate> {
    if matches!(predicate, Predicate::And(_)) { flatten(predicate) } else { vec![predicate] }
}

fn translate(predicate: &Predicate, depth: usize) -> Option<Condition> {
    let deeper = |part: &Predicate| translate(part, depth + 1);
    match predicate {
        _ if depth == DEPTH_MAX => None,
        Predicate::And(_) => {
            let parts = Vec::from_iter(flatten(predicate).into_iter().filter_map(deeper));
            (!parts.is_empty()).then_some(Condition::All(parts))
        }
        Predicate::Or(_) => flatten(predicate).into_iter().map(deeper).collect::<Option<_>>().map(Condition::Any),
        Predicate::IsTrue(inner) => deeper(inner),
        _ => leaf(predicate).map(|(operand, test)| Condition::Is(operand, test)),
    }
}

/// Translates a single test or a negated one.
///
/// A translation may match more rows than the predicate does. The negation of such a translation would match too few,
/// so only exact translations are negated. Only `Test::Text` and `Test::NotText` are exact, and only if they are not
/// applied to the items of a list.
fn leaf(predicate: &Predicate) -> Option<(Operand, Test)> {
    match predicate {
        Predicate::Test(subject, op) => test(subject, op),
        Predicate::Not(inner) => match leaf(inner)? {
            (Operand::AnyItem(_), _) => None,
            (operand, Test::Text(test)) => Some((operand, Test::NotText(test))),
            (operand, Test::NotText(test)) => Some((operand, Test::Text(test))),
            _ => None,
        },
        _ => None,
    }
}

fn test(subject: &Subject, op: &Op) -> Option<(Operand, Test)> {
    let literal = |text: &str| Element::Literal(text.to_owned());
    let test = match op {
        Op::IsNull => Test::IsNull,
        Op::IsNotNull => Test::IsNotNull,
        Op::Compare(operator, constant) => return comparison(subject, *operator, constant),
        Op::Between { .. } => return None,
        Op::In(constants) => {
            let texts = constants.iter().map(|constant| as_text(constant).map(str::to_owned));
            Test::Text(TextTest::OneOf(texts.collect::<Option<_>>()?))
        }
        Op::Like { parts, ignores_case, .. } => Test::Text(of_like(parts, *ignores_case)),
        Op::Regex { pattern, ignores_case: false } => Test::Text(of_regex(pattern)),
        Op::Regex { pattern, ignores_case: true } => Test::Text(of_regex(&format!("(?i){pattern}"))),
        Op::Contains(part) => Test::Text(of_like(&[Element::AnyText, literal(part), Element::AnyText], false)),
        Op::StartsWith(prefix) => Test::Text(of_like(&[literal(prefix), Element::AnyText], false)),
        Op::EndsWith(suffix) => Test::Text(of_like(&[Element::AnyText, literal(suffix)], false)),
        Op::HasItem(item) => return Some((items(subject)?, Test::Text(TextTest::OneOf([item.clone()].into())))),
        Op::AnyFieldMatches(pattern) => return Some((items(subject)?, Test::Text(of_regex(pattern)))),
        Op::FieldMatches(comparison) => return Some((items(subject)?, of_any_value(comparison)?)),
    };
    Some((operand(subject)?, test))
}

/// Returns a test that the value of a matching field passes. It ignores the keys, since listeners of other releases
/// know no short names.
fn of_any_value(Comparison { operator, value, .. }: &Comparison) -> Option<Test> {
    let is_below = match operator {
        filter::Operator::Equal => return Some(Test::Text(TextTest::OneOf([value.clone()].into()))),
        filter::Operator::Matches => return Some(Test::Text(of_regex(value))),
        filter::Operator::Less | filter::Operator::AtMost => true,
        filter::Operator::Greater | filter::Operator::AtLeast => false,
        filter::Operator::NotEqual | filter::Operator::NotMatches => return None,
    };
    // A long integer may differ from the bound although the doubles are equal. Adding zero turns -0 into 0.
    let order = Order { less: is_below, equal: true, greater: !is_below };
    let bound = Number::Double((value.parse::<f64>().ok()? + 0.0).to_bits());
    Some(Test::Cast(Cast { is_short: false, can_fail: false }, order, bound))
}

fn operand(subject: &Subject) -> Option<Operand> {
    match subject {
        Subject::Column(column) => Some(Operand::Column(column.clone())),
        Subject::Entry { map, key } => Some(Operand::Entry(map.clone(), key.clone())),
        Subject::ExceptionText { map } => Some(Operand::Exception(map.clone())),
        _ => None,
    }
}

/// Returns an operand whose items include all items of `list`.
fn items(list: &Subject) -> Option<Operand> {
    match list {
        Subject::Column(column) | Subject::MapValues { map: column } | Subject::AttributeValues { column, .. } => {
            Some(Operand::AnyItem(column.clone()))
        }
        _ => None,
    }
}

fn comparison(subject: &Subject, operator: Operator, constant: &ScalarValue) -> Option<(Operand, Test)> {
    let (less, equal, greater) = match operator {
        Operator::Eq => (false, true, false),
        Operator::NotEq => (true, false, true),
        Operator::Lt => (true, false, false),
        Operator::LtEq => (true, true, false),
        Operator::Gt => (false, false, true),
        Operator::GtEq => (false, true, true),
        _ => return None,
    };
    let order = Order { less, equal, greater };
    if let Some(constant) = as_text(constant).map(str::to_owned) {
        let test = match operator {
            Operator::Eq => Test::Text(TextTest::OneOf([constant].into())),
            Operator::NotEq => Test::NotText(TextTest::OneOf([constant].into())),
            _ => Test::Text(TextTest::Sorts(order, constant)),
        };
        return Some((operand(subject)?, test));
    }
    let number = match constant {
        ScalarValue::Int32(Some(number)) => Number::Integer((*number).into()),
        ScalarValue::Int64(Some(number)) | ScalarValue::TimestampMicrosecond(Some(number), _) => {
            Number::Integer(*number)
        }
        ScalarValue::Float64(Some(number)) => Number::Double(number.to_bits()),
        _ => return None,
    };
    let Subject::Cast { of, to, can_fail } = subject else {
        return Some((operand(subject)?, Test::Number(order, number)));
    };
    let cast = Cast { is_short: *to == DataType::Int32, can_fail: *can_fail };
    let is_number = matches!(to, DataType::Int32 | DataType::Int64 | DataType::Float64);
    Some((operand(of).filter(|_| is_number)?, Test::Cast(cast, order, number)))
}

fn of_regex(pattern: &str) -> TextTest {
    match Needle::of_regex(pattern).filter(|needle| !needle.starts_word) {
        Some(needle) => TextTest::Contains { part: needle.text, ignores_case: needle.ignores_case },
        None => TextTest::Matches(pattern.to_owned()),
    }
}

fn of_like(parts: &[Element], ignores_case: bool) -> TextTest {
    if let [Element::AnyText, Element::Literal(part), Element::AnyText] = parts
        && !part.is_empty()
    {
        return TextTest::Contains { part: part.clone(), ignores_case };
    }
    // Drop a leading or trailing `%` instead of writing `.*`, so that the regex engine can skip to the first literal.
    let (start, parts) = if let [Element::AnyText, rest @ ..] = parts { ("", rest) } else { ("^", parts) };
    let (end, parts) = if let [rest @ .., Element::AnyText] = parts { ("", rest) } else { ("$", parts) };
    let of_part = |part: &Element| match part {
        Element::Literal(literal) => regex::escape(literal),
        Element::AnyText => ".*".to_owned(),
        Element::AnyCharacter => ".".to_owned(),
    };
    let flags = if ignores_case { "(?is)" } else { "(?s)" };
    TextTest::Matches(format!("{flags}{start}{}{end}", String::from_iter(parts.iter().map(of_part))))
}
