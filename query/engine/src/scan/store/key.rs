//! The keys of the object cache: digests that identify versions of objects.
use object_store::ObjectMeta;
use sha2::{Digest, Sha256};
use std::ops::Range;

/// Identifies a range of a version of an object.
pub(crate) type Key = [u8; 32];

/// Adds what identifies a version of an object: a retried or recovered segment overwrites its objects.
pub(crate) fn digest_version(digest: &mut Sha256, object: &ObjectMeta) {
    for text in [object.location.as_ref(), object.e_tag.as_deref().unwrap_or_default()] {
        digest.update(text.len().to_le_bytes());
        digest.update(text);
    }
    digest.update(object.size.to_le_bytes());
    digest.update(object.last_modified.timestamp_micros().to_le_bytes());
}

pub(super) fn key(object: &ObjectMeta, range: &Range<u64>) -> Key {
    let mut digest = Sha256::new();
    digest_version(&mut digest, object);
    digest.update(range.start.to_le_bytes());
    digest.update(range.end.to_le_bytes());
    digest.finalize().into()
}
