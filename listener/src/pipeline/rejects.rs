//! A bounded sample of rejected input, so that a faulty sender can be found: reason, address, first bytes.
use parking_lot::Mutex;
use serde::Serialize;
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

/// Maximum number of entries; the oldest are evicted.
const KEPT_MAX: usize = 128;
/// Bytes kept per entry.
const BYTES_MAX: usize = 256;
/// Maximum entries sampled per second.
const PER_SECOND_MAX: u64 = 20;

/// A datagram's source, if known.
pub(crate) type Source = Option<SocketAddr>;

/// One rejected datagram, line or message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Rejected {
    /// When the input was received, in µs since 1970 UTC.
    pub received_at: i64,
    /// The reason for the rejection, as the ledger names it.
    pub reason: &'static str,
    /// The sender's address; null for a Unix socket.
    pub source: Source,
    /// The first bytes as text, with invalid UTF-8 replaced. Empty if privacy rules are configured.
    pub text: String,
}

/// The sample of rejected input.
#[derive(Debug, Default)]
pub(super) struct Rejects {
    kept: Mutex<VecDeque<Rejected>>,
    /// The current second, and how many entries were sampled in it.
    second: AtomicI64,
    count_this_second: AtomicU64,
}

impl Rejects {
    /// Records a rejection, unless this second's limit has been reached.
    pub(super) fn note(&self, reason: &'static str, source: Source, bytes: &[u8], now: i64) {
        let second = now / 1_000_000;
        let previous_second = self.second.swap(second, Ordering::Relaxed);
        if previous_second != second {
            self.count_this_second.store(0, Ordering::Relaxed);
        }
        let earlier_this_second = self.count_this_second.fetch_add(1, Ordering::Relaxed);
        if earlier_this_second >= PER_SECOND_MAX {
            return;
        }
        let text = String::from_utf8_lossy(&bytes[..bytes.len().min(BYTES_MAX)]).into_owned();
        let from = source.map(tracing::field::display);
        tracing::info!(target: "metlog::rejected", reason, from, bytes = bytes.len(), "rejected");
        let mut kept = self.kept.lock();
        if kept.len() >= KEPT_MAX {
            kept.pop_front();
        }
        kept.push_back(Rejected { received_at: now, reason, source, text });
    }

    /// The sampled entries, newest first.
    pub(super) fn kept(&self) -> Vec<Rejected> {
        let kept = self.kept.lock();
        kept.iter().rev().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_leaves_a_bounded_sample() {
        let rejects = Rejects::default();
        for at in 0..100_000 {
            rejects.note("not_json", None, &[b'x'; 1_000], at * 1_000);
        }
        let kept = rejects.kept();
        assert_eq!((kept.len(), kept[0].text.len()), (KEPT_MAX, BYTES_MAX));
        assert_eq!(kept[0].received_at / 1_000_000, 99, "the newest first");
        let of_second = kept.iter().filter(|kept| kept.received_at / 1_000_000 == 98).count();
        assert_eq!(of_second as u64, PER_SECOND_MAX);
    }
}
