//! Limits on the duration of whole traces, such as `trace.duration>1s`. They are no conditions on spans, so the query
//! bar of Traces keeps them beside its filter, in parameters of their own.
use crate::request::RequestContext;
use regex::{Captures, Regex};
use std::sync::LazyLock;

/// The page that has them.
pub(super) const PATH: &str = "/traces";
/// Each parameter, and its sign in the query bar.
const LIMITS: [(&str, &str); 2] = [("tracemin", ">"), ("tracemax", "<")];

/// A word of a search, with any text in quotes and the spaces after it.
static WORD: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r#"((?:"(?:\\.|[^"\\])*"|[^\s"])+)\s*"#).expect("a constant pattern is valid"));

/// The parameter and the value of a word that is a limit.
fn limit(word: &str) -> Option<(String, String)> {
    let rest = word.strip_prefix("trace.duration")?;
    let (key, value) = LIMITS.iter().find_map(|(key, sign)| Some((key, rest.strip_prefix(sign)?)))?;
    Some(((*key).to_owned(), value.trim_start_matches('=').to_owned()))
}

/// Removes the limits from a typed search, and returns them as parameters. They hold for the whole search.
pub(super) fn take(typed: &mut String) -> Vec<(String, String)> {
    let mut limits = Vec::new();
    let mut previous = String::new();
    let rest = WORD.replace_all(typed, |word: &Captures<'_>| {
        // After an operator, the word is left for the filter, since moving it would change the search.
        let is_free = !["or", "not"].contains(&previous.as_str());
        previous = word[1].to_lowercase();
        let found = limit(&word[1]).filter(|_| is_free);
        let kept = if found.is_some() { String::new() } else { word[0].to_owned() };
        limits.extend(found);
        kept
    });
    if !limits.is_empty() {
        let rest = rest.trim().to_owned();
        *typed = rest.strip_suffix(" and").or(rest.strip_prefix("and ")).unwrap_or(&rest).to_owned();
    }
    limits
}

/// The limits in the URL, as they are typed.
pub(crate) fn typed(request: &RequestContext) -> impl Iterator<Item = String> {
    LIMITS.iter().filter_map(|(key, sign)| Some(format!("trace.duration{sign}={}", request.get(key)?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_free_words_are_limits() {
        for (typed, rest, expected) in [
            ("trace.duration>1s error:true trace.duration<=2s", "error:true", "tracemin=1s tracemax=2s"),
            ("error:true and trace.duration>=1s", "error:true", "tracemin=1s"),
            ("\"a trace.duration>1s\" b", "\"a trace.duration>1s\" b", ""),
            ("not trace.duration>1s b", "not trace.duration>1s b", ""),
        ] {
            let mut text = typed.to_owned();
            let limits = Vec::from_iter(take(&mut text).iter().map(|(key, value)| format!("{key}={value}")));
            assert_eq!((text.as_str(), limits.join(" ").as_str()), (rest, expected));
        }
    }
}
