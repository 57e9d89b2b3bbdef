//! Finds out whether a datagram would be rejected, without journaling it or changing any state.
use crate::{AcceptAll, Decoded, Entry, Scratch};

/// Decodes a datagram of the format `code`, and discards the output. Returns each rejection reason with its count, or
/// `None` if any part of the datagram would be accepted, or no part rejected.
pub fn rejections(code: u8, datagram: &[u8]) -> Option<Vec<(&'static str, u64)>> {
    let mut scratch = Scratch::default();
    let mut decoded = Decoded::default();
    let entry = Entry { index: 0, received_at: 0 };
    scratch.begin();
    // Run the three phases of decoding, with `AcceptAll` in place of the listener's state.
    crate::enter(code, datagram, entry, &mut scratch, &mut AcceptAll, &mut decoded);
    crate::decode(code, datagram, entry, &mut scratch, &mut decoded);
    decoded.settle(&mut AcceptAll, entry);
    let accepted = decoded.counts.facts;
    if accepted > 0 || decoded.counts.rejected.is_empty() {
        return None;
    }
    Some(decoded.counts.rejected)
}
