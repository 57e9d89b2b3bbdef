//! Derives substrings from predicates, at least one of which every matching payload contains. Log files are searched
//! for these substrings before any line is parsed.
//!
//! For example, `payload like '%refused%' or contains(payload, 'reset')` gives `refused|reset`. Unlike the
//! [`terms`](super::terms) for an index, the substrings may have any length.
use super::pattern::{Element, Needle};
use super::{Op, Predicate, Subject, as_text};
use datafusion::logical_expr::Operator;
use metlog_catalog::search::TEXT;
use regex::Regex;

/// Alternative substrings, at least one of which a payload contains. The flag is true if case is ignored.
type Choice = Vec<(String, bool)>;

/// Returns an unanchored pattern that matches the payload of every row that satisfies all the predicates.
pub(crate) fn in_payload(predicates: &[Predicate]) -> Option<Regex> {
    let mut patterns = Vec::new();
    for (text, ignores_case) in rarest(predicates)? {
        patterns.push(format!("(?{}:{})", if ignores_case { "i" } else { "" }, regex::escape(&text)));
    }
    Regex::new(&patterns.join("|")).ok()
}

/// Among the choices that the predicates require, returns the one whose shortest text is longest. That choice is
/// probably the most selective.
fn rarest(predicates: &[Predicate]) -> Option<Choice> {
    predicates.iter().filter_map(required).max_by_key(|choice| choice.iter().map(|(text, _)| text.len()).min())
}

fn required(predicate: &Predicate) -> Option<Choice> {
    match predicate {
        Predicate::And(sides) => rarest(&**sides),
        Predicate::Or(sides) => Some([required(&sides[0])?, required(&sides[1])?].concat()),
        Predicate::Test(Subject::Column(column), op) if column == TEXT => required_by(op),
        _ => None,
    }
}

fn required_by(op: &Op) -> Option<Choice> {
    let term = |text: &str, ignores_case: bool| (!text.is_empty()).then(|| (text.to_owned(), ignores_case));
    let only = match op {
        Op::In(constants) => return constants.iter().map(|constant| term(as_text(constant)?, false)).collect(),
        Op::Compare(Operator::Eq, constant) => term(as_text(constant)?, false),
        Op::Contains(text) | Op::StartsWith(text) | Op::EndsWith(text) => term(text, false),
        Op::Like { parts, ignores_case, .. } => {
            term(parts.iter().filter_map(Element::literal).max_by_key(|literal| literal.len())?, *ignores_case)
        }
        Op::Regex { pattern, ignores_case } => {
            let needle = Needle::of_regex(pattern)?;
            term(&needle.text, needle.ignores_case || *ignores_case)
        }
        _ => None,
    };
    Some(vec![only?])
}

#[cfg(test)]
mod tests {
    use super::*;
    use datafusion::logical_expr::{ident, lit};

    #[test]
    fn only_texts_that_a_payload_must_have_are_searched() {
        let like = |pattern: &str| ident("payload").like(lit(pattern));
        for (filter, expected) in [
            (like("%a.b_c%"), Some(r"(?:a\.b)")),
            (like("%ab%").and(ident("payload").ilike(lit("%abc%"))), Some("(?i:abc)")),
            (like("%ab%").or(ident("payload").eq(lit("c"))), Some("(?:ab)|(?:c)")),
            (like("%ab%").or(ident("logger").eq(lit("c"))), None),
            (like("%ab%").or(like("%")), None),
            (ident("payload").not_like(lit("%ab%")), None),
        ] {
            assert_eq!(in_payload(&[Predicate::from_expr(&filter)]).as_ref().map(Regex::as_str), expected, "{filter}");
        }
    }
}
