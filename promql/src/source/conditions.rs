//! The SQL conditions that choose what a selection reads. Each keeps at least the rows that its matchers do.
use crate::labels::{Comparison, Matcher};
use crate::storage::Selection;
use metlog_schemas::sql::string;
use metlog_schemas::time::{TIMESTAMP_END, TIMESTAMP_MIN, rfc3339};

/// A matcher that is longer, or has more prefixes, chooses nothing: SQL has limits on length and depth.
const MATCHER_BYTES_MAX: usize = 8 << 10;
pub(super) const PREFIXES_MAX: usize = 16;
/// SQL reads a time as nanoseconds, which end in the year 2262.
const LITERAL_MAX: i64 = i64::MAX / 1_000;

/// Some of the values that a matcher may accept.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Values {
    Exactly(String),
    StartingWith(String),
}

/// The rows from the start of one millisecond to the end of another.
pub(super) fn times(start: i64, end: i64) -> String {
    let (first, last) = (start.saturating_mul(1_000), end.saturating_mul(1_000).saturating_add(999));
    if first >= TIMESTAMP_END || last < TIMESTAMP_MIN {
        return "false".to_owned();
    }
    let from = format!("timestamp >= '{}'", rfc3339(first.clamp(TIMESTAMP_MIN, LITERAL_MAX)));
    if last > LITERAL_MAX { from } else { format!("{from} and timestamp <= '{}'", rfc3339(last)) }
}

/// Values among which are all that a selection accepts for a label; `None` if they could be any.
pub(super) fn values(selection: &Selection<'_>, label: &str) -> Option<Vec<Values>> {
    let of_label = selection.matchers.iter().filter(|matcher| matcher.name == label);
    of_label.filter_map(accepted).min_by_key(|values| values.iter().any(|it| matches!(it, Values::StartingWith(_))))
}

fn accepted(matcher: &Matcher) -> Option<Vec<Values>> {
    let pattern = Some(matcher.value.as_str()).filter(|value| value.len() <= MATCHER_BYTES_MAX)?;
    match matcher.comparison {
        Comparison::Equal => Some(vec![Values::Exactly(pattern.to_owned())]),
        Comparison::Matches => {
            // Grafana writes the values of a variable as `(a|b\.c)`.
            let group = pattern.strip_prefix('(').and_then(|rest| rest.strip_suffix(')'));
            let pattern = group.filter(|inner| !inner.contains(['(', ')'])).unwrap_or(pattern);
            let hides_bars = pattern.contains(['(', '[']) || pattern.contains("\\|") || pattern.contains("\\Q");
            (!hides_bars || !pattern.contains('|')).then(|| pattern.split('|').map(alternative).collect())?
        }
        _ => None,
    }
}

/// What a pattern without alternatives starts with.
fn alternative(pattern: &str) -> Option<Values> {
    let (mut text, mut letters) = (String::new(), pattern.chars().peekable());
    while let Some(letter) = letters.next() {
        let literal = match letter {
            '\\' => letters.next_if(char::is_ascii_punctuation),
            _ => Some(letter).filter(|letter| !".+*?()[]{}^$".contains(*letter)),
        };
        let Some(literal) = literal else {
            // What came before may be optional, also by way of flags or an empty quotation: `a(?i)*`.
            if letter != '.' && letter != '[' {
                text.pop();
            }
            return (!text.is_empty()).then_some(Values::StartingWith(text));
        };
        text.push(literal);
    }
    Some(Values::Exactly(text))
}

/// The rows whose column has one of these values.
pub(super) fn among(column: &str, values: &[Values]) -> String {
    let (mut exact, mut terms) = (Vec::new(), Vec::new());
    for value in values {
        match value {
            Values::Exactly(text) => exact.push(string(text)),
            Values::StartingWith(prefix) => terms.push(starts_with(column, prefix)),
        }
    }
    if terms.len() > PREFIXES_MAX {
        return "true".to_owned();
    }
    terms.extend((!exact.is_empty()).then(|| format!("{column} in ({})", exact.join(", "))));
    format!("({})", terms.join(" or "))
}

/// As a range, which the bounds of pages can rule out.
pub(super) fn starts_with(column: &str, prefix: &str) -> String {
    let mut after = prefix.to_owned();
    let Some(next) = after.pop().and_then(|last| char::from_u32(u32::from(last) + 1)) else { return "true".to_owned() };
    after.push(next);
    format!("{column} >= {} and {column} < {}", string(prefix), string(&after))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of_pattern(pattern: &str) -> Option<Vec<Values>> {
        accepted(&Matcher::new("a", Comparison::Matches, pattern).ok()?)
    }

    #[test]
    fn patterns_of_dashboards_choose_what_is_read() {
        let condition = |pattern| of_pattern(pattern).map(|values| among("a", &values));
        assert_eq!(condition(r"(10\.0\.0\.1:9100|it's)").unwrap(), "(a in ('10.0.0.1:9100', 'it''s'))");
        assert_eq!(condition("node_.*|up").unwrap(), "(a >= 'node_' and a < 'node`' or a in ('up'))");
        assert_eq!([".+", "a|.*", "(?i)a"].map(condition), [None, None, None]);
    }

    #[test]
    fn no_accepted_value_is_left_out() {
        let pieces = ["a", "b", "|", "(", ")", "*", "?", ".", r"\.", r"\|", "[a|]", "{0}", "(?i)", r"\d", r"\Q", r"\\"];
        let texts = ["", "a", "b", "A", "ab", "aa", "ba", "a.", ".", "|", "a|", "a|b", "a1", "\\", "a\\"];
        for number in 0..pieces.len().pow(3) {
            let pattern: String = (0..3).map(|place| pieces[number / pieces.len().pow(place) % pieces.len()]).collect();
            let Some(values) = of_pattern(&pattern) else { continue };
            let matcher = Matcher::new("a", Comparison::Matches, &pattern).unwrap();
            for text in texts.into_iter().filter(|text| matcher.accepts(text)) {
                let covers = |values: &Values| match values {
                    Values::Exactly(value) => text == value,
                    Values::StartingWith(prefix) => text.starts_with(prefix),
                };
                assert!(values.iter().any(covers), "{pattern} accepts {text:?}, but gives {values:?}");
            }
        }
    }
}
