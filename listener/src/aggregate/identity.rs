//! The identity of a statsd series (its kind, name and tags), its hash, and the limits on its length.
use metlog_formats::statsd::MetricKind;
use sha2::{Digest, Sha256};
use std::sync::Arc;

/// Maximum length of a series name, in bytes.
pub const NAME_BYTES_MAX: usize = 1_024;
/// Maximum length of a series' tags, keys and values combined, in bytes.
pub(crate) const TAGS_BYTES_MAX: usize = 4_096;

/// What uniquely identifies a series. Tags are sorted by key.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Identity {
    pub kind: MetricKind,
    pub name: Arc<str>,
    pub tags: Arc<[(String, String)]>,
}

impl Identity {
    /// Each tag's key and value.
    pub(crate) fn tag_texts(&self) -> impl Iterator<Item = (&str, &str)> {
        self.tags.iter().map(|(key, value)| (key.as_str(), value.as_str()))
    }

    pub(super) fn new(kind: MetricKind, name: &str, tags: Vec<(String, String)>) -> Identity {
        // An empty `Arc::default()` needs no allocation.
        let tags = if tags.is_empty() { Arc::default() } else { tags.into() };
        Identity { kind, name: name.into(), tags }
    }

    /// The combined length of the name and the tags, in bytes.
    pub(crate) fn text_bytes(&self) -> usize {
        self.name.len() + self.tags.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>()
    }
}

/// True if a name exceeds [`NAME_BYTES_MAX`] or its tags [`TAGS_BYTES_MAX`].
pub(crate) fn is_too_long(name: &str, tags: &[(String, String)]) -> bool {
    name.len() > NAME_BYTES_MAX
        || tags.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>() > TAGS_BYTES_MAX
}

/// Hashes a name and its sorted tags. State files store this hash, so it must be the same in every build.
pub(super) fn digest<'t>(name: &'t str, tags: impl Iterator<Item = (&'t str, &'t str)>) -> [u8; 16] {
    let texts = [name].into_iter().chain(tags.flat_map(<[&str; 2]>::from));
    // 0xff separates the texts, because that byte never occurs in UTF-8.
    let digest = texts.fold(Sha256::new(), |hasher, text| hasher.chain_update(text).chain_update([0xff_u8])).finalize();
    std::array::from_fn(|at| digest[at])
}

/// The hash by which an erasure names the series of a row to the listeners.
pub fn series_hash<'t>(name: &'t str, tags: impl Iterator<Item = (&'t str, &'t str)>) -> u64 {
    u128::from_le_bytes(digest(name, tags)) as u64
}
