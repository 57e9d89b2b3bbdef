//! The tags that Graphite's paths leave out, so that a constant field need not rename every series. The Graphite sink
//! and the Graphite API both apply them; the table `metrics` keeps all tags.
use crate::carbon;
use serde::{Deserialize, Serialize};

/// The tags to leave out.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OmittedTags(Vec<Entry>);

impl OmittedTags {
    /// Takes entries such as `env`, which stands for all values of that key, or `env=prod`.
    pub fn new(entries: &[String]) -> OmittedTags {
        let in_path = |entry: &String| match entry.split_once('=') {
            Some(tag) => Entry { text: carbon::tags([tag]), has_value: true },
            None => Entry { text: key_in_path(entry), has_value: false },
        };
        OmittedTags(entries.iter().map(in_path).collect())
    }

    /// True if no tag is left out.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// True if this tag is left out. Tags are compared as carbon gets them, so that a configured field matches the tag
    /// that was made from it.
    pub fn has(&self, key: &str, value: &str) -> bool {
        if self.is_empty() {
            return false;
        }
        let tag = carbon::tags([(key, value)]);
        self.0.iter().any(|entry| if entry.has_value { tag == entry.text } else { tag.starts_with(&entry.text) })
    }
}

/// One tag or key as it is written in a path: `;env=prod`, or `;env=` for all values.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Entry {
    text: String,
    has_value: bool,
}

fn key_in_path(key: &str) -> String {
    let mut text = carbon::tags([(key, "_")]);
    text.pop();
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_is_a_key_or_a_whole_tag() {
        let omitted = OmittedTags::new(&["env".to_owned(), "zone=eu west/1".to_owned()]);
        for (key, value, is_omitted) in [
            ("env", "prod", true),
            ("environment", "prod", false),
            ("zone", "eu_west/1", true),
            ("zone", "eu_west/10", false),
        ] {
            assert_eq!(omitted.has(key, value), is_omitted, "{key}={value}");
        }
    }
}
