//! Carries what privacy rules did to a span's attributes over to its free-form text.
//!
//! Libraries repeat attributes there: the status message of a failed span is usually its `exception.message`, and a name
//! may have an ID. With `email` masked, the status `no user ann@example.org` must become `no user ***`.
use crate::privacy::{DISTINCT_BYTES_MIN, UNREADABLE};
use aho_corasick::{AhoCorasick, AhoCorasickKind, MatchKind};
use std::borrow::Cow;

/// The values that rules have changed, and what became of them.
#[derive(Debug, Default)]
pub struct Copies {
    finder: Option<AhoCorasick>,
    replacements: Vec<String>,
}

impl Copies {
    /// Takes each attribute's former text, with what is left of it; `None` if it was removed.
    ///
    /// # Errors
    /// [`UNREADABLE`], if they are too many to search for.
    pub fn of<'t>(attributes: impl Iterator<Item = (&'t str, Option<&'t str>)>) -> Result<Copies, &'static str> {
        let changed = attributes.filter(|(former, left)| former.len() >= DISTINCT_BYTES_MIN && *left != Some(former));
        let mut changed = Vec::from_iter(changed);
        if changed.is_empty() {
            return Ok(Copies::default());
        }
        // Of equal values the first counts, and a retry must give the same text.
        changed.sort_unstable();
        let finder = AhoCorasick::builder()
            .kind(Some(AhoCorasickKind::NoncontiguousNFA))
            .match_kind(MatchKind::LeftmostLongest)
            .build(changed.iter().map(|(former, _)| former))
            .map_err(|_| UNREADABLE)?;
        let replacements = changed.iter().map(|(_, left)| left.unwrap_or_default().to_owned()).collect();
        Ok(Copies { finder: Some(finder), replacements })
    }

    /// The text, with each of those values replaced.
    pub fn replace<'t>(&self, text: &'t str) -> Cow<'t, str> {
        self.finder.as_ref().map_or(text.into(), |finder| finder.replace_all(text, &self.replacements).into())
    }
}
