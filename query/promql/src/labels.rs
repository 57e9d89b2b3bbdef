//! The labels that identify a series, and the matchers that select series by label.
use crate::pattern;
use metlog_engine::Error;
use regex::Regex;
use std::fmt;
use std::sync::Arc;

/// The label with the metric's name.
pub(crate) const NAME: &str = "__name__";
/// The label with a bucket's upper bound.
pub(crate) const BOUND: &str = "le";

type Pair = (Arc<str>, Arc<str>);

/// A set of labels, sorted by name. An empty value means the same as a missing label, so empty values are never stored.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct Labels(Arc<[Pair]>);

impl Labels {
    /// Builds a set from names and values. If a name is repeated, the last value wins.
    pub(crate) fn new(pairs: impl IntoIterator<Item = (impl Into<Arc<str>>, impl Into<Arc<str>>)>) -> Labels {
        let mut pairs: Vec<Pair> = pairs.into_iter().map(|(name, value)| (name.into(), value.into())).collect();
        if !pairs.is_sorted_by(|a, b| a.0 < b.0) {
            pairs.reverse();
            pairs.sort_by(|a, b| a.0.cmp(&b.0));
            pairs.dedup_by(|a, b| a.0 == b.0);
        }
        pairs.retain(|(_, value)| !value.is_empty());
        Labels(pairs.into())
    }

    /// Returns a label's value, or an empty string if there is no such label.
    pub(crate) fn get(&self, name: &str) -> &str {
        self.iter().find(|(other, _)| *other == name).map_or("", |(_, value)| value)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (&**name, &**value))
    }

    /// Returns only the labels whose names `keep` accepts.
    pub(crate) fn filter(&self, keep: impl Fn(&str) -> bool) -> Labels {
        if self.iter().all(|(name, _)| keep(name)) {
            return self.clone();
        }
        Labels(self.0.iter().filter(|(name, _)| keep(name)).cloned().collect())
    }

    /// Drops the metric's name, type and unit, which no longer apply to a value that was computed from the metric.
    pub(crate) fn without_name(&self) -> Labels {
        self.filter(|name| ![NAME, "__type__", "__unit__"].contains(&name))
    }

    /// Estimates the memory of the labels, assuming that no strings are shared with other sets.
    pub(crate) fn bytes(&self) -> usize {
        self.iter().map(|(name, value)| name.len() + value.len() + 2 * size_of::<Pair>()).sum()
    }

    /// Sets a label, or removes it if the value is empty.
    pub(crate) fn with(&self, name: &str, value: &str) -> Labels {
        Labels::new(self.0.iter().cloned().chain([(Arc::from(name), Arc::from(value))]))
    }
}

/// Prints the labels as a selector, such as `up{job="node"}`.
impl fmt::Display for Labels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let is_plain = |name: &str, also: char| {
            name.starts_with(|c: char| !c.is_ascii_digit())
                && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_' || c == also)
        };
        let mut items = Vec::new();
        match self.get(NAME) {
            "" => (),
            name if is_plain(name, ':') && self.0.len() == 1 => return f.write_str(name),
            name if is_plain(name, ':') => f.write_str(name)?,
            name => items.push(format!("{name:?}")),
        }
        items.extend(self.iter().filter(|(name, _)| *name != NAME).map(|(name, value)| match is_plain(name, '_') {
            true => format!("{name}={value:?}"),
            false => format!("{name:?}={value:?}"),
        }));
        write!(f, "{{{}}}", items.join(", "))
    }
}

impl serde::Serialize for Labels {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.iter())
    }
}

/// `=`, `!=`, `=~` or `!~`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Comparison {
    Equal,
    NotEqual,
    Matches,
    NotMatches,
}

/// A condition on one label.
#[derive(Debug, Clone)]
pub(crate) struct Matcher {
    pub(crate) name: String,
    pub(crate) comparison: Comparison,
    /// The value or pattern, as written.
    pub(crate) value: String,
    regex: Option<Regex>,
}

impl Matcher {
    /// Creates a matcher, compiling the pattern for `=~` and `!~`.
    ///
    /// # Errors
    /// If the pattern is invalid.
    pub(crate) fn new(name: &str, comparison: Comparison, value: &str) -> Result<Matcher, Error> {
        let is_pattern = matches!(comparison, Comparison::Matches | Comparison::NotMatches);
        let regex = is_pattern.then(|| pattern::anchored(value)).transpose()?;
        Ok(Matcher { name: name.to_owned(), comparison, value: value.to_owned(), regex })
    }

    /// Tests a label's value. Pass an empty string for a label that is absent.
    pub(crate) fn accepts(&self, value: &str) -> bool {
        let is_match = self.regex.as_ref().map_or_else(|| value == self.value, |regex| regex.is_match(value));
        is_match == matches!(self.comparison, Comparison::Equal | Comparison::Matches)
    }
}
