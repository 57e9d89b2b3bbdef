//! Redacts copies of a span's attribute values in the span's free-form text.
//!
//! Libraries repeat attribute values in such text: the status message of a failed span is usually its
//! `exception.message`, and a span name may contain an ID. With `email` masked, the status `no user ann@example.org`
//! must become `no user ***`.
use crate::privacy::{DISTINCT_BYTES_MIN, UNREADABLE};
use aho_corasick::{AhoCorasick, AhoCorasickKind, MatchKind};
use std::borrow::Cow;

/// The attribute values that privacy rules have changed, and their replacements.
#[derive(Debug, Default)]
pub struct Copies {
    /// Finds the original values in a text; `None` if no value was changed.
    finder: Option<AhoCorasick>,
    /// The replacement of each value that `finder` searches for, in the same order.
    replacements: Vec<String>,
}

impl Copies {
    /// Takes each attribute's original text and its redacted text, which is `None` if the attribute was removed.
    ///
    /// # Errors
    /// [`UNREADABLE`], if there are too many changed values to search for.
    pub fn of<'t>(attributes: impl Iterator<Item = (&'t str, Option<&'t str>)>) -> Result<Copies, &'static str> {
        let changed = attributes
            .filter(|(original, redacted)| original.len() >= DISTINCT_BYTES_MIN && *redacted != Some(original));
        let mut changed = Vec::from_iter(changed);
        if changed.is_empty() {
            return Ok(Copies::default());
        }
        // If equal values have different replacements, the first one wins. Sorting makes a retry give the same text.
        changed.sort_unstable();
        let finder = AhoCorasick::builder()
            .kind(Some(AhoCorasickKind::NoncontiguousNFA))
            .match_kind(MatchKind::LeftmostLongest)
            .build(changed.iter().map(|(original, _)| original))
            .map_err(|_| UNREADABLE)?;
        let replacements = changed.iter().map(|(_, redacted)| redacted.unwrap_or_default().to_owned()).collect();
        Ok(Copies { finder: Some(finder), replacements })
    }

    /// Replaces each occurrence of a changed value in `text`. Values under `DISTINCT_BYTES_MIN` are not searched for.
    pub fn replace<'t>(&self, text: &'t str) -> Cow<'t, str> {
        match &self.finder {
            Some(finder) => Cow::Owned(finder.replace_all(text, &self.replacements)),
            None => Cow::Borrowed(text),
        }
    }
}
