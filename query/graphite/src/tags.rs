//! Finds series by tag, for `seriesByTag('name=a.b','env!=test')` and autocompletion.
//!
//! `name` counts as a tag, whose value is the path without its tags. A condition that matches the empty string also
//! matches series without the tag, as `env!=test` does. At least one condition must fail on the empty string, or the
//! query is refused.
use super::functions::{InvalidRegex, compile};
use super::target::{self, Expression};
use super::tree::{Leaf, Tree};
use metlog_engine::TagCondition;
use metlog_model::carbon;
use regex::Regex;
use std::collections::{BTreeMap, BTreeSet};

/// Why tag expressions are refused.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TagError {
    #[error("`{text}` is not a tag expression; use tag=value, tag!=value, tag=~regex or tag!=~regex")]
    Syntax { text: String },
    #[error(transparent)]
    Regex(#[from] InvalidRegex),
    #[error("at least one tag expression must require a non-empty value")]
    NoValueRequired,
    #[error("not a seriesByTag call")]
    NotCall,
    #[error("seriesByTag: tag expressions must be strings such as 'env=prod'")]
    NotStrings,
    #[error("seriesByTag: {0}")]
    InCall(Box<TagError>),
}

/// The conditions of a tag query, all of which a series must meet.
#[derive(Debug)]
pub(crate) struct Tagged {
    conditions: Vec<Condition>,
}

#[derive(Debug, Clone)]
struct Condition {
    tag: String,
    is_negated: bool,
    test: Test,
}

#[derive(Debug, Clone)]
enum Test {
    Equal(String),
    Matches(Regex),
}

impl Condition {
    fn parse(text: &str) -> Result<Condition, TagError> {
        let invalid = || TagError::Syntax { text: text.to_owned() };
        let at = text.find(['!', '=']).filter(|at| *at > 0).ok_or_else(invalid)?;
        let (tag, rest) = text.split_at(at);
        if tag.contains(';') || rest.contains(';') {
            return Err(invalid());
        }
        let (is_negated, rest) = match rest.strip_prefix("!=") {
            Some(rest) => (true, rest),
            None => (false, rest.strip_prefix('=').ok_or_else(invalid)?),
        };
        let test = match rest.strip_prefix('~') {
            Some(regex) => Test::Matches(compile(&format!("^(?:{regex})"))?),
            None => Test::Equal(rest.to_owned()),
        };
        Ok(Condition { tag: tag.to_owned(), is_negated, test })
    }

    fn holds(&self, value: &str) -> bool {
        let is_so = match &self.test {
            Test::Equal(expected) => expected == value,
            Test::Matches(regex) => regex.is_match(value),
        };
        is_so != self.is_negated
    }
}

