//! Rewrites a query so that a parameter can take several values, if the query only compares the parameter for equality.
//!
//! | language | before | after |
//! |---|---|---|
//! | SQL | `job = :job` | `job in (:job)` |
//! | SQL | `job <> :job` | `job not in (:job)` |
//! | PromQL | `up{job="$job"}` | `up{job=~"$job"}` |
use crate::parameter::{self, Place, Value};
use crate::statement::{Language, Statement};

/// Rewrites the query to accept a list for the parameter `name`. Returns `None` if the query uses the parameter in a
/// way that cannot take a list, such as `:name = ''`.
pub fn accepting(query: &Statement, name: &str) -> Option<Statement> {
    let text = &query.text;
    let (places, rewrite): (_, fn(&str, Place) -> Option<Edit>) = match query.language {
        Language::Sql => (parameter::found(text), in_sql),
        Language::Promql => (parameter::found_in_promql(text), in_promql),
    };
    let mut rewritten = String::new();
    let mut copied = 0;
    for place in places.into_iter().filter(|place| parameter::name_at(text, *place) == name) {
        let Edit { start, end, with } = rewrite(text, place)?;
        rewritten.push_str(text.get(copied..start)?);
        rewritten.push_str(&with);
        copied = end;
    }
    rewritten.push_str(&text[copied..]);
    Some(Statement { language: query.language, text: rewritten })
}

/// Rewrites the query to accept `lists`, and fills in their values.
pub fn fill(query: &Statement, lists: &[(String, Vec<Value>)]) -> Statement {
    let accepting = lists.iter().fold(query.clone(), |query, (name, _)| accepting(&query, name).unwrap_or(query));
    accepting.with_lists(lists)
}

/// The replacement of a range of bytes.
struct Edit {
    start: usize,
    end: usize,
    with: String,
}

fn in_sql(text: &str, (begin, end, _): Place) -> Option<Edit> {
    let before = text[..begin].trim_end();
    let after = text[end..].trim_start();
    if let Some(call) = before.strip_suffix('(') {
        let word = call.trim_end().rsplit(|c: char| !c.is_alphanumeric() && c != '_').next()?;
        let is_list = word.eq_ignore_ascii_case("in") && after.starts_with([')', ',']);
        return is_list.then(|| Edit { start: end, end, with: String::new() });
    }
    // The parameter must be the whole right side. For example, `a = :j || 'x'` cannot be rewritten.
    let is_whole = after.chars().next().is_none_or(|c| c.is_alphabetic() || matches!(c, ')' | ',' | ';'));
    let mut operators = [("!=", " not in"), ("<>", " not in"), ("=", " in")].into_iter();
    let (left, operator) = operators.find_map(|(sign, operator)| Some((before.strip_suffix(sign)?, operator)))?;
    let with = format!("{operator} ({})", &text[begin..end]);
    (is_whole && !left.ends_with(['<', '>', '='])).then(|| Edit { start: left.trim_end().len(), end, with })
}

fn in_promql(text: &str, (begin, end, is_in_string): Place) -> Option<Edit> {
    let start = if is_in_string { text[..begin].rfind(['"', '\''])? } else { begin };
    let before = text[..start].trim_end();
    if before.ends_with("=~") || before.ends_with("!~") {
        return Some(Edit { start: end, end, with: String::new() });
    }
    // `=` becomes `=~`, which reads the string as a regular expression. So the parameter must be the whole string, or
    // the text around it would change its meaning.
    let is_whole = !is_in_string || (start + 1 == begin && text[end..].starts_with(['"', '\'']));
    let is_in_matcher = before.rfind('{') > before.rfind('}') || is_in_string;
    let mut operators = [("!=", "!~"), ("=", "=~")].into_iter();
    let (left, operator) = operators.find_map(|(sign, operator)| Some((before.strip_suffix(sign)?, operator)))?;
    (is_whole && is_in_matcher).then(|| Edit { start: left.len(), end: before.len(), with: operator.to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_comparisons_for_equality_take_a_list() {
        for (language, text, expected) in [
            (Language::Sql, "a = :j and b<>:j or c IN (:j)", Some("a in (:j) and b not in (:j) or c IN (:j)")),
            (Language::Sql, ":j = '' or a = :j", None),
            (Language::Sql, "a >= :j", None),
            (Language::Sql, "a = :j || 'x'", None),
            (Language::Sql, "min(:j)", None),
            (Language::Promql, r#"a{j="${j}", k!='$j', l=~"x$j"}"#, Some(r#"a{j=~"${j}", k!~'$j', l=~"x$j"}"#)),
            (Language::Promql, r#"a{j="x.$j"}"#, None),
            (Language::Promql, "a{b='c'} != $j", None),
        ] {
            let found = accepting(&Statement { language, text: text.to_owned() }, "j");
            assert_eq!(found.map(|it| it.text).as_deref(), expected, "{text}");
        }
    }
}
