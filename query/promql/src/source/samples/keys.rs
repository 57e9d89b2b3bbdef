//! The key that identifies a series in the `samples` table: the name, followed by the other labels as JSON.
//!
//! Equal labels are always stored as the same text, so a scan can test a matcher without parsing the JSON. For example,
//! `job="api"` becomes a search for `"job":"api"`.
use crate::labels::{Labels, NAME};
use crate::source::conditions;
use crate::storage::Selection;
use metlog_engine::{Error, ErrorKind, TextCondition, Values};
use serde::{Deserialize, Serialize};
use std::borrow::{Borrow, Cow};
use std::collections::{BTreeMap, BTreeSet};

/// Separates the name from the labels in a key. UTF-8 never contains this byte.
const SEPARATOR: u8 = 0xff;
/// Maximum labels that become scan conditions. Further labels are matched only after a series' key is parsed.
const CONDITIONS_MAX: usize = 4;

/// Overwrites `key` with the key of a series, reusing the buffer.
pub(in crate::source) fn write(name: &str, labels: &str, key: &mut Vec<u8>) {
    key.clear();
    key.extend_from_slice(name.as_bytes());
    key.push(SEPARATOR);
    key.extend_from_slice(labels.as_bytes());
}

/// A JSON string, which is borrowed from the key unless it contains escapes.
#[derive(PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Text<'k>(#[serde(borrow)] Cow<'k, str>);

impl Borrow<str> for Text<'_> {
    fn borrow(&self) -> &str {
        &self.0
    }
}

/// The labels parsed from a key.
pub(in crate::source) struct Pairs<'k> {
    name: Cow<'k, str>,
    others: BTreeMap<Text<'k>, Text<'k>>,
}

impl<'k> Pairs<'k> {
    pub(in crate::source) fn parse(key: &'k [u8]) -> Result<Pairs<'k>, Error> {
        let (name, labels) = key.split_at(key.iter().position(|byte| *byte == SEPARATOR).unwrap_or_default());
        let name = String::from_utf8_lossy(name);
        let invalid = |why| Error::new(ErrorKind::Storage, format!("a row of `{name}` has invalid labels: {why}"));
        let others = serde_json::from_slice(&labels[1..]).map_err(invalid)?;
        Ok(Pairs { name, others })
    }

    /// Returns a label's value, or an empty string if there is no such label.
    pub(super) fn get(&self, label: &str) -> &str {
        if label == NAME { &self.name } else { self.others.get(label).map_or("", |value| &value.0) }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        [(NAME, &*self.name)].into_iter().chain(self.others.iter().map(|(name, value)| (&*name.0, &*value.0)))
    }

    pub(in crate::source) fn labels(&self) -> Labels {
        Labels::new(self.iter())
    }
}

/// Returns the value of `label` as it is written in the key, up to any quote. This is much faster than parsing the key.
pub(super) fn raw_value<'k>(key: &'k [u8], label: &str) -> Option<&'k str> {
    let labels = str::from_utf8(&key[key.iter().position(|byte| *byte == SEPARATOR)? + 1..]).ok()?;
    // The test spares most keys the slower search.
    let mut places = labels.contains(label).then(|| labels.match_indices(label))?;
    let rest = places
        .find_map(|(at, _)| labels[at + label.len()..].strip_prefix("\":\"").filter(|_| labels[..at].ends_with('"')))?;
    rest.split('"').next()
}

/// Removes `labels` from a key, and returns the shorter key and their values in one text, if the series had any.
pub(super) fn split_replica(key: Box<[u8]>, labels: &[impl AsRef<str>]) -> Result<(Box<[u8]>, Option<String>), Error> {
    if labels.iter().all(|label| raw_value(&key, label.as_ref()).is_none()) {
        return Ok((key, None));
    }
    let Pairs { name, mut others } = Pairs::parse(&key)?;
    let values = labels.iter().filter_map(|label| Some(others.remove(label.as_ref())?.0.into_owned()));
    let replica = values.reduce(|earlier, next| format!("{earlier} {next}"));
    let mut shorter = Vec::new();
    write(&name, &serde_json::to_string(&others).unwrap_or_default(), &mut shorter);
    Ok((shorter.into(), replica))
}

/// Returns conditions on the `labels` column that keep at least the selected series. The name and `instance` are left
/// out, because they have columns of their own.
pub(super) fn conditions(selection: &Selection<'_>) -> Vec<TextCondition> {
    let json = |text: &str| serde_json::to_string(text).unwrap_or_default();
    let condition = |label: &str| {
        let pattern = |values: &Values| match values {
            // An empty value also matches a series without the label, so there is no text to search for.
            Values::Exactly(value) if value.is_empty() => None,
            Values::Exactly(value) => Some(regex::escape(&format!("{}:{}", json(label), json(value)))),
            Values::StartingWith(prefix) => {
                Some(regex::escape(format!("{}:{}", json(label), json(prefix)).strip_suffix('"')?))
            }
        };
        let patterns: Vec<_> = conditions::values(selection, label)?.iter().map(pattern).collect::<Option<_>>()?;
        Some(TextCondition::new("labels", vec![Values::StartingWith(String::new())]).matching(patterns.join("|")))
    };
    let labels: BTreeSet<&str> = selection.matchers.iter().map(|matcher| matcher.name.as_str()).collect();
    let labels = labels.into_iter().filter(|label| ![NAME, "instance"].contains(label));
    labels.filter_map(condition).take(CONDITIONS_MAX).collect()
}
