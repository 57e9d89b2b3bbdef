//! The small JSON documents through which compactors tell each other and their servers what they do.
use bytes::Bytes;
use metlog_store::checksum;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// With a checksum.
pub(crate) fn encode(value: &impl Serialize) -> Bytes {
    checksum::add_to_json(serde_json::to_vec(value).unwrap_or_default())
}

/// `None` if it is damaged or of another format. Each can be done without.
pub(crate) fn decode<T: DeserializeOwned>(document: &[u8]) -> Option<T> {
    checksum::check_json(document).ok()?;
    serde_json::from_slice(document).ok()
}
