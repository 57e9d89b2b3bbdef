//! Refuses an OTLP request whose decoding would copy its resources too often.
//!
//! The decoders copy a resource for each of its scopes, but limit only the copies for items. Without this check, a
//! resource of 1 MB with half a million empty scopes would keep the listener busy for minutes.
use super::unique::{REQUEST_RESOURCES, RESOURCE_SCOPES, messages};
use crate::intake::failure::Failure;

/// The field that holds the resource itself, beside its scopes.
const GROUP_RESOURCE: &[u32] = &[1];

/// The limit on the sum of each resource's size times its number of scopes. No signal allows more for its items, so a
/// request with items in every scope could not be accepted whole anyway.
const COPIED_BYTES_MAX: usize = 256 << 20;

/// Checks a protobuf request against [`COPIED_BYTES_MAX`].
pub(super) fn check(request: &[u8]) -> Result<(), Failure> {
    let mut copied_bytes: usize = 0;
    for group in messages(request, REQUEST_RESOURCES) {
        let resource_bytes: usize = messages(group, GROUP_RESOURCE).map(<[u8]>::len).sum();
        let scopes = messages(group, RESOURCE_SCOPES).count();
        copied_bytes = copied_bytes.saturating_add(resource_bytes.saturating_mul(scopes));
    }
    if copied_bytes > COPIED_BYTES_MAX {
        let mebibytes = COPIED_BYTES_MAX >> 20;
        return Err(Failure::TooMany(format!("the resources exceed {mebibytes} MiB, counted once for each scope")));
    }
    Ok(())
}
