//! The checksum of a JSON document: a last line with the 32 bits of the document's CRC32C, as spaces for 0 and tabs for
//! 1.
//!
//! A checksum field would not fit into an array or a map, and would go stale if a program edited the document. White
//! space has neither problem: every parser skips it, and a program that rewrites the document drops it.
use super::{Damage, Integrity};
use bytes::Bytes;
use serde::Serialize;
use serde::de::{DeserializeOwned, IgnoredAny};

/// Why a stored document cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum JsonError {
    /// The document is malformed, or of another format.
    #[error(transparent)]
    Unexpected(#[from] serde_json::Error),
    /// The document does not match its checksum.
    #[error(transparent)]
    Damaged(#[from] Damage),
}

/// Serializes a value as JSON with a checksum. Any maps in the value must have strings or numbers as keys.
pub fn encode_json(value: &impl Serialize) -> Bytes {
    add_to_json(serde_json::to_vec(value).unwrap_or_default())
}

/// Parses and checks a stored document.
///
/// # Errors
/// If the document is damaged, or of another format.
pub fn decode_json<T: DeserializeOwned>(stored: &[u8]) -> Result<T, JsonError> {
    let value = serde_json::from_slice(stored)?;
    check_json(stored)?;
    Ok(value)
}

fn line(document: &[u8]) -> impl Iterator<Item = u8> + use<> {
    let checksum = crc32c::crc32c(document);
    let bits = (0..u32::BITS).rev().map(move |bit| if checksum >> bit & 1 == 1 { b'\t' } else { b' ' });
    std::iter::once(b'\n').chain(bits).chain(std::iter::once(b'\n'))
}

/// Appends a checksum to a document, in place of any trailing white space.
pub fn add_to_json(document: impl Into<Vec<u8>>) -> Bytes {
    let mut document = document.into();
    document.truncate(document.trim_ascii_end().len());
    document.extend(line(&document));
    document.into()
}

/// Checks a stored document. The checksum need not be removed before parsing.
///
/// # Errors
/// If the document does not match its checksum, or has no checksum and is not JSON.
pub fn check_json(stored: &[u8]) -> Result<Integrity, Damage> {
    let (document, space) = stored.split_at(stored.trim_ascii_end().len());
    if !space.contains(&b' ') && !space.contains(&b'\t') {
        return serde_json::from_slice(stored).map(|IgnoredAny| Integrity::NoChecksum).map_err(|_| Damage::NotJson);
    }
    let is_intact = line(document).eq(space.iter().copied());
    if is_intact { Ok(Integrity::Verified) } else { Err(Damage::Mismatch { start: 0, end: stored.len() as u64 }) }
}
