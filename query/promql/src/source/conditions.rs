//! Derives scan conditions from the label matchers of a PromQL selector, so that fewer rows are read. A condition can
//! keep more rows than the matchers accept, but must not drop a row that they accept.
//!
//! | matcher | values to read |
//! |---|---|
//! | `job="api"` | exactly `api` |
//! | `job=~"node_.*"` | starting with `node_` |
//! | `job=~".+"` or `job!="api"` | all |
use crate::labels::{Comparison, Matcher};
use crate::storage::Selection;
use metlog_engine::Values;
use metlog_model::time::{TIMESTAMP_END, TIMESTAMP_MIN};

/// The longest matcher that is used to skip rows. A matcher such as `a|b|c` lists values, and the scan compares each
/// with every stored name and Parquet page. For a longer list, that would cost too much.
const MATCHER_BYTES_MAX: usize = 8 << 10;

/// Converts an inclusive range of milliseconds to µs, clamped to the timestamps that rows can have.
pub(super) fn times(start: i64, end: i64) -> (i64, i64) {
    let first = start.saturating_mul(1_000);
    let last = end.saturating_mul(1_000).saturating_add(999);
    (first.max(TIMESTAMP_MIN), last.min(TIMESTAMP_END - 1))
}

/// Returns exact values and prefixes that cover everything the selection accepts for a label. Returns `None` if the
/// matchers do not narrow the label down.
pub(super) fn values(selection: &Selection<'_>, label: &str) -> Option<Vec<Values>> {
    let of_label = selection.matchers.iter().filter(|matcher| matcher.name == label);
    of_label.filter_map(accepted).min_by_key(|values| values.iter().any(|it| matches!(it, Values::StartingWith(_))))
}

/// Returns exact values and prefixes that cover everything one matcher accepts, or `None` if all values must be read.
fn accepted(matcher: &Matcher) -> Option<Vec<Values>> {
    let pattern = Some(matcher.value.as_str()).filter(|value| value.len() <= MATCHER_BYTES_MAX)?;
    match matcher.comparison {
        Comparison::Equal => Some(vec![Values::Exactly(pattern.to_owned())]),
        Comparison::Matches => {
            // Grafana writes the values of a variable as `(a|b\.c)`.
            let group = pattern.strip_prefix('(').and_then(|rest| rest.strip_suffix(')'));
            let pattern = group.filter(|inner| !inner.contains(['(', ')'])).unwrap_or(pattern);
            // Split at `|` only if each `|` surely separates alternatives of the whole pattern. One inside a group or a
            // class does not, and neither does an escaped one.
            let hides_bars = pattern.contains(['(', '[']) || pattern.contains("\\|") || pattern.contains("\\Q");
            (!hides_bars || !pattern.contains('|')).then(|| pattern.split('|').map(alternative).collect())?
        }
        _ => None,
    }
}

/// Returns the literal text or the literal prefix that a pattern without `|` requires, if there is one.
fn alternative(pattern: &str) -> Option<Values> {
    let mut text = String::new();
    let mut letters = pattern.chars().peekable();
    while let Some(letter) = letters.next() {
        let literal = match letter {
            '\\' => letters.next_if(char::is_ascii_punctuation),
            _ => Some(letter).filter(|letter| !".+*?()[]{}^$".contains(*letter)),
        };
        let Some(literal) = literal else {
            // The literal prefix ends here. Drop its last character, which may be optional: `ab*` requires only `a`.
            // Checking for a `*` is not enough, because the `*` can come later, as in `ab(?i)*`. So the character is
            // kept only if `.` or `[` follows it.
            if letter != '.' && letter != '[' {
                text.pop();
            }
            return (!text.is_empty()).then_some(Values::StartingWith(text));
        };
        text.push(literal);
    }
    Some(Values::Exactly(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of_pattern(pattern: &str) -> Option<Vec<Values>> {
        accepted(&Matcher::new("a", Comparison::Matches, pattern).ok()?)
    }

    #[test]
    fn patterns_of_dashboards_choose_what_is_read() {
        let exactly = |text: &str| Values::Exactly(text.to_owned());
        assert_eq!(of_pattern(r"(10\.0\.0\.1:9100|it's)").unwrap(), ["10.0.0.1:9100", "it's"].map(exactly));
        assert_eq!(of_pattern("node_.*|up").unwrap(), [Values::StartingWith("node_".into()), exactly("up")]);
        assert_eq!([".+", "a|.*", "(?i)a"].map(of_pattern), [None, None, None]);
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
                assert!(values.iter().any(|it| it.contains(text)), "{pattern} accepts {text:?}, but gives {values:?}");
            }
        }
    }
}
