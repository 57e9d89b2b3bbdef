//! Derives conditions on stored tags from the label matchers of a selector, so that the rows of other series are not read.
//!
//! A condition must not drop a series that a matcher accepts. A label's value is that of the one tag which gets the
//! label's name, or the host name, or is joined from several tags. Which tags these are depends on how the series was
//! sent, so a condition considers every tag that could become the label.
use super::routes::{QUANTILE, TYPE};
use crate::labels::{BOUND, Matcher, NAME};
use crate::storage::Selection;
use metlog_engine::TagCondition;

/// Returns a condition for each matcher that needs its label to exist, unless no tag is behind that label.
pub(super) fn conditions(selection: &Selection<'_>) -> Vec<TagCondition> {
    let needs_tag = |it: &&Matcher| !it.accepts("") && ![NAME, TYPE, BOUND, QUANTILE].contains(&it.name.as_str());
    selection.matchers.iter().filter(needs_tag).map(condition).collect()
}

fn condition(matcher: &Matcher) -> TagCondition {
    let label = matcher.name.clone();
    let is_key = move |key: &str| may_become(key, &label);
    let own = matcher.clone();
    let accepts = move |value: &str| own.accepts(value);
    match matcher.name.as_str() {
        "instance" => TagCondition::new(is_key, accepts.clone()).or_hostname(accepts),
        // A tag's value may be joined with the host name, so no value of a tag rules the series out.
        "host_name" => TagCondition::new(is_key, |_| true).or_hostname(accepts),
        _ => TagCondition::new(is_key, accepts),
    }
}

/// Returns false if no way of naming turns a tag with this key into the label.
fn may_become(key: &str, label: &str) -> bool {
    fn letters(text: &str) -> impl Iterator<Item = u8> {
        text.bytes().filter(u8::is_ascii_alphanumeric)
    }
    // Naming changes punctuation, and may prepend a word.
    let names = ["", "exported_", "key"].map(|prefix| label.strip_prefix(prefix));
    let is_source = |key: &str| match key {
        "service.name" | "service.namespace" if label == "job" => true,
        "service.instance.id" if label == "instance" => true,
        _ => names.iter().flatten().any(|name| letters(key).eq(letters(name))),
    };
    // A repeated key is stored with a number, as in `key#2`.
    is_source(key) || key.rsplit_once('#').is_some_and(|(first, _)| is_source(first))
}