impl Tagged {
    /// Parses conditions such as `env=prod` and `host!=~^test`.
    ///
    /// # Errors
    /// If a condition is invalid, or no condition requires a value.
    pub(crate) fn new<'t>(conditions: impl IntoIterator<Item = &'t str>) -> Result<Tagged, TagError> {
        let conditions: Result<Vec<Condition>, TagError> = conditions.into_iter().map(Condition::parse).collect();
        let conditions = conditions?;
        if conditions.iter().all(|condition| condition.holds("")) {
            return Err(TagError::NoValueRequired);
        }
        Ok(Tagged { conditions })
    }

    /// Parses the source text of a `seriesByTag` call.
    ///
    /// # Errors
    /// If the text is not a call with only string arguments, or [`Tagged::new`] rejects the strings.
    pub(crate) fn of_call(text: &str) -> Result<Tagged, TagError> {
        let Ok(Expression::Call(call)) = target::parse(text) else { return Err(TagError::NotCall) };
        let texts: Option<Vec<&str>> = call
            .arguments
            .iter()
            .map(|argument| if let Expression::Text(text) = argument { Some(text.as_str()) } else { None })
            .collect();
        let texts = texts.ok_or(TagError::NotStrings)?;
        Tagged::new(texts).map_err(|why| TagError::InCall(Box::new(why)))
    }

    /// Returns conditions that the series of an exact path with tags meets, such as `a.b;env=prod`.
    pub(crate) fn of_path(path: &str) -> Option<Tagged> {
        let (_, tags) = path.split_once(';')?;
        let equal = |(tag, value): (&str, &str)| Condition {
            tag: tag.to_owned(),
            is_negated: false,
            test: Test::Equal(value.to_owned()),
        };
        Some(Tagged { conditions: [("name", name_of(path))].into_iter().chain(pairs(tags)).map(equal).collect() })
    }

    /// Returns the only value that `name` can have, if a condition says so.
    pub(crate) fn name(&self) -> Option<&str> {
        self.conditions.iter().find_map(|condition| match condition {
            Condition { tag, is_negated: false, test: Test::Equal(name) } if tag == "name" => Some(name.as_str()),
            _ => None,
        })
    }

    /// Returns conditions on the tags as they are stored, which keep at least the series that match.
    pub(crate) fn of_stored_tags(&self) -> Vec<TagCondition> {
        let of = |condition: &Condition| {
            let tag = condition.tag.clone();
            let condition = condition.clone();
            TagCondition::new(
                move |key| pairs(&carbon::tags([(key, "")])).contains_key(tag.as_str()),
                move |value| pairs(&carbon::tags([("", value)])).values().any(|value| condition.holds(value)),
            )
        };
        self.conditions.iter().filter(|condition| condition.tag != "name" && !condition.holds("")).map(of).collect()
    }

    /// Returns the leaves that match all conditions. A [`Leaf`] is one statistic of one series, such as a counter's
    /// rate, and has a path of its own.
    pub(crate) fn find(&self, tree: &Tree) -> Vec<Leaf> {
        let (of_name, of_tags): (Vec<&Condition>, Vec<&Condition>) =
            self.conditions.iter().partition(|condition| condition.tag == "name");
        let series = tree.series().filter(|series| {
            let tags = pairs(&series.tags);
            of_tags.iter().all(|condition| condition.holds(tags.get(condition.tag.as_str()).copied().unwrap_or("")))
        });
        let leaves = series.flat_map(|series| tree.leaves_of(series));
        let is_named = |leaf: &Leaf| of_name.iter().all(|condition| condition.holds(name_of(&leaf.path)));
        leaves.filter(is_named).collect()
    }

    /// True if a condition refers to this tag.
    pub(crate) fn names(&self, tag: &str) -> bool {
        self.conditions.iter().any(|condition| condition.tag == tag)
    }
}

/// Returns a path without its tags, which is the value of the `name` tag.
pub(crate) fn name_of(path: &str) -> &str {
    path.split(';').next().unwrap_or_default().trim_start_matches('~')
}

/// Parses the tags in `;key=value…`.
pub(crate) fn pairs(tags: &str) -> BTreeMap<&str, &str> {
    tags.split(';').filter_map(|tag| tag.split_once('=')).collect()
}

/// Returns each value of a tag with the number of paths that have the value. `name` counts as a tag.
pub(crate) fn values(tree: &Tree, tag: &str) -> BTreeMap<String, usize> {
    let mut found: BTreeMap<String, usize> = BTreeMap::new();
    let mut counted = BTreeSet::new();
    for series in tree.series() {
        let tags = pairs(&series.tags);
        if tag != "name" && !tags.contains_key(tag) {
            continue;
        }
        for leaf in tree.leaves_of(series) {
            let value = if tag == "name" { Some(name_of(&leaf.path)) } else { tags.get(tag).copied() };
            if let Some(value) = value
                && counted.insert(leaf.path.clone())
            {
                *found.entry(value.to_owned()).or_default() += 1;
            }
        }
    }
    found
}

/// Returns the names of all tags in the tree, including `name`.
pub(crate) fn all(tree: &Tree) -> BTreeSet<String> {
    let of_series =
        tree.series().flat_map(|series| pairs(&series.tags).into_keys().map(str::to_owned).collect::<Vec<_>>());
    of_series.chain(std::iter::once("name".to_owned())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conditions_are_read() {
        let holds = |text: &str, value: &str| Condition::parse(text).unwrap().holds(value);
        assert!(holds("a=b", "b") && !holds("a=b", "bc") && holds("a=", ""));
        assert!(holds("a!=b", "c") && holds("a!=b", "") && !holds("a!=", ""));
        assert!(holds("a=~b|c", "cx") && !holds("a=~b", "ab") && holds("a!=~b", "a"));
        assert!(Condition::parse("=b").is_err() && Condition::parse("a").is_err() && Condition::parse("a=~(").is_err());
        assert!(Tagged::new(["a!=b", "c="]).is_err() && Tagged::new(["a!=b", "c=d"]).is_ok());
        assert!(Tagged::of_call("seriesByTag(a.b)").is_err());
    }
}
