//! Computes the keys of the object cache, which are digests of an object's version and a byte range.
use object_store::ObjectMeta;
use sha2::{Digest, Sha256};
use std::ops::Range;

/// Identifies a range of a version of an object.
pub(crate) type Key = [u8; 32];

/// Adds the object's path and version to `digest`. The path alone is not enough, because a listener that stores a part
/// of its journal again, after a failure or a restart, overwrites existing objects.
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
