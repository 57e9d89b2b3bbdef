//! The identity of a statsd series (its kind, name and tags), and the limits on the identity's length.
use metlog_formats::statsd::MetricKind;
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
