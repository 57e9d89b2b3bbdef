//! Handles limits on the duration of whole traces, such as `trace.duration>1s`.
//!
//! A filter applies to single spans and cannot express such a limit. The query bar of the Traces page therefore moves
//! each limit into a separate URL parameter: `error:true trace.duration>1s` becomes the filter `error:true` and
//! `tracemin=1s`.
use crate::request::RequestContext;
use regex::{Captures, Regex};
use std::sync::LazyLock;

/// The only page that supports these limits.
pub(super) const PATH: &str = "/traces";
/// Each URL parameter, with the matching operator in the query bar.
const LIMITS: [(&str, &str); 2] = [("tracemin", ">"), ("tracemax", "<")];

/// Matches one word of a search, including any quoted text, and the spaces that follow.
static WORD: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r#"((?:"(?:\\.|[^"\\])*"|[^\s"])+)\s*"#).expect("a constant pattern is valid"));

/// Returns the URL parameter and the value if `word` is a limit.
fn limit(word: &str) -> Option<(String, String)> {
    let rest = word.strip_prefix("trace.duration")?;
    let (key, value) = LIMITS.iter().find_map(|(key, sign)| Some((key, rest.strip_prefix(sign)?)))?;
    Some(((*key).to_owned(), value.trim_start_matches('=').to_owned()))
}

/// Removes the limits from a typed search, and returns them as URL parameters. A limit applies to the whole search.
pub(super) fn take(typed: &mut String) -> Vec<(String, String)> {
    let mut limits = Vec::new();
    let mut previous = String::new();
    let rest = WORD.replace_all(typed, |word: &Captures<'_>| {
        // After `or` or `not`, the word stays in the filter, since removing the word would change the search's meaning.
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

/// Returns the limits in the URL, in the syntax of the query bar.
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
